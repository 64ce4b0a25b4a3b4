/* auditor.c: visits the shards that are due, one at a time, and passes their blocks to the check.
 */
#include "tests/sim/privacy/auditor.h"

#include "tests/sim/cluster/raw_conn.h"
#include "tests/sim/privacy/audit_check.h"
#include "tests/sim/workload/actions/grants.h"

enum { SLOTS = VNET_NODES_MAX * NODE_SHARDS_MAX, DEADLINE_MS = 1000, BUSY_TRIES = 600 };

struct auditor {
    struct call_result result;
    struct workload *w;
    struct kho_random rng;
    struct fake_crypto credentials;
    struct sim_client *client;
    uint32_t due;  /* a bit per shard that may have new blocks, or lacks an acknowledgement */
    uint32_t slot; /* of the shard that it has visited last */
    bool active;   /* a visit is scheduled or in flight */
    bool map_outdated;
    struct kho_id incarnation; /* in the request in flight */
    uint64_t generation;       /* of that request's node */
};

static void visit_next(void *owner, uint64_t arg);

/* It pauses before each pass over the shards. */
static void visit_soon(struct auditor *a)
{
    a->active = a->due != 0;
    bool pass_ended = a->due >> a->slot >> 1 == 0;
    if (a->active)
        sim_after(a->w->sim, pass_ended ? rng_between(&a->rng, 50 * SIM_MS, 2 * SIM_S) : 1,
                  visit_next, a, 0);
}

static void visit_done(struct call_result *result, void *arg)
{
    struct auditor *a = arg;
    struct workload *w = a->w;
    const struct node *node = &w->cluster->nodes[a->slot / NODE_SHARDS_MAX];
    uint32_t shard = a->slot % NODE_SHARDS_MAX;
    bool finished = false;
    if (w->sim->failed) {
        call_result_fini(result);
        return;
    }
    /* A snapshot forks the chain. The real collector reports that, and keeps its own chain. */
    bool from_snapshot = w->sim->faults[SIM_FAULT_rollback] > 0 &&
                         (node->cloned || node->generation != a->generation);
    if (result->verb == CLIENT_AUDIT && result->status == 0 && !from_snapshot) {
        audit_check_blocks(w, &a->incarnation, shard, result->audit.blocks, result->audit.len);
        finished = result->audit.count == 0;
    }
    a->map_outdated = result->verb == CLIENT_AUDIT && result->status == KHO_EINCARNATION;
    if (!finished && workload_map_index(w, workload_newest_map(w), node) >= 0)
        a->due |= 1u << a->slot;
    call_result_fini(result);
    visit_soon(a);
}

static void visit_next(void *owner, uint64_t arg)
{
    struct auditor *a = owner;
    struct workload *w = a->w;
    (void)arg;
    if (!w->faults_stopped && w->sim->now_ns < w->auditor_back_ns) {
        sim_after(w->sim, 100 * SIM_MS, visit_next, a, 0);
        return;
    }
    if (a->client->client == NULL)
        sim_client_start(a->client);
    a->result = (struct call_result){.on_done = visit_done, .arg = a};
    if (a->map_outdated) {
        if (submit_map_refresh(&a->result, a->client, DEADLINE_MS) != 0)
            sim_fail(w->sim, "the auditor cannot refresh its map");
        return;
    }
    do
        a->slot = (a->slot + 1) % SLOTS;
    while ((a->due >> a->slot & 1) == 0);
    a->due &= ~(1u << a->slot);
    a->incarnation = w->cluster->nodes[a->slot / NODE_SHARDS_MAX].incarnation;
    a->generation = w->cluster->nodes[a->slot / NODE_SHARDS_MAX].generation;
    struct kho_audit_request request = {.shard = a->slot % NODE_SHARDS_MAX};
    memcpy(request.incarnation, a->incarnation.bytes, sizeof request.incarnation);
    request.first = audit_check_next(w, &a->incarnation, request.shard);
    request.acknowledged = request.first - 1;
    int rc = submit_audit(&a->result, a->client, &request, DEADLINE_MS);
    if (rc != 0)
        sim_fail(w->sim, "the auditor's call is rejected with error %d", rc);
}

void auditor_notify(struct workload *w, const struct node_shard *s)
{
    struct auditor *a = w->auditor;
    a->due |= 1u << (s->node->index * NODE_SHARDS_MAX + s->number);
    if (!a->active)
        visit_soon(a);
}

void inject_auditor_away(struct injector *injector)
{
    struct workload *w = injector->workload;
    struct auditor *a = w->auditor;
    if (w->sim->now_ns < w->auditor_back_ns)
        return;
    sim_trace(w->sim, "fault: the auditor is killed");
    sim_fault(w->sim, injector->fault);
    w->auditor_back_ns = w->sim->now_ns + rng_below(&injector->rng, 4 * workload_round_ns(w) + 1);
    sim_client_crash(a->client);
}

/* Sends one AUDIT request, and passes on its blocks. Returns its status. */
static int collect_page(struct workload *w, struct raw *raw, const struct node_shard *s,
                        uint64_t first, uint64_t *ret_next)
{
    uint8_t request[WIRE_AUDIT_REQUEST];
    struct wire_header header = {.flags = KHO_FRAME_MORE};
    const uint8_t *body;
    const struct map *map = shard_map(s->shard);
    kho_store64(request, first);
    kho_store64(request + 8, first - 1);
    raw_send(raw, WIRE_AUDIT, 0, 1, map->epoch, map->hash, request, sizeof request);
    while ((header.flags & KHO_FRAME_MORE) != 0 && !w->sim->failed) {
        int rc = raw_receive(raw, &header, &body);
        if (rc != 0 || header.status != 0)
            return rc != 0 ? rc : header.status;
        *ret_next = kho_load64(body + 8);
        audit_check_blocks(w, &s->node->incarnation, s->number, body + WIRE_AUDIT_HEADER,
                           header.length - KHO_FRAME_HEADER - WIRE_AUDIT_HEADER);
    }
    return 0;
}

/* Continues until a request has acknowledged all blocks that were durable at the first. */
static int collect(struct workload *w, const struct node_shard *s)
{
    const struct wire_hello_client hello = {.shard = s->number, .cluster = w->cluster->id};
    struct raw raw;
    uint64_t end = UINT64_MAX;
    int rc = raw_open_as(&raw, s->node, hello, &w->auditor->credentials.crypto.self);
    rc = rc != 0 ? rc : raw.hello.status;
    for (int tries = 0; rc == 0 && !w->sim->failed;) {
        uint64_t first = audit_check_next(w, &s->node->incarnation, s->number), next = end;
        uint64_t epoch = shard_map(s->shard)->epoch;
        rc = collect_page(w, &raw, s, first, &next);
        end = kho_min(end, next);
        if (rc == 0 && first >= end)
            break;
        if (rc == KHO_EDAMAGED) {
            audit_check_unreadable(w, &s->node->incarnation, s->number, first);
            rc = 0;
        } else if (audit_check_next(w, &s->node->incarnation, s->number) == first) {
            rc = ++tries < BUSY_TRIES ? 0 : rc != 0 ? rc : KHO_EDEADLINE;
            cluster_run(w->cluster, 100 * SIM_MS);
        } else if (rc == KHO_EBUSY || (rc == KHO_EEPOCHOLD && shard_map(s->shard)->epoch > epoch)) {
            /* The log has been read further meanwhile. A shard that has stored a newer map since
             * the request was sent must refuse it (R5). */
            rc = 0;
        }
    }
    raw_close(&raw);
    return rc;
}

void auditor_catch_up(struct workload *w, uint64_t until_ns)
{
    const struct cluster_options *o = &w->cluster->options;
    for (uint32_t n = 0; n < o->nodes * o->shards && !w->sim->failed; n++) {
        const struct node_shard *s = &w->cluster->nodes[n / o->shards].shards[n % o->shards];
        const struct map *map = node_serving(s->node) ? shard_map(s->shard) : NULL;
        if (map == NULL || map->security.level == KHO_SECURITY_OFF)
            continue;
        int rc = collect(w, s);
        if (rc != 0)
            sim_fail(w->sim, "without faults, the audit log of %s.%u cannot be collected: %d",
                     s->node->name, s->number, rc);
        audit_check_collected(w, s, until_ns);
    }
}

void auditor_create(struct workload *w)
{
    struct auditor *a = w->auditor = calloc(1, sizeof *a);
    KHO_ASSERT(a != NULL);
    a->w = w;
    sim_rng(w->sim, "auditor", 0, &a->rng);
    fake_crypto_init(&a->credentials, KHO_ROLE_AUDITOR, AUDITOR_NAME, 0);
    a->client = &w->cluster->clients[cluster_client_add(w->cluster)];
    sim_client_restart_as(a->client, &a->credentials.crypto);
}

void auditor_destroy(struct auditor *auditor)
{
    free(auditor);
}
