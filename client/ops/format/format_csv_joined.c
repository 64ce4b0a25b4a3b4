/* format_csv_joined.c: see format_csv_joined.h. It divides a text at every delimiter, as if the
 * file had no quotes. */
#include "client/ops/format/format_csv_joined.h"

#include <ctype.h>
#include <string.h>

#include <internal/base/base.h>

/* --- Joined rows ------------------------------------------------------------------------------ */

/* One line of a row, divided at every delimiter as if it had no quotes. */
struct bare_line {
    size_t columns;
    unsigned key_classes; /* a bit for each class of characters in the key's first column */
    bool key_quoted;
    bool is_prose; /* a space follows a delimiter */
};

static struct bare_line bare_line(const struct splitter *s, const uint8_t *at, const uint8_t *end)
{
    enum { DIGITS = 1, LETTERS = 2, SPACES = 4, SYMBOLS = 8 };
    struct bare_line line = {.columns = 1};
    size_t key_quotes = 0;

    for (; at < end; at++) {
        if (*at == s->csv.delimiter) {
            line.columns++;
            line.is_prose |= end - at > 1 && at[1] == ' ';
        } else if (line.columns != s->columns[0] + 1) {
            continue;
        } else if (*at == '"') {
            key_quotes++;
        } else {
            line.key_classes |= isdigit(*at)                  ? DIGITS
                                : isalpha(*at) || *at >= 0x80 ? LETTERS
                                : *at == ' '                  ? SPACES
                                                              : SYMBOLS;
        }
    }

    line.key_quoted = key_quotes >= 2;
    return line;
}

size_t csv_count_swallowed_lines(const struct splitter *s, const struct format_record *row,
                                 size_t columns)
{
    const uint8_t *end = row->value + row->value_len;
    const uint8_t *at = format_find_line_end(row->value, end);
    if (at == end || s->csv.columns == 1)
        return 0;

    /* A file that encloses a key in quotes evidently means its quotes. */
    const struct bare_line first = bare_line(s, row->value, at);
    if (first.key_quoted || first.key_classes == 0)
        return 0;

    size_t lines = 1, rows = 0;
    while (at < end) {
        const uint8_t *begin = at + 1;
        at = format_find_line_end(begin, end);
        if (at == begin)
            continue;

        const struct bare_line line = bare_line(s, begin, at);
        bool fits =
            line.columns >= columns && (line.columns <= s->csv.columns || s->csv.allow_ragged);
        rows += fits && !line.is_prose && line.key_classes == first.key_classes;
        lines++;
    }

    /* A single further line with a single delimiter can be chance. */
    return 2 * rows >= lines && (rows > 1 || s->csv.columns > 2) ? lines : 0;
}

/* --- Joined files ----------------------------------------------------------------------------- */

struct name {
    const uint8_t *bytes;
    size_t len;
};

/* Returns a field without the spaces and quotes around it. */
static struct name name_of(const uint8_t *begin, const uint8_t *end)
{
    while (begin < end && (*begin == ' ' || *begin == '"'))
        begin++;
    while (begin < end && (end[-1] == ' ' || end[-1] == '"'))
        end--;
    return (struct name){begin, (size_t)(end - begin)};
}

/* Returns the field at *at, and moves *at to the next one, or to NULL after the last. */
static struct name next_name(const struct splitter *s, const uint8_t **at, const uint8_t *end)
{
    const uint8_t *begin = *at, *delimiter = memchr(begin, s->csv.delimiter, (size_t)(end - begin));
    *at = delimiter != NULL ? delimiter + 1 : NULL;
    return name_of(begin, delimiter != NULL ? delimiter : end);
}

/* Returns the first column of the header that has this name, or SIZE_MAX. */
static size_t column_named(const struct splitter *s, struct name name)
{
    const uint8_t *at = s->header;
    for (size_t column = 0; at != NULL && name.len > 0; column++) {
        const struct name other = next_name(s, &at, s->header + s->header_len);
        if (kho_bytes_equal(name.bytes, name.len, other.bytes, other.len))
            return column;
    }
    return SIZE_MAX;
}

enum csv_row_kind csv_classify_row(const struct splitter *s, const struct format_record *row,
                                   const uint8_t *key, const uint8_t *key_end)
{
    /* Nearly every record ends here, because its key does not occur in the header. */
    const struct name own_key = name_of(key, key_end);
    if (own_key.len == 0 || memmem(s->header, s->header_len, own_key.bytes, own_key.len) == NULL)
        return CSV_RECORD;

    size_t fields = 0, named = 0, in_place = 0;
    bool names_key = false;
    for (const uint8_t *at = row->value; at != NULL; fields++) {
        size_t column = column_named(s, next_name(s, &at, row->value + row->value_len));
        named += column != SIZE_MAX;
        in_place += column == fields;
        names_key |= column == s->columns[0];
    }

    if (!names_key || named < 2 || 2 * named <= fields)
        return CSV_RECORD;
    return in_place == fields && fields == s->csv.columns ? CSV_SAME_HEADER : CSV_OTHER_HEADER;
}
