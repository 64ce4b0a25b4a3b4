/* format_csv_joined.h: tells the rows that two stray quotes have joined from a field with line
 * breaks. Both are valid CSV. */
#ifndef KHO_CLIENT_OPS_FORMAT_FORMAT_CSV_JOINED_H
#define KHO_CLIENT_OPS_FORMAT_FORMAT_CSV_JOINED_H

#include "client/ops/format/format.h"

/* Returns the number of a row's lines if they are evidently rows of their own, and otherwise 0.
 * That is so if most further lines have the table's columns, and a key that resembles the first
 * line's. The lines of an address or a text do not. `columns` is the least number of columns of a
 * row. */
size_t csv_count_swallowed_lines(const struct splitter *s, const struct format_record *row,
                                 size_t columns);

#endif
