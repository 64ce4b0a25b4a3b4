/* format_csv.c: CSV and TSV, whose syntax is in csv_row.h. A record's value is a row's bytes,
 * without its line end and its marks. Rows with only empty fields are skipped.
 *
 * The header is the first row that names the key's column. That also shows the delimiter. The rows
 * above it are titles, unless one has its shape. If the key is a column's number, the options must
 * say whether the first row is a header.
 *
 * Failure: a row is reported and skipped if it lacks the header's number of columns, if several of
 * its lines are rows, or if it may be a second header or a footer (csv_shape.h). Reading ends at a
 * doubt that concerns the other rows too. */
#include "client/tools/ops/format/format.h"

#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <internal/base/base.h>
#include <internal/base/units.h>
#include <kho/error.h>

#include "client/tools/ops/format/field_name.h"

enum { TITLES_MAX_BYTES = 64 << 10, FOOTER_ROWS_MAX = 5 };

static bool csv_scan(struct splitter *s)
{
    for (;;) {
        /* Where files were concatenated, a byte order mark would become a part of the next row. */
        if (s->scan == s->begin && !splitter_skip_bom(s))
            return false;

        const uint8_t *end =
            csv_find_row_end(&s->csv, s->bytes + s->scan, s->bytes + s->end, &s->csv_scan);
        s->scan = (size_t)(end - s->bytes);
        end = csv_row(&s->csv, s->bytes + s->begin, s->scan - s->begin).row_end;
        s->value_end = (size_t)(end - s->bytes);
        bool has_row = s->scan > s->begin;
        if (s->scan == s->end) {
            /* DOS ends a file with the byte 0x1A, even one whose last row has no line end. */
            s->value_end -= s->ended && s->value_end > s->begin + 1 && end[-1] == 0x1A;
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
    const char *filler = *s->csv.delimiter != '\0' ? " \t\r\x1A" : " \r\x1A" CSV_DELIMITERS;
    for (const uint8_t *before = NULL; at != before;) {
        before = at;
        at = format_skip_text(format_skip_text(at, end, s->csv.delimiter), end, "\"\"");
        at += at < end && *at != '\0' && strchr(filler, *at) != NULL;
    }
    return at == end;
}

/* Returns the delimiter of Excel's line "sep=;", which may be quoted, or 0 for another row. */
static char parse_sep_line(const uint8_t *row, size_t len)
{
    size_t quote = len == 7 && row[0] == '"' && row[6] == '"';
    bool found = len == 5 + 2 * quote && strncasecmp((const char *)row + quote, "sep=", 4) == 0;
    return found && strchr("\"'", row[quote + 4]) == NULL ? (char)row[quote + 4] : '\0';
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

/* Stores the dialect with the `n`th delimiter that the file may have, if there are so many. */
static bool try_dialect(const struct splitter *s, size_t n, struct csv_dialect *ret_dialect)
{
    *ret_dialect = s->csv;
    if (*s->csv.delimiter != '\0')
        return n == 0;
    return (*ret_dialect->delimiter = CSV_DELIMITERS[n]) != '\0';
}

/* Finds the first of the fullest rows above the current one. Unless `columns` is 0, only rows with
 * that many count. Returns its number of filled columns, which is 0 if there is no such row. */
static size_t find_fullest_title(const struct splitter *s, const struct csv_dialect *dialect,
                                 size_t columns, struct csv_row *ret_row)
{
    size_t filled = 0;
    for (size_t at = s->begin, len; at < s->value_end; at += len + 1) {
        const uint8_t *begin = s->bytes + at;
        struct csv_scan scan = {0};
        len = (size_t)(csv_find_row_end(dialect, begin, s->bytes + s->value_end, &scan) - begin);

        const struct csv_shape shape = csv_shape_of(csv_row(dialect, begin, len));
        if (shape.filled > filled && (columns == 0 || shape.columns == columns)) {
            filled = shape.filled;
            *ret_row = csv_row(dialect, begin, len);
        }
    }
    return filled;
}

/* Lists an option --key for each of the first columns of a row. */
static const char *list_keys(struct csv_row row, char advice[FIELD_ADVICE_MAX])
{
    uint8_t buffer[KHO_KEY_MAX + 1];
    for (*advice = '\0'; csv_row_next(&row);)
        field_name_advise(advice, csv_row_name(&row, buffer));
    return advice;
}

/* Refuses a file whose rows so far have no header. The advice has the names of the fullest one. */
static int refuse_without_header(struct splitter *s)
{
    char keys[FIELD_ADVICE_MAX] = "--key NAME";
    struct csv_dialect dialect;
    struct csv_row row;
    size_t most = 0;
    for (size_t n = 0; try_dialect(s, n, &dialect); n++) {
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

/* Sets the delimiter with which a row is the header. Returns 1, 0 if there is none, or -EINVAL if
 * there are two. */
static int choose_delimiter(struct splitter *s, const uint8_t *bytes, size_t len)
{
    struct csv_dialect dialect;
    char chosen = '\0';
    bool found = false;

    /* A tab is rare within a field, so it needs no comparison with the others. */
    for (size_t n = 0; chosen != '\t' && try_dialect(s, n, &dialect); n++) {
        const struct csv_row row = csv_row(&dialect, bytes, len);
        if (header_name(s) != NULL && csv_row_find(row, header_name(s), &(size_t){0}) == 0)
            continue;

        found = true;
        if (csv_shape_of(row).columns < 2)
            continue;
        if (chosen != '\0')
            return splitter_fail(s, s->line, -EINVAL,
                                 "the first row has two delimiters; give --delimiter '%c' or "
                                 "--delimiter '%s'",
                                 chosen, dialect.delimiter);
        chosen = *dialect.delimiter;
    }

    if (found && *s->csv.delimiter == '\0')
        *s->csv.delimiter = chosen != '\0' ? chosen : s->options.format == &format_tsv ? '\t' : ',';
    return found;
}

/* Drops the rows above the header, which is [s->value_end, s->scan). Returns 1 or -EINVAL. */
static int skip_titles(struct splitter *s)
{
    const size_t header = s->value_end;
    const struct csv_shape shape =
        csv_shape_of(csv_row(&s->csv, s->bytes + header, s->scan - header));
    const uint64_t first_line = s->line;
    struct csv_row title = {0};
    char keys[FIELD_ADVICE_MAX];

    /* In a list of countries, the record of Indonesia has a field "ID". */
    const size_t filled = find_fullest_title(s, &s->csv, shape.columns, &title);
    const bool is_full = filled > 0 && filled >= shape.filled;
    splitter_skip(s, header);
    if (is_full || (2 * filled > shape.filled && !s->options.force_header))
        return splitter_fail(s, s->line, -EINVAL,
                             "this row has a field \"%.60s\", but a row above it has its shape; %s "
                             "if it is the header, or else name the key's column (%s), or give "
                             "--no-header",
                             header_name(s),
                             is_full ? "delete the lines above it" : "give --header",
                             list_keys(title, keys));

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
            csv_find_row_end(&s->csv, s->bytes + s->scan, s->bytes + s->end, &s->csv_scan);
        const size_t len = (size_t)(end - row);
        s->scan = (size_t)(end - s->bytes);
        if (len > KHO_VALUE_MAX)
            return splitter_fail(s, s->line, -EINVAL,
                                 "one of the first rows exceeds 16 MiB; check its quotes, and "
                                 "--format");
        if (s->scan == s->end && !s->ended)
            return 0;
        s->csv_scan = (struct csv_scan){0};

        /* Empty rows and Excel's line for the delimiter are no titles. */
        const char separator = parse_sep_line(row, len);
        const bool is_last = s->scan == s->end;
        if (s->value_end == s->begin && (separator != 0 || is_empty(s, row, end))) {
            s->csv.sep_line |= separator != 0;
            *s->csv.delimiter = *s->csv.delimiter != '\0' ? *s->csv.delimiter : separator;
            splitter_skip(s, s->scan + !is_last);
            if (is_last)
                return 1;
            continue;
        }

        if (s->options.no_header && *s->csv.delimiter == '\0' &&
            (*s->csv.delimiter = s->options.name_delimiter) == '\0')
            return splitter_fail(s, s->line, -EINVAL,
                                 "without a header, nothing shows the delimiter; give it, as in "
                                 "--delimiter ',' or --delimiter tab");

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
    char keys[FIELD_ADVICE_MAX];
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

/* Returns true if several lines of a row would be rows without the quotes. */
static bool joins_rows(const struct splitter *s, const struct format_record *record)
{
    const uint8_t *at = record->value, *end = at + record->value_len;
    if (format_find_line_end(at, end) == end || memchr(at, '"', record->value_len) == NULL)
        return false;

    /* Excel ends a row with CRLF, but a line within a cell with LF. */
    if (s->bytes[s->scan - 1] == '\r' && memchr(at, '\r', record->value_len) == NULL)
        return false;

    struct csv_dialect unquoted = s->csv;
    size_t rows = 0;
    unquoted.no_quotes = true;
    for (const uint8_t *line_end; at < end; at = line_end + (line_end < end)) {
        line_end = csv_find_row_end(&unquoted, at, end, &(struct csv_scan){0});
        struct csv_row line = csv_row(&unquoted, at, (size_t)(line_end - at));
        while (at < line_end && csv_row_next(&line))
            continue;
        rows += line.count == s->csv.columns || (s->csv.allow_ragged && line.count > 1);
    }
    return rows > 1;
}

/* Checks a row of a file without a header, in which nothing confirms the delimiter. Returns 0 or
 * -EINVAL. */
static int check_delimiter(struct splitter *s, const struct format_record *record)
{
    struct csv_row first = csv_row(&s->csv, record->value, record->value_len);
    csv_row_next(&first);
    const bool is_whole = s->csv.columns == 1 && *s->csv.delimiter != *CSV_NO_DELIMITER;
    const bool is_assumed = *s->options.csv.delimiter == '\0' && !s->csv.sep_line;
    const uint8_t *at = first.text == first.begin
                            ? first.begin
                            : memchr(first.text, '"', (size_t)(first.end - first.text));
    for (; at != NULL && at < first.end; at += 1 + (s->csv.backslashes && *at == '\\'))
        if (is_whole ? *at < 0x80 && !isalnum(*at) && strchr("-_./@+\"", *at) == NULL
                     : is_assumed && *s->csv.delimiter != '\t' &&
                           (*at < ' ' || strchr(",;|^~", *at) != NULL))
            return splitter_fail(s, record->line, -EINVAL,
                                 "the first field has the byte 0x%02X ('%c'), which may be a part "
                                 "of the delimiter; give the whole delimiter, as in --delimiter "
                                 "';', or --delimiter none if the file has one column",
                                 *at, isprint(*at) ? *at : '?');
    return 0;
}

/* Returns true if escapes would change a row's key or fields. With a header, the number of columns
 * shows an escaped delimiter or line end. */
static bool may_be_escaped(const struct splitter *s, const struct format_record *record,
                           const struct csv_row *key)
{
    const size_t len = record->value_len;
    const uint8_t *at = memchr(key->begin, '\\', (size_t)(key->end - key->begin));
    if (!s->options.no_header)
        return at != NULL && memmem(at, (size_t)(key->end - at), "\\\\", 2) != NULL;
    return at != NULL || record->value[len - 1] == '\\' ||
           (memchr(record->value, '\\', len) != NULL &&
            memmem(record->value, len, (char[]){'\\', *s->csv.delimiter}, 2) != NULL);
}

/* Checks the syntax of a row, and finds the fields of its key. The first row sets the number of
 * columns. Returns 0, KHO_EMALFORMED or -EINVAL. */
static int split_row(struct splitter *s, const struct format_record *record,
                     struct csv_row ret_keys[KEY_FIELDS_MAX])
{
    struct csv_row row = csv_row(&s->csv, record->value, record->value_len);
    size_t found = 0;
    ret_keys[0] = (struct csv_row){.begin = record->value, .end = record->value};
    while (csv_row_next(&row))
        for (size_t i = 0; i < s->key_template.count; i++)
            if (row.count == s->columns[i] + 1) {
                ret_keys[i] = row;
                found++;
            }

    const struct csv_row *key = &ret_keys[0];
    if (s->csv.columns == 0 && row.problem == NULL)
        s->csv.columns = row.count;
    if (s->options.no_header && !s->options.checks_export && check_delimiter(s, record) < 0)
        return -EINVAL;
    const bool is_decided = s->csv.backslashes || s->options.literal || s->options.bare_marks;
    if (!is_decided && !s->options.checks_export && may_be_escaped(s, record, key))
        return splitter_fail(
            s, record->line, -EINVAL,
            "the row has a backslash in its key or at the end of a field; give "
            "--backslash-escapes if it begins an escape, as in the exports of "
            "MySQL, --unmark if kho 0.6.0 has exported the file, or else --literal");

    const char *problem = row.problem;
    const bool is_ragged = row.count != s->csv.columns && !s->csv.allow_ragged;
    if ((problem != NULL || is_ragged) && !is_decided &&
        (s->after_backslash || memchr(record->value, '\\', record->value_len) != NULL))
        problem = "the row that begins here is malformed, and it or the row above has a backslash; "
                  "give --backslash-escapes if that begins an escape, as in the exports of MySQL, "
                  "or else correct the row";
    s->after_backslash = record->value_len > 0 && record->value[record->value_len - 1] == '\\';

    if (problem != NULL)
        return splitter_fail(s, record->line, KHO_EMALFORMED, "%s%s", problem,
                             problem == row.problem ? ", or give --no-quotes" : "");
    if (is_ragged)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the row has %zu column%s instead of %zu; correct or delete it, or "
                             "give --accept-ragged unless it is a footer or a part of a cut row",
                             row.count, row.count == 1 ? "" : "s", s->csv.columns);
    if (found < s->key_template.count)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the row ends after column %zu, before the key; check --key",
                             row.count);

    /* A file that encloses a key in quotes evidently means its quotes. */
    s->needs_multiline =
        (key->text == key->begin || format_find_line_end(key->begin, key->end) != key->end) &&
        joins_rows(s, record);
    if (s->needs_multiline && !s->options.allow_multiline && !s->options.checks_export)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "quotes join several complete rows into the one that begins here; "
                             "give --no-quotes if they are ordinary characters, or "
                             "--accept-multiline if a field has several lines");
    return 0;
}

static int read_header(struct splitter *s, const struct format_record *record)
{
    struct csv_row keys[KEY_FIELDS_MAX];
    s->header = malloc(record->value_len + 1);
    if (s->header == NULL)
        return splitter_fail(s, record->line, -EINVAL, "there is not enough memory for the header");
    memcpy(s->header, record->value, record->value_len);
    s->header_len = record->value_len;

    if (choose_key_columns(s, record->line) < 0 || split_row(s, record, keys) < 0)
        return -EINVAL;
    s->key_name = csv_row_name(&keys[0], s->key_name_buffer);
    return 0;
}

/* Finds the next row that is not empty. Returns 1, 0 if there is none, or -EAGAIN. */
static int peek_row(const struct splitter *s, struct csv_shape *ret_shape)
{
    const uint8_t *at = s->bytes + s->scan, *end;
    for (const bool is_final = splitter_ahead(s, &end);; at++) {
        const uint8_t *begin = at;
        at = csv_find_row_end(&s->csv, at, end, &(struct csv_scan){0});
        if (at == end && !is_final)
            return -EAGAIN;
        *ret_shape = csv_shape_of(csv_row(&s->csv, begin, (size_t)(at - begin)));
        if (at == end || !is_empty(s, begin, at))
            return !is_empty(s, begin, at);
    }
}

/* Tells the records below a header from further headers and from a footer. `key` is the first part
 * of the row's key. Returns 1 for a record, 0 for the same header again, or an error. */
static int check_is_record(struct splitter *s, const struct format_record *record, const char *key)
{
    const struct csv_row row = csv_row(&s->csv, record->value, record->value_len);
    const struct csv_row header = csv_row(&s->csv, s->header, s->header_len);
    const uint64_t bit = UINT64_C(1) << s->columns[0] % 64;
    const bool is_code = csv_is_code(key), is_first = s->first_row.columns == 0;
    const bool is_count = !is_code && isdigit((uint8_t)key[*key == '(']) &&
                          strlen(key) == record->value_len && (s->first_row.digits & bit) == 0;
    const bool is_odd =
        is_count || (!is_code && (s->first_row.codes & bit) != 0 && s->words < FOOTER_ROWS_MAX);

    /* Concatenated files repeat the header, perhaps with other columns or in another order. */
    const char *name = s->key_name;
    const bool is_name = (is_odd || strlen(key) == strlen(name)) && field_names_equal(key, name);
    const size_t same = is_name ? csv_rows_count_same_names(row, header) : 0;
    if (same == s->csv.columns && same > 1) {
        s->repeated_headers++;
        s->first_row.columns = 0; /* the row below may be a part of this header too */
        return 0;
    }
    if (s->options.force_header || *key == '\0')
        return 1;

    if (is_name ? same > 1 || (is_odd && (s->first_row.letters & bit) == 0)
                : (is_odd || (!is_code && record->value_len == s->header_len)) &&
                      csv_row_find(header, key, &(size_t){0}) > 0 &&
                      csv_row_find(row, name, &(size_t){0}) > 0)
        return splitter_fail(s, record->line, -EINVAL,
                             "the row has names of the header, so it may begin another table; "
                             "import concatenated files one by one, or give --header if all "
                             "further rows are records");

    const char *doubt = NULL;
    if (is_first || is_odd) {
        struct csv_shape shape = csv_shape_of(row), next;
        const bool is_footer = is_odd && csv_may_be_footer(&shape, &s->first_row, bit);
        const bool is_header = is_first && csv_may_be_header(&shape, NULL, bit);
        const int rc = is_footer || is_header ? peek_row(s, &next) : 0;
        if (rc < 0)
            return rc;
        if (rc == 0 ? is_footer : is_header && csv_may_be_header(&shape, &next, bit))
            doubt = rc == 0 ? "a footer" : "a second row of the header";
        s->first_row = is_first && doubt == NULL ? shape : s->first_row;
    }

    /* Once a code follows a word, words are usual keys. */
    s->words = is_odd ? s->words + 1 : s->words > 0 ? FOOTER_ROWS_MAX : 0;
    if (doubt != NULL)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the row with the key \"%.60s\" is unlike the records, so it may be "
                             "%s; delete it, or give --header if it is a record",
                             key, doubt);
    return 1;
}

/* Removes the marks of a row that has an apostrophe. Returns 0 or -EINVAL. */
static int unmark(struct splitter *s, struct format_record *record)
{
    struct csv_row row = csv_row(&s->csv, record->value, record->value_len);
    if (!s->options.bare_marks && !s->csv.backslashes && csv_row_next_bare_mark(&row) != NULL)
        return splitter_fail(
            s, record->line, -EINVAL,
            "column %zu has an apostrophe before a formula; give --literal if the "
            "apostrophe is text, or --unmark if an export of kho 0.6.0 has added it",
            row.count);
    record->value_len =
        csv_unmark(&s->csv, s->bytes + s->begin, record->value_len, s->options.bare_marks);
    s->value_end = s->begin + record->value_len;
    return 0;
}

static int csv_key(struct splitter *s, struct format_record *record)
{
    if (!s->options.literal && !s->options.checks_export && !s->waits &&
        memchr(record->value, '\'', record->value_len) != NULL && unmark(s, record) < 0)
        return -EINVAL;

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
    if (parse_sep_line(record->value, record->value_len) == *s->csv.delimiter)
        return 0;

    struct csv_row keys[KEY_FIELDS_MAX];
    int rc = split_row(s, record, keys);
    if (rc < 0)
        return rc;

    rc = s->header != NULL ? check_is_record(s, record, csv_row_name(&keys[0], s->key)) : 1;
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
