/* moving.c: see moving.h. A change is decided together with its first round; then repair and
 * further rounds take turns until nothing is left to move (kho.h). */
#include "client/cli/cluster/rebalance.h"

static void changed_cb(struct kho *client, int status, const struct kho_node_change_result *result,
                       void *arg)
{
    struct moving *moving = arg;
    (void)client;
    moving->status = status;
    moving->change = *result;
    moving->done = true;
}

int moving_change(struct moving *moving, const struct kho_node_change *wanted)
{
    moving->done = false;
    if (moving->stop)
        return KHO_ECANCELED;
    int rc = kho_node_change(moving->connection->client, wanted, moving->connection->deadline_ms,
                             changed_cb, moving);
    if (rc == 0) {
        connection_wait(moving->connection, &moving->done);
        rc = moving->status;
    }
    return rc;
}

static void moved_cb(struct kho *client, int status, const struct kho_repair_result *result,
                     int done, void *arg)
{
    struct moving *moving = arg;
    (void)client;
    moving->repair = *result;
    moving->progress.total = result->partitions;
    progress_draw(&moving->progress, result->records_copied, result->bytes_copied,
                  result->partitions_done);
    moving->done = done != 0;
    moving->status = status;
}

/* Brings the round under way to its end. What repair has to say of others (a node that is away and
 * isn't needed, an episode elsewhere) doesn't stop the change. */
static int move(struct moving *moving)
{
    if (moving->stop)
        return KHO_ECANCELED;
    moving->done = false;
    progress_init(&moving->progress, "move", 0);
    moving->progress.active &= !moving->quiet;
    const struct kho_repair_options options = {.struct_size = sizeof options,
                                               .bytes_per_second = moving->pace};
    int rc = kho_repair(moving->connection->client, &options, moved_cb, moving, &moving->call);
    if (rc != 0)
        return rc;
    connection_wait(moving->connection, &moving->done);
    moving->call = 0;
    progress_clear(&moving->progress);
    moving->copied += moving->repair.records_copied;
    moving->copied_bytes += moving->repair.bytes_copied;
    if (moving->repair.partitions_moving == 0)
        return 0;
    return moving->status != 0 ? moving->status : KHO_EMOVING;
}

static const struct kho_node_change next = {.struct_size = sizeof next, .verb = KHO_NODE_BALANCE};

/* Rounds until nothing is left. */
static int balance(struct moving *moving)
{
    int rc = 0;
    while (rc == 0 && moving->change.partitions > 0) {
        moving->rounds++;
        rc = move(moving);
        if (rc == 0)
            rc = moving_change(moving, &next);
        while (rc == KHO_EMOVING && (rc = move(moving)) == 0)
            rc = moving_change(moving, &next);
    }
    return rc;
}

int moving_run(struct moving *moving, const struct kho_node_change *wanted)
{
    int rc = moving_change(moving, wanted);
    bool found = rc == 0 && moving->change.unchanged != 0;
    uint64_t epoch = moving->change.epoch;
    while (rc == KHO_EMOVING && !wanted->plan && (rc = move(moving)) == 0)
        rc = moving_change(moving, wanted);
    /* What the node gave away in earlier rounds of a drain it gets back in one of its own. */
    if (rc == 0 && !wanted->plan && wanted->verb == KHO_NODE_UNDRAIN &&
        moving->change.partitions == 0)
        rc = moving_change(moving, &next);
    if (rc == 0 && !wanted->plan)
        rc = balance(moving);
    if (rc == 0 && wanted->verb == KHO_NODE_REPLACE && !wanted->plan) {
        const struct kho_node_change gone = {
            .struct_size = sizeof gone, .verb = KHO_NODE_REMOVE, .name = wanted->name};
        rc = moving_change(moving, &gone);
    }
    moving->unchanged = found && moving->change.epoch == epoch;
    return rc;
}
