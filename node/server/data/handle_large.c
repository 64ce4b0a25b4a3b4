/* handle_large.c: WRITE_LARGE, which writes one record whose value follows in DATA frames.
 *
 * The first frame has the record without its value. A buffer for the whole record is taken from the
 * buffer budget, and DATA frames fill it in order. The value is decompressed and hashed as it
 * arrives, so that one step rarely processes all of it. The last frame waits until the store has
 * capacity. The record is then stored as in WRITE, and only then is it compared with its key's
 * promise (R8). Its attestations cover the value, so they are checked then too (R11).
 *
 * If the record is refused at the start, its DATA frames are discarded. If no buffer is available,
 * the connection waits. If the connection is still receiving another large value, the request gets
 * KHO_EBUSY instead, because holding one buffer while waiting for another could deadlock. A value
 * whose length differs from its header is malformed. */
#include "node/server/data/handle_large.h"

#include "node/rpc/access.h"
#include "node/rpc/auditing.h"
#include "node/rpc/request.h"
#include "node/server/data/attested.h"
#include "node/server/data/handle_write.h"
#include "node/server/data/vouched.h"

#include <internal/proto/value_codec.h>

#include <stdalign.h>

/* The limit on incomplete values per connection. */
enum { LARGE_PER_CONN_MAX = 16 };

static struct request *large_find(const struct conn *conn, uint64_t id)
{
    QUEUE_FOREACH (link, &conn->incoming_values) {
        struct request *request = KHO_CONTAINER_OF(link, struct request, link);
        if (request->id == id)
            return request;
    }
    return NULL;
}

static uint32_t large_in_flight(const struct conn *conn)
{
    uint32_t count = 0;
    QUEUE_FOREACH (link, &conn->incoming_values)
        count++;
    return count;
}

/* Returns the offset of the encoded struct write_preamble in the request's buffer. The buffer holds
 * the whole record, then an aligned struct value_check, then that preamble. */
static uint32_t large_preamble_offset(const struct record *record)
{
    return (uint32_t)(record_size(record) + alignof(struct value_check) - 1 +
                      sizeof(struct value_check));
}

static struct value_check *large_hash_state(const struct request *request)
{
    uint8_t *end = request->body + request->body_len;
    size_t pad = -(uintptr_t)end & (alignof(struct value_check) - 1);
    return (struct value_check *)(void *)(end + pad);
}

/* Makes the checks that do not need the value. Returns 0 or the record's error. */
static int large_check(struct conn *conn, const struct record *record, uint8_t flags,
                       uint32_t preamble_len)
{
    struct server *server = server_of(conn);
    struct access_policy policy = {0};
    struct key_hash hash;
    int status = access_policy_write(conn, &policy, record, handle_write_access(flags));
    if (status != 0)
        return status;

    uint32_t partition = key_locate(&policy.keys, record->key, record->key_len, &hash);
    if (!access_is_replica(server, partition, policy.replicas))
        return KHO_ENOTREPLICA;
    status = store_failed(server->store);
    if (status == 0 &&
        large_preamble_offset(record) + preamble_len > server->shared.budget.large_max)
        status = KHO_EFULL;
    return status;
}

/* Allocates the buffer and copies what precedes the record's value into it. */
static enum frame_result large_begin(struct conn *conn, const struct wire_header *header,
                                     const uint8_t *body, uint32_t preamble_len,
                                     const struct record *record)
{
    struct buffer_budget *budget = &conn->shared->budget;
    uint32_t size = large_preamble_offset(record) + preamble_len;
    bool memory_available =
        budget->large_used + size <= budget->large_max && buffers_available(budget, size, true);

    /* Waiting while this connection holds the buffer of another value could deadlock, because a
     * paused connection cannot complete that value. */
    if (!memory_available && !queue_empty(&conn->incoming_values)) {
        int32_t busy = KHO_EBUSY;
        request_send_statuses(conn, header->type, header->request, 1, &busy);
        return FRAME_DONE;
    }
    if (!memory_available) {
        conn->wait_bytes = size;
        return backpressure_wait(conn, CONN_WAIT_LARGE);
    }

    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);
    if (!request_body_allocate(request, size, true)) {
        request_undo(request);
        conn->wait_bytes = size;
        return backpressure_wait(conn, CONN_WAIT_LARGE);
    }

    /* The DATA frames append the value to the record's header and key. The preamble is kept at the
     * end of the buffer, because large_write() needs it after this frame is gone. */
    request->body_offset = (uint32_t)record_prefix_size(record);
    memcpy(request->body, body + preamble_len, request->body_offset);
    memcpy(request->body + large_preamble_offset(record), body, preamble_len);
    request->body_len = (uint32_t)record_size(record);
    value_check_begin(large_hash_state(request));

    queue_push(&conn->incoming_values, &request->link);
    conn->incoming_value_bytes += request->body_len;

    /* The node now waits for the client, so the sweep must close the connection if that stalls. */
    conn_arm_sweep(conn);
    return FRAME_DONE;
}

enum frame_result handle_large(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len)
{
    struct write_preamble preamble;
    struct record record;
    int size = handle_write_preamble(body, len, header->flags, &preamble);
    if (header->count != 1 || size < 0)
        return FRAME_MALFORMED;

    /* The frame must end before the value, which must not be empty. DATA frames find their request
     * by its id, so that must be unique. */
    uint32_t preamble_len = (uint32_t)size;
    int used = record_decode_header(body + preamble_len, len - preamble_len, &record);
    if (used < 0 || (uint32_t)used != len - preamble_len || record.stored_len == 0 ||
        large_find(conn, header->request) != NULL)
        return FRAME_MALFORMED;

    /* A refusal at this point saves the memory for the value. It is audited here, because the
     * record never reaches large_write(). */
    int32_t status = large_check(conn, &record, header->flags, preamble_len);
    if (status == 0 && large_in_flight(conn) >= LARGE_PER_CONN_MAX)
        status = KHO_EBUSY;
    if (status != 0) {
        auditing_writes(conn, &(struct access_policy){0}, handle_write_access(header->flags),
                        &(struct store_entry){.record = record}, &status, 0, 1);
        request_send_statuses(conn, header->type, header->request, 1, &status);
        return FRAME_DONE;
    }

    return large_begin(conn, header, body, preamble_len, &record);
}

/* Stores the complete record, like a WRITE with one entry. */
static void large_write(struct conn *conn, struct request *request)
{
    struct server *server = server_of(conn);
    struct access_policy policy = {0};
    struct record record;
    uint64_t sequence = 0;
    int used = record_decode(request->body, request->body_len, &record);
    KHO_ASSERT(used > 0 && (uint32_t)used == request->body_len);

    struct write_preamble preamble;
    uint32_t offset = large_preamble_offset(&record);
    used = handle_write_preamble(request->body + offset, request->body_size - offset,
                                 request->flags, &preamble);
    KHO_ASSERT(used >= 0);

    attested_charge(conn, preamble.proof.count);

    /* The audit entry needs the labels of the first frame, rather than those of this DATA frame. */
    auditing_resume(request);

    queue_remove(&request->link);
    KHO_ASSERT(request->body_offset == request->body_len &&
               conn->incoming_value_bytes >= request->body_len);
    conn->incoming_value_bytes -= request->body_len;

    /* A completed value is progress, so the check for a slow sender starts a new measurement. */
    conn->rate_start_ns = 0;

    /* The dispatcher does not check the epoch of DATA frames, and the map may have changed since
     * the first frame (R5). */
    int32_t status = KHO_EEPOCHOLD;
    if (server_epoch(server) == request->epoch) {
        bool matches = value_check_end(large_hash_state(request), &record);
        struct vouchers vouchers = {.count = 0};
        if ((request->flags & KHO_FRAME_VOUCHED) != 0)
            (void)vouchers_decode(request->body + offset, (uint32_t)used, &vouchers);
        status = matches ? vouched_begin(conn, &vouchers, 1) : KHO_ECHECKSUM;
        if (status == 0)
            status = handle_write_record(conn, &policy, 0, &record, request->flags, &preamble,
                                         &sequence);
        vouched_end(server);
        request_body_release(request);
        if (status != 0)
            request_respond_statuses(request, &status);
    } else {
        request_respond(request, status);
    }

    if (status != 0) {
        request_end(request);
        return;
    }
    request->sequence = sequence;
    request_await_commit(server, request);
}

/* Passes the newly received bytes to the value's hash check. */
static void large_verify_received(struct conn *conn, const struct request *request)
{
    struct record record;
    int header = record_decode_header(request->body, request->body_len, &record);
    KHO_ASSERT(header > 0 && (uint32_t)header <= request->body_offset);
    record.value = request->body + header;
    value_check_update(large_hash_state(request), &record, request->body_offset - (uint32_t)header,
                       server_of(conn)->chunk_buffer);
}

enum frame_result handle_data(struct conn *conn, const struct wire_header *header,
                              const uint8_t *body, uint32_t len)
{
    struct request *request = large_find(conn, header->request);
    /* If no such request is in progress, its WRITE_LARGE was refused, so ignore the frame. Only
     * these ignored frames wait for the rate limit. An accepted value must not wait, because it
     * occupies memory until it is complete. */
    if (request == NULL && !KHO_MUTATION(data_unlimited) && conn_throttled(conn))
        return backpressure_wait(conn, CONN_WAIT_RATE);
    if (request == NULL)
        return FRAME_DONE;

    uint32_t remaining = request->body_len - request->body_offset;
    bool last = (header->flags & KHO_FRAME_MORE) == 0;
    if (len == 0 || len > remaining || last != (len == remaining))
        return FRAME_MALFORMED;

    /* Wait before the bytes are copied, because a frame that waits is dispatched again. */
    bool is_repair = (request->flags & KHO_FRAME_COPY) != 0;
    if (last && (request->flags & (KHO_FRAME_ATTESTED | KHO_FRAME_VOUCHED)) != 0 &&
        !backpressure_check_signatures(conn))
        return FRAME_WAIT;
    if (last && !backpressure_check_store(conn, request->body_len, 1, is_repair))
        return FRAME_WAIT;

    memcpy(request->body + request->body_offset, body, len);
    request->body_offset += len;
    large_verify_received(conn, request);
    if (last)
        large_write(conn, request);
    return FRAME_DONE;
}
