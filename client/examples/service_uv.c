/* service_uv.c: an example of a service on a libuv loop.
 *
 *   example_service_uv --cluster HOST:PORT[,HOST:PORT...]
 *
 * A timer simulates the service's traffic: a batch of requests arrives at each tick. The service
 * stores the batch, reads it back and compares it. It then appends an event, and reads that back by
 * its generated key. If kho returns KHO_EBUSY, the service accepts no requests until the client has
 * capacity again. If a write is in doubt, the service retries it with its token, so that it is
 * never applied twice (client/doc/records.md). The exit code is 0 if everything succeeded. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include <kho/kho.h>

enum { BATCHES = 20, BATCH_SIZE = 32, TICK_MS = 5 };
enum { RETRIES_MAX = 8, FIRST_PAUSE_MS = 20 }; /* The pause doubles with each retry. */

struct service {
    uv_loop_t *loop;
    uv_timer_t traffic;
    struct kho *client;
    int batches_begun, batches_ended;
    int failures;
};

struct batch;

/* A put or an append, with its retries. */
struct write {
    bool is_append;
    void (*applied)(struct batch *batch); /* runs once all records are applied */
    struct kho_item items[BATCH_SIZE];    /* the records that are not yet applied */
    struct kho_token tokens[BATCH_SIZE];  /* their tokens, if they are in doubt */
    size_t count;
    unsigned retries;
};

/* One batch of requests. Its records are kept until they have been compared. */
struct batch {
    struct service *service;
    int number;
    char keys[BATCH_SIZE][32];
    char values[BATCH_SIZE][128];
    char event[64];
    char event_key[16];
    struct kho_item items[BATCH_SIZE];
    struct write write;
    uv_timer_t pause; /* before the next retry */
};

static void record_failure(struct service *service, const char *what, int status)
{
    fprintf(stderr, "%s: %s\n", what, kho_strerror(status));
    service->failures++;
}

/* --- Shutdown --------------------------------------------------------------------------------- */

static void on_flushed(struct kho *client, int status, void *arg)
{
    struct service *service = arg;
    /* KHO_EUNAVAILABLE from a flush means that a replica is unreachable. No write is lost, because
     * repair copies the writes to that replica later. */
    if (status != 0 && status != KHO_EUNAVAILABLE)
        record_failure(service, "flush", status);
    kho_close(client, NULL, NULL);
}

static void service_stop(struct service *service)
{
    uv_close((uv_handle_t *)&service->traffic, NULL);
    int error = kho_flush(service->client, 0, on_flushed, service);
    if (error != 0) {
        record_failure(service, "flush", error);
        kho_close(service->client, NULL, NULL);
    }
}

static void on_batch_closed(uv_handle_t *pause)
{
    free(pause->data);
}

static void batch_destroy(struct batch *batch)
{
    uv_close((uv_handle_t *)&batch->pause, on_batch_closed);
}

static void batch_end(struct batch *batch)
{
    struct service *service = batch->service;
    batch_destroy(batch);
    if (++service->batches_ended == BATCHES)
        service_stop(service);
}

static void batch_fail(struct batch *batch, const char *what, int status)
{
    record_failure(batch->service, what, status);
    batch_end(batch);
}

/* --- Writing ---------------------------------------------------------------------------------- */

static void on_written(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg);
static void on_pause_ended(uv_timer_t *pause);

static int write_submit(struct batch *batch)
{
    struct kho *client = batch->service->client;
    const struct write *write = &batch->write;
    if (write->is_append)
        return kho_append(client, "events", write->items, write->count, 0, on_written, batch, NULL);
    return kho_put(client, "requests", write->items, write->count, 0, on_written, batch, NULL);
}

static bool can_retry(int status)
{
    return kho_error_is_retryable(status) || status == KHO_ENOTAPPLIED;
}

/* Submits the remaining records again after a pause, unless `status` rules that out. A real service
 * that gives up would save the tokens, and tell its caller that the outcome is unknown. */
static void write_retry(struct batch *batch, int status)
{
    struct write *write = &batch->write;
    const char *what = write->is_append ? "append" : "put";
    if (!can_retry(status) || write->retries == RETRIES_MAX) {
        batch_fail(batch, what, status);
        return;
    }

    fprintf(stderr, "%s: retrying after %s\n", what, kho_strerror_name(status));
    uv_timer_start(&batch->pause, on_pause_ended, (uint64_t)FIRST_PAUSE_MS << write->retries++, 0);
}

static void on_pause_ended(uv_timer_t *pause)
{
    int error = write_submit(pause->data);
    if (error != 0)
        write_retry(pause->data, error);
}

/* Keeps a record that is not known to be applied for the next attempt. */
static void write_keep(struct batch *batch, struct kho_item item, const struct kho_result *result)
{
    struct write *write = &batch->write;
    struct kho_token *token = &write->tokens[write->count];

    /* A token stays until kho has given its verdict, even if a retry fails for another reason. */
    if (result->status == KHO_ENOTAPPLIED) {
        item.token = NULL;
    } else if (item.token != NULL || result->outcome == KHO_IN_DOUBT) {
        *token = item.token != NULL ? *item.token : result->token;
        item.token = token;
    }

    /* An append in doubt needs its generated key. A new append must get a new one. */
    if (write->is_append) {
        item.key = item.token != NULL ? batch->event_key : NULL;
        item.key_len = item.token != NULL ? sizeof batch->event_key : 0;
    }

    write->items[write->count++] = item;
}

static void on_written(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct batch *batch = arg;
    struct write *write = &batch->write;
    (void)client;

    if (write->is_append && write->items[0].token == NULL && results[0].outcome != KHO_NOT_APPLIED)
        memcpy(batch->event_key, results[0].key, sizeof batch->event_key);

    /* Each record has its own outcome. An error that rules out a retry takes precedence. */
    int status = 0;
    write->count = 0;
    for (size_t i = 0; i < count; i++) {
        if (results[i].outcome == KHO_APPLIED)
            continue;
        write_keep(batch, write->items[i], &results[i]);
        if (status == 0 || can_retry(status))
            status = results[i].status;
    }

    if (write->count == 0)
        write->applied(batch);
    else
        write_retry(batch, status);
}

/* --- A batch ---------------------------------------------------------------------------------- */

static void on_event_read(struct kho *client, const struct kho_result *results, size_t count,
                          void *arg)
{
    struct batch *batch = arg;
    (void)client;
    (void)count;
    if (results[0].status != 0)
        record_failure(batch->service, "get of an event", results[0].status);
    else if (results[0].value_len != strlen(batch->event) ||
             memcmp(results[0].value, batch->event, results[0].value_len) != 0)
        record_failure(batch->service, "an event was read back with a different value", 0);
    batch_end(batch);
}

static void on_event_appended(struct batch *batch)
{
    struct kho_item item = {.key = batch->event_key, .key_len = sizeof batch->event_key};
    int error = kho_get(batch->service->client, "events", &item, 1, 0, on_event_read, batch, NULL);
    if (error != 0)
        batch_fail(batch, "get of an event", error);
}

static void on_read(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    struct batch *batch = arg;
    (void)client;
    for (size_t i = 0; i < count; i++) {
        const struct kho_item *item = &batch->items[i];
        if (results[i].status != 0)
            record_failure(batch->service, batch->keys[i], results[i].status);
        else if (results[i].value_len != item->value_len ||
                 memcmp(results[i].value, item->value, item->value_len) != 0)
            record_failure(batch->service, "a request was read back with a different value", 0);
    }

    int len = snprintf(batch->event, sizeof batch->event, "batch %d of %zu requests", batch->number,
                       count);
    batch->write = (struct write){.is_append = true,
                                  .applied = on_event_appended,
                                  .items = {{.value = batch->event, .value_len = (size_t)len}},
                                  .count = 1};
    int error = write_submit(batch);
    if (error != 0)
        write_retry(batch, error);
}

static void on_stored(struct batch *batch)
{
    int error = kho_get(batch->service->client, "requests", batch->items, BATCH_SIZE, 0, on_read,
                        batch, NULL);
    if (error != 0)
        batch_fail(batch, "get", error);
}

static struct batch *batch_make(struct service *service)
{
    struct batch *batch = calloc(1, sizeof *batch);
    if (batch == NULL)
        abort();
    batch->service = service;
    batch->number = service->batches_begun;
    uv_timer_init(service->loop, &batch->pause);
    batch->pause.data = batch;

    for (int i = 0; i < BATCH_SIZE; i++) {
        int key_len = snprintf(batch->keys[i], sizeof batch->keys[i], "uv-%05d",
                               batch->number * BATCH_SIZE + i);
        int value_len = snprintf(batch->values[i], sizeof batch->values[i],
                                 "{\"procedure\":\"birth registration\",\"batch\":%d,\"line\":%d}",
                                 batch->number, i);
        batch->items[i] = (struct kho_item){.key = batch->keys[i],
                                            .key_len = (size_t)key_len,
                                            .value = batch->values[i],
                                            .value_len = (size_t)value_len};
    }

    batch->write = (struct write){.applied = on_stored, .count = BATCH_SIZE};
    memcpy(batch->write.items, batch->items, sizeof batch->items);
    return batch;
}

/* --- Traffic --------------------------------------------------------------------------------- */

static void on_traffic(uv_timer_t *timer);

static void on_capacity(struct kho *client, int status, void *arg)
{
    struct service *service = arg;
    (void)client;
    (void)status;
    uv_timer_start(&service->traffic, on_traffic, 0, TICK_MS);
}

static void on_traffic(uv_timer_t *timer)
{
    struct service *service = timer->data;
    struct batch *batch = batch_make(service);
    int error = write_submit(batch);
    if (error == KHO_EBUSY) {
        batch_destroy(batch);
        uv_timer_stop(timer);
        kho_on_capacity(service->client, on_capacity, service);
        return;
    }
    if (++service->batches_begun == BATCHES)
        uv_timer_stop(timer);
    if (error != 0)
        batch_fail(batch, "put", error);
}

/* --- Startup ---------------------------------------------------------------------------------- */

static void on_events_created(struct kho *client, int status, void *arg)
{
    struct service *service = arg;
    (void)client;
    if (status != 0 && status != KHO_ECOLLECTIONEXISTS) {
        record_failure(service, "collection events", status);
        service_stop(service);
        return;
    }
    uv_timer_start(&service->traffic, on_traffic, 0, TICK_MS);
}

static void on_requests_created(struct kho *client, int status, void *arg)
{
    struct service *service = arg;
    const struct kho_collection_info settings = {.name = "events", .separator = -1 /* none */};
    int error = status;
    if (status == 0 || status == KHO_ECOLLECTIONEXISTS)
        error = kho_collection_create(client, &settings, 0, on_events_created, service);
    if (error != 0) {
        record_failure(service, "collections", error);
        service_stop(service);
    }
}

static void on_opened(struct kho *client, int status, void *arg)
{
    struct service *service = arg;
    const struct kho_collection_info settings = {.name = "requests", .separator = -1 /* none */};
    int error = status;
    if (status == 0)
        error = kho_collection_create(client, &settings, 0, on_requests_created, service);
    if (error != 0) {
        record_failure(service, "open", error);
        service_stop(service);
    }
}

int main(int argc, char **argv)
{
    struct service service = {.loop = uv_default_loop()};
    if (argc != 3 || strcmp(argv[1], "--cluster") != 0) {
        fprintf(stderr, "usage: %s --cluster HOST:PORT[,HOST:PORT...]\n", argv[0]);
        return 2;
    }

    uv_timer_init(service.loop, &service.traffic);
    service.traffic.data = &service;

    struct kho_options *options = kho_options_create();
    kho_options_set(options, "cluster", argv[2]);
    int error = kho_open(service.loop, options, on_opened, &service, &service.client);
    kho_options_destroy(options);
    if (error != 0) {
        fprintf(stderr, "%s: %s\n", argv[2], kho_strerror(error));
        return 1;
    }

    uv_run(service.loop, UV_RUN_DEFAULT);
    uv_loop_close(service.loop);
    if (service.failures == 0)
        printf("%d requests stored, read back and compared, an event for each of %d batches\n",
               BATCHES * BATCH_SIZE, BATCHES);
    return service.failures == 0 ? 0 : 1;
}
