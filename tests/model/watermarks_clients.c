/* watermarks_clients.c: the writes and the gets in the model of watermarks.c, and its checks. */
#include "tests/model/watermarks.h"

static const char *const op_names[OPS] = {"the put of X", "the delete", "the rewrite"};

/* --- Writes at a replica ---------------------------------------------------------------------- */

/* Returns true if the node refuses a first-hand write as stale. A first-hand write is a new version
 * from its writer, as opposed to a repair copy. */
static bool refuses_as_stale(struct search *search, const struct state *s, const struct node *node,
                             uint8_t version)
{
    bool has_watermark = !node->joined || search_enabled(search, JOINER_WATERMARK);
    if (version <= node->current || !has_watermark || counter_of(version) > s->watermark)
        return false;
    if (node->current == 0 && search_enabled(search, FIRST_HAND_WATERMARK))
        return true;
    return is_tombstone(version) && search_enabled(search, DELETE_WATERMARK);
}

/* --- What gets would return ------------------------------------------------------------------- */

/* Records a violation if a get that nodes i and k respond to would return an outdated result. It
 * skips the pair if k has the higher version, because the get rewrites the higher version. */
static void check_pair(struct state *s, uint32_t i, uint32_t k)
{
    const struct node *high = &s->nodes[i], *low = &s->nodes[k];
    uint8_t found = high->current;
    if (high->damaged || low->damaged || found < low->current || found >= s->newest_version)
        return;
    if (found == 0 && s->purged_tombstone >= s->newest_version)
        return; /* the record was deleted and its tombstone purged */
    if (found != 0 && is_tombstone(s->newest_version) && is_value(found) && s->x_was_visible)
        s->violation = DELETED_IS_BACK;
    else if (found == 0 || is_value(s->newest_version))
        s->violation = LOST;
}

void watermarks_check(struct state *s)
{
    for (uint32_t i = 0; i < NODES; i++)
        for (uint32_t k = 0; k < NODES; k++)
            if (i != k)
                check_pair(s, i, k);
    /* A rewrite may pass over a chosen version only if both are tombstones. */
    uint8_t rewrite = s->ops[REWRITE].version;
    for (uint32_t op = PUT; op <= DELETE && is_chosen(s, rewrite); op++) {
        uint8_t version = s->ops[op].version;
        if (is_chosen(s, version) && s->rewritten < version && version < rewrite &&
            (is_value(rewrite) || (op == PUT && version > s->purged_tombstone)))
            s->violation = REWRITE_UNDOES;
    }
}

/* If two replicas agree, a get returns their version at once. Later gets must not return an older
 * one. */
void watermarks_get_steps(struct search *search, const struct state *s, uint32_t i, uint32_t k)
{
    struct state next = *s;
    uint8_t found = s->nodes[i].current;
    if (found != s->nodes[k].current || s->nodes[i].damaged || s->nodes[k].damaged)
        return;
    if (is_value(found)) {
        next.x_was_visible |= !is_tombstone(s->newest_version);
        if (s->read_history == X_GONE)
            next.violation = APPLIED_TWICE;
        next.read_history = X_SEEN;
    } else if (s->read_history == X_SEEN) {
        next.read_history = X_GONE;
    }
    next.newest_version = (uint8_t)kho_max(s->newest_version, found);
    STEP(search, &next, "a get of n%d and n%d returns %s", s->node_names[i], s->node_names[k],
         version_text(found));
}

/* --- The put, the delete and the rewrite ------------------------------------------------------ */

static void op_set_phase(struct state *s, uint32_t op, uint8_t phase, uint8_t write_state)
{
    s->ops[op].phase = phase;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].write_state[op] = write_state;
}

static void op_restart(struct state *s, uint32_t op)
{
    op_set_phase(s, op, IDLE, NOT_SENT);
    s->ops[op].version = 0;
    if (op == REWRITE)
        s->rewritten = 0;
}

/* Node i promises the ballot with this counter. With the second promise, the record is sent. */
static void promise_step(struct search *search, const struct state *s, uint32_t op, uint8_t counter,
                         uint32_t i)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (node->damaged || node->write_state[op] == PROMISED || counter < node->promise ||
        counter <= counter_of(node->current))
        return;
    node->promise = counter;
    node->write_state[op] = PROMISED;
    if (op == REWRITE)
        next.rewritten = (uint8_t)kho_max(s->rewritten, node->current);
    bool deletes = op == DELETE || (op == REWRITE && !is_value(next.rewritten));
    next.ops[op].version = (uint8_t)(counter * 2 + deletes);
    next.ops[op].phase = PREPARING;
    if (s->ops[op].phase == PREPARING)
        op_set_phase(&next, op, WRITING,
                     bounds->retry_stale && op == PUT ? WAITING_TO_SEND : IN_TRANSIT);
    STEP(search, &next, "n%d promises counter %d to %s, and reports %s", s->node_names[i], counter,
         op_names[op], version_text(node->current));
}

/* A ballot may have any unused counter. Its range lets the operations come in every order. */
static void ballot_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    uint32_t used = 0;
    for (uint32_t other = 0; other < OPS; other++)
        used |= 1u << counter_of(s->ops[other].version);
    uint8_t above = search_enabled(search, ABOVE_WATERMARK) ? s->watermark : 0;
    uint64_t last =
        kho_max(2u + bounds->rewrite + bounds->arbitrary_clocks, above + 2u + bounds->late_put);
    for (uint8_t counter = (uint8_t)(above + 1); counter <= kho_min(last, COUNTER_MAX); counter++)
        for (uint32_t i = 0; i < NODES && (used >> counter & 1) == 0; i++)
            promise_step(search, s, op, counter, i);
}

static void op_complete(struct state *s, uint32_t op)
{
    s->ops[op].phase = DONE;
    s->x_was_visible |= is_value(s->ops[op].version) && !is_tombstone(s->newest_version);
    s->newest_version = (uint8_t)kho_max(s->newest_version, s->ops[op].version);
}

static void message_steps(struct search *search, const struct state *s, uint32_t op, uint32_t i)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint8_t version = s->ops[op].version;
    if (node->write_state[op] == WAITING_TO_SEND) {
        node->write_state[op] = IN_TRANSIT;
        STEP(search, &next, "%s is sent to n%d", op_names[op], s->node_names[i]);
        return;
    }
    if (node->write_state[op] != IN_TRANSIT)
        return;
    bool overtaken = counter_of(version) < node->promise && version != node->current &&
                     search_enabled(search, PROMISE_REFUSES);
    if (overtaken || refuses_as_stale(search, s, node, version)) {
        if (!bounds->retry_stale || (bounds->rewrite && op != PUT))
            return; /* the refusal is the same as a message that has not arrived */
        node->write_state[op] = REFUSED;
        STEP(search, &next, "n%d refuses %s (promise %d, watermark %d)", s->node_names[i],
             version_text(version), node->promise, s->watermark);
        return;
    }
    node_store(node, version);
    node->write_state[op] = ACKED;
    for (uint32_t k = 0; k < NODES; k++)
        if (k != i && (s->nodes[k].write_state[op] == ACKED || s->nodes[k].current == version))
            next.chosen |= (uint8_t)(1u << counter_of(version));
    /* Unless acknowledgements get lost, the earliest end makes the checks strictest. */
    if (!bounds->resend && s->ops[op].phase == WRITING && is_chosen(&next, version))
        op_complete(&next, op);
    STEP(search, &next, "n%d stores and acknowledges %s", s->node_names[i], version_text(version));
}

static void stale_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    struct state next = *s;
    uint32_t refused = 0, not_stored = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        refused += s->nodes[i].write_state[op] == REFUSED;
        not_stored += s->nodes[i].write_state[op] == REFUSED ||
                      s->nodes[i].write_state[op] == WAITING_TO_SEND;
    }
    bool all_replicas =
        not_stored == NODES || (refused >= MAJORITY && !search_enabled(search, RETRY_ALL_REFUSED));
    bool sent_once = !s->ops[op].was_resent || !search_enabled(search, RETRY_SENT_ONCE);
    if (!bounds->retry_stale || refused == 0 || !all_replicas || !sent_once ||
        s->ops[op].got_new_version)
        return;
    next.ops[op].got_new_version = true;
    op_restart(&next, op);
    if (op == DELETE)
        checks_reset(&next);
    STEP(search, &next, "%s, refused as stale, gets a new version", op_names[op]);
}

/* Resends a write after its connections broke or the epoch changed. Earlier responses no longer
 * count. */
static void op_resend(struct state *s, uint32_t op)
{
    s->ops[op].was_resent = true;
    for (uint32_t i = 0; i < NODES; i++)
        if (s->nodes[i].write_state[op] != NOT_SENT)
            s->nodes[i].write_state[op] = IN_TRANSIT;
}

static void writing_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    struct state next = *s;
    uint32_t acks = 0, responses = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        acks += s->nodes[i].write_state[op] == ACKED;
        responses += s->nodes[i].write_state[op] > IN_TRANSIT;
    }
    if (acks >= MAJORITY) {
        op_complete(&next, op);
        STEP(search, &next, "%s ends with %s", op_names[op], version_text(s->ops[op].version));
        next = *s; /* alternatively, the acknowledgements are lost */
    } else {
        stale_steps(search, s, op);
    }
    if (!bounds->resend || op != PUT || s->ops[op].was_resent || responses == 0)
        return;
    op_resend(&next, op);
    STEP(search, &next, "%s lost its connections, and is sent to all again", op_names[op]);
}

void watermarks_op_steps(struct search *search, const struct state *s, uint32_t op)
{
    if (s->ops[op].phase == IDLE)
        ballot_steps(search, s, op);
    for (uint32_t i = 0; i < NODES && s->ops[op].phase == PREPARING; i++)
        promise_step(search, s, op, counter_of(s->ops[op].version), i);
    for (uint32_t i = 0; i < NODES && s->ops[op].phase >= WRITING; i++)
        message_steps(search, s, op, i);
    if (s->ops[op].phase == WRITING)
        writing_steps(search, s, op);
}

void watermarks_end_epoch(struct search *search, struct state *s)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    for (uint32_t op = 0; op < OPS; op++) {
        if (s->ops[op].phase == PREPARING)
            op_restart(s, op);
        if (s->ops[op].phase == WRITING && bounds->outlives_epoch)
            op_resend(s, op);
        if (s->ops[op].phase >= WRITING && !bounds->outlives_epoch)
            op_set_phase(s, op, DONE, NOT_SENT);
    }
}
