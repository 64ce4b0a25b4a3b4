/* import_layout.c: see import_layout.h. */
#include "client/tools/ops/transfer/import_layout.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/units.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/cluster/reserved.h"

/* A put loses only against that of another import, so this many imports can end at once. */
enum { SAVE_TRIES_MAX = 64 };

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

/* Returns true if the rows of an earlier import do not belong under the columns of a later one. */
static bool has_other_columns(const struct csv_layout *old, const struct csv_layout *imported)
{
    if (*old->dialect.delimiter == '\0')
        return false;
    if (strcmp(old->dialect.delimiter, imported->dialect.delimiter) != 0 ||
        old->dialect.columns != imported->dialect.columns)
        return true;
    return old->header != NULL && imported->header != NULL &&
           csv_rows_count_same_names(csv_row(&old->dialect, old->header, old->header_len),
                                     csv_row(&imported->dialect, imported->header,
                                             imported->header_len)) != old->dialect.columns;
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

    /* The ragged, unquoted or escaped rows of an earlier import may still be in the collection. */
    merged.dialect.allow_ragged |= old->dialect.allow_ragged;
    merged.dialect.no_quotes |= old->dialect.no_quotes;
    merged.dialect.backslashes |= old->dialect.backslashes;
    merged.has_bom |= old->has_bom;
    merged.mixed = old->mixed || has_other_columns(old, imported);
    return merged;
}

/* Merges a layout into the stored one. Returns KHO_ECHANGED if another import came in between.
 * Unless the stored one cannot be read, *ret_differs tells whether it has other columns. */
static int try_save(struct connection *connection, const struct csv_layout_change *change,
                    const struct ops_observer *observer, bool *ret_differs)
{
    struct csv_layout old;
    struct kho_version version;
    int rc = csv_layout_fetch(connection, change->collection_id, &old, &version);
    if (rc != 0 && rc != KHO_ENOTFOUND)
        return rc;

    const struct csv_layout merged = merge(&old, &change->layout);
    const bool differs = has_other_columns(&old, &change->layout);
    if (csv_layouts_equal(&old, &merged))
        rc = 0;
    else if (change->plan)
        rc = change->may_write ? 0 : KHO_EDENIED;
    else
        rc = csv_layout_store(connection, change->collection_id, &merged, version);

    struct key_text text;
    if (rc == 0 && old.header != NULL && differs)
        ops_warn(observer,
                 "warning: %s was imported before with another header (%s); the older records keep "
                 "their columns, so a CSV export needs --columns",
                 change->collection, bytes_escape(old.header, kho_min(old.header_len, 200), &text));
    if (rc == KHO_EDENIED && old.header != NULL && !differs)
        rc = 0;

    *ret_differs = differs;
    free(old.header);
    return rc;
}

int csv_layout_save(struct connection *connection, const struct csv_layout_change *change,
                    const struct ops_observer *observer, struct ops_error *error)
{
    /* Merging twice does no harm, so a put whose outcome later puts have hidden is repeated too. */
    int rc, tries = 0;
    bool differs = false;
    do
        rc = try_save(connection, change, observer, &differs);
    while ((rc == KHO_ECHANGED || rc == KHO_EUNDECIDABLE) && ++tries < SAVE_TRIES_MAX);

    /* A file without a header differs only in its rows' shape, which an export checks itself. */
    if (rc == 0 || (rc == KHO_EDENIED && change->layout.header == NULL))
        return 0;

    if (rc == KHO_EDENIED && !differs) {
        ops_warn(observer,
                 "note: the header is not saved, because that needs the right 'write' "
                 "on " LAYOUT_COLLECTION
                 "; for its names, a CSV export of %s needs --columns HEADER --key %s "
                 "--delimiter %s",
                 change->collection, shell_word(change->layout.key).text,
                 shell_word(csv_delimiter_name(change->layout.dialect.delimiter)).text);
        return 0;
    }

    /* There is no earlier header either, so an export only numbers the columns. */
    if (connection_collection(connection, LAYOUT_COLLECTION) == NULL) {
        ops_incomplete(observer,
                       "warning: the CSV header of %s could not be saved in the "
                       "collection " LAYOUT_COLLECTION
                       ": %s; run the import again later, or export with --columns",
                       change->collection, kho_strerror(rc));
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
