/* admin.c: what an admin does in the middle of it all: repairs, collections that come and go, nodes
 * let in again, and what a node says that refuses to start.
 *
 * Nothing is demanded of such a call while faults go on but that it ends, and that no promise of
 * the records breaks. */
#include "tests/sim/workload/actions/admin.h"

#include <errno.h>

#include "tests/sim/workload/actions/membership.h"

struct errand {
    struct answer answer;
    struct workload *w;
    enum kho_node_verb verb; /* of CLIENT_MEMBER */
    uint64_t decision;       /* what it wants of the map (decisions.h) */
    bool to_etcd;            /* of CLIENT_MOVE */
    bool known;              /* of CLIENT_MEMBER: its client has heard of the node */
};

static void readmit_soon(struct workload *w);

struct client_end *admin_client_draw(struct workload *w)
{
    struct client_end *end = &w->cluster->clients[dice_below(&w->admin_dice, w->plan.clients)];
    return end->client != NULL ? end : NULL;
}

/* Whoever finds his own work there, since an answer was lost, isn't told that it can't be done.
 * That a map was too old is for clients to know. Etcd never loses what it has; but a home that was
 * wiped may have given it the office, and nobody knows. */
static void errand_judge(const struct errand *errand, const struct answer *a)
{
    struct workload *w = errand->w;
    bool made = a->verb == CLIENT_COLLECTION_CREATE && a->status == KHO_ECOLLECTIONEXISTS;
    bool removed = a->verb == CLIENT_MEMBER && errand->verb == KHO_NODE_REMOVE && errand->known &&
                   a->status == -ENOENT;
    bool change = a->verb >= CLIENT_COLLECTION_CREATE && a->verb <= CLIENT_MOVE;
    bool wiped = w->sim->faults[SIM_FAULT_wipe] + w->sim->faults[SIM_FAULT_manifest_rot] > 0;
    bool lost = a->status == KHO_EETCDMAP && !wiped;
    if (change && (a->status == KHO_EEPOCHOLD || lost))
        sim_fail(w->sim, "an admin is told %s (verb %d)", kho_error_name(a->status), (int)a->verb);
    if (!a->crashed && (made || removed) && decisions_alone(&w->decisions, errand->decision))
        sim_fail(w->sim, "an admin is told that what he %s is %s, by nobody else",
                 made ? "makes" : "removes", made ? "there" : "gone");
}

/* A round may have been taken back with partitions left: the admin was told so, or can't know. */
static bool may_leave_partitions(enum kho_node_verb verb, const struct answer *a)
{
    if (verb != KHO_NODE_UNDRAIN && verb != KHO_NODE_REMOVE)
        return false;
    if (a->crashed)
        return true;
    if (a->status == 0)
        return a->member.partitions_left > 0;
    return a->status != KHO_EMOVING && a->status != -EBUSY && a->status != -ENOENT &&
           a->status != -EINVAL;
}

static void errand_done(struct answer *a, void *arg)
{
    struct errand *errand = arg;
    struct workload *w = errand->w;
    bool readmit = a->verb == CLIENT_READMIT;
    bool let_in = !a->crashed && (a->status == 0 || a->status == -EALREADY);
    bool member = a->verb == CLIENT_MEMBER && !a->crashed;
    int status = a->status;
    enum kho_node_verb verb = errand->verb;
    w->admin_calls--;
    sim_trace(w->sim, "admin: verb %d ends: %d", (int)a->verb, a->status);
    errand_judge(errand, a);
    if (!a->crashed && a->status == 0)
        decisions_done(&w->decisions, errand->decision);
    if (a->verb == CLIENT_MOVE && !a->crashed && a->status == 0)
        sim_fault(w->sim, errand->to_etcd ? SIM_FAULT_etcd_move : SIM_FAULT_etcd_home);
    w->taken_back |= may_leave_partitions(verb, a);
    answer_fini(a);
    free(errand);
    if (member)
        membership_changed(w, verb, status);
    if (readmit && let_in)
        w->readmit = false;
    else if (readmit && !w->quiet)
        readmit_soon(w);
}

static struct errand *errand_make(struct workload *w)
{
    struct errand *errand = calloc(1, sizeof *errand);
    KHO_ASSERT(errand != NULL);
    errand->w = w;
    errand->answer.then = errand_done;
    errand->answer.arg = errand;
    errand->decision = decisions_begin(&w->decisions);
    w->admin_calls++;
    return errand;
}

/* What came of submitting it. */
static bool errand_begun(struct errand *errand, int rc)
{
    if (rc == 0)
        return true;
    errand->w->admin_calls--;
    free(errand);
    return false;
}

void admin_repair(struct workload *w)
{
    struct client_end *end = admin_client_draw(w);
    if (end == NULL || w->admin_calls >= w->plan.admins)
        return;
    sim_trace(w->sim, "admin: client %u repairs", end->index);
    sim_fault(w->sim, SIM_FAULT_repair);
    struct errand *errand = errand_make(w);
    errand_begun(errand, answer_repair(&errand->answer, end, NULL));
}

/* Collections come and go, with records that no history knows: whoever drops one sends some first,
 * which may still be on their way then. */
void admin_collection(struct workload *w)
{
    struct client_end *end = admin_client_draw(w);
    char name[16];
    if (end == NULL || w->admin_calls >= w->plan.admins ||
        w->collections == (w->cluster->etcd != NULL ? 96 : 24))
        return;
    bool drop = w->collections % 2 == 1;
    snprintf(name, sizeof name, "more-%u", w->collections++ / 2);
    sim_trace(w->sim, "admin: client %u %s collection %s", end->index, drop ? "drops" : "makes",
              name);
    sim_fault(w->sim, SIM_FAULT_collection);
    if (drop) {
        struct kho_item items[8];
        for (size_t i = 0; i < KHO_COUNT_OF(items); i++)
            items[i] = (struct kho_item){
                .key = &"ABCDEFGH"[i], .key_len = 1, .value = "gone soon", .value_len = 9};
        struct errand *errand = errand_make(w);
        errand_begun(errand, answer_records(&errand->answer, end, CLIENT_PUT, name, items,
                                            KHO_COUNT_OF(items), w->plan.deadline_ms));
    }
    struct errand *errand = errand_make(w);
    decisions_want(&w->decisions, DECISION_COLLECTION, name, !drop);
    errand_begun(errand,
                 drop ? answer_collection_drop(&errand->answer, end, name, w->plan.deadline_ms)
                      : answer_collection_create(&errand->answer, end, name, w->plan.deadline_ms));
}

/* Has etcd decide, or, where it does, mostly a node again. */
void admin_move(struct workload *w)
{
    struct client_end *end = admin_client_draw(w);
    const struct map *map = workload_map(w);
    struct map_node home;
    if (end == NULL || map == NULL || w->admin_calls >= w->plan.admins)
        return;
    map_node(map, (uint32_t)dice_below(&w->admin_dice, map->node_count), &home);
    bool to_etcd = !map_in_etcd(map) || dice_below(&w->admin_dice, 4) == 0;
    sim_trace(w->sim, "admin: client %u has %s decide", end->index, to_etcd ? "etcd" : home.name);
    struct errand *errand = errand_make(w);
    errand->to_etcd = to_etcd;
    decisions_want(&w->decisions, DECISION_ETCD, NULL, to_etcd);
    errand_begun(
        errand, answer_move(&errand->answer, end, to_etcd ? NULL : home.name, w->plan.deadline_ms));
}

static void member_wants(struct workload *w, const struct kho_node_change *change)
{
    struct decisions *d = &w->decisions;
    const char *comes = change->verb == KHO_NODE_ADD ? change->name : change->by;
    switch (change->verb) {
    case KHO_NODE_ADD:
    case KHO_NODE_REPLACE:
        decisions_want(d, DECISION_NODE, comes, 1);
        decisions_want(d, DECISION_DRAINS, comes, 0);
        decisions_want(d, DECISION_WEIGHT, comes, change->weight);
        if (change->verb == KHO_NODE_REPLACE)
            decisions_want(d, DECISION_DRAINS, change->name, 1);
        break;
    case KHO_NODE_REMOVE:
        decisions_want(d, DECISION_NODE, change->name, 0);
        break;
    case KHO_NODE_DRAIN:
    case KHO_NODE_UNDRAIN:
        decisions_want(d, DECISION_DRAINS, change->name, change->verb == KHO_NODE_DRAIN);
        break;
    case KHO_NODE_SET:
        decisions_want(d, DECISION_WEIGHT, change->name, change->weight);
        break;
    default:
        break;
    }
}

void admin_change(struct workload *w, struct client_end *end, const struct kho_node_change *change)
{
    struct errand *errand = errand_make(w);
    const struct map *map = client_map(end->client);
    errand->verb = change->verb;
    errand->known = map != NULL && change->name != NULL && map_node_by_name(map, change->name) >= 0;
    member_wants(w, change);
    errand_begun(errand, answer_member(&errand->answer, end, change, w->plan.deadline_ms));
}

static void readmit_try(void *owner, uint64_t arg)
{
    struct workload *w = owner;
    (void)arg;
    if (w->quiet || w->sim->failed)
        return;
    membership_look(w);
    if (!w->readmit)
        return;
    struct client_end *end = admin_client_draw(w);
    if (end == NULL) {
        readmit_soon(w);
        return;
    }
    struct errand *errand = errand_make(w);
    if (!errand_begun(errand,
                      answer_readmit(&errand->answer, end, w->cluster->nodes[w->weak].name, 3000)))
        readmit_soon(w);
}

static void readmit_soon(struct workload *w)
{
    sim_after(w->sim, 1 + dice_below(&w->admin_dice, 500 * SIM_MS), readmit_try, w, 0);
}

bool admin_may_wipe(const struct workload *w)
{
    const struct node *node = &w->cluster->nodes[w->weak];
    return w->wiped < 3 && !w->readmit && w->rotten == 0 && w->troubled < 0 && node_serving(node) &&
           workload_member(w, workload_map(w), node) >= 0;
}

void admin_wipe(struct workload *w)
{
    struct node *node = &w->cluster->nodes[w->weak];
    if (!admin_may_wipe(w))
        return;
    node_kill(node);
    node_wipe(node);
    node_start(node);
    sim_fault(w->sim, SIM_FAULT_wipe);
    w->wiped++;
    w->readmit = true;
    readmit_soon(w);
}

/* --- A node that refuses to start --------------------------------------------------------------
 */

const struct map *admin_map_elsewhere(const struct workload *w, uint64_t epoch)
{
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++) {
        const struct node *node = &w->cluster->nodes[n];
        for (uint32_t s = 0; (int32_t)n != w->weak && node_serving(node) && s < node->shard_count;
             s++) {
            const struct map *map = shard_map(node->shards[s].shard);
            if (map != NULL && map->epoch >= epoch)
                return map;
        }
    }
    return NULL;
}

/* In place of each that is damaged. */
static void map_put(struct node *node, const struct map *map)
{
    uint64_t len = kho_round_up(map->length, 4096);
    uint8_t *bytes = calloc(1, len);
    KHO_ASSERT(bytes != NULL);
    memcpy(bytes, map->bytes, map->length);
    for (uint32_t i = 0; i < node->shard_count; i++)
        if (node->shards[i].broken == FILE_MAP)
            vdisk_put(node->shards[i].disk, (struct file_name){.kind = FILE_MAP}, bytes, len);
    free(bytes);
}

/* False: the node hasn't refused yet, or no other serves whose map could be taken. */
static bool mend(struct workload *w)
{
    struct node *node = &w->cluster->nodes[w->weak];
    const struct map *map = admin_map_elsewhere(w, w->rotten_epoch);
    if (node_serving(node)) { /* with a power cut what was there before came back */
        w->rotten = 0;
        return true;
    }
    if (node->up || (w->rotten == FILE_MAP && map == NULL))
        return false;
    sim_trace(w->sim, "admin: does what %s says: %s", node->name, node->failure);
    if (w->rotten == FILE_MAP) {
        map_put(node, map);
    } else {
        node_wipe(node);
        w->readmit = true;
    }
    w->rotten = 0;
    node_start(node);
    return true;
}

static void mend_try(void *owner, uint64_t round)
{
    struct workload *w = owner;
    if (w->quiet || w->sim->failed || w->round != round || w->rotten == 0)
        return;
    if (!mend(w))
        sim_after(w->sim, 100 * SIM_MS, mend_try, w, round);
    else if (w->readmit)
        readmit_soon(w);
}

void admin_mend_soon(struct workload *w, enum file_kind kind, uint64_t epoch)
{
    w->wiped++;
    w->rotten = (uint8_t)kind;
    w->rotten_epoch = epoch;
    sim_after(w->sim, 500 * SIM_MS, mend_try, w, w->round);
}

void admin_mend(struct workload *w)
{
    for (int ms = 0; w->rotten != 0 && ms < 900000 && !w->sim->failed; ms += 10)
        if (!mend(w))
            cluster_run(w->cluster, 10 * SIM_MS);
    if (w->rotten != 0 && !w->sim->failed)
        sim_fail(w->sim, "%s can't be mended", w->cluster->nodes[w->weak].name);
}

void admin_readmit(struct workload *w, struct client_end *end)
{
    int status = 0;
    membership_look(w);
    for (int tries = 0; tries < 10 && w->readmit && !w->sim->failed; tries++) {
        struct answer a = {0};
        int rc = answer_readmit(&a, end, w->cluster->nodes[w->weak].name, 20000);
        if (rc != 0 || !answer_wait(&a, end, 60 * SIM_S)) {
            sim_fail(w->sim, "readmit doesn't end (%d)", rc);
            return;
        }
        status = a.status;
        w->readmit = status != 0 && status != -EALREADY && status != -ENOENT; /* it has left */
        answer_fini(&a);
        if (status == KHO_EINCARNATION && tries == 4) {
            /* It was let in by a map that others never got, while one of them was away, and is that
             * map's alone now: what helps is a folder made anew. */
            struct node *node = &w->cluster->nodes[w->weak];
            node_kill(node);
            node_wipe(node);
            node_start(node);
        }
        cluster_run(w->cluster, SIM_S);
        membership_look(w); /* a change that was under way may have let it go */
    }
    if (w->readmit)
        sim_fail(w->sim, "%s can't be readmitted: %d", w->cluster->nodes[w->weak].name, status);
}
