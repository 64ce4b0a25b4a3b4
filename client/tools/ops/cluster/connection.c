/* connection.c: see connection.h.
 *
 * A client may fail to close within the grace period, because it retains writes for an unreachable
 * replica or is still resolving a host name. The client and its loop then stay allocated. The next
 * connection_create() outside a lane frees them if they have finished closing by then. */
#include "client/tools/ops/cluster/connection.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include <internal/api/seeds.h>
#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <kho/observe.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/cluster/peers.h"

enum { CLOSE_GRACE_MS = 300, CLOSE_SILENT_MS = 20, CLOSE_LAGGING_MS = 2000, SLOW_MS = 2000 };

static struct connection *closing_connections; /* connections that did not close in time */
static pthread_mutex_t closing_mutex = PTHREAD_MUTEX_INITIALIZER; /* guards that list */
static struct connection_hooks program_hooks;

/* A lane may run on a thread of its own, which must not call back into the program. */
static bool is_lane(const struct target *target)
{
    return target->lane.count != 0;
}

void connection_set_hooks(struct connection_hooks hooks)
{
    program_hooks = hooks;
}

static void before_poll_cb(uv_prepare_t *handle)
{
    const struct connection *connection = handle->data;
    if (*connection->awaited)
        uv_stop(handle->loop);
}

/* Runs one iteration of the loop, and returns false if the loop has nothing left to wait for.
 *
 * Before version 1.45, libuv runs the timers that are already due, and then blocks in its poll. If
 * such a timer has set `*done`, nothing may ever wake the loop, so the poll must not block. */
static bool run_once(struct connection *connection, const bool *done)
{
    connection->awaited = done;
    uv_prepare_start(&connection->before_poll, before_poll_cb);
    bool active = uv_run(&connection->loop, UV_RUN_ONCE) != 0;
    uv_prepare_stop(&connection->before_poll);
    connection->awaited = NULL;
    return active;
}

void connection_wait(struct connection *connection, const bool *done)
{
    while (!*done) {
        bool active = run_once(connection, done);
        KHO_ASSERT(active || *done);
    }
}

int connection_await(struct connection *connection, int started, struct waited_status *waited)
{
    if (started != 0)
        return started;
    connection_wait(connection, &waited->done);
    waited->done = false;
    return waited->status;
}

void waited_status_cb(struct kho *client, int status, void *arg)
{
    struct waited_status *waited = arg;
    (void)client;
    waited->status = status;
    waited->done = true;
}

static void timer_cb(uv_timer_t *timer)
{
    struct connection *connection = timer->data;
    connection->timed_out = true;
}

static void timer_begin(struct connection *connection, uint32_t ms)
{
    connection->timed_out = false;
    uv_timer_start(&connection->timer, timer_cb, ms, 0);
}

static void interrupt_cb(uv_signal_t *handle, int number)
{
    struct connection *connection = handle->data;
    (void)number;
    uv_signal_stop(handle);
    connection->interrupted(connection->interrupted_arg);
}

void connection_on_interrupt(struct connection *connection, void (*cb)(void *arg), void *arg)
{
    if (connection->interrupted == NULL)
        uv_signal_init(&connection->loop, &connection->interrupt);
    connection->interrupted = cb;
    connection->interrupted_arg = arg;
    connection->interrupt.data = connection;
    uv_signal_start(&connection->interrupt, interrupt_cb, SIGINT);
}

void connection_off_interrupt(struct connection *connection)
{
    if (connection->interrupted != NULL)
        uv_signal_stop(&connection->interrupt);
}

void connection_sleep(struct connection *connection, uint32_t ms)
{
    /* Timers count from the loop's cached time, which stands still while the caller works. */
    uv_update_time(&connection->loop);
    timer_begin(connection, ms);
    connection_wait(connection, &connection->timed_out);
}

static void connection_free(struct connection *connection)
{
    uv_close((uv_handle_t *)&connection->timer, NULL);
    uv_close((uv_handle_t *)&connection->before_poll, NULL);
    if (connection->interrupted != NULL)
        uv_close((uv_handle_t *)&connection->interrupt, NULL);
    uv_run(&connection->loop, UV_RUN_DEFAULT);
    uv_loop_close(&connection->loop);
    free(connection->cluster);
    free(connection->local_dir);
    free(connection->etcd_password);
    free(connection);
}

/* Frees the connections that have finished closing in the meantime, for example after a slow name
 * lookup. Otherwise a long-running program would run out of file descriptors. */
static void free_closed_connections(void)
{
    pthread_mutex_lock(&closing_mutex);
    for (struct connection **at = &closing_connections, *connection; (connection = *at) != NULL;) {
        uv_run(&connection->loop, UV_RUN_NOWAIT);
        if (connection->closed) {
            *at = connection->next;
            connection_free(connection);
        } else {
            at = &connection->next;
        }
    }
    pthread_mutex_unlock(&closing_mutex);
}

static void closed_cb(struct kho *client, int status, void *arg)
{
    struct connection *connection = arg;
    (void)client;
    (void)status;
    connection->closed = true;
    connection->client = NULL;
}

/* Returns true if the closing client retains a write, and can reach every node. A replica then
 * probably just has a busy disk, and a little more time saves a repair. */
static bool awaits_busy_replica(const struct connection *connection)
{
    if (connection->closed || connection->node_silent ||
        kho_peer_errors(connection->client, NULL, 0) > 0)
        return false;

    size_t count = kho_counters(connection->client, NULL, 0);
    struct kho_counter *counters = abort_if_null(calloc(count + 1, sizeof *counters));
    bool retains = false;
    kho_counters(connection->client, counters, count);
    for (size_t i = 0; i < count; i++)
        retains |= strcmp(counters[i].name, "retained_bytes") == 0 && counters[i].value > 0;
    free(counters);
    return retains;
}

void connection_close(struct connection *connection)
{
    if (connection == NULL)
        return;

    if (connection->client != NULL && program_hooks.closing != NULL &&
        !is_lane(&connection->target))
        program_hooks.closing(connection);
    if (connection->client != NULL)
        kho_close(connection->client, closed_cb, connection);
    else
        connection->closed = true;

    /* Give lagging replicas time to store the writes that the client retains. The short wait is
     * repeated while a replica is merely busy, until CLOSE_LAGGING_MS have passed. With `lingers`,
     * it lasts until the client has closed. */
    uv_update_time(&connection->loop);
    uint64_t until_ms = uv_now(&connection->loop) + CLOSE_LAGGING_MS;
    const bool *done = connection->target.lingers ? &connection->closed : &connection->timed_out;
    do {
        timer_begin(connection, connection->node_silent ? CLOSE_SILENT_MS : CLOSE_GRACE_MS);
        while (!connection->closed && !*done)
            (void)run_once(connection, done);
    } while (uv_now(&connection->loop) < until_ms && awaits_busy_replica(connection));

    /* The client still uses its loop, so a later connection_create() frees both. */
    if (!connection->closed) {
        pthread_mutex_lock(&closing_mutex);
        connection->next = closing_connections;
        closing_connections = connection;
        pthread_mutex_unlock(&closing_mutex);
        return;
    }
    connection_free(connection);
}

static void describe_open_failure(const struct connection *connection, int status,
                                  struct ops_error *error)
{
    struct small_text time;
    struct peers peers =
        connection->client != NULL ? peers_get(connection->client) : (struct peers){.count = 0};

    const struct kho_peer_error *refusing = NULL;
    for (size_t i = 0; i < peers.count && refusing == NULL; i++)
        refusing = peers.errors[i].cause == status ? &peers.errors[i] : NULL;

    /* A denial names its own cause, so the peers are listed only if one has failed differently. */
    if (cause_is_release(status) && refusing != NULL) {
        ops_fail(error, status, "cannot use the node at %s: %s", refusing->address,
                 release_mismatch(refusing->series, &(struct mismatch_text){0}));
    } else if (kho_error_classify(status) == KHO_CLASS_DENIED) {
        bool other_causes = false;
        ops_fail(error, status, "cannot connect to %s: %s", connection->cluster,
                 kho_strerror(status));
        for (size_t i = 0; i < peers.count; i++)
            other_causes |= peers.errors[i].cause != status;
        if (other_causes)
            peers_explain(&peers, &peers, error);
    } else {
        ops_fail(error, status, "no node at %s returned the cluster map within %s%s",
                 connection->cluster, human_seconds(connection->deadline_ms / 1000.0, &time),
                 connection->local_dir != NULL
                     ? "; are they running ('kho local status', 'kho local up')?"
                 : status == -ECONNREFUSED ? "; are they running?"
                                           : "");
        peers_explain(&peers, &peers, error);
        if (peers.count == 0)
            ops_detail(error, "%s",
                       peers_describe_error(status == KHO_EDEADLINE ? -ETIMEDOUT : status));
    }
    free(peers.errors);
}

static void slow_cb(uv_timer_t *timer)
{
    program_hooks.slow(timer->data);
}

static int open_client(struct connection *connection, const struct kho_options *options)
{
    struct waited_status opened = {.done = false};
    int rc = kho_open(&connection->loop, options, waited_status_cb, &opened, &connection->client);
    if (rc != 0)
        return rc;

    kho_on_event(connection->client, connection->target.on_event, NULL);
    if (connection->target.is_brief)
        kho_stagger_seeds(connection->client);
    if (program_hooks.slow != NULL && connection->deadline_ms > SLOW_MS &&
        !is_lane(&connection->target))
        uv_timer_start(&connection->timer, slow_cb, SLOW_MS, 0);

    rc = connection_await(connection, rc, &opened);
    uv_timer_stop(&connection->timer);
    return rc;
}

int connection_create(const struct target *target, struct connection **ret_connection,
                      struct ops_error *error)
{
    struct kho_options *options;

    /* This runs the loops of other connections, and so their callbacks, which a lane must not
     * do. */
    if (!is_lane(target))
        free_closed_connections();
    int rc = target_options(target, &options, error);
    if (rc != 0)
        return rc;

    struct connection *connection = abort_if_null(calloc(1, sizeof *connection));
    rc = uv_loop_init(&connection->loop);
    if (rc != 0) {
        kho_options_destroy(options);
        free(connection);
        return ops_fail(error, rc, "cannot connect to %s: %s", target->seeds,
                        peers_describe_error(rc));
    }

    /* The connection may outlive these strings of the caller, so it keeps copies. */
    connection->target = *target;
    connection->target.seeds = connection->cluster = abort_if_null(strdup(target->seeds));
    if (target->local_dir != NULL)
        connection->target.local_dir = connection->local_dir =
            abort_if_null(strdup(target->local_dir));
    if (target->etcd.password != NULL)
        connection->target.etcd.password = connection->etcd_password =
            abort_if_null(strdup(target->etcd.password));
    connection->deadline_ms = target->deadline_ms;

    uv_timer_init(&connection->loop, &connection->timer);
    uv_prepare_init(&connection->loop, &connection->before_poll);
    uv_unref((uv_handle_t *)&connection->before_poll);
    connection->timer.data = connection->before_poll.data = connection;

    rc = open_client(connection, options);
    kho_options_destroy(options);
    if (rc != 0) {
        describe_open_failure(connection, rc, error);
        connection_close(connection);
        return rc;
    }

    connection->opened = true;
    *ret_connection = connection;
    return 0;
}

int connection_open_queue(const struct connection *connection, struct kho_queue **ret_queue)
{
    struct kho_cluster_info info;
    int rc = kho_cluster(connection->client, &info);
    return rc != 0 ? rc : target_open_queue(&connection->target, info.cluster, ret_queue);
}

static void refresh_once(struct connection *connection)
{
    struct waited_status waited = {.done = false};
    int rc =
        kho_map_refresh(connection->client, connection->deadline_ms, waited_status_cb, &waited);
    connection->refresh_error = connection_await(connection, rc, &waited);
}

static size_t etcd_member_count(const struct target *target)
{
    size_t count = 1;
    for (const char *at = target->etcd.endpoints; at != NULL && *at != '\0'; at++)
        count += *at == ',';
    return count;
}

void connection_refresh(struct connection *connection)
{
    size_t members = etcd_member_count(&connection->target);
    uint64_t until_ms = clock_ms() + connection->deadline_ms;

    /* Timers count from the loop's cached time, which stands still while the caller works. */
    uv_update_time(&connection->loop);

    /* A silent member of etcd ends an attempt, and the client then moves to the next one. It waits
     * for a slow handshake only after a first timeout, so the members get a second turn while the
     * deadline allows it. */
    for (size_t attempt = 1; attempt <= 2 * members; attempt++) {
        refresh_once(connection);
        if (connection->refresh_error != KHO_EETCDUNREACHABLE)
            return;
        if (attempt >= members && clock_ms() >= until_ms)
            return;
    }
}

int connection_final_status(const struct connection *connection, int status)
{
    bool depends_on_map = status == -ENOENT || status == -EEXIST || status == -EBUSY ||
                          status == -EINVAL || status == -EALREADY || status == KHO_ENOCOLLECTION ||
                          status == KHO_ECOLLECTIONEXISTS || status == KHO_ENOTAUTHORITY;
    return depends_on_map && connection->refresh_error != 0 ? connection->refresh_error : status;
}

const struct kho_collection_info *connection_collection(const struct connection *connection,
                                                        const char *name)
{
    struct kho_cluster_info info;
    size_t count = kho_cluster(connection->client, &info) == 0 ? info.collection_count : 0;
    for (size_t i = 0; i < count; i++)
        if (strcmp(info.collections[i].name, name) == 0)
            return &info.collections[i];
    return NULL;
}

bool connection_has_collection(const struct connection *connection, const char *collection)
{
    return connection_collection(connection, collection) != NULL;
}

void connection_refresh_if_missing(struct connection *connection, const char *collection)
{
    if (!connection_has_collection(connection, collection))
        connection_refresh(connection);
}

bool connection_has_objects(struct connection *connection, const char *collection)
{
    connection_refresh_if_missing(connection, collection);
    const struct kho_collection_info *info = connection_collection(connection, collection);
    return info != NULL && info->objects;
}

uint32_t connection_collection_id(struct connection *connection, const char *name)
{
    connection_refresh_if_missing(connection, name);
    const struct kho_collection_info *found = connection_collection(connection, name);
    return found != NULL ? found->id : 0;
}

int connection_create_collection(struct connection *connection, const char *collection)
{
    const struct kho_collection_info settings = {.name = collection,
                                                 .separator = -1,
                                                 .unaudited =
                                                     strcmp(collection, HEALTH_COLLECTION) == 0 ||
                                                     strcmp(collection, MIRROR_COLLECTION) == 0};
    struct waited_status waited = {.done = false};
    int rc = kho_collection_create(connection->client, &settings, connection->deadline_ms,
                                   waited_status_cb, &waited);
    rc = connection_await(connection, rc, &waited);
    return rc == KHO_ECOLLECTIONEXISTS ? 0 : rc;
}

struct stat_query {
    const char *node;
    enum wire_stat stat;
    uint64_t value;
    struct waited_status waited;
};

static void stat_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                    size_t count, void *arg)
{
    struct stat_query *query = arg;
    for (size_t i = 0; status == 0 && i < count; i++)
        if (strcmp(nodes[i].name, query->node) == 0)
            query->value = node_stat(&nodes[i], query->stat);
    waited_status_cb(client, status, &query->waited);
}

uint64_t connection_node_stat(struct connection *connection, const char *node, enum wire_stat stat,
                              uint32_t deadline_ms)
{
    struct stat_query query = {.node = node, .stat = stat};
    int rc = kho_status(connection->client, deadline_ms, stat_cb, &query);
    (void)connection_await(connection, rc, &query.waited);
    return query.value;
}

uint64_t connection_time_ms(struct connection *connection)
{
    enum { TIMEOUT_MS = 2000, POLL_MS = 20 };
    uint64_t time_ms = 0;
    /* The query goes to all nodes, and each response carries its node's time. */
    (void)connection_node_stat(connection, "", STAT_uptime_ms, TIMEOUT_MS);

    /* A service may not query the status. A refresh also reaches all nodes, but ends as soon as the
     * map authority has confirmed the map, so the loop waits for the time instead. */
    if (kho_cluster_time(connection->client, &time_ms) != 0)
        (void)kho_map_refresh(connection->client, TIMEOUT_MS, NULL, NULL);

    for (unsigned waited_ms = 0;
         kho_cluster_time(connection->client, &time_ms) != 0 && waited_ms < TIMEOUT_MS;
         waited_ms += POLL_MS)
        connection_sleep(connection, POLL_MS);
    return time_ms;
}

uint64_t connection_date_ms(struct connection *connection)
{
    uint64_t date_ms;
    (void)connection_time_ms(connection);
    return kho_cluster_date(connection->client, &date_ms) == 0 ? date_ms : 0;
}
