/* expiry_lanes.c: see expiry_lanes.h. A timer on the owner's loop adds up the lanes' results.
 *
 * Failure: a lane that cannot connect fails the pass, but the others finish their work. An
 * interrupted pass continues at the position of the slowest lane, with any number of lanes. */
#include "client/tools/ops/repair/expiry_lanes.h"

#include <errno.h>

#include <internal/base/base.h>

#include "client/tools/ops/cluster/topology.h"

enum { POLL_MS = 50 };

/* --- A lane ----------------------------------------------------------------------------------- */

/* Publishes a lane's progress, and passes it the current rate. */
static void lane_report(struct expiry *expiry)
{
    const struct lane *lane = expiry->owner;
    struct expiry_lanes *all = lane->lanes->arg;
    struct expiry_lane *own = &all->each[lane->index];
    lanes_lock(lane->lanes);
    own->result = expiry->result;
    own->position = expiry->position;
    own->finished = expiry->idle && expiry->result.status != KHO_ECANCELED;
    expiry->bytes_per_second = all->lane_rate;
    lanes_unlock(lane->lanes);
}

static int lane_work(struct lane *lane, void *arg, struct ops_error *error)
{
    struct expiry_lanes *all = arg;
    struct expiry_lane *own = &all->each[lane->index];
    struct expiry expiry = {.only = all->sum.only,
                            .retries = all->sum.retries,
                            .dry_run = all->sum.dry_run,
                            .assumed = all->sum.assumed,
                            .repeats = all->sum.repeats,
                            .report = lane_report,
                            .owner = lane,
                            .position = own->position,
                            .schedules = own->schedules};

    struct target target = lane_target(lane, &all->sum.connection->target);
    struct connection *connection;
    target.seeds = all->seeds; /* a daemon can outlive the nodes with which it has started */
    expiry.result.status = connection_create(&target, &connection, error);
    lane_report(&expiry);

    /* The error is already in the lane's result. Returning it would stop the other lanes. */
    if (expiry.result.status != 0)
        return 0;

    connection_refresh(connection);
    expiry_init(&expiry, connection);
    expiry_start(&expiry, all->sum.time_ms);
    while (!expiry.idle && lane_proceeds(lane))
        connection_sleep(connection, POLL_MS);

    expiry_fini(&expiry);
    own->schedules = expiry.schedules;
    connection_close(connection);
    return 0;
}

/* --- The sum ---------------------------------------------------------------------------------- */

static void result_add(struct expiry_result *sum, const struct expiry_result *one)
{
    if (sum->status == 0 || one->status == KHO_ECANCELED) {
        sum->status = one->status;
        memcpy(sum->collection, one->collection, sizeof sum->collection);
    }
    sum->collections = (uint32_t)kho_max(sum->collections, one->collections);
    sum->records += one->records;
    sum->bytes += one->bytes;
    sum->expired += one->expired;
    sum->deleted += one->deleted;
    sum->changed += one->changed;
    sum->failed += one->failed;
    sum->seconds = one->seconds > sum->seconds ? one->seconds : sum->seconds;
}

static bool position_precedes(struct expiry_position a, struct expiry_position b)
{
    return a.collection != b.collection ? a.collection < b.collection : a.part < b.part;
}

static void on_poll(uv_timer_t *timer)
{
    struct expiry_lanes *all = KHO_CONTAINER_OF(timer, struct expiry_lanes, sum.timer);
    struct expiry *sum = &all->sum;
    const struct expiry_lane *slowest = NULL;
    sum->idle = lanes_poll(&all->lanes, false);
    sum->result = (struct expiry_result){.status = 0};

    /* The pass has come only as far as its slowest lane, so a pass that resumes there skips
     * nothing. */
    lanes_lock(&all->lanes);
    all->lane_rate = lanes_share_rate(&all->lanes, sum->bytes_per_second);
    for (const struct expiry_lane *one = all->each; one < all->each + all->lanes.count; one++) {
        result_add(&sum->result, &one->result);
        if (!one->finished &&
            (slowest == NULL || position_precedes(one->position, slowest->position)))
            slowest = one;
    }
    sum->position = slowest != NULL ? slowest->position : (struct expiry_position){0};
    lanes_unlock(&all->lanes);

    if (sum->idle) {
        int status = lanes_finish(&all->lanes);
        sum->result.status = status != 0 ? status : sum->result.status;
        all->running = false;
        free(all->seeds);
        uv_timer_stop(timer);
    }

    sum->report(sum);
}

/* --- Interface -------------------------------------------------------------------------------- */

static void forget_schedules(struct expiry_lanes *all)
{
    expiry_schedules_fini(&all->sum.schedules);
    for (unsigned i = 0; i < all->lanes.count; i++)
        expiry_schedules_fini(&all->each[i].schedules);
}

int expiry_lanes_start(struct expiry_lanes *all)
{
    struct expiry *sum = &all->sum;
    unsigned count = expiry_has_work(sum) ? lanes_choose(sum->connection, LANE_SCAN_BYTES) : 0;
    KHO_ASSERT(sum->idle);
    if (count != all->lanes.count)
        forget_schedules(all); /* a schedule covers only the partitions of its lane */
    all->lanes = (struct lanes){.count = count, .work = lane_work, .arg = all};

    int status = count > 0 ? kho_cluster_time(sum->connection->client, &sum->time_ms) : -ENOENT;
    if (status != 0)
        return status;

    /* A single lane needs no thread, and runs on the caller's loop. */
    if (count == 1) {
        expiry_start(sum, sum->time_ms);
        return 0;
    }

    for (struct expiry_lane *one = all->each; one < all->each + count; one++)
        *one = (struct expiry_lane){.schedules = one->schedules, .position = sum->position};
    all->seeds = topology_addresses(sum->connection->client);
    all->lane_rate = lanes_share_rate(&all->lanes, sum->bytes_per_second);
    all->running = true;
    sum->idle = false;

    lanes_start(&all->lanes, NULL);
    return uv_timer_start(&sum->timer, on_poll, POLL_MS, POLL_MS);
}

void expiry_lanes_cancel(struct expiry_lanes *all)
{
    if (all->running)
        lanes_stop(&all->lanes);
    else
        expiry_cancel(&all->sum);
}

void expiry_lanes_fini(struct expiry_lanes *all)
{
    expiry_lanes_cancel(all);
    connection_wait(all->sum.connection, &all->sum.idle);
    expiry_fini(&all->sum);
    forget_schedules(all);
}

int expiry_lanes_run(struct expiry_lanes *all, struct connection *connection)
{
    struct expiry *sum = &all->sum;
    if (sum->only != NULL && !connection_has_collection(connection, sum->only))
        return KHO_ENOCOLLECTION;

    expiry_init(sum, connection);
    /* If this fails, the pass merely stores no schedules. */
    if (!sum->dry_run && expiry_has_work(sum) &&
        !connection_has_collection(connection, HEALTH_COLLECTION))
        (void)connection_create_collection(connection, HEALTH_COLLECTION);

    /* expiry_lanes_start() needs the nodes' time from recent responses. */
    (void)connection_time_ms(connection);
    int rc = expiry_lanes_start(all);
    connection_wait(connection, &sum->idle);
    expiry_lanes_fini(all);
    return rc;
}
