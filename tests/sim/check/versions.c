/* versions.c: the upper and the lower bound on the time of a version (versions.h). One clock may be
 * arbitrarily wrong, and the others may be off by 10 seconds. */
#include "tests/sim/check/versions.h"

enum {
    /* A ballot must exceed the promise mark, which each restart may move another 10 seconds ahead.
     * This bound is therefore only low enough to detect a clock that is wrong by an hour. */
    AHEAD_MAX_MS = 30 * 60 * 1000,
    SLOW_MS = 10000, /* a clock that is further behind counts as slow */
    BEHIND_MAX_MS = KHO_BALLOT_AGE_MAX_MS + SLOW_MS
};

void versions_note_clocks(struct workload *w)
{
    struct cluster *cluster = w->cluster;
    for (uint32_t i = 0; i < cluster->options.nodes; i++)
        if (cluster->nodes[i].skew_ms < -SLOW_MS)
            cluster->nodes[i].slow_ns = w->sim->now_ns;
    for (uint32_t i = 0; i < cluster->client_count; i++)
        if (cluster->clients[i].skew_ms < -SLOW_MS)
            cluster->clients[i].slow_ns = w->sim->now_ns;
}

/* Returns true if more clocks were slow during the write than R15.7 tolerates. A node's report
 * counts for a while after its clock was corrected. */
static bool too_many_were_slow(struct workload *w, const struct history_op *write)
{
    uint32_t nodes = 0;
    versions_note_clocks(w);
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++) {
        uint64_t slow_ns = w->cluster->nodes[i].slow_ns;
        nodes += slow_ns != 0 && slow_ns + KHO_BALLOT_AGE_MAX_MS * SIM_MS >= write->begun_ns;
    }
    bool client = w->cluster->clients[write->client].slow_ns >= write->begun_ns;
    return nodes >= (client || w->cluster->options.replicas < 3 ? 1 : 2);
}

void versions_check(struct workload *w, const struct history_op *write, struct version version)
{
    uint64_t begun_ms = w->cluster->wall_ms + write->begun_ns / SIM_MS;
    uint64_t now_ms = w->cluster->wall_ms + w->sim->now_ns / SIM_MS;
    uint64_t ms = version.counter >> KHO_COUNTER_TIME_BITS;
    /* A node can judge a fence only by its own clock, so a buggy client can make one fast clock
     * count. The clock of an only replica also counts if the client's clock confirms it (R15.6). */
    uint64_t wrong_ms = kho_max(w->jump_max_ms, w->buggy_fence ? w->skew_max_ms : 0);
    wrong_ms = kho_max(wrong_ms, kho_min(w->skew_max_ms, w->lone_skew_max_ms));
    /* A fast client cannot tell one fast replica from one slow replica without a third (R15.7). */
    uint64_t both_ms = kho_min(w->skew_max_ms, w->client_skew_max_ms);
    if (ms > now_ms + AHEAD_MAX_MS &&
        !workload_exempts(w, EXEMPT_version_ahead, ms <= now_ms + AHEAD_MAX_MS + wrong_ms) &&
        !workload_exempts(w, EXEMPT_two_clocks_ahead, ms <= now_ms + AHEAD_MAX_MS + both_ms))
        sim_fail(w->sim, "a write got a version %llu ms in the future",
                 (unsigned long long)(ms - now_ms));

    bool inherits_age = write->keeps_age || write->condition == KHO_IF_NEWER;
    if (!inherits_age && ms + BEHIND_MAX_MS < begun_ms &&
        !workload_exempts(w, EXEMPT_version_behind, too_many_were_slow(w, write)))
        sim_fail(w->sim, "a write got a version %llu ms in the past",
                 (unsigned long long)(begun_ms - ms));
}
