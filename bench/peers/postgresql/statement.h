/* statement.h: the SQL statement that puts or gets the records of one call in the table `records`.
 *
 * Keys and values are those of kho-bench, and travel in binary form. Any failure ends the program
 * with a message and the exit code 1. */
#ifndef KHO_BENCH_PEERS_POSTGRESQL_STATEMENT_H
#define KHO_BENCH_PEERS_POSTGRESQL_STATEMENT_H

#include <libpq-fe.h>

#include "bench/peers/generator/peer.h"

enum statement_kind {
    STATEMENT_GET,
    STATEMENT_PUT,           /* replaces the value of an existing key */
    STATEMENT_PUT_IF_ABSENT, /* keeps that value */
};

struct statement {
    const struct values *values; /* borrowed; each value has PEER_VALUE_BYTES */
    enum statement_kind kind;
    size_t batch; /* records per call, from 1 to PEER_BATCH_MAX */
    bool arrays;  /* The parameters are an array per column, instead of each key and each value. */
};

/* Returns the SQL text, which the caller frees. */
char *statement_text(const struct statement *statement);
/* Queues a call for the `count` records in `numbers`. Only arrays can have fewer than `batch`. The
 * connection has prepared the text under `name`. Returns false if the connection has failed. */
bool statement_send(const struct statement *statement, PGconn *connection, const char *name,
                    const uint64_t *numbers, size_t count);

/* Checks that a result's rows of keys and values have each of these records, byte for byte. */
void statement_check_rows(const struct values *values, const PGresult *result,
                          const uint64_t *numbers, size_t count);

#endif
