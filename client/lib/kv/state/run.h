/* run.h: lets one ballot apply several of a client's waiting puts of one key (R8.12).
 *
 * A *run* consists of consecutive puts without a condition. Only its last put runs, and proposes
 * its record. The earlier ones are *superseded*: they stay queued, and take effect directly before
 * that record, so nobody can miss their values. Each has its own version, just below the ballot,
 * and the proposal has its label for the audit log (superseded.h).
 *
 * Any put can leave a run, as at its deadline. If the last one does, the one before it takes over.
 * If the replicas refuse the proposal, though, all its puts fail. */
#ifndef KHO_CLIENT_LIB_KV_STATE_RUN_H
#define KHO_CLIENT_LIB_KV_STATE_RUN_H

#include "client/lib/kv/state/types.h"

/* The last put owns the run, and kv_call_free() frees it. */
struct run {
    struct key_op *last;
    uint32_t count;       /* of `puts` */
    uint32_t label_bytes; /* the sum of their label_size(), as of run_drop_ended() */
    bool spans_calls;     /* the puts may have different labels */
    /* The superseded puts, oldest first. One that ends stays here until the next proposal, because
     * the current one may still apply it. */
    struct run_put {
        struct key_op *key_op; /* NULL once it has ended */
        struct label label;
    } puts[];
};

/* Makes a run of `first` and the puts that directly follow it in `waiters`, and takes the
 * superseded ones out of that queue. Returns the write that must start, which stays in the queue.
 * That is `first` if no run is possible, or if memory runs out. */
struct key_op *run_form(struct client *client, struct queue *waiters, struct key_op *first);
/* Takes a superseded put out of its run. */
void run_leave(struct key_op *put);
/* Passes the run of a write that gives up its turn to the latest put that remains, together with
 * any doubt about its proposal. Returns that put, or NULL if there is none. */
struct key_op *run_hand_over(struct key_op *last);
/* Forgets the puts that have ended. No request with the run's proposal may be waiting. */
void run_drop_ended(struct run *run);

/* Returns how many puts a write supersedes at most. */
static inline uint32_t run_superseded(const struct key_op *last)
{
    return last->run != NULL ? last->run->count : 0;
}

/* Returns the version of a write whose proposal has this origin. */
static inline struct version run_version(const struct key_op *write, struct version origin)
{
    return (struct version){origin.counter - write->run_distance, origin.writer};
}

#endif
