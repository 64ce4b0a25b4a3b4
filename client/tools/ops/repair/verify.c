/* verify.c: see verify.h. */
#include "client/tools/ops/repair/verify.h"

#include <stdlib.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/lanes.h"

enum { LANE_BYTES = 128 << 20, POLL_MS = 20 };

struct verify_lane {
    struct lane *lane;
    struct waited_status waited;
};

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
    int rc = kho_verify(run->connection->client, collection, run->connection->deadline_ms,
                        estimate_cb, run);
    (void)connection_await(run->connection, rc, &run->waited);
}

static void add_check(struct kho_verify_deep_result *sum, const struct kho_replica_check *one)
{
    struct kho_replica_check *checks = (struct kho_replica_check *)sum->checks;
    for (size_t i = 0; i < sum->check_count; i++) {
        struct kho_replica_check *check = &checks[i];
        if (strcmp(check->node, one->node) != 0 || strcmp(check->collection, one->collection) != 0)
            continue;

        check->status = check->status != 0 ? check->status : one->status;
        check->records += one->records;
        check->bytes += one->bytes;
        check->records_damaged += one->records_damaged;
        check->records_mismatched += one->records_mismatched;
        return;
    }

    *ARRAY_PUSH(checks, sum->check_count) = *one;
    sum->checks = checks;
}

static void add_result(struct kho_verify_deep_result *sum, const struct kho_verify_deep_result *one)
{
    struct kho_value_conflict *conflicts = (struct kho_value_conflict *)sum->conflicts;
    sum->records += one->records;
    sum->bytes += one->bytes;
    sum->conflicts_found += one->conflicts_found;
    for (size_t i = 0; i < one->check_count; i++)
        add_check(sum, &one->checks[i]);
    for (size_t i = 0; i < one->conflict_count && sum->conflict_count < KHO_VALUE_CONFLICTS_MAX;
         i++)
        *ARRAY_PUSH(conflicts, sum->conflict_count) = one->conflicts[i];
    sum->conflicts = conflicts;
}

static void deep_cb(struct kho *client, int status, const struct kho_verify_deep_result *result,
                    int done, void *arg)
{
    struct verify_lane *own = arg;
    struct verify_run *run = own->lane->lanes->arg;
    const struct ops_progress progress = {
        .records = result->records, .bytes = result->bytes, .done = result->records};
    ops_progress(&own->lane->observer, &progress);
    if (!done)
        return;

    waited_status_cb(client, status, &own->waited);
    lanes_lock(own->lane->lanes);
    add_result(&run->found, result);
    lanes_unlock(own->lane->lanes);
}

static int lane_work(struct lane *lane, void *arg, struct ops_error *error)
{
    const struct verify_run *run = arg;
    struct kho_verify_deep_options options = *run->options;
    struct verify_lane own = {.lane = lane};
    struct connection *connection;
    kho_call_id call;

    int rc = lane_connect(lane, run->connection, &connection, error);
    if (rc != 0)
        return rc;

    if (options.collection != NULL)
        connection_refresh_if_missing(connection, options.collection);
    options.bytes_per_second = lanes_share_rate(lane->lanes, options.bytes_per_second);
    rc = kho_verify_deep(connection->client, &options, deep_cb, &own, &call);

    /* A cancelled call still runs its callback, which uses `own`, so the loop waits for that
     * too. */
    while (rc == 0 && !own.waited.done) {
        if (!lane_proceeds(lane))
            kho_cancel(connection->client, call);
        connection_sleep(connection, POLL_MS);
    }

    lane_disconnect(lane, connection);
    return rc != 0 ? rc : own.waited.status;
}

static bool proceed_cb(void *arg)
{
    struct verify_run *run = arg;
    uv_run(&run->connection->loop, UV_RUN_NOWAIT); /* this delivers an interrupt */
    return !run->cancelled;
}

int verify_run_deep(struct verify_run *run, const struct kho_verify_deep_options *options)
{
    struct lanes lanes = {.count = lanes_choose(run->connection, LANE_BYTES),
                          .work = lane_work,
                          .proceed = proceed_cb,
                          .arg = run,
                          .observer = run->observer,
                          .progress = {.what = "verify", .total = run->records_expected}};
    run->options = options;
    return lanes_run(&lanes, NULL);
}

void verify_run_cancel(void *run)
{
    ((struct verify_run *)run)->cancelled = true;
}

void verify_run_fini(struct verify_run *run)
{
    free((void *)run->found.checks);
    free((void *)run->found.conflicts);
}
