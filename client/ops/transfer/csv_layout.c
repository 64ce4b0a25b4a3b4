/* csv_layout.c: see csv_layout.h. The key of a layout is "csv/" followed by the collection's id in
 * decimal. The value, with little-endian numbers, is:
 *
 *   offset length field
 *        0      1 version, 2
 *        1      1 delimiter
 *        2      1 flags: 1 no quotes, 2 ragged rows are allowed, 4 "sep=" line,
 *                 8 imports had different layouts, 16 keys are trimmed
 *        3      1 reserved, 0
 *        4      4 number of columns
 *        8      4 n, the length of the key's template
 *       12      n that template, with the numbers of its columns
 *   12 + n        the header row; empty if the file had none */
#include "client/ops/transfer/csv_layout.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>

#include "client/ops/base/escape.h"
#include "client/ops/base/memory.h"
#include "client/ops/cluster/reserved.h"

enum { VERSION = 2, FIXED_LEN = 12 };
enum { NO_QUOTES = 1, ALLOW_RAGGED = 2, SEP_LINE = 4, MIXED = 8, TRIM_KEY = 16 };

struct layout_call {
    struct waited_status waited;
    struct csv_layout *layout; /* receives the result of a get; NULL for a put */
};

static int decode(const uint8_t *value, size_t len, struct csv_layout *ret_layout)
{
    if (len < FIXED_LEN || value[0] != VERSION || value[1] == 0)
        return KHO_EMALFORMED;
    size_t key_len = kho_load32(value + 8);
    if (key_len >= KEY_TEMPLATE_SIZE || key_len > len - FIXED_LEN)
        return KHO_EMALFORMED;

    *ret_layout = (struct csv_layout){
        .dialect = {.delimiter = value[1],
                    .no_quotes = (value[2] & NO_QUOTES) != 0,
                    .allow_ragged = (value[2] & ALLOW_RAGGED) != 0,
                    .sep_line = (value[2] & SEP_LINE) != 0,
                    .trim_key = (value[2] & TRIM_KEY) != 0,
                    .columns = kho_load32(value + 4)},
        .header_len = len - FIXED_LEN - key_len,
        .mixed = (value[2] & MIXED) != 0,
    };

    memcpy(ret_layout->key, value + FIXED_LEN, key_len);
    if (ret_layout->header_len > 0)
        ret_layout->header = ops_copy(value + FIXED_LEN + key_len, ret_layout->header_len);
    return 0;
}

/* Encodes a layout into *ret_len bytes, which the caller frees. */
static uint8_t *encode(const struct csv_layout *layout, size_t *ret_len)
{
    const struct csv_dialect *dialect = &layout->dialect;
    size_t key_len = strlen(layout->key);
    *ret_len = FIXED_LEN + key_len + layout->header_len;
    uint8_t *value = abort_if_null(calloc(1, *ret_len));

    value[0] = VERSION;
    value[1] = dialect->delimiter;
    value[2] = (dialect->no_quotes ? NO_QUOTES : 0) | (dialect->allow_ragged ? ALLOW_RAGGED : 0) |
               (dialect->sep_line ? SEP_LINE : 0) | (layout->mixed ? MIXED : 0) |
               (dialect->trim_key ? TRIM_KEY : 0);
    kho_store32(value + 4, (uint32_t)dialect->columns);
    kho_store32(value + 8, (uint32_t)key_len);

    memcpy(value + FIXED_LEN, layout->key, key_len);
    if (layout->header != NULL)
        memcpy(value + FIXED_LEN + key_len, layout->header, layout->header_len);
    return value;
}

static void result_cb(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    struct layout_call *call = arg;
    (void)count;
    int status = results[0].status;
    if (status == 0 && call->layout != NULL)
        status = decode(results[0].value, results[0].value_len, call->layout);
    waited_status_cb(client, status, &call->waited);
}

struct kho_item csv_layout_item(uint32_t collection_id, char ret_key[CSV_LAYOUT_KEY_SIZE])
{
    int key_len = snprintf(ret_key, CSV_LAYOUT_KEY_SIZE, "csv/%u", collection_id);
    return (struct kho_item){.key = ret_key, .key_len = (size_t)key_len};
}

/* Puts `value` as the layout of a collection or, if `value` is NULL, gets that layout. */
static int call_and_wait(struct connection *connection, uint32_t collection_id,
                         const uint8_t *value, size_t value_len, struct csv_layout *ret_layout)
{
    char key[CSV_LAYOUT_KEY_SIZE];
    struct kho_item item = csv_layout_item(collection_id, key);
    item.value = value;
    item.value_len = value_len;

    struct layout_call call = {.layout = ret_layout};
    int rc = (value != NULL ? kho_put : kho_get)(connection->client, LAYOUT_COLLECTION, &item, 1,
                                                 connection->deadline_ms, result_cb, &call, NULL);
    return connection_await(connection, rc, &call.waited);
}

int csv_layout_load(struct connection *connection, const char *collection,
                    struct csv_layout *ret_layout, struct ops_error *error)
{
    *ret_layout = (struct csv_layout){0};
    if (connection_collection_id(connection, LAYOUT_COLLECTION) == 0)
        return 0;
    int rc = call_and_wait(connection, connection_collection_id(connection, collection), NULL, 0,
                           ret_layout);
    if (rc == 0 || rc == KHO_ENOTFOUND)
        return 0;
    return ops_fail(error, rc,
                    "cannot read the CSV header of %s from the collection " LAYOUT_COLLECTION
                    ": %s; --columns ROW supplies the header instead",
                    collection,
                    rc == KHO_EDENIED ? "access is denied; ask an admin to grant read on it"
                                      : kho_strerror(rc));
}

/* Returns advice for a denied access. Only an admin's import can create LAYOUT_COLLECTION. */
static const char *denial_remedy(const struct connection *connection)
{
    if (connection_collection(connection, LAYOUT_COLLECTION) != NULL)
        return "access is denied; ask an admin to grant write on it";
    return "it does not exist yet; ask an admin to run this import once, which creates it, and "
           "then to grant write on it";
}

/* Writes the layout of a collection to the cluster. Returns 0 or a negative error code. */
static int store(struct connection *connection, uint32_t collection_id,
                 const struct csv_layout *layout)
{
    int rc = connection_collection_id(connection, LAYOUT_COLLECTION) != 0
                 ? 0
                 : connection_create_collection(connection, LAYOUT_COLLECTION);
    size_t len;
    uint8_t *value = encode(layout, &len);
    if (rc == 0)
        rc = call_and_wait(connection, collection_id, value, len, NULL);
    free(value);
    return rc;
}

void csv_layout_save(struct connection *connection, const char *collection,
                     const struct csv_layout *layout, const struct ops_observer *observer)
{
    struct csv_layout old, merged = *layout;
    int rc = csv_layout_load(connection, collection, &old, NULL);

    /* A file without a header keeps the stored one, if its rows have the same shape. */
    bool same_shape = old.dialect.delimiter == merged.dialect.delimiter &&
                      old.dialect.columns == merged.dialect.columns;
    if (merged.header == NULL && same_shape) {
        merged.header = old.header;
        merged.header_len = old.header_len;
    }

    /* The ragged rows of an earlier import may still be in the collection. */
    merged.dialect.allow_ragged |= old.dialect.allow_ragged;

    /* Remember if the files have differed, so that an export can warn that its header may not fit
     * all rows, and does not omit those that only another layout can parse. */
    bool same_rows = same_shape && old.dialect.no_quotes == merged.dialect.no_quotes &&
                     strcmp(old.key, merged.key) == 0;
    merged.mixed = old.mixed || (old.dialect.delimiter != 0 && !same_rows);
    if (old.header != NULL && (merged.header == NULL || merged.header_len != old.header_len ||
                               memcmp(merged.header, old.header, old.header_len) != 0)) {
        struct key_text text;
        merged.mixed = true;
        ops_warn(observer,
                 "warning: %s was imported before with another header (%s); an export now uses the "
                 "columns of this file, which may not describe the older records",
                 collection,
                 bytes_escape(old.header, old.header_len < 200 ? old.header_len : 200, &text));
    }

    if (rc == 0)
        rc = store(connection, connection_collection_id(connection, collection), &merged);
    if (rc != 0)
        ops_warn(
            observer,
            "warning: the records were imported, but the CSV header of %s could not be saved in "
            "the collection " LAYOUT_COLLECTION
            ": %s; run the import again later, or export with --columns",
            collection, rc == KHO_EDENIED ? denial_remedy(connection) : kho_strerror(rc));
    free(old.header);
}

void csv_layout_inherit(struct connection *connection, uint32_t from_id, uint32_t to_id,
                        const struct ops_observer *observer)
{
    struct csv_layout layout = {0};
    if (connection_collection_id(connection, LAYOUT_COLLECTION) == 0)
        return;

    int rc = call_and_wait(connection, to_id, NULL, 0, &layout);
    if (rc == KHO_ENOTFOUND && (rc = call_and_wait(connection, from_id, NULL, 0, &layout)) == 0)
        rc = store(connection, to_id, &layout);
    free(layout.header);

    if (rc != 0 && rc != KHO_ENOTFOUND)
        ops_warn(observer,
                 "warning: a CSV header in the collection " LAYOUT_COLLECTION
                 " could not be passed on: %s; a CSV export may need --columns",
                 kho_strerror(rc));
}
