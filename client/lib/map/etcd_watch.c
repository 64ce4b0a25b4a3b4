/* etcd_watch.c: owns the client's watch on etcd (etcd_watch.h).
 *
 * Shortly after the client gets a map in which etcd is the authority, a GET fetches etcd's map and
 * revision, and a WATCH continues from the next revision. A newer map is pushed to all nodes after
 * a random delay of up to ETCD_WATCH_PUSH_NS, so that usually only one of many watching clients has
 * to do it. A node that already has the map stores nothing. The client installs the map when a
 * majority of the nodes has it. Until then, the nodes would refuse requests under the new epoch,
 * but they still serve the old one.
 *
 * A map that this client committed is current here before a majority has it, and etcd reports
 * nothing new about it. client->undistributed_epoch marks such a map, and it is pushed in the same
 * way until a majority has it. A map that some node holds reaches the others through relay.c.
 *
 * A watch that ends is restarted from the next unseen revision, after a pause that grows to
 * ETCD_WATCH_PAUSE_MAX. After any failure, including a compacted revision (KHO_ESTALE), it starts
 * with a GET again. It can therefore miss only maps that have since been replaced. A push that does
 * not reach a majority is repeated. A map is ignored if it is not newer, cannot be decoded or is
 * not properly signed (R10). It is also ignored if it comes from another etcd than the current map
 * names, because it is then not committed.
 *
 * The first GET is delayed, so that a short-lived client, such as a CLI command, usually starts no
 * watch. */
#include "client/lib/map/etcd_watch.h"

#include <internal/base/quantities.h>

#include "client/lib/map/map_update.h"

#define ETCD_WATCH_FIRST_NS   (1000 * MS_NS)
#define ETCD_WATCH_CHECK_NS   (1000 * MS_NS)
#define ETCD_WATCH_PAUSE_NS   (100 * MS_NS)
#define ETCD_WATCH_PAUSE_MAX  (5000 * MS_NS)
#define ETCD_WATCH_PUSH_NS    (500 * MS_NS)
#define ETCD_WATCH_REQUEST_NS (3000 * MS_NS)

struct etcd_watch {
    struct etcd_op *op;     /* the op in flight, or NULL */
    uint64_t next_revision; /* the first unseen revision; 0 if a GET must come first */
    uint64_t next_op_ns;    /* when to submit the next op */
    uint64_t pause_ns;
    uint8_t *bytes;   /* the map to push, or NULL */
    struct map map;   /* the decoded view of `bytes` */
    uint64_t push_ns; /* when to push the map, or CLIENT_NEVER */
    struct map_push push;
};

struct etcd_watch *etcd_watch_create(struct client *client, struct kho_now now)
{
    struct etcd_watch *watch = (struct etcd_watch *)client_allocate_zeroed(client, sizeof *watch);
    if (watch == NULL)
        return NULL;
    watch->next_op_ns = now.mono_ns + ETCD_WATCH_FIRST_NS;
    watch->push_ns = CLIENT_NEVER;
    watch->pause_ns = ETCD_WATCH_PAUSE_NS;
    return watch;
}

void etcd_watch_destroy(struct client *client)
{
    struct etcd_watch *watch = client->etcd_watch;
    client->etcd_watch = NULL;
    if (watch == NULL)
        return;
    etcd_op_drop(watch->op);
    map_push_stop(client, &watch->push);
    client_release(client, watch->bytes);
    client_release(client, watch);
}

/* Returns true if this client still has to push the current map to a majority of the nodes. This
 * can be true even if the map names a node as the authority: etcd has committed the map that passes
 * the authority to that node, and the node may not have it yet. */
static bool etcd_watch_must_distribute(const struct client *client)
{
    return client_has_map(client) && client->undistributed_epoch == client->map.epoch;
}

uint64_t etcd_watch_deadline(const struct client *client)
{
    const struct etcd_watch *watch = client->etcd_watch;
    if (watch == NULL)
        return CLIENT_NEVER;
    if (watch->bytes == NULL && etcd_watch_must_distribute(client))
        return 0;
    return kho_min(watch->op == NULL ? watch->next_op_ns : CLIENT_NEVER, watch->push_ns);
}

/* --- Pushing ---------------------------------------------------------------------------------- */

static void etcd_watch_clear_map(struct client *client, struct etcd_watch *watch)
{
    map_push_stop(client, &watch->push);
    client_release(client, watch->bytes);
    watch->bytes = NULL;
    watch->push_ns = CLIENT_NEVER;
}

/* Returns true if the saved map still has to be pushed. */
static bool etcd_watch_push_needed(const struct client *client, const struct etcd_watch *watch)
{
    return watch->map.epoch > client->map.epoch ||
           (watch->map.epoch == client->map.epoch && etcd_watch_must_distribute(client));
}

/* Runs after each node's response. Installs the map once a majority has it. After the last
 * response, it schedules another push if that is needed. */
static void etcd_watch_pushed(struct client *client, struct map_push *push, struct kho_now now)
{
    struct etcd_watch *watch = push->owner;
    bool majority = 2 * push->holders > push->target_count;
    if (majority && watch->map.epoch == client->undistributed_epoch)
        client->undistributed_epoch = 0;
    if (majority && watch->map.epoch > client->map.epoch)
        (void)routing_map_install(client, watch->bytes, watch->map.length, now);
    if (client->etcd_watch != watch || push->nodes == NULL || push->waiting > 0)
        return;
    if (!etcd_watch_push_needed(client, watch))
        etcd_watch_clear_map(client, watch);
    else
        watch->push_ns = now.mono_ns + ETCD_WATCH_REQUEST_NS;
}

static void etcd_watch_push(struct client *client, struct etcd_watch *watch, struct kho_now now)
{
    if (!etcd_watch_push_needed(client, watch)) {
        etcd_watch_clear_map(client, watch); /* a majority has the map, or a newer map is current */
        return;
    }
    watch->push_ns = CLIENT_NEVER;
    watch->push.deadline_ns = now.mono_ns + ETCD_WATCH_REQUEST_NS;
    watch->push.callback = etcd_watch_pushed;
    watch->push.owner = watch;
    if (map_push_start(client, &watch->push, &watch->map, now) != 0)
        watch->push_ns = now.mono_ns + ETCD_WATCH_PUSH_NS;
}

/* --- Reports from etcd ------------------------------------------------------------------------ */

/* Saves a copy of the map and schedules its push. */
static void etcd_watch_save_map(struct client *client, struct etcd_watch *watch, const uint8_t *map,
                                size_t len, struct kho_now now)
{
    uint8_t *bytes = client_allocate(client, len);
    if (bytes == NULL)
        /* Out of memory; the map is left to the next event from etcd, or to another client. */
        return;
    memcpy(bytes, map, len);
    etcd_watch_clear_map(client, watch);
    watch->bytes = bytes;
    int rc = map_decode(bytes, len, &watch->map);
    KHO_ASSERT(rc == 0);
    watch->push_ns = now.mono_ns + kho_random_next(&client->random) % ETCD_WATCH_PUSH_NS;
}

/* Schedules the push of the report's map, if it has one that is committed, valid and new. */
static void etcd_watch_handle_map(struct client *client, struct etcd_watch *watch,
                                  const struct etcd_op_report *report, struct kho_now now)
{
    bool has_value = report->revision != 0;
    bool from_authority = report->etcd_id == client->map.etcd_id && map_in_etcd(&client->map);
    if (!has_value || !from_authority)
        return;

    struct map map;
    if (map_decode(report->value, report->len, &map) != 0 ||
        !kho_id_equal(&map.cluster, &client->map.cluster))
        return;

    bool is_newest =
        map.epoch > client->map.epoch && (watch->bytes == NULL || map.epoch > watch->map.epoch);
    if (!is_newest)
        return;

    int status = routing_map_verify(client, &map);
    if (status != 0)
        client->observed.etcd_error = status;
    else
        etcd_watch_save_map(client, watch, report->value, report->len, now);
}

static void etcd_watch_pause(struct etcd_watch *watch, struct kho_now now)
{
    watch->next_op_ns = now.mono_ns + watch->pause_ns;
    watch->pause_ns = kho_min(2 * watch->pause_ns, ETCD_WATCH_PAUSE_MAX);
}

static void etcd_watch_reported(struct client *client, struct etcd_op *op,
                                const struct etcd_op_report *report, struct kho_now now)
{
    struct etcd_watch *watch = op->owner;
    if (report->last)
        watch->op = NULL;
    /* A GET follows every failed WATCH, so the GETs alone show whether etcd is usable. */
    if (op->kind == ETCD_OP_GET)
        client->observed.etcd_error = report->cause != 0 ? report->cause : report->status;

    /* The next WATCH continues after the last revision seen. After a failure, that revision may
     * have been compacted, so a GET comes first. */
    if (report->status == 0 && op->kind == ETCD_OP_GET) {
        watch->next_revision = report->store_revision + 1;
        watch->next_op_ns = now.mono_ns;
    } else if (report->status == 0 && report->revision != 0) {
        watch->next_revision = kho_max(watch->next_revision, report->revision + 1);
        watch->pause_ns = ETCD_WATCH_PAUSE_NS;
    } else if (report->last) {
        if (report->status != 0)
            watch->next_revision = 0;
        etcd_watch_pause(watch, now);
    }

    if (report->status == 0)
        etcd_watch_handle_map(client, watch, report, now);
}

void etcd_watch_tick(struct client *client, struct kho_now now)
{
    struct etcd_watch *watch = client->etcd_watch;
    if (watch == NULL)
        return;

    if (watch->bytes == NULL && etcd_watch_must_distribute(client)) {
        etcd_watch_save_map(client, watch, client->map.bytes, client->map.length, now);
        if (watch->bytes == NULL)
            /* Out of memory for a copy of the map. The next repair or map update distributes it. */
            client->undistributed_epoch = 0;
    }

    if (now.mono_ns >= watch->push_ns)
        etcd_watch_push(client, watch, now);

    /* If no op can be submitted now, the next tick after this interval checks again. */
    if (watch->op != NULL || now.mono_ns < watch->next_op_ns)
        return;
    watch->next_op_ns = now.mono_ns + ETCD_WATCH_CHECK_NS;
    if (!client_has_map(client) || !map_in_etcd(&client->map))
        return;
    watch->op = etcd_op_submit(client, watch->next_revision == 0 ? ETCD_OP_GET : ETCD_OP_WATCH,
                               watch->next_revision, NULL, 0, etcd_watch_reported, watch);
}
