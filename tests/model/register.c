/* register.c: R1 and the register of a key: a write that was acknowledged is seen by all that is
 * read later, whatever crashes, and reads never go back.
 *
 * After Attiya, Bar-Noy and Dolev: a put asks a majority for the highest version, takes a higher
 * one and sends it to all; a get asks a majority, and writes back what not all of it have.
 *
 * Modelled: a node's commits in flight, which end in any order and land in theirs; a process that
 * dies and starts again, with any first part of its commits in the log and what was read there
 * perhaps in the disk's cache only; power that fails, which takes that cache; messages that come
 * late, twice, or never; clients that die with a write half sent; clocks that say what they like
 * (a put takes any counter above what it was told). Not modelled: damage (damage.c), epochs
 * (mapchange.c), deletes (floors.c); values, since a version names one.
 *
 * The rule in the code: node/log_land.c (commits land in order, then are in the index and
 * acknowledged), node/store_write.c judge() (what answers for a write that isn't stored),
 * node/serve_write.c (which sequence an answer waits for), node/recover.c (flushed before it is
 * served), client/item.c (stamp and write), client/read.c (votes and write-back). */
#include "tests/model/models.h"

#include <base/base.h>

enum {
    NODES = 3,
    MAJORITY = 2,
    PUTS = 2,
    GETS = 2,
    OPS = PUTS + GETS,
    FLYING = 2,
    COUNTER_MAX = 3
};
enum { NOBODY = OPS }; /* waits for the acknowledgement of a message that came twice */

enum register_clause {
    DURABLE,
    IN_ORDER,
    FLUSH,
    WAIT_HIGHER,
    WRITE_BACK,
    WRITE_MAJORITY,
    READ_MAJORITY,
    STAMP_MAJORITY,
    STAMP_ABOVE
};

static const struct clause register_clauses[] = {
    [DURABLE] = {"visible-durable", "a record is told only once its commit is durable", "crash",
                 NULL},
    [IN_ORDER] = {"in-order", "a commit lands after all before it", "puts", NULL},
    [FLUSH] = {"flush", "a start flushes what it read before it serves", "crash", NULL},
    [WAIT_HIGHER] = {"wait-higher", "a write below one in flight is acknowledged with that", "puts",
                     NULL},
    [WRITE_BACK] = {"write-back", "a get writes back what a majority may not have", "reads", NULL},
    [WRITE_MAJORITY] = {"write-majority", "a put is done with W acknowledgements", "reads", NULL},
    [READ_MAJORITY] = {"read-majority", "a get asks Q", "reads", NULL},
    [STAMP_MAJORITY] = {"stamp-majority", "a put asks Q for the highest version", "puts", NULL},
    [STAMP_ABOVE] = {"stamp-above", "a put takes a version above what it was told", "puts", NULL},
};

struct register_bounds {
    uint8_t puts, gets, restarts, cuts, deaths;
    bool twice; /* messages of a put may come twice */
};

static const struct world register_worlds[] = {
    {"reads", "1 put, 2 gets, a client dies, messages come twice",
     &(struct register_bounds){.puts = 1, .gets = 2, .deaths = 1, .twice = true}},
    {"crash", "1 put, 2 gets, 2 restarts, a power cut, a client dies, messages come twice",
     &(struct register_bounds){
         .puts = 1, .gets = 2, .restarts = 2, .cuts = 1, .deaths = 1, .twice = true}},
    {"puts", "2 puts, 1 get, a restart, a power cut",
     &(struct register_bounds){.puts = 2, .gets = 1, .restarts = 1, .cuts = 1}},
    {"pairs", "2 puts, 2 gets", &(struct register_bounds){.puts = 2, .gets = 2}},
};

/* What became of an operation's request at a node. */
enum { NOT_SENT, ON_ITS_WAY, IN_FLIGHT, ACKED };
/* ENDS of an operation: DONE, or its client died and only its messages live on. */
enum { IDLE, ASKING, WRITING, DONE, DEAD };

struct commit {
    uint8_t version, op, written;
};

struct node {
    uint8_t visible, durable; /* the highest version that is told, that outlives a power cut */
    uint8_t flying;
    struct commit commits[FLYING];
    uint8_t told[OPS]; /* the version it told, plus 1; 0: it hasn't answered */
    uint8_t sent[OPS];
    uint8_t twice; /* bit: the put came here twice */
};

struct op {
    uint8_t phase;
    uint8_t version;
    uint8_t needed; /* the newest that was acknowledged or read when it began */
};

struct state {
    struct node nodes[NODES];
    struct op ops[OPS];
    uint8_t newest; /* acknowledged or read */
    uint8_t restarts, cuts, deaths, broken;
    uint8_t names[NODES];
};

enum { NOTHING_BROKEN, STALE_READ, LOW_STAMP };

static const char *const op_names[OPS] = {"put X", "put Y", "get 1", "get 2"};

static bool is_put(uint32_t op)
{
    return op < PUTS;
}

/* --- A node ----------------------------------------------------------------------------------- */

static void acknowledge(struct node *node, uint8_t op)
{
    if (op != NOBODY && node->sent[op] == IN_FLIGHT)
        node->sent[op] = ACKED;
}

static void first_lands(struct node *node)
{
    struct commit *first = &node->commits[0];
    node->visible = (uint8_t)kho_max(node->visible, first->version);
    node->durable = (uint8_t)kho_max(node->durable, first->version);
    acknowledge(node, first->op);
    memmove(first, first + 1, sizeof *first * (FLYING - 1));
    memset(&node->commits[--node->flying], 0, sizeof *first);
}

static void commit_written(struct search *search, struct node *node, uint32_t at)
{
    node->commits[at].written = true;
    if (!search_keeps(search, IN_ORDER)) {
        node->visible = (uint8_t)kho_max(node->visible, node->commits[at].version);
        acknowledge(node, node->commits[at].op);
    }
    while (node->flying > 0 && node->commits[0].written)
        first_lands(node);
}

/* judge() of node/store_write.c. False: there is no room for another commit, so it waits. */
static bool write_taken(struct search *search, struct node *node, uint8_t op, uint8_t version)
{
    bool there = version <= node->visible;
    for (uint32_t k = 0; k < node->flying && !search_keeps(search, WAIT_HIGHER); k++)
        there |= node->commits[k].version >= version;
    if (there) {
        if (op != NOBODY)
            node->sent[op] = ACKED;
        return true;
    }
    if (node->flying == FLYING)
        return false;
    node->commits[node->flying++] = (struct commit){.version = version, .op = op};
    if (op != NOBODY)
        node->sent[op] = IN_FLIGHT;
    if (!search_keeps(search, DURABLE))
        node->visible = (uint8_t)kho_max(node->visible, version);
    return true;
}

/* The process ended; the first `kept` of its commits are in the log. Connections break, so what
 * wasn't acknowledged is sent again. */
static void node_starts(struct node *node, uint32_t kept, bool flushed)
{
    uint8_t found = node->durable;
    for (uint32_t k = 0; k < node->flying; k++) {
        const struct commit *commit = &node->commits[k];
        if (k < kept)
            found = (uint8_t)kho_max(found, commit->version);
        if (commit->op != NOBODY && node->sent[commit->op] == IN_FLIGHT)
            node->sent[commit->op] = ON_ITS_WAY;
    }
    memset(node->commits, 0, sizeof node->commits);
    node->flying = 0;
    node->visible = found;
    if (flushed)
        node->durable = found;
}

static void node_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct register_bounds *bounds = search_bounds(search);
    const struct node *node = &s->nodes[i];
    int name = s->names[i];
    for (uint32_t k = 0; k < node->flying; k++) {
        struct state next = *s;
        if (node->commits[k].written)
            continue;
        commit_written(search, &next.nodes[i], k);
        search_step(search, &next, "n%d: the commit of version %d is written", name,
                    node->commits[k].version);
    }
    for (uint32_t kept = 0; kept <= node->flying; kept++) {
        struct state next = *s;
        if (s->restarts == bounds->restarts || node->flying == 0)
            break;
        next.restarts++;
        node_starts(&next.nodes[i], kept, search_keeps(search, FLUSH));
        search_step(search, &next, "n%d: dies, starts again and reads version %d from its log",
                    name, next.nodes[i].visible);
    }
    for (uint32_t kept = 0; kept <= node->flying; kept++) {
        struct state next = *s;
        if (s->cuts == bounds->cuts || (node->flying == 0 && node->visible == node->durable))
            break;
        next.cuts++;
        node_starts(&next.nodes[i], kept, true);
        search_step(search, &next, "n%d: loses power, and comes back with version %d", name,
                    next.nodes[i].visible);
    }
}

/* --- An operation ----------------------------------------------------------------------------- */

static void ends(struct state *s, uint32_t op, uint8_t version)
{
    s->ops[op].phase = DONE;
    if (!is_put(op) && version < s->ops[op].needed)
        s->broken = STALE_READ;
    s->newest = (uint8_t)kho_max(s->newest, version);
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].told[op] = 0;
}

static void put_stamps(struct search *search, const struct state *s, uint32_t op, uint8_t highest)
{
    const struct register_bounds *bounds = search_bounds(search);
    bool above = search_keeps(search, STAMP_ABOVE);
    /* Clocks say what they like, which matters only where there is another put. */
    uint32_t last = (uint32_t)kho_min(highest / PUTS + bounds->puts, COUNTER_MAX);
    for (uint32_t counter = above ? highest / PUTS + 1 : 1; counter <= last; counter++) {
        struct state next = *s;
        struct op *put = &next.ops[op];
        put->phase = WRITING;
        put->version = (uint8_t)(counter * PUTS + op);
        if (put->version <= put->needed)
            next.broken = LOW_STAMP;
        put->needed = 0;
        for (uint32_t i = 0; i < NODES; i++) {
            next.nodes[i].told[op] = 0;
            next.nodes[i].sent[op] = ON_ITS_WAY;
        }
        search_step(search, &next, "%s takes version %d", op_names[op], put->version);
    }
}

static void get_decides(struct search *search, const struct state *s, uint32_t op, uint8_t highest,
                        uint32_t voters)
{
    struct state next = *s;
    uint32_t agree = 0;
    next.ops[op].version = highest;
    for (uint32_t i = 0; i < NODES; i++) {
        bool has = (voters >> i & 1) != 0 && s->nodes[i].told[op] == highest + 1;
        next.nodes[i].sent[op] = has ? ACKED : ON_ITS_WAY;
        agree += has;
    }
    if (agree >= MAJORITY || highest == 0 || !search_keeps(search, WRITE_BACK)) {
        for (uint32_t i = 0; i < NODES; i++)
            next.nodes[i].sent[op] = NOT_SENT;
        ends(&next, op, highest);
        search_step(search, &next, "%s returns version %d; %d or newer was promised", op_names[op],
                    highest, s->ops[op].needed);
        return;
    }
    next.ops[op].phase = WRITING;
    for (uint32_t i = 0; i < NODES; i++)
        next.nodes[i].told[op] = 0;
    search_step(search, &next, "%s writes version %d back", op_names[op], highest);
}

/* Any majority of those that answered may be the one that is heard. */
static void asking_steps(struct search *search, const struct state *s, uint32_t op)
{
    bool all = search_keeps(search, is_put(op) ? STAMP_MAJORITY : READ_MAJORITY);
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        if (s->nodes[i].told[op] != 0)
            continue;
        next.nodes[i].told[op] = s->nodes[i].visible + 1;
        search_step(search, &next, "n%d tells %s version %d", s->names[i], op_names[op],
                    s->nodes[i].visible);
    }
    for (uint32_t voters = 1; voters < 1u << NODES; voters++) {
        bool heard = true;
        uint8_t highest = 0;
        for (uint32_t i = 0; i < NODES; i++) {
            if ((voters >> i & 1) == 0)
                continue;
            heard &= s->nodes[i].told[op] != 0;
            highest = (uint8_t)kho_max(highest, s->nodes[i].told[op]);
        }
        if (!heard || __builtin_popcount(voters) < (all ? MAJORITY : 1))
            continue;
        if (is_put(op))
            put_stamps(search, s, op, highest - 1);
        else
            get_decides(search, s, op, highest - 1, voters);
    }
}

/* Messages that are on their way arrive, whatever became of who sent them. */
static void message_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct register_bounds *bounds = search_bounds(search);
    for (uint32_t i = 0; i < NODES; i++) {
        const struct node *node = &s->nodes[i];
        struct state next = *s;
        if (node->sent[op] == ON_ITS_WAY &&
            write_taken(search, &next.nodes[i], (uint8_t)op, s->ops[op].version))
            search_step(search, &next, "n%d takes version %d of %s", s->names[i],
                        s->ops[op].version, op_names[op]);
        next = *s;
        if (!bounds->twice || !is_put(op) || (node->twice >> op & 1) != 0 ||
            node->sent[op] < IN_FLIGHT)
            continue;
        next.nodes[i].twice |= (uint8_t)(1u << op);
        if (write_taken(search, &next.nodes[i], NOBODY, s->ops[op].version))
            search_step(search, &next, "n%d takes version %d of %s, come a second time",
                        s->names[i], s->ops[op].version, op_names[op]);
    }
}

static void writing_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct register_bounds *bounds = search_bounds(search);
    struct state next = *s;
    uint32_t acks = 0;
    for (uint32_t i = 0; i < NODES; i++)
        acks += s->nodes[i].sent[op] == ACKED;
    if (acks >= (is_put(op) && !search_keeps(search, WRITE_MAJORITY) ? 1 : MAJORITY)) {
        ends(&next, op, s->ops[op].version);
        search_step(search, &next, "%s ends with version %d", op_names[op], s->ops[op].version);
    }
    next = *s;
    if (s->deaths == bounds->deaths)
        return;
    next.deaths++;
    next.ops[op].phase = DEAD;
    search_step(search, &next, "the client of %s dies", op_names[op]);
}

static void op_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct register_bounds *bounds = search_bounds(search);
    uint8_t phase = s->ops[op].phase;
    if (is_put(op) ? op >= bounds->puts : op - PUTS >= bounds->gets)
        return;
    /* The second get comes after the first: what one saw the other must not miss. */
    bool waits = op == PUTS + 1 && s->ops[PUTS].phase != DONE;
    if (phase == IDLE && !waits) {
        struct state next = *s;
        next.ops[op].phase = ASKING;
        next.ops[op].needed = s->newest;
        search_step(search, &next, "%s begins", op_names[op]);
    }
    if (phase == ASKING)
        asking_steps(search, s, op);
    if (phase >= WRITING)
        message_steps(search, s, op);
    if (phase == WRITING)
        writing_steps(search, s, op);
}

/* --- The model -------------------------------------------------------------------------------- */

static void register_begin(void *state, const void *bounds)
{
    struct state *s = state;
    (void)bounds;
    for (uint32_t i = 0; i < NODES; i++)
        s->names[i] = (uint8_t)i;
}

static void register_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    for (uint32_t op = 0; op < OPS; op++)
        op_steps(search, s, op);
    for (uint32_t i = 0; i < NODES; i++)
        node_steps(search, s, i);
}

static void register_sort(void *state)
{
    struct state *s = state;
    columns_sort(s->nodes, sizeof s->nodes[0], s->names, NODES);
}

static const char *register_broken(const void *state)
{
    static const char *const promises[] = {
        [STALE_READ] = "a read missed what was acknowledged or read before it",
        [LOW_STAMP] = "a write took a version that is not above what was acknowledged before it"};
    return promises[((const struct state *)state)->broken];
}

const struct model model_register = {
    .name = "register",
    .rules = "R1",
    .worlds = register_worlds,
    .world_count = KHO_COUNT_OF(register_worlds),
    .clauses = register_clauses,
    .clause_count = KHO_COUNT_OF(register_clauses),
    .state_size = sizeof(struct state),
    .state_hashed = offsetof(struct state, names),
    .begin = register_begin,
    .expand = register_expand,
    .sort = register_sort,
    .broken = register_broken,
};
