/* feed_check.h: checks what a change feed delivers against the guarantees of feed.h (R9).
 *
 * A feed_check follows a group of consumers that divide one collection into parts. Each consumer
 * keeps a copy of its part. It sometimes stores its cursor together with its copy, and returns to
 * both when it resumes. The checks are these:
 * - Each delivery enters the history as a read during its round, so it must be linearizable.
 * - A key never goes backwards, even after a resume, and only one part delivers it.
 * - At the end of a round, the copy covers everything that was acknowledged before the round began.
 * - Once the writes have ended, the copy equals the collection.
 *
 * The division into parts is not public, so the check learns it from the deliveries. */
#ifndef KHO_TESTS_SIM_CHECK_FEED_CHECK_H
#define KHO_TESTS_SIM_CHECK_FEED_CHECK_H

#include "tests/sim/check/run_state.h"

enum { FEED_PARTS_MAX = 3 };

/* What a cursor promises, in virtual time. */
struct feed_progress {
    uint64_t from_ns;    /* writes that began earlier need not be delivered */
    uint64_t covered_ns; /* the start of the last complete round */
    uint64_t round_ns;   /* the start of the current round, or 0 between rounds */
    uint64_t first_ns;   /* the end of the first round, or 0 before that */
};

struct feed_check {
    struct workload *w;
    bool in_events;
    uint32_t part_count;
    struct feed_progress progress[FEED_PARTS_MAX], stored[FEED_PARTS_MAX];
    struct feed_key *keys; /* indexed by the key's number in the history */
    size_t key_capacity;
};

void feed_check_init(struct feed_check *check, struct workload *workload, bool in_events,
                     uint32_t part_count);
void feed_check_fini(struct feed_check *check);

/* The consumer of a part starts with an empty copy and a first cursor, which it stores. */
void feed_check_start(struct feed_check *check, uint32_t part, bool from_now);
/* The consumer stores its cursor and its copy, or returns to those that it has stored. */
void feed_check_store(struct feed_check *check, uint32_t part);
void feed_check_resume(struct feed_check *check, uint32_t part);

/* The consumer requests a page. */
void feed_check_request(struct feed_check *check, uint32_t part);
/* The page has delivered a change of the key with this number. `value` is 0 for a deletion. */
void feed_check_change(struct feed_check *check, uint32_t part, uint32_t key, uint64_t value,
                       struct version version);
/* The page has succeeded, and all its changes have been reported. */
void feed_check_page(struct feed_check *check, uint32_t part, bool caught_up);
/* Compares the copies with the last read of each key. Every part must have completed a round that
 * began after the last write took effect. */
void feed_check_equal(struct feed_check *check);

#endif
