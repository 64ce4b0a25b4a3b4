/* ledger.h: the simulator's own record of the commits that a shard may have acknowledged.
 *
 * node/doc/durability.md promises that a replica never forgets an acknowledged write unnoticed,
 * except within one window after a crash. The ledger computes that window from the documentation's
 * rule, from the I/O that passes between a shard and its disk, and from virtual time. It never
 * reads the shard's checkpoint.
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
    /* This clock stands still while the shard cannot record anything: its process is suspended, I/O
     * on its manifest is in flight, or its manifest or map had an I/O error. */
    uint64_t clock_ns, advanced_ns;
    uint32_t manifest_ops;
    bool io_failed;
    bool serving;
    uint64_t ended_ns; /* virtual time at which the shard last ceased to serve */
};

/* Frees the ledger's memory and leaves it empty. */
void ledger_clear(struct ledger *ledger);
/* Advances the clock to `now_ns`. The process is suspended until `suspended_until_ns`. The caller
 * calls this before that value changes, and before ledger_submitted(), ledger_completed() and
 * ledger_ended(). */
void ledger_advance(struct ledger *ledger, uint64_t now_ns, uint64_t suspended_until_ns);
/* The shard has submitted a disk operation. */
void ledger_submitted(struct ledger *ledger, const struct op *op);
/* The shard is about to receive the result of an operation. */
void ledger_completed(struct ledger *ledger, const struct op *op);
/* The process has ended. A clean stop leaves no window. */
void ledger_ended(struct ledger *ledger, bool clean);
/* Returns true if acknowledged records within the window depend on a commit in which sectors have
 * turned to zeros. Then *ret_since_ns is the time at which that commit was acknowledged. */
bool ledger_window_hit(const struct ledger *ledger, const struct vdisk *disk,
                       uint64_t *ret_since_ns);
/* The shard has recovered its log up to `sequence` and serves. That closes the window. */
void ledger_serving(struct ledger *ledger, uint64_t sequence);

#endif
