/* register.c: the rules for writing and reading a record of a register collection.
 *
 * A put or del first probes all replicas for their versions (the version query). With the votes of
 * a quorum, it chooses a version above all reported ones and sends the record to all replicas. It
 * ends as applied after W acknowledgements, and continues in the background until all R replicas
 * have it. An append, or a retry with a token, skips the version query.
 *
 * While the partition is being rebalanced, both phases need their quorum in each of the two
 * placements (R5, quorum.h).
 *
 * A replica refuses a new version that is far ahead of its clock, unless it holds the preceding
 * version. If only another replica holds that preceding version, the client sends the write again
 * as a write-back, which is exempt from this check (R6). Otherwise a single far-future version on
 * one replica would make the key unwritable. A restricted client may not do this (R11).
 *
 * Under a legal hold, a write ends after the version query if any replica reports a record. That
 * replica would refuse the write while another might store it, which would leave it in doubt.
 *
 * The response of a suspect replica raises the highest version but is not a vote. Responses from
 * all R replicas count as a quorum even if some are suspect (R3). A replica that answers unknown
 * has neither voted nor responded (R2).
 *
 * A read returns the highest version that a quorum reports. If the replicas disagree, that version
 * is first written back (read repair). R - Q + 1 replicas must have it, so that every later quorum
 * includes one of them. Otherwise reads would not be monotonic. A restricted client writes back
 * only a record that it has read with an attestation, even if it is a tombstone. */
#include "client/register/register.h"

#include "client/kv/key_op.h"
#include "client/kv/proof.h"
#include "client/kv/read.h"
#include "client/kv/replica_op.h"
#include "client/kv/write_block.h"

static void register_check_query(struct client *client, struct key_op *key_op, struct kho_now now);
static void register_check_write(struct client *client, struct key_op *key_op, struct kho_now now);

/* --- Starting --------------------------------------------------------------------------------- */

/* Starts the version query at all replicas. None of the replica ops may be in flight. */
static void register_query_begin(struct client *client, struct key_op *key_op, struct kho_now now)
{
    key_op_set_phase(client, key_op, KEY_OP_QUERY);
    key_op->votes = key_op->responded = 0;
    key_op->has_version = key_op->live = false;
    key_op->watermark = 0;
    key_op->lowest_wall_ms = UINT64_MAX;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++) {
        KHO_ASSERT(r->stage == REPLICA_OP_IDLE);
        replica_op_submit(client, r, REPLICA_OP_PROBE, now);
    }
    register_check_query(client, key_op, now);
}

static void register_write_begin(struct client *client, struct key_op *key_op, struct kho_now now)
{
    client->has_written = true;
    key_op_set_phase(client, key_op, KEY_OP_WRITE);
    key_op->acks = 0;
    key_op->refusal = 0;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++)
        replica_op_submit(client, r, REPLICA_OP_WRITE, now);
    register_check_write(client, key_op, now);
}

/* Chooses a version above the key's highest version and the purge watermarks, based on the node
 * time `wall_ms`. Returns false if no such counter is left. */
static bool register_choose_version(struct client *client, struct key_op *key_op, uint64_t wall_ms)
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
static uint64_t register_estimate_node_time(const struct key_op *key_op, struct kho_now now)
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

static void register_write_start(struct client *client, struct key_op *key_op, struct kho_now now)
{
    /* Under a legal hold, the version of an earlier attempt is reused only if a replica may have
     * stored the write. Otherwise the version query runs again, and checks for a record. */
    if (key_op->has_version && (!key_op->call->held || key_op_in_doubt(key_op))) {
        register_write_begin(client, key_op, now);
        return;
    }
    uint64_t wall_ms = key_op->skips_query ? register_estimate_node_time(key_op, now) : 0;
    if (wall_ms != 0 && register_choose_version(client, key_op, wall_ms))
        register_write_begin(client, key_op, now);
    else
        register_query_begin(client, key_op, now);
}

/* --- Version query ---------------------------------------------------------------------------- */

static bool register_query_ready(const struct key_op *key_op)
{
    uint32_t quorum = KHO_MUTATION(version_quorum_one) ? 1 : key_op->call->read_quorum;
    return placements_voted(key_op->placements, key_op->votes, key_op->responded, quorum);
}

static void register_query_done(struct client *client, struct key_op *key_op, struct kho_now now)
{
    uint64_t wall_ms =
        KHO_MUTATION(version_from_client_clock) ? now.wall_ms : key_op->lowest_wall_ms;
    if (key_op_held(key_op, key_op->live))
        key_op_abort(client, key_op, KHO_EHELD, now);
    else if (!register_choose_version(client, key_op, wall_ms))
        key_op_abort(client, key_op, KHO_ETOOFAR, now);
    else
        register_write_begin(client, key_op, now);
}

/* Returns false if no correct node can have sent this response. Either its version is so high that
 * no write could follow it, or its purge watermark is both above the map's and more than
 * KHO_COUNTER_AHEAD_MS ahead of the node's clock. Such a response is not a vote, so other replicas
 * have to make up the quorum. */
static bool register_query_plausible(const struct client *client,
                                     const struct wire_probe_response *response, uint64_t wall_ms)
{
    return response->version.counter < KHO_COUNTER_CEILING &&
           (response->watermark <= client->map.watermark ||
            response->watermark <=
                version_counter_at(wall_ms) + version_counter_at(KHO_COUNTER_AHEAD_MS));
}

static void register_query_response(struct client *client, struct replica_op *replica_op,
                                    const struct wire_prepare_response *entry, bool suspect,
                                    uint64_t wall_ms, struct kho_now now)
{
    const struct wire_probe_response *response = &entry->probe;
    struct key_op *key_op = replica_op->key_op;
    bool plausible = register_query_plausible(client, response, wall_ms);
    if (plausible) {
        key_op->highest_version = version_max(key_op->highest_version, response->version);
        key_op->watermark = kho_max(key_op->watermark, response->watermark);
        key_op->live |= response->state == WIRE_PRESENT || response->state == WIRE_VALUE_UNKNOWN;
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
    if (register_query_ready(key_op))
        register_query_done(client, key_op, now);
    else if (suspect || replica_op->unknown) /* a vote cannot make the quorum unreachable */
        register_check_query(client, key_op, now);
}

/* Ends the key op if the replicas that can still respond are too few for the version query or for
 * the write. */
static void register_check_query(struct client *client, struct key_op *key_op, struct kho_now now)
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

/* Returns true if a replica that refused the write with KHO_ETOOFAR (the version is too far ahead
 * of its clock) should get it again as a write-back, which is exempt from that check. That is the
 * case if the version did not come from a clock: it directly follows an existing version, or it
 * came with a token. Sending a write-back does not bypass R7's check for stale writes, because
 * KHO_ETOOFAR shows that the version is above the purge watermark. */
static bool register_resend_as_write_back(const struct client *client,
                                          const struct replica_op *replica_op)
{
    const struct key_op *key_op = replica_op->key_op;
    return replica_op->kind == REPLICA_OP_WRITE && !client_is_restricted(client) &&
           !KHO_MUTATION(far_write_not_copied) &&
           (key_op->has_token || key_op->version.counter == key_op->highest_version.counter + 1);
}

static void register_write_response(struct client *client, struct replica_op *replica_op,
                                    int status, struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    if (status == KHO_ETOOFAR && register_resend_as_write_back(client, replica_op)) {
        replica_op->maybe_stored = replica_op->sent_twice;
        replica_op_submit(client, replica_op, REPLICA_OP_WRITE_BACK, now);
    } else if (!key_op_note_write(client, replica_op, status, now)) {
        return;
    }
    if (key_op->phase == KEY_OP_WRITE &&
        placements_have_quorum(key_op->placements, key_op->acks, key_op->call->write_quorum))
        key_op_applied(client, key_op);
    else if (key_op->phase == KEY_OP_WRITE)
        register_check_write(client, key_op, now);
    else if (key_op->retained && key_op_pending_replicas(key_op) == 0)
        key_op_retained_end(client, key_op);
}

/* Handles a write that can no longer reach a quorum. It first waits for requests in flight to
 * reachable replicas, because their responses distinguish "not applied" from "in doubt". If a
 * replica refused the write as stale and none may have stored it, the version query is then
 * repeated to choose a new version (R7). Otherwise the write ends. */
static void register_write_failed(struct client *client, struct key_op *key_op, struct kho_now now)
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
    if (stale && !key_op_in_doubt(key_op) && !key_op_attempt_may_be_stored(key_op)) {
        key_op->skips_query = false;
        key_op_reset_replicas(client, key_op);
        register_query_begin(client, key_op, now);
        return;
    }
    key_op_abort(client, key_op, key_op->refusal != 0 ? key_op->refusal : KHO_EUNAVAILABLE, now);
}

static void register_check_write(struct client *client, struct key_op *key_op, struct kho_now now)
{
    replica_mask_t possible = key_op->acks;
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++)
        if (r->stage != REPLICA_OP_IDLE && !r->session->unavailable)
            possible |= replica_op_bit(r);
    if (!placements_have_quorum(key_op->placements, possible, key_op->call->write_quorum))
        register_write_failed(client, key_op, now);
}

static void register_check_quorum(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (key_op->phase == KEY_OP_QUERY)
        register_check_query(client, key_op, now);
    else
        register_check_write(client, key_op, now);
}

/* --- Read ------------------------------------------------------------------------------------- */

static bool register_writing_back(const struct key_op *key_op)
{
    for (struct replica_op *r = replica_ops_begin(key_op); r < replica_ops_end(key_op); r++)
        if (r->kind == REPLICA_OP_WRITE_BACK && r->stage != REPLICA_OP_IDLE)
            return true;
    return false;
}

static void register_read_decide(struct client *client, struct key_op *key_op,
                                 struct reader_view *view, struct kho_now now)
{
    const struct kv_call *call = key_op->call;
    uint32_t need = (uint32_t)call->replicas - call->read_quorum + 1;
    if (KHO_MUTATION(no_write_back) || KHO_MUTATION(read_quorum_one))
        need = 1;
    if (version_is_zero(view->highest)) {
        key_op->version = view->highest;
        key_op_end_read(client, key_op, KHO_ENOTFOUND);
        return;
    }
    /* The record that the read holds can be newer than every reported version. This happens if the
     * replica that supplied it has since been found damaged. No vote supports that record, so
     * discard it. */
    if (key_op->have_record && version_compare(key_op->version, view->highest) > 0)
        key_op->have_record = false;
    bool agreed = placements_have_quorum(key_op->placements, view->holders, need);
    if (!agreed && client_is_restricted(client) && !reader_want_attestation(client, key_op, now))
        return;
    bool have = key_op->have_record && (version_compare(key_op->version, view->highest) == 0 ||
                                        KHO_MUTATION(older_record_returned));
    if (view->tombstone && !have && (agreed || !key_op->attested)) {
        reader_set_tombstone(client, key_op, view->highest);
        have = true;
        *view = reader_summarise(key_op, NULL);
    }
    /* A stat that must write the record back needs its value too. */
    if (!agreed && !view->tombstone && reader_want_value(client, key_op, now))
        have = false;
    if (have &&
        (agreed || (KHO_MUTATION(write_back_not_awaited) && register_writing_back(key_op)))) {
        key_op_end_read(client, key_op, key_op->tombstone ? KHO_ENOTFOUND : 0);
        return;
    }
    /* Probe all replicas, unless the quorum agrees and a healthy source is already sending the
     * record. */
    if (!agreed || !reader_read_outstanding(client, key_op, true, now))
        reader_probe_all(client, key_op, now);
    if (have)
        reader_write_back(client, key_op, view, need, now);
    else
        reader_fetch(client, key_op, view, now);
}

/* --- The mode --------------------------------------------------------------------------------- */

static int register_bind(struct client *client, struct kv_call *call,
                         const struct map_collection *collection)
{
    (void)client, (void)collection;
    return call->needs_cas ? KHO_EMODE : 0;
}

/* A read needs Q votes, and R - Q + 1 holders so that every later quorum includes one of them. */
static uint8_t register_agreement(const struct kv_call *call)
{
    return (uint8_t)kho_max(call->read_quorum, (uint32_t)call->replicas - call->read_quorum + 1);
}

static void register_start(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (!kv_call_is_write(key_op->call))
        reader_start(client, key_op, now);
    else if (key_op->ballot_epoch != 0) /* the token is from a cas collection of the same name */
        key_op_abort(client, key_op, KHO_ETOKEN, now);
    else
        register_write_start(client, key_op, now);
}

static void register_withdraw(struct key_op *key_op)
{
    key_op->sent_before |= key_op_attempt_may_be_stored(key_op);
}

const struct kv_mode register_mode = {
    .bind = register_bind,
    .agreement = register_agreement,
    .start = register_start,
    .withdraw = register_withdraw,
    .retained_kind = REPLICA_OP_WRITE,
    .check_quorum = register_check_quorum,
    .query_response = register_query_response,
    .write_response = register_write_response,
    .read_decide = register_read_decide,
};
