/* expiry.c: runs a pass that deletes expired records (expiry.h).
 *
 * The pass scans one collection at a time. It deletes the expired records of a page in one call,
 * pauses, and fetches the next page. The pause is proportional to the time that the page took, so
 * the pass slows down when the nodes are busy. The collection's settings are read again for each
 * page, so that an admin can stop a mistaken retention. Legal holds are skipped.
 *
 * Of objects, only the heads expire, and the sweep then deletes the chunks. The pass reads them
 * through a feed, which unlike a scan can skip the chunks. The age of a head is that of its
 * version, because the time inside it comes from the writer's clock.
 *
 * A scan cannot be continued. If a pass was interrupted in a collection, the next one therefore
 * reads that collection in parts, each through a feed, and remembers which parts are done.
 *
 * Failure: a record that cannot be read or deleted is counted, and is left for the next pass. If a
 * page fails despite its retries, the pass continues with the next part or collection. */
#include "client/ops/repair/expiry.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>

#include <internal/api/audit.h>
#include <kho/feed.h>

#include "client/object/head.h"
#include "client/ops/base/memory.h"

enum {
    SCAN_MEMORY_MAX = 128 << 20,
    PAUSE_FACTOR = 4, /* ratio of the pause after a page to the time that the page took */
    BUSY_PAUSE_MAX_MS = 5000,
    RESUMED_PARTS = 64,
    COUNTER_TIME_SHIFT = 20 /* see struct kho_version */
};

static uint64_t now_ms(const struct expiry *expiry)
{
    return uv_now(&expiry->connection->loop);
}

static void note_error(struct expiry *expiry, int status)
{
    if (expiry->result.status != 0)
        return;
    expiry->result.status = status;
    memcpy(expiry->result.collection, expiry->name, sizeof expiry->name);
}

/* --- The policy ------------------------------------------------------------------------------- */

/* Returns the first collection with an id >= `id` that this pass must scan for expired records, or
 * NULL. The result is valid until the client next runs. */
static const struct kho_collection_info *find_collection(struct expiry *expiry, uint32_t id)
{
    struct kho_cluster_info info;
    int status = kho_cluster(expiry->connection->client, &info);
    if (status != 0) {
        note_error(expiry, status);
        return NULL;
    }
    for (size_t i = 0; i < info.collection_count; i++) {
        const struct kho_collection_info *one = &info.collections[i];
        const struct kho_collection_info *rules = expiry->assumed != NULL ? expiry->assumed : one;
        if (one->id >= id && rules->state == KHO_COLLECTION_LIVE && !one->fenced &&
            (rules->retention_s != 0 || rules->expiry) &&
            (expiry->only == NULL || strcmp(one->name, expiry->only) == 0))
            return one;
    }
    return NULL;
}

static bool is_expired(const struct kho_collection_info *settings, const struct kho_result *record,
                       uint64_t time_ms)
{
    uint64_t written_ms = record->version.counter >> COUNTER_TIME_SHIFT;
    if (settings->expiry && record->expires_s != 0 && record->expires_s * UINT64_C(1000) < time_ms)
        return true;
    return settings->retention_s != 0 &&
           written_ms + settings->retention_s * UINT64_C(1000) < time_ms;
}

/* --- One page --------------------------------------------------------------------------------- */

static void on_timer(uv_timer_t *timer);

static uint64_t pause_ms(const struct expiry *expiry)
{
    if (expiry->cancelled || expiry->bytes_per_second == KHO_RATE_UNLIMITED)
        return 0;
    uint64_t rate = expiry->bytes_per_second != 0 ? expiry->bytes_per_second : KHO_RATE_DEFAULT;
    uint64_t took_ms = now_ms(expiry) - expiry->page_begun_ms;
    return kho_max(kho_min(PAUSE_FACTOR * took_ms, BUSY_PAUSE_MAX_MS),
                   expiry->page_bytes * 1000 / rate);
}

/* Finishes a page of the scan. After an error, the rest of the part is skipped. */
static void page_end(struct expiry *expiry, int status)
{
    expiry->call = 0;
    if (status != 0) {
        note_error(expiry, status);
        expiry->scan_ended = true;
    }
    expiry->result.bytes += expiry->page_bytes;
    uv_timer_start(&expiry->timer, on_timer, pause_ms(expiry), 0);
    expiry->report(expiry);
}

/* Returns true if a page that has ended with `status` will be fetched again. */
static bool page_retry(struct expiry *expiry, int status)
{
    if (status == 0)
        expiry->retried = 0;
    if (!kho_error_is_retryable(status) || expiry->cancelled || expiry->retried == expiry->retries)
        return false;
    expiry->call = 0;
    uv_timer_start(&expiry->timer, on_timer, expiry->retried++ * UINT64_C(1000), 0);
    return true;
}

static void count_failure(struct expiry *expiry, int status)
{
    expiry->result.failed++;
    note_error(expiry, status);
}

static void on_deleted(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct expiry *expiry = arg;
    (void)client;
    for (size_t i = 0; i < count; i++) {
        if (results[i].status == 0)
            expiry->result.deleted++;
        else if (results[i].status == KHO_ECHANGED)
            expiry->result.changed++;
        else
            count_failure(expiry, results[i].status);
    }
    page_end(expiry, 0);
}

/* Deletes the expired records among `results`, and then ends the page. */
static void delete_expired(struct expiry *expiry, const struct kho_collection_info *settings,
                           const struct kho_result *results, size_t count)
{
    struct kho_item *items = abort_if_null(calloc(count + 1, sizeof *items));
    size_t expired = 0;
    for (size_t i = 0; i < count; i++) {
        const struct kho_result *record = &results[i];
        expiry->page_bytes += record->key_len + record->value_len;
        if (record->status == 0 &&
            (record->deleted ||
             (settings->objects && !object_key_is_head(record->key, record->key_len))))
            continue;
        expiry->result.records++;
        if (record->status != 0)
            count_failure(expiry, record->status);
        else if (is_expired(expiry->assumed != NULL ? expiry->assumed : settings, record,
                            expiry->time_ms))
            items[expired++] = (struct kho_item){.key = record->key,
                                                 .key_len = record->key_len,
                                                 .condition = KHO_IF_VERSION,
                                                 .version = record->version};
    }
    expiry->result.expired += expired;
    bool deletes = expired > 0 && !expiry->dry_run;
    kho_set_actor(expiry->connection->client, KHO_ACTOR_EXPIRY);
    int status = deletes
                     ? kho_del(expiry->connection->client, settings->name, items, expired,
                               expiry->connection->deadline_ms, on_deleted, expiry, &expiry->call)
                     : 0;
    kho_set_actor(expiry->connection->client, NULL);
    free(items);
    if (!deletes || status != 0)
        page_end(expiry, status);
}

static void on_page(struct kho *client, int status, const struct kho_result *results, size_t count,
                    int done, void *arg)
{
    struct expiry *expiry = arg;
    const struct kho_collection_info *settings =
        find_collection(expiry, expiry->position.collection);
    (void)client;
    /* The collection may have been dropped or renamed, or its expiry may have been turned off. */
    bool wanted = settings != NULL && settings->id == expiry->position.collection &&
                  strcmp(settings->name, expiry->name) == 0;
    if (wanted && page_retry(expiry, status))
        return;
    expiry->scan_ended = done != 0 || !wanted;
    if (wanted && status == 0 && !expiry->cancelled)
        delete_expired(expiry, settings, results, count);
    else
        page_end(expiry, wanted ? status : 0);
}

static void on_changes(struct kho *client, int status, const struct kho_result *results,
                       size_t count, const struct kho_feed_cursor *cursor, int caught_up, void *arg)
{
    (void)cursor;
    on_page(client, status, results, count, caught_up, arg);
}

/* --- The pass --------------------------------------------------------------------------------- */

static void pass_end(struct expiry *expiry)
{
    if (expiry->cancelled)
        expiry->result.status = KHO_ECANCELED;
    else
        expiry->position = (struct expiry_position){0};
    expiry->result.seconds = (double)(now_ms(expiry) - expiry->begun_ms) / 1000;
    expiry->idle = true;
    expiry->report(expiry);
}

/* Starts to read at the position, or else at the start of the later collection `settings`. */
static int part_open(struct expiry *expiry, const struct kho_collection_info *settings)
{
    struct kho *client = expiry->connection->client;
    const struct kho_feed_options options = {
        .disk_order = 1, .value_len_max = settings->objects ? OBJECT_HEAD_MAX : 0};
    struct kho_feed_cursor start;
    if (settings->id != expiry->position.collection) {
        expiry->position = (struct expiry_position){.collection = settings->id};
        expiry->parts = 1;
    }
    snprintf(expiry->name, sizeof expiry->name, "%s", settings->name);
    expiry->is_open = true;
    expiry->scan_ended = false;
    expiry->result.collections += expiry->position.part == 0;
    kho_feed_cursor_init(KHO_FEED_FROM_START, expiry->position.part, expiry->parts, &start);
    kho_set_actor(client, KHO_ACTOR_EXPIRY);
    int status = settings->objects || expiry->parts > 1
                     ? kho_feed_open(client, expiry->name, &start, &options, &expiry->feed)
                     : kho_scan_open(client, expiry->name, SCAN_MEMORY_MAX, &expiry->scan);
    kho_set_actor(client, NULL);
    return status;
}

/* Ends the current part, if there is one. Returns the lowest id of a collection with work left. */
static uint32_t part_close(struct expiry *expiry)
{
    kho_scan_close(expiry->connection->client, expiry->scan);
    kho_feed_close(expiry->connection->client, expiry->feed);
    expiry->scan = NULL;
    expiry->feed = NULL;
    if (expiry->is_open && !expiry->cancelled)
        expiry->position.part++;
    expiry->is_open = false;
    return expiry->position.collection + (expiry->position.part == expiry->parts);
}

/* Fetches the next page, of this collection or of the next one. */
static void on_timer(uv_timer_t *timer)
{
    struct expiry *expiry = timer->data;
    struct connection *connection = expiry->connection;
    int status = 0;
    if (expiry->scan_ended || expiry->cancelled) {
        const struct kho_collection_info *next = find_collection(expiry, part_close(expiry));
        if (next == NULL || expiry->cancelled) {
            pass_end(expiry);
            return;
        }
        status = part_open(expiry, next);
    }
    expiry->page_begun_ms = now_ms(expiry);
    expiry->page_bytes = 0;
    if (status == 0 && expiry->feed != NULL)
        status = kho_feed_next(connection->client, expiry->feed, connection->deadline_ms,
                               on_changes, expiry, &expiry->call);
    else if (status == 0)
        status = kho_scan_next(connection->client, expiry->scan, connection->deadline_ms, on_page,
                               expiry, &expiry->call);
    if (status != 0)
        page_end(expiry, status);
}

void expiry_init(struct expiry *expiry, struct connection *connection)
{
    expiry->connection = connection;
    expiry->idle = true;
    uv_timer_init(&connection->loop, &expiry->timer);
    expiry->timer.data = expiry;
}

void expiry_fini(struct expiry *expiry)
{
    expiry_cancel(expiry);
    connection_wait(expiry->connection, &expiry->idle);
    uv_close((uv_handle_t *)&expiry->timer, NULL);
    connection_sleep(expiry->connection, 0); /* the loop uses the timer until it has closed it */
}

int expiry_start(struct expiry *expiry)
{
    KHO_ASSERT(expiry->idle && (expiry->assumed == NULL || expiry->dry_run));
    if (find_collection(expiry, 0) == NULL)
        return -ENOENT;
    int status = kho_cluster_time(expiry->connection->client, &expiry->time_ms);
    if (status != 0)
        return status;
    expiry->result = (struct expiry_result){.status = 0};
    expiry->idle = expiry->cancelled = false;
    expiry->begun_ms = now_ms(expiry);
    expiry->retried = 0;
    expiry->parts = RESUMED_PARTS;
    expiry->position.part %= RESUMED_PARTS;
    expiry->scan_ended = true;
    uv_timer_start(&expiry->timer, on_timer, 0, 0);
    return 0;
}

static void on_status(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    (void)nodes;
    (void)count;
    waited_status_cb(client, status, arg);
}

int expiry_run(struct expiry *expiry)
{
    struct connection *connection = expiry->connection;
    struct waited_status waited = {.done = false};
    if (expiry->only != NULL && !connection_has_collection(connection, expiry->only))
        return KHO_ENOCOLLECTION;
    int rc = kho_status(connection->client, connection->deadline_ms, on_status, &waited);
    if (rc != 0)
        return rc;
    (void)connection_await(connection, rc, &waited);
    rc = expiry_start(expiry);
    connection_wait(connection, &expiry->idle);
    return rc;
}

void expiry_cancel(struct expiry *expiry)
{
    if (expiry->idle)
        return;
    expiry->cancelled = true;
    if (expiry->call != 0)
        kho_cancel(expiry->connection->client, expiry->call);
    else
        uv_timer_start(&expiry->timer, on_timer, 0, 0);
}
