/* exemptions.h: every case in which a check of the simulator accepts what it otherwise rejects.
 *
 * Each entry is X(name, ceiling, reason). The ceiling is the number of seeds per 1,000 that may use
 * the exemption. A range of seeds fails if it exceeds a ceiling by more than chance explains, so an
 * exemption cannot silently grow to hide a bug. */
#ifndef KHO_TESTS_SIM_CHECK_EXEMPTIONS_H
#define KHO_TESTS_SIM_CHECK_EXEMPTIONS_H

#include <internal/base/base.h>

#define SIM_EXEMPTIONS(X)                                                                          \
    /* availability */                                                                             \
    X(unsurvivable, 125, "two nodes are damaged, so reads may fail, but may not be wrong")         \
    X(unaided_unhealthy, 80,                                                                       \
      "a service fails after the faults, in a partition that is reported as unavailable")          \
    X(unaided_denied, 150,                                                                         \
      "a service fails after the faults, because an admin has withdrawn its grant")                \
    X(unaided_throttled, 20,                                                                       \
      "a service's call times out after the faults, because an admin has not lifted its rate "     \
      "limit")                                                                                     \
    X(readonly_restarted, 180,                                                                     \
      "a node is restarted before the judgement, because a failed write is final (R4)")            \
    X(file_restored, 60,                                                                           \
      "an admin replaces a damaged manifest or map before the judgement, as the node's error "     \
      "asks")                                                                                      \
    X(doubtful_value_lost, 20,                                                                     \
      "a get fails until the repair, because all copies of a write in doubt are damaged")          \
    X(verdict_hidden, 50,                                                                          \
      "a race without faults leaves a write in doubt, because later writes hide its verdict")      \
    X(node_loss_skipped, 100,                                                                      \
      "no node is killed at the end, because one is already damaged or all are full")              \
    /* consistency */                                                                              \
    X(crash_window, 400, "a disk has lost a commit in the window after a crash (limits.md)")       \
    X(voucher_rolled_back, 5,                                                                      \
      "a hostile client replaces a locked record, with a voucher from a snapshot (limits.md)")     \
    X(search_gave_up, 20,                                                                          \
      "a key has too many writes in doubt to search for an order; its versions are still checked") \
    X(feed_after_purge, 20,                                                                        \
      "a feed delivers a deletion without its version, because its tombstone was purged")          \
    X(digest_older, 30,                                                                            \
      "a digest differs from the disk, because the shard has lost or discarded newer records")     \
    X(purge_lags, 30,                                                                              \
      "replicas differ until a further repair, because one has not yet checked its tombstones")    \
    X(no_auditor, 100, "audit blocks are dropped in a run that never lists an auditor (R13.5)")    \
    X(misdirected_remains, 10,                                                                     \
      "a misdirected write has left an erased value in another file, but its data key is gone")    \
    /* clocks */                                                                                   \
    X(version_ahead, 400,                                                                          \
      "a version is far ahead, because all of a write's clocks were, or a buggy client used one")  \
    X(two_clocks_ahead, 50,                                                                        \
      "a version is far ahead, because the clocks of both a client and a replica were")            \
    X(version_behind, 100,                                                                         \
      "a version is far behind, because two clocks were, or one of fewer than three replicas")     \
    X(purged_early, 20,                                                                            \
      "tombstones are purged early, because the clocks of all nodes and of the admin were ahead")

/* These exemptions cover many operations at once, so their volume is limited: X(counter, total,
 * ceiling, reason). The ceiling is per 1,000 of `total`. Both are members of struct counts. A short
 * range may exceed it by EXEMPT_VOLUME_SLACK, which a few large runs can reach. */
#define SIM_EXEMPT_VOLUMES(X)                                                                      \
    X(checked.excused, records_ok, 100, "an operation depends on a crash_window")                  \
    X(checked.audit_lost, checked.audited, 30,                                                     \
      "a crash has lost the audit entry of a response, and the next block declares the gap")       \
    X(checked.audit_dropped, checked.audited, 20,                                                  \
      "an audit block is damaged, or was dropped before the auditor was listed")                   \
    X(checked.audit_uncollected, checked.audited, 60,                                              \
      "an audit entry's disk was lost before the auditor had collected it")
enum { EXEMPT_VOLUME_SLACK = 20000 };

enum exemption {
#define EXEMPTION_ENUM(name, ceiling, reason) EXEMPT_##name,
    SIM_EXEMPTIONS(EXEMPTION_ENUM)
#undef EXEMPTION_ENUM
        EXEMPTION_COUNT
};

/* Returns true if `used` of `seeds` is above the ceiling by more than one seed and three standard
 * deviations. */
static inline bool exemption_exceeded(unsigned ceiling, uint64_t used, uint64_t seeds)
{
    double allowed = (double)seeds * ceiling / 1000, excess = (double)used - allowed - 1;
    return excess > 0 && excess * excess > 9 * allowed * (1000 - ceiling) / 1000;
}

#endif
