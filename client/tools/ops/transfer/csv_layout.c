/* csv_layout.c: see csv_layout.h. The key of a layout is "csv/" followed by the collection's id in
 * decimal. The value, with little-endian numbers, is:
 *
 *   offset length field
 *        0      1 version, 2
 *        1      1 delimiter
 *        2      1 flags: 1 no quotes, 2 ragged rows are allowed, 4 "sep=" line,
 *                 8 imports had different columns, 16 ignored, 32 byte order mark
 *        3      1 reserved, 0
 *        4      4 number of columns
 *        8      4 n, the length of the key's template
 *       12      n that template, with the numbers of its columns
 *   12 + n        the header row; empty if the file had none */
#include "client/tools/ops/transfer/csv_layout.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/units.h>
#include <internal/security/credentials.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/policy/document.h"

enum { VERSION = 2, FIXED_LEN = 12 };
enum { NO_QUOTES = 1, ALLOW_RAGGED = 2, SEP_LINE = 4, MIXED = 8, HAS_BOM = 32 };

/* A put loses only against that of another import, so this many imports can end at once. */
enum { SAVE_TRIES_MAX = 64 };

struct layout_call {
    struct waited_status waited;
    struct csv_layout *layout;  /* receives the result of a get; NULL for a put */
    struct kho_version version; /* of the record that a get has found */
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
                    .columns = kho_load32(value + 4)},
        .header_len = len - FIXED_LEN - key_len,
        .mixed = (value[2] & MIXED) != 0,
        .has_bom = (value[2] & HAS_BOM) != 0,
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
               (layout->has_bom ? HAS_BOM : 0);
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

/* Reads the layout of a collection. Returns 0, KHO_ENOTFOUND or another error. The layout and its
 * version are all zeros if there is none. */
static int fetch(struct connection *connection, uint32_t collection_id,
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
    int rc =
        fetch(connection, connection_collection_id(connection, collection), ret_layout, &version);
    if (rc == 0 || rc == KHO_ENOTFOUND)
        return 0;
    return ops_fail(error, rc,
                    "cannot read the CSV header of %s from the collection " LAYOUT_COLLECTION
                    ": %s; --columns ROW supplies the header instead",
                    collection,
                    rc == KHO_EDENIED ? "access is denied; ask an admin to grant read on it"
                                      : kho_strerror(rc));
}

bool csv_layout_name_key(const struct csv_layout *layout, const char *key,
                         char ret_key[KEY_TEMPLATE_SIZE])
{
    struct key_template template;
    uint8_t buffers[KEY_FIELDS_MAX][KHO_KEY_MAX + 1];
    const char *names[KEY_FIELDS_MAX] = {NULL};
    if (layout->header == NULL || !key_template_parse(&template, key != NULL ? key : layout->key))
        return false;

    for (size_t i = 0; i < template.count; i++) {
        struct csv_row row = csv_row(&layout->dialect, layout->header, layout->header_len);
        uint64_t number;
        if (!units_parse_count(template.fields[i], &number) || number == 0)
            return false;
        while (row.count < number)
            if (!csv_row_next(&row))
                return false;

        names[i] = csv_row_name(&row, buffers[i]);
        if (strpbrk(names[i], "{}") != NULL)
            return false;
    }
    return key_template_format(&template, names, ret_key) && key_template_parse(&template, ret_key);
}

/* Writes the layout of a collection if its record still has the version `replaced`, which is zero
 * for none. Returns 0, KHO_ECHANGED or another error. */
static int store(struct connection *connection, uint32_t collection_id,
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

/* Returns true if the rows of an earlier import do not belong under the columns of a later one. */
static bool has_other_columns(const struct csv_layout *old, const struct csv_layout *imported)
{
    if (old->dialect.delimiter == 0)
        return false;
    if (old->dialect.delimiter != imported->dialect.delimiter ||
        old->dialect.columns != imported->dialect.columns)
        return true;
    return old->header != NULL && imported->header != NULL &&
           !csv_rows_have_same_names(
               csv_row(&old->dialect, old->header, old->header_len),
               csv_row(&imported->dialect, imported->header, imported->header_len));
}

/* Returns the layout of a collection after another import. It borrows the header of an argument. */
static struct csv_layout merge(const struct csv_layout *old, const struct csv_layout *imported)
{
    struct csv_layout merged = *imported;

    /* A file without a header keeps the stored one, if its rows have the same shape. */
    if (merged.header == NULL && !has_other_columns(old, imported)) {
        merged.header = old->header;
        merged.header_len = old->header_len;
    }

    /* The ragged or unquoted rows of an earlier import may still be in the collection. */
    merged.dialect.allow_ragged |= old->dialect.allow_ragged;
    merged.dialect.no_quotes |= old->dialect.no_quotes;
    merged.has_bom |= old->has_bom;
    merged.mixed = old->mixed || has_other_columns(old, imported);
    return merged;
}

static bool is_same_layout(const struct csv_layout *a, const struct csv_layout *b)
{
    size_t len_a, len_b;
    uint8_t *value_a = encode(a, &len_a), *value_b = encode(b, &len_b);
    bool same = len_a == len_b && memcmp(value_a, value_b, len_a) == 0;
    free(value_a);
    free(value_b);
    return same;
}

/* Merges a layout into the stored one. Returns KHO_ECHANGED if another import came in between. */
static int try_save(struct connection *connection, const struct csv_layout_change *change,
                    const struct ops_observer *observer)
{
    struct csv_layout old;
    struct kho_version version;
    int rc = fetch(connection, change->collection_id, &old, &version);
    if (rc != 0 && rc != KHO_ENOTFOUND)
        return rc;

    const struct csv_layout merged = merge(&old, &change->layout);
    const bool differs = has_other_columns(&old, &change->layout);
    if (is_same_layout(&old, &merged))
        rc = 0;
    else if (change->plan)
        rc = change->may_write ? 0 : KHO_EDENIED;
    else
        rc = store(connection, change->collection_id, &merged, version);

    struct key_text text;
    if (rc == 0 && old.header != NULL && differs)
        ops_warn(observer,
                 "warning: %s was imported before with another header (%s); the older records keep "
                 "their columns, so a CSV export needs --columns",
                 change->collection, bytes_escape(old.header, kho_min(old.header_len, 200), &text));
    if (rc == KHO_EDENIED && old.header != NULL && !differs)
        rc = 0;

    free(old.header);
    return rc;
}

int csv_layout_save(struct connection *connection, const struct csv_layout_change *change,
                    const struct ops_observer *observer, struct ops_error *error)
{
    /* Merging twice does no harm, so a put whose outcome later puts have hidden is repeated too. */
    int rc, tries = 0;
    do
        rc = try_save(connection, change, observer);
    while ((rc == KHO_ECHANGED || rc == KHO_EUNDECIDABLE) && ++tries < SAVE_TRIES_MAX);

    /* A file without a header differs only in its rows' shape, which an export checks itself. */
    if (rc == 0 || (rc == KHO_EDENIED && change->layout.header == NULL))
        return 0;

    /* There is no earlier header either, so an export only numbers the columns. */
    if (connection_collection(connection, LAYOUT_COLLECTION) == NULL) {
        ops_incomplete(
            observer,
            "warning: the CSV header of %s could not be saved in the collection " LAYOUT_COLLECTION
            ": %s; run the import again later, or export with --columns",
            change->collection,
            rc == KHO_EDENIED ? "it does not exist yet; ask an admin to run this import once, "
                                "which creates it, and then to grant write on it"
                              : kho_strerror(rc));
        return 0;
    }

    return ops_fail(error, rc,
                    "cannot save the CSV header of %s in the collection " LAYOUT_COLLECTION
                    ": %s; nothing was imported, because an export could put the values into the "
                    "wrong columns",
                    change->collection,
                    rc == KHO_EDENIED ? "access is denied; ask an admin to grant write on it"
                                      : kho_strerror(rc));
}

/* Stores a layout that was read with this status, unless the collection has its own. It frees the
 * layout's header. */
static void pass_on(struct connection *connection, int status, struct csv_layout *layout,
                    uint32_t to_id, const struct ops_observer *observer)
{
    int rc = status == 0 ? store(connection, to_id, layout, (struct kho_version){0}) : status;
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
    int rc = fetch(connection, from_id, &layout, &version);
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
