/* format_csv_joined.h: recognises valid CSV that has evidently been joined by mistake: the rows
 * between two stray quotes, and concatenated files with different columns. */
#ifndef KHO_CLIENT_OPS_FORMAT_FORMAT_CSV_JOINED_H
#define KHO_CLIENT_OPS_FORMAT_FORMAT_CSV_JOINED_H

#include "client/ops/format/format.h"

/* Returns the number of a row's lines if they are evidently rows of their own, and otherwise 0.
 * That is so if most further lines have the table's columns, and a key that resembles the first
 * line's. The lines of an address or a text do not. `columns` is the least number of columns of a
 * row. */
size_t csv_count_swallowed_lines(const struct splitter *s, const struct format_record *row,
                                 size_t columns);

/* What a row is if it is compared with s->header, and with the records above it. Its key is unusual
 * if it is the first one without a digit. */
enum csv_row_kind {
    CSV_RECORD,
    CSV_SAME_HEADER, /* it has the same names in the same order, perhaps with other quotes */
    /* It has the name of the key's column, and mostly the header's names. With an unusual key, one
     * of these signs is enough. */
    CSV_OTHER_HEADER,
    CSV_POSSIBLE_HEADER /* its key is unusual, and each field is text without a digit */
};

/* Classifies the next row of a file that has a header, and updates s->keys_seen. [key, key_end) is
 * its field in the key's first column, as it is written. */
enum csv_row_kind csv_classify_row(struct splitter *s, const struct format_record *row,
                                   const uint8_t *key, const uint8_t *key_end);

#endif
