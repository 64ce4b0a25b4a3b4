/* format_csv.c: CSV (RFC 4180) with any delimiter, and TSV. A row ends with LF, CRLF or CR outside
 * quotes. A field that starts with a quote ends with one; inside it, a doubled quote stands for a
 * quote, and delimiters and line ends are text. The value is the row's bytes without its line end.
 * The key is made of decoded fields: the first, or those that --key names. Empty rows are skipped,
 * and so are those that consist only of delimiters.
 *
 * The delimiter comes from the options, from Excel's "sep=" line, or from a sample of the file. The
 * sample is parsed with each candidate delimiter. The winner is the one with which the most rows
 * have as many columns as the first row, but a tab that divides the first row wins at once.
 *
 * By default, a row is reported and skipped if its quotes are malformed or evidently join several
 * rows, or if it has more columns than the first row. The file is refused if its delimiter, its
 * header or its key column is unclear. */
#include "client/ops/format/format_csv.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <internal/base/base.h>
#include <kho/error.h>

#include "client/ops/format/format_csv_joined.h"

enum { SAMPLE_MAX = 64 << 10 };

static const uint8_t MARK[] = {0xEF, 0xBB, 0xBF}; /* the byte order mark of UTF-8 */

static const char COMMON_DELIMITERS[] = "\t;|,";
/* These characters also occur in ordinary values. One of them is accepted as the delimiter only if
 * it gives every sampled row the same number of columns. */
static const char RARE_DELIMITERS[] = "\x1F\x01^~: ";

/* --- Rows ------------------------------------------------------------------------------------- */

enum csv_mode {
    CSV_FIELD, /* at the first byte of a field */
    CSV_PLAIN,
    CSV_QUOTED,
    CSV_CLOSED /* after a quote in a quoted field: its end, or the first of a pair */
};

/* Returns the state after the byte `c`. Text after a closing quote is scanned as unquoted, so that
 * a stray quote invalidates only its own row. */
static enum csv_mode next_mode(const struct csv_dialect *dialect, enum csv_mode mode, uint8_t c)
{
    if (mode == CSV_QUOTED)
        return c == '"' ? CSV_CLOSED : CSV_QUOTED;
    if (c == dialect->delimiter)
        return CSV_FIELD;
    return c == '"' && mode != CSV_PLAIN && !dialect->no_quotes ? CSV_QUOTED : CSV_PLAIN;
}

bool csv_begins_with_mark(const uint8_t *bytes, size_t len)
{
    return len >= sizeof MARK && memcmp(bytes, MARK, sizeof MARK) == 0;
}

bool csv_leaves_quote_open(const struct csv_dialect *dialect, const uint8_t *value, size_t len)
{
    enum csv_mode mode = CSV_FIELD;
    for (size_t at = 0, row = 0; at < len; at++) {
        if (at == row && csv_begins_with_mark(value + at, len - at)) {
            row += sizeof MARK;
            at = row - 1;
        } else if (mode != CSV_QUOTED && format_is_line_end(value[at])) {
            row = at + 1;
            mode = CSV_FIELD;
        } else {
            mode = next_mode(dialect, mode, value[at]);
        }
    }
    return mode == CSV_QUOTED;
}

static bool csv_scan(struct splitter *s)
{
    for (size_t at = s->scan; at < s->end; at++) {
        uint8_t c = s->bytes[at];

        /* Where files were concatenated, a byte order mark would become a part of the next key. */
        if (c == MARK[0] && at == s->begin && !s->overlong) {
            if (s->end - at < sizeof MARK && !s->ended)
                return false;
            if (csv_begins_with_mark(s->bytes + at, s->end - at)) {
                splitter_skip(s, at + sizeof MARK);
                at += sizeof MARK - 1;
                continue;
            }
        }

        if (s->mode == CSV_QUOTED || !format_is_line_end(c)) {
            s->mode = next_mode(&s->csv, s->mode, c);
        } else if (at > s->begin || s->overlong) {
            s->value_end = at;
            s->scan = at + 1;
            return true;
        } else {
            splitter_skip(s, at + 1); /* an empty row, or the LF of a CRLF */
        }
    }
    s->value_end = s->scan = s->end;
    return s->ended && (s->end > s->begin || s->overlong);
}

/* --- Detecting the dialect -------------------------------------------------------------------- */

/* How well the start of the file parses with one candidate delimiter. */
struct sample_stats {
    size_t columns; /* columns in the first row; 0 if that row is malformed */
    size_t rows;
    size_t irregular_rows;    /* rows that are malformed or have another number of columns */
    size_t multi_column_rows; /* rows with more than one column */
};

static struct sample_stats sample_stats(const struct splitter *s, uint8_t delimiter, bool no_quotes)
{
    struct csv_dialect dialect = {.delimiter = delimiter, .no_quotes = no_quotes};
    struct sample_stats result = {0};
    bool sample_is_whole_file = s->end - s->begin < SAMPLE_MAX, malformed = false;
    size_t end = sample_is_whole_file ? s->end : s->begin + SAMPLE_MAX, row = s->begin, columns = 1;
    enum csv_mode mode = CSV_FIELD;

    for (size_t at = s->begin; at <= end; at++) {
        if (at < end && (mode == CSV_QUOTED || !format_is_line_end(s->bytes[at]))) {
            enum csv_mode next = next_mode(&dialect, mode, s->bytes[at]);

            /* Text after a closing quote is an error, except in TSV (see find_field()). */
            malformed |= mode == CSV_CLOSED && next == CSV_PLAIN && delimiter != '\t';
            columns += next == CSV_FIELD;
            mode = next;
            continue;
        }

        /* A row that the end of the sample cuts short counts only if it is the first. */
        if (at > row && (at < end || sample_is_whole_file || result.rows == 0)) {
            /* An open quote proves nothing if the file continues after the sample. */
            malformed |= sample_is_whole_file && mode == CSV_QUOTED;
            if (result.rows++ == 0 && !malformed)
                result.columns = columns;
            result.irregular_rows += malformed || columns != result.columns;
            result.multi_column_rows += columns > 1;
        }

        row = at + 1;
        columns = 1;
        malformed = false;
        mode = CSV_FIELD;
    }
    return result;
}

static int refuse_delimiter(struct splitter *s, char delimiter)
{
    return splitter_fail(s, s->line, -EINVAL,
                         "the columns appear to be separated by '%c'; give --delimiter '%c', or "
                         "--delimiter none if the file has one column",
                         delimiter, delimiter);
}

/* Returns the length of the text at `at` if it could separate columns, else 0. That is two spaces,
 * or a symbol that is unusual in the name of a column. */
static size_t separator_len(const uint8_t *at, const uint8_t *end)
{
    /* These ranges of code points have the symbols of Latin-1, the Arabic comma and semicolon,
     * general symbols and box drawing, and the CJK and full-width punctuation. */
    static const uint16_t symbols[][2] = {{0xA1, 0xBF},     {0x60C, 0x60C},   {0x61B, 0x61B},
                                          {0x2020, 0x2BFF}, {0x3000, 0x3002}, {0xFF01, 0xFF06},
                                          {0xFF0C, 0xFF0C}, {0xFF1A, 0xFF1B}, {0xFF5C, 0xFF5C}};
    if (*at == ' ')
        return end - at >= 2 && at[1] == ' ' ? 2 : 0;
    if (*at < 0x80)
        return *at < ' ' || strchr("!#$%&*+=?\\^`~", *at) != NULL;

    /* Decode a UTF-8 character of two or three bytes. The mask 0x1F suits both, because the first
     * of three bytes has a 0 in that mask's top bit. */
    size_t len = (*at & 0xE0) == 0xC0 ? 2 : (*at & 0xF0) == 0xE0 ? 3 : 0;
    if (len == 0 || (size_t)(end - at) < len)
        return 0;
    unsigned code_point = *at & 0x1F;
    for (size_t i = 1; i < len; i++)
        code_point = code_point << 6 | (at[i] & 0x3F);

    for (size_t i = 0; i < sizeof symbols / sizeof symbols[0]; i++)
        if (code_point >= symbols[i][0] && code_point <= symbols[i][1])
            return len;
    return 0;
}

/* Returns true if most lines in [at, end) that are not empty contain the text. */
static bool most_lines_contain(const uint8_t *at, const uint8_t *end, const uint8_t *text,
                               size_t len)
{
    size_t lines = 0, matches = 0;
    while (at < end) {
        const uint8_t *line_end = format_find_line_end(at, end);
        lines += line_end > at;
        matches += memmem(at, (size_t)(line_end - at), text, len) != NULL;
        at = line_end + (line_end < end);
    }
    return 2 * matches > lines;
}

/* Called for a file that seems to have one column. Refuses it if most lines contain a symbol that
 * looks like a delimiter but is not among those detected automatically. Returns 1 or -EINVAL. */
static int refuse_unknown_delimiter(struct splitter *s)
{
    const uint8_t *line;
    const uint8_t *end =
        s->bytes + (s->end - s->begin < SAMPLE_MAX ? s->end : s->begin + SAMPLE_MAX);
    size_t line_len;
    (void)splitter_first_line(s, &line, &line_len);

    /* Trailing spaces are padding, and must not be taken for a separator. */
    while (line_len > 0 && line[line_len - 1] == ' ')
        line_len--;

    /* If the only field is quoted, the symbols in it are text. */
    if (line_len == 0 || *line == '"')
        return 1;

    /* A candidate lies between two fields, so it neither begins nor ends the line. Each symbol is
     * tried only where it first occurs. */
    const uint8_t *line_end = line + line_len, *rest = format_find_line_end(line_end, end);
    for (const uint8_t *at = line + 1; at < line_end; at++) {
        size_t len = separator_len(at, line_end);
        if (len == 0 || at + len == line_end ||
            memmem(line, (size_t)(at - line), at, len) != NULL ||
            !most_lines_contain(rest, end, at, len))
            continue;

        if (len == 1)
            return refuse_delimiter(s, (char)*at);
        return splitter_fail(s, s->line, -EINVAL,
                             "the columns appear to be separated by '%.*s', which is not one ASCII "
                             "character; replace it with a tab, or give --delimiter none if the "
                             "file has one column",
                             (int)len, (const char *)at);
    }
    return 1;
}

/* Detects the delimiter of a file whose first row has none of the common ones. Returns 1 or
 * -EINVAL. */
static int detect_rare_delimiter(struct splitter *s)
{
    char name[2];

    /* A title above the header would make a table look like a file with one column. */
    for (const char *c = COMMON_DELIMITERS; *c != '\0'; c++) {
        struct sample_stats found = sample_stats(s, (uint8_t)*c, s->csv.no_quotes);
        if (found.columns == 1 && 2 * found.multi_column_rows >= found.rows)
            return splitter_fail(s, s->line, -EINVAL,
                                 "the first row has one column, but most rows contain the "
                                 "delimiter '%s'; remove the lines above the header, or give "
                                 "--delimiter none if the file has one column",
                                 csv_delimiter_name((uint8_t)*c, name));
    }

    /* A rare delimiter counts only if it divides all rows equally. Even that can be chance, so the
     * user must confirm a space, and any delimiter of a file without a header. */
    for (const char *c = RARE_DELIMITERS; *c != '\0'; c++) {
        struct sample_stats found = sample_stats(s, (uint8_t)*c, s->csv.no_quotes);
        if (found.columns < 2 || found.rows < 2 || found.irregular_rows > 0)
            continue;

        /* The spaces may only pad another symbol, which the message should then name instead. */
        if (*c == ' ' && refuse_unknown_delimiter(s) < 0)
            return -EINVAL;
        if (*c == ' ' || s->options.no_header)
            return refuse_delimiter(s, *c);
        s->csv.delimiter = (uint8_t)*c;
        return 1;
    }

    /* The file seems to have one column, so it gets its format's usual delimiter. */
    s->csv.delimiter = s->options.format == &format_tsv ? '\t' : ',';
    return refuse_unknown_delimiter(s);
}

/* Sets s->csv.delimiter from a sample of the file. Returns 1, or -EINVAL if the choice is
 * unclear. */
static int detect_delimiter(struct splitter *s)
{
    struct sample_stats best = {.irregular_rows = SIZE_MAX};
    uint8_t tied_delimiter = 0;
    for (const char *c = COMMON_DELIMITERS; *c != '\0'; c++) {
        struct sample_stats found = sample_stats(s, (uint8_t)*c, s->csv.no_quotes);
        if (found.columns < 2)
            continue;

        /* The fewest irregular rows win. Among equals, the earlier candidate wins only if it gives
         * more columns, and otherwise the user must choose. */
        if (found.irregular_rows < best.irregular_rows) {
            best = found;
            s->csv.delimiter = (uint8_t)*c;
            tied_delimiter = 0;
        } else if (found.irregular_rows == best.irregular_rows && found.columns >= best.columns) {
            tied_delimiter = (uint8_t)*c;
        }
        /* A tab in the first row is almost always a delimiter, so look no further. */
        if (*c == '\t')
            return 1;
    }

    if (tied_delimiter != 0)
        return splitter_fail(s, s->line, -EINVAL,
                             "both '%c' and '%c' could be the delimiter; choose with --delimiter",
                             s->csv.delimiter, tied_delimiter);
    return s->csv.delimiter != 0 ? 1 : detect_rare_delimiter(s);
}

/* Returns the common delimiter that occurs in a line, or 0 if none or several do. */
static uint8_t only_delimiter(const uint8_t *line, size_t len)
{
    uint8_t found = 0;
    for (const char *c = COMMON_DELIMITERS; *c != '\0'; c++) {
        if (memchr(line, *c, len) == NULL)
            continue;
        if (found != 0)
            return 0;
        found = (uint8_t)*c;
    }
    return found;
}

/* Consumes the line "sep=;", which may be quoted. A delimiter from the options takes precedence. */
static bool consume_sep_line(struct splitter *s, const uint8_t *line, size_t len)
{
    size_t quote = len == 7 && line[0] == '"' && line[6] == '"';
    if (len != 5 + 2 * quote || strncasecmp((const char *)line + quote, "sep=", 4) != 0)
        return false;
    uint8_t delimiter = csv_delimiter_parse((const char[]){(char)line[quote + 4], '\0'});
    if (delimiter == 0)
        return false;
    if (s->csv.delimiter == 0)
        s->csv.delimiter = delimiter;
    s->csv.sep_line = true;
    splitter_skip(s, (size_t)(line + len - s->bytes));
    return true;
}

/* Almost any text parses as CSV, so a document in another format would be stored line by line.
 * Returns true if the first line starts with a bracket, a tag or a comment instead of a field, or
 * like an SQL dump or a deb822 file. Rows such as "[id],[name]", "<TICKER>,<DATE>" and "-5" do not
 * count. */
static bool starts_like_document(const uint8_t *line, size_t len)
{
    static const char *const openings[] = {"--", "- ", "CREATE TABLE ", "INSERT INTO ",
                                           "Package: "};
    char text[256];
    snprintf(text, sizeof text, "%.*s", (int)len, (const char *)line);
    for (size_t i = 0; i < sizeof openings / sizeof openings[0]; i++)
        if (strncasecmp(text, openings[i], strlen(openings[i])) == 0)
            return true;

    if (text[0] == '{' || text[0] == '[')
        return strchr("\"\\{}[]", text[1 + strspn(text + 1, " \t")]) != NULL;
    if (text[0] == '<' && (isalpha((uint8_t)text[1]) || text[1] == '?' || text[1] == '!')) {
        const char *close = strchr(text, '>');
        return close == NULL || strspn(close + 1, COMMON_DELIMITERS) == 0;
    }
    return text[0] == '%' && strpbrk(text, COMMON_DELIMITERS) == NULL;
}

static int csv_start(struct splitter *s)
{
    const uint8_t *line;
    size_t len;
    char name[2], other_name[2];
    if (!splitter_first_line(s, &line, &len))
        return 0;

    /* Refuse a file that seems to have another format, unless its "sep=" line or the options show
     * that a table is meant. */
    bool first_row_known = s->csv.sep_line || s->options.force_header ||
                           (s->options.no_header && s->options.csv.delimiter != 0);
    if (!first_row_known && starts_like_document(line, len))
        return splitter_fail(s, s->line, -EINVAL,
                             "the file does not start like a table; check --format, or give "
                             "--header if its first line names the columns");

    /* After Excel's "sep=" line, start again with the real first row. */
    if (!s->csv.sep_line && consume_sep_line(s, line, len))
        return csv_start(s);

    /* A wrong --delimiter would silently make each whole row a key. A row with quotes proves
     * nothing, because they may enclose the other delimiter. */
    uint8_t given = s->csv.delimiter, sole_delimiter = only_delimiter(line, len);
    if (given != 0 && given != CSV_NO_DELIMITER && sole_delimiter != 0 &&
        memchr(line, given, len) == NULL && memchr(line, '"', len) == NULL)
        return splitter_fail(s, s->line, -EINVAL,
                             "the first row does not contain the delimiter '%s', but it contains "
                             "'%s'; give that as --delimiter, or none if the file has one column",
                             csv_delimiter_name(given, name),
                             csv_delimiter_name(sole_delimiter, other_name));
    if (given == 0 && memchr(line, '"', len) == NULL)
        s->csv.delimiter = sole_delimiter;

    /* Wait for a sample only if it is needed, so that rows from a slow pipe are imported as they
     * arrive. TSV always needs one, to decide whether it has quotes. */
    if (s->csv.delimiter != 0 && s->csv.delimiter != '\t')
        return 1;
    if (!s->ended && s->end - s->begin < SAMPLE_MAX)
        return 0;

    int rc = s->csv.delimiter != 0 ? 1 : detect_delimiter(s);
    if (rc == 1 && s->csv.delimiter == '\t') {
        /* Spreadsheets quote the fields of TSV, but most other programs do not. Treat quotes as
         * ordinary characters if the sample parses cleanly only that way. */
        struct sample_stats quoted = sample_stats(s, '\t', false),
                            plain = sample_stats(s, '\t', true);
        s->csv.no_quotes |=
            plain.columns > 1 && plain.irregular_rows == 0 && quoted.irregular_rows > 0;
    }
    return rc;
}

/* --- Fields ----------------------------------------------------------------------------------- */

struct field {
    const uint8_t *begin, *end; /* as written; `end` is the delimiter or the end of the row */
    bool quoted;
};

/* Finds the field that starts at `at`. Returns 0, or KHO_EMALFORMED with a message. */
static int find_field(struct splitter *s, const struct format_record *row, const uint8_t *at,
                      struct field *ret_field)
{
    const uint8_t *end = row->value + row->value_len;
    enum csv_mode mode = CSV_FIELD;
    *ret_field = (struct field){.begin = at, .end = end};
    for (; at < end; at++) {
        enum csv_mode next = next_mode(&s->csv, mode, *at);
        if (next == CSV_FIELD)
            break;
        /* Text after a closing quote is an error, except in TSV, where the quotes may just be part
         * of the field's text. */
        if (mode == CSV_CLOSED && next == CSV_PLAIN && s->csv.delimiter != '\t')
            return splitter_fail(s, row->line, KHO_EMALFORMED,
                                 "text follows a closing quote in the row that begins here; write "
                                 "a quote inside a quoted field twice, or give --no-quotes");
        mode = next;
    }

    if (mode == CSV_QUOTED)
        return splitter_fail(s, row->line, KHO_EMALFORMED,
                             "a quote in the row that begins here is never closed, so the rest of "
                             "the file is skipped; close it, or give --no-quotes");
    ret_field->end = at;
    ret_field->quoted = mode == CSV_CLOSED;
    return 0;
}

/* Decodes a field into s->key and returns its length. Bytes that do not fit are only counted. */
static size_t decode_field(struct splitter *s, struct field field)
{
    size_t len = 0;
    for (const uint8_t *at = field.begin + field.quoted; at < field.end - field.quoted; at++) {
        if (len < sizeof s->key)
            s->key[len] = *at;
        len++;
        at += field.quoted && *at == '"';
    }
    return len;
}

/* Returns a field without the spaces around it. If the rest is enclosed in quotes, the field is
 * marked as quoted, so that decode_field() removes them. */
static struct field trim_field(const struct splitter *s, struct field field)
{
    while (field.begin < field.end && *field.begin == ' ')
        field.begin++;
    while (field.begin < field.end && field.end[-1] == ' ')
        field.end--;
    field.quoted = !s->csv.no_quotes && field.end - field.begin >= 2 && *field.begin == '"' &&
                   field.end[-1] == '"';
    return field;
}

/* Checks a whole row and finds those fields of the key that the row has. Returns the number
 * of columns, or KHO_EMALFORMED. */
static int split_row(struct splitter *s, const struct format_record *row, struct field *ret_keys)
{
    const uint8_t *at = row->value;
    for (int columns = 1;; columns++) {
        struct field field;
        int rc = find_field(s, row, at, &field);
        if (rc < 0)
            return rc;
        for (size_t i = 0; i < s->key_template.count; i++)
            if ((size_t)columns == s->columns[i] + 1)
                ret_keys[i] = field;
        if (field.end == row->value + row->value_len)
            return columns;
        at = field.end + 1;
    }
}

/* Sets s->columns[index] and returns 1 if the header names that field of the key. Returns 0 if it
 * does not, and -EINVAL if it has the name twice. */
static int find_named_column(struct splitter *s, const struct format_record *header, size_t index,
                             bool trim)
{
    const char *name = s->key_template.fields[index];
    const uint8_t *at = header->value;
    struct field field;
    bool found = false;

    for (size_t column = 0; find_field(s, header, at, &field) == 0; column++) {
        size_t len = decode_field(s, trim ? trim_field(s, field) : field);
        bool matches = len == strlen(name) && len < sizeof s->key && memcmp(name, s->key, len) == 0;
        if (matches && found)
            return splitter_fail(s, header->line, -EINVAL,
                                 "the columns %zu and %zu are both named \"%.60s\"; write one of "
                                 "these numbers in --key instead of the name",
                                 s->columns[index] + 1, column + 1, name);
        if (matches) {
            s->columns[index] = column;
            s->csv.trim_key = trim || (index > 0 && s->csv.trim_key);
            found = true;
        }

        if (field.end == header->value + header->value_len)
            break;
        at = field.end + 1;
    }
    return found;
}

/* Sets s->columns[index] from its field, which is a name in `header` or a number from 1. `header`
 * is NULL if the file has none. Returns 0 or -EINVAL. */
static int choose_key_column(struct splitter *s, const struct format_record *header, size_t index,
                             uint64_t line)
{
    const char *name = s->key_template.fields[index];

    /* Without a name, the key is the first column, whose index 0 is already set. */
    if (name == NULL)
        return 0;

    /* An exact name takes precedence over a padded one, and both over a column number. */
    int found = header != NULL ? find_named_column(s, header, index, false) : 0;
    if (header != NULL && found == 0)
        found = find_named_column(s, header, index, true);
    if (found != 0) {
        s->unverified_header_line = 0; /* A row in which --key names a column is a header. */
        return found < 0 ? found : 0;
    }

    char *rest;
    unsigned long number = strtoul(name, &rest, 10);
    if (*name >= '1' && *name <= '9' && *rest == '\0' && number <= 10000) {
        s->columns[index] = number - 1;
        return 0;
    }

    if (header == NULL)
        return splitter_fail(
            s, line, -EINVAL,
            "without a header row --key is a column's number from 1, not \"%.60s\"", name);
    return splitter_fail(
        s, line, -EINVAL,
        "the header row has no column \"%.60s\"; give --key a column name or number, "
        "or --no-header if the file has no header",
        name);
}

static int choose_key_columns(struct splitter *s, const struct format_record *header, uint64_t line)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < s->key_template.count; i++)
        rc = choose_key_column(s, header, i, line);
    return rc;
}

/* Returns true if the header field that was decoded into s->key looks like a number, a date or a
 * long serial number, rather than a column's name. */
static bool looks_like_data(struct splitter *s, size_t len)
{
    size_t digits = 0;
    if (len > KHO_KEY_MAX)
        return false;
    s->key[len] = '\0';
    for (size_t i = 0; i < len; i++)
        digits += s->key[i] >= '0' && s->key[i] <= '9';
    return strspn((char *)s->key, "0123456789+-.,:/ ") == len ? digits > 0 : digits >= 8;
}

/* What a field holds. FIELD_FORMATTED is a date, a time, an email address or the like. */
enum field_kind { FIELD_EMPTY, FIELD_TEXT, FIELD_NUMBER, FIELD_FORMATTED };

/* Returns what kind of data a field holds. For FIELD_NUMBER, it also sets *ret_number. */
static enum field_kind classify_field(struct splitter *s, struct field field, double *ret_number)
{
    size_t len = decode_field(s, trim_field(s, field));
    if (len == 0 || len > KHO_KEY_MAX)
        return len == 0 ? FIELD_EMPTY : FIELD_TEXT;
    char *text = (char *)s->key, *rest;
    text[len] = '\0';

    /* Recognise an email address. */
    const char *at_sign = strchr(text, '@');
    if (at_sign != NULL && at_sign > text && strchr(at_sign, '.') != NULL &&
        strchr(text, ' ') == NULL)
        return FIELD_FORMATTED;

    /* Numbers, dates and times have only these characters, with at least one digit and no leading
     * letter. What strtod() then cannot read whole counts as formatted. */
    if (strspn(text, "0123456789+-.,:/ eETZ") != len || strpbrk(text, "0123456789") == NULL ||
        strchr("eETZ", *text) != NULL)
        return FIELD_TEXT;

    char *decimal_comma = strchr(text, ',');
    if (decimal_comma != NULL)
        *decimal_comma = '.';
    *ret_number = strtod(text, &rest);
    return *rest == '\0' ? FIELD_NUMBER : FIELD_FORMATTED;
}

static bool is_year(double number)
{
    return number >= 1700 && number <= 2200 && number == (int)number;
}

/* Returns true if the supposed header looks like a record: it has numbers, dates or email addresses
 * in the same columns as `row`, the first record. Numbers that look like column labels, such as
 * years or 1, 2, 3, do not count. `row` must be well-formed. */
static bool header_resembles_record(struct splitter *s, const struct format_record *row)
{
    struct format_record header = {.value = s->header, .value_len = s->header_len};
    const uint8_t *above_at = header.value, *below_at = row->value;
    size_t numbers = 0;
    bool formatted = false, ascending = true, consecutive = true;
    bool years_above = true, years_below = true;
    double previous = 0;

    for (size_t column = 0;; column++) {
        struct field above, below;
        double number = 0, number_below = 0;
        if (find_field(s, &header, above_at, &above) < 0 ||
            find_field(s, row, below_at, &below) < 0)
            return false;

        enum field_kind kind = classify_field(s, above, &number);
        enum field_kind kind_below = classify_field(s, below, &number_below);
        /* The first row is a real header if it has text above a number, or if the key column has no
         * name, as is usual for an index column. */
        if ((kind == FIELD_TEXT && kind_below == FIELD_NUMBER) ||
            (kind == FIELD_EMPTY && column == s->columns[0]))
            return false;

        formatted |= kind == FIELD_FORMATTED && kind_below == FIELD_FORMATTED;
        if (kind == FIELD_NUMBER && (kind_below == FIELD_NUMBER || kind_below == FIELD_EMPTY)) {
            ascending &= numbers == 0 || number > previous;
            consecutive &= numbers == 0 || number == previous + 1 ||
                           (is_year(number) && number == previous - 1);
            years_above &= is_year(number);
            years_below &= is_year(number_below);
            previous = number;
            numbers++;
        }

        if (above.end == header.value + header.value_len ||
            below.end == row->value + row->value_len)
            break;
        above_at = above.end + 1;
        below_at = below.end + 1;
    }

    /* Numbers are taken for column labels if they are years above other numbers, or form a series.
     * Two numbers often ascend by chance, so a series with gaps needs three. */
    bool labels = (years_above && !years_below) || (numbers >= 2 && consecutive) ||
                  (numbers >= 3 && ascending);
    return formatted || (numbers > 0 && !labels);
}

/* Returns the number of a row's lines if most of them look like rows of their own, and otherwise 0.
 * `columns` is the number of columns that the row has, or that the table has if that is less.
 *
 * In TSV, two stray quotes have most likely joined such lines. With other delimiters, the row may
 * also be valid, for example if a field holds a postal address with commas and line breaks. */
static size_t count_joined_lines(const struct splitter *s, const struct format_record *row,
                                 size_t columns)
{
    const uint8_t *end = row->value + row->value_len;
    size_t lines = 0, row_like = 0;
    if (format_find_line_end(row->value, end) == end)
        return 0;

    enum csv_mode mode = CSV_FIELD;
    for (const uint8_t *at = row->value; at < end; lines++) {
        size_t found = 1;
        bool begins_field = false;
        for (; at < end && !format_is_line_end(*at); at++) {
            mode = next_mode(&s->csv, mode, *at);
            found += *at == s->csv.delimiter;
            begins_field |= mode == CSV_FIELD;
        }
        while (at < end && format_is_line_end(*at))
            at++;

        /* The first and the last line have a part of the columns even in a valid row. Between them,
         * a short row counts too, but not a line that leads from one wrapped field to the next. */
        if (lines == 0 || at == end)
            row_like += found >= columns;
        else
            row_like += !begins_field && (found >= columns || (found > 1 && 2 * found >= columns));
    }
    return 2 * row_like > lines ? lines : 0;
}

/* Counts the result of count_joined_lines() for the import's note. */
static void note_joined_lines(struct splitter *s, const struct format_record *row, size_t joined)
{
    if (joined > 0 && s->joined_rows++ == 0)
        s->first_joined_line = row->line;
    s->joined_lines += joined;
}

/* Returns true if a row repeats the header, as it does where files were concatenated. In a file
 * with one column, such a row may well be a record. */
static bool repeats_header(const struct splitter *s, const struct format_record *row)
{
    return s->header != NULL && s->csv.columns > 1 && row->value_len == s->header_len &&
           memcmp(row->value, s->header, s->header_len) == 0;
}

/* Returns true if a row has only delimiters, which is how a spreadsheet saves an empty row. */
static bool has_only_delimiters(const struct splitter *s, const struct format_record *row)
{
    for (size_t i = 0; i < row->value_len; i++)
        if (row->value[i] != s->csv.delimiter)
            return false;
    return true;
}

static int read_header(struct splitter *s, const struct format_record *row)
{
    struct field keys[KEY_FIELDS_MAX] = {0};
    s->unverified_header_line = s->options.force_header ? 0 : row->line;
    if (split_row(s, row, keys) < 0 || choose_key_columns(s, row, row->line) < 0)
        return -EINVAL;

    /* Split the row again, now that the key's columns are known. */
    int columns = split_row(s, row, keys);
    if (!s->options.force_header && (size_t)columns > s->columns[0] &&
        looks_like_data(s, decode_field(s, keys[0])))
        return splitter_fail(s, row->line, -EINVAL,
                             "the first row looks like a record, because its key column holds "
                             "\"%.60s\"; give --no-header to store it, or --header to skip it",
                             s->key);

    /* The rows that a stray quote has joined with the header would not be stored at all. Two lines,
     * or those of a single column, may as well be a wrapped title, so they only get a note. */
    size_t joined = s->options.force_header ? 0 : count_joined_lines(s, row, (size_t)columns);
    if (joined > 2 && columns > 1)
        return splitter_fail(s, row->line, -EINVAL,
                             "quotes join several rows into the header; give --no-quotes, or "
                             "--header if it really is one row");
    note_joined_lines(s, row, joined);

    s->csv.columns = (size_t)columns;
    s->header = malloc(row->value_len);
    if (s->header == NULL) {
        s->refused = true; /* Otherwise the next row would be taken for the header. */
        return splitter_fail(s, row->line, -ENOMEM, "there is not enough memory for the header");
    }
    memcpy(s->header, row->value, row->value_len);
    s->header_len = row->value_len;
    return 0;
}

static int csv_key(struct splitter *s, struct format_record *record)
{
    if (!s->header_done) {
        s->header_done = true;
        if (!s->options.no_header)
            return read_header(s, record);
        if (choose_key_columns(s, NULL, record->line) < 0)
            return -EINVAL;
    }

    if (repeats_header(s, record)) {
        s->repeated_headers++;
        return 0;
    }

    if (!s->options.checks_export && has_only_delimiters(s, record)) {
        s->empty_rows++;
        return 0;
    }

    /* Each of the concatenated files may also begin with Excel's line for the delimiter. */
    if (s->header != NULL && s->csv.columns > 1 && record->value_len == 5 &&
        strncasecmp((const char *)record->value, "sep=", 4) == 0 &&
        record->value[4] == s->csv.delimiter)
        return 0;

    struct field keys[KEY_FIELDS_MAX] = {0};
    int columns = split_row(s, record, keys);
    if (columns < 0)
        return columns;

    /* The rows below another file's header would get their keys from the wrong column. */
    enum csv_row_kind kind = s->header != NULL && keys[0].begin != NULL
                                 ? csv_classify_row(s, record, keys[0].begin, keys[0].end)
                                 : CSV_RECORD;
    if (kind == CSV_OTHER_HEADER && !s->options.force_header)
        return splitter_fail(s, record->line, -EINVAL,
                             "this row looks like a header with other columns than the first, so "
                             "the rest of the file is skipped; import concatenated files one by "
                             "one, or give --header if only the first row is a header");
    if (kind == CSV_SAME_HEADER) {
        s->repeated_headers++;
        return 0;
    }
    if (kind != CSV_RECORD && s->possible_header_line == 0)
        s->possible_header_line = record->line;

    /* The header can be compared with a record only now that the first one has been read. */
    if (s->header != NULL && s->unverified_header_line != 0 && header_resembles_record(s, record))
        return splitter_fail(s, s->unverified_header_line, -EINVAL,
                             "the first row looks like a record, because it has numbers, dates or "
                             "addresses where the next row has them; give --no-header to store "
                             "it, or --header to skip it");
    s->unverified_header_line = 0;

    /* Without a header, the first record sets the expected number of columns. */
    if (s->csv.columns == 0)
        s->csv.columns = (size_t)columns;
    for (size_t i = 0; i < s->key_template.count; i++)
        if (keys[i].begin == NULL)
            return splitter_fail(s, record->line, KHO_EMALFORMED,
                                 "the row has %d column%s, but the key is in column %zu", columns,
                                 columns == 1 ? "" : "s", s->columns[i] + 1);
    if ((size_t)columns > s->csv.columns && !s->csv.allow_ragged)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "the row has %d columns instead of %zu; check its quotes and "
                             "delimiters, or give --accept-ragged",
                             columns, s->csv.columns);

    /* Two stray quotes turn the rows between them into one field. */
    size_t line_columns = kho_min((size_t)columns, s->csv.columns);
    size_t swallowed =
        s->options.checks_export ? 0 : csv_count_swallowed_lines(s, record, line_columns);
    if (swallowed > 0)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "quotes join %zu lines that are rows of their own into the one that "
                             "begins here; give --no-quotes, or, if it really is one row, enclose "
                             "its key in quotes too",
                             swallowed);

    /* Weaker signs are an error in TSV, which is rarely quoted. In CSV they are only counted. */
    size_t joined = count_joined_lines(s, record, line_columns);
    bool refuses_joined = s->csv.delimiter == '\t' && columns > 1 && !s->csv.allow_ragged &&
                          !s->options.checks_export;
    if (joined > 0 && refuses_joined)
        return splitter_fail(s, record->line, KHO_EMALFORMED,
                             "quotes join several complete rows into the one that begins here; "
                             "give --no-quotes, or --accept-ragged if it really is one row");
    note_joined_lines(s, record, joined);
    s->short_rows += (size_t)columns < s->csv.columns;

    int rc = 1;
    for (size_t i = 0; rc == 1 && i < s->key_template.count; i++) {
        size_t len = decode_field(s, s->csv.trim_key ? trim_field(s, keys[i]) : keys[i]);
        rc = splitter_add_key_field(s, record, i, s->key, len);
    }
    return rc;
}

const struct format format_csv = {
    .name = "csv",
    .suffixes = ".csv .psv",
    .separator = "\n",
    .start = csv_start,
    .scan = csv_scan,
    .key = csv_key,
};

const struct format format_tsv = {
    .name = "tsv",
    .suffixes = ".tsv .tab",
    .separator = "\n",
    .start = csv_start,
    .scan = csv_scan,
    .key = csv_key,
};
