/* watch.c: owns the client's watch on etcd (watch.h).
 *
 * Happy path: a moment after a map is in force in which etcd decides, GET brings what etcd holds
 * and the store's revision; WATCH goes on from the revision after it. A map that is newer than ours
 * waits for a random part of PUSH_NS, so that of many watching clients one is mostly enough, and is
 * pushed to all nodes: one that has it says so and stores nothing. It is put in force here when a
 * majority has it: before that, requests under its epoch would be refused, while those under ours
 * are answered.
 *
 * A map may be in force here before a majority has it, and etcd says nothing new of it. It is
 * *owed* where it was decided here, until a majority has it. Then it is pushed in the same way. A
 * map that some node holds reaches the others through relay.c.
 *
 * How it fails: a watch that ended is begun again from the revision after the last one seen, after
 * a pause that grows to PAUSE_MAX; where that is compacted away (KHO_ESTALE), and after any other
 * failure, GET comes first again. So nothing is missed but what was replaced meanwhile, and nobody
 * needs that. A push that reached no majority is made again. A map that isn't newer, or doesn't
 * decode, is passed over, as is one of another etcd than the map in force names: what that one says
 * was not decided.
 *
 * The first one waits, so that a short-lived client, such as a command, mostly has none. */
#include "client/map/etcd_watch.h"

#include "client/map/map_update.h"

#define WATCH_FIRST_NS  (1000 * CLIENT_MS_NS)
#define WATCH_LOOK_NS   (1000 * CLIENT_MS_NS)
#define WATCH_PAUSE_NS  (100 * CLIENT_MS_NS)
#define WATCH_PAUSE_MAX (5000 * CLIENT_MS_NS)
#define WATCH_PUSH_NS   (500 * CLIENT_MS_NS)
#define WATCH_ASK_NS    (3000 * CLIENT_MS_NS)

struct watch {
    struct provider_op *op; /* NULL: none is under way */
    uint64_t next;          /* the first revision that wasn't seen; 0: GET comes first */
    uint64_t at_ns;         /* when to ask */
    uint64_t pause_ns;
    uint8_t *bytes;   /* of the map that is to be pushed; NULL: none */
    struct map map;   /* the same, decoded */
    uint64_t push_ns; /* when to push it; CLIENT_NEVER: not now */
    struct push push;
};

struct watch *watch_create(struct client *client, struct kho_now now)
{
    struct watch *watch = (struct watch *)client_allocate_zeroed(client, sizeof *watch);
    if (watch == NULL)
        return NULL;
    watch->at_ns = now.mono_ns + WATCH_FIRST_NS;
    watch->push_ns = CLIENT_NEVER;
    watch->pause_ns = WATCH_PAUSE_NS;
    return watch;
}

void watch_destroy(struct client *client)
{
    struct watch *watch = client->watch;
    client->watch = NULL;
    if (watch == NULL)
        return;
    provider_drop(watch->op);
    push_stop(client, &watch->push);
    client_release(client, watch->bytes);
    client_release(client, watch);
}

/* Is the map in force owed to the nodes? One that gives the office back to a node is, too: etcd
 * decided it, and that node may not know it. */
static bool watch_owes(const struct client *client)
{
    return client_has_map(client) && client->owed_epoch == client->map.epoch;
}

uint64_t watch_deadline(const struct client *client)
{
    const struct watch *watch = client->watch;
    if (watch == NULL)
        return CLIENT_NEVER;
    if (watch->bytes == NULL && watch_owes(client))
        return 0;
    return kho_min(watch->op == NULL ? watch->at_ns : CLIENT_NEVER, watch->push_ns);
}

/* --- Pushing ---------------------------------------------------------------------------------- */

static void watch_forget(struct client *client, struct watch *watch)
{
    push_stop(client, &watch->push);
    client_release(client, watch->bytes);
    watch->bytes = NULL;
    watch->push_ns = CLIENT_NEVER;
}

/* Is what it keeps still to be pushed? */
static bool watch_wanted(const struct client *client, const struct watch *watch)
{
    return watch->map.epoch > client->map.epoch ||
           (watch->map.epoch == client->map.epoch && watch_owes(client));
}

/* All have answered, or can't: in force by now, or to be pushed again. */
static void watch_pushed(struct client *client, struct push *push, struct kho_now now)
{
    struct watch *watch = push->owner;
    bool majority = 2 * push->held > push->told_count;
    if (majority && watch->map.epoch == client->owed_epoch)
        client->owed_epoch = 0;
    if (majority && watch->map.epoch > client->map.epoch)
        (void)route_map_install(client, watch->bytes, watch->map.length, now);
    if (client->watch != watch || push->nodes == NULL || push->waiting > 0)
        return;
    if (!watch_wanted(client, watch))
        watch_forget(client, watch);
    else
        watch->push_ns = now.mono_ns + WATCH_ASK_NS;
}

static void watch_push(struct client *client, struct watch *watch, struct kho_now now)
{
    if (!watch_wanted(client, watch)) {
        watch_forget(client, watch); /* a majority has it, or a newer one came */
        return;
    }
    watch->push_ns = CLIENT_NEVER;
    watch->push.deadline_ns = now.mono_ns + WATCH_ASK_NS;
    watch->push.told = watch_pushed;
    watch->push.owner = watch;
    if (push_start(client, &watch->push, &watch->map, -1, -1, now) != 0)
        watch->push_ns = now.mono_ns + WATCH_PUSH_NS;
}

/* --- What etcd says --------------------------------------------------------------------------- */

/* That map is to be pushed. */
static void watch_keep(struct client *client, struct watch *watch, const uint8_t *map, size_t len,
                       struct kho_now now)
{
    uint8_t *bytes = client_allocate(client, len);
    if (bytes == NULL)
        return; /* the next event, or the next client, brings it */
    memcpy(bytes, map, len);
    watch_forget(client, watch);
    watch->bytes = bytes;
    int rc = map_decode(bytes, len, &watch->map);
    KHO_ASSERT(rc == 0);
    watch->push_ns = now.mono_ns + kho_random_next(&client->random) % WATCH_PUSH_NS;
}

static void watch_take(struct client *client, struct watch *watch,
                       const struct provider_report *report, struct kho_now now)
{
    struct map map;
    if (report->revision == 0 || report->etcd_id != client->map.etcd_id ||
        !map_in_etcd(&client->map) || map_decode(report->value, report->len, &map) != 0 ||
        !kho_id_equal(&map.cluster, &client->map.cluster) || map.epoch <= client->map.epoch ||
        (watch->bytes != NULL && map.epoch <= watch->map.epoch))
        return;
    watch_keep(client, watch, report->value, report->len, now);
}

static void watch_pause(struct watch *watch, struct kho_now now)
{
    watch->at_ns = now.mono_ns + watch->pause_ns;
    watch->pause_ns = kho_min(2 * watch->pause_ns, WATCH_PAUSE_MAX);
}

static void watch_told(struct client *client, struct provider_op *op,
                       const struct provider_report *report, struct kho_now now)
{
    struct watch *watch = op->owner;
    if (report->last)
        watch->op = NULL;
    if (report->status == 0 && op->kind == PROVIDER_GET) {
        watch->next = report->now + 1;
        watch->at_ns = now.mono_ns;
    } else if (report->status == 0 && report->revision != 0) {
        watch->next = kho_max(watch->next, report->revision + 1);
        watch->pause_ns = WATCH_PAUSE_NS;
    } else if (report->last) {
        if (report->status != 0)
            watch->next = 0;
        watch_pause(watch, now);
    }
    if (report->status == 0)
        watch_take(client, watch, report, now);
}

void watch_tick(struct client *client, struct kho_now now)
{
    struct watch *watch = client->watch;
    if (watch == NULL)
        return;
    if (watch->bytes == NULL && watch_owes(client)) {
        watch_keep(client, watch, client->map.bytes, client->map.length, now);
        if (watch->bytes == NULL)
            client->owed_epoch = 0; /* left to who repairs, or changes something next */
    }
    if (now.mono_ns >= watch->push_ns)
        watch_push(client, watch, now);
    if (watch->op != NULL || now.mono_ns < watch->at_ns)
        return;
    watch->at_ns = now.mono_ns + WATCH_LOOK_NS;
    if (!client_has_map(client) || !map_in_etcd(&client->map))
        return;
    watch->op = provider_ask(client, watch->next == 0 ? PROVIDER_GET : PROVIDER_WATCH, watch->next,
                             NULL, 0, watch_told, watch);
}
