/* csv_row.c: see csv_row.h. */
#include "client/tools/ops/format/csv_row.h"

#include <ctype.h>
#include <locale.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <wchar.h>

#include <internal/base/base.h>

#include "client/tools/ops/format/key_field.h"

static bool is_one_of(uint8_t c, const char *characters)
{
    return c != '\0' && strchr(characters, c) != NULL;
}

uint8_t csv_delimiter_parse(const char *text)
{
    if (strcmp(text, "tab") == 0 || strcmp(text, "\\t") == 0)
        return '\t';
    if (strcmp(text, "none") == 0)
        return CSV_NO_DELIMITER;
    uint8_t c = (uint8_t)text[0];
    return strlen(text) == 1 && c < 0x80 && !is_one_of(c, "\"'\r\n") ? c : 0;
}

const char *csv_delimiter_name(uint8_t delimiter, char buffer[2])
{
    buffer[0] = (char)delimiter;
    buffer[1] = '\0';
    return delimiter == '\t' ? "tab" : delimiter == CSV_NO_DELIMITER ? "none" : buffer;
}

/* --- Fields ----------------------------------------------------------------------------------- */

const uint8_t *csv_find_row_end(const struct csv_dialect *dialect, const uint8_t *at,
                                const uint8_t *end, unsigned *mode)
{
    const uint8_t delimiter = dialect->delimiter;
    enum csv_mode now = *mode;

    /* Text after a closing quote counts as unquoted, so that it invalidates only its own row. */
    for (; at < end; at++) {
        if (now == CSV_QUOTED)
            now = *at == '"' ? CSV_CLOSED : CSV_QUOTED;
        else if (*at == '\n' || *at == '\r')
            break;
        else if (delimiter != 0 ? *at == delimiter : is_one_of(*at, CSV_DELIMITERS))
            now = CSV_FIELD;
        else
            now = *at == '"' && now != CSV_PLAIN && !dialect->no_quotes ? CSV_QUOTED : CSV_PLAIN;
    }
    *mode = now;
    return at;
}

static bool starts_quoted(const struct csv_row *row)
{
    return row->begin < row->row_end && *row->begin == '"' && !row->dialect->no_quotes;
}

bool csv_row_next(struct csv_row *row)
{
    const uint8_t *at = row->next, *end = row->row_end, delimiter = row->dialect->delimiter;
    if (at == NULL)
        return false;

    row->begin = at;
    if (starts_quoted(row)) {
        do
            at = memchr(at + 1, '"', (size_t)(end - at - 1));
        while (at != NULL && ++at < end && *at == '"');

        /* Most programs do not quote TSV, so a field's text may well start with a quotation. */
        if (at == NULL)
            row->problem = "a quote in the row that begins here is never closed, so the rest of "
                           "the file is skipped; close it";
        else if (at < end && *at != delimiter && delimiter != '\t')
            row->problem = "text follows a closing quote in the row that begins here; write a "
                           "quote inside a quoted field twice";
        at = at != NULL ? at : end;
    }

    while (at < end && *at != delimiter)
        at++;
    row->end = at;
    row->next = at < end ? at + 1 : NULL;
    row->count++;
    return true;
}

size_t csv_row_text(const struct csv_row *row, uint8_t to[KHO_KEY_MAX + 1])
{
    /* People who type a file put spaces around its quoted fields too. */
    const uint8_t *at = row->begin, *end = row->end;
    while (at < end && *at == ' ')
        at++;
    while (at < end && end[-1] == ' ')
        end--;

    size_t len = 0;
    if (row->dialect->no_quotes || end - at < 2 || *at != '"' || end[-1] != '"') {
        len = (size_t)(row->end - row->begin);
        memcpy(to, row->begin, kho_min(len, KHO_KEY_MAX + 1));
        return len;
    }
    for (at++, end--; at < end; at += *at == '"' && at[1] == '"' ? 2 : 1, len++)
        if (len <= KHO_KEY_MAX)
            to[len] = *at;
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

static bool is_formula(const uint8_t *at, const uint8_t *end)
{
    while (at < end && *at == '\'')
        at++;

    /* Some spreadsheets drop these characters before they look for a formula. */
    while (at < end && (*at <= ' ' || *at == '"'))
        at++;
    return at < end &&
           (*at == '=' || *at == '@' || ((*at == '+' || *at == '-') && !is_number(at + 1, end)));
}

const uint8_t *csv_row_formula(const struct csv_row *row)
{
    const uint8_t *text = row->begin + starts_quoted(row);
    return is_formula(text, row->end) ? text : NULL;
}

size_t csv_unmark(const struct csv_dialect *dialect, uint8_t *bytes, size_t len)
{
    size_t marks = 0, moved = 0;
    if (memchr(bytes, '\'', len) == NULL)
        return 0;

    /* The bytes before a mark close the gap that the earlier marks have left. */
    for (struct csv_row row = csv_row(dialect, bytes, len); csv_row_next(&row);) {
        const uint8_t *mark = csv_row_formula(&row);
        if (mark == NULL || *mark != '\'')
            continue;
        memmove(bytes + moved - marks, bytes + moved, (size_t)(mark - bytes) - moved);
        moved = (size_t)(mark - bytes) + 1;
        marks++;
    }
    memmove(bytes + moved - marks, bytes + moved, len - moved);
    memset(bytes + len - marks, '\'', marks);
    return marks;
}

/* --- Names ------------------------------------------------------------------------------------ */

const char *csv_row_name(const struct csv_row *row, uint8_t buffer[KHO_KEY_MAX + 1])
{
    size_t len = csv_row_text(row, buffer);
    len = kho_min(len, KHO_KEY_MAX);
    size_t marks = len > 0 && *buffer == '\'' && is_formula(buffer, buffer + len);

    len -= marks;
    const uint8_t *name = key_field_trim(buffer + marks, &len);
    buffer[(size_t)(name - buffer) + len] = '\0';
    return (const char *)name;
}

static locale_t unicode; /* (locale_t)0, which uselocale() ignores, if the system lacks it */

static void unicode_init(void)
{
    unicode = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
}

bool csv_names_equal(const char *a, const char *b)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    size_t len = strlen(a);
    if (len != strlen(b) || len > KHO_KEY_MAX)
        return false;

    /* Only letters outside ASCII need the tables of Unicode. */
    size_t at = 0;
    while (at < len && tolower((uint8_t)a[at]) == tolower((uint8_t)b[at]))
        at++;
    if (at == len || isascii(a[at]) || isascii(b[at]))
        return at == len;

    wchar_t wide_a[KHO_KEY_MAX + 1], wide_b[KHO_KEY_MAX + 1];
    pthread_once(&once, unicode_init);
    locale_t previous = uselocale(unicode);
    bool equal = mbstowcs(wide_a, a, len + 1) <= len && mbstowcs(wide_b, b, len + 1) <= len &&
                 wcscasecmp(wide_a, wide_b) == 0;
    uselocale(previous);
    return equal;
}

bool csv_rows_have_same_names(struct csv_row a, struct csv_row b)
{
    uint8_t name_a[KHO_KEY_MAX + 1], name_b[KHO_KEY_MAX + 1];
    while (csv_row_next(&a))
        if (!csv_row_next(&b) ||
            !csv_names_equal(csv_row_name(&a, name_a), csv_row_name(&b, name_b)))
            return false;
    return b.next == NULL;
}

size_t csv_row_find(struct csv_row row, const char *name, size_t *ret_column)
{
    uint8_t buffer[KHO_KEY_MAX + 1];
    size_t exact = 0, similar = 0;
    while (csv_row_next(&row)) {
        const char *own = csv_row_name(&row, buffer);
        if (!csv_names_equal(own, name))
            continue;

        bool is_exact = strcmp(own, name) == 0;
        if (is_exact || exact == 0)
            *ret_column = row.count - 1;
        exact += is_exact;
        similar++;
    }
    return exact > 0 ? exact : similar;
}
