/* table.h: the work on the table `records` before and after a measurement. Each function opens a
 * connection of its own to `uri`, because a run may have killed the primary. Any failure ends the
 * program with a message and the exit code 1. */
#ifndef KHO_BENCH_PEERS_POSTGRESQL_TABLE_H
#define KHO_BENCH_PEERS_POSTGRESQL_TABLE_H

#include "bench/data/value.h"

/* Replaces the table with one that has the first `count` records. */
void table_create(const char *uri, const struct values *values, uint64_t count);
void table_drop(const char *uri);

/* Checks that the table has `count` records, and compares the last ones byte for byte. Returns how
 * many it has compared. */
size_t table_check(const char *uri, const struct values *values, uint64_t count);

#endif
