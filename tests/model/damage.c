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
 *   marker. In the scenario "resumed", it continues with its listings in later epochs;
 * - concurrent puts, rewrites and gets (clients.h), whose responses count only in their own epoch.
 *
 * At most one replica has really lost data at a time, except in the scenario "overlap".
 *
 * Not modelled:
 *
 * - commits in flight (commits.c);
 * - placement changes (mapchange.c);
 * - the loss of promises with a whole disk, and the fence that replaces them (ballots.c);
 * - a lost value whose version is known. That replica votes normally, a reader that needs the value
 *   waits, and a version that was never acknowledged may be discarded
 *   (client/admin/repair/repair_loss.c);
 * - a loss that the replica does not notice. The checkpoint in the manifest confines that to the
 *   window that node/doc/limits.md states, and the simulator checks it
 *   (tests/sim/disk/ledger.h).
 *
 * The implementation is in:
 *
 * - node/store/state/damage.c and node/store/recovery/replay_damage.c: set damage markers;
 * - node/store/store_query.c: a damaged replica responds "unknown";
 * - node/store/store_map.c: a marker is cleared only in a later epoch than it was set in;
 * - client/admin/repair/repair_partition.c: proves that a replica's versions are at least as new as
 * those of other replicas, which it then "dominates";
 * - client/admin/repair/repair.c: raises the epoch;
 * - client/lib/kv/quorum/: a suspect's response is not a vote.
 *
 * As in the implementation, repair may list a suspect replica. With three replicas, it always needs
 * both others. */
#include "tests/model/clients.h"

enum { NODES = 3 };

enum damage_clause {
    DAMAGED_REPORTS_UNKNOWN,
    DOMINATE_TWO,
    RAISED_EPOCH,
    OLDER_THAN_PROOF,
    LISTED_IN_EPOCH,
    LISTED_INTACT,
    LOWER_REFUSED,
    HIGHER_REFUSED,
    COUNT_IN_EPOCH,
    SUSPECT_NO_VOTE,
    SUSPECT_WITH_KEY_NO_VOTE,
    SUSPECT_PROMISE_NO_VOTE,
    QUORUM_OF_ALL
};

static const struct clause damage_clauses[] = {
    [DAMAGED_REPORTS_UNKNOWN] = {"damaged-silent",
                                 "a damaged replica reports no version and gives no promise",
                                 "damage", NULL},
    [DOMINATE_TWO] = {"dominate-two",
                      "a damage marker is cleared once the replica dominates R - W + 1 others",
                      "damage", NULL},
    [RAISED_EPOCH] = {"raised-epoch",
                      "a marker is cleared only in a later epoch than that of the damage", "damage",
                      NULL},
    [OLDER_THAN_PROOF] = {"older-than-proof",
                          "a resumed pass clears only the markers from before its first epoch",
                          "resumed", NULL},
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
    [SUSPECT_PROMISE_NO_VOTE] = {"suspect-promise", "a suspect replica's promise is not a vote",
                                 "tail", NULL},
    [QUORUM_OF_ALL] = {"quorum-of-all",
                       "a quorum is Q of all R replicas, not a majority of the unsuspected ones",
                       "site", NULL},
};

struct damage_bounds {
    uint8_t puts, rewrites;
    uint8_t damages;       /* how often a replica loses the key and knows it */
    uint8_t corruptions;   /* how often a replica loses the key and is only suspect */
    uint8_t suspect_tails; /* how often a replica gets a suspect tail but loses nothing */
    /* How often all replicas lose power and become suspect; a key lost then counts in
     * `corruptions`. */
    uint8_t power_failures;
    bool overlap; /* several replicas may have lost the key at once */
    bool resumes; /* a repair pass continues in later epochs */
};

/* With several suspects, a rewrite makes the search too large. The result of "tail" carries over,
 * because a suspect that has lost nothing only removes votes. */
#define BOUNDS(...) (&(struct damage_bounds){__VA_ARGS__})

static const struct scenario damage_scenarios[] = {
    {"damage", "a put, a rewrite, a replica loses the key",
     BOUNDS(.puts = 1, .rewrites = 1, .damages = 1)},
    {"sequential", "a put, a rewrite, two replicas lose the key, one after the other",
     BOUNDS(.puts = 1, .rewrites = 1, .damages = 2)},
    {"overlap", "a put, a rewrite, two replicas lose the key at once",
     BOUNDS(.puts = 1, .rewrites = 1, .damages = 2, .overlap = true)},
    {"tail", "a put, a rewrite, a suspect that lost the key",
     BOUNDS(.puts = 1, .rewrites = 1, .corruptions = 1)},
    {"tails", "a put, a suspect that lost the key, and one that did not",
     BOUNDS(.puts = 1, .corruptions = 1, .suspect_tails = 1)},
    {"resumed", "a put, a suspect, a replica loses the key, and one pass spans both",
     BOUNDS(.puts = 1, .damages = 1, .suspect_tails = 1, .resumes = true)},
    {"older", "two puts, a suspect that lost the key", BOUNDS(.puts = 2, .corruptions = 1)},
    {"site", "a put, all lose power, and one loses the key",
     BOUNDS(.puts = 1, .corruptions = 1, .power_failures = 1)},
};

enum { INTACT, DAMAGED, SUSPECT };

struct node {
    struct replica replica;
    uint8_t health;
    uint8_t lost;         /* it has lost data that is not repaired yet; used only for the bounds */
    uint8_t epoch;        /* the epoch of its map */
    uint8_t marked_epoch; /* its epoch when its damage marker was set */
    uint8_t listed_version; /* the version that the repair pass listed, plus 1, or else 0 */
    uint8_t listed_damaged;
};

struct state {
    struct clients clients;
    struct node nodes[NODES];
    uint8_t epoch;        /* the highest committed epoch */
    uint8_t repair_epoch; /* the epoch in which repair begins to list the replicas */
    bool resumes;         /* as in the bounds */
    uint8_t damages, corruptions, suspect_tails, power_failures;
    uint8_t node_names[NODES];
};

static const char *const health_texts[] = {"", ", though damaged", ", as a suspect"};

/* --- Clients ---------------------------------------------------------------------------------- */

/* Returns true if the node serves a request of this epoch (node/server/dispatch.c). */
static bool serves(struct search *search, const struct node *node, uint8_t epoch)
{
    if (node->epoch == epoch)
        return true;
    return !search_enabled(search, node->epoch > epoch ? LOWER_REFUSED : HIGHER_REFUSED);
}

static bool is_quorum(const struct view *view, enum quorum quorum, uint32_t epoch, uint32_t votes,
                      uint32_t responded)
{
    int voters = NODES;
    (void)epoch;
    if (quorum == FOR_READ && !search_enabled(view->search, QUORUM_OF_ALL))
        voters -= __builtin_popcount(view->doubted_reports);
    return 2 * __builtin_popcount(votes) > voters || responded == (1u << NODES) - 1;
}

static void client_steps(struct search *search, const struct state *s)
{
    static const char *const map_names[] = {"epoch 0", "epoch 1", "epoch 2"};
    const struct damage_bounds *bounds = search_bounds(search);
    struct view view = {.search = search,
                        .state = &s->clients,
                        .state_size = sizeof *s,
                        .node_size = sizeof s->nodes[0],
                        .node_count = NODES,
                        .node_names = s->node_names,
                        .map_names = map_names,
                        .puts = bounds->puts,
                        .rewrites = bounds->rewrites,
                        .suspects = bounds->corruptions > 0,
                        .mixes_maps = !search_enabled(search, COUNT_IN_EPOCH),
                        .maps = (2u << s->epoch) - 1,
                        .is_quorum = is_quorum};
    KHO_ASSERT(s->epoch < KHO_COUNT_OF(map_names));
    for (uint32_t i = 0; i < NODES; i++) {
        const struct node *node = &s->nodes[i];
        for (uint8_t epoch = 0; epoch <= s->epoch; epoch++)
            view.serving[epoch] |= (uint32_t)serves(search, node, epoch) << i;
        if (node->health == DAMAGED && search_enabled(search, DAMAGED_REPORTS_UNKNOWN))
            view.silent |= 1u << i;
        if (node->health != SUSPECT ||
            (node->replica.version != 0 && !search_enabled(search, SUSPECT_WITH_KEY_NO_VOTE)))
            continue;
        view.doubted_reports |= (uint32_t)search_enabled(search, SUSPECT_NO_VOTE) << i;
        view.doubted_promises |= (uint32_t)search_enabled(search, SUSPECT_PROMISE_NO_VOTE) << i;
    }
    clients_steps(&view);
}

/* --- Damage ----------------------------------------------------------------------------------- */

static void marker_set(struct node *node, uint8_t health, bool loses)
{
    node->health = health;
    node->marked_epoch = node->epoch;
    node->lost |= loses;
    if (loses)
        node->replica.version = 0;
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
        if (intact && loss_allowed && s->nodes[i].replica.version != 0 &&
            s->damages < bounds->damages) {
            struct state next = *s;
            next.damages++;
            marker_set(&next.nodes[i], DAMAGED, true);
            search_step(search, &next, "n%d loses version %d, and is marked as damaged",
                        s->node_names[i], s->nodes[i].replica.version);
        }
        if (intact && loss_allowed && s->nodes[i].replica.version != 0 &&
            s->corruptions < bounds->corruptions) {
            struct state next = *s;
            next.corruptions++;
            marker_set(&next.nodes[i], SUSPECT, true);
            search_step(search, &next,
                        "n%d restarts as a suspect with a corrupt tail, and has lost version %d",
                        s->node_names[i], s->nodes[i].replica.version);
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
        if (loses && (!loss_allowed || s->corruptions == bounds->corruptions ||
                      s->nodes[lost].replica.version == 0))
            continue;
        next.power_failures++;
        next.corruptions += loses;
        for (uint32_t i = 0; i < NODES; i++)
            marker_set(&next.nodes[i], SUSPECT, i == lost);
        if (loses)
            search_step(search, &next, "all lose power and are suspect; n%d has lost version %d",
                        s->node_names[lost], s->nodes[lost].replica.version);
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

/* Returns true if the pass reaches the node in a later epoch than its first. */
static bool is_resumed(const struct state *s, const struct node *node)
{
    return s->resumes && node->epoch > s->repair_epoch;
}

static void repair_list_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    /* Do not list a node twice, nor in epoch 0, in which no marker can be cleared. The node must
     * also serve the repair's epoch. */
    if (node->listed_version != 0 ||
        (s->repair_epoch == 0 && search_enabled(search, RAISED_EPOCH)) ||
        (!serves(search, node, s->repair_epoch) && !is_resumed(s, node) &&
         search_enabled(search, LISTED_IN_EPOCH)))
        return;
    node->listed_version = node->replica.version + 1;
    node->listed_damaged = node->health == DAMAGED && search_enabled(search, LISTED_INTACT);
    search_step(search, &next, "repair lists n%d: version %d%s", s->node_names[i],
                node->replica.version, health_texts[node->health]);
}

/* Brings node i to the newest version that was listed on the other replicas, and clears node i's
 * damage marker. Node i then *dominates* those replicas: its version is at least as new as
 * theirs. */
static void repair_clear_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint32_t dominated = 0;
    uint8_t highest = node->replica.version;
    bool covered =
        node->marked_epoch < s->repair_epoch || !search_enabled(search, OLDER_THAN_PROOF);
    bool in_pass = node->epoch == s->repair_epoch || (is_resumed(s, node) && covered);
    if (node->health == INTACT || !in_pass ||
        (node->marked_epoch >= node->epoch && search_enabled(search, RAISED_EPOCH)))
        return;
    for (uint32_t k = 0; k < NODES; k++) {
        const struct node *other = &s->nodes[k];
        if (k == i || other->listed_version == 0 || other->listed_damaged)
            continue;
        dominated++;
        highest = (uint8_t)kho_max(highest, other->listed_version - 1u);
    }
    if (dominated < (search_enabled(search, DOMINATE_TWO) ? 2 : 1) ||
        !clients_copy(&s->clients, highest, &node->replica))
        return;
    node->health = INTACT;
    node->lost = node->marked_epoch = 0;
    search_step(search, &next, "repair clears the damage marker of n%d, which has version %d now",
                s->node_names[i], node->replica.version);
}

/* --- The model -------------------------------------------------------------------------------- */

static void damage_begin(void *state, const void *arg)
{
    struct state *s = state;
    s->resumes = ((const struct damage_bounds *)arg)->resumes;
    for (uint32_t i = 0; i < NODES; i++)
        s->node_names[i] = (uint8_t)i;
}

static void damage_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    client_steps(search, s);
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

/* Resets the listings of a repair pass that can clear no marker, so that equivalent states
 * merge. */
static void pass_normalize(struct state *s)
{
    for (uint32_t i = 0; i < NODES; i++) {
        const struct node *node = &s->nodes[i];
        bool behind_pass = node->epoch < s->repair_epoch;
        if (s->repair_epoch == 0 || s->resumes || behind_pass ||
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
    pass_normalize(s);
    nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, NODES);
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
    .violation = clients_violation,
};
