/* format_csv.c: CSV and TSV, whose syntax is in csv_row.h. A record's value is a row's bytes,
 * without its line end and its marks. Rows with only empty fields are skipped.
 *
 * The header is the first row that names the key's column. That also shows the delimiter. The rows
 * above it are titles, unless one is as full as the header. If the key is a column's number, the
 * options must say whether the first row is a header.
 *
 * Failure: a row is reported and skipped unless it has the header's number of columns, or if
 * several of its lines are complete rows. Reading ends at a row that may be another header, because
 * the rows below it could have their keys in another column. */
#include "client/tools/ops/format/format.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <internal/base/base.h>
#include <internal/base/units.h>
#include <kho/error.h>

#include "client/tools/ops/base/escape.h"

enum { TITLES_MAX_BYTES = 64 << 10, ADVICE_MAX = 400 };

static bool csv_scan(struct splitter *s)
{
    for (;;) {
        /* Where files were concatenated, a byte order mark would become a part of the next row. */
        size_t len = kho_min(s->end - s->begin, strlen(FORMAT_BOM));
        if (s->scan == s->begin && !s->overlong &&
            memcmp(s->bytes + s->begin, FORMAT_BOM, len) == 0) {
            if (len < strlen(FORMAT_BOM) && !s->ended)
                return false;
            if (len == strlen(FORMAT_BOM)) {
                splitter_skip(s, s->begin + len);
                continue;
            }
        }

        const uint8_t *end =
            csv_find_row_end(&s->csv, s->bytes + s->scan, s->bytes + s->end, &s->mode);
        s->value_end = s->scan = (size_t)(end - s->bytes);
        bool has_row = s->scan > s->begin || s->overlong;
        if (s->scan == s->end) {
            /* DOS ends a file with the byte 0x1A, even one whose last row has no line end. */
            s->value_end -= s->ended && s->scan > s->begin + 1 && end[-1] == 0x1A;
            return s->ended && has_row;
        }

        s->scan++;
        if (has_row)
            return true;
        splitter_skip(s, s->scan); /* an empty line, or the LF of a CRLF */
    }
}

/* Returns true if a row has only empty fields. DOS ends a file with the byte 0x1A. */
static bool is_empty(const struct splitter *s, const uint8_t *at, const uint8_t *end)
{
    const uint8_t delimiter = s->csv.delimiter;
    while (at < end && (*at == ' ' || *at == '\t' || *at == 0x1A || *at == delimiter ||
                        (delimiter == 0 && memchr(CSV_DELIMITERS, *at, 4) != NULL) ||
                        (end - at >= 2 && memcmp(at, "\"\"", 2) == 0)))
        at += *at == '"' ? 2 : 1;
    return at == end;
}

/* Returns the delimiter of Excel's line "sep=;", which may be quoted, or 0 for another row. */
static uint8_t parse_sep_line(const uint8_t *row, size_t len)
{
    size_t quote = len == 7 && row[0] == '"' && row[6] == '"';
    if (len != 5 + 2 * quote || strncasecmp((const char *)row + quote, "sep=", 4) != 0)
        return 0;
    return csv_delimiter_parse((const char[]){(char)row[quote + 4], '\0'});
}

/* --- Finding the header ----------------------------------------------------------------------- */

/* Returns the name by which the header is found, or NULL if the key has only numbers. */
static const char *header_name(const struct splitter *s)
{
    uint64_t number;
    for (size_t i = 0; i < s->key_template.count && !s->options.no_header; i++)
        if (!units_parse_count(s->key_template.fields[i], &number))
            return s->key_template.fields[i];
    return NULL;
}

struct shape {
    size_t columns; /* 0 if the quotes are malformed */
    size_t filled;  /* the columns that are not empty */
};

static struct shape shape_of(struct csv_row row)
{
    uint8_t buffer[KHO_KEY_MAX + 1];
    size_t filled = 0;
    while (csv_row_next(&row))
        filled += *csv_row_name(&row, buffer) != '\0';
    return row.problem == NULL ? (struct shape){row.count, filled} : (struct shape){0};
}

/* Finds the first of the fullest rows above the current one. Unless `columns` is 0, only rows with
 * that many count. Returns its number of filled columns, which is 0 if there is no such row. */
static size_t find_fullest_title(const struct splitter *s, const struct csv_dialect *dialect,
                                 size_t columns, struct csv_row *ret_row)
{
    size_t filled = 0;
    for (size_t at = s->begin, len; at < s->value_end; at += len + 1) {
        const uint8_t *begin = s->bytes + at;
        unsigned mode = CSV_FIELD;
        len = (size_t)(csv_find_row_end(dialect, begin, s->bytes + s->value_end, &mode) - begin);

        const struct shape shape = shape_of(csv_row(dialect, begin, len));
        if (shape.filled > filled && (columns == 0 || shape.columns == columns)) {
            filled = shape.filled;
            *ret_row = csv_row(dialect, begin, len);
        }
    }
    return filled;
}

/* Lists an option --key for each of the first columns of a row. */
static const char *list_keys(struct csv_row row, char text[ADVICE_MAX])
{
    uint8_t buffer[KHO_KEY_MAX + 1];
    size_t len = 0;
    *text = '\0';
    while (csv_row_next(&row)) {
        const char *name = csv_row_name(&row, buffer);
        if (*name == '\0')
            continue;

        size_t space = ADVICE_MAX - sizeof ", ..." - len;
        size_t added = (size_t)snprintf(text + len, space, "%s--key%c%s", len > 0 ? ", " : "",
                                        *name == '-' ? '=' : ' ', shell_word(name).text);
        if (added >= space) {
            snprintf(text + len, sizeof ", ...", "%s...", len > 0 ? ", " : "");
            break;
        }
        len += added;
    }
    return text;
}

/* Refuses a file whose rows so far have no header. The advice has the names of the fullest one. */
static int refuse_without_header(struct splitter *s)
{
    const char given[] = {(char)s->csv.delimiter, '\0'};
    char keys[ADVICE_MAX] = "--key NAME";
    size_t most = 0;
    for (const char *c = *given != '\0' ? given : CSV_DELIMITERS; *c != '\0'; c++) {
        const struct csv_dialect dialect = {.delimiter = (uint8_t)*c,
                                            .no_quotes = s->csv.no_quotes};
        struct csv_row row;
        size_t filled = find_fullest_title(s, &dialect, 0, &row);
        if (filled > most)
            list_keys(row, keys);
        most = kho_max(most, filled);
    }

    const char *hint =
        most > 1 ? "" : "; if it has several columns, check --delimiter and --format";
    if (header_name(s) == NULL)
        return splitter_fail(s, s->line, -EINVAL,
                             "--key is a number, so the first row may be a header or a record; add "
                             "--header or --no-header, or name the key's column (%s)",
                             keys);
    return splitter_fail(s, s->line, -EINVAL,
                         "the file has no column \"%.60s\"; name the key's column (%s), or give "
                         "--no-header if the file has no header%s",
                         header_name(s), keys, hint);
}

/* Sets the delimiter with which a row is the header, or the first row that the options describe.
 * Returns 1, 0 if there is none, or -EINVAL if there are two. */
static int choose_delimiter(struct splitter *s, const uint8_t *bytes, size_t len)
{
    const char given[] = {(char)s->csv.delimiter, '\0'}, *name = header_name(s);
    struct csv_dialect dialect = s->csv;
    uint8_t chosen = 0;
    bool found = false;

    /* A tab is rare within a field, so it needs no comparison with the others. */
    for (const char *c = *given != '\0' ? given : CSV_DELIMITERS; *c != '\0' && chosen != '\t';
         c++) {
        dialect.delimiter = (uint8_t)*c;
        const struct csv_row row = csv_row(&dialect, bytes, len);
        if (name != NULL && csv_row_find(row, name, &(size_t){0}) == 0)
            continue;

        found = true;
        if (shape_of(row).columns < 2)
            continue;
        if (chosen != 0)
            return splitter_fail(s, s->line, -EINVAL,
                                 "the first row has two delimiters; give --delimiter '%c' or "
                                 "--delimiter '%c'",
                                 chosen, *c);
        chosen = (uint8_t)*c;
    }

    if (found && *given == '\0')
        s->csv.delimiter = chosen != 0 ? chosen : s->options.format == &format_tsv ? '\t' : ',';
    return found;
}

/* Drops the rows above the header, which is [s->value_end, s->scan). Returns 1 or -EINVAL. */
static int skip_titles(struct splitter *s)
{
    const size_t header = s->value_end;
    const struct shape shape = shape_of(csv_row(&s->csv, s->bytes + header, s->scan - header));
    const uint64_t first_line = s->line;
    struct csv_row title = {0};
    char keys[ADVICE_MAX];

    /* In a list of countries, the record of Indonesia has a field "ID". */
    size_t filled = find_fullest_title(s, &s->csv, shape.columns, &title);
    splitter_skip(s, header);
    if (filled > 0 && filled >= shape.filled)
        return splitter_fail(s, s->line, -EINVAL,
                             "this row has a field \"%.60s\", but is below another complete row; "
                             "delete the lines above it if it is the header, or else name the "
                             "key's column (%s), or give --no-header",
                             header_name(s), list_keys(title, keys));

    s->title_lines = s->line - first_line;
    s->scan = header;
    return 1;
}

/* Scans to the header. The rows above it stay in the buffer, as [s->begin, s->value_end). */
static int csv_start(struct splitter *s)
{
    for (;;) {
        const uint8_t *row = s->bytes + s->value_end;
        const uint8_t *end =
            csv_find_row_end(&s->csv, s->bytes + s->scan, s->bytes + s->end, &s->mode);
        const size_t len = (size_t)(end - row);
        s->scan = (size_t)(end - s->bytes);
        if (len > KHO_VALUE_MAX)
            return splitter_fail(s, s->line, -EINVAL,
                                 "one of the first rows exceeds 16 MiB; check its quotes, and "
                                 "--format");
        if (s->scan == s->end && !s->ended)
            return 0;
        s->mode = CSV_FIELD;

        /* Empty rows and Excel's line for the delimiter are no titles. */
        const uint8_t separator = parse_sep_line(row, len);
        const bool is_last = s->scan == s->end;
        if (s->value_end == s->begin && (separator != 0 || is_empty(s, row, end))) {
            s->csv.sep_line |= separator != 0;
            s->csv.delimiter = s->csv.delimiter != 0 ? s->csv.delimiter : separator;
            splitter_skip(s, s->scan + !is_last);
            if (is_last)
                return 1;
            continue;
        }

        const bool is_known =
            header_name(s) != NULL || s->options.no_header || s->options.force_header;
        int rc = is_known ? choose_delimiter(s, row, len) : 0;
        if (rc != 0)
            return rc < 0 ? rc : skip_titles(s);
        if (!is_known || is_last || s->scan - s->begin > TITLES_MAX_BYTES) {
            s->value_end = s->scan;
            return refuse_without_header(s);
        }
        s->value_end = ++s->scan;
    }
}

/* Sets s->columns from the names in s->header, if there is one, or else from numbers. Returns 0 or
 * -EINVAL. */
static int choose_key_columns(struct splitter *s, uint64_t line)
{
    char keys[ADVICE_MAX];
    for (size_t i = 0; i < s->key_template.count; i++) {
        const char *name = s->key_template.fields[i];
        size_t found = s->header != NULL ? csv_row_find(csv_row(&s->csv, s->header, s->header_len),
                                                        name, &s->columns[i])
                                         : 0;
        uint64_t number;
        if (found == 0 && units_parse_count(name, &number) && number >= 1 && number <= UINT32_MAX)
            s->columns[i] = (size_t)number - 1;
        else if (s->header == NULL)
            return splitter_fail(
                s, line, -EINVAL,
                "without a header row --key is a column's number from 1, not \"%.60s\"", name);
        else if (found == 0)
            return splitter_fail(s, line, -EINVAL,
                                 "the header has no column \"%.60s\"; use its names (%s)", name,
                                 list_keys(csv_row(&s->csv, s->header, s->header_len), keys));
        else if (found > 1)
            return splitter_fail(s, line, -EINVAL,
                                 "%zu columns are named \"%.60s\"; choose one by its number, as in "
                                 "--header --key %zu",
                                 found, name, s->columns[i] + 1);
    }
    return 0;
}

/* --- Records ---------------------------------------------------------------------------------- */

/* Returns true if several lines of a row would be complete rows without the quotes. */
static bool joins_rows(const struct splitter *s, const struct format_record *record)
{
    const uint8_t *at = record->value, *end = at + record->value_len;
    size_t rows = 0;
    if (format_find_line_end(at, end) == end)
        return false;

    /* Excel ends a row with CRLF, but a line within a cell with LF. */
    if (s->value_end < s->scan && s->bytes[s->value_end] == '\r' &&
        memchr(at, '\r', record->value_len) == NULL)
        return false;

    while (at < end) {
        const uint8_t *line = at;
        size_t columns = 1;
        for (; at < end && !format_is_line_end(*at); at++)
            columns += *at == s->csv.delimiter;
        rows += at > line && columns == s->csv.columns;
        at += at < end;
    }
    return rows > 1;
}

/* Checks the syntax of a row, and finds the fields of its key. The first row sets the number of
 * columns. Returns 0 or KHO_EMALFORMED. */
static int split_row(struct splitter *s, const struct format_record *record,
                     struct csv_row ret_keys[KEY_FIELDS_MAX])
{
    struct csv_row row = csv_row(&s->csv, record->value, record->value_len);
    size_t found = 0;
    ret_keys[0] = row;
    while (csv_row_next(&row))
        for (size_t i = 0; i < s->key_template.count; i++)
            if (row.count == s->columns[i] + 1) {
                ret_keys[i] = row;
                found++;
            }

    if (row.problem != NULL)
        return splitter_fail(s, record->line, KHO_EMALFORMED, "%s, or give --no-quotes",
                             row.problem);
    if (s->csv.columns == 0)
        s->csv.columns = row.count;
    if (row.count != s->csv.columns && !s->csv.allow_ragged)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the row has %zu column%s instead of %zu; correct or delete it, or "
                             "give --accept-ragged",
                             row.count, row.count == 1 ? "" : "s", s->csv.columns);
    if (found < s->key_template.count)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the row ends after column %zu, before the key; check --key",
                             row.count);

    /* A file that encloses a key in quotes evidently means its quotes. */
    const struct csv_row *key = &ret_keys[0];
    s->needs_multiline =
        joins_rows(s, record) && (key->begin == key->end || *key->begin != '"' ||
                                  format_find_line_end(key->begin, key->end) != key->end);
    if (s->options.checks_export)
        return 0;
    if (s->needs_multiline && !s->options.allow_multiline)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "quotes join several complete rows into the one that begins here; "
                             "give --no-quotes if they are ordinary characters, or "
                             "--accept-multiline if a field has several lines");

    /* Without a header, nothing else shows that a single column is a whole row. */
    if (row.count == 1 && s->options.no_header && s->csv.delimiter != CSV_NO_DELIMITER &&
        *record->value != '"')
        for (const char *c = CSV_DELIMITERS ":^~ \x01\x1F"; *c != '\0'; c++)
            if (memchr(record->value, *c, record->value_len) != NULL)
                return splitter_fail(s, record->line, KHO_EMALFORMED,
                                     "the row may have several columns; give --delimiter '%s', or "
                                     "--delimiter none if the file has one column",
                                     csv_delimiter_name((uint8_t)*c, (char[2]){0}));
    return 0;
}

/* Returns a name's bit in s->header_name_bits, which does not depend on the letter case. */
static uint64_t name_bit(const char *name)
{
    const uint8_t first = (uint8_t)*name;
    return UINT64_C(1) << (strlen(name) * 7 + (first < 0x80 ? first & 0x1F : 0)) % 64;
}

static int read_header(struct splitter *s, const struct format_record *record)
{
    struct csv_row keys[KEY_FIELDS_MAX];
    s->header = malloc(record->value_len);
    if (s->header == NULL)
        return splitter_fail(s, record->line, -EINVAL, "there is not enough memory for the header");
    memcpy(s->header, record->value, record->value_len);
    s->header_len = record->value_len;

    for (struct csv_row row = csv_row(&s->csv, s->header, s->header_len); csv_row_next(&row);)
        s->header_name_bits |= name_bit(csv_row_name(&row, s->key));
    return choose_key_columns(s, record->line) < 0 || split_row(s, record, keys) < 0 ? -EINVAL : 0;
}

/* Returns true if a key reads like the name of a column, a total, or a remark below a table. */
static bool is_label(const char *key, struct csv_row row)
{
    static const char *const words[] = {
        "id", "code", "key", "no", "number", "name", "total", "totals", "subtotal", "sum",  "count",
        "số", "so",   "mã",  "ma", "stt",    "cccd", "cmnd",  "tên",    "tổng",     "tong", "cộng"};
    char text[KHO_KEY_MAX + 1], *rest = text;
    snprintf(text, sizeof text, "%s", key);
    for (const char *word; (word = strsep(&rest, " _.:/")) != NULL;)
        for (size_t i = 0; i < KHO_COUNT_OF(words); i++)
            if (csv_names_equal(word, words[i]))
                return true;

    /* Database tools underline the header. */
    const struct shape shape = shape_of(row);
    return key[strspn(key, "-:")] == '\0' ||
           (shape.columns > 1 && shape.filled == 1 && strchr(key, ' ') != NULL);
}

/* Tells the records below a header from further headers and from footers. `field` has the first
 * part of the row's key. Returns 1 for a record, 0 for the same header again, or -EINVAL. */
static int check_is_record(struct splitter *s, const struct format_record *record,
                           const struct csv_row *field)
{
    const struct csv_row row = csv_row(&s->csv, record->value, record->value_len);
    const struct csv_row header = csv_row(&s->csv, s->header, s->header_len);
    const char *key = csv_row_name(field, s->key);
    const size_t len = strlen(key);
    struct csv_keys *keys = &s->keys;

    const bool may_be_name = (s->header_name_bits & name_bit(key)) != 0;
    if (s->csv.columns > 1 && may_be_name && csv_rows_have_same_names(row, header)) {
        s->repeated_headers++;
        return 0;
    }
    if (s->options.force_header || len == 0)
        return 1;

    /* A header or a footer in other words shows only as a label in a column of codes. Forms number
     * their columns in parentheses, and psql counts its rows in them. */
    const bool is_aside = *key == '(' && key[len - 1] == ')';
    const bool is_code =
        !is_aside && strpbrk(key, "0123456789") != NULL && key[strcspn(key, " /")] != ' ';
    if (is_code)
        keys->codes++;
    else if (keys->words == 0 && (is_aside || is_label(key, row)))
        keys->label_line = keys->label_line != 0 ? keys->label_line : record->line;
    else if (keys->words++ == 0)
        keys->word_line = record->line;

    const bool has_label = keys->label_line != 0 && keys->codes > 0 && keys->words == 0;
    if (has_label && is_code)
        return splitter_fail(s, keys->label_line, -EINVAL,
                             "this row has a label above a column of codes, so it may be a second "
                             "row of the header; delete it, or give --header if it is a record");

    const char *name = may_be_name && !is_code ? header_name(s) : NULL;
    size_t column;
    if (has_label || (name != NULL && csv_row_find(header, key, &column) > 0 &&
                      csv_row_find(row, name, &column) > 0))
        return splitter_fail(s, record->line, -EINVAL,
                             "the row with the key \"%.60s\" may be a footer or another header, so "
                             "the import ends here; delete a footer, import concatenated files one "
                             "by one, or give --header if all further rows are records",
                             key);
    return 1;
}

static int csv_key(struct splitter *s, struct format_record *record)
{
    if (!s->options.literal && !s->options.checks_export) {
        size_t marks = csv_unmark(&s->csv, s->bytes + s->begin, record->value_len);
        record->value_len -= marks;
        s->marks += marks;
    }

    if (!s->header_done) {
        s->header_done = true;
        if (!s->options.no_header)
            return read_header(s, record);
        if (choose_key_columns(s, record->line) < 0)
            return -EINVAL;
    }

    if (is_empty(s, record->value, record->value + record->value_len)) {
        s->empty_rows++;
        return 0;
    }

    /* Each of several concatenated files may begin with Excel's line for the delimiter. */
    if (parse_sep_line(record->value, record->value_len) == s->csv.delimiter)
        return 0;

    struct csv_row keys[KEY_FIELDS_MAX];
    int rc = split_row(s, record, keys);
    if (rc < 0)
        return rc;

    rc = s->header != NULL ? check_is_record(s, record, &keys[0]) : 1;
    for (size_t i = 0; rc == 1 && i < s->key_template.count; i++)
        rc = splitter_add_key_field(s, record, i, s->key, csv_row_text(&keys[i], s->key));
    return rc;
}

const struct format format_csv = {
    .name = "csv",
    .suffixes = ".csv .psv",
    .default_key = "id",
    .separator = "\n",
    .start = csv_start,
    .scan = csv_scan,
    .key = csv_key,
};

const struct format format_tsv = {
    .name = "tsv",
    .suffixes = ".tsv .tab",
    .default_key = "id",
    .separator = "\n",
    .start = csv_start,
    .scan = csv_scan,
    .key = csv_key,
};
