/* wait_policy.h: decides how a shard waits for its next completion. It does no I/O, and reads no
 * clock. All times are monotonic.
 *
 * A shard *polls* while most of its waits are short, because waking a sleeping CPU takes longer
 * than many I/O operations do. It yields the CPU between its checks. Otherwise it *sleeps*. */
#ifndef KHO_NODE_IO_ENGINE_WAIT_POLICY_H
#define KHO_NODE_IO_ENGINE_WAIT_POLICY_H

#include <internal/base/base.h>

/* The members are private. */
struct wait_policy {
    uint64_t busy_poll_ns;
    uint32_t poll_score;      /* predicts whether the next wait is short enough for polling */
    uint64_t poll_overran_ns; /* when a poll last ended far too late */
    uint64_t poll_resume_ns;  /* polling pauses until this time */
};

enum wait_kind {
    WAIT_SLEEP, /* sleep until the first completion */
    WAIT_POLL   /* poll for up to `limit_ns`, and then sleep */
};

struct wait_plan {
    enum wait_kind kind;
    uint64_t limit_ns;
};

/* A poll lasts for up to `busy_poll_ns`. If that is 0, the shard always sleeps. */
void wait_policy_init(struct wait_policy *policy, uint64_t busy_poll_ns);
/* Returns how the shard should wait now. */
struct wait_plan wait_policy_plan(struct wait_policy *policy, uint64_t now_ns);

/* Notes that a poll has ended, which was to last until `end_ns` at most. `found` says whether it
 * has found a completion. */
void wait_policy_note_poll(struct wait_policy *policy, bool found, uint64_t end_ns,
                           uint64_t now_ns);
/* Notes how long the shard has slept until its first completion, or until its timeout. */
void wait_policy_note_sleep(struct wait_policy *policy, uint64_t slept_ns);

#endif
