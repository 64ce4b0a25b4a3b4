/* queue_job.h: a job, which is one request of a completion queue, and the memory that it owns.
 *
 * A job passes from the submitting thread to the client's thread, and then to the thread that takes
 * its completion. The functions here take no lock. Only the thread that has the job calls them. */
#ifndef KHO_CLIENT_LIB_API_QUEUE_JOB_H
#define KHO_CLIENT_LIB_API_QUEUE_JOB_H

#include <pthread.h>
#include <stdalign.h>

#include <internal/base/base.h>
#include <kho/queue.h>

/* A job has "room" once its cost is reserved within inflight_bytes_max. It then goes through
 * COPYING, ACCEPTED and ENDED. If it must wait, IN_LINE, OFFERED and RESERVED come first. */
enum job_state {
    JOB_IN_LINE = 1, /* waits for room */
    JOB_OFFERED,     /* has room; the KHO_EBUSY completion that reports this is not taken yet */
    JOB_RESERVED,    /* has room, and waits for the caller to submit the request again */
    JOB_COPYING,     /* the submitting thread is copying the request */
    JOB_ACCEPTED,    /* belongs to the client's thread */
    JOB_ENDED        /* the caller has yet to take the final completion */
};

/* The operation of the job that kho_queue_scan_close submits. It has no tag and no completion. */
enum { JOB_SCAN_CLOSE = 100 };

struct job {
    /* The queue's lock protects these members. */
    struct queue line_link;   /* in the queue's `line` or `reserved`, or in no list */
    struct queue cancel_link; /* in the queue's `cancelled`, or in no list */
    struct job *bucket_next;
    uint64_t tag;
    enum job_state state;
    bool private;           /* the completion goes to `waiter`, and not to kho_queue_take */
    bool cancelled;         /* kho_queue_cancel was called while the job was COPYING or ACCEPTED */
    uint64_t cost;          /* the bytes that the job counts towards inflight_bytes_max */
    pthread_cond_t *waiter; /* the thread that is blocked until the job has a completion, or NULL */

    /* Only the thread that currently owns the job (see enum job_state) uses these members. */
    struct queue link;
    struct kho_queue *queue;
    uint64_t deadline_ns;
    struct kho_request request; /* a copy of the caller's request; its data is in `input` */
    void *input;
    char actor[KHO_ACTOR_MAX + 1]; /* request.actor points here, unless it is NULL */
    bool actor_invalid;            /* the actor was not copied, and the job must not start */
    kho_call_id call;
    uint64_t pause_ns;  /* the latest pause of KHO_REQUEST_RESOLVE, or 0 before the first one */
    uint64_t resume_ns; /* when that pause ends, or 0 if it has ended */
    struct kho_completion completion;
    /* `input` points here if the request fits. That saves an allocation, which would be slow to
     * free in another thread. */
    alignas(struct kho_item) uint8_t small_input[];
};

enum { JOB_SMALL_INPUT_SIZE = 512, JOB_SIZE = sizeof(struct job) + JOB_SMALL_INPUT_SIZE };

/* Returns true if requests of this operation fetch the pages of the scan or feed `request.scan`. */
static inline bool job_has_scan(enum kho_operation operation)
{
    return operation == KHO_OP_SCAN || operation == KHO_OP_FEED;
}

/* Checks a request, and computes its cost. Returns 0 or an error of kho_queue_submit. */
int job_check(const struct kho_request *request, uint64_t *ret_cost);

/* Returns a static sentence if the job's request is implausible (queue.h), and otherwise NULL. */
const char *job_problem(const struct job *job, uint64_t wall_ms);

/* Copies a request that has been checked. For a write, it also allocates the results, so that a
 * stored record is never reported as -ENOMEM. Returns 0 or -ENOMEM. */
int job_copy_request(struct job *job, const struct kho_heap *heap,
                     const struct kho_request *request);
/* Frees the job's copy of the request's data, once the client core has copied that data. */
void job_release_request(struct job *job, const struct kho_heap *heap);

/* Copies results into the job's completion. Returns the number of records whose status is not 0,
 * or -ENOMEM, which cannot happen for a write. */
int job_store_records(struct job *job, const struct kho_heap *heap,
                      const struct kho_result *records, size_t count);

/* Allocates memory that kho_completions_release frees. Both return NULL if memory runs out. */
void *completion_allocate(struct kho_completion *completion, const struct kho_heap *heap,
                          size_t size);
const char *completion_copy_text(struct kho_completion *completion, const struct kho_heap *heap,
                                 const char *text);

#endif
