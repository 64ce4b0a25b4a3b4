/* reserved.c: see reserved.h. */
#include "client/tools/ops/cluster/reserved.h"

#include <stdlib.h>
#include <string.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"

const char *const health_targets[] = {"1", "2", "3", "4", "more"};
const char *const health_directories[] = {"1", "2", "3", "4", "5", "6", "7", "8"};

const char *health_key(const char *prefix, const char *collection, char ret_key[HEALTH_KEY_SIZE])
{
    snprintf(ret_key, HEALTH_KEY_SIZE, "%s%s", prefix, collection);
    return ret_key;
}

const char *cluster_key(const char *prefix, const uint8_t cluster[16],
                        char ret_key[HEALTH_KEY_SIZE])
{
    char id[2 * 16 + 1];
    hex_encode(cluster, 16, id);
    return health_key(prefix, id, ret_key);
}

bool collection_is_reserved(const char *name)
{
    return strncmp(name, "kho.", strlen("kho.")) == 0;
}

bool collection_is_volatile(const char *name)
{
    return strcmp(name, HEALTH_COLLECTION) == 0 || strcmp(name, MIRROR_COLLECTION) == 0;
}

int reserved_check(const char *name, struct ops_error *error)
{
    if (!collection_is_reserved(name))
        return 0;
    return ops_fail(error, OPS_EUSAGE,
                    "%s: collections whose names start with 'kho.' are reserved for kho itself, "
                    "and can only be read; use another name",
                    name);
}

struct kho_item reserved_item(const char *key, const char *value)
{
    return (struct kho_item){.key = key,
                             .key_len = strlen(key),
                             .value = value,
                             .value_len = value != NULL ? strlen(value) : 0};
}

int reserved_put(struct connection *connection, const char *key, char *value)
{
    const struct kho_item item = reserved_item(key, value);
    int rc = KHO_ENOCOLLECTION;
    if (connection_has_collection(connection, HEALTH_COLLECTION))
        rc = kho_put(connection->client, HEALTH_COLLECTION, &item, 1, connection->deadline_ms, NULL,
                     NULL, NULL);
    free(value);
    return rc;
}

static void stored_cb(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    (void)count;
    waited_status_cb(client, results->status, arg);
}

int reserved_store(struct connection *connection, const char *key, const char *value)
{
    const struct kho_item item = reserved_item(key, value);
    struct waited_status waited = {.done = false};
    int rc = kho_put(connection->client, HEALTH_COLLECTION, &item, 1, connection->deadline_ms,
                     stored_cb, &waited, NULL);
    return connection_await(connection, rc, &waited);
}

struct loading {
    struct waited_status waited;
    char *text;
};

static void loaded_cb(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    struct loading *loading = arg;
    (void)count;
    if (results->status == 0 && results->value_len > 0)
        loading->text = ops_format("%.*s", (int)results->value_len, (const char *)results->value);
    waited_status_cb(client, results->status, &loading->waited);
}

int reserved_load(struct connection *connection, const char *key, char **ret_text)
{
    const struct kho_item item = reserved_item(key, NULL);
    struct loading loading = {};
    int rc = KHO_ENOTFOUND;
    if (connection_has_collection(connection, HEALTH_COLLECTION)) {
        rc = kho_get(connection->client, HEALTH_COLLECTION, &item, 1, connection->deadline_ms,
                     loaded_cb, &loading, NULL);
        rc = connection_await(connection, rc, &loading.waited);
    }

    *ret_text = loading.text != NULL ? loading.text : ops_copy("", 1);
    return rc == KHO_ENOCOLLECTION ? KHO_ENOTFOUND : rc;
}
