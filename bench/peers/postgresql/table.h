/* table.h: the work on the table `records` before and after a measurement. Each function opens a
 * connection of its own to `uri`, because a run may have killed the primary. Any failure ends the
 * program with a message and the exit code 1. */
#ifndef KHO_BENCH_PEERS_POSTGRESQL_TABLE_H
#define KHO_BENCH_PEERS_POSTGRESQL_TABLE_H

#include "bench/data/value.h"

/* Replaces the table with one that has the first `count` records. */
void table_create(const char *uri, const struct values *values, uint64_t count);
void table_drop(const char *uri);

/* Checks that the table has `expected` records, and that the last `sampled` ones are those in
 * `numbers`, byte for byte. */
void table_check(const char *uri, const struct values *values, uint64_t expected,
                 const uint64_t *numbers, size_t sampled);

#endif
