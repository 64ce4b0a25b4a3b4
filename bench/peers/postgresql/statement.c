/* statement.c: builds the text and the parameters of a call. The keys and the values are always
 * laid out as two binary arrays. Separate parameters point to the elements of those arrays. */
#include "bench/peers/postgresql/statement.h"

#include <arpa/inet.h>
#include <err.h>
#include <stdio.h>
#include <string.h>

/* A binary array starts with five big-endian numbers of 32 bits: its dimensions, whether it has
 * nulls, the elements' type, their count and the first index. Each element follows its length. */
enum { NUMBER_BYTES = 4, ARRAY_HEADER_BYTES = 5 * NUMBER_BYTES, BYTEA_OID = 17, BINARY = 1 };

struct array {
    size_t len;
    char bytes[ARRAY_HEADER_BYTES + PEER_BATCH_MAX * (NUMBER_BYTES + PEER_VALUE_BYTES)];
};

struct parameters {
    int count;
    const char *values[2 * PEER_BATCH_MAX];
    int lengths[2 * PEER_BATCH_MAX], formats[2 * PEER_BATCH_MAX];
};

static void write_get(const struct statement *statement, FILE *text)
{
    fputs("SELECT key, value FROM records WHERE key ", text);
    if (statement->arrays) {
        fputs("= ANY ($1::bytea[])", text);
        return;
    }

    /* PostgreSQL plans a list of one key as a plain comparison. */
    for (size_t i = 0; i < statement->batch; i++)
        fprintf(text, "%s$%zu", i == 0 ? "IN (" : ", ", i + 1);
    fputs(")", text);
}

static void write_put(const struct statement *statement, FILE *text)
{
    fputs("INSERT INTO records ", text);
    if (statement->arrays) {
        fputs("SELECT unnest($1::bytea[]), unnest($2::bytea[])", text);
    } else {
        for (size_t i = 0; i < statement->batch; i++)
            fprintf(text, "%s($%zu, $%zu)", i == 0 ? "VALUES " : ", ", 2 * i + 1, 2 * i + 2);
    }

    fprintf(text, " ON CONFLICT (key) DO %s",
            statement->kind == STATEMENT_PUT ? "UPDATE SET value = excluded.value" : "NOTHING");
}

char *statement_text(const struct statement *statement)
{
    char *bytes;
    size_t len;
    FILE *text = open_memstream(&bytes, &len);
    if (text == NULL)
        errx(1, "out of memory");

    if (statement->kind == STATEMENT_GET)
        write_get(statement, text);
    else
        write_put(statement, text);

    if (fclose(text) != 0)
        errx(1, "out of memory");
    return bytes;
}

static void array_add_number(struct array *array, size_t number)
{
    uint32_t big_endian = htonl((uint32_t)number);
    memcpy(array->bytes + array->len, &big_endian, NUMBER_BYTES);
    array->len += NUMBER_BYTES;
}

static void array_start(struct array *array, size_t count)
{
    const size_t header[] = {1, 0, BYTEA_OID, count, 1};
    array->len = 0;
    for (size_t i = 0; i < ARRAY_HEADER_BYTES / NUMBER_BYTES; i++)
        array_add_number(array, header[i]);
}

/* Adds an element, and returns the place for its bytes. */
static char *array_add(struct array *array, size_t len)
{
    array_add_number(array, len);
    char *element = array->bytes + array->len;
    array->len += len;
    return element;
}

static void parameters_add(struct parameters *parameters, const char *bytes, size_t len)
{
    parameters->values[parameters->count] = bytes;
    parameters->lengths[parameters->count] = (int)len;
    parameters->formats[parameters->count++] = BINARY;
}

bool statement_send(const struct statement *statement, PGconn *connection, const char *name,
                    const uint64_t *numbers, size_t count)
{
    /* libpq copies these, so all calls of a thread can share them. */
    static _Thread_local struct array keys, values;
    static _Thread_local struct parameters parameters;
    bool puts = statement->kind != STATEMENT_GET;
    array_start(&keys, count);
    array_start(&values, count);
    parameters.count = 0;

    for (size_t i = 0; i < count; i++) {
        char *key = array_add(&keys, VALUE_KEY);
        value_key(numbers[i], key);
        parameters_add(&parameters, key, VALUE_KEY);
        if (puts) {
            char *value = array_add(&values, PEER_VALUE_BYTES);
            value_generate(statement->values, numbers[i], 0, value);
            parameters_add(&parameters, value, PEER_VALUE_BYTES);
        }
    }

    if (statement->arrays) {
        parameters.count = 0;
        parameters_add(&parameters, keys.bytes, keys.len);
        if (puts)
            parameters_add(&parameters, values.bytes, values.len);
    }

    return PQsendQueryPrepared(connection, name, parameters.count, parameters.values,
                               parameters.lengths, parameters.formats, BINARY) == 1;
}

void statement_check_rows(const struct values *values, const PGresult *result,
                          const uint64_t *numbers, size_t count)
{
    size_t found = 0;
    for (int row = 0; row < PQntuples(result); row++) {
        uint64_t number;
        uint32_t revision;
        if (!value_number(PQgetvalue(result, row, 0), (size_t)PQgetlength(result, row, 0), &number))
            errx(1, "a key differs from what was written");
        if (!value_check(values, number, PQgetvalue(result, row, 1),
                         (size_t)PQgetlength(result, row, 1), &revision))
            errx(1, "a record differs from what was written");

        /* The rows come in any order, and a key that was asked for twice has only one. */
        for (size_t i = 0; i < count; i++)
            found += numbers[i] == number;
    }

    if (found != count)
        errx(1, "a record is missing");
}
