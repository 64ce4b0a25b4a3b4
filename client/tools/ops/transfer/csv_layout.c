/* csv_layout.c: see csv_layout.h. The key of a layout is "csv/" followed by the collection's id in
 * decimal. The value, with little-endian numbers, is:
 *
 *   offset length field
 *        0      1 version: 3 if d is not 0 or the flag 64 is set, and otherwise 2
 *        1      1 the delimiter's first byte
 *        2      1 flags: 1 no quotes, 2 ragged rows are allowed, 4 "sep=" line,
 *                 8 imports had different columns, 16 ignored, 32 byte order mark,
 *                 64 backslash escapes
 *        3      1 d, the number of further bytes in the delimiter
 *        4      4 number of columns
 *        8      4 n, the length of the key's template
 *       12      n that template, with the numbers of its columns
 *   12 + n      d those bytes
 * 12 + n + d      the header row; empty if the file had none */
#include "client/tools/ops/transfer/csv_layout.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/security/credentials.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/policy/document.h"

enum { VERSION_PLAIN = 2, VERSION = 3, FIXED_LEN = 12 };
enum { NO_QUOTES = 1, ALLOW_RAGGED = 2, SEP_LINE = 4, MIXED = 8, HAS_BOM = 32, BACKSLASHES = 64 };

struct layout_call {
    struct waited_status waited;
    struct csv_layout *layout;  /* receives the result of a get; NULL for a put */
    struct kho_version version; /* of the record that a get has found */
};

const char *csv_delimiter_name(const char *delimiter)
{
    if (strcmp(delimiter, CSV_NO_DELIMITER) == 0)
        return "none";
    return strcmp(delimiter, "\t") == 0 ? "tab" : delimiter;
}

static int decode(const uint8_t *value, size_t len, struct csv_layout *ret_layout)
{
    if (len < FIXED_LEN || value[0] < VERSION_PLAIN || value[0] > VERSION || value[1] == 0)
        return KHO_EMALFORMED;
    const size_t key_len = kho_load32(value + 8), more_len = value[3];
    const size_t header_at = FIXED_LEN + key_len + more_len;
    if (key_len >= KEY_TEMPLATE_SIZE || more_len + 1 >= CSV_DELIMITER_SIZE || header_at > len)
        return KHO_EMALFORMED;

    *ret_layout = (struct csv_layout){
        .dialect = {.delimiter = {(char)value[1]},
                    .backslashes = (value[2] & BACKSLASHES) != 0,
                    .no_quotes = (value[2] & NO_QUOTES) != 0,
                    .allow_ragged = (value[2] & ALLOW_RAGGED) != 0,
                    .sep_line = (value[2] & SEP_LINE) != 0,
                    .columns = kho_load32(value + 4)},
        .header_len = len - header_at,
        .mixed = (value[2] & MIXED) != 0,
        .has_bom = (value[2] & HAS_BOM) != 0,
    };

    memcpy(ret_layout->key, value + FIXED_LEN, key_len);
    memcpy(ret_layout->dialect.delimiter + 1, value + FIXED_LEN + key_len, more_len);
    if (ret_layout->header_len > 0)
        ret_layout->header = ops_copy(value + header_at, ret_layout->header_len);
    return 0;
}

/* Encodes a layout into *ret_len bytes, which the caller frees. */
static uint8_t *encode(const struct csv_layout *layout, size_t *ret_len)
{
    const struct csv_dialect *dialect = &layout->dialect;
    const size_t key_len = strlen(layout->key), more_len = strlen(dialect->delimiter + 1);
    *ret_len = FIXED_LEN + key_len + more_len + layout->header_len;
    uint8_t *value = abort_if_null(calloc(1, *ret_len));

    value[0] = more_len > 0 || dialect->backslashes ? VERSION : VERSION_PLAIN;
    value[1] = (uint8_t)*dialect->delimiter;
    value[2] = (dialect->no_quotes ? NO_QUOTES : 0) | (dialect->allow_ragged ? ALLOW_RAGGED : 0) |
               (dialect->sep_line ? SEP_LINE : 0) | (layout->mixed ? MIXED : 0) |
               (layout->has_bom ? HAS_BOM : 0) | (dialect->backslashes ? BACKSLASHES : 0);
    value[3] = (uint8_t)more_len;
    kho_store32(value + 4, (uint32_t)dialect->columns);
    kho_store32(value + 8, (uint32_t)key_len);

    memcpy(value + FIXED_LEN, layout->key, key_len);
    memcpy(value + FIXED_LEN + key_len, dialect->delimiter + 1, more_len);
    if (layout->header != NULL)
        memcpy(value + FIXED_LEN + key_len + more_len, layout->header, layout->header_len);
    return value;
}

static void result_cb(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    struct layout_call *call = arg;
    (void)count;
    int status = results[0].status;
    if (status == 0 && call->layout != NULL) {
        call->version = results[0].version;
        status = decode(results[0].value, results[0].value_len, call->layout);
    }
    waited_status_cb(client, status, &call->waited);
}

struct kho_item csv_layout_item(uint32_t collection_id, char ret_key[CSV_LAYOUT_KEY_SIZE])
{
    int key_len = snprintf(ret_key, CSV_LAYOUT_KEY_SIZE, "csv/%u", collection_id);
    return (struct kho_item){.key = ret_key, .key_len = (size_t)key_len};
}

int csv_layout_fetch(struct connection *connection, uint32_t collection_id,
                     struct csv_layout *ret_layout, struct kho_version *ret_version)
{
    char key[CSV_LAYOUT_KEY_SIZE];
    const struct kho_item item = csv_layout_item(collection_id, key);
    struct layout_call call = {.layout = ret_layout};
    *ret_layout = (struct csv_layout){0};
    *ret_version = (struct kho_version){0};
    if (connection_collection_id(connection, LAYOUT_COLLECTION) == 0)
        return KHO_ENOTFOUND;

    int rc = kho_get(connection->client, LAYOUT_COLLECTION, &item, 1, connection->deadline_ms,
                     result_cb, &call, NULL);
    rc = connection_await(connection, rc, &call.waited);
    *ret_version = call.version;
    return rc;
}

int csv_layout_load(struct connection *connection, const char *collection,
                    struct csv_layout *ret_layout, struct ops_error *error)
{
    struct kho_version version;
    int rc = csv_layout_fetch(connection, connection_collection_id(connection, collection),
                              ret_layout, &version);
    if (rc == 0 || rc == KHO_ENOTFOUND)
        return 0;
    return ops_fail(error, rc,
                    "cannot read the CSV header of %s from the collection " LAYOUT_COLLECTION
                    ": %s; --columns ROW supplies the header instead",
                    collection, kho_strerror(rc));
}

int csv_layout_store(struct connection *connection, uint32_t collection_id,
                     const struct csv_layout *layout, struct kho_version replaced)
{
    int rc = connection_collection_id(connection, LAYOUT_COLLECTION) != 0
                 ? 0
                 : connection_create_collection(connection, LAYOUT_COLLECTION);
    if (rc != 0)
        return rc;

    char key[CSV_LAYOUT_KEY_SIZE];
    struct kho_item item = csv_layout_item(collection_id, key);
    uint8_t *value = encode(layout, &item.value_len);
    item.value = value;
    item.condition = replaced.counter != 0 ? KHO_IF_VERSION : KHO_IF_ABSENT;
    item.version = replaced;

    struct layout_call call = {.layout = NULL};
    rc = kho_put(connection->client, LAYOUT_COLLECTION, &item, 1, connection->deadline_ms,
                 result_cb, &call, NULL);
    rc = connection_await(connection, rc, &call.waited);
    free(value);
    return rc;
}

bool csv_layouts_equal(const struct csv_layout *a, const struct csv_layout *b)
{
    size_t len_a, len_b;
    uint8_t *value_a = encode(a, &len_a), *value_b = encode(b, &len_b);
    bool same = len_a == len_b && memcmp(value_a, value_b, len_a) == 0;
    free(value_a);
    free(value_b);
    return same;
}

/* Stores a layout that was read with this status, unless the collection has its own. It frees the
 * layout's header. */
static void pass_on(struct connection *connection, int status, struct csv_layout *layout,
                    uint32_t to_id, const struct ops_observer *observer)
{
    int rc =
        status == 0 ? csv_layout_store(connection, to_id, layout, (struct kho_version){0}) : status;
    free(layout->header);

    /* KHO_ECHANGED means that the collection has its own layout. */
    if (rc != 0 && rc != KHO_ENOTFOUND && rc != KHO_ECHANGED)
        ops_incomplete(observer,
                       "warning: a CSV header in the collection " LAYOUT_COLLECTION
                       " could not be passed on: %s; a CSV export may need --columns",
                       kho_strerror(rc));
}

void csv_layout_inherit(struct connection *connection, uint32_t from_id, uint32_t to_id,
                        const struct ops_observer *observer)
{
    struct csv_layout layout;
    struct kho_version version;
    int rc = csv_layout_fetch(connection, from_id, &layout, &version);
    pass_on(connection, rc, &layout, to_id, observer);
}

void csv_layout_adopt(struct connection *connection, const void *value, size_t value_len,
                      uint32_t to_id, const struct ops_observer *observer)
{
    struct csv_layout layout = {0};
    int rc = decode(value, value_len, &layout);
    pass_on(connection, rc, &layout, to_id, observer);
}

bool csv_layout_is_readable(const struct target *target, const struct kho_policy *policy)
{
    const char *certs = target_certs(target);
    char problem[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    if (policy_collection(policy, LAYOUT_COLLECTION) == NULL)
        return false;
    if (certs == NULL || credentials_read_principal(certs, &own, problem) != 0 ||
        own.role != KHO_ROLE_SERVICE)
        return true;

    for (size_t i = 0; i < policy->grant_count; i++) {
        const struct kho_policy_grant *one = &policy->grants[i];
        if (strcmp(one->collection, LAYOUT_COLLECTION) == 0 &&
            strcmp(one->grant.service, own.name) == 0)
            return true;
    }
    return false;
}
