/* walk.c: see walk.h. */
#include "client/tools/ops/erasure/walk.h"

#include <internal/api/erasure_list.h>
#include <internal/api/feed_cursor.h>
#include <internal/api/lane_list.h>
#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/lanes.h"
#include "client/tools/ops/cluster/topology.h"

enum { PAGE_RECORDS = 4096, WALK_LANE_BYTES = 256 << 20 };
/* Lanes are not worth their connections for so few pages, or for the changes of so short a time. */
enum { FEW_PAGES = 16, RECENT_MS = 3600 * 1000 };

static void visit(const struct walk *walk, const struct kho_result *record)
{
    if (walk->selects != NULL && !walk->selects(walk->selects_arg, record))
        return;
    if (walk->lane != NULL)
        lanes_lock(walk->lane->lanes);
    walk->visit(walk->arg, record);
    if (walk->lane != NULL)
        lanes_unlock(walk->lane->lanes);
}

static bool proceeds(const struct walk *walk)
{
    if (walk->lane != NULL)
        return lane_proceeds(walk->lane);
    return walk->proceed == NULL || walk->proceed(walk->proceed_arg);
}

static void results_cb(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct walk *walk = arg;
    int status = 0;
    for (size_t i = 0; i < count && status == 0; i++)
        if (results[i].status == 0)
            visit(walk, &results[i]);
        else if (results[i].status != KHO_ENOTFOUND)
            status = results[i].status;
    walk->records += count;
    waited_status_cb(client, status, &walk->waited);
}

static int await_page(struct walk *walk, struct connection *connection, int started)
{
    int status = connection_await(connection, started, &walk->waited);
    if (!proceeds(walk))
        status = KHO_ECANCELED;
    uv_update_time(&connection->loop); /* the callback may have taken long */
    return status;
}

static void page_cb(struct kho *client, int status, const struct kho_result *results, size_t count,
                    const struct kho_cursor *next, int done, void *arg)
{
    struct walk *walk = arg;
    if (status != 0) {
        waited_status_cb(client, status, &walk->waited);
        return;
    }
    walk->cursor = *next;
    walk->complete = done != 0;
    results_cb(client, results, count, walk);
}

int walk_list(struct walk *walk, struct connection *connection, const char *name)
{
    const struct kho_item *group = walk->group;
    int status = 0;
    while (status == 0 && !walk->complete &&
           (walk->records_max == 0 || walk->records < walk->records_max)) {
        if (group != NULL)
            status = kho_list_group(connection->client, name, group->key, group->key_len, NULL,
                                    &walk->cursor, PAGE_RECORDS,
                                    walk->as_eraser ? LIST_CONFINED : 0, 0, page_cb, walk, NULL);
        else
            status = kho_list(connection->client, name, &walk->cursor, PAGE_RECORDS,
                              walk->lane != NULL ? LIST_OWN_LANE : 0, 0, page_cb, walk, NULL);
        status = await_page(walk, connection, status);
        ops_progress(walk->observer,
                     &(struct ops_progress){.what = "ledger", .records = walk->records});
    }
    ops_progress(walk->observer, NULL);
    return status;
}

int walk_keys(struct walk walk, struct connection *connection, const char *name,
              const struct kho_item *items, size_t count)
{
    int status = 0;
    for (size_t at = 0; at < count && status == 0; at += PAGE_RECORDS) {
        status = kho_stat(connection->client, name, items + at, kho_min(count - at, PAGE_RECORDS),
                          0, results_cb, &walk, NULL);
        status = await_page(&walk, connection, status);
    }
    return status;
}

static void changes_cb(struct kho *client, int status, const struct kho_result *results,
                       size_t count, const struct kho_feed_cursor *cursor, int caught_up, void *arg)
{
    struct walk *walk = arg;
    for (size_t i = 0; i < count; i++)
        visit(walk, &results[i]);
    walk->complete = status == 0 && caught_up != 0;
    if (walk->complete)
        walk->until_ms = kho_feed_cursor_time_ms(cursor);
    waited_status_cb(client, status, &walk->waited);
}

int walk_changes(struct walk walk, struct connection *connection, const char *name,
                 const struct kho_feed_options *options, uint64_t *time_ms)
{
    struct kho_feed_cursor cursor;
    struct kho_feed *feed = NULL;
    int status = kho_feed_cursor_at(connection->client, name, *time_ms, &cursor);
    if (status == 0)
        status = kho_feed_open(connection->client, name, &cursor, options, &feed);

    for (bool retried = false; status == 0 && !walk.complete;) {
        status = kho_feed_next(connection->client, feed, 0, changes_cb, &walk, NULL);
        status = await_page(&walk, connection, status);
        retried = status == KHO_EDEADLINE && !retried; /* a page gets two attempts */
        status = retried ? 0 : status;
    }

    kho_feed_close(connection->client, feed);
    if (status == 0)
        *time_ms = walk.until_ms;
    return status;
}

/* --- Lanes ------------------------------------------------------------------------------------ */

struct divided_walk {
    struct walk walk; /* each lane continues a copy of it */
    struct connection *connection;
    char *name;
    const struct kho_feed_options *options; /* NULL for a listing */
    uint64_t time_ms;
    char *seeds;       /* a daemon can outlive the nodes with which it has started */
    uint64_t identity; /* of the cluster and the collection that the lanes must find */
};

static int lane_work(struct lane *lane, void *arg, struct ops_error *error)
{
    const struct divided_walk *all = arg;
    struct target target = lane_target(lane, &all->connection->target);
    struct connection *connection;
    struct walk walk = all->walk;
    uint64_t time_ms = all->time_ms;
    target.seeds = all->seeds;
    int status = connection_create(&target, &connection, error);
    if (status != 0)
        return status;

    walk.lane = lane;
    walk.observer = &lane->observer;

    /* The limit only served to find out whether lanes are needed. The supervisor has the count so
     * far, and adds those of the lanes to it. */
    walk.records = walk.records_max = 0;

    /* The lane's client has its own map, in which the name must mean the same collection. */
    if (kho_feed_identity(connection->client, all->name) != all->identity)
        connection_refresh(connection);
    if (kho_feed_identity(connection->client, all->name) != all->identity)
        status = KHO_ECOLLECTIONGONE;
    else if (all->options != NULL)
        status = walk_changes(walk, connection, all->name, all->options, &time_ms);
    else
        status = walk_list(&walk, connection, all->name);
    connection_close(connection);
    return status;
}

static bool supervise_cb(void *arg)
{
    const struct divided_walk *all = arg;
    uv_run(&all->connection->loop, UV_RUN_NOWAIT); /* this delivers an interrupt */
    return proceeds(&all->walk);
}

static int run_lanes(struct divided_walk all, struct connection *connection, const char *name)
{
    struct lanes lanes = {.count = lanes_choose(connection, WALK_LANE_BYTES),
                          .work = lane_work,
                          .proceed = supervise_cb,
                          .arg = &all,
                          .observer = all.walk.observer,
                          .progress = {.what = "ledger", .records = all.walk.records}};
    all.name = ops_format("%s", name); /* the original may be part of the map */
    all.connection = connection;
    all.seeds = topology_addresses(connection->client);
    all.identity = kho_feed_identity(connection->client, name);
    int status = lanes_run(&lanes, NULL);

    /* The connection's loop has run only at intervals, and new timers count from its time. */
    uv_update_time(&connection->loop);
    free(all.seeds);
    free(all.name);
    return status;
}

/* Returns the number of records that a walk reads without lanes. */
static uint64_t undivided_max(const struct connection *connection)
{
    if (lanes_choose(connection, WALK_LANE_BYTES) == 1)
        return UINT64_MAX;
    return connection->target.lanes != 0 ? PAGE_RECORDS : FEW_PAGES * PAGE_RECORDS;
}

int walk_list_in_lanes(struct walk walk, struct connection *connection, const char *name)
{
    KHO_ASSERT(walk.group == NULL && walk.records_max == 0);
    walk.records_max = undivided_max(connection);
    int status = walk_list(&walk, connection, name);
    if (status != 0 || walk.complete)
        return status;
    return run_lanes((struct divided_walk){.walk = walk}, connection, name);
}

int walk_changes_in_lanes(struct walk walk, struct connection *connection, const char *name,
                          const struct kho_feed_options *options, uint64_t time_ms)
{
    KHO_ASSERT(options != NULL);
    uint64_t few = time_ms + RECENT_MS < wall_clock_ms() ? undivided_max(connection) : UINT64_MAX;
    if (few == UINT64_MAX || collection_measure(connection, name).records <= few)
        return walk_changes(walk, connection, name, options, &time_ms);
    return run_lanes((struct divided_walk){.walk = walk, .options = options, .time_ms = time_ms},
                     connection, name);
}
