/* csv_shape.h: tells records from titles, second headers and footers by the *shape* of their rows,
 * which is the kinds of characters in each column. What a cell spells never matters. */
#ifndef KHO_CLIENT_TOOLS_OPS_FORMAT_CSV_SHAPE_H
#define KHO_CLIENT_TOOLS_OPS_FORMAT_CSV_SHAPE_H

#include "client/tools/ops/format/csv_row.h"

/* Each mask has a bit per column, modulo 64. A *code* has a digit, and no space before any '/'. */
struct csv_shape {
    size_t len;
    size_t columns, filled; /* `filled` counts those with text; 0 if the quotes are malformed */
    uint64_t any, codes;    /* the cell is not empty; it is a code */
    uint64_t letters, small, capitals, digits, spaces; /* the cell has one */
    bool counts; /* the cells letter or number the columns, as in A,B,(1),(2) */
    char sign;   /* the punctuation with which every cell begins, or 0 */
};

struct csv_shape csv_shape_of(struct csv_row row);
bool csv_is_code(const char *text);

/* Returns true if the row below the header may be a part of it. `key` is the bit of the key's
 * column. `next` is the row below; if it is NULL, the result says whether that row matters. */
bool csv_may_be_header(const struct csv_shape *row, const struct csv_shape *next, uint64_t key);
/* Returns true if the cells beside the key show no record like the first one. */
bool csv_may_be_footer(const struct csv_shape *row, const struct csv_shape *first, uint64_t key);

#endif
