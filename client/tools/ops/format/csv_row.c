/* csv_row.c: see csv_row.h. */
#include "client/tools/ops/format/csv_row.h"

#include <ctype.h>
#include <string.h>

#include <internal/base/base.h>

#include "client/tools/ops/format/field_name.h"
#include "client/tools/ops/format/format.h"
#include "client/tools/ops/format/key_field.h"

static bool is_one_of(uint8_t c, const char *characters)
{
    return c != '\0' && strchr(characters, c) != NULL;
}

/* --- Fields ----------------------------------------------------------------------------------- */

const uint8_t *csv_find_row_end(const struct csv_dialect *dialect, const uint8_t *at,
                                const uint8_t *end, struct csv_scan *scan)
{
    /* A line without quotes needs no scan byte by byte. */
    const uint8_t *line_end = format_find_line_end(at, end);
    if (line_end < end && scan->mode != CSV_QUOTED && !dialect->backslashes &&
        memchr(at, '"', (size_t)(line_end - at)) == NULL)
        return line_end;

    struct csv_scan now = *scan;
    uint64_t delimiter = 0, mask = 0;
    for (const char *c = dialect->delimiter; *c != '\0'; c++, mask = mask << 8 | UINT8_MAX)
        delimiter = delimiter << 8 | (uint8_t)*c;

    /* Text after a closing quote counts as unquoted, so that it invalidates only its own row. */
    for (const bool escapes = dialect->backslashes; at < end; at++) {
        if (now.mode == CSV_QUOTED && !escapes &&
            (at = memchr(at, '"', (size_t)(end - at))) == NULL)
            at = end - 1;
        now.recent = now.recent << 8 | *at;
        if (escapes && (now.escaped || *at == '\\'))
            now = (struct csv_scan){.mode = now.mode == CSV_QUOTED ? CSV_QUOTED : CSV_PLAIN,
                                    .escaped = !now.escaped};
        else if (now.mode == CSV_QUOTED)
            now.mode = *at == '"' ? CSV_CLOSED : CSV_QUOTED;
        else if (*at == '\n' || (*at == '\r' && !escapes))
            break;
        else if (mask != 0 ? (now.recent & mask) == delimiter : is_one_of(*at, CSV_DELIMITERS))
            now = (struct csv_scan){.mode = CSV_FIELD};
        else
            now.mode =
                *at == '"' && now.mode != CSV_PLAIN && !dialect->no_quotes ? CSV_QUOTED : CSV_PLAIN;
    }
    *scan = now;
    return at;
}

/* Returns the first `text` from `at` on that is not escaped, or the end of the row. */
static const uint8_t *find(const struct csv_row *row, const uint8_t *at, const char *text)
{
    const uint8_t *end = row->row_end;
    if (!row->dialect->backslashes && text[1] == '\0')
        return (at = memchr(at, *text, (size_t)(end - at))) != NULL ? at : end;
    while (at < end && format_skip_text(at, end, text) == at)
        at += *at == '\\' && row->dialect->backslashes && at + 1 < end ? 2 : 1;
    return at;
}

bool csv_row_next(struct csv_row *row)
{
    const uint8_t *at = row->next, *end = row->row_end;
    const char *delimiter = row->dialect->delimiter;
    if (at == NULL)
        return false;

    row->begin = at;
    row->text = at + (at < end && *at == '"' && !row->dialect->no_quotes);
    if (row->text > at) {
        while ((at = find(row, at + 1, "\"")) + 1 < end && at[1] == '"')
            at++;

        /* Most programs do not quote TSV, so a field's text may well start with a quotation. */
        if (at == end)
            row->problem = "a quote in the row that begins here is never closed, so the rest of "
                           "the file is skipped; close it";
        else if (++at < end && *delimiter != '\t' && format_skip_text(at, end, delimiter) == at)
            row->problem = "text follows a closing quote in the row that begins here; write a "
                           "quote inside a quoted field twice";
    }

    row->end = find(row, at, delimiter);
    row->next = row->end < end ? format_skip_text(row->end, end, delimiter) : NULL;
    row->count++;
    return true;
}

size_t csv_row_text(const struct csv_row *row, uint8_t to[KHO_KEY_MAX + 1])
{
    static const char escapes[] = "0bfnrtvZ", escaped[] = "\0\b\f\n\r\t\v\x1A";

    /* People who type a file put spaces around its quoted fields too. */
    const uint8_t *at = row->begin, *end = row->end;
    while (at < end && *at == ' ')
        at++;
    while (at < end && end[-1] == ' ')
        end--;
    const bool quoted = !row->dialect->no_quotes && end - at >= 2 && *at == '"' && end[-1] == '"';
    at = quoted ? at + 1 : row->begin;
    end = quoted ? end - 1 : row->end;

    size_t len = 0;
    for (; at < end; at++, len++) {
        /* \N stands for NULL, and stays as it is. */
        bool is_escape = *at == '\\' && row->dialect->backslashes && at + 1 < end && at[1] != 'N';
        at += is_escape || (*at == '"' && quoted && at[1] == '"');
        const char *named = is_escape && *at != '\0' ? strchr(escapes, *at) : NULL;
        if (len <= KHO_KEY_MAX)
            to[len] = named != NULL ? (uint8_t)escaped[named - escapes] : *at;
    }
    return len;
}

/* --- Formulas --------------------------------------------------------------------------------- */

/* Returns true if the text after a sign can only be a number or a phone number. */
static bool is_number(const uint8_t *at, const uint8_t *end)
{
    for (const uint8_t *first = at; at < end; at++) {
        bool is_exponent = (*at == 'e' || *at == 'E') && at > first && isdigit(at[-1]);
        if (is_exponent && end - at > 2 && at[1] == '+')
            at++;
        else if (!is_exponent && !is_one_of(*at, "0123456789 .,()-/%$\"\xC2\xA0"))
            return false;
    }
    return true;
}

bool csv_is_formula(const uint8_t *at, const uint8_t *end)
{
    while (at < end && *at == '\'')
        at++;

    /* Some spreadsheets drop these characters before they look for a formula. */
    while (at < end && (*at <= ' ' || *at == '"'))
        at++;
    return at < end &&
           (*at == '=' || *at == '@' || ((*at == '+' || *at == '-') && !is_number(at + 1, end)));
}

const uint8_t *csv_row_next_bare_mark(struct csv_row *row)
{
    while (csv_row_next(row))
        if (csv_is_formula(row->text, row->end) && *row->text == '\'')
            return row->text;
    return NULL;
}

size_t csv_unmark(const struct csv_dialect *dialect, uint8_t *bytes, size_t len, bool bare)
{
    struct csv_row row = csv_row(dialect, bytes, len);
    const size_t mark_len = bare ? 1 : strlen(CSV_MARK);
    size_t kept = 0;
    for (size_t at = 0, part; at <= len; at += part + mark_len, kept += part) {
        const uint8_t *mark =
            bare ? csv_row_next_bare_mark(&row) : memmem(bytes + at, len - at, CSV_MARK, mark_len);
        part = (mark != NULL ? (size_t)(mark - bytes) : len) - at;
        memmove(bytes + kept, bytes + at, part);
    }

    /* A copy of a line end must not remain, because the splitter would count it. */
    memset(bytes + kept, ' ', len - kept);
    return kept;
}

/* --- Names ------------------------------------------------------------------------------------ */

const char *csv_row_name(const struct csv_row *row, uint8_t buffer[KHO_KEY_MAX + 1])
{
    size_t len = csv_row_text(row, buffer);
    len = kho_min(len, KHO_KEY_MAX);
    char *name = (char *)buffer + (key_field_trim(buffer, &len) - buffer);
    name[len] = '\0';
    for (char *at = name; (at = strpbrk(at, "\t\r\n")) != NULL;)
        *at = ' ';
    return name;
}

size_t csv_rows_count_same_names(struct csv_row a, struct csv_row b)
{
    uint8_t name_a[KHO_KEY_MAX + 1], name_b[KHO_KEY_MAX + 1];
    size_t same = 0;
    while (csv_row_next(&a) && csv_row_next(&b))
        same += field_names_equal(csv_row_name(&a, name_a), csv_row_name(&b, name_b));
    return same;
}

size_t csv_row_find(struct csv_row row, const char *name, size_t *ret_column)
{
    uint8_t buffer[KHO_KEY_MAX + 1];
    size_t exact = 0, similar = 0;
    while (csv_row_next(&row)) {
        const char *own = csv_row_name(&row, buffer);
        if (!field_names_equal(own, name))
            continue;

        bool is_exact = strcmp(own, name) == 0;
        if (is_exact || exact == 0)
            *ret_column = row.count - 1;
        exact += is_exact;
        similar++;
    }
    return exact > 0 ? exact : similar;
}
