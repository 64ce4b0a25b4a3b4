/* key_op.c: the start and the end of every key op.
 *
 * key_op_start() sets up one replica op per replica and hands the key op to the protocol (cas.h),
 * which ends it as applied, as read, or with an error. An applied write is retained, and continues
 * in the background until all R replicas have it.
 *
 * A write ends as not applied only if no replica can have the version: it was never sent, or every
 * send was definitely refused. Otherwise it ends in doubt, with a token. */
#include "client/lib/kv/key_op.h"

#include "client/lib/kv/error_detail.h"
#include "client/lib/kv/kv_call.h"
#include "client/lib/kv/lifetime.h"
#include "client/lib/kv/proof.h"
#include "client/lib/kv/proposer.h"
#include "client/lib/kv/read.h"
#include "client/lib/kv/replica_op.h"
#include "client/lib/kv/state/key_queue.h"
#include "client/lib/kv/state/token.h"
#include "client/lib/rpc/cause.h"
#include "client/lib/rpc/routing.h"

#define KEY_OP_SILENCE_NS (10000 * CLIENT_MS_NS)

/* --- Starting --------------------------------------------------------------------------------- */

static void replica_op_reset(struct replica_op *replica_op, struct key_op *key_op,
                             struct session *session)
{
    memset(replica_op, 0, sizeof *replica_op);
    queue_init(&replica_op->link);
    replica_op->key_op = key_op;
    replica_op->session = session;
}

/* Initialises one replica op per replica under the current map. Returns false if out of memory. */
static bool key_op_init_replicas(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct kv_call *call = key_op->call;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    key_op->attested = false; /* attestations are valid for one epoch */
    key_op->replica_ops = call->replica_ops + (size_t)key_op->index * call->replica_ops_per_key;
    key_op->replica_count = (uint8_t)placements_nodes(&client->map, key_op->partition,
                                                      call->replicas, nodes, &key_op->placements);
    KHO_ASSERT(key_op->replica_count <= call->replica_ops_per_key);
    key_op->replica_set = 0;
    for (uint32_t k = 0; k < key_op->replica_count; k++) {
        uint32_t node = nodes[k];
        uint32_t shard = routing_shard(client, node, key_op->partition);
        struct session *session = client->endpoints[node]->sessions[shard];
        if (session == NULL)
            session = routing_session(client, node, shard, now);
        if (session == NULL)
            return false;
        replica_op_reset(&key_op->replica_ops[k], key_op, session);
        key_op->replica_set += session->id_hash;
    }
    return true;
}

void key_op_reset_replicas(struct client *client, struct key_op *key_op)
{
    REPLICA_FOREACH (r, key_op) {
        replica_op_detach(client, r);
        replica_op_reset(r, key_op, r->session);
    }
}

void key_op_start(struct client *client, struct key_op *key_op, struct kho_now now)
{
    key_op_set_phase(client, key_op, kv_call_is_write(key_op->call) ? KEY_OP_QUERY : KEY_OP_READ);
    if (key_op_init_replicas(client, key_op, now)) {
        cas_start(client, key_op, now);
    } else {
        key_op->replica_count = 0;
        key_op_abort(client, key_op, -ENOMEM, now);
    }
}

/* --- Ending ----------------------------------------------------------------------------------- */

uint32_t key_op_pending_replicas(const struct key_op *key_op)
{
    uint32_t pending = 0;
    REPLICA_FOREACH (r, key_op)
        pending += r->stage != REPLICA_OP_IDLE;
    return pending;
}

static void key_op_detach_all(struct client *client, struct key_op *key_op)
{
    REPLICA_FOREACH (r, key_op)
        replica_op_detach(client, r);
}

static void key_op_report_version(const struct key_op *key_op, struct kho_result *result)
{
    struct version origin = key_op_origin(key_op);
    result->version = (struct kho_version){.counter = origin.counter, .writer = origin.writer};
}

static void key_op_ended(struct client *client, struct key_op *key_op)
{
    if (key_op->phase == KEY_OP_QUEUED)
        queue_remove(&key_op->link);
    key_op_set_phase(client, key_op, KEY_OP_ENDED);
    key_queue_leave(client, key_op);
    kv_call_key_op_ended(client, key_op->call);
}

/* Counts an applied write that the client stops sending, although some replica lacks it. */
static void key_op_abandoned(struct client *client, const struct key_op *key_op)
{
    struct client_observations *observed = &client->observed;
    client->writes_abandoned++;
    observed->abandoned.count++;
    observed->lagging_node[0] = '\0';
    REPLICA_FOREACH (r, key_op) {
        if ((key_op->acks & replica_op_bit(r)) == 0 && r->session->endpoint != NULL)
            memcpy(observed->lagging_node, r->session->endpoint->name,
                   sizeof observed->lagging_node);
    }
}

void key_op_applied(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct kho_result *result = &key_op->call->results[key_op->index];
    result->status = 0;
    result->outcome = KHO_APPLIED;
    key_op_report_version(key_op, result);
    result->value_len = key_op->value_len;
    memcpy(result->hash, key_op->content_hash.bytes, 16);
    write_window_grow(&client->write_window);
    if (key_op_pending_replicas(key_op) > 0 || catch_up_schedule(client, key_op, now)) {
        key_op->retained = true;
        key_op->call->retained_count++;
    } else if (key_op->acks != placements_all(key_op->placements)) {
        key_op_abandoned(client, key_op);
    }
    key_op_ended(client, key_op);
}

bool key_op_attempt_may_be_stored(const struct key_op *key_op)
{
    if (key_op->phase != KEY_OP_WRITE)
        return false;
    REPLICA_FOREACH (r, key_op)
        if (r->sends > 0)
            return true;
    return false;
}

static void key_op_end_write(struct client *client, struct key_op *key_op, int status)
{
    struct kho_result *result = &key_op->call->results[key_op->index];
    bool doubt = key_op_in_doubt(key_op) && !KHO_MUTATION(in_doubt_as_not_applied);
    /* A write in doubt normally reports KHO_EINDOUBT, which invites a retry. These two errors are
     * reported unchanged, because a retry cannot help. */
    bool reportable = status == KHO_ECONFLICT || status == KHO_EUNDECIDABLE;
    result->status = doubt && !reportable ? KHO_EINDOUBT : status;
    result->outcome = doubt ? KHO_IN_DOUBT : KHO_NOT_APPLIED;
    result->detail = key_op_detail(client, key_op, status);
    if (doubt) {
        key_op_report_version(key_op, result);
        token_make(key_op, &result->token);
        client->writes_abandoned++;
    }
    key_op_detach_all(client, key_op);
    key_op_ended(client, key_op);
}

void key_op_end_read(struct client *client, struct key_op *key_op, int status)
{
    struct kho_result *result = &key_op->call->results[key_op->index];
    result->status = status;
    if (status != 0 && key_op->call->is_catch_up)
        key_op_abandoned(client, key_op);
    if (status == 0 || status == KHO_ENOTFOUND)
        key_op_report_version(key_op, result);
    else
        result->detail = key_op_detail(client, key_op, status);
    if (status == 0) {
        result->value = key_op->call->verb == CLIENT_GET ? key_op->raw : NULL;
        result->expires_s = key_op->expires_s;
        result->value_len = key_op->value_len;
        memcpy(result->hash, key_op->content_hash.bytes, 16);
    }
    key_op_detach_all(client, key_op);
    key_op_ended(client, key_op);
}

/* Returns a more specific error than `status` (such as KHO_EUNAVAILABLE) if there is one. That is
 * KHO_EDENIED if any replica has denied access. It is KHO_EAUDIT or a certificate or signature
 * error if the replicas with such errors are enough to prevent a quorum. */
static int key_op_precise_status(const struct client *client, const struct key_op *key_op,
                                 int status)
{
    if (!client_has_map(client) && (status == KHO_EUNAVAILABLE || status == KHO_EDEADLINE))
        return seeds_refusal(client) != 0 ? seeds_refusal(client) : status;
    if (status == KHO_ENOCOLLECTION && client_has_map(client) && nodes_refusal(client) != 0)
        return nodes_refusal(client); /* the client gets no new map, which may have the name */
    if (status != KHO_EUNAVAILABLE && status != KHO_EDAMAGED)
        return status;
    replica_mask_t accepted = 0;
    int refusal = status;
    REPLICA_FOREACH (r, key_op) {
        if (r->error == KHO_EDENIED)
            return KHO_EDENIED;
        if (r->error == KHO_EAUDIT)
            refusal = KHO_EAUDIT;
        else if (session_refusal(r->session) != 0)
            refusal = session_refusal(r->session);
        else
            accepted |= replica_op_bit(r);
    }
    return placements_have_quorum(key_op->placements, accepted) ? status : refusal;
}

/* A key op whose replicas are known to be down fails without a request, so no node can tell the
 * client that the map has moved the key. If no connected replica has sent anything for
 * KEY_OP_SILENCE_NS, this function therefore requests a newer map. A removed node that has been
 * reinitialised responds to every HELLO, but is never connected. */
static void key_op_suspect_map(struct client *client, const struct key_op *key_op,
                               struct kho_now now)
{
    if (key_op->replica_count == 0)
        return;
    REPLICA_FOREACH (r, key_op)
        if (r->session->state == SESSION_UP &&
            now.mono_ns < r->session->last_received_ns + KEY_OP_SILENCE_NS)
            return;
    (void)routing_refresh(client, now);
}

void key_op_abort(struct client *client, struct key_op *key_op, int status, struct kho_now now)
{
    if (key_op->phase == KEY_OP_ENDED)
        return;
    if (status == KHO_EUNAVAILABLE)
        key_op_suspect_map(client, key_op, now);
    status = key_op_precise_status(client, key_op, status);
    if (key_op->replica_count > 0)
        cas_withdraw(key_op);
    if (kv_call_is_write(key_op->call))
        key_op_end_write(client, key_op, status);
    else
        key_op_end_read(client, key_op, status);
}

static void key_op_advance(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (key_op->phase == KEY_OP_READ)
        reader_advance(client, key_op, now);
    else
        ballot_advance(client, key_op, now);
}

void key_op_fail(struct client *client, struct key_op *key_op, int status, struct kho_now now)
{
    const struct kv_call *call = key_op->call;
    bool revived = false;
    /* A denial is reported at once, because a slow node has the same grants as the others. */
    bool waits = !call->is_catch_up && key_op_precise_status(client, key_op, status) != KHO_EDENIED;
    REPLICA_FOREACH (r, key_op)
        if (r->session->unavailable && waits)
            revived |= session_require(r->session, call->call.deadline_ns);
    if (revived)
        key_op_advance(client, key_op, now);
    else
        key_op_abort(client, key_op, status, now);
}

void key_op_retained_end(struct client *client, struct key_op *key_op)
{
    KHO_ASSERT(key_op->retained && key_op->phase == KEY_OP_ENDED);
    key_op_detach_all(client, key_op);
    if (key_op->acks != placements_all(key_op->placements))
        key_op_abandoned(client, key_op);
    key_op->retained = false;
    kv_call_key_op_settled(client, key_op->call);
}

void key_op_retained_restart(struct client *client, struct key_op *key_op, struct kho_now now)
{
    KHO_ASSERT(key_op->retained && key_op->phase == KEY_OP_ENDED);
    if (!key_op_init_replicas(client, key_op, now)) {
        key_op->replica_count = 0;
        key_op_retained_end(client, key_op);
        return;
    }
    key_op->acks = 0;
    if (!catch_up_schedule(client, key_op, now))
        key_op_retained_end(client, key_op);
}

/* --- Write ------------------------------------------------------------------------------------ */

/* Returns true if this refusal proves that the replica did not store the write. A disk failure does
 * not prove it, because the record may have reached the disk and reappear when the node restarts.
 * Neither does an error that is not listed here. */
static bool key_op_refusal_is_certain(int status)
{
    switch (status) {
    case KHO_EFULL:
    case KHO_ENOSPACE:
    case KHO_ECONFLICT:
    case KHO_ETOOFAR:
    case KHO_ESTALE:
    case KHO_ECLOCK:
    case KHO_ENOTREPLICA:
    case KHO_EMALFORMED:
    case KHO_ECHECKSUM:
    case KHO_EDENIED:
    case KHO_EQUOTA:
    case KHO_EHELD:
    case KHO_EAUDIT:
    case KHO_ENOCOLLECTION:
    case KHO_EKEYSIZE:
    case KHO_EVALUESIZE:
    case KHO_ETOOLARGE:
    case KHO_EPURGED:
    case KHO_ECOLLISION:
    case KHO_EPROMISED:
        return true;
    default:
        return false;
    }
}

/* Returns true if the write should be sent again: the refusal is temporary, or epochs differ. */
static bool key_op_refusal_is_transient(int status)
{
    return status == KHO_EEPOCHOLD || status == KHO_EBEHIND || status == KHO_EBUSY ||
           status == KHO_ESTOPPING || status == -ENOMEM || status == -EAGAIN;
}

static void key_op_refused(struct replica_op *replica_op, int status)
{
    struct key_op *key_op = replica_op->key_op;
    replica_op->proposal = PROPOSAL_REFUSED;
    if (key_op_refusal_is_certain(status) && replica_op->sends == 1)
        replica_op->sends = 0;
    /* Keep an earlier KHO_ECONFLICT (two values have the same version, which violates R6). Do not
     * record KHO_EPROMISED, because it leads to a new ballot and not to a failure. */
    if (key_op->refusal != KHO_ECONFLICT && status != KHO_EPROMISED)
        key_op->refusal = status;
}

bool key_op_note_write(struct client *client, struct replica_op *replica_op, int status,
                       struct kho_now now)
{
    if (status == 0) {
        replica_op->proposal = PROPOSAL_ACKED;
        replica_op->key_op->acks |= replica_op_bit(replica_op);
    } else if (key_op_refusal_is_transient(status)) {
        session_pause_key_ops(replica_op->session, now);
        replica_op_submit(client, replica_op, (enum replica_op_kind)replica_op->kind, now);
        return false;
    } else {
        /* A lagging replica's refusal says little about the load of the others. */
        if (status == KHO_EPROMISED && !replica_op->key_op->retained)
            write_window_shrink(&client->write_window);
        key_op_refused(replica_op, status);
    }
    return true;
}

/* --- Session events --------------------------------------------------------------------------- */

static bool key_op_on_session(const struct key_op *key_op, const struct session *session)
{
    REPLICA_FOREACH (r, key_op)
        if (r->session == session)
            return true;
    return false;
}

static void key_ops_check_quorums(struct client *client, struct queue *calls,
                                  const struct session *session, struct kho_now now)
{
    QUEUE_FOREACH_SAFE (link, calls) {
        struct kv_call *call = kv_call_of(KHO_CONTAINER_OF(link, struct call, link));
        if (call == NULL || call->state != KV_CALL_RUNNING)
            continue;
        for (uint32_t i = 0; i < call->count && !call->call.ended; i++) {
            struct key_op *key_op = &call->key_ops[i];
            if (key_op_running(key_op) && key_op_on_session(key_op, session))
                key_op_advance(client, key_op, now);
        }
    }
}

void key_ops_session_unavailable(struct client *client, struct session *session, struct kho_now now)
{
    key_ops_check_quorums(client, &client->calls, session, now);
    key_ops_check_quorums(client, &client->internal_calls, session, now);
}
