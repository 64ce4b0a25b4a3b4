/* commits.c: models R1 for one key. Once a write is acknowledged, every later read returns it or a
 * newer one, whatever crashes, and reads are monotonic.
 *
 * R1 concerns the nodes, so the clients are simpler than those of ballots.c, and collect no
 * promises. A put queries a majority for the highest version, chooses a higher one, and sends it to
 * all replicas. A get queries a majority, and writes the highest version back unless that whole
 * majority has it.
 *
 * Modelled:
 *
 * - commits in flight, which complete in any order but are applied in log order;
 * - a process that crashes and restarts with any prefix of its commits in the log, possibly only in
 *   the disk's cache;
 * - a power failure, which loses that cache;
 * - messages that are delayed, duplicated or lost;
 * - clients that die with a write half sent;
 * - arbitrary clocks: a put may choose any counter above the highest one reported.
 *
 * Not modelled: damage (damage.c), epochs (mapchange.c), deletes (watermarks.c), and values,
 * because a version identifies its value.
 *
 * The implementation is in:
 *
 * - node/store/log/log_apply.c: applies commits to the index in order, before they are
 *   acknowledged;
 * - node/store/store_write.c: decides when a write can be acknowledged without storing it;
 * - node/server/data/handle_write.c: chooses the sequence that a response waits for;
 * - node/store/recovery/recovery.c: flushes the log before the node serves. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum {
    NODES = 3,
    MAJORITY = 2,
    PUTS = 2,
    GETS = 2,
    OPS = PUTS + GETS,
    COMMITS_MAX = 2,
    COUNTER_MAX = 3
};
/* A duplicate message carries this value in place of an operation's index, because its
 * acknowledgement is one that no operation waits for. */
enum { NO_OPERATION = OPS };

enum commits_clause {
    DURABLE,
    IN_ORDER,
    FLUSH,
    WAIT_HIGHER,
    WRITE_BACK,
    WRITE_MAJORITY,
    READ_MAJORITY,
    QUERY_MAJORITY,
    VERSION_ABOVE
};

static const struct clause commits_clauses[] = {
    [DURABLE] = {"visible-durable", "a record is visible only once its commit is durable", "crash",
                 NULL},
    [IN_ORDER] = {"in-order", "a commit is applied after all earlier commits", "puts", NULL},
    [FLUSH] = {"flush", "a restarted node flushes its log before it serves", "crash", NULL},
    [WAIT_HIGHER] =
        {"wait-higher",
         "a write below a version in flight is acknowledged only when that version commits", "puts",
         NULL},
    [WRITE_BACK] = {"write-back", "a get writes back what a majority may not have", "reads", NULL},
    [WRITE_MAJORITY] = {"write-majority", "a put is done with W acknowledgements", "reads", NULL},
    [READ_MAJORITY] = {"read-majority", "a get queries Q replicas", "reads", NULL},
    [QUERY_MAJORITY] = {"query-majority", "a put queries Q replicas for the highest version",
                        "puts", NULL},
    [VERSION_ABOVE] = {"version-above", "a put chooses a version above the highest one reported",
                       "puts", NULL},
};

struct commits_bounds {
    uint8_t puts, gets, restarts, power_failures, client_deaths;
    bool duplicated; /* messages of a put may be duplicated */
};

static const struct scenario commits_scenarios[] = {
    {"reads", "1 put, 2 gets, a client dies, messages are duplicated",
     &(struct commits_bounds){.puts = 1, .gets = 2, .client_deaths = 1, .duplicated = true}},
    {"crash", "1 put, 2 gets, 2 restarts, a power failure, a client dies, messages are duplicated",
     &(struct commits_bounds){.puts = 1,
                              .gets = 2,
                              .restarts = 2,
                              .power_failures = 1,
                              .client_deaths = 1,
                              .duplicated = true}},
    {"puts", "2 puts, 1 get, a restart, a power failure",
     &(struct commits_bounds){.puts = 2, .gets = 1, .restarts = 1, .power_failures = 1}},
    {"pairs", "2 puts, 2 gets", &(struct commits_bounds){.puts = 2, .gets = 2}},
};

/* The state of an operation's write at one node. */
enum { NOT_SENT, IN_TRANSIT, IN_FLIGHT, ACKED };
/* The phases of an operation. DEAD means that its client died, but its messages may still
 * arrive. */
enum { IDLE, QUERYING, WRITING, DONE, DEAD };

struct commit {
    uint8_t version, op, written;
};

struct node {
    /* The highest version that reads see, and the highest that survives a power failure. */
    uint8_t visible, durable;
    uint8_t commit_count;
    struct commit commits[COMMITS_MAX];
    uint8_t
        reported_version[OPS]; /* the version that it reported, plus 1; 0 if it has not responded */
    uint8_t write_state[OPS];
    uint8_t duplicated; /* bit per put that has arrived twice */
};

struct op {
    uint8_t phase;
    uint8_t version;
    uint8_t required_version; /* the newest version that was acknowledged or read when the operation
                                 began */
};

struct state {
    struct node nodes[NODES];
    struct op ops[OPS];
    uint8_t newest_version; /* the newest version that was acknowledged or read */
    uint8_t restarts, power_failures, client_deaths, violation;
    uint8_t node_names[NODES];
};

enum { NO_VIOLATION, STALE_READ, VERSION_TOO_LOW };

static const char *const op_names[OPS] = {"put X", "put Y", "get 1", "get 2"};

static bool is_put(uint32_t op)
{
    return op < PUTS;
}

/* --- A node ----------------------------------------------------------------------------------- */

static void acknowledge(struct node *node, uint8_t op)
{
    if (op != NO_OPERATION && node->write_state[op] == IN_FLIGHT)
        node->write_state[op] = ACKED;
}

static void apply_first_commit(struct node *node)
{
    struct commit *first = &node->commits[0];
    node->visible = (uint8_t)kho_max(node->visible, first->version);
    node->durable = (uint8_t)kho_max(node->durable, first->version);
    acknowledge(node, first->op);
    memmove(first, first + 1, sizeof *first * (COMMITS_MAX - 1));
    memset(&node->commits[--node->commit_count], 0, sizeof *first);
}

static void commit_written(struct search *search, struct node *node, uint32_t at)
{
    node->commits[at].written = true;
    if (!search_enabled(search, IN_ORDER)) {
        node->visible = (uint8_t)kho_max(node->visible, node->commits[at].version);
        acknowledge(node, node->commits[at].op);
    }
    while (node->commit_count > 0 && node->commits[0].written)
        apply_first_commit(node);
}

/* Handles a write as node/store/store_write.c does. Returns false if the write must wait because
 * too many commits are in flight. */
static bool write_accepted(struct search *search, struct node *node, uint8_t op, uint8_t version)
{
    bool superseded = version <= node->visible;
    for (uint32_t k = 0; k < node->commit_count && !search_enabled(search, WAIT_HIGHER); k++)
        superseded |= node->commits[k].version >= version;
    if (superseded) {
        if (op != NO_OPERATION)
            node->write_state[op] = ACKED;
        return true;
    }
    if (node->commit_count == COMMITS_MAX)
        return false;
    node->commits[node->commit_count++] = (struct commit){.version = version, .op = op};
    if (op != NO_OPERATION)
        node->write_state[op] = IN_FLIGHT;
    if (!search_enabled(search, DURABLE))
        node->visible = (uint8_t)kho_max(node->visible, version);
    return true;
}

/* Restarts a node whose log contains the first `kept` of its commits in flight. Its connections
 * break, so clients resend the writes that were not acknowledged. */
static void node_restart(struct node *node, uint32_t kept, bool flushed)
{
    uint8_t found = node->durable;
    for (uint32_t k = 0; k < node->commit_count; k++) {
        const struct commit *commit = &node->commits[k];
        if (k < kept)
            found = (uint8_t)kho_max(found, commit->version);
        if (commit->op != NO_OPERATION && node->write_state[commit->op] == IN_FLIGHT)
            node->write_state[commit->op] = IN_TRANSIT;
    }
    memset(node->commits, 0, sizeof node->commits);
    node->commit_count = 0;
    node->visible = found;
    if (flushed)
        node->durable = found;
}

static void node_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct commits_bounds *bounds = search_bounds(search);
    const struct node *node = &s->nodes[i];
    int name = s->node_names[i];
    for (uint32_t k = 0; k < node->commit_count; k++) {
        struct state next = *s;
        if (node->commits[k].written)
            continue;
        commit_written(search, &next.nodes[i], k);
        search_step(search, &next, "n%d: the commit of version %d is written", name,
                    node->commits[k].version);
    }
    for (uint32_t kept = 0; kept <= node->commit_count; kept++) {
        struct state next = *s;
        if (s->restarts == bounds->restarts || node->commit_count == 0)
            break;
        next.restarts++;
        node_restart(&next.nodes[i], kept, search_enabled(search, FLUSH));
        search_step(search, &next, "n%d: dies, starts again and reads version %d from its log",
                    name, next.nodes[i].visible);
    }
    for (uint32_t kept = 0; kept <= node->commit_count; kept++) {
        struct state next = *s;
        if (s->power_failures == bounds->power_failures ||
            (node->commit_count == 0 && node->visible == node->durable))
            break;
        next.power_failures++;
        node_restart(&next.nodes[i], kept, true);
        search_step(search, &next, "n%d: loses power, and comes back with version %d", name,
                    next.nodes[i].visible);
    }
}

/* --- An operation ----------------------------------------------------------------------------- */

static void op_complete(struct state *s, uint32_t op, uint8_t version)
{
    s->ops[op].phase = DONE;
    if (!is_put(op) && version < s->ops[op].required_version)
        s->violation = STALE_READ;
    s->newest_version = (uint8_t)kho_max(s->newest_version, version);
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].reported_version[op] = 0;
}

static void put_chooses_version(struct search *search, const struct state *s, uint32_t op,
                                uint8_t highest)
{
    const struct commits_bounds *bounds = search_bounds(search);
    bool above = search_enabled(search, VERSION_ABOVE);
    /* The new counter follows the clock, so it may be any value above the highest reported one.
     * More than one value is tried only if there is a second put, because only their order matters.
     * A version is encoded as counter * PUTS + op, so `op` serves as the writer id. */
    uint32_t last = (uint32_t)kho_min(highest / PUTS + bounds->puts, COUNTER_MAX);
    for (uint32_t counter = above ? highest / PUTS + 1 : 1; counter <= last; counter++) {
        struct state next = *s;
        struct op *put = &next.ops[op];
        put->phase = WRITING;
        put->version = (uint8_t)(counter * PUTS + op);
        if (put->version <= put->required_version)
            next.violation = VERSION_TOO_LOW;
        put->required_version = 0;
        for (uint32_t i = 0; i < NODES; i++) {
            next.nodes[i].reported_version[op] = 0;
            next.nodes[i].write_state[op] = IN_TRANSIT;
        }
        search_step(search, &next, "%s chooses version %d", op_names[op], put->version);
    }
}

static void get_chooses_version(struct search *search, const struct state *s, uint32_t op,
                                uint8_t highest, uint32_t voters)
{
    struct state next = *s;
    uint32_t agree = 0;
    next.ops[op].version = highest;
    for (uint32_t i = 0; i < NODES; i++) {
        bool has_highest =
            (voters >> i & 1) != 0 && s->nodes[i].reported_version[op] == highest + 1;
        next.nodes[i].write_state[op] = has_highest ? ACKED : IN_TRANSIT;
        agree += has_highest;
    }
    if (agree >= MAJORITY || highest == 0 || !search_enabled(search, WRITE_BACK)) {
        for (uint32_t i = 0; i < NODES; i++)
            next.nodes[i].write_state[op] = NOT_SENT;
        op_complete(&next, op, highest);
        search_step(search, &next, "%s returns version %d; it must return %d or newer",
                    op_names[op], highest, s->ops[op].required_version);
        return;
    }
    next.ops[op].phase = WRITING;
    for (uint32_t i = 0; i < NODES; i++)
        next.nodes[i].reported_version[op] = 0;
    search_step(search, &next, "%s writes version %d back", op_names[op], highest);
}

/* Nodes respond to the query, and the client may proceed with any majority of the responses. */
static void query_steps(struct search *search, const struct state *s, uint32_t op)
{
    bool needs_majority = search_enabled(search, is_put(op) ? QUERY_MAJORITY : READ_MAJORITY);
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        if (s->nodes[i].reported_version[op] != 0)
            continue;
        next.nodes[i].reported_version[op] = s->nodes[i].visible + 1;
        search_step(search, &next, "n%d responds to %s with version %d", s->node_names[i],
                    op_names[op], s->nodes[i].visible);
    }
    for (uint32_t voters = 1; voters < 1u << NODES; voters++) {
        bool all_responded = true;
        uint8_t highest = 0;
        for (uint32_t i = 0; i < NODES; i++) {
            if ((voters >> i & 1) == 0)
                continue;
            all_responded &= s->nodes[i].reported_version[op] != 0;
            highest = (uint8_t)kho_max(highest, s->nodes[i].reported_version[op]);
        }
        if (!all_responded || __builtin_popcount(voters) < (needs_majority ? MAJORITY : 1))
            continue;
        if (is_put(op))
            put_chooses_version(search, s, op, highest - 1);
        else
            get_chooses_version(search, s, op, highest - 1, voters);
    }
}

/* Messages in transit arrive, even if their sender has finished or died. */
static void message_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct commits_bounds *bounds = search_bounds(search);
    for (uint32_t i = 0; i < NODES; i++) {
        const struct node *node = &s->nodes[i];
        struct state next = *s;
        if (node->write_state[op] == IN_TRANSIT &&
            write_accepted(search, &next.nodes[i], (uint8_t)op, s->ops[op].version))
            search_step(search, &next, "n%d accepts version %d of %s", s->node_names[i],
                        s->ops[op].version, op_names[op]);
        next = *s;
        if (!bounds->duplicated || !is_put(op) || (node->duplicated >> op & 1) != 0 ||
            node->write_state[op] < IN_FLIGHT)
            continue;
        next.nodes[i].duplicated |= (uint8_t)(1u << op);
        if (write_accepted(search, &next.nodes[i], NO_OPERATION, s->ops[op].version))
            search_step(search, &next, "n%d accepts version %d of %s from a duplicate message",
                        s->node_names[i], s->ops[op].version, op_names[op]);
    }
}

static void writing_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct commits_bounds *bounds = search_bounds(search);
    struct state next = *s;
    uint32_t acks = 0;
    for (uint32_t i = 0; i < NODES; i++)
        acks += s->nodes[i].write_state[op] == ACKED;
    if (acks >= (is_put(op) && !search_enabled(search, WRITE_MAJORITY) ? 1 : MAJORITY)) {
        op_complete(&next, op, s->ops[op].version);
        search_step(search, &next, "%s ends with version %d", op_names[op], s->ops[op].version);
    }
    next = *s;
    if (s->client_deaths == bounds->client_deaths)
        return;
    next.client_deaths++;
    next.ops[op].phase = DEAD;
    search_step(search, &next, "the client of %s dies", op_names[op]);
}

static void op_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct commits_bounds *bounds = search_bounds(search);
    uint8_t phase = s->ops[op].phase;
    if (is_put(op) ? op >= bounds->puts : op - PUTS >= bounds->gets)
        return;
    /* The second get starts after the first has ended, so it must see at least the same version. */
    bool waits_for_first_get = op == PUTS + 1 && s->ops[PUTS].phase != DONE;
    if (phase == IDLE && !waits_for_first_get) {
        struct state next = *s;
        next.ops[op].phase = QUERYING;
        next.ops[op].required_version = s->newest_version;
        search_step(search, &next, "%s begins", op_names[op]);
    }
    if (phase == QUERYING)
        query_steps(search, s, op);
    if (phase >= WRITING)
        message_steps(search, s, op);
    if (phase == WRITING)
        writing_steps(search, s, op);
}

/* --- The model -------------------------------------------------------------------------------- */

static void commits_begin(void *state, const void *bounds)
{
    struct state *s = state;
    (void)bounds;
    for (uint32_t i = 0; i < NODES; i++)
        s->node_names[i] = (uint8_t)i;
}

static void commits_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    for (uint32_t op = 0; op < OPS; op++)
        op_steps(search, s, op);
    for (uint32_t i = 0; i < NODES; i++)
        node_steps(search, s, i);
}

static void commits_sort(void *state)
{
    struct state *s = state;
    nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, NODES);
}

static const char *commits_violation(const void *state)
{
    static const char *const descriptions[] = {
        [STALE_READ] = "a read missed a version that was acknowledged or read before it",
        [VERSION_TOO_LOW] =
            "a write chose a version that is not above an earlier acknowledged one"};
    return descriptions[((const struct state *)state)->violation];
}

const struct model model_commits = {
    .name = "commits",
    .rules = "R1",
    .scenarios = commits_scenarios,
    .scenario_count = KHO_COUNT_OF(commits_scenarios),
    .clauses = commits_clauses,
    .clause_count = KHO_COUNT_OF(commits_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = commits_begin,
    .expand = commits_expand,
    .canonicalize = commits_sort,
    .violation = commits_violation,
};
