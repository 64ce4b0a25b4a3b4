/* key_op.c: the write of one record, and the start and end of every key op.
 *
 * A put or del first probes all replicas for their versions (the version query). With the votes of
 * a quorum, it chooses a version above all reported ones and sends the record to all replicas. It
 * ends as applied after W acknowledgements, and continues in the background until all R replicas
 * have it. An append, or a retry with a token, skips the version query.
 *
 * A write ends as not applied only if no replica can have the version: it was never sent, or every
 * send was definitely refused. Otherwise it ends in doubt, with a token. The client then takes a
 * new writer id. The reason is that the version query of a later put to the key might miss the
 * write in doubt, and that put must never choose the same version for another value (R6).
 *
 * While the partition is being rebalanced, both phases need their quorum in each of the two
 * placements (R5, quorum.h).
 *
 * A replica refuses a new version that is far ahead of its clock, unless it holds the preceding
 * version. If only another replica holds that preceding version, the client sends the write again
 * as a write-back, which is exempt from this check (R6). Otherwise a single far-future version on
 * one replica would make the key unwritable.
 *
 * The response of a suspect replica raises the highest version but is not a vote. Responses from
 * all R replicas count as a quorum even if some are suspect (R3). A replica that answers unknown
 * has neither voted nor responded (R2). */
#include "client/kv/key_op.h"

#include "client/kv/detail.h"
#include "client/kv/key_queue.h"
#include "client/kv/kv_call.h"
#include "client/kv/read.h"
#include "client/kv/replica_op.h"
#include "client/kv/token.h"
#include "client/kv/write_block.h"

/* --- Starting --------------------------------------------------------------------------------- */

static void replica_op_reset(struct replica_op *replica_op, struct key_op *key_op,
                             struct session *session)
{
    memset(replica_op, 0, sizeof *replica_op);
    queue_init(&replica_op->link);
    replica_op->key_op = key_op;
    replica_op->session = session;
}

/* Initialises one replica op per replica under the current map. Returns false if there is no memory
 * for a session. */
static bool key_op_init_replicas(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct kv_call *call = key_op->call;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    key_op->replica_ops = call->replica_ops + (size_t)key_op->index * call->replica_ops_per_key;
    key_op->replica_count = (uint8_t)placements_nodes(&client->map, key_op->partition,
                                                      call->replicas, nodes, &key_op->placements);
    KHO_ASSERT(key_op->replica_count <= call->replica_ops_per_key);
    for (uint32_t k = 0; k < key_op->replica_count; k++) {
        uint32_t node = nodes[k];
        uint32_t shard = routing_shard(client, node, key_op->partition);
        struct session *session = client->endpoints[node]->sessions[shard];
        if (session == NULL)
            session = routing_session(client, node, shard, now);
        if (session == NULL)
            return false;
        replica_op_reset(&key_op->replica_ops[k], key_op, session);
    }
    return true;
}

/* Starts the version query at all replicas. None of the replica ops may be in flight. */
static void key_op_query_begin(struct client *client, struct key_op *key_op, struct kho_now now)
{
    key_op->phase = KEY_OP_QUERY;
    key_op->votes = key_op->responded = 0;
    key_op->has_version = false;
    key_op->watermark = 0;
    key_op->lowest_wall_ms = UINT64_MAX;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++) {
        KHO_ASSERT(r->stage == REPLICA_OP_IDLE);
        replica_op_submit(client, r, REPLICA_OP_PROBE, now);
    }
    key_op_check_quorum(client, key_op, now);
}

static void key_op_check_write(struct client *client, struct key_op *key_op, struct kho_now now);

static void key_op_write_begin(struct client *client, struct key_op *key_op, struct kho_now now)
{
    client->has_written = true;
    key_op->phase = KEY_OP_WRITE;
    key_op->acks = 0;
    key_op->refusal = 0;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++)
        replica_op_submit(client, r, REPLICA_OP_WRITE, now);
    key_op_check_write(client, key_op, now);
}

/* Chooses a version above the key's highest version and the purge watermarks, based on the node
 * time `wall_ms`. Returns false if no such counter is left. */
static bool key_op_choose_version(struct client *client, struct key_op *key_op, uint64_t wall_ms)
{
    /* The low bits are a serial number, not random, so that two versions that one client chooses
     * within a millisecond cannot collide. */
    uint64_t counter = version_next_counter(
        KHO_MUTATION(version_below_highest) ? 0 : key_op->highest_version.counter,
        kho_max(key_op->watermark, client->map.watermark), wall_ms, client->version_serial++);
    if (counter == 0)
        return false;
    write_block_leave(client, key_op);
    key_op->version = (struct version){.counter = counter, .writer = client->writer};
    key_op->has_version = true;
    return true;
}

/* Estimates the current time of the slowest clock among the replicas: each one's last reported time
 * plus the time that has passed since. Returns 0 if fewer than a read quorum have reported a
 * time. */
static uint64_t key_op_estimate_node_time(const struct key_op *key_op, struct kho_now now)
{
    uint64_t lowest = UINT64_MAX;
    replica_mask_t heard = 0;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++) {
        const struct session *session = r->session;
        if (session->wall_ms == 0)
            continue;
        heard |= replica_op_bit(r);
        lowest = kho_min(lowest, session->wall_ms +
                                     (now.mono_ns - session->wall_received_ns) / CLIENT_MS_NS);
    }
    return placements_have_quorum(key_op->placements, heard, key_op->call->read_quorum) ? lowest
                                                                                        : 0;
}

static void key_op_write_start(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (key_op->has_version) {
        key_op_write_begin(client, key_op, now);
        return;
    }
    uint64_t wall_ms = key_op->skips_query ? key_op_estimate_node_time(key_op, now) : 0;
    if (wall_ms != 0 && key_op_choose_version(client, key_op, wall_ms))
        key_op_write_begin(client, key_op, now);
    else
        key_op_query_begin(client, key_op, now);
}

void key_op_start(struct client *client, struct key_op *key_op, struct kho_now now)
{
    bool write = kv_call_is_write(key_op->call);
    key_op->phase = write ? KEY_OP_QUERY : KEY_OP_READ;
    if (!key_op_init_replicas(client, key_op, now)) {
        key_op->replica_ops = NULL;
        key_op_abort(client, key_op, -ENOMEM, now);
        return;
    }
    if (write)
        key_op_write_start(client, key_op, now);
    else
        reader_start(client, key_op, now);
}

void key_ops_run_ready(struct client *client, struct kho_now now)
{
    struct queue *link;
    while ((link = queue_pop(&client->ready_key_ops)) != NULL)
        key_op_start(client, KHO_CONTAINER_OF(link, struct key_op, link), now);
}

/* --- Ending ----------------------------------------------------------------------------------- */

/* Returns the number of replica ops that are waiting or in flight. */
static uint32_t key_op_pending_replicas(const struct key_op *key_op)
{
    uint32_t pending = 0;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++)
        pending += r->stage != REPLICA_OP_IDLE;
    return pending;
}

static void key_op_detach_all(struct client *client, struct key_op *key_op)
{
    if (key_op->replica_ops == NULL)
        return;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++)
        replica_op_detach(client, r);
}

static void key_op_ended(struct client *client, struct key_op *key_op)
{
    if (key_op->phase == KEY_OP_QUEUED)
        queue_remove(&key_op->link);
    key_op->phase = KEY_OP_ENDED;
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
    for (uint32_t i = 0; key_op->replica_ops != NULL && i < key_op->replica_count; i++) {
        const struct replica_op *r = &key_op->replica_ops[i];
        if (!r->acked && r->session->endpoint != NULL)
            memcpy(observed->lagging_node, r->session->endpoint->name,
                   sizeof observed->lagging_node);
    }
}

static void key_op_applied(struct client *client, struct key_op *key_op)
{
    struct kho_result *result = &key_op->call->results[key_op->index];
    result->status = 0;
    result->outcome = KHO_APPLIED;
    result->version =
        (struct kho_version){.counter = key_op->version.counter, .writer = key_op->version.writer};
    result->value_len = key_op->value_len;
    memcpy(result->hash, key_op->content_hash.bytes, 16);
    if (key_op_pending_replicas(key_op) > 0) {
        key_op->retained = true;
        key_op->call->retained_count++;
    } else if (key_op->acks != placements_all(key_op->placements)) {
        key_op_abandoned(client, key_op);
    }
    key_op_ended(client, key_op);
}

bool key_op_may_be_stored(const struct key_op *key_op)
{
    if (key_op->has_token || key_op->sent_before)
        return true;
    if (key_op->phase != KEY_OP_WRITE || key_op->replica_ops == NULL)
        return false;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++)
        if (r->acked || r->maybe_stored)
            return true;
    return false;
}

static void key_op_end_write(struct client *client, struct key_op *key_op, int status)
{
    struct kho_result *result = &key_op->call->results[key_op->index];
    bool doubt = key_op_may_be_stored(key_op) && !KHO_MUTATION(in_doubt_as_not_applied);
    /* A write in doubt normally reports KHO_EINDOUBT, but two errors are passed on. One is a
     * conflict. The other is KHO_ESTALE for a retry whose token is at or below the purge watermark:
     * no replica accepts that write any more, although one may have accepted it earlier. */
    bool reportable = status == KHO_ECONFLICT || (status == KHO_ESTALE && key_op->has_token);
    result->status = doubt && !reportable ? KHO_EINDOUBT : status;
    result->outcome = doubt ? KHO_IN_DOUBT : KHO_NOT_APPLIED;
    result->detail = key_op_detail(client, key_op, status);
    if (doubt) {
        result->version = (struct kho_version){.counter = key_op->version.counter,
                                               .writer = key_op->version.writer};
        token_make(key_op, &result->token);
        client->writer = (uint32_t)kho_random_next(&client->random);
        client->writes_abandoned++;
    }
    key_op_detach_all(client, key_op);
    key_op_ended(client, key_op);
}

void key_op_end_read(struct client *client, struct key_op *key_op, int status)
{
    struct kho_result *result = &key_op->call->results[key_op->index];
    result->status = status;
    if (status == 0 || status == KHO_ENOTFOUND)
        result->version = (struct kho_version){.counter = key_op->version.counter,
                                               .writer = key_op->version.writer};
    else
        result->detail = key_op_detail(client, key_op, status);
    if (status == 0) {
        result->value = key_op->call->verb == CLIENT_GET ? key_op->raw : NULL;
        result->value_len = key_op->value_len;
        memcpy(result->hash, key_op->content_hash.bytes, 16);
    }
    key_op_detach_all(client, key_op);
    key_op_ended(client, key_op);
}

void key_op_abort(struct client *client, struct key_op *key_op, int status, struct kho_now now)
{
    (void)now;
    if (key_op->phase == KEY_OP_ENDED)
        return;
    if (kv_call_is_write(key_op->call))
        key_op_end_write(client, key_op, status);
    else
        key_op_end_read(client, key_op, status);
}

void key_op_retained_end(struct client *client, struct key_op *key_op)
{
    KHO_ASSERT(key_op->retained && key_op->phase == KEY_OP_ENDED);
    key_op_detach_all(client, key_op);
    bool all = key_op->replica_ops != NULL;
    for (struct replica_op *r = replica_ops_begin(key_op); all && r < replica_ops_end(key_op); r++)
        all = r->acked;
    if (!all)
        key_op_abandoned(client, key_op);
    key_op->retained = false;
    kv_call_key_op_settled(client, key_op->call);
}

void key_op_retained_restart(struct client *client, struct key_op *key_op, struct kho_now now)
{
    KHO_ASSERT(key_op->retained && key_op->phase == KEY_OP_ENDED);
    if (!key_op_init_replicas(client, key_op, now)) {
        key_op->replica_ops = NULL;
        key_op_retained_end(client, key_op);
        return;
    }
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++)
        replica_op_submit(client, r, REPLICA_OP_WRITE, now);
    if (key_op_pending_replicas(key_op) == 0)
        key_op_retained_end(client, key_op);
}

/* --- Version query ---------------------------------------------------------------------------- */

static bool key_op_query_ready(const struct key_op *key_op)
{
    uint32_t quorum = KHO_MUTATION(version_quorum_one) ? 1 : key_op->call->read_quorum;
    return placements_voted(key_op->placements, key_op->votes, key_op->responded, quorum);
}

static void key_op_query_done(struct client *client, struct key_op *key_op, struct kho_now now)
{
    uint64_t wall_ms =
        KHO_MUTATION(version_from_client_clock) ? now.wall_ms : key_op->lowest_wall_ms;
    if (!key_op_choose_version(client, key_op, wall_ms)) {
        key_op_abort(client, key_op, KHO_ETOOFAR, now);
        return;
    }
    key_op_write_begin(client, key_op, now);
}

/* Returns false if no correct node can have sent this response. Either its version is so high that
 * no write could follow it, or its purge watermark is both above the map's and more than
 * KHO_COUNTER_AHEAD_MS ahead of the node's clock. Such a response is not a vote, so other replicas
 * have to make up the quorum. */
static bool key_op_query_plausible(const struct client *client,
                                   const struct wire_probe_response *response, uint64_t wall_ms)
{
    return response->version.counter < KHO_COUNTER_CEILING &&
           (response->watermark <= client->map.watermark ||
            response->watermark <=
                version_counter_at(wall_ms) + version_counter_at(KHO_COUNTER_AHEAD_MS));
}

static void key_op_query_response(struct client *client, struct replica_op *replica_op,
                                  const struct wire_probe_response *response, bool suspect,
                                  uint64_t wall_ms, struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    bool plausible = key_op_query_plausible(client, response, wall_ms);
    if (plausible) {
        key_op->highest_version = version_max(key_op->highest_version, response->version);
        key_op->watermark = kho_max(key_op->watermark, response->watermark);
    } else {
        replica_op_note_error(replica_op, KHO_EMALFORMED);
    }
    if (!plausible || (response->state == WIRE_UNKNOWN && !KHO_MUTATION(unknown_votes))) {
        replica_op->unknown = true;
    } else {
        replica_op->replied = true;
        key_op->lowest_wall_ms = kho_min(key_op->lowest_wall_ms, wall_ms);
        key_op->responded |= replica_op_bit(replica_op);
        if (!suspect)
            key_op->votes |= replica_op_bit(replica_op);
    }
    if (key_op_query_ready(key_op))
        key_op_query_done(client, key_op, now);
    else
        key_op_check_quorum(client, key_op, now);
}

void key_op_probe_response(struct client *client, struct replica_op *replica_op,
                           const struct wire_probe_response *response, bool suspect,
                           uint64_t wall_ms, struct kho_now now)
{
    if (replica_op->key_op->phase == KEY_OP_QUERY)
        key_op_query_response(client, replica_op, response, suspect, wall_ms, now);
    else if (replica_op->key_op->phase == KEY_OP_READ)
        reader_probe_response(client, replica_op, response, suspect, now);
}

/* Ends the key op if the replicas that can still respond are too few for the version query or for
 * the write. */
static void key_op_check_query(struct client *client, struct key_op *key_op, struct kho_now now)
{
    const struct kv_call *call = key_op->call;
    replica_mask_t pending = 0, available = 0;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++) {
        if (r->session->unavailable)
            continue;
        available |= replica_op_bit(r);
        if (!r->replied && !r->unknown)
            pending |= replica_op_bit(r);
    }
    bool votes = placements_voted(key_op->placements, key_op->votes | pending,
                                  key_op->responded | pending, call->read_quorum);
    if (!votes || !placements_have_quorum(key_op->placements, available, call->write_quorum))
        key_op_abort(client, key_op, KHO_EUNAVAILABLE, now);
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
    case KHO_ENOCOLLECTION:
    case KHO_EKEYSIZE:
    case KHO_EVALUESIZE:
    case KHO_ETOOLARGE:
    case KHO_EPURGED:
    case KHO_ECOLLISION:
        return true;
    default:
        return false;
    }
}

/* Returns true if the refusal is temporary or is caused by a difference in epochs. The write is
 * then sent again. */
static bool key_op_refusal_is_transient(int status)
{
    return status == KHO_EEPOCHOLD || status == KHO_EBEHIND || status == KHO_EBUSY ||
           status == KHO_ESTOPPING || status == -ENOMEM || status == -EAGAIN;
}

static void key_op_refused(struct client *client, struct replica_op *replica_op, int status)
{
    struct key_op *key_op = replica_op->key_op;
    (void)client;
    replica_op->refused = true;
    replica_op->stale = status == KHO_ESTALE;
    if (key_op_refusal_is_certain(status) && !replica_op->sent_twice)
        replica_op->maybe_stored = false;
    /* A conflict means that one version names two values, which violates R6. No later refusal
     * replaces that error. */
    if (key_op->refusal != KHO_ECONFLICT)
        key_op->refusal = status;
}

/* Returns true if a replica that refused the write with KHO_ETOOFAR (the version is too far ahead
 * of its clock) should get it again as a write-back, which is exempt from that check. That is the
 * case if the version did not come from a clock: it directly follows an existing version, or it
 * came with a token. Sending a write-back does not bypass R7's check for stale writes, because
 * KHO_ETOOFAR shows that the version is above the purge watermark. */
static bool key_op_resend_as_write_back(const struct replica_op *replica_op)
{
    const struct key_op *key_op = replica_op->key_op;
    return replica_op->kind == REPLICA_OP_WRITE && !KHO_MUTATION(far_write_not_copied) &&
           (key_op->has_token || key_op->version.counter == key_op->highest_version.counter + 1);
}

void key_op_write_response(struct client *client, struct replica_op *replica_op, int status,
                           struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    if (status == 0) {
        replica_op->acked = true;
        key_op->acks |= replica_op_bit(replica_op);
    } else if (key_op_refusal_is_transient(status)) {
        session_pause_key_ops(replica_op->session, now);
        replica_op_submit(client, replica_op, REPLICA_OP_WRITE, now);
        return;
    } else if (status == KHO_ETOOFAR && key_op_resend_as_write_back(replica_op)) {
        replica_op->maybe_stored = replica_op->sent_twice;
        replica_op_submit(client, replica_op, REPLICA_OP_WRITE_BACK, now);
    } else {
        key_op_refused(client, replica_op, status);
    }
    if (key_op->phase == KEY_OP_WRITE &&
        placements_have_quorum(key_op->placements, key_op->acks, key_op->call->write_quorum))
        key_op_applied(client, key_op);
    else if (key_op->phase == KEY_OP_WRITE)
        key_op_check_write(client, key_op, now);
    else if (key_op->retained && key_op_pending_replicas(key_op) == 0)
        key_op_retained_end(client, key_op);
}

/* Handles a write that can no longer reach a quorum. It first waits for requests in flight to
 * reachable replicas, because their responses distinguish "not applied" from "in doubt". If a
 * replica refused the write as stale and none may have stored it, the version query is then
 * repeated to choose a new version (R7). Otherwise the write ends. */
static void key_op_write_failed(struct client *client, struct key_op *key_op, struct kho_now now)
{
    bool stale = false, pending = false;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++) {
        bool sent = r->stage == REPLICA_OP_SENT;
        if (r->stage == REPLICA_OP_WAITING)
            replica_op_detach(client, r);
        /* Do not wait for the response to a write that was sent twice. Even a refusal leaves it in
         * doubt, because the first send may have been stored. */
        pending |= sent && !r->sent_twice && !r->session->unavailable;
        stale |= r->stale;
    }
    if (pending)
        return;
    if (stale && !key_op_may_be_stored(key_op)) {
        key_op->skips_query = false;
        for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++) {
            replica_op_detach(client, r);
            replica_op_reset(r, key_op, r->session);
        }
        key_op_query_begin(client, key_op, now);
        return;
    }
    key_op_abort(client, key_op, key_op->refusal != 0 ? key_op->refusal : KHO_EUNAVAILABLE, now);
}

static void key_op_check_write(struct client *client, struct key_op *key_op, struct kho_now now)
{
    replica_mask_t possible = key_op->acks;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++)
        if (r->stage != REPLICA_OP_IDLE && !r->session->unavailable)
            possible |= replica_op_bit(r);
    if (!placements_have_quorum(key_op->placements, possible, key_op->call->write_quorum))
        key_op_write_failed(client, key_op, now);
}

void key_op_check_quorum(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (key_op->phase == KEY_OP_QUERY)
        key_op_check_query(client, key_op, now);
    else if (key_op->phase == KEY_OP_WRITE)
        key_op_check_write(client, key_op, now);
    else if (key_op->phase == KEY_OP_READ)
        reader_advance(client, key_op, now);
}

/* --- Session events --------------------------------------------------------------------------- */

static bool key_op_on_session(const struct key_op *key_op, const struct session *session)
{
    if (key_op->replica_ops == NULL)
        return false;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++)
        if (r->session == session)
            return true;
    return false;
}

void key_ops_session_unavailable(struct client *client, struct session *session, struct kho_now now)
{
    QUEUE_FOREACH_SAFE (link, &client->calls) {
        struct kv_call *call = kv_call_of(KHO_CONTAINER_OF(link, struct call, link));
        if (call == NULL || !call->resolved)
            continue;
        for (uint32_t i = 0; i < call->count && !call->all_ended; i++) {
            struct key_op *key_op = &call->key_ops[i];
            if (key_op->phase >= KEY_OP_QUERY && key_op->phase < KEY_OP_ENDED &&
                key_op_on_session(key_op, session))
                key_op_check_quorum(client, key_op, now);
        }
    }
}
