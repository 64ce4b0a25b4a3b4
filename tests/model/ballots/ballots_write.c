/* ballots_write.c: the steps by which a version reaches a replica in the model of R8. These are
 * promises, first-hand writes, copies and the backfill. */
#include "tests/model/ballots/ballots.h"

static const char *const health_texts[] = {"", ", though damaged", ", as a suspect", ""};

/* --- Proposers -------------------------------------------------------------------------------- */

/* Returns the state in which ballot `b` has become `record`, and needs its promises no more. */
static struct state with_ballot(const struct state *s, uint32_t b, struct ballot record)
{
    struct state next = *s;
    next.ballots[b] = record;
    for (uint32_t k = 0; k < node_count(s); k++) {
        next.nodes[k].promised &= (uint8_t)~set_of(b);
        next.nodes[k].voted &= (uint8_t)~set_of(b);
    }
    return next;
}

static void send_step(struct search *search, const struct state *s, uint32_t b,
                      struct ballot record, uint32_t i, const char *kind)
{
    record.phase = SENT;
    struct state next = with_ballot(s, b, record);
    search_step(search, &next, "n%d responds to ballot %u%s, which sends %s version %d",
                s->node_names[i], b, health_texts[s->nodes[i].health], kind, s->ballots[b].highest);
}

/* Node i has completed the quorum of ballot `b`. The proposer writes a successor of the highest
 * record, which stands for every condition that this record meets, or rewrites that record. */
static void send_steps(struct search *search, const struct state *s, uint32_t b, uint32_t i)
{
    const struct ballots_bounds *bounds = search_bounds(search);
    const struct ballot *own = &s->ballots[b], *base = &s->ballots[own->highest];
    uint8_t base_value = own->highest != 0 ? base->value : s->ballots[own->highest_purged].value;
    struct ballot put = {.value = (uint8_t)b,
                         .predecessor = base_value,
                         .origin = lineage_of(b),
                         .parent = base->origin};
    struct ballot plain_put = put, deletion = put, kept = put;
    struct ballot rewrite = {.value = base_value,
                             .origin = base->origin,
                             .parent = base->parent,
                             .tombstone = base->tombstone};
    plain_put.parent = lineage_of(own->highest); /* it does not read the record */
    deletion.tombstone = true;
    kept.tombstone = base->tombstone;
    kept.origin = (uint8_t)(base->origin + search_enabled(search, KEPT_AGE_RISES));
    if (own->highest > b && search_enabled(search, BALLOT_ABOVE))
        return;
    send_step(search, s, b, put, i, "a conditional put over");
    send_step(search, s, b, rewrite, i, "a rewrite of");
    if (plain_put.parent != put.parent && !bounds->feed) /* the feed ignores parents */
        send_step(search, s, b, plain_put, i, "a plain put over");
    if (bounds->deletes)
        send_step(search, s, b, deletion, i, "a delete of");
    if (bounds->keep_age)
        send_step(search, s, b, kept, i, "a write that keeps the age of");
}

/* Ballot `b` has a quorum of promises without a version. As a delete, it waits for the others, and
 * then succeeds without a tombstone (client/lib/kv/quorum/fullness.c). */
static void needless_delete_step(struct search *search, const struct state *s, uint32_t b,
                                 uint32_t i)
{
    bool is_complete = true;
    for (uint32_t k = 0; k < node_count(s); k++)
        is_complete &= !is_replica(s, k) || set_has(s->nodes[k].promised, b);
    if (!is_complete && search_enabled(search, NEEDLESS_ALL_PROMISE)) {
        struct state waiting = *s;
        search_step(search, &waiting, "n%d promises ballot %u, which waits for the others",
                    s->node_names[i], b);
        return;
    }

    struct state next = with_ballot(s, b, (struct ballot){.phase = EXPIRED});
    next.needless = (uint8_t)kho_max(s->needless, b);
    search_step(search, &next, "n%d promises ballot %u, whose delete stores no tombstone",
                s->node_names[i], b);
}

/* The append is sent without promises. Afterwards anyone may know its key, and use any ballot. */
static void append_step(struct search *search, const struct state *s, uint8_t b)
{
    if (s->ballots[b].phase != UNUSED ||
        (s->rebalance == JOINT && search_enabled(search, APPEND_NOT_JOINT)))
        return;
    struct state next = *s;
    next.unprepared = b;
    next.ballots[b] =
        (struct ballot){.phase = SENT,
                        .value = b,
                        .origin = lineage_of(b),
                        .parent = search_enabled(search, APPEND_PARENT) ? lineage_of(b) : 0};
    search_step(search, &next, "an append is sent under ballot %d", b);
}

static bool has_promises(struct search *search, const struct state *s, uint32_t b)
{
    uint32_t votes = 0, responded = 0;
    for (uint32_t i = 0; i < node_count(s); i++) {
        votes |= (uint32_t)set_has(s->nodes[i].voted, b) << i;
        responded |= (uint32_t)set_has(s->nodes[i].promised, b) << i;
    }
    return is_quorum(s, previous_placement(s), votes, responded) &&
           (is_quorum(s, current_placement(s), votes, responded) ||
            !search_enabled(search, PROMISES_IN_BOTH));
}

/* Node i reports its version to the proposer of ballot `b`, with or without a promise. */
static void respond_step(struct search *search, const struct state *s, uint32_t b, uint32_t i,
                         bool promises)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    struct ballot *own = &next.ballots[b];
    bool hides = node->value_lost && !search_enabled(search, LOST_VALUE_REPORTED);
    uint8_t version = hides ? 0 : visible_version(node);
    own->phase = PREPARING;
    own->highest = (uint8_t)kho_max(own->highest, version);
    if (node->purged)
        own->highest_purged = node->version;
    node->promised |= set_of(b);
    if (promises)
        node->promise = (uint8_t)b;
    if (promises && (node->health != SUSPECT || !search_enabled(search, SUSPECT_PROMISE_NO_VOTE)))
        node->voted |= set_of(b);
    if (!has_promises(search, &next, b)) {
        search_step(search, &next, "n%d %s ballot %u and reports version %d%s", s->node_names[i],
                    promises ? "promises" : "refuses", b, version, health_texts[node->health]);
        return;
    }

    const struct ballots_bounds *bounds = search_bounds(search);
    send_steps(search, &next, b, i);
    if (bounds->full && own->highest == 0)
        needless_delete_step(search, &next, b, i);
}

static void prepare_steps(struct search *search, const struct state *s, uint32_t b, uint32_t i)
{
    const struct node *node = &s->nodes[i];
    if (set_has(node->promised, b) ||
        (node->health == DAMAGED && search_enabled(search, DAMAGED_NO_PROMISE)))
        return;
    if (b >= node->promise && (node->in_flight == 0 || !search_enabled(search, PROMISE_WAITS)))
        respond_step(search, s, b, i, true);
    /* Any replica may refuse, for example during a reservation. */
    if (!search_enabled(search, SUSPECT_ALL_PROMISE))
        respond_step(search, s, b, i, false);
}

/* --- Replicas --------------------------------------------------------------------------------- */

/* Returns true if the node appends the version to its log (node/store/store_write.c). */
static bool would_store(const struct node *node, uint32_t version)
{
    return version > visible_version(node) || node->value_lost;
}

static void store(struct search *search, struct state *s, uint32_t i, uint32_t version)
{
    struct node *node = &s->nodes[i];
    if (!would_store(node, version))
        return;
    if (version < visible_version(node) && search_enabled(search, OLDER_KEEPS_VERSION)) {
        node->older = (uint8_t)kho_max(node->older, version);
        return;
    }
    node->older = s->loss_pending ? node->version : 0;
    node->version = (uint8_t)version;
    node->purged = node->value_lost = false;
}

/* A write below the node's version is acknowledged too (R1). */
static void acknowledge(struct search *search, struct state *s, uint32_t i, uint32_t b)
{
    store(search, s, i, b);
    if (s->ballots[b].phase == SENT)
        s->nodes[i].reported |= set_of(b);
}

static bool refuses(struct search *search, const struct state *s, uint32_t b,
                    const struct node *node)
{
    if (b != s->unprepared)
        return b < node->promise && search_enabled(search, PROMISE_REFUSES);
    return (b < node->promise && search_enabled(search, APPEND_FENCED)) ||
           (node->health == DAMAGED && search_enabled(search, APPEND_UNDAMAGED));
}

static void accept_step(struct search *search, const struct state *s, uint32_t b, uint32_t i)
{
    const struct ballots_bounds *bounds = search_bounds(search);
    const struct node *node = &s->nodes[i];
    bool stores = would_store(node, b);
    if (node->in_flight != 0 || refuses(search, s, b, node) ||
        (!stores && set_has(s->chosen | node->reported, b)))
        return;
    struct state next = *s;
    if (bounds->commits && stores) {
        next.nodes[i].in_flight = (uint8_t)b;
        search_step(search, &next, "n%d adds version %u to a commit", s->node_names[i], b);
        return;
    }
    acknowledge(search, &next, i, b);
    STEP(search, &next, "n%d acknowledges version %u", s->node_names[i], b);
}

/* A restart loses the write in flight. One that survives is the same as one that was durable
 * before. The promise mark may be above the promise, but that would only prevent steps. */
static void commit_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct node *node = &s->nodes[i];
    struct state next = *s;
    next.nodes[i].in_flight = 0;
    if (node->in_flight != 0) {
        struct state durable = next;
        acknowledge(search, &durable, i, node->in_flight);
        STEP(search, &durable, "version %d becomes durable on n%d", node->in_flight,
             s->node_names[i]);
    }
    if (!search_enabled(search, PROMISE_MARK))
        next.nodes[i].promise = 0;
    if (node->in_flight != 0 || next.nodes[i].promise != node->promise)
        search_step(search, &next, "n%d restarts", s->node_names[i]);
}

/* --- Copies ----------------------------------------------------------------------------------- */

/* A repair sends a copy, which is not compared with the promise. */
static void copy_step(struct search *search, const struct state *s, uint32_t version, uint32_t i)
{
    if (!would_store(&s->nodes[i], version))
        return;
    uint32_t holders = version_holders(s, version);
    bool enough = search_enabled(search, COPY_CHOSEN)
                      ? is_majority(s, previous_placement(s), holders)
                      : holders != 0;
    if (!enough && !set_has(s->chosen, version))
        return;
    struct state next = *s;
    store(search, &next, i, version);
    STEP(search, &next, "n%d stores a copy of version %u", s->node_names[i], version);
}

static void backfill_copy_steps(struct search *search, const struct state *s, uint32_t version)
{
    for (uint32_t i = 1; i < node_count(s); i++) {
        struct state next = *s;
        store(search, &next, i, version);
        STEP(search, &next, "the backfill copies version %u to n%d", version, s->node_names[i]);
    }
}

/* The first node is the source. The end of its stream is fixed before the digests are compared. A
 * record before that end that is still live was therefore part of its digest, and is chosen. */
static void backfill_steps(struct search *search, const struct state *s)
{
    const struct node *source = &s->nodes[0];
    struct state next = *s;
    if (s->backfill.version == 0) {
        bool in_flight = source->in_flight != 0 && !search_enabled(search, BACKFILL_APPLIED);
        next.backfill.version = in_flight ? source->in_flight : source->version;
        search_step(search, &next, "a stream from n0 will end after version %d",
                    next.backfill.version);
    } else if (!s->backfill.agreed && search_enabled(search, BACKFILL_AGREED)) {
        next.backfill.agreed = set_has(s->chosen, source->version);
        search_step(search, &next, "n0 and another replica have reported the same digest");
    } else if (!search_enabled(search, BACKFILL_BEFORE_END)) {
        backfill_copy_steps(search, s, source->version);
    } else if (source->version == s->backfill.version || !search_enabled(search, BACKFILL_LIVE)) {
        backfill_copy_steps(search, s, s->backfill.version);
    }
}

void write_steps(struct search *search, const struct state *s)
{
    const struct ballots_bounds *bounds = search_bounds(search);
    if (bounds->append && s->unprepared == 0) {
        for (uint8_t b = 1; b <= bounds->ballots; b++)
            append_step(search, s, b);
        if (search_enabled(search, APPEND_FRESH))
            return;
    }
    for (uint32_t i = 0; i < node_count(s); i++) {
        if (!is_replica(s, i))
            continue;
        for (uint32_t b = s->watermark + 1u; b <= bounds->ballots; b++) {
            if (s->ballots[b].phase == SENT)
                accept_step(search, s, b, i);
            if (s->ballots[b].phase >= SENT)
                copy_step(search, s, b, i);
            else
                prepare_steps(search, s, b, i);
        }
        if (bounds->commits)
            commit_steps(search, s, i);
    }
    if (bounds->backfill)
        backfill_steps(search, s);
}
