/* csv_shape.c: see csv_shape.h. */
#include "client/tools/ops/format/csv_shape.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum { NUMBER_STEP_MAX = 3 /* a form may have hidden or merged columns */ };

bool csv_is_code(const char *text)
{
    return strpbrk(text, "0123456789") != NULL && text[strcspn(text, " /")] != ' ';
}

/* Returns true if a cell continues the letters, or the numbers after them, and advances those. A
 * spreadsheet turns (3) into -3, and a form may explain a column, as in 3=1+2. */
static bool continues(const char *cell, int *letter, long *number)
{
    char *rest;
    cell += strspn(cell, "([-");
    const long previous = *number;
    *number = strtol(cell, &rest, 10);
    if (rest == cell && previous == 0 && toupper((uint8_t)*rest) == (*letter)++)
        rest++;
    else if (*number <= previous || *number - previous > NUMBER_STEP_MAX)
        return false;
    return strchr(")]=", rest[strspn(rest, " .")]) != NULL;
}

struct csv_shape csv_shape_of(struct csv_row row)
{
    struct csv_shape shape = {.len = (size_t)(row.row_end - row.next), .counts = true};
    uint8_t buffer[KHO_KEY_MAX + 1];
    int letter = 'A';
    for (long number = 0; csv_row_next(&row); shape.columns++) {
        const char *cell = csv_row_name(&row, buffer);
        const uint64_t bit = UINT64_C(1) << shape.columns % 64;
        if (*cell == '\0')
            continue;

        bool has_sign = shape.filled++ == 0 ? ispunct((uint8_t)*cell) : *cell == shape.sign;
        shape.sign = has_sign ? *cell : '\0';
        shape.counts = shape.counts && continues(cell, &letter, &number);
        shape.any |= bit;
        shape.codes |= csv_is_code(cell) ? bit : 0;
        for (const uint8_t *at = (const uint8_t *)cell; *at != '\0'; at++) {
            shape.letters |= isalpha(*at) || *at >= 0x80 ? bit : 0;
            shape.small |= islower(*at) || *at >= 0x80 ? bit : 0;
            shape.capitals |= isupper(*at) ? bit : 0;
            shape.digits |= isdigit(*at) ? bit : 0;
            shape.spaces |= *at == ' ' ? bit : 0;
        }
    }
    shape.counts &= shape.filled > 1;
    return row.problem == NULL ? shape : (struct csv_shape){0};
}

bool csv_may_be_header(const struct csv_shape *row, const struct csv_shape *next, uint64_t key)
{
    const bool has_only_labels =
        (row->digits & ~row->letters) == 0 && ((row->codes & key) == 0 || row->sign != '\0');
    if (next == NULL || !(has_only_labels || row->counts))
        return has_only_labels || row->counts;

    /* The row underlines or tags the columns. */
    if (row->sign != '\0' && row->sign != next->sign)
        return true;
    if (row->counts)
        return row->letters != next->letters || next->len > 2 * row->len + 4;

    /* A label is above a number, or above a code that differs in its words or its letter case. */
    const uint64_t unlike =
        row->spaces | (row->small ^ next->small) | (row->capitals ^ next->capitals);
    const bool has_one_case =
        (row->small == 0) != (next->small == 0) || (row->capitals == 0) != (next->capitals == 0);
    return (row->any & next->digits & ~next->letters) != 0 ||
           (next->codes & key & (has_one_case ? key : unlike)) != 0;
}

bool csv_may_be_footer(const struct csv_shape *row, const struct csv_shape *first, uint64_t key)
{
    const uint64_t unlike = (row->letters ^ first->letters) | (row->digits ^ first->digits);
    return (row->letters & ~key) == 0 || (unlike & first->any & ~key) != 0;
}
