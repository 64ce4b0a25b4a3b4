/* clients.c: the steps of puts, rewrites and gets (clients.h). client/lib/kv/ implements them. */
#include "tests/model/clients.h"

enum { IDLE, QUERYING, WRITING, DONE };
enum { NO_VIOLATION, STALE_READ, VERSION_TOO_LOW };

static const char *const op_names[OPS] = {"put X", "put Y", "the rewrite", "a get"};

/* A copy of a model's state. */
union copy {
    struct clients clients;
    uint8_t bytes[SEARCH_STATE_MAX];
};

static bool has(uint32_t set, uint32_t member)
{
    return (set >> member & 1) != 0;
}

static struct replica *replica_at(const struct view *view, union copy *s, uint32_t i)
{
    return (struct replica *)(s->bytes + sizeof s->clients + i * view->node_size);
}

/* Returns the put or the rewrite that has drawn this ballot, or NULL. */
static const struct op *proposer_of(const struct clients *clients, uint8_t version)
{
    for (const struct op *op = clients->ops; op < clients->ops + GET; op++)
        if (op->phase != IDLE && op->version == version)
            return op;
    return NULL;
}

static uint8_t origin_of(const struct clients *clients, uint8_t version)
{
    return version <= PRELOADED ? version : proposer_of(clients, version)->origin;
}

/* The nodes that have responded to an operation, and those that hold its version. */
struct tally {
    uint32_t responded, votes, agreeing, holders;
};

static struct tally tally_of(const struct view *view, union copy *s, uint32_t op)
{
    struct tally tally = {0};
    for (uint32_t i = 0; i < view->node_count; i++) {
        const struct replica *replica = replica_at(view, s, i);
        tally.responded |= (uint32_t)has(replica->responded, op) << i;
        tally.votes |= (uint32_t)has(replica->responded ^ replica->doubted, op) << i;
        tally.agreeing |= (uint32_t)has(replica->responded ^ replica->lower, op) << i;
        tally.holders |= (uint32_t)(replica->version == s->clients.ops[op].version) << i;
    }
    return tally;
}

static void phase_begin(const struct view *view, union copy *s, uint32_t op, uint8_t phase)
{
    s->clients.ops[op].phase = phase;
    for (uint32_t i = 0; i < view->node_count; i++) {
        struct replica *replica = replica_at(view, s, i);
        replica->responded &= (uint8_t)~(1u << op);
        replica->doubted &= replica->responded;
        replica->lower &= replica->responded;
    }
}

static void step(const struct view *view, union copy *next, uint32_t op, struct op own, uint32_t i,
                 const char *verb)
{
    search_step(view->search, next, "n%d %s version %d of %s under the %s map", view->node_names[i],
                verb, own.version, op_names[op], view->map_names[own.map]);
}

/* --- Promises and reports --------------------------------------------------------------------- */

/* Node i promises the ballot (R8.1). With a quorum of promises, the record is proposed (R8.4). */
static void promise_step(const struct view *view, union copy next, uint32_t op, uint32_t i)
{
    struct replica *replica = replica_at(view, &next, i);
    struct op *own = &next.clients.ops[op];
    if (own->version < replica->promise || own->version <= replica->version ||
        replica->in_flight != 0)
        return;
    if (own->version > PRELOADED + 1) /* a promise of the lowest ballot refuses nothing */
        replica->promise = own->version;
    replica->responded |= (uint8_t)(1u << op);
    replica->doubted |= (uint8_t)(has(view->doubted_promises, i) << op);
    if (op == REWRITE)
        own->highest = (uint8_t)kho_max(own->highest, replica->version);
    struct tally tally = tally_of(view, &next, op);
    if (view->is_quorum(view, FOR_PROMISES, own->map, tally.votes, tally.responded)) {
        own->origin = op == REWRITE ? origin_of(&next.clients, own->highest) : own->version;
        if (own->origin < own->required)
            next.clients.violation = op == REWRITE ? STALE_READ : VERSION_TOO_LOW;
        own->highest = own->required = 0;
        phase_begin(view, &next, op, WRITING);
    }
    step(view, &next, op, *own, i, "promises");
}

/* Node i reports the get's version or a lower one. The get returns once R8.7 allows it. */
static void report_step(const struct view *view, union copy next, uint32_t i)
{
    struct replica *replica = replica_at(view, &next, i);
    const struct op own = next.clients.ops[GET];
    bool lower = replica->version < own.version;
    if (replica->version > own.version || (lower && !view->suspects))
        return;
    replica->responded |= 1u << GET;
    replica->doubted |= (uint8_t)(has(view->doubted_reports, i) << GET);
    replica->lower |= (uint8_t)(lower << GET);
    struct tally tally = tally_of(view, &next, GET);
    if (view->is_quorum(view, FOR_READ, own.map, tally.agreeing, tally.agreeing) &&
        view->is_quorum(view, FOR_READ, own.map, tally.votes, tally.responded)) {
        uint8_t origin = origin_of(&next.clients, own.version);
        if (origin < own.required)
            next.clients.violation = STALE_READ;
        next.clients.newest = (uint8_t)kho_max(next.clients.newest, origin);
        next.clients.ops[GET] = (struct op){0};
        phase_begin(view, &next, GET, IDLE);
    }
    step(view, &next, GET, own, i, lower ? "reports less than" : "reports");
}

static void query_steps(const struct view *view, union copy *s, uint32_t op)
{
    uint32_t able = view->serving[s->clients.ops[op].map] & ~view->silent;
    for (uint32_t i = 0; i < view->node_count; i++) {
        if (!has(able, i) || has(replica_at(view, s, i)->responded, op))
            continue;
        if (op == GET)
            report_step(view, *s, i);
        else
            promise_step(view, *s, op, i);
    }
}

/* A ballot must be unused. A get that returns the newest value is omitted, since it has no effect.
 */
static bool may_begin_with(const struct clients *clients, uint32_t op, uint8_t version)
{
    const struct op *proposer = proposer_of(clients, version);
    if (op != GET)
        return version > PRELOADED && proposer == NULL;
    bool exists = version == 0 || has(clients->chosen, version) ||
                  (proposer != NULL && proposer->phase >= WRITING);
    return exists && origin_of(clients, version) != clients->newest;
}

static void begin_steps(const struct view *view, union copy next, uint32_t op)
{
    for (uint8_t version = 0; version <= PRELOADED + view->puts + view->rewrites; version++) {
        if (!may_begin_with(view->state, op, version))
            continue;
        for (uint8_t map = 0; map < VIEW_MAPS_MAX; map++) {
            next.clients.ops[op] = (struct op){
                .phase = QUERYING, .map = map, .version = version, .required = next.clients.newest};
            if (has(view->maps, map))
                query_steps(view, &next, op);
        }
    }
}

/* --- Writes ----------------------------------------------------------------------------------- */

/* The write is durable on node i, or the node already has a higher version (R1). */
static void store_step(const struct view *view, union copy next, uint32_t op, uint32_t i, bool acks)
{
    struct replica *replica = replica_at(view, &next, i);
    const struct op own = next.clients.ops[op];
    replica->in_flight = 0;
    replica->version = (uint8_t)kho_max(replica->version, own.version);
    replica->responded |= (uint8_t)((acks && own.phase == WRITING) << op);
    struct tally tally = tally_of(view, &next, op);
    uint32_t stored = tally.responded | tally.holders;
    if (view->is_quorum(view, FOR_COPIES, own.map, stored, stored))
        next.clients.chosen |= (uint8_t)(1u << own.version);
    if (view->is_quorum(view, op == REWRITE ? FOR_REWRITE : FOR_PUT, own.map, tally.responded,
                        tally.responded)) {
        next.clients.newest = (uint8_t)kho_max(next.clients.newest, own.origin);
        phase_begin(view, &next, op, DONE);
    }
    step(view, &next, op, own, i, acks ? "acknowledges" : "stores, but does not acknowledge,");
}

/* A write is served only in the epoch of its promises (R8.6), and not below a promise (R8.2). */
static void write_steps(const struct view *view, union copy *s, uint32_t op)
{
    const struct op *own = &s->clients.ops[op];
    bool may_defer = view->commits;
    for (uint32_t i = 0; i < view->node_count; i++)
        may_defer &= replica_at(view, s, i)->in_flight == 0;
    for (uint32_t i = 0; i < view->node_count; i++) {
        const struct replica *replica = replica_at(view, s, i);
        bool is_new = own->version > replica->version;
        if (replica->in_flight == op + 1)
            store_step(view, *s, op, i, has(view->acking[own->map], i));
        if (replica->in_flight != 0 || !has(view->serving[own->map], i) ||
            (own->version < replica->promise && own->version != replica->version))
            continue;
        if (is_new || (own->phase == WRITING && !has(replica->responded, op)))
            store_step(view, *s, op, i, true);
        if (is_new && may_defer) {
            union copy next = *s;
            replica_at(view, &next, i)->in_flight = (uint8_t)(op + 1);
            step(view, &next, op, *own, i, "accepts");
        }
    }
}

/* --- The interface ---------------------------------------------------------------------------- */

static void map_steps(const struct view *view, const union copy *s, uint32_t op)
{
    for (uint8_t map = (uint8_t)(s->clients.ops[op].map + 1); map < VIEW_MAPS_MAX; map++) {
        union copy next = *s;
        next.clients.ops[op].map = map;
        if (has(view->maps, map))
            search_step(view->search, &next, "%s continues under the %s map", op_names[op],
                        view->map_names[map]);
    }
}

void clients_steps(const struct view *view)
{
    union copy s = {.bytes = {0}};
    memcpy(&s, view->state, view->state_size);
    /* The puts are interchangeable, so X begins first. */
    const bool may_begin[OPS] = {[PUT_X] = view->puts > 0,
                                 [PUT_Y] = view->puts > 1 && s.clients.ops[PUT_X].phase != IDLE,
                                 [REWRITE] = view->rewrites > 0,
                                 [GET] = true};
    for (uint32_t op = 0; op < OPS; op++) {
        uint8_t phase = s.clients.ops[op].phase;
        if (phase == IDLE && may_begin[op])
            begin_steps(view, s, op);
        if (phase == QUERYING)
            query_steps(view, &s, op);
        if (phase >= WRITING)
            write_steps(view, &s, op);
        if (view->mixes_maps && (phase == QUERYING || phase == WRITING))
            map_steps(view, &s, op);
    }
}

bool clients_copy(const struct clients *clients, uint8_t listed, struct replica *replica)
{
    for (uint8_t version = listed; replica->version < listed && clients->chosen >> version != 0;
         version++)
        if (has(clients->chosen, version))
            replica->version = version;
    return replica->version >= listed;
}

const char *clients_violation(const void *state)
{
    static const char *const descriptions[] = {
        [STALE_READ] = "a get or a rewrite missed a value that was acknowledged or read before it",
        [VERSION_TOO_LOW] = "a put proposed a version below an earlier acknowledged one"};
    return descriptions[((const struct clients *)state)->violation];
}
