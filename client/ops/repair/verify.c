/* verify.c: see verify.h. */
#include "client/ops/repair/verify.h"

#include <stdlib.h>

#include "client/ops/base/memory.h"

static int await(struct verify_run *run, int started)
{
    int rc = connection_await(run->connection, started, &run->waited);
    ops_progress(run->observer, NULL);
    return rc;
}

static void estimate_cb(struct kho *client, int status, const struct kho_verify_result *results,
                        size_t count, void *arg)
{
    struct verify_run *run = arg;
    waited_status_cb(client, status, &run->waited);
    for (size_t i = 0; status == 0 && i < count; i++)
        run->records_expected += results[i].copies;
}

void verify_run_estimate(struct verify_run *run, const char *collection)
{
    await(run, kho_verify(run->connection->client, collection, run->connection->deadline_ms,
                          estimate_cb, run));
}

static void deep_cb(struct kho *client, int status, const struct kho_verify_deep_result *result,
                    int done, void *arg)
{
    struct verify_run *run = arg;
    if (!done) {
        ops_progress(run->observer, &(struct ops_progress){.what = "verify",
                                                           .records = result->records,
                                                           .bytes = result->bytes,
                                                           .done = result->records,
                                                           .total = run->records_expected});
        return;
    }
    waited_status_cb(client, status, &run->waited);
    run->found = *result;
    run->found.conflicts =
        ops_copy(result->conflicts, result->conflict_count * sizeof *result->conflicts);
    run->found.checks = ops_copy(result->checks, result->check_count * sizeof *result->checks);
}

int verify_run_deep(struct verify_run *run, const struct kho_verify_deep_options *options)
{
    return await(run, kho_verify_deep(run->connection->client, options, deep_cb, run, &run->call));
}

void verify_run_cancel(void *run)
{
    const struct verify_run *running = run;
    kho_cancel(running->connection->client, running->call);
}

void verify_run_fini(struct verify_run *run)
{
    free((void *)run->found.checks);
    free((void *)run->found.conflicts);
}
