/* versions.h: checks that the time in a write's version is close to the true time (R15.7). */
#ifndef KHO_TESTS_SIM_CHECK_VERSIONS_H
#define KHO_TESTS_SIM_CHECK_VERSIONS_H

#include "tests/sim/check/run_state.h"

/* Records which clocks are far behind. Call it before a clock may be set forward. */
void versions_note_clocks(struct workload *workload);
/* Fails the run if `version`, with which `write` has just succeeded, is far ahead or behind. */
void versions_check(struct workload *workload, const struct history_op *write,
                    struct version version);

#endif
