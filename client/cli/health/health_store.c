/* health_store.c: see health_store.h. */
#include "client/cli/health/health_store.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "client/cli/util/print.h"

/* A larger record is not parsed. Any client of the cluster can write these records. */
enum { RECORD_BYTES_MAX = 256 << 10 };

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

/* Adds the record to `reports` under its collection, if its key has the prefix. */
static void add_report(json_t *reports, const char *prefix, const struct kho_result *result)
{
    size_t len = strlen(prefix);
    if (result->status != 0 || result->key_len <= len || memcmp(result->key, prefix, len) != 0)
        return;
    char *name = strndup((const char *)result->key + len, result->key_len - len);
    json_t *report = name != NULL ? parse_object(result) : NULL;
    if (report != NULL)
        json_object_set_new(reports, name, report);
    free(name);
}

static void records_cb(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct health_records *records = arg;
    (void)client;
    *records = (struct health_records){.down = parse_object(&results[0]),
                                       .repair_job = parse_object(&results[1]),
                                       .backups = exit_if_null(json_object()),
                                       .mirrors = exit_if_null(json_object()),
                                       .done = true};
    for (size_t i = 2; i < count; i++) {
        add_report(records->backups, HEALTH_PREFIX_BACKUP, &results[i]);
        add_report(records->mirrors, HEALTH_PREFIX_MIRROR, &results[i]);
    }
}

void health_store_get(struct connection *connection, uint32_t deadline_ms,
                      struct health_records *records)
{
    static const char *const prefixes[] = {HEALTH_PREFIX_BACKUP, HEALTH_PREFIX_MIRROR};
    struct kho_cluster_info info;
    *records = (struct health_records){.done = true};
    if (!connection_has_collection(connection, HEALTH_COLLECTION) ||
        kho_cluster(connection->client, &info) != 0)
        return;
    size_t capacity = health_record_count(info.collection_count), count = 2;
    struct kho_item *items = exit_if_null(calloc(capacity, sizeof *items));
    char(*keys)[HEALTH_KEY_SIZE] = exit_if_null(calloc(capacity, sizeof *keys));
    items[0] = (struct kho_item){.key = HEALTH_KEY_DOWN, .key_len = strlen(HEALTH_KEY_DOWN)};
    items[1] =
        (struct kho_item){.key = HEALTH_KEY_REPAIR_JOB, .key_len = strlen(HEALTH_KEY_REPAIR_JOB)};
    for (size_t i = 0; i < info.collection_count; i++) {
        const char *name = info.collections[i].name;
        for (size_t j = 0; j < 2 && !collection_is_reserved(name); j++, count++)
            items[count] = (struct kho_item){.key = keys[count],
                                             .key_len = health_key(prefixes[j], name, keys[count])};
    }
    records->done = kho_get(connection->client, HEALTH_COLLECTION, items, count, deadline_ms,
                            records_cb, records, NULL) != 0;
    free(items);
    free(keys);
}
