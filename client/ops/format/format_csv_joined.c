/* format_csv_joined.c: see format_csv_joined.h. It reads each line of a row as if the file had no
 * quotes, and compares the further lines with the first. */
#include "client/ops/format/format_csv_joined.h"

#include <ctype.h>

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
