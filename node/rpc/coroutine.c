/* coroutine.c: requests that run over several steps (reads, listings, streams and digests), and the
 * slots for their reads.
 *
 * Coroutines run connection by connection, until they have issued all their reads or written all
 * their entries. Reads complete in any order, and the last one ends the coroutine. A coroutine
 * pauses if:
 *
 * - the step's work units are used up (the shard then requests another step immediately);
 * - its connection has too many unsent responses;
 * - the responses of all connections exhaust the buffer budget; or
 * - all read slots are in use, or its tenant already has a long queue for the disk.
 *
 * If the map changes or the connection closes, the coroutine stops issuing reads and ends when
 * those in flight have completed. */
#include "node/rpc/coroutine.h"

#include "node/rpc/shedding.h"

#include <errno.h>

/* A read pins a small record's whole block: the block must stay in memory until the read ends. */
enum { SLOT_BLOCK_BYTES = 16 << 10 };
static const uint64_t PINNED_MIN = 20u << 20;

int coroutine_slots_init(struct server *server)
{
    size_t bytes = sizeof *server->slots * SERVER_READS_MAX;
    server->slots = env_allocate(server->env, bytes, 0);
    if (server->slots == NULL)
        return -ENOMEM;
    memset(server->slots, 0, bytes);
    for (int i = 0; i < SERVER_READS_MAX; i++) {
        queue_init(&server->slots[i].link);
        queue_push(&server->free_slots, &server->slots[i].link);
    }
    server->free_slot_count = SERVER_READS_MAX;
    server->pinned_max = kho_max(server->env->memory_max / 8, PINNED_MIN);
    return 0;
}

void coroutine_slots_fini(struct server *server)
{
    env_release(server->env, server->slots, sizeof *server->slots * SERVER_READS_MAX);
    server->slots = NULL;
}

/* --- Slots ------------------------------------------------------------------------------------ */

/* Returns the bytes of the buffer budget to reserve for a response of `expected_bytes`. A large
 * response is rounded up to the size of the buffer that it will occupy. */
static uint32_t slot_budget_needed(uint32_t expected_bytes)
{
    uint32_t bytes = expected_bytes + 2 * KHO_FRAME_HEADER;
    if (bytes > RESPONSE_BUFFER_MIDDLE)
        return RESPONSE_BUFFER_LARGE;
    return bytes > RESPONSE_BUFFER_MIDDLE / 2 ? RESPONSE_BUFFER_MIDDLE : bytes;
}

bool slot_await(struct request *request)
{
    /* A request that has its turn issues its reads together, because neighbours share one. */
    bool has_free_slot = server_of(request->conn)->free_slot_count > 0;
    bool deferred = has_free_slot && !request->has_turn && shedding_defers_read(request->conn);

    request->conn->awaits_disk |= deferred;
    request->awaits_slot = deferred || !has_free_slot;
    if (request->awaits_slot)
        shedding_note_disk_wait(request, true);
    return !request->awaits_slot;
}

struct read_slot *slot_begin(struct request *request, uint32_t record_bytes,
                             uint32_t expected_bytes, enum coroutine_result *ret_why)
{
    struct conn *conn = request->conn;
    struct server *server = server_of(conn);
    uint32_t pinned = record_bytes + SLOT_BLOCK_BYTES;
    uint64_t outstanding_bytes = conn->unsent_bytes + conn->expected_bytes;

    /* A LIST responds in order, so its limit also counts completed reads whose results wait for an
     * earlier read. A connection with no outstanding bytes may read a record of any size. */
    bool full = request->type == WIRE_LIST ? request->slots_held >= SERVER_LIST_WINDOW
                                           : request->reads_in_flight >= SERVER_READS_PER_REQUEST;
    if (full || (outstanding_bytes > 0 &&
                 outstanding_bytes + expected_bytes + WIRE_READ_RESPONSE > CONN_UNSENT_MAX)) {
        *ret_why = COROUTINE_BLOCKED;
        return NULL;
    }

    /* The limits above are the connection's own, and the next ones are shared by the whole shard.
     * `pinned_max` does not apply if nothing else is pinned, so that a large record cannot wait for
     * ever. */
    uint32_t reserved_bytes = slot_budget_needed(expected_bytes + WIRE_READ_RESPONSE);
    if (!slot_await(request) || !coroutine_may_write(server, reserved_bytes) ||
        (server->pinned_bytes > 0 && server->pinned_bytes + pinned > server->pinned_max)) {
        *ret_why = COROUTINE_STARVED;
        return NULL;
    }

    struct queue *link = queue_pop(&server->free_slots);
    KHO_ASSERT(link != NULL);
    struct read_slot *slot = KHO_CONTAINER_OF(link, struct read_slot, link);
    server->free_slot_count--;
    request->has_turn = true;
    static const struct read_slot blank;
    *slot = blank;
    queue_init(&slot->link);
    slot->request = request;
    slot->pinned_bytes = pinned;
    slot->expected_bytes = expected_bytes + WIRE_READ_RESPONSE;
    slot->reserved_bytes = reserved_bytes;
    slot->read.owner = slot;

    server->pinned_bytes += pinned;
    server->slot_reserved_bytes += reserved_bytes;
    conn->expected_bytes += slot->expected_bytes;
    shedding_note_read_begun(request);
    slot->began_ns = server->shared.now.mono_ns;
    request->reads_in_flight++;
    request->slots_held++;
    return slot;
}

void slot_completed(struct read_slot *slot)
{
    struct request *request = slot->request;
    if (slot->completed)
        return;
    KHO_ASSERT(request->reads_in_flight > 0 &&
               request->conn->expected_bytes >= slot->expected_bytes);
    slot->completed = true;
    request->reads_in_flight--;
    shedding_note_read_ended(request, slot->used_disk);
    request->conn->expected_bytes -= slot->expected_bytes;
    coroutine_schedule(request->conn);
}

void slot_end(struct read_slot *slot)
{
    struct server *server = server_of(slot->request->conn);

    /* This does nothing if the caller has already recorded the completion. */
    slot_completed(slot);
    if (slot->read_started)
        store_read_end(server->store, &slot->read);
    slot->read_started = false;

    KHO_ASSERT(server->pinned_bytes >= slot->pinned_bytes &&
               server->slot_reserved_bytes >= slot->reserved_bytes);
    server->pinned_bytes -= slot->pinned_bytes;
    server->slot_reserved_bytes -= slot->reserved_bytes;

    queue_remove(&slot->link);
    queue_push_front(&server->free_slots, &slot->link);
    KHO_ASSERT(server->free_slot_count < SERVER_READS_MAX);
    server->free_slot_count++;
    KHO_ASSERT(slot->request->slots_held > 0);
    slot->request->slots_held--;

    /* The coroutines of this connection, or starved ones, may have waited for a slot. */
    server->slot_freed = true;
    coroutine_schedule(slot->request->conn);
    slot->request = NULL;
}

/* --- Coroutines ------------------------------------------------------------------------------- */

void coroutine_schedule(struct conn *conn)
{
    bool work = !queue_empty(&conn->coroutines) || conn->large_slot != NULL;
    /* A connection that waits for resources (COROUTINE_STARVED) is scheduled too. It may already
     * hold slots, so the completion of its own reads or sends may be all that it needs to continue.
     */
    if (work && conn->starved)
        queue_remove(&conn->work_link);
    conn->starved = false;
    if (work && queue_empty(&conn->work_link))
        queue_push(&server_of(conn)->runnable, &conn->work_link);
}

void coroutine_begin(struct request *request)
{
    queue_push(&request->conn->coroutines, &request->link);
    shedding_note_disk_wait(request, true);
    coroutine_schedule(request->conn);
}

bool coroutine_finish_if_stopped(struct request *request)
{
    if (request->error == 0 || request->reads_in_flight > 0 || request->large_slot != NULL)
        return false;
    request_respond(request, request->error);
    request_end(request);
    return true;
}

void coroutine_stop(struct request *request, int32_t status)
{
    struct queue *link = request->queued_slots.next;
    KHO_ASSERT(status < 0);
    queue_remove(&request->link);
    if (request->error == 0)
        request->error = status;

    /* The store still uses a slot whose read is in flight, so its completion releases it. */
    while (link != &request->queued_slots) {
        struct queue *next = link->next;
        struct read_slot *slot = KHO_CONTAINER_OF(link, struct read_slot, link);
        if (slot->completed)
            slot_end(slot);
        else
            queue_remove(link);
        link = next;
    }

    coroutine_finish_if_stopped(request);
}
