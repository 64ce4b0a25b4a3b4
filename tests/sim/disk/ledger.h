/* ledger.h: the simulator's own record of the commits that a shard may have acknowledged.
 *
 * node/doc/limits.md promises that a replica never forgets an acknowledged write unnoticed,
 * with one exception. If a commit was acknowledged less than a second before a crash, and reads as
 * zeros at the next start, the loss may go undetected. That second is called the window. The ledger
 * computes the window from the documentation's rule, from the I/O that passes between a shard and
 * its disk, and from virtual time. It never reads the shard's checkpoint.
 *
 * A ledger belongs to a disk, so it survives restarts and moves with the data directory. */
#ifndef KHO_TESTS_SIM_DISK_LEDGER_H
#define KHO_TESTS_SIM_DISK_LEDGER_H

#include "node/base/op.h"
#include "tests/sim/sim.h"

#define LEDGER_WINDOW_NS SIM_S

struct vdisk;

/* A commit whose write has completed. */
struct ledger_commit {
    uint64_t sequence, segment, offset;
    uint32_t length, zero_sectors;
    bool has_records;
    uint64_t acknowledged_ns; /* virtual time at which it and all earlier commits had completed */
    uint64_t clock_ns;        /* the ledger's clock at that time */
};

struct ledger {
    struct ledger_commit *commits; /* those above `protected_sequence`, in order */
    size_t count, capacity;
    uint64_t acknowledged_sequence; /* all commits up to it have completed */
    uint64_t protected_sequence;    /* commits up to it have left the window */
    /* `clock_ns` measures the age of commits. It stands still while the shard cannot record a
     * checkpoint: while its process is suspended, while I/O on its manifest is in flight, and after
     * an I/O error on its manifest or map. `advanced_ns` is the virtual time of the last
     * ledger_advance(). */
    uint64_t clock_ns, advanced_ns;
    uint32_t manifest_ops;
    bool io_failed;
    bool serving;
    uint64_t ended_ns; /* virtual time at which the shard last ceased to serve */
};

/* Frees the ledger's memory and leaves it empty. */
void ledger_clear(struct ledger *ledger);
/* Advances the ledger to the virtual time `now_ns`. Time before `suspended_until_ns`, the end of
 * the process's pause, does not count. Call this before the end of the pause changes, and before
 * ledger_submitted(), ledger_completed() and ledger_process_ended(). */
void ledger_advance(struct ledger *ledger, uint64_t now_ns, uint64_t suspended_until_ns);
/* The shard has submitted a disk operation. */
void ledger_submitted(struct ledger *ledger, const struct op *op);
/* The shard is about to receive the result of an operation. */
void ledger_completed(struct ledger *ledger, const struct op *op);
/* The process has ended. After a clean stop without an I/O error on the manifest or map, all
 * acknowledged commits leave the window. */
void ledger_process_ended(struct ledger *ledger, bool clean);
/* Returns true if the shard may have lost records in the permitted way: sectors of a commit within
 * the window have turned to zeros, and that commit or a later one holds acknowledged records. It
 * then sets *ret_since_ns to the time at which the zeroed commit was acknowledged. */
bool ledger_loss_in_window(const struct ledger *ledger, const struct vdisk *disk,
                           uint64_t *ret_since_ns);
/* The store has recovered its log up to `sequence` and is ready. All commits up to `sequence` now
 * leave the window, so the shard must notice if it loses them. */
void ledger_serving(struct ledger *ledger, uint64_t sequence);

#endif
