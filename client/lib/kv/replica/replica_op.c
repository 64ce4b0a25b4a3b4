/* replica_op.c: the request of one key op to one replica.
 *
 * replica_op_submit() queues a request on its session, send.c packs it into a frame, and response.c
 * receives the response. A value that is too large for a frame gets a request of its own, and only
 * that can fail for lack of memory. */
#include "client/lib/kv/replica/replica_op.h"

#include <internal/proto/superseded.h>

#include "client/lib/kv/replica/congestion.h"
#include "client/lib/kv/replica/proof.h"
#include "client/lib/kv/replica/vouching.h"
#include "client/lib/kv/state/proposer.h"
#include "client/lib/rpc/deferral.h"
#include "client/lib/rpc/routing.h"

#define REPLICA_OP_VALUE_FRAME_MAX (KHO_FRAME_MAX - KHO_FRAME_HEADER)

uint32_t replica_op_preamble_size(const struct replica_op *replica_op)
{
    if (replica_op->vouched)
        return vouching_encode(replica_op->key_op, NULL);
    return replica_op->attested ? attestations_size(proof_of_write(replica_op))
                                : replica_op_superseded(replica_op) * SUPERSEDED_SIZE;
}

uint32_t replica_op_preamble_encode(const struct replica_op *replica_op, uint8_t *to)
{
    if (replica_op->vouched)
        return vouching_encode(replica_op->key_op, to);
    if (replica_op->attested)
        return attestations_encode(proof_of_write(replica_op), to);

    uint32_t size = replica_op_preamble_size(replica_op);
    if (size > 0)
        memset(to, 0, size);
    return size;
}

void replica_op_note_error(struct client *client, struct replica_op *replica_op, int status)
{
    struct endpoint *endpoint = replica_op->session->endpoint;
    /* Report KHO_ENODEBUSY, because to the application KHO_EBUSY means that the client is full. */
    int error = status == KHO_EBUSY ? KHO_ENODEBUSY : status;
    replica_op->error = (int16_t)(error == (int16_t)error ? error : KHO_EMALFORMED);
    /* A write with a wrong checksum was corrupted on its way, which says nothing about the node. */
    if (endpoint != NULL && !(error == KHO_ECHECKSUM && replica_op->kind == REPLICA_OP_WRITE))
        node_observe_error(&client->observed, &endpoint->observed, error);
}

void replica_op_mark_sent(struct replica_op *replica_op)
{
    replica_op->stage = REPLICA_OP_SENT;
    if (replica_op->value_error ==
        0) /* a PROBE after a failed READ must not hide why that failed */
        replica_op->error = 0;
}

void replica_op_sent(struct replica_op *replica_op, struct request_frame *frame)
{
    KHO_ASSERT(replica_op->stage == REPLICA_OP_WAITING);
    queue_remove(&replica_op->link);
    replica_op->session->waiting_count[replica_op->kind]--;
    frame->loads[congestion_traffic(replica_op)] += replica_op->load;

    /* The entries of superseded puts have no replica ops, because they share the record's status.
     */
    for (uint32_t left = replica_op_superseded(replica_op); left > 0; left--)
        frame->replica_ops[frame->count++] = NULL;
    replica_op->frame = frame;
    replica_op->index = frame->count++;
    frame->replica_ops[replica_op->index] = replica_op;
    frame->label_bytes += replica_op_label_bytes(replica_op);
    replica_op_mark_sent(replica_op);
}

/* --- Large values ----------------------------------------------------------------------------- */

/* Sends a write whose value follows in DATA frames, as a request of its own. Returns false if
 * memory runs out. */
static bool replica_op_submit_large(struct client *client, struct replica_op *replica_op,
                                    struct kho_now now)
{
    const struct key_op *key_op = replica_op->key_op;
    struct large_write *large = (struct large_write *)client_allocate_zeroed(
        client, sizeof *large + replica_op_preamble_size(replica_op) + KHO_RECORD_PREFIX_MAX);
    if (large == NULL)
        return false;

    uint8_t *to = large->body + replica_op_preamble_encode(replica_op, large->body);
    to += record_encode_header(&key_op->record, to);

    large->replica_op = replica_op;
    large->request.type = WIRE_WRITE_LARGE;
    large->request.flags = replica_op_frame_flags(replica_op);
    large->request.count = 1;
    large->request.label = &key_op->call->label;
    large->request.body = large->body;
    large->request.body_len = (uint32_t)(to - large->body);
    large->request.data = key_op->record.value;
    large->request.data_len = key_op->record.stored_len;

    /* The request waits even for an unreachable node. The call's deadline withdraws it. */
    large->request.carries_key_ops = true;
    large->request.deadline_ns = CLIENT_NEVER;
    large->request.attempt = congestion_attempt(client, replica_op, now);

    /* response_expect_large() sets the real callbacks when the request is sent. Until then, only a
     * new map could end the request, and that withdraws it first. */
    large->request.end = request_ignore_end;

    replica_op->large = large;
    request_send_on(client, &large->request, replica_op->session, now);
    return true;
}

void replica_op_release_large(struct client *client, struct replica_op *replica_op)
{
    KHO_ASSERT(replica_op->large != NULL);
    struct request *request = &replica_op->large->request;

    /* A value that has been sent occupies the link and the shard until its response arrives. */
    if (request->sent)
        replica_op->session->inflights[request->inflight_index].dropped_load = replica_op->load;
    else
        congestion_unload(replica_op->session, TRAFFIC_WRITES, replica_op->load);

    request_drop(client, request);
    client_release(client, replica_op->large);
    replica_op->large = NULL;
    replica_op->stage = REPLICA_OP_IDLE;
}

/* --- Submitting ------------------------------------------------------------------------------- */

void replica_op_detach(struct client *client, struct replica_op *replica_op)
{
    if (replica_op->large != NULL) {
        replica_op_release_large(client, replica_op);
    } else if (replica_op->stage == REPLICA_OP_WAITING) {
        queue_remove(&replica_op->link);
        replica_op->session->waiting_count[replica_op->kind]--;
        congestion_unload(replica_op->session, congestion_traffic(replica_op), replica_op->load);
    } else if (replica_op->stage == REPLICA_OP_DEFERRED) {
        queue_remove(&replica_op->link);
    } else if (replica_op->stage == REPLICA_OP_SENT) {
        if (replica_op->frame->large_replica_op == replica_op)
            replica_op->frame->large_replica_op = NULL;
        replica_op->frame->replica_ops[replica_op->index] = NULL;
        replica_op->frame = NULL;
    }
    replica_op->stage = REPLICA_OP_IDLE;
}

/* Returns the bytes that a write needs in a frame. */
static size_t replica_op_record_size(const struct replica_op *replica_op)
{
    return replica_op_preamble_size(replica_op) + record_size(&replica_op->key_op->record) +
           replica_op_label_bytes(replica_op);
}

/* Chooses the flags for a request of a vouched ballot. The release of a promise has none. */
static void replica_op_vouch(struct replica_op *replica_op)
{
    const struct key_op *key_op = replica_op->key_op;
    const bool prepares =
        replica_op->kind == REPLICA_OP_PREPARE && key_op->state == KEY_OP_PREPARING;
    replica_op->vouched = prepares || replica_op->kind == REPLICA_OP_WRITE;
    replica_op->attested |= prepares && writer_of(key_op)->proves_base;
}

void replica_op_submit(struct client *client, struct replica_op *replica_op,
                       enum replica_op_kind kind, struct kho_now now)
{
    replica_op_detach(client, replica_op);
    replica_op->kind = (uint8_t)kind;
    replica_op->attested = replica_op->key_op->attested && kind != REPLICA_OP_PROBE;
    replica_op->vouched = false;
    if (replica_op->key_op->vouched)
        replica_op_vouch(replica_op);
    replica_op->stage = REPLICA_OP_WAITING;
    congestion_load(client, replica_op, now);

    if (kind != REPLICA_OP_WRITE ||
        replica_op_record_size(replica_op) <= REPLICA_OP_VALUE_FRAME_MAX) {
        queue_push(&replica_op->session->waiting[kind], &replica_op->link);
        replica_op->session->waiting_count[kind]++;
        activity_note(client, replica_op->session);
    } else if (!replica_op_submit_large(client, replica_op, now)) {
        /* The client is out of memory and sent nothing. Treat it as a refusal by this replica. */
        congestion_unload(replica_op->session, TRAFFIC_WRITES, replica_op->load);
        replica_op->stage = REPLICA_OP_IDLE;
        replica_op->proposal = PROPOSAL_REFUSED;
        replica_op->key_op->error = -ENOMEM;
    }
}

void replica_op_defer(struct client *client, struct replica_op *replica_op, struct kho_now now)
{
    struct session *session = replica_op->session;
    KHO_ASSERT(replica_op->kind == REPLICA_OP_WRITE && replica_op->stage == REPLICA_OP_IDLE);
    deferral_pause(session, now);
    session->repeat_bytes = 0;

    /* A delete needs less room than the puts, so it must not wait for their turns. */
    if (replica_op->key_op->call->write_class == WRITES_THAT_DELETE)
        queue_push_front(&session->deferred_again, &replica_op->link);
    else if (replica_op->was_deferred && !KHO_MUTATION(deferred_put_loses_turn))
        queue_push(&session->deferred_again, &replica_op->link);
    else
        queue_push(&session->deferred, &replica_op->link);

    replica_op->stage = REPLICA_OP_DEFERRED;
    replica_op->was_deferred = true;
    activity_note(client, session);
}

void replica_op_note_taken(const struct replica_op *replica_op)
{
    struct session *session = replica_op->session;
    deferral_note_progress(session);
    if (deferral_has_writes(session))
        session->repeat_bytes += UINT64_C(2) * congestion_bytes(replica_op->key_op, TRAFFIC_WRITES);
}

struct replica_op *replica_op_next_repeat(struct session *session, struct kho_now now)
{
    if (!deferral_has_writes(session))
        return NULL;

    /* The next pause begins at once, because a write that is withdrawn gets no response. */
    if (now.mono_ns >= session->deferred_until_ns) {
        session->repeat_bytes += DEFERRAL_REPEAT_BYTES;
        deferral_pause(session, now);
    }
    if (session->repeat_bytes == 0)
        return NULL;

    /* The older writes return to the front, so that those that are deferred next go before them. */
    queue_append_all(&session->deferred_again, &session->deferred);
    queue_append_all(&session->deferred, &session->deferred_again);

    struct replica_op *next = KHO_CONTAINER_OF(session->deferred.next, struct replica_op, link);
    if (!KHO_MUTATION(all_deferred_puts_repeated))
        session->repeat_bytes -=
            kho_min(congestion_bytes(next->key_op, TRAFFIC_WRITES), session->repeat_bytes);
    return next;
}

/* --- All replicas of a key op ----------------------------------------------------------------- */

static void replica_op_reset(struct replica_op *replica_op, struct key_op *key_op,
                             struct session *session)
{
    memset(replica_op, 0, sizeof *replica_op);
    queue_init(&replica_op->link);
    replica_op->key_op = key_op;
    replica_op->session = session;
}

bool replica_ops_init(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct kv_call *call = key_op->call;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    key_op->replica_ops = call->replica_ops + (size_t)key_op->index * call->replica_ops_per_key;
    uint32_t count = placements_nodes(&client->map, key_op->partition, call->replicas, nodes,
                                      &key_op->placements);
    KHO_ASSERT(count <= call->replica_ops_per_key);

    /* A session is created when a key first needs its shard. */
    key_op->replica_set = 0;
    for (uint32_t k = 0; k < count; k++) {
        uint32_t node = nodes[k];
        uint32_t shard = routing_shard(client, node, key_op->partition);
        struct session *session = client->endpoints[node]->sessions[shard];
        if (session == NULL)
            session = routing_session(client, node, shard, now);
        if (session == NULL)
            return false;

        /* The sum identifies the set of replicas in any order. Writes with the same set can share a
         * compressed block. */
        replica_op_reset(&key_op->replica_ops[k], key_op, session);
        key_op->replica_set += session->id_hash;
    }

    key_op->replica_count = (uint8_t)count;
    return true;
}

void replica_ops_fini(struct client *client, struct key_op *key_op)
{
    REPLICA_FOREACH (r, key_op)
        if (r->stage != REPLICA_OP_IDLE)
            replica_op_detach(client, r);
    key_op->replica_count = 0;
}

void replica_ops_reset(struct client *client, struct key_op *key_op)
{
    REPLICA_FOREACH (r, key_op) {
        replica_op_detach(client, r);
        replica_op_reset(r, key_op, r->session);
    }
}

void replica_ops_submit(struct client *client, struct key_op *key_op, enum replica_op_kind kind,
                        struct kho_now now)
{
    REPLICA_FOREACH (r, key_op)
        replica_op_submit(client, r, kind, now);
}

bool replica_ops_outstanding(const struct key_op *key_op)
{
    REPLICA_FOREACH (r, key_op)
        if (r->stage != REPLICA_OP_IDLE)
            return true;
    return false;
}

bool replica_ops_require_slow(struct client *client, const struct key_op *key_op)
{
    bool revived = false;
    REPLICA_FOREACH (r, key_op)
        if (r->session->unavailable)
            revived |= session_require(client, r->session, key_op->call->call.deadline_ns);
    return revived;
}
