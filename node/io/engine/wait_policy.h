/* wait_policy.h: decides how a shard waits for its next completion. It does no I/O, and reads no
 * clock. All times are monotonic.
 *
 * A shard *polls* while most of its waits are short, because waking a sleeping CPU takes longer
 * than many I/O operations do. It yields the CPU between its checks. Otherwise it *sleeps*.
 *
 * The CPU is *contended* if other tasks take much of it while the shard polls. Polling then uses
 * time that they need, and so does a context switch for each request. If many connections are
 * active too, the shard therefore *coalesces* its wake-ups, as a network card does with interrupts:
 * it sleeps until several requests have arrived, but for at most WAIT_COALESCE_NS.
 *
 * A connection is *active* if it was readable in the last period of 2 ms. On a contended CPU, the
 * shard stops polling from four active connections on, and coalesces from eight on.
 *
 * It waits for only a quarter of the active connections, because a client may send nothing more
 * until it has its response. A few clients thus never wait for each other. Neither does a shard
 * coalesce if it has its CPU to itself, or if it waits for its disk. */
#ifndef KHO_NODE_IO_ENGINE_WAIT_POLICY_H
#define KHO_NODE_IO_ENGINE_WAIT_POLICY_H

#include <internal/base/base.h>

enum { WAIT_COALESCE_NS = 500000 };

/* The members are private. */
struct wait_policy {
    uint64_t busy_poll_ns;
    uint32_t poll_score;      /* predicts whether the next wait is short enough for polling */
    uint64_t poll_overran_ns; /* when a poll last ended far too late */
    uint64_t poll_resume_ns;  /* polling pauses until this time */

    uint64_t lost_until_ns;      /* when the CPU time that yields have lost will be forgotten */
    uint64_t contended_until_ns; /* the CPU counts as contended until this time */

    uint64_t period_end_ns;
    uint64_t readable_bits;      /* a bit for each descriptor that was readable in this period */
    uint32_t active_connections; /* their number in the previous period */
};

enum wait_kind {
    WAIT_SLEEP,   /* sleep until the first completion */
    WAIT_POLL,    /* poll for up to `limit_ns`, and then sleep */
    WAIT_COALESCE /* sleep until there are `completions`, for up to `limit_ns` */
};

struct wait_plan {
    enum wait_kind kind;
    uint64_t limit_ns;
    uint32_t completions;
};

/* A poll lasts for up to `busy_poll_ns`. If that is 0, the shard always sleeps. */
void wait_policy_init(struct wait_policy *policy, uint64_t busy_poll_ns);
/* Returns how the shard should wait now. `awaits_disk` says whether a request for a file is queued
 * or in flight. */
struct wait_plan wait_policy_plan(struct wait_policy *policy, bool awaits_disk, uint64_t now_ns);

/* Notes that a descriptor has become readable. */
void wait_policy_note_readable(struct wait_policy *policy, int fd);
/* Notes that a polling shard has yielded the CPU at `began_ns`, and has it back now. */
void wait_policy_note_yield(struct wait_policy *policy, uint64_t began_ns, uint64_t now_ns);
/* Notes that a poll has ended, which was to last until `end_ns` at most. `found` says whether it
 * has found a completion. */
void wait_policy_note_poll(struct wait_policy *policy, bool found, uint64_t end_ns,
                           uint64_t now_ns);
/* Notes how long the shard has slept until its first completion, or until its timeout. */
void wait_policy_note_sleep(struct wait_policy *policy, uint64_t slept_ns);

#endif
