/* table.c: creates, fills, checks and drops the table, with blocking calls of libpq. */
#include "bench/peers/postgresql/table.h"

#include <arpa/inet.h>
#include <err.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "bench/peers/postgresql/statement.h"

enum { BINARY = 1 };

/* A row in the binary format of COPY. The numbers are big-endian. */
struct __attribute__((packed)) copy_row {
    uint16_t columns;
    uint32_t key_len;
    char key[VALUE_KEY];
    uint32_t value_len;
    char value[PEER_VALUE_BYTES];
};

/* The signature of that format, its flags, and the length of its header's extension. */
static const char copy_header[11 + 4 + 4] = "PGCOPY\n\377\r\n";

static PGconn *connect_to(const char *uri)
{
    PGconn *session = PQconnectdb(uri);
    if (PQstatus(session) != CONNECTION_OK)
        errx(1, "cannot connect to %s: %s", uri, PQerrorMessage(session));
    return session;
}

static PGresult *expect(PGconn *session, PGresult *result, ExecStatusType status)
{
    if (PQresultStatus(result) != status)
        errx(1, "a statement has failed: %s", PQerrorMessage(session));
    return result;
}

static void execute(PGconn *session, const char *text)
{
    PQclear(expect(session, PQexec(session, text), PGRES_COMMAND_OK));
}

static void copy_records(PGconn *session, const struct values *values, uint64_t count)
{
    PQclear(
        expect(session, PQexec(session, "COPY records FROM STDIN (FORMAT binary)"), PGRES_COPY_IN));

    /* If a write fails, the result of the whole statement reports that. */
    struct copy_row row = {
        .columns = htons(2), .key_len = htonl(VALUE_KEY), .value_len = htonl(PEER_VALUE_BYTES)};
    PQputCopyData(session, copy_header, sizeof copy_header);
    for (uint64_t number = 0; number < count; number++) {
        value_key(number, row.key);
        value_generate(values, number, 0, row.value);
        PQputCopyData(session, (const char *)&row, sizeof row);
    }
    PQputCopyEnd(session, NULL);

    PQclear(expect(session, PQgetResult(session), PGRES_COMMAND_OK));
}

void table_create(const char *uri, const struct values *values, uint64_t count)
{
    PGconn *session = connect_to(uri);
    execute(session, "DROP TABLE IF EXISTS records");
    execute(session, "CREATE TABLE records (key bytea PRIMARY KEY, value bytea NOT NULL)");

    /* Otherwise the first reads would have to set hint bits and write dirty pages. */
    if (count > 0) {
        copy_records(session, values, count);
        execute(session, "VACUUM (FREEZE, ANALYZE) records");
        execute(session, "CHECKPOINT");
    }
    PQfinish(session);
}

void table_drop(const char *uri)
{
    PGconn *session = connect_to(uri);
    execute(session, "DROP TABLE records");
    PQfinish(session);
}

void table_check(const char *uri, const struct values *values, uint64_t expected,
                 const uint64_t *numbers, size_t sampled)
{
    PGconn *session = connect_to(uri);
    PGresult *result =
        expect(session, PQexec(session, "SELECT count(*) FROM records"), PGRES_TUPLES_OK);
    uint64_t stored = strtoull(PQgetvalue(result, 0, 0), NULL, 10);
    PQclear(result);
    if (stored != expected)
        errx(1, "the table has %" PRIu64 " records, but %" PRIu64 " were acknowledged", stored,
             expected);

    char text[80];
    snprintf(text, sizeof text, "SELECT key, value FROM records ORDER BY key DESC LIMIT %zu",
             sampled);
    result = expect(session, PQexecParams(session, text, 0, NULL, NULL, NULL, NULL, BINARY),
                    PGRES_TUPLES_OK);
    statement_check_rows(values, result, numbers, sampled);
    PQclear(result);

    PQfinish(session);
}
