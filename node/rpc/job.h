/* job.h: jobs, which are requests that run over several steps, and the slots that hold their
 * reads. */
#ifndef KHO_NODE_JOB_H
#define KHO_NODE_JOB_H

#include "node/rpc/request.h"

/* A read under way. */
struct read_slot {
    struct store_read read;
    struct queue link; /* free, or request->window, or conn->large_wait */
    struct request *request;
    struct wire_list_entry entry; /* LIST */
    uint32_t index;               /* READ */
    uint32_t ask;
    uint32_t pinned;   /* bytes of memory that it may hold */
    uint32_t expected; /* bytes of its answer */
    uint32_t charged;  /* of the share, until the answer is written: those bytes as buffers */
    bool reading;      /* store_read_end() is due */
    bool arrived;
};

enum job_result {
    JOB_DONE,    /* it is off the list of jobs */
    JOB_BLOCKED, /* reads or answers of this connection come first */
    JOB_STARVED, /* it waits for a read slot, or for the share */
    JOB_UNITS    /* the turn's work is used up */
};

int serve_jobs_init(struct serve *serve);
void serve_jobs_fini(struct serve *serve);
/* Jobs of the connection may go on. */
void serve_ready(struct conn *conn);
/* The request goes on in steps of its own from here. */
void job_begin(struct request *request);
/* No more reads are issued for it; it is answered with `status` when those under way have ended. */
void job_stop(struct request *request, int32_t status);
/* Ends a stopped job that has nothing under way any more: true if it did. */
bool job_settle(struct request *request);
/* A slot for a read of a record of so many bytes, of which `expected` will be written at once,
 * charged to the request; NULL: *ret_why. */
struct read_slot *slot_begin(struct request *request, uint32_t record_bytes, uint32_t expected,
                             enum job_result *ret_why);
/* True if the share holds another reply buffer besides all that the slots will fill: each
 * connection bounds what it has unsent, but many that don't take their answers are bounded by this
 * alone. */
static inline bool serve_may_write(const struct serve *serve, uint32_t bytes)
{
    return share_has(&serve->host.share, serve->charged + bytes, false);
}

/* Its read has ended. */
void slot_arrived(struct read_slot *slot);
/* Its bytes are no longer needed. */
void slot_end(struct read_slot *slot);

#endif
