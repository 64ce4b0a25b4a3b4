/* main.c: postgresql_load, the load generator for PostgreSQL. It uses libpq, because JDBC cannot
 * pipeline separate transactions, and needs a thread per connection.
 *
 * It knows the options in generator.h, and at, conditional and retry of java/Load.java. It adds:
 *
 *   --chain yes        Pipelined calls end with COMMIT AND CHAIN; see pool.h.
 *   --arrays yes       A batch is sent as arrays; see statement.h. Puts of random keys need that.
 *   --pgbouncer N      --at is a pgbouncer without TLS, which has N sessions with the server.
 *   --NAME_NAME VALUE  An option with an underscore is a setting of the sessions.
 *
 * libpq takes the user, the password and the use of TLS from the environment. */
#include <err.h>
#include <stdio.h>
#include <string.h>

#include "bench/peers/generator/generator.h"
#include "bench/peers/postgresql/pool.h"
#include "bench/peers/postgresql/table.h"

/* The URI of whichever server is the primary in the current run. A line's options always fit. */
static char uri[4 * RUN_LINE_SIZE];

static void write_uri(const struct run_options *options)
{
    bool is_pooled = run_options_number(options, "pgbouncer", 0) > 0;
    char *end = uri;
    end += sprintf(end, "postgresql://%s?%s&options=--client_min_messages%%3Dwarning",
                   run_options_text(options, "at"),
                   is_pooled ? "sslmode=disable" : "target_session_attrs=primary");
    for (size_t i = 0; i < options->count; i++) {
        if (strchr(options->names[i], '_') != nullptr)
            end += sprintf(end, "%%20--%s%%3D%s", options->names[i], options->values[i]);
    }
}

static struct pool_options describe_pool(const struct peer_load *load)
{
    const struct run_options *options = load->options;
    enum statement_kind put =
        run_options_is_on(options, "conditional") ? STATEMENT_PUT_IF_ABSENT : STATEMENT_PUT;
    return (struct pool_options){
        .uri = uri,
        .statement = {.values = load->values,
                      .kind = load->reads ? STATEMENT_GET : put,
                      .batch = load->batch,
                      .arrays = run_options_is_on(options, "arrays")},
        .chain = run_options_is_on(options, "chain"),
        .is_pooled = run_options_number(options, "pgbouncer", 0) > 0,
        .retry = run_options_is_on(options, "retry"),
    };
}

static void open_table(const struct peer_load *load, bool is_kept)
{
    const struct pool_options pool = describe_pool(load);
    if (load->written != nullptr && load->batch > 1 && !pool.statement.arrays)
        errx(1, "a batch of random puts has a varying number of keys, so it needs --arrays yes");

    write_uri(load->options);
    if (!is_kept)
        table_create(uri, load->values, load->reads ? load->records : 0);
    pool_prepare_pooler(&pool, run_options_number(load->options, "pgbouncer", 0));
}

static void check_table(const struct peer_load *load, uint64_t stored, const uint64_t *numbers,
                        size_t count)
{
    table_check(uri, load->values, stored, numbers, count);
}

static void drop_table(const struct peer_load *)
{
    table_drop(uri);
}

static struct pool *create_pool(struct peer_load *load)
{
    const struct pool_options options = describe_pool(load);
    return pool_create(load, &options);
}

int main(void)
{
    return generator_main(&(struct peer){.table_open = open_table,
                                         .table_check = check_table,
                                         .table_drop = drop_table,
                                         .pool_create = create_pool,
                                         .pool_destroy = pool_destroy,
                                         .pool_run = pool_run,
                                         .pool_drain = pool_drain});
}
