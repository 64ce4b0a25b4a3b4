/* scenarios.h: the mutations that a scenario detects, because they need a sequence of events that
 * few seeds contain. CMakeLists.txt builds each program that is named here a second time, with the
 * mutated cores. */
#ifndef KHO_TESTS_MUTATION_SCENARIOS_H
#define KHO_TESTS_MUTATION_SCENARIOS_H

#include <base/mutation.h>

static const struct known_scenario {
    int bug;
    const char *program; /* a file in tests/scenario, without its directory and ".c" */
} known_scenarios[] = {
    {MUTATION_read_quorum_one, "quorum_test"},
};

#endif
