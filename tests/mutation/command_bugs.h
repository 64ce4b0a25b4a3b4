/* command_bugs.h: the mutations of the command line. The compiler includes this header first in the
 * program kho-mutated, in which the environment variable KHO_MUTATION selects one.
 *
 * tests/system/undo/guard_test.py must detect those of the guard against reviving erased records:
 *
 *   ledger_read_once         the ledger is not read again after a key was observed
 *   placeholder_omitted      a new key gets no placeholder
 *   any_tombstone_accepted   a write's condition also accepts the tombstone of an erasure
 *
 * tests/system/cli/spare_site_test.py must detect those of a restore from another site's backup:
 *
 *   trash_grants_restored    a grant in the trash returns although the other site has withdrawn it
 *   trash_settings_restored  the collection gets the outdated settings of its entry in the trash
 *   missed_holds_omitted     a site that has had the collection gets none of the other's holds
 *
 * tests/system/privacy/audit_pace_test.py must detect those of the audit pacer:
 *
 *   backlog_ignored          a bulk job does not wait for the collector
 *   stall_unnoticed          it waits for ever although no collector frees the logs
 *   stalled_job_unbounded    without a collector, it goes on until the logs are full
 *
 * tests/system/node/aged_test.py must detect that of the check for room:
 *
 *   only_free_space_counts   a restore or a hold is refused although dead data leaves room for it
 *
 * tests/system/cluster/remedies_test.py must detect that of the advice on a quota:
 *
 *   deletes_always_advised   the status advises deletes although tombstones have used up a quota
 *
 * tests/system/node/crowd_test.py must detect that of ok-to-stop:
 *
 *   handshakes_not_awaited   a node may stop while the clients still connect to another */
#ifndef KHO_TESTS_MUTATION_COMMAND_BUGS_H
#define KHO_TESTS_MUTATION_COMMAND_BUGS_H

#include <stdbool.h>

#define KHO_MUTATION(name)          mutation_enabled(#name)
#define KHO_MUTATION_RUN(name, ...) mutation_##name(__VA_ARGS__)

bool mutation_enabled(const char *name);
/* Stops the process the first time that it reaches the moment that the environment variable
 * KHO_STOP names, whichever mutation is enabled. Returns true if it has. */
bool mutation_interleave(const char *moment);

#endif
