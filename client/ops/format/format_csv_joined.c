/* format_csv_joined.c: see format_csv_joined.h. It divides a text at every delimiter, as if the
 * file had no quotes. */
#include "client/ops/format/format_csv_joined.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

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

/* Returns true if a line may be a row with at least `columns` columns, and a key like `first`. */
static bool is_row_like(const struct splitter *s, struct bare_line line, struct bare_line first,
                        size_t columns)
{
    bool fits = line.columns >= columns && (line.columns <= s->csv.columns || s->csv.allow_ragged);
    return fits && !line.is_prose && line.key_classes == first.key_classes;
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

    /* A stray quote within a row precedes only a part of the columns. If it precedes a whole row,
     * the field holds a table of its own, such as a list of coordinates. Ragged rows may be that
     * long anyway. */
    const uint8_t *quote = memrchr(row->value, '"', (size_t)(at - row->value));
    if (quote != NULL && quote > row->value && first.columns > s->csv.columns &&
        !s->csv.allow_ragged && is_row_like(s, bare_line(s, quote + 1, at), first, s->csv.columns))
        return 0;

    size_t lines = 1, rows = 0;
    while (at < end) {
        const uint8_t *begin = at + 1;
        at = format_find_line_end(begin, end);
        if (at == begin)
            continue;

        rows += is_row_like(s, bare_line(s, begin, at), first, columns);
        lines++;
    }

    /* A single further line can be chance if it has a single delimiter, or follows half a row. */
    bool has_two_rows = rows > 1 || (s->csv.columns > 2 && first.columns >= columns);
    return 2 * rows >= lines && has_two_rows ? lines : 0;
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

static bool names_equal(struct name a, struct name b)
{
    return a.len == b.len && strncasecmp((const char *)a.bytes, (const char *)b.bytes, a.len) == 0;
}

static bool has_digit(struct name name)
{
    for (size_t i = 0; i < name.len; i++)
        if (isdigit(name.bytes[i]))
            return true;
    return false;
}

/* Returns the first column of a row that has this name, or SIZE_MAX. */
static size_t column_named(const struct splitter *s, const uint8_t *row, size_t row_len,
                           struct name name)
{
    const uint8_t *at = row;
    for (size_t column = 0; at != NULL && name.len > 0; column++)
        if (names_equal(name, next_name(s, &at, row + row_len)))
            return column;
    return SIZE_MAX;
}

static bool has_same_names(const struct splitter *s, const struct format_record *row)
{
    const uint8_t *above = s->header, *below = row->value;
    while (above != NULL && below != NULL)
        if (!names_equal(next_name(s, &above, s->header + s->header_len),
                         next_name(s, &below, row->value + row->value_len)))
            return false;
    return above == NULL && below == NULL;
}

static enum csv_row_kind compare_with_header(const struct splitter *s,
                                             const struct format_record *row, bool key_is_unusual)
{
    if (has_same_names(s, row))
        return CSV_SAME_HEADER;

    /* A name counts once, because the record "word,word" is no header of the table "word,stem". */
    size_t fields = 0, named = 0, words = 0;
    bool names_key = false;
    for (const uint8_t *at = row->value; at != NULL; fields++) {
        const struct name name = next_name(s, &at, row->value + row->value_len);
        size_t column = column_named(s, s->header, s->header_len, name);
        named += column != SIZE_MAX && column_named(s, row->value, row->value_len, name) == fields;
        names_key |= column == s->columns[0];
        words += name.len > 0 && !has_digit(name);
    }

    if (key_is_unusual ? names_key || 2 * named >= fields
                       : names_key && named > 1 && 2 * named > fields)
        return CSV_OTHER_HEADER;
    return key_is_unusual && words == fields ? CSV_POSSIBLE_HEADER : CSV_RECORD;
}

enum csv_row_kind csv_classify_row(struct splitter *s, const struct format_record *row,
                                   const uint8_t *key, const uint8_t *key_end)
{
    /* In a file with one column, any row may be a record. */
    const struct name own_key = name_of(key, key_end);
    if (own_key.len == 0 || s->csv.columns == 1)
        return CSV_RECORD;

    /* Nearly every record needs no comparison, because its key is usual, and is no column's name.
     */
    bool key_has_digit = has_digit(own_key);
    bool key_is_unusual = !key_has_digit && s->keys_seen == CSV_KEYS_WITH_DIGITS;
    bool key_is_name = memmem(s->header, s->header_len, own_key.bytes, own_key.len) != NULL &&
                       column_named(s, s->header, s->header_len, own_key) != SIZE_MAX;
    enum csv_row_kind kind =
        key_is_unusual || key_is_name ? compare_with_header(s, row, key_is_unusual) : CSV_RECORD;

    if (kind != CSV_SAME_HEADER && s->keys_seen != CSV_ANY_KEYS)
        s->keys_seen = key_has_digit ? CSV_KEYS_WITH_DIGITS : CSV_ANY_KEYS;
    return kind;
}
