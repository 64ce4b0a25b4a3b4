/* crash_window.h: decides which operations the window of undetected loss (ledger.h) excuses. */
#ifndef KHO_TESTS_SIM_CHECK_CRASH_WINDOW_H
#define KHO_TESTS_SIM_CHECK_CRASH_WINDOW_H

#include "tests/sim/check/run_state.h"

/* The callback cluster.on_loss_in_window: the shard may have lost what it acknowledged from
 * `since_ns` to `until_ns`. It exempts the writes of that period that no quorum holds without the
 * shard, and the reads of that period that returned them. It exempts nothing if the only weak node
 * has noticed the loss. */
void crash_window_exempt(void *workload, const struct node_shard *shard, uint64_t since_ns,
                         uint64_t until_ns);

#endif
