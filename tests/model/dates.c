/* dates.c: models R15.5 and R15.7. One wrong clock neither misdates a version nor expires a record.
 *
 * Time stands still at NOW. One clock, of a replica or of the client, jumps freely. The client
 * hears the replicas in any order, and may act as soon as it has recent reports from a quorum, so
 * the others may be away. Once the wrong clock is corrected and its report is old, another one may
 * fail.
 *
 * The implementation is in client/lib/kv/ and client/lib/rpc/clock_skew.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { REPLICAS_MAX = 5, CLIENT = REPLICAS_MAX };
enum { UNHEARD, SLOW, NOW, FAST };

enum dates_clause { STAND_IN, RECENT, QUORUM, NODES_END_PERIODS };

static const struct clause dates_clauses[] = {
    [STAND_IN] = {"stand-in", "the client's clock stands in for a replica that it has not heard",
                  "three", NULL},
    [RECENT] = {"recent", "it also stands in for a replica whose report is old", "three", NULL},
    [QUORUM] = {"quorum", "a version needs recent reports from a quorum", "three", NULL},
    [NODES_END_PERIODS] = {"nodes-end-periods", "a period ends only if a quorum's clocks agree",
                           "three", NULL},
};

static const struct scenario dates_scenarios[] = {
    {"three", "three replicas", &(const uint8_t){3}},
    {"four", "four replicas", &(const uint8_t){4}},
    {"five", "five replicas", &(const uint8_t){5}},
};

struct state {
    uint8_t replicas;
    uint8_t faulty, faulty_time; /* the one clock that may be wrong, and what it shows */
    uint8_t reports[REPLICAS_MAX];
    bool recent[REPLICAS_MAX];
    uint8_t violation;
};

enum { NO_VIOLATION, EARLY, LATE, EXPIRED };

static uint8_t clock_of(const struct state *s, uint32_t machine)
{
    return machine == s->faulty ? s->faulty_time : NOW;
}

/* Returns the latest of the replicas' `times` that a quorum has reached. */
static uint8_t quorum_time(const struct state *s, const uint8_t *times)
{
    uint8_t time = FAST;
    for (uint32_t reached = 0; time > UNHEARD; time--) {
        for (uint32_t i = 0; i < s->replicas; i++)
            reached += times[i] == time;
        if (2 * reached > s->replicas)
            break;
    }
    return time;
}

/* Returns what would go wrong if the client wrote a record, or expired records, in this state. */
static uint8_t judge(struct search *search, const struct state *s)
{
    uint8_t own = clock_of(s, CLIENT), heard[REPLICAS_MAX] = {0}, times[REPLICAS_MAX] = {0};
    bool other_was_fast = false;
    for (uint32_t i = 0; i < s->replicas; i++) {
        bool stands_in =
            !s->recent[i] && search_enabled(search, s->reports[i] == UNHEARD ? STAND_IN : RECENT);
        heard[i] = s->recent[i] ? s->reports[i] : UNHEARD;
        times[i] = (uint8_t)kho_max(s->reports[i], stands_in ? own : UNHEARD);
        other_was_fast |= i != s->faulty && s->reports[i] == FAST;
    }
    uint8_t reached = quorum_time(s, heard), date = quorum_time(s, times);
    if (kho_min(own, search_enabled(search, NODES_END_PERIODS) ? reached : own) > NOW)
        return EXPIRED;
    if (reached == UNHEARD && search_enabled(search, QUORUM))
        return NO_VIOLATION;
    /* The last report of an absent replica can be a second fast clock, but never a slow one. */
    return date < NOW ? EARLY : date > NOW && !other_was_fast ? LATE : NO_VIOLATION;
}

static void step(struct search *search, struct state next, const char *what, uint32_t value)
{
    next.violation = judge(search, &next);
    search_step(search, &next, "%s %u", what, value);
}

static void dates_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    bool fault_ended = s->faulty_time == NOW;
    for (uint32_t i = 0; i < s->replicas; i++) {
        struct state heard = *s, aged = *s;
        heard.reports[i] = clock_of(s, i);
        heard.recent[i] = true;
        step(search, heard, "the client hears replica", i);
        aged.recent[i] = false;
        step(search, aged, "a minute has passed since the report of replica", i);
        fault_ended &= !s->recent[i] || s->reports[i] == NOW;
    }
    struct state next = *s;
    for (next.faulty_time = SLOW; next.faulty_time <= FAST; next.faulty_time++)
        step(search, next, "the faulty clock jumps to", next.faulty_time);
    next = *s;
    for (next.faulty = 0; fault_ended && next.faulty <= CLIENT; next.faulty++)
        step(search, next, "the fault moves to machine", next.faulty);
}

static void dates_begin(void *state, const void *bounds)
{
    *(struct state *)state =
        (struct state){.replicas = *(const uint8_t *)bounds, .faulty_time = NOW};
}

static const char *dates_violation(const void *state)
{
    static const char *const descriptions[] = {[EARLY] = "a version is dated in the past",
                                               [LATE] = "a version is dated in the future",
                                               [EXPIRED] = "a new record has expired"};
    return descriptions[((const struct state *)state)->violation];
}

const struct model model_dates = {
    .name = "dates",
    .rules = "R15",
    .scenarios = dates_scenarios,
    .scenario_count = KHO_COUNT_OF(dates_scenarios),
    .clauses = dates_clauses,
    .clause_count = KHO_COUNT_OF(dates_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = dates_begin,
    .expand = dates_expand,
    .violation = dates_violation,
};
