/* health_store.c: see health_store.h. */
#include "client/cli/health/health_store.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "client/cli/util/print.h"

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
