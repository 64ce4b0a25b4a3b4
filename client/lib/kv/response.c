/* response.c: turns what happens to requests into the events of their key ops (key_op.h).
 *
 * It owns the request frames in flight. It decodes and checks a response, and passes each entry to
 * its key op, unless that has withdrawn the request.
 *
 * If the connection breaks, or the node refuses the whole frame temporarily, the requests are
 * unanswered. Any other refusal of a frame applies to each entry. A response that does not match
 * the request breaks the session. */
#include "client/lib/kv/response.h"

#include "client/lib/kv/key_op.h"
#include "client/lib/kv/quorum/hedge.h"
#include "client/lib/kv/quorum/read.h"
#include "client/lib/kv/replica/congestion.h"
#include "client/lib/kv/replica/proof.h"
#include "client/lib/kv/replica/replica_op.h"
#include "client/lib/kv/replica/vouching.h"
#include "client/lib/kv/state/key_queue.h"
#include "client/lib/kv/state/prefetch.h"

#include <internal/base/object_summary.h>
#include <internal/proto/value_codec.h>

/* Removes entry `index` from the frame. Returns its replica op, or NULL if that was withdrawn. */
static struct replica_op *request_frame_take(struct request_frame *frame, uint32_t index)
{
    struct replica_op *replica_op = frame->replica_ops[index];
    if (replica_op == NULL)
        return NULL;
    frame->replica_ops[index] = NULL;
    replica_op->frame = NULL;
    replica_op->stage = REPLICA_OP_IDLE;
    return replica_op;
}

/* --- Refusals of whole frames ----------------------------------------------------------------- */

/* Returns true if the node may accept the request later, or on another connection. */
static bool response_status_is_transient(int status)
{
    return status == KHO_EUNAVAILABLE || status == KHO_EEPOCHOLD || status == KHO_EBEHIND ||
           status == KHO_ENOMAP || status == KHO_ESTOPPING || status == KHO_EBUSY ||
           status == -ENOMEM || status == -EAGAIN;
}

static void response_failed(struct client *client, struct replica_op *replica_op, int status,
                            struct kho_now now)
{
    static const struct version_response no_vote = {
        .entry = {.probe.state = WIRE_UNKNOWN, .refusal = WIRE_REFUSED_UNABLE}};
    if (status == 0) /* the response has ended early */
        status = KHO_EUNAVAILABLE;

    /* A transient failure leaves the request open. Any other is this replica's final response. */
    if (status == KHO_EBUSY && replica_op->kind != REPLICA_OP_WRITE) {
        replica_op_note_error(client, replica_op, status);
        key_op_on_shed(client, replica_op, now);
    } else if (response_status_is_transient(status)) {
        /* A broken connection and a newer map are states of the session, not errors of this op. */
        if (status != KHO_EUNAVAILABLE && status != KHO_EEPOCHOLD)
            replica_op_note_error(client, replica_op, status);
        key_op_on_unanswered(client, replica_op, status, now);
    } else if (replica_op->kind == REPLICA_OP_PROBE || replica_op->kind == REPLICA_OP_PREPARE) {
        replica_op_note_error(client, replica_op, status);

        /* The replica cannot store its promise mark (R8.3). Keep that as the cause, in case the
         * ballot fails. */
        if (replica_op->kind == REPLICA_OP_PREPARE && status == KHO_ENOSPACE)
            replica_op->key_op->error = status;
        key_op_on_version(client, replica_op, &no_vote, now);
    } else if (replica_op->kind == REPLICA_OP_READ) {
        key_op_on_record(client, replica_op, &(struct record_response){.status = status}, now);
    } else {
        key_op_on_ack(client, replica_op, status, now);
    }
}

void request_frame_end(struct client *client, struct request *request, int status,
                       struct kho_now now)
{
    struct request_frame *frame = KHO_CONTAINER_OF(request, struct request_frame, request);
    bool broken = false;
    hedge_frame_ended(client, frame, status, now);

    for (uint32_t i = 0; i < frame->count; i++) {
        struct replica_op *replica_op = request_frame_take(frame, i);
        if (replica_op == NULL)
            continue;
        broken |= status == 0;
        response_failed(client, replica_op, status, now);
    }

    /* The frame has counted until now, so that a window that shrinks starts from the full load. */
    struct session *session = frame->session;
    for (enum traffic traffic = 0; traffic < TRAFFIC_KINDS; traffic++)
        congestion_unload(session, traffic, frame->loads[traffic]);
    client_release(client, frame);

    /* A successful response that leaves some entries unanswered is a protocol error. */
    if (broken)
        session_break(client, session, KHO_EMALFORMED, now);
}

/* --- Versions, promises and acknowledgements -------------------------------------------------- */

/* Returns the replica op that is `ahead` entries after the next unanswered one, or NULL. */
static const struct replica_op *request_frame_peek(const struct request_frame *frame,
                                                   uint32_t ahead)
{
    uint32_t index = frame->responded + ahead;
    return index < frame->count ? frame->replica_ops[index] : NULL;
}

/* Prefetches the memory that the next responses will use, assuming that they come in order. There
 * are three stages. Each follows the pointers in the memory that the previous stage prefetched. */
static void request_frame_prefetch(const struct client *client, const struct request_frame *frame)
{
    if (!prefetch_pays(client))
        return;

    const struct replica_op *later = request_frame_peek(frame, PREFETCH_DISTANCE);
    if (later != NULL)
        kho_prefetch_write(&later->key_op);

    later = request_frame_peek(frame, PREFETCH_DISTANCE * 2 / 3);
    if (later != NULL)
        prefetch_bytes(later->key_op, sizeof(struct key_op));

    later = request_frame_peek(frame, PREFETCH_DISTANCE / 3);
    if (later == NULL)
        return;
    const struct key_op *key_op = later->key_op;
    prefetch_bytes(key_op->replica_ops, key_op->replica_count * sizeof *later);
    if (key_op_is_running(key_op))
        prefetch_proposer(key_op->call, key_op->index);
    if (frame->kind == REPLICA_OP_READ)
        kho_prefetch_write(key_op->record.key);

    const bool may_end_write = key_op->state == KEY_OP_PROPOSING && key_op->acks != 0;
    if (may_end_write || key_op->state == KEY_OP_READING)
        prefetch_bytes(&key_op->call->results[key_op->index], offsetof(struct kho_result, token));
    if (may_end_write)
        key_queue_prefetch_leave(key_op);
}

/* Passes on the entries of a response to a PROBE or a PREPARE. `voucher` may be NULL. */
static bool request_frame_query_entries(struct client *client, struct request_frame *frame,
                                        const struct wire_header *header, const uint8_t *body,
                                        size_t len, struct shared_voucher *voucher,
                                        struct kho_now now)
{
    bool prepare = frame->kind == REPLICA_OP_PREPARE;
    size_t size = prepare ? WIRE_PREPARE_RESPONSE : WIRE_PROBE_RESPONSE;
    const bool attested = frame->request.flags == KHO_FRAME_ATTESTED;
    if (attested)
        size = WIRE_ATTESTED_PREPARE_RESPONSE;
    if (len != header->count * size || header->count > frame->count - frame->responded)
        return false;

    bool suspect = (header->flags & KHO_FRAME_SUSPECT) != 0;
    for (uint32_t i = 0; i < header->count; i++) {
        struct version_response response = {.suspect = suspect, .wall_ms = header->wall_ms};
        if (prepare)
            wire_prepare_response_decode(body + i * size, &response.entry);
        else
            wire_probe_response_decode(body + i * size, &response.entry.probe);

        uint8_t state = response.entry.probe.state;
        if (state > WIRE_DENIED || response.entry.probe.version.counter > KHO_COUNTER_MAX ||
            response.entry.refusal >= WIRE_REFUSAL_END)
            return false;

        if (prepare && !attested)
            frame->session->full = response.entry.fullness != WIRE_NOT_FULL;

        /* The entry is NULL if its key op has ended or withdrawn the request in the meantime. */
        request_frame_prefetch(client, frame);
        struct replica_op *replica_op = request_frame_take(frame, frame->responded++);
        if (replica_op == NULL)
            continue;

        if (state == WIRE_DENIED) {
            response_failed(client, replica_op, KHO_EDENIED, now);
            continue;
        }

        /* Damage is noted for the error's detail and the node's counters. */
        if (state == WIRE_UNKNOWN || state == WIRE_VALUE_UNKNOWN)
            replica_op_note_error(client, replica_op,
                                  state == WIRE_UNKNOWN ? KHO_EUNKNOWN : KHO_EDAMAGED);

        /* The signature follows the entry. It is saved first, because this promise may complete the
         * quorum, and the proposal must carry all signatures (R11.4). */
        if (attested && response.entry.refusal == WIRE_PROMISED)
            proof_add_promise(replica_op->key_op, body + i * size + WIRE_PREPARE_RESPONSE);
        if (voucher != NULL && response.entry.refusal == WIRE_PROMISED)
            vouching_add(replica_op->key_op, voucher);
        key_op_on_version(client, replica_op, &response, now);
    }
    return true;
}

static bool request_frame_query_response(struct client *client, struct request_frame *frame,
                                         const struct wire_header *header, const uint8_t *body,
                                         size_t len, struct kho_now now)
{
    if ((frame->request.flags & KHO_FRAME_VOUCHED) == 0 || (header->count == 0 && len == 0))
        return request_frame_query_entries(client, frame, header, body, len, NULL, now);

    const size_t entries_len = (size_t)header->count * WIRE_PREPARE_RESPONSE;
    if (len != entries_len + voucher_size(header->count) || header->count != frame->count ||
        voucher_count(body + entries_len) != header->count)
        return false;

    struct shared_voucher *voucher =
        shared_voucher_create(client, body + entries_len, voucher_size(header->count));
    for (uint32_t i = 0; voucher == NULL && i < frame->count; i++) {
        struct replica_op *replica_op = request_frame_take(frame, i);
        if (replica_op != NULL)
            response_failed(client, replica_op, -ENOMEM, now);
    }

    const bool valid =
        request_frame_query_entries(client, frame, header, body, entries_len, voucher, now);
    shared_voucher_release(client, voucher);
    return valid;
}

/* Handles the status of one write in a frame that the node has executed. */
static inline void response_write_entry(struct client *client, struct replica_op *replica_op,
                                        int status, struct kho_now now)
{
    if (status == 0 || !response_status_is_transient(status)) {
        replica_op->session->full |= status == KHO_ENOSPACE || status == KHO_EFULL;

        /* A ballot is checked before the space, so its refusal does not show that there is room. */
        if (status != KHO_EPROMISED)
            replica_op_note_taken(replica_op);
        key_op_on_ack(client, replica_op, status, now);
        return;
    }

    replica_op_note_error(client, replica_op, status);
    if (status == KHO_EBUSY && !KHO_MUTATION(deferred_put_pauses_session)) {
        replica_op_defer(client, replica_op, now);
        return;
    }
    session_pause_key_ops(replica_op->session, now);
    key_op_on_unanswered(client, replica_op, KHO_EUNAVAILABLE, now);
}

static bool request_frame_write_response(struct client *client, struct request_frame *frame,
                                         const struct wire_header *header, const uint8_t *body,
                                         size_t len, struct kho_now now)
{
    if (len != (size_t)header->count * WIRE_STATUS_RESPONSE ||
        header->count > frame->count - frame->responded)
        return false;
    for (uint32_t i = 0; i < header->count; i++) {
        int status = (int32_t)kho_load32(body + (size_t)i * WIRE_STATUS_RESPONSE);
        if (status > 0)
            return false;
        request_frame_prefetch(client, frame);
        struct replica_op *replica_op = request_frame_take(frame, frame->responded++);
        if (replica_op != NULL)
            response_write_entry(client, replica_op, status, now);
    }
    return true;
}

/* --- Records ---------------------------------------------------------------------------------- */

/* Returns 0, or KHO_EDAMAGED if the record is not the one that was requested. If the read would
 * keep a value above its limit, this returns KHO_EVALUESIZE and puts the length in its result. */
static int request_frame_check_header(const struct key_op *key_op, const struct record *record)
{
    if (record->collection != key_op->call->collection ||
        record->key_len != key_op->record.key_len ||
        memcmp(record->key, key_op->record.key, key_op->record.key_len) != 0)
        return KHO_EDAMAGED;
    if (key_op->value_len_max == 0 || record->raw_len <= key_op->value_len_max ||
        !key_op_is_reading(key_op) || !reader_needs_version(key_op, record->version))
        return 0;
    key_op->call->results[key_op->index].value_len = record->raw_len;
    return KHO_EVALUESIZE;
}

/* Checks a record's value against its content hash. `wanted` is true if the read will keep this
 * record. If the value is compressed, `wanted` is set and the call returns values, it decompresses
 * the value into the call's memory and points *ret_raw there. Otherwise *ret_raw points to the
 * record's own bytes. Returns 0, KHO_ECHECKSUM or -ENOMEM. */
static int request_frame_check_value(struct client *client, const struct key_op *key_op,
                                     const struct record *record, bool wanted,
                                     const uint8_t **ret_raw)
{
    if (record->codec == KHO_CODEC_NONE || !wanted ||
        (key_op->call->verb != CLIENT_GET && !key_op_is_look_up(key_op))) {
        *ret_raw = record->value;
        return value_matches(record, client->chunk_scratch) ? 0 : KHO_ECHECKSUM;
    }
    uint8_t *raw = kv_call_allocate_value(client, key_op->call, record->raw_len);
    if (raw == NULL)
        return -ENOMEM;
    if (value_unpack(record, raw) != 0)
        return KHO_ECHECKSUM;
    struct kho_id hash = content_hash(raw, record->raw_len);
    *ret_raw = raw;
    return kho_id_equal(&hash, &record->hash) ? 0 : KHO_ECHECKSUM;
}

/* Allocates memory for a record's stored value, or returns NULL. It lives as long as the call,
 * unless the key op has fetched the value only to rewrite it (rewrite_budget.h). */
static uint8_t *response_allocate_value(struct client *client, struct key_op *key_op, size_t len)
{
    if (key_op->reserved_bytes != 0)
        return arena_allocate(client, &key_op->own_values, len, 0);
    return kv_call_allocate_value(client, key_op->call, len);
}

/* Checks a record that fits in one response frame, and moves its value into the call's memory if
 * the read needs it. Returns the status of the response. */
static int request_frame_keep_record(struct client *client, struct key_op *key_op,
                                     struct record_response *read)
{
    struct record *record = &read->record;
    bool wanted = key_op->want_value && record->value != NULL && !record_is_tombstone(record) &&
                  reader_needs_version(key_op, record->version);
    int status = request_frame_check_header(key_op, record);

    /* Check the hash only if the value was requested. A header-only read still gets an empty value,
     * but may get no hash (wire.h). */
    if (status == 0 && record->value != NULL && key_op->want_value)
        status = request_frame_check_value(client, key_op, record, wanted, &read->raw);

    /* The frame's bytes are only borrowed, so a value that is kept must be copied. */
    if (wanted && status == 0) {
        uint8_t *value = response_allocate_value(client, key_op, record->stored_len);
        if (value != NULL && record->stored_len > 0)
            memcpy(value, record->value, record->stored_len);
        if (value == NULL)
            status = -ENOMEM;

        /* Unless the value was decompressed, `raw` points into the frame too. */
        read->raw = read->raw == record->value ? value : read->raw;
        record->value = value;
    } else {
        record->value = NULL;
    }
    return status;
}

/* Moves a summary into the call's memory if the read needs it. Returns 0 or -ENOMEM. */
static int request_frame_keep_summary(struct client *client, const struct key_op *key_op,
                                      const uint8_t *summary, uint32_t len,
                                      struct record_response *read)
{
    if (key_op->want_value || !key_op_is_look_up(key_op) ||
        !reader_needs_version(key_op, read->record.version))
        return 0;
    uint8_t *copy = kv_call_allocate_value(client, key_op->call, len);
    if (copy == NULL)
        return -ENOMEM;
    read->raw = memcpy(copy, summary, len);
    return 0;
}

/* Returns where the record begins in an entry of the frame's response. */
static uint32_t request_frame_record_offset(const struct request_frame *frame)
{
    return WIRE_READ_RESPONSE + (frame->attested ? ATTESTATION_SIZE : 0);
}

/* Handles one entry of a READ response. Returns its length in bytes, or KHO_EMALFORMED. */
static int request_frame_read_entry(struct client *client, struct request_frame *frame,
                                    bool suspect, const uint8_t *from, size_t len,
                                    struct kho_now now)
{
    struct wire_read_response response;
    if (len < WIRE_READ_RESPONSE)
        return KHO_EMALFORMED;
    wire_read_response_decode(from, &response);
    struct record_response read = {
        .status = response.status, .suspect = suspect, .state = response.state};

    /* A successful entry has a record, unless the key is absent. A failed entry never has one. */
    bool has_record = response.status == 0 &&
                      (response.state == WIRE_PRESENT || response.state == WIRE_TOMBSTONE);
    uint32_t offset = has_record ? request_frame_record_offset(frame) : WIRE_READ_RESPONSE;
    if (response.index >= frame->count || len < offset || response.record_len > len - offset ||
        (response.status == 0 && !has_record && response.state != WIRE_ABSENT) ||
        (has_record ? response.record_len == 0 : response.record_len != 0))
        return KHO_EMALFORMED;

    /* The record comes without its value if only the header was requested. */
    const uint8_t *bytes = from + offset;
    if (has_record) {
        read.attestation = frame->attested ? from + WIRE_READ_RESPONSE : NULL;
        int used = record_decode(bytes, response.record_len, &read.record);
        if (used < 0)
            used = record_decode_header(bytes, response.record_len, &read.record);
        if (used < 0 || (uint32_t)used != response.record_len ||
            record_is_tombstone(&read.record) != (response.state == WIRE_TOMBSTONE))
            return KHO_EMALFORMED;
    }

    /* In the look-up of an object, the summary of its head follows the record. */
    uint32_t end = offset + response.record_len;
    if (!object_summary_valid(from + end, response.summary_len, len - end, read.record.raw_len))
        return KHO_EMALFORMED;

    /* The op is taken only now, so that a malformed entry leaves it for request_frame_end(). It is
     * NULL if its key op has ended or withdrawn the request. */
    struct replica_op *replica_op = request_frame_take(frame, response.index);
    if (replica_op != NULL && has_record)
        read.status = request_frame_keep_record(client, replica_op->key_op, &read);
    if (replica_op != NULL && read.status == 0 && response.summary_len > 0)
        read.status = request_frame_keep_summary(client, replica_op->key_op, from + end,
                                                 response.summary_len, &read);
    if (replica_op != NULL)
        key_op_on_record(client, replica_op, &read, now);
    return (int)(end + response.summary_len);
}

static void request_frame_large_allocate(struct client *client, struct request_frame *frame)
{
    struct key_op *key_op = frame->large_replica_op->key_op;
    frame->large_bytes = response_allocate_value(client, key_op, frame->large.record.stored_len);
    frame->large.status = frame->large_bytes == NULL ? -ENOMEM : 0;
}

/* Handles the first frame of a READ response whose value follows in DATA frames. The replica op
 * stays in `frame->replica_ops` until the value is complete. Returns false if the response is
 * malformed. */
static bool request_frame_large_begin(struct client *client, struct request_frame *frame,
                                      bool suspect, const uint8_t *body, size_t len,
                                      struct kho_now now)
{
    struct wire_read_response response;
    frame->large =
        (struct record_response){.suspect = suspect,
                                 .state = WIRE_PRESENT,
                                 .attestation = frame->attested ? frame->large_attestation : NULL};
    struct record *record = &frame->large.record;

    uint32_t offset = request_frame_record_offset(frame);
    if (len < offset)
        return false;
    wire_read_response_decode(body, &response);
    if (response.index >= frame->count || response.status != 0 || response.state != WIRE_PRESENT ||
        record_decode_header(body + offset, len - offset, record) < 0)
        return false;

    /* The attestation lies before the record. If the frame is not attested, this copies nothing. */
    memcpy(frame->large_attestation, body + WIRE_READ_RESPONSE, offset - WIRE_READ_RESPONSE);
    frame->large_in_progress = true;
    frame->had_large_value = true;
    frame->large_received = 0;
    frame->large_bytes = NULL;

    /* If the op was withdrawn, the DATA frames still arrive, and their bytes are discarded. */
    struct replica_op *replica_op = frame->replica_ops[response.index];
    frame->large_replica_op = replica_op;
    if (replica_op == NULL)
        return true;

    /* Later reads in this collection may be large too, so they get more time before a hedge. */
    hedge_note_large(client, replica_op->key_op, now);
    /* An error that makes the value unusable is reported to the key op after the last frame. */
    frame->large.status = request_frame_check_header(replica_op->key_op, record);
    if (frame->large.status == 0 && !replica_op->key_op->want_value)
        return false; /* a protocol error, because only the header was requested */
    if (frame->large.status == 0 && reader_needs_version(replica_op->key_op, record->version))
        request_frame_large_allocate(client, frame);

    /* The header points into this frame, whose bytes are gone when the value is complete. */
    memcpy(frame->large_lineage, record->lineage, KHO_LINEAGE_SIZE);
    record->lineage = frame->large_lineage;
    record->key = NULL;
    return true;
}

static void request_frame_large_done(struct client *client, struct request_frame *frame,
                                     struct kho_now now)
{
    struct record *record = &frame->large.record;
    frame->large_in_progress = false;
    if (frame->large_replica_op == NULL)
        return;
    struct replica_op *replica_op = request_frame_take(frame, frame->large_replica_op->index);
    frame->large_replica_op = NULL;
    record->value = frame->large_bytes;
    bool wanted = reader_needs_version(replica_op->key_op, record->version);
    if (frame->large.status == 0 && record->value != NULL)
        frame->large.status = request_frame_check_value(client, replica_op->key_op, record, wanted,
                                                        &frame->large.raw);
    key_op_on_record(client, replica_op, &frame->large, now);
}

static bool request_frame_large_data(struct client *client, struct request_frame *frame,
                                     const struct wire_header *header, const uint8_t *body,
                                     size_t len, struct kho_now now)
{
    if (!frame->large_in_progress || len > frame->large.record.stored_len - frame->large_received)
        return false;
    if (frame->large_replica_op != NULL && frame->large_bytes != NULL && len > 0)
        memcpy(frame->large_bytes + frame->large_received, body, len);
    frame->large_received += (uint32_t)len;
    if ((header->flags & KHO_FRAME_LAST_DATA) == 0)
        return true;
    if (frame->large_received != frame->large.record.stored_len)
        return false;
    request_frame_large_done(client, frame, now);
    return true;
}

static bool request_frame_read_response(struct client *client, struct request_frame *frame,
                                        const struct wire_header *header, const uint8_t *body,
                                        size_t len, struct kho_now now)
{
    bool suspect = (header->flags & KHO_FRAME_SUSPECT) != 0;
    if (header->type == WIRE_DATA)
        return request_frame_large_data(client, frame, header, body, len, now);

    /* Nothing may come between the header of a large value and its last DATA frame. */
    if (frame->large_in_progress)
        return false;
    if ((header->flags & KHO_FRAME_LARGE) != 0)
        return header->count == 1 &&
               request_frame_large_begin(client, frame, suspect, body, len, now);

    for (uint32_t i = 0; i < header->count; i++) {
        request_frame_prefetch(client, frame);
        int used = request_frame_read_entry(client, frame, suspect, body, len, now);
        if (used < 0)
            return false;
        frame->responded++;
        body += used;
        len -= (size_t)used;
    }
    return len == 0;
}

void request_frame_response(struct client *client, struct request *request,
                            const struct wire_header *header, const uint8_t *body, size_t len,
                            struct kho_now now)
{
    struct request_frame *frame = KHO_CONTAINER_OF(request, struct request_frame, request);
    struct session *session = frame->session;
    bool good;
    if (frame->kind == REPLICA_OP_PROBE || frame->kind == REPLICA_OP_PREPARE)
        good = request_frame_query_response(client, frame, header, body, len, now);
    else if (frame->kind == REPLICA_OP_READ)
        good = request_frame_read_response(client, frame, header, body, len, now);
    else
        good = request_frame_write_response(client, frame, header, body, len, now);
    if (!good)
        session_break(client, session, KHO_EMALFORMED, now);
}

/* --- Large writes ----------------------------------------------------------------------------- */

static void large_write_response(struct client *client, struct request *request,
                                 const struct wire_header *header, const uint8_t *body, size_t len,
                                 struct kho_now now)
{
    struct large_write *large = KHO_CONTAINER_OF(request, struct large_write, request);
    struct replica_op *replica_op = large->replica_op;
    int status = len == WIRE_STATUS_RESPONSE ? (int32_t)kho_load32(body) : KHO_EMALFORMED;
    if (header->count != 1 || len != WIRE_STATUS_RESPONSE || status > 0) {
        session_break(client, replica_op->session, KHO_EMALFORMED, now);
        return;
    }
    /* This frame completes the request, so its `end` callback is not needed. */
    replica_op_release_large(client, replica_op);
    response_write_entry(client, replica_op, status, now);
}

static void large_write_end(struct client *client, struct request *request, int status,
                            struct kho_now now)
{
    struct large_write *large = KHO_CONTAINER_OF(request, struct large_write, request);
    struct replica_op *replica_op = large->replica_op;
    replica_op_release_large(client, replica_op);
    response_failed(client, replica_op, status, now);
}

void response_expect_large(struct request *request)
{
    KHO_ASSERT(request->carries_key_ops && request->type == WIRE_WRITE_LARGE);
    request->frame = large_write_response;
    request->end = large_write_end;
    replica_op_mark_sent(KHO_CONTAINER_OF(request, struct large_write, request)->replica_op);
}

/* --- Broken and silent sessions --------------------------------------------------------------- */

void response_move_reads(struct client *client, struct session *session, struct kho_now now)
{
    /* The ops move to a list of their own, because they may be queued on this session again. */
    struct queue moved, *link;
    queue_init(&moved);
    queue_append_all(&moved, &session->waiting[REPLICA_OP_READ]);
    queue_append_all(&moved, &session->waiting[REPLICA_OP_PROBE]);
    session->waiting_count[REPLICA_OP_READ] = session->waiting_count[REPLICA_OP_PROBE] = 0;

    /* Reads are moved only once per period of silence (hedge.c), so note which period this is. */
    session->reads_moved_ns = session->waiting_since_ns;

    while ((link = queue_pop(&moved)) != NULL) {
        struct replica_op *replica_op = KHO_CONTAINER_OF(link, struct replica_op, link);
        congestion_unload(session, congestion_traffic(replica_op), replica_op->load);
        replica_op->stage = REPLICA_OP_IDLE;
        if (replica_op->kind == REPLICA_OP_READ) {
            key_op_on_unanswered(client, replica_op, KHO_EUNAVAILABLE, now);
            continue;
        }

        /* This replica's vote still counts if it arrives, but the read no longer depends on it. */
        replica_op_submit(client, replica_op, REPLICA_OP_PROBE, now);
        reader_probe_all(client, replica_op->key_op, now);
    }
}

void response_tick(struct client *client, struct session *session, struct kho_now now)
{
    for (struct replica_op *next; (next = replica_op_next_repeat(session, now)) != NULL;)
        key_op_on_unanswered(client, next, KHO_EBUSY, now);

    if (hedge_must_move_reads(client, session, now))
        response_move_reads(client, session, now);
    hedge_session(client, session, now);
}
