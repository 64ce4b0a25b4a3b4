/* summary.h: cuts the summary (object_summary.h) out of a stored head, for KHO_READ_SUMMARY. The
 * audit log calls such a read a look-up, so it must never return an object's data (R13). */
#ifndef KHO_NODE_SERVER_DATA_SUMMARY_H
#define KHO_NODE_SERVER_DATA_SUMMARY_H

#include "node/rpc/context.h"

/* Returns the most bytes in the summary of a value that is stored in `stored_len` bytes. */
uint32_t summary_len_max(uint32_t stored_len);
/* Returns true if the record may be the head of an object. Only then must its value be read. */
bool summary_needs_value(const struct record *record);
/* Returns the length of the record's summary, 0 if the record is not the head of an object, or
 * KHO_EDAMAGED if its value does not match its content hash. */
int summary_measure(const struct server *server, const struct record *record);
/* Writes the summary, for which summary_measure() has returned `len`. */
void summary_write(const struct server *server, const struct record *record, uint32_t len,
                   uint8_t *to);

#endif
