/* map_time.c: models the time of a signed map (R10.2). An expired admin cannot use a clock that is
 * behind, and clocks that were ahead lock no admin out for longer than one renewal.
 *
 * The model has one node, and counts time in days. All clocks share one error, which may change at
 * any step. Each admin's certificate is valid from day 0 until its end. An admin may be hostile,
 * and then gives its map any time at which its certificate is valid. The repair daemon's
 * certificate lasts longest. Revocations are not modelled.
 *
 * The implementation is in include/internal/proto/map_signature.h (what a node accepts) and
 * client/lib/map/signing.c (the renewal). */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { DAY = 1, DAYS_MAX = 8, ADMINS = 3, DAEMON = ADMINS - 1 };

static const uint8_t certificate_ends[ADMINS] = {2, 5, DAYS_MAX};

enum map_time_clause { SIGNER_OUTLASTS, AHEAD_LIMIT, TIME_MAY_FALL };

static const struct clause map_time_clauses[] = {
    [SIGNER_OUTLASTS] = {"signer-outlasts",
                         "a signer has not expired before the current map's time", "clocks", NULL},
    [AHEAD_LIMIT] = {"ahead-limit", "a time rises to at most a day above the node's clock",
                     "clocks", NULL},
    [TIME_MAY_FALL] = {"time-may-fall", "a map may have an earlier time than its predecessor",
                       "clocks", NULL},
};

static const struct scenario map_time_scenarios[] = {
    {"clocks", "the clocks show any day, and three admins sign maps with any time", NULL},
};

struct state {
    uint8_t today, clock, map_time;
    uint8_t violation;
};

enum { NO_VIOLATION, EXPIRED_SIGNER, LOCKED_OUT_BY_ADMIN, LOCKED_OUT_BY_CLOCKS };

static bool accepts(struct search *search, const struct state *s, uint32_t admin, uint32_t time)
{
    uint32_t end = certificate_ends[admin];
    if (time > end || s->clock > end)
        return false;
    if (time > s->map_time && time > s->clock + (uint32_t)DAY &&
        search_enabled(search, AHEAD_LIMIT))
        return false;
    if (time < s->map_time && !search_enabled(search, TIME_MAY_FALL))
        return false;
    return end >= s->map_time || !search_enabled(search, SIGNER_OUTLASTS);
}

/* Returns true if an admin whose certificate lasts another day cannot sign the next map. */
static bool locks_out(struct search *search, const struct state *s)
{
    for (uint32_t admin = 0; admin < ADMINS; admin++)
        if (certificate_ends[admin] >= s->today + DAY &&
            !accepts(search, s, admin, (uint32_t)kho_max(s->today, s->map_time)))
            return true;
    return false;
}

static void sign_step(struct search *search, const struct state *s, uint32_t admin, uint32_t time)
{
    if (!accepts(search, s, admin, time))
        return;
    struct state next = *s;
    next.map_time = (uint8_t)time;
    if (certificate_ends[admin] < s->map_time && s->map_time <= s->today)
        next.violation = EXPIRED_SIGNER;
    else if (s->clock == s->today && !locks_out(search, s) && locks_out(search, &next))
        next.violation = LOCKED_OUT_BY_ADMIN;
    search_step(search, &next, "admin %u signs a map with the time %u", admin, time);
}

static void renewal_step(struct search *search, const struct state *s)
{
    struct state next = *s;
    if (s->map_time > s->clock + DAY && accepts(search, s, DAEMON, s->clock))
        next.map_time = s->clock;
    if (s->clock == s->today && locks_out(search, &next))
        next.violation = LOCKED_OUT_BY_CLOCKS;
    search_step(search, &next, "the repair daemon renews the map if that is due");
}

static void map_time_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    for (uint32_t day = 0; day <= DAYS_MAX; day++) {
        struct state next = *s;
        next.clock = (uint8_t)day;
        search_step(search, &next, "the clocks are set to day %u", day);
        for (uint32_t admin = 0; admin < ADMINS; admin++)
            sign_step(search, s, admin, day);
    }
    renewal_step(search, s);
    if (s->today < DAYS_MAX) {
        struct state next = *s;
        next.today++;
        search_step(search, &next, "day %u begins", next.today);
    }
}

static void map_time_begin(void *state, const void *bounds)
{
    (void)bounds;
    *(struct state *)state = (struct state){0};
}

/* The model has no interchangeable nodes. */
static void map_time_sort(void *state)
{
    (void)state;
}

static const char *map_time_violation(const void *state)
{
    static const char *const descriptions[] = {
        [EXPIRED_SIGNER] = "the node accepts a signer that had expired when its map was made",
        [LOCKED_OUT_BY_ADMIN] = "an admin locks another out, although the clocks are right",
        [LOCKED_OUT_BY_CLOCKS] =
            "an admin is locked out after the clocks' correction and a renewal"};
    return descriptions[((const struct state *)state)->violation];
}

const struct model model_map_time = {
    .name = "map-time",
    .rules = "R10",
    .scenarios = map_time_scenarios,
    .scenario_count = KHO_COUNT_OF(map_time_scenarios),
    .clauses = map_time_clauses,
    .clause_count = KHO_COUNT_OF(map_time_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = map_time_begin,
    .expand = map_time_expand,
    .canonicalize = map_time_sort,
    .violation = map_time_violation,
};
