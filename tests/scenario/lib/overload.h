/* overload.h: runs trials (trial.h) in a scenario, and checks them against the goals of R18. */
#ifndef KHO_TESTS_SCENARIO_LIB_OVERLOAD_H
#define KHO_TESTS_SCENARIO_LIB_OVERLOAD_H

#include "tests/scenario/lib/story.h"

#include "tests/sim/load/trial.h"

enum { CAPACITY = 150, SHORT_MS = 1000, LONG_MS = 10000, RECOVERY_S = 10 };

static inline struct trial *begin(enum bottleneck bottleneck, enum load_kind kind, uint32_t clients,
                                  uint32_t deadline_ms)
{
    struct trial *t =
        trial_create(&(struct trial_options){bottleneck, kind, clients, deadline_ms, CAPACITY, 1});
    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    return t;
}

static inline void end(struct trial *t)
{
    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    trial_destroy(t);
}

static inline void expect_recovery(struct trial *t)
{
    uint32_t limit_s = t->load.options.deadline_ms / 1000 + RECOVERY_S;
    assert_in_range(trial_recover(t, limit_s + 1), 0, limit_s);
}

/* Overloads the cluster, checks the goodput once the queues have settled, and ends the overload. */
static inline void expect_goodput(struct trial *t, uint32_t offered_percent, uint32_t least_percent)
{
    uint32_t period_s = 4 + t->load.options.deadline_ms / 1000;
    trial_offer(t, offered_percent, period_s);
    assert_in_range(trial_offer(t, offered_percent, period_s), least_percent, 110);
    expect_recovery(t);
}

static inline uint64_t sum_of_nodes(const struct trial *t, enum wire_stat stat)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < t->cluster->options.nodes; i++)
        sum += node_stat(&t->cluster->nodes[i], stat);
    return sum;
}

static inline uint64_t sum_of_clients(const struct trial *t, const char *counter)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < t->load.options.clients; i++)
        sum += story_counter(&t->cluster->clients[i], counter);
    return sum;
}

#endif
