/* health_store.c: see health_store.h. */
#include "client/cli/health/health_store.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "client/cli/util/print.h"

/* A larger record is not parsed. Any client of the cluster can write these records. */
enum { RECORD_BYTES_MAX = 256 << 10 };

bool collection_is_reserved(const char *name)
{
    return strncmp(name, "kho.", strlen("kho.")) == 0;
}

bool refuse_reserved_collection(const char *name)
{
    if (collection_is_reserved(name))
        report_error(CLI_EUSAGE,
                     "%s: collections whose names start with 'kho.' are reserved for kho itself, "
                     "and can only be read; use another name",
                     name);
    return collection_is_reserved(name);
}

uint64_t health_now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

static void ignore_cb(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    (void)client;
    (void)results;
    (void)count;
    (void)arg;
}

int health_store_put(struct connection *connection, const char *key, const json_t *value)
{
    if (!connection_has_collection(connection, HEALTH_COLLECTION))
        return KHO_ENOCOLLECTION;
    char *text = exit_if_null(json_dumps(value, JSON_COMPACT));
    const struct kho_item item = {
        .key = key, .key_len = strlen(key), .value = text, .value_len = strlen(text)};
    int rc = kho_put(connection->client, HEALTH_COLLECTION, &item, 1, connection->deadline_ms,
                     ignore_cb, NULL, NULL);
    free(text);
    return rc;
}

static json_t *parse_object(const struct kho_result *result)
{
    bool readable = result->status == 0 && result->value_len <= RECORD_BYTES_MAX;
    json_t *json = readable ? json_loadb(result->value, result->value_len, 0, NULL) : NULL;
    if (json_is_object(json))
        return json;
    json_decref(json);
    return NULL;
}

static void records_cb(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct health_records *records = arg;
    (void)client;
    (void)count;
    *records = (struct health_records){
        .down = parse_object(&results[0]), .repair_job = parse_object(&results[1]), .done = true};
}

void health_store_get(struct connection *connection, uint32_t deadline_ms,
                      struct health_records *records)
{
    static const struct kho_item items[] = {
        {.key = HEALTH_KEY_DOWN, .key_len = sizeof HEALTH_KEY_DOWN - 1},
        {.key = HEALTH_KEY_REPAIR_JOB, .key_len = sizeof HEALTH_KEY_REPAIR_JOB - 1}};
    *records = (struct health_records){.done = false};
    if (!connection_has_collection(connection, HEALTH_COLLECTION) ||
        kho_get(connection->client, HEALTH_COLLECTION, items, sizeof items / sizeof items[0],
                deadline_ms, records_cb, records, NULL) != 0)
        records->done = true;
}
