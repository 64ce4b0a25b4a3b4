/* queue_ticket.h: a ticket, which is one request of a completion queue, and the memory that it
 * owns.
 *
 * A ticket passes from the submitting thread to the client's thread, and then to the thread that
 * takes its completion. The functions here take no lock. Only the thread that has the ticket calls
 * them. */
#ifndef KHO_CLIENT_LIB_API_QUEUE_TICKET_H
#define KHO_CLIENT_LIB_API_QUEUE_TICKET_H

#include <pthread.h>
#include <stdalign.h>

#include <internal/api/client.h>
#include <internal/base/base.h>
#include <internal/base/object_access.h>

#include "client/lib/base/request_shape.h"

/* A ticket has "room" once its cost is reserved within inflight_bytes_max. It then goes through
 * COPYING, ACCEPTED and ENDED. If it must wait, IN_LINE, OFFERED and RESERVED come first. */
enum ticket_state {
    TICKET_IN_LINE = 1, /* waits for room */
    TICKET_OFFERED,     /* has room; the KHO_EBUSY completion that reports this is not taken yet */
    TICKET_RESERVED,    /* has room, and waits for the caller to submit the request again */
    TICKET_COPYING,     /* the submitting thread is copying the request */
    TICKET_ACCEPTED,    /* belongs to the client's thread */
    TICKET_ENDED        /* the caller has yet to take the final completion */
};

/* The operation of the ticket that kho_queue_scan_close submits. It has no tag and no completion.
 */
enum { TICKET_SCAN_CLOSE = 100 };

struct ticket {
    /* The queue's lock protects these members. */
    struct queue line_link;   /* in a line, in `blocked` or `reserved`, or in no list */
    struct queue cancel_link; /* in the queue's `cancelled`, or in no list */
    struct queue order_link;  /* in its line's `order`, or in no list */
    uint64_t serial;          /* its number in that order */
    uint64_t predecessor;     /* the number of the other line's ticket that it must not pass */
    struct ticket *bucket_next;
    uint64_t tag;
    enum ticket_state state;
    bool private;      /* the completion goes to `waiter`, and not to kho_queue_take */
    bool cancelled;    /* kho_queue_cancel was called in the state COPYING or a later one */
    struct line *line; /* where its cost counts */
    uint64_t cost;     /* the bytes that the ticket counts towards inflight_bytes_max */
    pthread_cond_t
        *waiter; /* the thread that is blocked until the ticket has a completion, or NULL */

    /* Only the thread that currently owns the ticket (see enum ticket_state) uses these members. */
    struct queue link;
    struct kho_queue *queue;
    uint64_t deadline_ns;
    struct kho_request request; /* a copy of the caller's request; its data is in `input` */
    void *input;
    char actor[KHO_ACTOR_MAX + 1]; /* request.actor points here, unless it is NULL */
    bool actor_invalid;            /* the actor was not copied, and the ticket must not start */
    kho_call_id call;
    uint64_t pause_ns;   /* the latest pause of KHO_REQUEST_RESOLVE, or 0 before the first one */
    uint64_t resume_ns;  /* when that pause ends, or 0 if it has ended */
    struct parts *parts; /* NULL unless a batch runs in parts (queue_parts.h) */
    struct {             /* for queue_relay.c, which keeps the request's id in `call` */
        struct relayed_scan *scan;
        uint64_t due_ns;     /* when the worker gives the request up */
        uint64_t slow_ns;    /* when the worker begins to doubt that the relay works */
        uint64_t flushed_id; /* the worker's, when it accepted the request */
        uint32_t slot;       /* the first of a write's slots in the journal, while it is sent */
        uint32_t sent_count; /* the items of a write or a get that the relay has */
        uint8_t losses;      /* the relays that have died while they had the request */
        bool is_sent, is_cancelled;
        bool has_continued; /* the relay has responded to an earlier part */
        bool is_resolving;  /* a dead relay has left the write in doubt; the item has that token */
    } relayed;
    struct kho_completion completion;
    /* `input` points here if the request fits. That saves an allocation, which would be slow to
     * free in another thread. */
    alignas(struct kho_item) uint8_t small_input[];
};

enum {
    TICKET_SMALL_INPUT_SIZE = 512,
    TICKET_SIZE = sizeof(struct ticket) + TICKET_SMALL_INPUT_SIZE
};

/* Returns true for a delete or an erasure. */
bool ticket_deletes(const struct kho_request *request);
/* Checks a request, and computes its cost. Returns 0 or an error of kho_queue_submit. */
int ticket_check(const struct kho_request *request, uint64_t *ret_cost);

/* Returns a static sentence if the ticket's request is implausible (queue.h), and otherwise NULL.
 */
const char *ticket_problem(const struct ticket *ticket, uint64_t wall_ms);

/* Copies a request that has been checked. For a write, it also allocates the results, so that a
 * stored record is never reported as -ENOMEM. Returns 0 or -ENOMEM. */
int ticket_copy_request(struct ticket *ticket, const struct kho_heap *heap,
                        const struct kho_request *request);
/* Frees the ticket's copy of the request's data, once the client core has copied it and no retry
 * needs it. */
void ticket_release_request(struct ticket *ticket, const struct kho_heap *heap);

/* Copies results into the ticket's completion. Returns the number of records whose status is not 0,
 * or -ENOMEM, which cannot happen for a write. */
int ticket_store_records(struct ticket *ticket, const struct kho_heap *heap,
                         const struct kho_result *records, size_t count);
/* Does the same for one record, but takes over the allocation with its value instead of copying. */
int ticket_adopt_record(struct ticket *ticket, const struct kho_heap *heap,
                        const struct kho_result *record, void *allocation);

/* Allocates memory that kho_completions_release frees. Both return NULL if memory runs out. */
void *completion_allocate(struct kho_completion *completion, const struct kho_heap *heap,
                          size_t size);
const char *completion_copy_text(struct kho_completion *completion, const struct kho_heap *heap,
                                 const char *text);
/* Makes kho_completions_release free `allocation` too. Returns false if memory runs out. */
bool completion_adopt(struct kho_completion *completion, const struct kho_heap *heap,
                      void *allocation);
/* Moves the memory of `from` to `to`. It takes time for each allocation of `from`. */
void completion_take_memory(struct kho_completion *to, struct kho_completion *from);

#endif
