/* send.c: fills send buffers (send_buffer.h) with frames at the end of a step.
 *
 * A buffer of 256 KiB is normally filled in this order: a DATA frame of the large value being
 * streamed, whole-frame requests, and then replica ops, many per frame and grouped by kind. At most
 * two sends per session are in flight. Work that accumulates meanwhile goes out in larger frames,
 * which gives batching without a timer. The frames in flight are limited in number and in bytes,
 * and the rest waits. After one compression batch (write_block.h), the session sends nothing more
 * in this step.
 *
 * On a large cluster, the PREPAREs of a call finish over many steps, and each step would send a few
 * writes to most nodes. A send costs as much CPU time as several records, and each one causes a
 * commit. A session therefore defers a call's writes until all of the call's PREPAREs have
 * finished. The call could not have ended before that anyway. A call that has backed off is exempt,
 * because two calls that compete for promises could wait for each other (key_op.c).
 *
 * The only possible failure is lack of memory. The session then breaks, and queued work stays
 * queued. */
#include "client/lib/send.h"

#include <internal/base/quantities.h>

#include "client/lib/base/send_buffer.h"
#include "client/lib/kv/quorum/ballot.h"
#include "client/lib/kv/quorum/hedge.h"
#include "client/lib/kv/replica/congestion.h"
#include "client/lib/kv/replica/proof.h"
#include "client/lib/kv/replica/replica_op.h"
#include "client/lib/kv/replica/vouching.h"
#include "client/lib/kv/replica/write_block.h"
#include "client/lib/kv/response.h"
#include "client/lib/kv/state/prefetch.h"

/* The bytes of a buffer that a large value may use while other frames are waiting. */
#define SEND_STREAM_BYTES (64u << 10)
/* A large value counts as at most this many bytes towards SESSION_BYTES_MAX, so that it does not
 * block small requests. */
#define SEND_LARGE_BYTES (SESSION_BYTES_MAX / 4)
#define SEND_READS_MAX   1024u /* READs per frame; kept low because responses are large */
/* Deferred writes are sent once SEND_DEFERRED_MAX of them wait, or after SEND_DEFER_NS. Otherwise
 * one key whose replicas do not respond would block the other keys of the same call. */
#define SEND_DEFERRED_MAX 128u
#define SEND_DEFER_NS     (10 * MS_NS)
/* A client with a backlog (write_window.h) multiplies both by this. */
#define SEND_PACED_FACTOR 8u

static uint32_t send_free_bytes(const struct send_buffer *block)
{
    return KHO_FRAME_MAX - block->len;
}

/* Completes the frame whose body and labels have been written after the buffer's used bytes: writes
 * its header and hash, and adds it to the buffer's length. */
static void send_seal(const struct client *client, struct send_buffer *block,
                      struct wire_header header, uint32_t body_len)
{
    header.length = KHO_FRAME_HEADER + body_len + wire_labels_len(&header);
    if (client_has_map(client)) {
        header.epoch = client->map.epoch;
        header.map_hash = client->map.hash;
        header.cluster = client->map.cluster;
    }
    header.short_checksum = client->crypto != NULL; /* such a client always uses TLS */
    KHO_ASSERT(header.length <= send_free_bytes(block));
    wire_frame_seal(block->bytes + block->len, &header, false);
    block->len += header.length;
}

/* Writes label `index` of the header's labels, which start at `to`. Call it for each in order. It
 * shares the bytes of its actor with the `previous` label (NULL for the first) if they are equal.
 */
static void send_label(struct wire_header *header, uint32_t index, const struct label *label,
                       const struct label *previous, uint8_t *to)
{
    if (previous == NULL || previous->actor_len != label->actor_len ||
        memcmp(previous->actor, label->actor, label->actor_len) != 0) {
        memcpy(to + wire_labels_len(header), label->actor, label->actor_len);
        header->actors_len = (uint16_t)(header->actors_len + label->actor_len);
    }
    const struct wire_label encoded = {.call = label->call,
                                       .actor_offset =
                                           (uint16_t)(header->actors_len - label->actor_len),
                                       .actor_len = label->actor_len};
    wire_label_encode(encoded, to + (size_t)index * WIRE_LABEL);
}

static uint32_t send_request_size(const struct request *request)
{
    return KHO_FRAME_HEADER + request->body_len + label_size(request->label);
}

/* Adds the frame of a request that has its own body. `flags` are added to the request's. */
static void send_request(const struct client *client, struct send_buffer *block,
                         const struct request *request, uint8_t flags, uint64_t id)
{
    uint8_t *to = block->bytes + block->len + KHO_FRAME_HEADER;
    struct wire_header header = {.type = request->type,
                                 .flags = (uint8_t)(request->flags | flags),
                                 .count = request->count,
                                 .request = id,
                                 .labels = label_size(request->label) > 0};
    if (request->body_len > 0)
        memcpy(to, request->body, request->body_len);
    if (header.labels > 0)
        send_label(&header, 0, request->label, NULL, to + request->body_len);
    send_seal(client, block, header, request->body_len);
}

/* --- Large values ----------------------------------------------------------------------------- */

/* Adds one DATA frame of at most `capacity` bytes. If the request has been dropped, the rest of the
 * value is sent as zeros. The node expects those bytes, and refuses the value because its content
 * hash does not match. */
static void send_stream(struct client *client, struct session *session, struct send_buffer *block,
                        uint32_t capacity)
{
    struct inflight *inflight = &session->inflights[session->stream_inflight];
    if (!session->streaming || capacity <= KHO_FRAME_HEADER)
        return;

    uint32_t left = session->stream_len - session->stream_sent;
    uint32_t len = (uint32_t)kho_min(capacity - KHO_FRAME_HEADER, left);
    uint8_t *to = block->bytes + block->len + KHO_FRAME_HEADER;
    if (inflight->request == NULL)
        memset(to, 0, len);
    else
        send_buffer_add_value(client, block, to, inflight->request->data + session->stream_sent,
                              len);

    /* The node responds only to the whole value, so each send of a part restarts the timeout
     * (session_sent()). */
    block->has_large_value = true;
    session->stream_sent += len;
    session->streaming = session->stream_sent < session->stream_len;
    const struct wire_header header = {.type = WIRE_DATA,
                                       .flags = session->streaming ? KHO_FRAME_MORE : 0,
                                       .request = inflight->id};
    send_seal(client, block, header, len);
}

/* Returns the first waiting large write that is not deferred, or NULL. */
static struct request *send_next_large(const struct session *session, struct kho_now now)
{
    QUEUE_FOREACH (link, &session->large_writes) {
        struct request *request = KHO_CONTAINER_OF(link, struct request, link);
        if (now.mono_ns >= request->deferred_until_ns)
            return request;
    }
    return NULL;
}

/* Adds the first frame of the next waiting large write, and returns true if it did. send_stream()
 * then sends the value. */
static bool send_large(struct client *client, struct session *session, struct send_buffer *block,
                       struct kho_now now)
{
    struct request *request = session->streaming ? NULL : send_next_large(session, now);
    if (request == NULL)
        return false;
    if (send_free_bytes(block) < send_request_size(request))
        return false;
    if (session->inflight_bytes >= SESSION_BYTES_MAX)
        return false;

    uint32_t bytes = (uint32_t)kho_min(request->data_len, SEND_LARGE_BYTES);
    struct inflight *inflight = request_inflight_assign(session, request, bytes, false, now);
    if (inflight == NULL)
        return false;
    queue_remove(&request->link);

    /* The large write of a key op gets its callbacks only now that it is being sent. */
    if (request->carries_key_ops)
        response_expect_large(request);
    send_request(client, block, request, request->data_len > 0 ? KHO_FRAME_MORE : 0, inflight->id);

    session->streaming = request->data_len > 0;
    session->stream_inflight = request->inflight_index;
    session->stream_len = request->data_len;
    session->stream_sent = 0;
    return true;
}

/* --- Whole-frame requests --------------------------------------------------------------------- */

static void send_requests(struct client *client, struct session *session, struct send_buffer *block,
                          struct kho_now now)
{
    QUEUE_FOREACH_SAFE (link, &session->pending) {
        struct request *request = KHO_CONTAINER_OF(link, struct request, link);
        /* If the node's incarnation differs from the one in our map, send only map requests. */
        if (session->incarnation_mismatch && request->type != WIRE_MAP)
            continue;
        if (now.mono_ns < request->deferred_until_ns)
            continue;

        if (send_free_bytes(block) < send_request_size(request))
            return;
        struct inflight *inflight =
            request_inflight_assign(session, request, send_request_size(request), false, now);
        if (inflight == NULL)
            return;
        queue_remove(link);
        send_request(client, block, request, 0, inflight->id);
    }
}

/* --- Key ops ---------------------------------------------------------------------------------- */

static uint32_t send_entry_size(const struct replica_op *replica_op)
{
    const struct key_op *key_op = replica_op->key_op;
    switch (replica_op->kind) {
    case REPLICA_OP_PROBE:
        return WIRE_PROBE_REQUEST;
    case REPLICA_OP_PREPARE:
        return wire_prepare_entry_size(replica_op_frame_flags(replica_op));
    case REPLICA_OP_READ:
        return (uint32_t)WIRE_READ_REQUEST + key_op->record.key_len;
    default: /* vouchers belong to the frame */
        return (replica_op->vouched ? 0 : replica_op_preamble_size(replica_op)) +
               (uint32_t)record_size(&key_op->record);
    }
}

/* Returns how many attestations the entry counts towards ATTESTATIONS_PER_FRAME_MAX. */
static uint32_t send_entry_attestations(const struct replica_op *replica_op)
{
    return replica_op->kind == REPLICA_OP_WRITE ? proof_of_write(replica_op).count : 1;
}

static void send_entry(const struct client *client, struct send_buffer *block,
                       const struct replica_op *replica_op, uint8_t *to)
{
    const struct key_op *key_op = replica_op->key_op;
    if (replica_op->kind == REPLICA_OP_PROBE) {
        struct wire_probe_request query = {key_op->call->collection, key_op->partition,
                                           key_op->hash};
        wire_probe_request_encode(&query, to);
    } else if (replica_op->kind == REPLICA_OP_PREPARE) {
        ballot_prepare_encode(replica_op, to);
    } else if (replica_op->kind == REPLICA_OP_READ) {
        struct wire_read_request query = {
            .collection = key_op->call->collection,
            .key_len = key_op->record.key_len,
            .mode = key_op->want_value ? KHO_READ_RECORD : KHO_READ_HEADER,
            .partition = key_op->partition,
            .hash = key_op->hash,
            .key = key_op->record.key,
        };

        /* A summary is an object's head without its data, and is logged as a stat (R13.10). */
        if (replica_op->attested)
            query.mode = KHO_READ_ATTESTED;
        else if (!key_op->want_value && key_op_is_look_up(key_op))
            query.mode = KHO_READ_SUMMARY;
        wire_read_request_encode(&query, to);
    } else if (replica_op->vouched) { /* the entry will move behind the frame's vouchers */
        record_encode(&key_op->record, to);
    } else {
        to += replica_op_preamble_encode(replica_op, to);
        to += record_encode_header(&key_op->record, to);
        send_buffer_add_value(client, block, to, key_op->record.value, key_op->record.stored_len);
    }
}

static const uint8_t send_types[REPLICA_OP_KINDS] = {
    [REPLICA_OP_PROBE] = WIRE_PROBE,
    [REPLICA_OP_WRITE] = WIRE_WRITE,
    [REPLICA_OP_READ] = WIRE_READ,
    [REPLICA_OP_PREPARE] = WIRE_PREPARE,
};

/* Encodes up to `max` waiting replica ops into the `capacity` bytes at `to`, and returns the bytes
 * written. `blocks_attempted` is true if write_block_make() has already walked the queue for this
 * frame. It is not called again then, so that a frame compresses at most one batch. */
static uint32_t send_entries(struct client *client, struct session *session,
                             struct request_frame *frame, bool blocks_attempted, uint32_t max,
                             struct send_buffer *block, uint8_t *to, uint32_t capacity)
{
    bool write = frame->kind == REPLICA_OP_WRITE;
    uint32_t used = 0, values = 0, attestations = 0;
    uint64_t vouched_bytes = 0;
    while (frame->count < max && !queue_empty(&session->waiting[frame->kind])) {
        struct replica_op *replica_op =
            KHO_CONTAINER_OF(session->waiting[frame->kind].next, struct replica_op, link);
        prefetch_later_key_op(client, replica_op->key_op);

        uint32_t size = send_entry_size(replica_op);
        uint32_t label_bytes = replica_op_label_bytes(replica_op);
        if (frame->count + replica_op_superseded(replica_op) >= max)
            break;

        /* The flags apply to a whole frame, so all of its entries must agree on them. */
        if (!request_frame_fits(frame, used + size, label_bytes, capacity) ||
            replica_op_frame_flags(replica_op) != frame->request.flags)
            break;
        if (replica_op->vouched && !write) {
            vouched_bytes += record_size(&replica_op->key_op->record);
            if (vouching_prepare_is_full(client, frame->count, vouched_bytes))
                break;
        }
        attestations += frame->attested ? send_entry_attestations(replica_op) : 0;
        if (attestations > ATTESTATIONS_PER_FRAME_MAX)
            break;

        /* A value may be compressed, so the frame has a separate limit on the uncompressed
         * bytes. */
        if (write && replica_op->key_op->record.raw_len > KHO_FRAME_VALUES_MAX - values)
            break;

        if (write && !blocks_attempted)
            blocks_attempted = write_block_make(client, session);
        /* Write blocks need a frame of another type, so end this frame if one is next. */
        if (write && frame->count > 0 && write_block_is_next(session))
            break;
        if (frame->vouchers != NULL &&
            !vouching_frame_admit(frame, replica_op->key_op, used + size, label_bytes, capacity))
            break;

        values += write ? replica_op->key_op->record.raw_len : 0;

        /* A record that one replica gets uncompressed no longer joins a block for the others. */
        if (write && replica_op->key_op->write_block == NULL)
            replica_op->key_op->standalone = true;
        send_entry(client, block, replica_op, to + used);
        used += size;
        replica_op_sent(replica_op, frame);
    }
    return used;
}

/* Returns true if the buffer's write blocks hold more than half a compression batch
 * (write_block.h). The buffer must then be sent before more records are compressed. */
static bool send_has_compression_batch(const struct client *client, const struct send_buffer *block)
{
    return block->raw_bytes > write_block_batch_bytes(client) / 2;
}

/* Returns true if the session's waiting writes should wait for the rest of their call, and starts
 * the timer that limits the wait. Only the first write is examined. The writes behind it may have
 * to wait too, if the session was too busy to send them when they became due. */
static bool send_defer_writes(struct client *client, const struct session *session,
                              struct kho_now now)
{
    const struct queue *first = session->waiting[REPLICA_OP_WRITE].next;
    const struct kv_call *call = KHO_CONTAINER_OF(first, struct replica_op, link)->key_op->call;
    uint32_t factor =
        client->write_windows[call->write_class].paced_limit != 0 ? SEND_PACED_FACTOR : 1;
    if (client->writes_due || call->preparing_count == 0 || call->has_backed_off ||
        session->waiting_count[REPLICA_OP_WRITE] >= factor * SEND_DEFERRED_MAX)
        return false;
    client->writes_due_ns = kho_min(client->writes_due_ns, now.mono_ns + factor * SEND_DEFER_NS);
    return true;
}

/* Returns true if all entries of a frame that has just been packed belong to one call. */
static bool send_frame_has_one_call(const struct request_frame *frame)
{
    const struct kv_call *call = frame->replica_ops[frame->count - 1]->key_op->call;
    for (uint32_t i = 0; i < frame->count; i++) {
        const struct replica_op *replica_op = frame->replica_ops[i];
        if (replica_op == NULL) /* the entry of a superseded put */
            continue;
        if (replica_op->key_op->call != call)
            return false;
        if (replica_op_superseded(replica_op) > 0 && replica_op->key_op->run->spans_calls &&
            !KHO_MUTATION(run_has_one_label))
            return false;
    }
    return true;
}

/* Writes the labels of a frame's entries to `to`. One is enough if all belong to one call. */
static void send_frame_labels(const struct request_frame *frame, struct wire_header *header,
                              uint8_t *to)
{
    if (send_frame_has_one_call(frame)) {
        header->labels = 1;
        send_label(header, 0, &frame->replica_ops[frame->count - 1]->key_op->call->label, NULL, to);
        return;
    }

    const struct label *previous = NULL;
    header->labels = header->count;
    for (uint32_t i = 0, own = 0; i < frame->count; i++) {
        /* The entry is that of the replica op at `own`, or of a put which that supersedes. */
        while (own < i || frame->replica_ops[own] == NULL)
            own++;
        const struct key_op *key_op = frame->replica_ops[own]->key_op;
        const struct label *label = own == i
                                        ? &key_op->call->label
                                        : &key_op->run->puts[key_op->run->count - (own - i)].label;
        send_label(header, i, label, previous, to);
        previous = label;
    }
}

/* Adds one frame of replica ops of one kind. Returns 1 if it did, 0 if it cannot, or -ENOMEM. */
static int send_key_op_frame(struct client *client, struct session *session,
                             struct send_buffer *block, enum replica_op_kind kind,
                             struct kho_now now)
{
    if (session->waiting_count[kind] == 0 ||
        session->key_op_frame_count >= SESSION_KEY_OP_FRAMES_MAX ||
        session->inflight_bytes >= SESSION_BYTES_MAX ||
        session->inflight_count == SESSION_INFLIGHT_MAX)
        return 0;
    if (kind != REPLICA_OP_WRITE && congestion_pauses(session, kind))
        return 0;
    if (kind == REPLICA_OP_WRITE &&
        (send_has_compression_batch(client, block) || send_defer_writes(client, session, now)))
        return 0;

    /* The first waiting op decides the type of the frame. It must fit, so that the frame is never
     * empty. */
    bool blocks_attempted = kind == REPLICA_OP_WRITE && write_block_make(client, session);
    const struct replica_op *first =
        KHO_CONTAINER_OF(session->waiting[kind].next, struct replica_op, link);
    uint32_t capacity = send_free_bytes(block);
    const bool has_vouchers = kind == REPLICA_OP_WRITE && first->vouched;
    const uint32_t voucher_bytes = has_vouchers ? replica_op_preamble_size(first) : 0;
    if (capacity <
        KHO_FRAME_HEADER + voucher_bytes + send_entry_size(first) + replica_op_label_bytes(first))
        return 0;
    capacity -= KHO_FRAME_HEADER;

    bool blocks_ready = kind == REPLICA_OP_WRITE && write_block_is_next(session);
    uint32_t max = kind == REPLICA_OP_READ ? SEND_READS_MAX : KHO_FRAME_ENTRIES_MAX;
    max = (uint32_t)kho_min(max, session->waiting_count[kind]);
    const struct write_block *next = first->key_op->write_block;
    if (blocks_ready &&
        voucher_bytes + WIRE_BLOCK_HEADER + next->stored_len + next->label_bytes > capacity)
        return 0;

    /* No op's entry is smaller than a probe, which bounds the array of replica ops. A run has
     * further entries. If it does not fit into one frame's array, it begins the next. */
    if (replica_op_superseded(first) > 0)
        max = KHO_FRAME_ENTRIES_MAX;
    else if (!blocks_ready)
        max = (uint32_t)kho_min(max, capacity / WIRE_PROBE_REQUEST);

    struct request_frame *frame = (struct request_frame *)client_allocate(
        client, sizeof *frame + (size_t)max * sizeof(struct replica_op *));
    if (frame == NULL)
        return -ENOMEM;

    /* hedge.c notes when the frame was packed, so that it can ask other replicas if reads or probes
     * get no response in time. */
    memset(frame, 0, sizeof *frame);
    queue_init(&frame->request.link);
    frame->session = session;
    frame->kind = (uint8_t)kind;
    frame->attested = first->attested;
    frame->request.flags = replica_op_frame_flags(first);
    hedge_frame_packed(client, frame, first->key_op, now);
    frame->request.type = blocks_ready ? WIRE_WRITE_BLOCKS : send_types[kind];
    frame->request.carries_key_ops = true;

    /* The frame mixes key ops of several calls, and each call has its own deadline. */
    frame->request.deadline_ns = CLIENT_NEVER;
    frame->request.attempt = congestion_attempt(client, first, now);
    frame->request.frame = request_frame_response;
    frame->request.end = request_frame_end;

    struct voucher_set vouchers;
    vouchers.count = 0;
    frame->vouchers = has_vouchers ? &vouchers : NULL;
    frame->voucher_bytes = has_vouchers ? WIRE_VOUCHER_COUNT : 0;

    uint8_t *to = block->bytes + block->len + KHO_FRAME_HEADER;
    uint32_t used =
        blocks_ready
            ? write_block_pack(session, frame, max, to, capacity, &block->raw_bytes)
            : send_entries(client, session, frame, blocks_attempted, max, block, to, capacity);
    KHO_ASSERT(frame->count > 0);
    if (has_vouchers)
        used = vouching_frame_finish(frame, to, used);

    struct inflight *inflight =
        request_inflight_assign(session, &frame->request, KHO_FRAME_HEADER + used, true, now);
    KHO_ASSERT(inflight != NULL);

    struct wire_header header = {.type = frame->request.type,
                                 .flags = frame->request.flags,
                                 .count = (uint16_t)frame->count,
                                 .request = inflight->id};
    if (frame->label_bytes > 0)
        send_frame_labels(frame, &header, to + used);
    send_seal(client, block, header, used);
    return 1;
}

static int send_key_ops(struct client *client, struct session *session, struct send_buffer *block,
                        struct kho_now now)
{
    static const enum replica_op_kind order[REPLICA_OP_KINDS] = {
        REPLICA_OP_PROBE, REPLICA_OP_PREPARE, REPLICA_OP_READ, REPLICA_OP_WRITE};
    int status = 1;
    for (int i = 0; i < REPLICA_OP_KINDS; i++) {
        do
            status = send_key_op_frame(client, session, block, order[i], now);
        while (status > 0);
        if (status < 0)
            return status;
    }
    send_large(client, session, block, now);
    return 0;
}

static bool send_has_replica_ops(const struct session *session)
{
    for (int kind = 0; kind < REPLICA_OP_KINDS; kind++)
        if (session->waiting_count[kind] > 0)
            return true;
    return false;
}

static void send_emit(struct client *client, struct session *session, struct send_buffer *block)
{
    /* The session remembers its buffers in flight, so that session_destroy() can release them. */
    for (uint32_t i = 0; i < SESSION_SENDS_MAX; i++) {
        if (session->send_buffers[i] == NULL) {
            session->send_buffers[i] = block;
            break;
        }
    }

    KHO_ASSERT(session->sends_in_flight < SESSION_SENDS_MAX);
    KHO_ASSERT(block->len > 0 && block->len <= KHO_FRAME_MAX);
    session->sends_in_flight++;
    session->driver_ops++;
    block->serial = ++session->send_serial;

    block->op.kind = CLIENT_OP_SEND;
    block->op.conn = session->conn;
    block->op.owner = session;
    send_buffer_finish(client, block);
    queue_push(&client->outbox, &block->op.link);
}

static void session_flush(struct client *client, struct session *session, struct kho_now now)
{
    if (session->endpoint == NULL)
        return;

    /* Requests for an unusable node fail at once. A peer with another incarnation is exempt,
     * because it must still be asked for its newer map. */
    if (session->unavailable && !session->incarnation_mismatch && !queue_empty(&session->pending) &&
        session_unusable(session))
        request_end_pending(client, session, session_unavailable_error(session), now);
    if (session->parked && session_has_work(session))
        session_wake(client, session, now);
    if (session->state != SESSION_UP)
        return;

    if (session->paused_until_ns != 0 && now.mono_ns >= session->paused_until_ns)
        session->paused_until_ns = 0;

    /* A session that is being renewed starts no request, but finishes the large value that it is
     * sending. */
    bool draining = session->renewal == SESSION_RENEWAL_DRAINING;
    bool accepts_key_ops =
        !session->incarnation_mismatch && session->paused_until_ns == 0 && !draining;
    while (session->sends_in_flight < SESSION_SENDS_MAX && !client->bulk.paused) {
        bool has_replica_ops = accepts_key_ops && send_has_replica_ops(session);
        bool key_ops = has_replica_ops || (accepts_key_ops && !queue_empty(&session->large_writes));
        if (!key_ops && !session->streaming && (draining || queue_empty(&session->pending)))
            return;

        struct send_buffer *block = send_buffer_get(client);
        if (block == NULL) {
            session_break(client, session, -ENOMEM, now);
            return;
        }

        /* A large value gets only a part of the buffer while replica ops wait, so that it does not
         * block them. */
        bool stream_after_ops = has_replica_ops && session->stream_goes_last;
        if (!stream_after_ops)
            send_stream(client, session, block,
                        has_replica_ops ? SEND_STREAM_BYTES : KHO_FRAME_MAX);
        if (!draining)
            send_requests(client, session, block, now);
        int status = key_ops ? send_key_ops(client, session, block, now) : 0;
        /* If some replica ops did not fit after the large value, they go first in the next
         * buffer. */
        session->stream_goes_last =
            has_replica_ops && !stream_after_ops && send_has_replica_ops(session);
        if (stream_after_ops)
            send_stream(client, session, block,
                        (uint32_t)kho_min(send_free_bytes(block), SEND_STREAM_BYTES));

        if (block->len == 0) {
            send_buffer_put(client, block);
            if (status < 0)
                session_break(client, session, status, now);
            return;
        }

        /* These bytes count towards a bulk client's rate limit, which may pause its sending. */
        bulk_charge(&client->bulk, block->len, now);
        send_emit(client, session, block);
        if (send_has_compression_batch(client, block))
            /* Let this batch go out before the next is compressed. The completion of the send
             * starts another step, which continues. */
            return;
    }
}

void sessions_flush(struct client *client, struct kho_now now)
{
    client->bulk.paused = now.mono_ns < client->bulk.resume_ns;
    client->writes_due |= now.mono_ns >= client->writes_due_ns;
    if (client->writes_due)
        client->writes_due_ns = CLIENT_NEVER;

    QUEUE_FOREACH (link, &client->activity.active)
        session_flush(client, activity_session(link), now);
    client->writes_due = false;
}
