/* restarts.c: models R16.8. A replica that has silently lost writes at a restart never lets an
 * older value win while the other replica with the newer one responds.
 *
 * The model has one key on three replicas. Each put reaches any quorum. One replica may lose any
 * number of writes at its restarts, which covers a zeroed end of the log and a restored copy. The
 * others lose nothing. A client runs one call at a time: a get, or a write on condition of any
 * version. It hears the replicas in any order, and may give up on one that it has not heard. Such a
 * replica counts as down, and the call then promises nothing. A repair can run at any time, or
 * never.
 *
 * Ballots are left to ballots.c, so a replica refuses one only for its version or at random. No
 * write is in flight across a restart; node/doc/limits.md states that window.
 *
 * The implementation is in client/lib/kv/quorum/unconfirmed.c, client/admin/repair/repair_confirm.c
 * and node/store/store_rollback.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES = 3, ALL = 7, FAULTY = 0, WRITES_MAX = 3, RESTARTS_MAX = 3 };

enum restarts_clause {
    HEAR_OTHERS,
    NO_OVERRULE,
    HEED_REFUSAL,
    COMPARE_ALL,
    SAME_BOOT,
    STILL_VOTES
};

static const struct clause restarts_clauses[] = {
    [HEAR_OTHERS] = {"hear-others", "a quorum with an unconfirmed vote hears the other replicas",
                     "copies", NULL},
    [NO_OVERRULE] = {"no-overrule", "an unconfirmed vote does not outvote a higher version",
                     "copies", NULL},
    [HEED_REFUSAL] = {"heed-refusal", "a ballot with such a vote heeds the versions in refusals",
                      "copies", NULL},
    [COMPARE_ALL] = {"compare-all", "only a comparison with all replicas confirms one", "copies",
                     NULL},
    [SAME_BOOT] = {"same-boot", "a confirmation holds only for the start that was compared",
                   "copies", NULL},
    [STILL_VOTES] = {"still-votes", "an unconfirmed replica votes if the others are down", "copies",
                     NULL},
};

static const struct scenario restarts_scenarios[] = {
    {"copies", "three writes, and three restarts, in which one replica may lose writes", NULL},
};

enum call_kind { CALL_NONE, CALL_GET, CALL_WRITE };
enum failure { FAILURE_NONE, FAILURE_STALE, FAILURE_LOST_UPDATE, FAILURE_UNAVAILABLE };

/* The sets of replicas are bit masks. */
struct state {
    uint8_t versions[NODES];
    uint8_t unconfirmed;
    uint8_t compared; /* the replicas whose confirmation is on its way */
    uint8_t acknowledged, restart_count;
    struct call {
        uint8_t kind, condition;
        uint8_t heard, votes, unconfirmed;
        uint8_t reported[NODES];
    } call;
    uint8_t failure;
};

static bool is_quorum(unsigned replicas)
{
    return __builtin_popcount(replicas) >= 2;
}

static uint8_t highest_of(const uint8_t *versions, unsigned replicas)
{
    uint8_t highest = 0;
    for (unsigned k = 0; k < NODES; k++)
        if ((replicas >> k & 1) != 0 && versions[k] > highest)
            highest = versions[k];
    return highest;
}

/* Raises the version of these replicas. */
static void store(struct state *s, unsigned replicas, uint8_t version)
{
    for (unsigned k = 0; k < NODES; k++)
        if ((replicas >> k & 1) != 0 && s->versions[k] < version)
            s->versions[k] = version;
}

static void restart_steps(struct search *search, const struct state *s)
{
    for (unsigned k = 0; k < NODES && s->restart_count < RESTARTS_MAX; k++) {
        for (uint8_t kept = k == FAULTY ? 0 : s->versions[k]; kept <= s->versions[k]; kept++) {
            struct state next = *s;
            next.restart_count++;
            next.versions[k] = kept;
            next.unconfirmed |= (uint8_t)(1u << k);
            if (search_enabled(search, SAME_BOOT))
                next.compared &= (uint8_t)~(1u << k);
            search_step(search, &next, "replica %u restarts with version %u", k, kept);
        }
    }
}

static void repair_steps(struct search *search, const struct state *s)
{
    for (unsigned reached = 1; reached <= ALL; reached++) {
        struct state next = *s;
        if (!is_quorum(reached))
            continue;
        store(&next, reached, highest_of(s->versions, reached));
        if (reached == ALL || !search_enabled(search, COMPARE_ALL))
            next.compared |= (uint8_t)reached;
        search_step(search, &next, "a repair compares the replicas %#x", reached);
    }

    for (unsigned k = 0; k < NODES; k++) {
        struct state next = *s;
        next.unconfirmed &= (uint8_t)~(1u << k);
        next.compared &= (uint8_t)~(1u << k);
        if ((s->compared >> k & 1) != 0)
            search_step(search, &next, "replica %u is confirmed", k);
    }
}

static void begin_steps(struct search *search, const struct state *s)
{
    for (unsigned reached = 1; reached <= ALL && s->acknowledged < WRITES_MAX; reached++) {
        struct state next = *s;
        store(&next, reached, ++next.acknowledged);
        if (is_quorum(reached))
            search_step(search, &next, "put %u reaches the replicas %#x", next.acknowledged,
                        reached);
    }

    struct state next = *s;
    next.call = (struct call){.kind = CALL_GET};
    search_step(search, &next, "a get begins");
    for (uint8_t condition = 0; condition <= s->acknowledged; condition++) {
        next = *s;
        next.call = (struct call){.kind = CALL_WRITE, .condition = condition};
        search_step(search, &next, "a write on condition of version %u begins", condition);
    }
}

static void hear_steps(struct search *search, const struct state *s)
{
    for (unsigned k = 0; k < NODES; k++) {
        uint8_t bit = (uint8_t)(1u << k);
        if ((s->call.heard & bit) != 0)
            continue;
        struct state refused = *s;
        refused.call.heard |= bit;
        refused.call.unconfirmed |= s->unconfirmed & bit;
        refused.call.reported[k] = s->versions[k];
        struct state voted = refused;
        voted.call.votes |= bit;
        if (s->call.kind == CALL_WRITE)
            search_step(search, &refused, "replica %u refuses with version %u", k, s->versions[k]);
        if (s->call.kind == CALL_GET || s->versions[k] <= s->call.condition)
            search_step(search, &voted, "replica %u votes with version %u", k, s->versions[k]);
    }
}

/* Returns the version that a get returns: a lower one that a quorum has, or else the highest, which
 * it rewrites if necessary (R8.7). */
static uint8_t get_result(const struct search *search, const struct call *call)
{
    unsigned counted = call->votes;
    if (search_enabled(search, NO_OVERRULE))
        counted &= ~(unsigned)call->unconfirmed;
    for (uint8_t version = 0; version <= WRITES_MAX; version++) {
        unsigned holders = 0;
        for (unsigned k = 0; k < NODES; k++)
            holders |= (unsigned)(call->reported[k] == version) << k;
        if (is_quorum(holders & counted))
            return version;
    }
    return highest_of(call->reported, call->votes);
}

/* Returns the guarantee that the call breaks if it ends with the responses that it has. */
static enum failure call_failure(const struct search *search, const struct state *s, bool confirmed)
{
    const struct call *call = &s->call;
    if (call->kind == CALL_GET)
        return get_result(search, call) < s->acknowledged ? FAILURE_STALE : FAILURE_NONE;

    bool heeds = !confirmed && search_enabled(search, HEED_REFUSAL);
    bool applied = highest_of(call->reported, heeds ? call->heard : call->votes) == call->condition;
    return applied && call->condition < s->acknowledged ? FAILURE_LOST_UPDATE : FAILURE_NONE;
}

static void end_steps(struct search *search, const struct state *s)
{
    const struct call *call = &s->call;
    struct state next = *s;
    next.call = (struct call){0};
    if (!is_quorum(call->votes)) {
        search_step(search, &next, "the call fails");
        return;
    }

    bool confirmed = is_quorum(call->votes & ~(unsigned)call->unconfirmed);
    if (confirmed || call->heard == ALL || !search_enabled(search, HEAR_OTHERS)) {
        next.failure = (uint8_t)call_failure(search, s, confirmed);
        search_step(search, &next, "the call ends");
    } else {
        next.failure = search_enabled(search, STILL_VOTES) ? FAILURE_NONE : FAILURE_UNAVAILABLE;
        search_step(search, &next, "the call finds the third replica down");
    }
}

static void restarts_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    restart_steps(search, s);
    repair_steps(search, s);
    if (s->call.kind == CALL_NONE) {
        begin_steps(search, s);
    } else {
        hear_steps(search, s);
        end_steps(search, s);
    }
}

static void restarts_begin(void *state, const void *bounds)
{
    (void)bounds;
    *(struct state *)state = (struct state){0};
}

static const char *restarts_violation(const void *state)
{
    static const char *const texts[] = {
        [FAILURE_STALE] = "a get returns a version below an acknowledged one",
        [FAILURE_LOST_UPDATE] = "a conditional write replaces a version that it has not seen",
        [FAILURE_UNAVAILABLE] =
            "a quorum that has restarted cannot serve without the third replica",
    };
    return texts[((const struct state *)state)->failure];
}

const struct model model_restarts = {
    .name = "restarts",
    .rules = "R16",
    .scenarios = restarts_scenarios,
    .scenario_count = KHO_COUNT_OF(restarts_scenarios),
    .clauses = restarts_clauses,
    .clause_count = KHO_COUNT_OF(restarts_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = restarts_begin,
    .expand = restarts_expand,
    .violation = restarts_violation,
};
