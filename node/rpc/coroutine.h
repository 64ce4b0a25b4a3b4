/* coroutine.h: coroutines, which are requests that run over several steps, and the slots that hold
 * their reads. */
#ifndef KHO_NODE_RPC_COROUTINE_H
#define KHO_NODE_RPC_COROUTINE_H

#include "node/rpc/request.h"

/* A read slot: the state of one record read of a coroutine. A shard has SERVER_READS_MAX slots,
 * which limits its concurrent reads. */
struct read_slot {
    struct store_read read;
    struct queue link; /* in server->free_slots, request->queued_slots or conn->large_send_queue */
    struct request *request;
    uint64_t began_ns;
    struct wire_list_entry entry; /* LIST: the entry that is being read */
    uint32_t index;               /* READ: the entry's position in the request */
    uint32_t mode;
    uint32_t pinned_bytes;   /* the store memory that the read may pin, in bytes */
    uint32_t expected_bytes; /* the expected size of its response */
    /* The bytes of the buffer budget that stay reserved until the response is written:
     * `expected_bytes`, rounded up to the size of a response buffer if it is large. */
    uint32_t reserved_bytes;
    bool read_started; /* `read` was passed to the store, so store_read_end() must be called */
    bool used_disk;    /* the store had to wait for the disk */
    bool completed;
};

enum coroutine_result {
    COROUTINE_DONE,    /* the coroutine has left the connection's list of coroutines */
    COROUTINE_BLOCKED, /* it waits for this connection's reads or sends */
    COROUTINE_STARVED, /* it waits for a read slot, the buffer budget, its rate limit or the audit
                          log */
    COROUTINE_YIELD    /* this step's work units are used up */
};

int coroutine_slots_init(struct server *server);
void coroutine_slots_fini(struct server *server);
/* Schedules the connection's coroutines to run. */
void coroutine_schedule(struct conn *conn);
/* Makes the request a coroutine, which dispatch_coroutines() runs from now on. */
void coroutine_begin(struct request *request);
/* Stops issuing reads for the coroutine. The coroutine then responds with `status` once its reads
 * in flight have completed. */
void coroutine_stop(struct request *request, int32_t status);
/* Makes a coroutine wait for the audit log. The coroutine is retried in every step. */
static inline enum coroutine_result coroutine_await_audit(struct request *request)
{
    request->conn->awaits_audit = true;
    return COROUTINE_STARVED;
}
/* Ends the coroutine if it was stopped and has nothing in flight. Returns true if it ended. */
bool coroutine_finish_if_stopped(struct request *request);
/* Returns true if a slot is free, and the request may take it (shedding_defers_read()). Otherwise
 * it notes that the request waits. */
bool slot_await(struct request *request);
/* Takes a slot for reading one record. `record_bytes` is the record's size, which the read pins in
 * the store's memory. `expected_bytes` is how much of it will be written to the response when the
 * read completes; that is less for a header-only read or a large value. If the coroutine must wait,
 * it returns NULL and stores the reason in *ret_why. */
struct read_slot *slot_begin(struct request *request, uint32_t record_bytes,
                             uint32_t expected_bytes, enum coroutine_result *ret_why);
/* Returns true if the buffer budget has `bytes` free beyond what the slots have reserved.
 * Coroutines must check this in addition to CONN_UNSENT_MAX, which limits only one connection.
 * Otherwise many clients that do not read their responses could together exceed the budget. */
static inline bool coroutine_may_write(const struct server *server, uint32_t bytes)
{
    return buffers_available(&server->shared.budget, server->slot_reserved_bytes + bytes, false);
}

/* Records that the slot's read has completed. */
void slot_completed(struct read_slot *slot);
/* Releases the slot and the record that it holds. */
void slot_end(struct read_slot *slot);

#endif
