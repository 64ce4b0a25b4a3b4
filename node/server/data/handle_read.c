/* handle_read.c: READ, which returns records by key or by fingerprint, in order of completion.
 *
 * Cached and absent records are normally served at once. They are looked up in groups of up to
 * STORE_LOOKUP_BATCH, so that their CPU cache misses overlap. Each record is copied once, from its
 * block into the open frame. The other entries are deferred: they are copied out of the borrowed
 * frame, and a coroutine issues their reads in order, several at a time. Each result is written
 * when its read completes. The last one seals the frame without KHO_FRAME_MORE.
 *
 * A record that does not fit into a frame is announced with KHO_FRAME_LARGE. Its value follows in
 * DATA frames, without copying, as fast as the client reads them. A connection sends one such value
 * at a time. Later results of the same request wait for it, but other requests do not.
 *
 * In an attested request, each record is signed when it is written to the response (R11).
 *
 * An entry is written to the audit log when it is served or refused, or when its read is issued.
 * That read returns the version which the index has at that moment. The client's right is checked
 * before the read is issued, and again before its result is written.
 *
 * An unreadable record gets an error status, which is not a vote. It is never reported as absent
 * (R2). */
#include "node/server/data/handle_read.h"

#include "node/rpc/access.h"
#include "node/rpc/auditing.h"
#include "node/rpc/request.h"
#include "node/rpc/shedding.h"
#include "node/server/data/attested.h"
#include "node/server/data/summary.h"

#include <errno.h>

/* The limit on unsent bytes while a large value is being sent. */
enum { LARGE_UNSENT_MAX = 512 << 10 };
enum { READ_DATA_MAX = KHO_FRAME_MAX - KHO_FRAME_HEADER };
enum { RECORD_HASH_OFFSET = 32 }; /* the content hash's offset in a record (record.h) */

/* --- Responses -------------------------------------------------------------------------------- */

/* Returns the access that an entry needs. A read by fingerprint reveals a key that the client did
 * not know, so it needs the right to list. */
static enum access_kind read_kind(uint32_t key_len, uint32_t mode)
{
    if (key_len == 0 && !KHO_MUTATION(read_by_fingerprint))
        return ACCESS_LIST;
    return mode == KHO_READ_HEADER ? ACCESS_HEADER : ACCESS_READ;
}

/* Returns true if a read in this mode returns the value. Only then is it logged as a read. */
static bool read_has_value(uint32_t mode)
{
    return mode != KHO_READ_HEADER && mode != KHO_READ_SUMMARY;
}

/* Writes a key to the audit log if its collection is audited. Call read_locate() first. */
static void read_audit(struct conn *conn, struct access_policy *policy, uint32_t index,
                       const struct wire_read_request *query, enum audit_outcome outcome)
{
    /* A closing connection sends nothing, and its input with the key may have been freed. */
    if (conn->phase == CONN_CLOSING)
        return;
    if ((policy->collection != query->collection &&
         access_policy_load(server_of(conn), policy, query->collection) != 0) ||
        !policy->audited)
        return;

    struct audit_key key =
        auditing_key_of(policy, query->partition, query->hash, query->key_len > 0, outcome);
    uint8_t flags = query->key_len == 0
                        ? AUDIT_ENTRY_NO_KEY
                        : auditing_name_object(policy, query->key, query->key_len, &key);
    auditing_key(conn, policy, index,
                 read_has_value(query->mode) ? AUDIT_ACTION_READ : AUDIT_ACTION_STAT, flags, key);
}

/* Counts one entry as complete. After the last one, it ends the request and returns true. */
static bool read_entry_done(struct request *request)
{
    KHO_ASSERT(request->pending_count > 0);
    if (--request->pending_count > 0)
        return false;
    if (request->conn->frame.owner == request)
        conn_frame_end(request->conn, 0, 0);
    request_end(request);
    return true;
}

/* Returns the bytes that precede a record in the response. */
static uint32_t read_entry_size(uint32_t mode)
{
    return WIRE_READ_RESPONSE + (mode == KHO_READ_ATTESTED ? ATTESTATION_SIZE : 0);
}

/* Marks the open frame as attested, and writes the attestation of `record` (unless NULL) into the
 * entry at `to`. If signing fails, it closes the connection and returns false. */
static bool read_attest(struct conn *conn, const struct record *record, uint8_t *to)
{
    conn_frame_add_flags(conn, KHO_FRAME_ATTESTED);
    if (record == NULL || attested_sign_record(conn, record, to + WIRE_READ_RESPONSE) == 0)
        return true;
    conn_abort(conn);
    return false;
}

/* Appends an entry to the response, followed by `record` unless that is NULL. */
static void read_emit_entry(struct request *request, const struct wire_read_response *response,
                            const struct record *record)
{
    struct conn *conn = request->conn;
    bool attested = (request->flags & KHO_FRAME_ATTESTED) != 0;

    /* An attestation precedes the record, so an entry without a record has no room for one. */
    uint32_t offset =
        read_entry_size(attested && record != NULL ? KHO_READ_ATTESTED : KHO_READ_RECORD);
    uint32_t bytes = offset + response->record_len + response->summary_len;
    if (response->status != 0)
        metrics_note_error(&request->tally, response->status);

    uint8_t *to = conn_frame_reserve(conn, request, WIRE_READ, request->id, 0, bytes);
    if (to == NULL || (attested && !read_attest(conn, record, to)))
        return;

    wire_read_response_encode(response, to);
    if (record != NULL) {
        size_t header = record_encode_header(record, to + offset);
        size_t value = response->record_len - header;
        if (value > 0)
            memcpy(to + offset + header, record->value, value);
        else if (response->summary_len > 0)
            summary_write(server_of(conn), record, response->summary_len, to + offset + header);
        /* Without the right to read, the content hash is hidden: it could confirm a guess. */
        else if (!access_permits(conn, record->collection, ACCESS_READ) &&
                 !KHO_MUTATION(erase_sees_hash))
            memset(to + offset + RECORD_HASH_OFFSET, 0, sizeof record->hash);
    }

    conn_frame_added(conn, bytes, 1);
}

/* Writes the result for a refused entry: its error and the state WIRE_UNKNOWN, which is not a vote.
 * Like every result, it has the partition's purge watermark and purge generation. */
static void read_emit_refusal(struct request *request, uint32_t index,
                              const struct wire_read_request *query, int32_t status)
{
    struct wire_read_response response = {.index = index, .status = status, .state = WIRE_UNKNOWN};
    store_watermark(server_of(request->conn)->store, query->partition, &response.watermark,
                    &response.purge_generation);
    read_emit_entry(request, &response, NULL);
}

static bool read_has_record(const struct store_read *read)
{
    return read->status == 0 && (read->state == WIRE_PRESENT || read->state == WIRE_TOMBSTONE);
}

static bool read_is_large(const struct store_read *read, uint32_t mode)
{
    return read_has_record(read) && read_has_value(mode) &&
           KHO_FRAME_HEADER + read_entry_size(mode) + record_size(&read->record) > KHO_FRAME_MAX;
}

static void read_make_response(const struct server *server, const struct store_read *read,
                               uint32_t index, uint32_t mode, struct wire_read_response *ret)
{
    struct wire_read_response response = {
        .index = index, .status = read->status, .state = read->state};
    const struct record *record = &read->record;
    int summary =
        mode == KHO_READ_SUMMARY && read_has_record(read) ? summary_measure(server, record) : 0;
    if (summary < 0) {
        response.status = summary;
    } else if (read_has_record(read)) {
        size_t bytes = read_has_value(mode) ? record_size(record) : record_prefix_size(record);
        response.summary_len = (uint32_t)summary;
        response.record_len = (uint32_t)bytes;
    }

    store_watermark(server->store, read->partition, &response.watermark,
                    &response.purge_generation);
    *ret = response;
}

/* --- Large values ----------------------------------------------------------------------------- */

static void read_large_begin(struct conn *conn, struct read_slot *slot)
{
    struct request *request = slot->request;
    const struct record *record = &slot->read.record;
    struct wire_read_response response;
    uint32_t bytes = read_entry_size(slot->mode) + (uint32_t)record_prefix_size(record);
    KHO_ASSERT(conn->large_slot == NULL);
    conn->large_slot = slot;
    conn->large_sent_bytes = 0;

    read_make_response(server_of(conn), &slot->read, slot->index, slot->mode, &response);

    /* KHO_FRAME_LARGE applies to a whole frame, so earlier results must not share this one. */
    conn_frame_seal_partial(conn);
    uint8_t *to = conn_frame_reserve(conn, NULL, WIRE_READ, request->id, 0, bytes);
    if (to == NULL || (slot->mode == KHO_READ_ATTESTED && !read_attest(conn, record, to)))
        return;
    wire_read_response_encode(&response, to);
    record_encode_header(record, to + read_entry_size(slot->mode));
    conn_frame_added(conn, bytes, 1);
    conn_frame_end(conn, KHO_FRAME_LARGE | KHO_FRAME_MORE, 0);

    /* The dispatcher calls handle_read_send_large() when it runs the connection's coroutines. */
    coroutine_schedule(conn);
}

static bool read_still_allowed(const struct read_slot *slot)
{
    return access_still_allowed(slot->request->conn, slot->read.collection,
                                read_kind(slot->read.key_len, slot->mode));
}

static void read_emit_denial(const struct read_slot *slot)
{
    struct wire_read_request query = {.partition = slot->read.partition};
    read_emit_refusal(slot->request, slot->index, &query, KHO_EDENIED);
}

/* Writes the result of a completed read, or queues its large value. The result is KHO_EDENIED if
 * the grant ended before the read could start, or has ended since (R12.3). A closing connection
 * gets no result. Returns true if that ended the request. */
static bool read_deliver(struct read_slot *slot)
{
    struct request *request = slot->request;
    struct conn *conn = request->conn;
    bool open = conn->phase == CONN_OPEN || conn->phase == CONN_DRAINING;
    bool allowed = open && slot->read_started && read_still_allowed(slot);

    if (allowed && read_is_large(&slot->read, slot->mode)) {
        request->large_slot = slot;
        if (conn->large_slot != NULL)
            queue_push(&conn->large_send_queue, &slot->link);
        else
            read_large_begin(conn, slot);
        return false;
    }

    if (allowed) {
        struct wire_read_response response;
        const struct store_read *read = &slot->read;
        read_make_response(server_of(conn), read, slot->index, slot->mode, &response);
        read_emit_entry(request, &response, response.record_len > 0 ? &read->record : NULL);
    } else if (open) {
        read_emit_denial(slot);
    }

    slot_end(slot);
    return read_entry_done(request);
}

/* Releases the slot of a large value that was completely sent or was abandoned, then delivers the
 * results that waited for it. */
static void read_large_end(struct read_slot *slot)
{
    struct request *request = slot->request;
    struct conn *conn = request->conn;
    KHO_ASSERT(request->large_slot == slot);
    request->large_slot = NULL;
    if (conn->large_slot == slot)
        conn->large_slot = NULL;
    slot_end(slot);

    if (request->error != 0) {
        coroutine_finish_if_stopped(request);
        return;
    }

    bool ended = read_entry_done(request);
    while (!ended && request->large_slot == NULL && !queue_empty(&request->queued_slots)) {
        struct queue *link = queue_pop(&request->queued_slots);
        ended = read_deliver(KHO_CONTAINER_OF(link, struct read_slot, link));
    }
}

/* Starts to send the next large value that waits, unless one is being sent. The client decides how
 * long a value waits, so its grant is checked again (R12.3). */
static void read_large_begin_next(struct conn *conn)
{
    struct queue *link;
    while (conn->large_slot == NULL && (link = queue_pop(&conn->large_send_queue)) != NULL) {
        struct read_slot *slot = KHO_CONTAINER_OF(link, struct read_slot, link);
        if (read_still_allowed(slot)) {
            read_large_begin(conn, slot);
            return;
        }

        /* A request that has been stopped ends with its own error. */
        if (slot->request->error == 0)
            read_emit_denial(slot);
        read_large_end(slot);
    }
}

/* Queues the next `bytes` of the large value as a DATA frame. */
static void read_emit_data_frame(struct conn *conn, const struct read_slot *slot, uint32_t bytes,
                                 uint8_t flags)
{
    const uint8_t *from = slot->read.record.value + conn->large_sent_bytes;
    void *pin = store_read_retain(server_of(conn)->store, &slot->read);
    if (pin != NULL) {
        conn_frame_zero_copy(conn, WIRE_DATA, slot->request->id, flags, from, bytes, pin);
        return;
    }
    uint8_t *to = conn_frame_reserve(conn, NULL, WIRE_DATA, slot->request->id, 0, bytes);
    if (to == NULL)
        return;
    memcpy(to, from, bytes);
    conn_frame_added(conn, bytes, 0);
    conn_frame_end(conn, flags, 0);
}

bool handle_read_send_large(struct conn *conn)
{
    while (conn->large_slot != NULL && conn->unsent_bytes < LARGE_UNSENT_MAX) {
        /* The read slot has reserved buffer memory for one frame. If the connection has no unsent
         * bytes, the next frame is therefore sent even if the buffer budget is exhausted. */
        if (conn->unsent_bytes > 0 && !coroutine_may_write(server_of(conn), RESPONSE_BUFFER_LARGE))
            return false;

        struct read_slot *slot = conn->large_slot;
        const struct request *request = slot->request;
        uint32_t remaining = slot->read.record.stored_len - conn->large_sent_bytes;
        uint32_t bytes = remaining < READ_DATA_MAX ? remaining : READ_DATA_MAX;

        /* The response goes on after this frame if the value, another entry or an error remains. */
        bool more = bytes < remaining || request->pending_count > 1 || request->error != 0;
        read_emit_data_frame(conn, slot, bytes,
                             (uint8_t)((bytes == remaining ? KHO_FRAME_LAST_DATA : 0) |
                                       (more ? KHO_FRAME_MORE : 0)));
        if (conn->phase != CONN_OPEN && conn->phase != CONN_DRAINING)
            return true;

        conn->large_sent_bytes += bytes;
        if (bytes < remaining)
            continue;

        read_large_end(slot);
        read_large_begin_next(conn);
    }
    return true;
}

void handle_read_cancel_large(struct conn *conn)
{
    if (conn->large_slot != NULL)
        read_large_end(conn->large_slot);
    struct queue *link;
    while ((link = queue_pop(&conn->large_send_queue)) != NULL)
        read_large_end(KHO_CONTAINER_OF(link, struct read_slot, link));
}

/* --- Deferred reads --------------------------------------------------------------------------- */

bool handle_read_done(struct read_slot *slot)
{
    struct request *request = slot->request;
    bool stale = server_epoch(server_of(request->conn)) != request->epoch;
    slot_completed(slot);
    if (request->error != 0 || stale) {
        slot_end(slot);
        if (request->error != 0)
            coroutine_finish_if_stopped(request);
        else
            coroutine_stop(request, KHO_EEPOCHOLD);
        return true;
    }

    if (request->large_slot != NULL) {
        queue_push(&request->queued_slots, &slot->link);
        return false;
    }
    return read_deliver(slot);
}

/* Validates an entry and finds its partition. If it has a key, its hash and partition are computed
 * from the key; otherwise the client's values are used. Returns 0 or the entry's error. */
static int read_locate(struct conn *conn, struct access_policy *policy,
                       struct wire_read_request *query)
{
    struct server *server = server_of(conn);
    int status =
        access_policy(conn, policy, query->collection, read_kind(query->key_len, query->mode));
    /* Compute the partition of a denied key too, because the audit log needs it. */
    if (query->key_len > 0 && (status == 0 || status == KHO_EDENIED))
        query->partition = key_locate(&policy->keys, query->key, query->key_len, &query->hash);
    if (status < 0)
        return status;
    if (query->key_len == 0 && query->partition >= store_map(server->store)->partitions)
        return KHO_EMALFORMED;
    return access_is_replica(server, query->partition, policy->replicas) ? 0 : KHO_ENOTREPLICA;
}

static void read_prepare(struct store_read *read, const struct wire_read_request *query)
{
    static const struct store_read blank;
    *read = blank;
    read->collection = query->collection;
    read->partition = query->partition;
    read->hash = query->hash;
    read->key = query->key_len > 0 ? query->key : NULL;
    read->key_len = query->key_len;
    if (!read_has_value(query->mode))
        read->needs_value =
            query->mode == KHO_READ_SUMMARY ? summary_needs_value : store_needs_no_value;
}

/* Takes a read slot (coroutine.h) for an entry that has been looked up in the index. The caller
 * starts the read. If the coroutine must wait, it returns NULL and sets *ret_why. */
static struct read_slot *read_issue(struct request *request, const struct wire_read_request *query,
                                    const struct store_read *read, enum coroutine_result *ret_why)
{
    struct conn *conn = request->conn;

    /* The index knows only a part of a record's length, so this is an upper bound. */
    uint32_t size = read->record_len > 0 ? store_record_size_max(read->record_len) : 0;
    size += size > 0 && query->mode == KHO_READ_ATTESTED ? ATTESTATION_SIZE : 0;
    bool large = size > READ_DATA_MAX && read_has_value(query->mode);
    bool large_busy = conn->large_slot != NULL || !queue_empty(&conn->large_send_queue);

    /* A large value stays in memory until it is sent, and a connection sends one at a time. Reading
     * it early would only hold that memory for longer. */
    if (large && (large_busy || request->reads_in_flight > 0)) {
        *ret_why = COROUTINE_BLOCKED;
        return NULL;
    }

    /* This bounds what the entry adds to the response buffers. A large value is sent frame by
     * frame, so it counts as one frame. */
    uint32_t expected_bytes = !read_has_value(query->mode) ? KHO_RECORD_PREFIX_MAX
                              : large                      ? KHO_FRAME_MAX
                                                           : size;
    expected_bytes += query->mode == KHO_READ_SUMMARY ? summary_len_max(size) : 0;
    struct read_slot *slot = slot_begin(request, size, expected_bytes, ret_why);
    if (slot == NULL)
        return NULL;

    slot->mode = query->mode;
    request->reading_large = large;

    /* The copy overwrites the read's owner, through which its completion finds the slot. */
    slot->read = *read;
    slot->read.owner = slot;
    return slot;
}

/* A deferred entry is stored as its 4-byte position in the request, followed by the encoded entry
 * with the hash and partition from read_locate(). Those stay valid, because the coroutine ends if
 * the epoch changes. */
enum { READ_INDEX_BYTES = 4 };

/* Consecutive entries of a frame, and their reads. */
struct read_group {
    struct wire_read_request queries[STORE_LOOKUP_BATCH];
    struct store_read reads[STORE_LOOKUP_BATCH];
    uint32_t index[STORE_LOOKUP_BATCH];
    uint32_t count;
};

/* Looks up the next deferred entries in the index: as many as can get a read slot now, but at least
 * one. */
static void read_lookup_deferred(const struct request *request, struct read_group *ret_group)
{
    struct server *server = server_of(request->conn);
    uint64_t capacity =
        kho_min(SERVER_READS_PER_REQUEST - request->reads_in_flight, server->free_slot_count);
    uint64_t count_max = kho_max(kho_min(capacity, STORE_LOOKUP_BATCH), 1);
    uint32_t count = 0;

    for (uint32_t at = request->body_offset; count < count_max && at < request->body_len; count++) {
        ret_group->index[count] = kho_load32(request->body + at);
        at += READ_INDEX_BYTES;
        int used = wire_read_request_decode(request->body + at, request->body_len - at,
                                            &ret_group->queries[count]);
        KHO_ASSERT(used > 0);
        at += (uint32_t)used;
        read_prepare(&ret_group->reads[count], &ret_group->queries[count]);
    }

    ret_group->count = count;
    store_lookup(server->store, ret_group->reads, count);
}

enum coroutine_result handle_read_run(struct request *request)
{
    struct server *server = server_of(request->conn);
    struct access_policy policy = {0};
    struct read_group group;
    group.count = 0;
    for (uint32_t i = 0; request->body_offset < request->body_len; i++) {
        enum coroutine_result why = COROUTINE_BLOCKED;
        /* Reads issued after a large value would hold their slots until that value is sent. */
        if (request->large_slot != NULL || (request->reading_large && request->reads_in_flight > 0))
            return COROUTINE_BLOCKED;
        if (server->work_units_left == 0)
            return COROUTINE_YIELD;

        /* `i` is the position in the current batch of lookups. Each run starts a new batch, because
         * the index may have changed since the last one. */
        if (i == group.count) {
            read_lookup_deferred(request, &group);
            i = 0;
        }
        struct read_slot *slot = read_issue(request, &group.queries[i], &group.reads[i], &why);
        if (slot == NULL)
            return why;

        server->work_units_left--;
        request->body_offset += READ_INDEX_BYTES + WIRE_READ_REQUEST + group.queries[i].key_len;
        slot->index = group.index[i];

        /* The grant may have ended since the frame arrived (R12.3). The entry is logged now,
         * because the dispatcher has made room in the audit log only for this run (R13.2). */
        slot->read_started = read_still_allowed(slot);
        if (request->audited && !KHO_MUTATION(audit_read_unlogged))
            read_audit(request->conn, &policy, slot->index, &group.queries[i],
                       auditing_outcome(slot->read_started ? slot->read.status : KHO_EDENIED,
                                        slot->read.has_value ? WIRE_PRESENT : WIRE_ABSENT));

        bool done =
            !slot->read_started || store_read(server->store, &slot->read, server->shared.now);
        if (done && handle_read_done(slot))
            return COROUTINE_DONE;
    }

    /* All reads are issued, so the coroutine need not run again. The last result ends the
     * request. */
    queue_remove(&request->link);
    return COROUTINE_DONE;
}

/* --- Immediate responses ---------------------------------------------------------------------- */

/* Returns true if `bytes` more may be written to the connection now. */
static bool read_may_write(const struct server *server, const struct conn *conn, uint32_t bytes)
{
    uint64_t outstanding_bytes = conn->unsent_bytes + conn->frame.len + conn->expected_bytes;
    return coroutine_may_write(server, bytes) &&
           (outstanding_bytes == 0 || outstanding_bytes + bytes <= CONN_UNSENT_MAX);
}

/* Writes the results of the group's entries that can be served immediately. Returns a mask in which
 * bit i is set if entry i must be deferred. */
static uint32_t read_group_respond(struct request *request, struct access_policy *policy,
                                   struct read_group *group)
{
    struct conn *conn = request->conn;
    struct server *server = server_of(conn);
    for (uint32_t i = 0; i < group->count; i++)
        read_prepare(&group->reads[i], &group->queries[i]);
    uint32_t done = store_read_cached(server->store, group->reads, group->count);

    uint32_t deferred_mask = 0;
    for (uint32_t i = 0; i < group->count; i++) {
        struct store_read *read = &group->reads[i];
        struct wire_read_response response;
        if ((done >> i & 1) == 0) {
            deferred_mask |= 1u << i;
            continue;
        }

        /* Even a cached record is deferred if it needs DATA frames, or if there is no room for it
         * now. Only a coroutine can wait. */
        read_make_response(server, read, group->index[i], group->queries[i].mode, &response);
        if (read_is_large(read, group->queries[i].mode) ||
            !read_may_write(server, conn,
                            read_entry_size(group->queries[i].mode) + response.record_len +
                                response.summary_len)) {
            deferred_mask |= 1u << i;
        } else {
            if (request->audited)
                read_audit(conn, policy, group->index[i], &group->queries[i],
                           auditing_outcome(read->status, read->state));
            read_emit_entry(request, &response, response.record_len > 0 ? &read->record : NULL);
        }
        store_read_end(server->store, read);
    }
    return deferred_mask;
}

/* Defers the group's entries whose bits are set in `deferred_mask`, by copying them into the
 * request's body. The body is allocated with `capacity` bytes on first use. Returns false if the
 * heap is exhausted. */
static bool read_defer(struct request *request, const struct read_group *group,
                       uint32_t deferred_mask, uint32_t capacity)
{
    if (deferred_mask != 0 && request->body == NULL &&
        !request_body_allocate_admitted(request, capacity))
        return false;
    for (; deferred_mask != 0; deferred_mask &= deferred_mask - 1) {
        uint32_t i = (uint32_t)__builtin_ctz(deferred_mask);
        uint8_t *to = request->body + request->body_len;
        kho_store32(to, group->index[i]);
        wire_read_request_encode(&group->queries[i], to + READ_INDEX_BYTES);
        request->body_len += READ_INDEX_BYTES + WIRE_READ_REQUEST + group->queries[i].key_len;
        request->pending_count++;
    }
    return true;
}

/* Serves the entries that need no disk read, as far as the limits on work and memory allow, and
 * defers the others. Returns false if the heap is exhausted. The connection may then be closing, in
 * which case `body` may have been freed with its input buffer. */
static bool read_serve_cached(struct request *request, const uint8_t *body, uint32_t len)
{
    struct conn *conn = request->conn;
    struct server *server = server_of(conn);
    struct access_policy policy = {0};
    struct read_group group;
    uint32_t at = 0, index = 0;
    /* Set once a whole batch was deferred. Later entries are then deferred without a lookup. */
    bool cache_is_cold = false;

    while (at < len) {
        group.count = 0;
        for (; at < len && group.count < STORE_LOOKUP_BATCH; index++) {
            struct wire_read_request *query = &group.queries[group.count];
            int used = wire_read_request_decode(body + at, len - at, query);
            KHO_ASSERT(used > 0);
            at += (uint32_t)used;

            int status = read_locate(conn, &policy, query);
            if (status != 0) {
                if (auditing_wants(&policy, status))
                    read_audit(conn, &policy, index, query, auditing_outcome(status, WIRE_UNKNOWN));
                read_emit_refusal(request, index, query, status);
                if (conn->phase == CONN_CLOSING)
                    return false;
                continue;
            }
            request->audited |= policy.audited;
            group.index[group.count++] = index;
        }

        /* Unless the cache is tried, all entries of the group are deferred. A full group has 32
         * entries, so UINT32_MAX means that none of a full group was served. */
        uint32_t deferred_mask = group.count == 0 ? 0 : UINT32_MAX >> (32 - group.count);
        if (!cache_is_cold && server->work_units_left >= group.count &&
            read_may_write(server, conn, WIRE_READ_RESPONSE)) {
            server->work_units_left -= group.count;
            deferred_mask = read_group_respond(request, &policy, &group);
            cache_is_cold = deferred_mask == UINT32_MAX;
        }

        /* The buffer is allocated only once, so it has room for all entries of the frame. */
        if (conn->phase == CONN_CLOSING ||
            !read_defer(request, &group, deferred_mask, len + READ_INDEX_BYTES * request->count))
            return false;
    }
    return true;
}

static int read_check(const uint8_t *body, uint32_t len, uint32_t count, bool attested)
{
    uint32_t at = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct wire_read_request query;
        int used = wire_read_request_decode(body + at, len - at, &query);
        if (used < 0 || (query.mode == KHO_READ_ATTESTED) != attested)
            return KHO_EMALFORMED;
        at += (uint32_t)used;
    }
    return at == len ? 0 : KHO_EMALFORMED;
}

enum frame_result handle_read(struct conn *conn, const struct wire_header *header,
                              const uint8_t *body, uint32_t len)
{
    bool attested = (header->flags & KHO_FRAME_ATTESTED) != 0;
    if (read_check(body, len, header->count, attested) < 0)
        return FRAME_MALFORMED;

    /* Without entries, no result would open a frame, so the empty response is sent here. */
    if (header->count == 0) {
        request_send_status(conn, header->type, header->request, 0);
        return FRAME_DONE;
    }

    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);
    if (attested)
        attested_charge(conn, header->count);
    request->is_first_round = shedding_is_first_round(header, body, len);

    if (!read_serve_cached(request, body, len)) {
        /* Memory ran out, so close the connection. The client reconnects and retries. */
        conn_abort(conn);
        metrics_note_error(&request->tally, -ENOMEM);
        request->pending_count = 0;
    }

    if (request->pending_count > 0) {
        coroutine_begin(request);
        return FRAME_DONE;
    }

    /* If entries were served, their frame is still open. It becomes the response's last one. */
    if (conn->frame.owner == request)
        conn_frame_end(conn, 0, 0);
    request_end(request);
    return FRAME_DONE;
}
