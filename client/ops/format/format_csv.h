/* format_csv.h: tells an export how an import would read a stored value as a row of CSV or TSV. */
#ifndef KHO_CLIENT_OPS_FORMAT_FORMAT_CSV_H
#define KHO_CLIENT_OPS_FORMAT_FORMAT_CSV_H

#include "client/ops/format/format.h"

/* Returns true if the bytes begin with a UTF-8 byte order mark, which an import strips from a row.
 */
bool csv_begins_with_mark(const uint8_t *bytes, size_t len);

/* Returns true if the value ends inside a quoted field, which would swallow the following rows. */
bool csv_leaves_quote_open(const struct csv_dialect *dialect, const uint8_t *value, size_t len);

#endif
