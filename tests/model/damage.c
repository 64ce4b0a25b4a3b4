/* damage.c: models R2 and R3. A replica never reports lost data as absent, and a replica that may
 * have lost data votes again only when that is safe.
 *
 * Modelled:
 *
 * - a *damaged* replica, which has lost the key's record, knows it, and responds "unknown";
 * - a *suspect* replica, which may have lost the record, after a doubtful log tail or a power
 *   failure of the whole site;
 * - the epoch, which repair raises, and which each node and client adopts at its own time;
 * - repair, which lists the replicas one by one in that epoch, copies, and clears the damage
 *   marker;
 * - concurrent puts and gets, whose responses count only in their own epoch.
 *
 * At most one replica has really lost data at a time, except in the scenario "overlap".
 *
 * Not modelled:
 *
 * - commits in flight (commits.c);
 * - late messages of an older epoch, and placement changes (mapchange.c);
 * - a lost value whose version is known. That replica votes normally, a reader that needs the value
 *   waits, and a version that was never acknowledged may be discarded
 *   (client/lib/repair/repair_discard.c);
 * - a loss that the replica does not notice. The checkpoint in the manifest confines that to the
 *   window that node/doc/durability.md states, and the simulator checks it
 *   (tests/sim/disk/ledger.h).
 *
 * The implementation is in:
 *
 * - node/store/state/damage.c and node/store/recovery/replay_damage.c: set damage markers;
 * - node/store/store_query.c: a damaged replica responds "unknown";
 * - node/store/store_map.c: a marker is cleared only in a later epoch than it was set in;
 * - client/lib/repair/repair_partition.c: proves that a replica's versions are at least as new as
 * those of other replicas, which it then "dominates";
 * - client/lib/repair/repair.c: raises the epoch;
 * - client/lib/kv/quorum/: a suspect's response is not a vote.
 *
 * As in the implementation, repair may list a suspect replica. With three replicas, it always needs
 * both others. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES = 3, MAJORITY = 2, PUTS = 2, GETS = 2, OPS = PUTS + GETS, COUNTER_MAX = 3 };

enum damage_clause {
    DAMAGED_REPORTS_UNKNOWN,
    DOMINATE_TWO,
    RAISED_EPOCH,
    LISTED_IN_EPOCH,
    LISTED_INTACT,
    LOWER_REFUSED,
    HIGHER_REFUSED,
    COUNT_IN_EPOCH,
    SUSPECT_NO_VOTE,
    SUSPECT_WITH_KEY_NO_VOTE,
    SUSPECT_NO_QUERY_VOTE,
    QUORUM_OF_ALL
};

static const struct clause damage_clauses[] = {
    [DAMAGED_REPORTS_UNKNOWN] =
        {"damaged-silent", "a damaged replica reports no version to a read or a version query",
         "damage", NULL},
    [DOMINATE_TWO] = {"dominate-two",
                      "a damage marker is cleared once the replica dominates R - W + 1 others",
                      "damage", NULL},
    [RAISED_EPOCH] = {"raised-epoch",
                      "a marker is cleared only in a later epoch than that of the damage", "damage",
                      NULL},
    [LISTED_IN_EPOCH] = {"listed-in-epoch", "a listed replica holds the raised epoch", "damage",
                         NULL},
    [LISTED_INTACT] = {"listed-intact", "a listed replica is not damaged itself", "overlap", NULL},
    [LOWER_REFUSED] = {"lower-refused", "a node refuses requests below its epoch", "damage", NULL},
    [HIGHER_REFUSED] = {"higher-refused", "a node refuses requests above its epoch", "tails", NULL},
    [COUNT_IN_EPOCH] = {"count-in-epoch", "responses count only in their own epoch", "damage",
                        NULL},
    [SUSPECT_NO_VOTE] = {"suspect-no-vote", "a suspect replica's response is not a vote", "tails",
                         NULL},
    [SUSPECT_WITH_KEY_NO_VOTE] = {"suspect-never",
                                  "a suspect replica does not vote even if it has the key", "older",
                                  NULL},
    [SUSPECT_NO_QUERY_VOTE] = {"suspect-query",
                               "a suspect replica does not vote in a version query", "versions",
                               NULL},
    [QUORUM_OF_ALL] = {"quorum-of-all",
                       "a quorum is Q of all R replicas, not a majority of the unsuspected ones",
                       "site", NULL},
};

struct damage_bounds {
    uint8_t puts, gets;
    uint8_t damages;       /* how often a replica loses the key and knows it */
    uint8_t corruptions;   /* how often a replica loses the key and is only suspect */
    uint8_t suspect_tails; /* how often a replica gets a suspect tail but loses nothing */
    /* How often all replicas lose power and become suspect; a key lost then counts in
     * `corruptions`. */
    uint8_t power_failures;
    bool overlap;        /* several replicas may have lost the key at once */
    bool first_put_sent; /* put X has already been sent to all replicas, and clocks stand still */
};

static const struct scenario damage_scenarios[] = {
    {"damage", "1 put, 2 gets, a replica loses the key",
     &(struct damage_bounds){.puts = 1, .gets = 2, .damages = 1}},
    {"sequential", "1 put, 1 get, two replicas lose the key, one after the other",
     &(struct damage_bounds){.puts = 1, .gets = 1, .damages = 2}},
    {"overlap", "1 put, 1 get, two replicas lose the key at once",
     &(struct damage_bounds){.puts = 1, .gets = 1, .damages = 2, .overlap = true}},
    {"tails", "1 put, 1 get, a suspect that lost the key, and one that did not",
     &(struct damage_bounds){.puts = 1, .gets = 1, .corruptions = 1, .suspect_tails = 1}},
    {"versions", "2 puts, a suspect that lost the key",
     &(struct damage_bounds){.puts = 2, .corruptions = 1}},
    {"older", "2 puts, one of them sent already, 1 get, a suspect that lost the key",
     &(struct damage_bounds){.puts = 2, .gets = 1, .corruptions = 1, .first_put_sent = true}},
    {"site", "1 put, 1 get, all lose power, and one loses the key",
     &(struct damage_bounds){.puts = 1, .gets = 1, .corruptions = 1, .power_failures = 1}},
};

enum { INTACT, DAMAGED, SUSPECT };
enum { NOT_SENT, IN_TRANSIT, ACKED };
enum { IDLE, QUERYING, WRITING, DONE };

struct node {
    uint8_t version;
    uint8_t health;
    uint8_t lost;         /* it has lost data that is not repaired yet; used only for the bounds */
    uint8_t epoch;        /* the epoch of its map */
    uint8_t marked_epoch; /* its epoch when its damage marker was set */
    uint8_t
        listed_version; /* the version that the repair pass listed, plus 1; 0 if not listed yet */
    uint8_t listed_damaged;
    uint8_t
        reported_version[OPS]; /* the version that it reported, plus 1; 0 if it has not responded */
    uint8_t was_suspect[OPS];  /* it was suspect when it responded */
    uint8_t write_state[OPS];
};

struct op {
    uint8_t phase, version, required_version, epoch;
};

struct state {
    struct node nodes[NODES];
    struct op ops[OPS];
    uint8_t newest_version; /* the newest version that was acknowledged or read */
    uint8_t epoch;          /* the highest committed epoch */
    uint8_t repair_epoch;   /* the epoch in which repair lists the replicas */
    uint8_t damages, corruptions, suspect_tails, power_failures, violation;
    uint8_t node_names[NODES];
};

enum { NO_VIOLATION, STALE_READ, VERSION_TOO_LOW };

static const char *const op_names[OPS] = {"put X", "put Y", "get 1", "get 2"};
static const char *const health_texts[] = {"", ", though damaged", ", as a suspect"};

static bool is_put(uint32_t op)
{
    return op < PUTS;
}

/* --- Operations ------------------------------------------------------------------------------- */

static void responses_reset(struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].reported_version[op] = s->nodes[i].was_suspect[op] = 0;
}

static void send_to_all(struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].write_state[op] = IN_TRANSIT;
}

/* Returns true if the node serves a request of this epoch (node/server/dispatch.c). */
static bool serves(struct search *search, const struct node *node, uint8_t epoch)
{
    if (node->epoch == epoch)
        return true;
    return !search_enabled(search, node->epoch > epoch ? LOWER_REFUSED : HIGHER_REFUSED);
}

/* Returns true if the responses of the nodes in the mask `voters` form a quorum. */
static bool is_quorum(struct search *search, const struct state *s, uint32_t op, uint32_t voters)
{
    uint32_t votes = 0, unsuspected = 0;
    bool suspects_vote = !search_enabled(search, SUSPECT_NO_VOTE) ||
                         (is_put(op) && !search_enabled(search, SUSPECT_NO_QUERY_VOTE));
    for (uint32_t i = 0; i < NODES; i++) {
        const struct node *node = &s->nodes[i];
        unsuspected += node->health == INTACT;
        if ((voters >> i & 1) == 0)
            continue;
        bool has_version =
            node->reported_version[op] > 1 && !search_enabled(search, SUSPECT_WITH_KEY_NO_VOTE);
        votes += !node->was_suspect[op] || suspects_vote || has_version;
    }
    if (!search_enabled(search, QUORUM_OF_ALL) && unsuspected > 0 && votes * 2 > unsuspected)
        return true;
    return votes >= MAJORITY || voters == (1u << NODES) - 1;
}

static void op_complete(struct state *s, uint32_t op, uint8_t version)
{
    s->ops[op].phase = DONE;
    if (!is_put(op) && version < s->ops[op].required_version)
        s->violation = STALE_READ;
    s->newest_version = (uint8_t)kho_max(s->newest_version, version);
    responses_reset(s, op);
}

static void put_chooses_version(struct search *search, const struct state *s, uint32_t op,
                                uint8_t highest)
{
    const struct damage_bounds *bounds = search_bounds(search);
    /* The new counter follows the clock, so it may be any value above the highest reported one.
     * More than one value is tried only if there is a second put, because only their order
     * matters. */
    uint32_t choices = bounds->first_put_sent ? 1 : bounds->puts;
    for (uint32_t increment = 1; increment <= choices && highest / PUTS + increment <= COUNTER_MAX;
         increment++) {
        struct state next = *s;
        struct op *put = &next.ops[op];
        put->phase = WRITING;
        put->version = (uint8_t)((highest / PUTS + increment) * PUTS + op);
        if (put->version <= put->required_version)
            next.violation = VERSION_TOO_LOW;
        put->required_version = 0;
        responses_reset(&next, op);
        send_to_all(&next, op);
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
        bool has_version =
            (voters >> i & 1) != 0 && s->nodes[i].reported_version[op] == highest + 1;
        next.nodes[i].write_state[op] = has_version ? ACKED : IN_TRANSIT;
        agree += has_version;
    }
    if (agree >= MAJORITY || highest == 0) {
        for (uint32_t i = 0; i < NODES; i++)
            next.nodes[i].write_state[op] = NOT_SENT;
        op_complete(&next, op, highest);
        search_step(search, &next, "%s returns version %d; it must return %d or newer",
                    op_names[op], highest, s->ops[op].required_version);
        return;
    }
    next.ops[op].phase = WRITING;
    responses_reset(&next, op);
    search_step(search, &next, "%s writes version %d back", op_names[op], highest);
}

static void query_steps(struct search *search, const struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        struct node *node = &next.nodes[i];
        if (node->reported_version[op] != 0 || !serves(search, node, s->ops[op].epoch) ||
            (node->health == DAMAGED && search_enabled(search, DAMAGED_REPORTS_UNKNOWN)))
            continue;
        node->reported_version[op] = node->version + 1;
        node->was_suspect[op] = node->health == SUSPECT;
        search_step(search, &next, "n%d responds to %s with version %d%s", s->node_names[i],
                    op_names[op], node->version, health_texts[node->health]);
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
        if (!all_responded || !is_quorum(search, s, op, voters))
            continue;
        if (is_put(op))
            put_chooses_version(search, s, op, highest - 1);
        else
            get_chooses_version(search, s, op, highest - 1, voters);
    }
}

static void writing_steps(struct search *search, const struct state *s, uint32_t op)
{
    uint32_t acks = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        struct node *node = &next.nodes[i];
        acks += s->nodes[i].write_state[op] == ACKED;
        if (node->write_state[op] != IN_TRANSIT || !serves(search, node, s->ops[op].epoch))
            continue;
        node->write_state[op] = ACKED;
        node->version = (uint8_t)kho_max(node->version, s->ops[op].version);
        search_step(search, &next, "n%d stores version %d of %s and acknowledges it%s",
                    s->node_names[i], s->ops[op].version, op_names[op], health_texts[node->health]);
    }
    if (s->ops[op].phase == WRITING && acks >= MAJORITY) {
        struct state next = *s;
        op_complete(&next, op, s->ops[op].version);
        search_step(search, &next, "%s ends with version %d", op_names[op], s->ops[op].version);
    }
}

/* The client learns of a newer map and restarts the operation. Responses from the older epoch no
 * longer count, but a put keeps its version. */
static void op_restart_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct op *current = &s->ops[op];
    for (uint32_t epoch = current->epoch + 1u; epoch <= s->epoch; epoch++) {
        struct state next = *s;
        next.ops[op].epoch = (uint8_t)epoch;
        if (search_enabled(search, COUNT_IN_EPOCH)) {
            responses_reset(&next, op);
            for (uint32_t i = 0; i < NODES; i++)
                next.nodes[i].write_state[op] = NOT_SENT;
            if (is_put(op) && current->phase == WRITING)
                send_to_all(&next, op);
            else
                next.ops[op].phase = QUERYING;
        }
        search_step(search, &next, "%s restarts in epoch %d", op_names[op], epoch);
    }
}

/* Starts a put without a version query, to save states. This is used only for the first put, whose
 * query would find no version. */
static void op_begin_without_query(struct state *s, uint32_t op)
{
    s->ops[op].phase = WRITING;
    s->ops[op].version = PUTS;
    s->ops[op].required_version = 0;
    send_to_all(s, op);
}

static void op_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct damage_bounds *bounds = search_bounds(search);
    uint8_t phase = s->ops[op].phase;
    if (is_put(op) ? op >= bounds->puts : op - PUTS >= bounds->gets)
        return;
    bool waits_for_first_get = op == PUTS + 1 && s->ops[PUTS].phase != DONE;
    for (uint32_t epoch = 0; phase == IDLE && !waits_for_first_get && epoch <= s->epoch; epoch++) {
        struct state next = *s;
        next.ops[op] = (struct op){
            .phase = QUERYING, .required_version = s->newest_version, .epoch = (uint8_t)epoch};
        if (is_put(op) && bounds->puts == 1)
            op_begin_without_query(&next, op);
        search_step(search, &next, "%s begins in epoch %d", op_names[op], epoch);
    }
    if (phase == QUERYING)
        query_steps(search, s, op);
    if (phase == WRITING || phase == DONE)
        writing_steps(search, s, op);
    if (phase == QUERYING || phase == WRITING)
        op_restart_steps(search, s, op);
}

/* --- Damage ----------------------------------------------------------------------------------- */

static void marker_set(struct node *node, uint8_t health, bool loses)
{
    node->health = health;
    node->marked_epoch = node->epoch;
    node->lost |= loses;
    if (loses)
        node->version = 0;
}

static bool may_lose(const struct state *s, const struct damage_bounds *bounds)
{
    bool lost = false;
    for (uint32_t i = 0; i < NODES; i++)
        lost |= s->nodes[i].lost;
    return !lost || bounds->overlap;
}

static void damage_steps(struct search *search, const struct state *s)
{
    const struct damage_bounds *bounds = search_bounds(search);
    bool loss_allowed = may_lose(s, bounds);
    for (uint32_t i = 0; i < NODES; i++) {
        bool intact = s->nodes[i].health == INTACT;
        if (intact && loss_allowed && s->nodes[i].version != 0 && s->damages < bounds->damages) {
            struct state next = *s;
            next.damages++;
            marker_set(&next.nodes[i], DAMAGED, true);
            search_step(search, &next, "n%d loses version %d, and is marked as damaged",
                        s->node_names[i], s->nodes[i].version);
        }
        if (intact && loss_allowed && s->nodes[i].version != 0 &&
            s->corruptions < bounds->corruptions) {
            struct state next = *s;
            next.corruptions++;
            marker_set(&next.nodes[i], SUSPECT, true);
            search_step(search, &next,
                        "n%d restarts as a suspect with a corrupt tail, and has lost version %d",
                        s->node_names[i], s->nodes[i].version);
        }
        if (intact && s->suspect_tails < bounds->suspect_tails) {
            struct state next = *s;
            next.suspect_tails++;
            marker_set(&next.nodes[i], SUSPECT, false);
            search_step(search, &next,
                        "n%d restarts as a suspect with a doubtful tail, and has lost nothing",
                        s->node_names[i]);
        }
    }
    for (uint32_t lost = 0; lost <= NODES && s->power_failures < bounds->power_failures; lost++) {
        struct state next = *s;
        bool loses = lost < NODES;
        if (loses &&
            (!loss_allowed || s->corruptions == bounds->corruptions || s->nodes[lost].version == 0))
            continue;
        next.power_failures++;
        next.corruptions += loses;
        for (uint32_t i = 0; i < NODES; i++)
            marker_set(&next.nodes[i], SUSPECT, i == lost);
        if (loses)
            search_step(search, &next, "all lose power and are suspect; n%d has lost version %d",
                        s->node_names[lost], s->nodes[lost].version);
        else
            search_step(search, &next, "all lose power and are suspect; nothing is lost");
    }
}

/* --- Repair ----------------------------------------------------------------------------------- */

static void repair_begin_steps(struct search *search, const struct state *s)
{
    bool raise_needed = false;
    for (uint32_t i = 0; i < NODES; i++)
        raise_needed |= s->nodes[i].health != INTACT && s->nodes[i].marked_epoch == s->epoch;
    if (raise_needed && search_enabled(search, RAISED_EPOCH)) {
        struct state next = *s;
        next.epoch++;
        next.repair_epoch = s->repair_epoch == 0
                                ? next.epoch
                                : s->repair_epoch; /* a pass in epoch 0 could clear nothing */
        search_step(search, &next, "repair raises the epoch to %d", next.epoch);
    }
    for (uint32_t epoch = s->repair_epoch + 1u; epoch <= s->epoch; epoch++) {
        struct state next = *s;
        next.repair_epoch = (uint8_t)epoch;
        for (uint32_t i = 0; i < NODES; i++)
            next.nodes[i].listed_version = next.nodes[i].listed_damaged = 0;
        search_step(search, &next, "repair begins a pass under epoch %d", epoch);
    }
}

static void repair_list_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    /* Do not list a node twice, nor in epoch 0, in which no marker can be cleared. The node must
     * also serve the repair's epoch. */
    if (node->listed_version != 0 ||
        (s->repair_epoch == 0 && search_enabled(search, RAISED_EPOCH)) ||
        (!serves(search, node, s->repair_epoch) && search_enabled(search, LISTED_IN_EPOCH)))
        return;
    node->listed_version = node->version + 1;
    node->listed_damaged = node->health == DAMAGED && search_enabled(search, LISTED_INTACT);
    search_step(search, &next, "repair lists n%d: version %d%s", s->node_names[i], node->version,
                health_texts[node->health]);
}

/* Copies the newest version that was listed on the other replicas to node i, and clears node i's
 * damage marker. Node i then *dominates* those replicas: its version is at least as new as
 * theirs. */
static void repair_clear_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint32_t dominated = 0;
    uint8_t highest = node->version;
    if (node->health == INTACT || node->epoch != s->repair_epoch ||
        (node->marked_epoch >= node->epoch && search_enabled(search, RAISED_EPOCH)))
        return;
    for (uint32_t k = 0; k < NODES; k++) {
        const struct node *other = &s->nodes[k];
        if (k == i || other->listed_version == 0 || other->listed_damaged)
            continue;
        dominated++;
        highest = (uint8_t)kho_max(highest, other->listed_version - 1u);
    }
    if (dominated < (search_enabled(search, DOMINATE_TWO) ? 2 : 1))
        return;
    node->version = highest;
    node->health = INTACT;
    node->lost = node->marked_epoch = 0;
    search_step(search, &next, "repair clears the damage marker of n%d, which has version %d now",
                s->node_names[i], highest);
}

/* --- The model -------------------------------------------------------------------------------- */

static void damage_begin(void *state, const void *arg)
{
    const struct damage_bounds *bounds = arg;
    struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++)
        s->node_names[i] = (uint8_t)i;
    if (!bounds->first_put_sent)
        return;
    op_begin_without_query(s, 0);
}

static void damage_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    for (uint32_t op = 0; op < OPS; op++)
        op_steps(search, s, op);
    damage_steps(search, s);
    repair_begin_steps(search, s);
    for (uint32_t i = 0; i < NODES; i++) {
        repair_list_step(search, s, i);
        repair_clear_step(search, s, i);
        for (uint32_t epoch = s->nodes[i].epoch + 1u; epoch <= s->epoch; epoch++) {
            struct state next = *s;
            next.nodes[i].epoch = (uint8_t)epoch;
            search_step(search, &next, "n%d stores epoch %d", s->node_names[i], epoch);
        }
    }
}

/* Resets a completed operation once no node can still accept one of its messages, so that
 * equivalent states merge. */
static void op_normalize(struct state *s, uint32_t op)
{
    struct op *current = &s->ops[op];
    bool pending = false;
    if (current->phase != DONE)
        return;
    for (uint32_t i = 0; i < NODES; i++) {
        struct node *node = &s->nodes[i];
        if (node->write_state[op] != IN_TRANSIT || node->epoch > current->epoch)
            node->write_state[op] = NOT_SENT;
        pending |= node->write_state[op] != NOT_SENT;
    }
    current->required_version = 0;
    if (!pending)
        *current = (struct op){.phase = DONE};
}

/* Resets the listings of a repair pass that can clear no marker, so that equivalent states
 * merge. */
static void pass_normalize(struct state *s)
{
    for (uint32_t i = 0; i < NODES; i++) {
        const struct node *node = &s->nodes[i];
        bool behind_pass = node->epoch < s->repair_epoch;
        if (s->repair_epoch == 0 || behind_pass ||
            (node->health != INTACT && node->marked_epoch < s->repair_epoch &&
             node->epoch == s->repair_epoch))
            return;
    }
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].listed_version = s->nodes[i].listed_damaged = 0;
}

static void damage_sort(void *state)
{
    struct state *s = state;
    for (uint32_t op = 0; op < OPS; op++)
        op_normalize(s, op);
    pass_normalize(s);
    nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, NODES);
}

static const char *damage_violation(const void *state)
{
    static const char *const descriptions[] = {
        [STALE_READ] = "a read missed a version that was acknowledged or read before it",
        [VERSION_TOO_LOW] =
            "a write chose a version that is not above an earlier acknowledged one"};
    return descriptions[((const struct state *)state)->violation];
}

const struct model model_damage = {
    .name = "damage",
    .rules = "R2, R3",
    .scenarios = damage_scenarios,
    .scenario_count = KHO_COUNT_OF(damage_scenarios),
    .clauses = damage_clauses,
    .clause_count = KHO_COUNT_OF(damage_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = damage_begin,
    .expand = damage_expand,
    .canonicalize = damage_sort,
    .violation = damage_violation,
};
