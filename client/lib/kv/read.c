/* read.c: the read of one record.
 *
 * A read sends READ to one replica, the source, and PROBE to enough others for a quorum. If they
 * agree, it ends after one round trip. The remaining replicas are probed if the votes differ, or if
 * one is missing or late.
 *
 * While the partition is being rebalanced, the votes need their quorum in both placements (R5,
 * quorum.h). Replicas of the previous placement are preferred as the source.
 *
 * With the votes of a quorum, chosen.c decides which version to return.
 *
 * If a replica cannot supply the value (it is corrupt, truncated or of another key), another source
 * is tried. If none is left, the read ends with KHO_EDAMAGED or KHO_ECOLLISION. A slow source is
 * hedged (hedge.c). If no quorum is reachable, the read ends with KHO_EUNAVAILABLE. The read
 * restarts after the loss of a replica whose response it depends on. */
#include "client/lib/kv/read.h"

#include "client/lib/kv/hedge.h"
#include "client/lib/kv/key_op.h"
#include "client/lib/kv/proof.h"
#include "client/lib/kv/proposer.h"
#include "client/lib/kv/replica_op.h"

static bool reader_replica_pending(const struct replica_op *replica_op)
{
    return replica_op->report == REPORT_NONE && !replica_op->session->unavailable;
}

struct reader_view reader_summarise(const struct key_op *key_op, const struct version *below)
{
    struct reader_view view = {0};
    REPLICA_FOREACH (r, key_op) {
        if (reader_replica_pending(r))
            view.pending |= replica_op_bit(r);
        if (r->report != REPORT_VERSION ||
            (below != NULL && version_compare(r->version, *below) >= 0))
            continue;
        view.highest = version_max(view.highest, r->version);
        view.responded |= replica_op_bit(r);
        if (!r->suspect)
            view.votes |= replica_op_bit(r);
    }
    REPLICA_FOREACH (r, key_op)
        if (reader_replica_has(r, view.highest))
            view.holders |= replica_op_bit(r);
    return view;
}

/* --- Choosing replicas ------------------------------------------------------------------------ */

#define READER_ROTATION_READS 64u /* consecutive reads that go to the same replica first */

bool reader_session_healthy(const struct client *client, const struct session *session,
                            struct kho_now now)
{
    return session->state == SESSION_UP && !session->incarnation_mismatch &&
           !session->unavailable && session->paused_until_ns == 0 &&
           (session->inflight_count == 0 ||
            now.mono_ns - session->waiting_since_ns < client->hedge_ns);
}

/* Returns the replica's rank as a source; the lowest is preferred. Replicas in the client's zone
 * come first, and client->read_rotation breaks ties. Up to READER_ROTATION_READS consecutive reads
 * of one step have the same first choice if they have the same replicas. Those reads then share
 * frames, and only one node has to decompress a block that holds neighbouring keys. */
static uint32_t reader_rank(const struct client *client, const struct replica_op *replica_op)
{
    const struct key_op *key_op = replica_op->key_op;
    uint32_t before = 0;
    REPLICA_FOREACH (r, key_op)
        before += r->session->endpoint->node < replica_op->session->endpoint->node;
    return (before + client->read_rotation) % key_op->replica_count +
           (replica_op->session->endpoint->other_zone ? 2 : 0) * key_op->replica_count;
}

void readers_rotate(struct client *client)
{
    if (client->rotation_reads_left < READER_ROTATION_READS)
        client->read_rotation++;
    client->rotation_reads_left = READER_ROTATION_READS;
}

/* Returns true if a READ may be sent to this replica. If `highest` is not NULL, the replica must
 * have reported that version. */
static bool reader_can_supply(const struct replica_op *replica_op, const struct version *highest)
{
    bool reading = replica_op->kind == REPLICA_OP_READ && replica_op->stage != REPLICA_OP_IDLE;
    if (reading || replica_op->value_error != 0 || replica_op->report == REPORT_UNKNOWN ||
        replica_op->session->unavailable)
        return false;
    if (highest != NULL && !reader_replica_has(replica_op, *highest))
        return false;
    return replica_op->report != REPORT_VERSION || replica_op->state == WIRE_PRESENT ||
           replica_op->state == WIRE_TOMBSTONE;
}

/* Returns true if the replica has not responded, and no request to it is outstanding. */
static bool reader_unqueried(const struct replica_op *replica_op)
{
    return replica_op->stage == REPLICA_OP_IDLE && replica_op->report == REPORT_NONE;
}

/* Chooses a replica to READ from, or returns NULL. The replica must not have a READ outstanding,
 * and must have version `highest` unless that is NULL. If `healthy` is set, its session must be
 * healthy. Replicas that are not slow are preferred. So are replicas that have not been queried
 * yet, because their response adds a vote. */
static struct replica_op *reader_choose_source(const struct client *client,
                                               const struct key_op *key_op,
                                               const struct version *highest, bool healthy,
                                               struct kho_now now)
{
    uint32_t replica_count = key_op->replica_count, best_rank = 0;
    struct replica_op *best = NULL;
    REPLICA_FOREACH (r, key_op) {
        if (!reader_can_supply(r, highest) ||
            (healthy && !reader_session_healthy(client, r->session, now)))
            continue;
        uint32_t rank = reader_rank(client, r);
        if (now.mono_ns < r->session->slow_until_ns)
            rank += 4 * replica_count;
        if (!reader_unqueried(r))
            rank += replica_count;
        /* A joining replica is the least likely to have the record. */
        if ((key_op->placements.previous & replica_op_bit(r)) == 0)
            rank += 8 * replica_count;
        if (best == NULL || rank < best_rank) {
            best = r;
            best_rank = rank;
        }
    }
    return best;
}

void reader_probe_all(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (key_op->queried_all || key_op->phase != KEY_OP_READ)
        return;
    key_op->queried_all = true;
    REPLICA_FOREACH (r, key_op)
        if (reader_unqueried(r))
            replica_op_submit(client, r, REPLICA_OP_PROBE, now);
}

/* Returns the replicas that have voted, or whose vote is expected from a healthy session. */
static replica_mask_t reader_votes_expected(const struct client *client,
                                            const struct key_op *key_op, struct kho_now now)
{
    replica_mask_t votes = 0;
    REPLICA_FOREACH (r, key_op)
        if (r->report == REPORT_VERSION
                ? !r->suspect
                : r->stage != REPLICA_OP_IDLE && reader_session_healthy(client, r->session, now))
            votes |= replica_op_bit(r);
    return votes;
}

/* Stores the most preferred replica that has not been queried yet, or NULL, in `ret_next`. Returns
 * false if the session of any replica is not healthy. */
static bool reader_next_to_probe(const struct client *client, const struct key_op *key_op,
                                 struct kho_now now, struct replica_op **ret_next)
{
    uint32_t best = UINT32_MAX;
    *ret_next = NULL;
    REPLICA_FOREACH (r, key_op) {
        if (!reader_session_healthy(client, r->session, now))
            return false;
        uint32_t rank = reader_rank(client, r);
        if (now.mono_ns < r->session->slow_until_ns)
            rank += 4 * key_op->replica_count;
        if (!reader_unqueried(r) || rank >= best)
            continue;
        best = rank;
        *ret_next = r;
    }
    return true;
}

/* Probes replicas in order of preference, until the votes of a quorum are expected. It probes all
 * replicas if hedging is disabled. It also does so if some replica is not healthy, so that the
 * client notices when that replica recovers. */
static void reader_probe_quorum(struct client *client, struct key_op *key_op, struct kho_now now)
{
    replica_mask_t votes = reader_votes_expected(client, key_op, now);
    while (!placements_have_quorum(key_op->placements, votes)) {
        struct replica_op *next;
        bool healthy =
            reader_next_to_probe(client, key_op, now, &next) && client->hedge_ns != CLIENT_NEVER;
        if (!healthy || next == NULL) {
            reader_probe_all(client, key_op, now);
            return;
        }
        replica_op_submit(client, next, REPLICA_OP_PROBE, now);
        votes |= replica_op_bit(next);
    }
}

bool reader_read_outstanding(const struct client *client, const struct key_op *key_op, bool healthy,
                             struct kho_now now)
{
    REPLICA_FOREACH (r, key_op)
        if (r->kind == REPLICA_OP_READ && r->stage != REPLICA_OP_IDLE && !r->session->unavailable &&
            (!healthy || reader_session_healthy(client, r->session, now)))
            return true;
    return false;
}

void reader_hedge(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (key_op->phase != KEY_OP_READ)
        return;
    /* A record older than the highest reported version is useless, so another source is needed. */
    struct reader_view view = reader_summarise(key_op, NULL);
    bool older = key_op->have_record && version_compare(key_op->version, view.highest) < 0;
    if (!key_op->have_record || older) {
        struct replica_op *replica_op =
            reader_choose_source(client, key_op, older ? &view.highest : NULL, true, now);
        if (replica_op != NULL)
            replica_op_submit(client, replica_op, REPLICA_OP_READ, now);
    }
    reader_probe_all(client, key_op, now);
}

void reader_source_lost(struct client *client, struct replica_op *replica_op, struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    if (cas_reads_parent(key_op)) {
        cas_parent_response(client, key_op, NULL, now);
        return;
    }
    if (replica_op->report != REPORT_VERSION)
        replica_op_submit(client, replica_op, REPLICA_OP_PROBE, now);
    if (!reader_read_outstanding(client, key_op, false, now))
        reader_hedge(client, key_op, now);
    reader_advance(client, key_op, now);
}

void reader_start(struct client *client, struct key_op *key_op, struct kho_now now)
{
    key_op_set_phase(client, key_op, KEY_OP_READ);
    key_op->want_value = key_op->want_value || key_op->call->verb == CLIENT_GET;
    key_op->have_record = false;
    key_op->attested = false;
    key_op->tombstone = false;
    key_op->version = (struct version){0};
    reader_ask(client, key_op, now);
}

void reader_ask(struct client *client, struct key_op *key_op, struct kho_now now)
{
    key_op->queried_all = false;
    key_op->refusal = 0;
    key_op_reset_replicas(client, key_op);
    struct replica_op *source = reader_choose_source(client, key_op, NULL, true, now);
    if (source == NULL)
        source = reader_choose_source(client, key_op, NULL, false, now);
    if (source != NULL)
        replica_op_submit(client, source, REPLICA_OP_READ, now);
    reader_probe_quorum(client, key_op, now);
    hedge_budget_add(client);
    client->rotation_reads_left -= client->rotation_reads_left > 0;
    if (client->rotation_reads_left == 0)
        readers_rotate(client);
    reader_advance(client, key_op, now);
}

/* --- Advancing a read ------------------------------------------------------------------------- */

void reader_set_tombstone(struct key_op *key_op, struct version version)
{
    key_op->have_record = true;
    key_op_set_record(key_op, &(struct record){.flags = KHO_RECORD_TOMBSTONE, .version = version});
    key_op->raw = NULL;
}

/* Drops the record, and repeats the outstanding READs to get the value or an attestation too. */
static void reader_read_again(struct client *client, struct key_op *key_op, struct kho_now now)
{
    key_op->want_value = true;
    key_op->have_record = false;
    REPLICA_FOREACH (r, key_op)
        if (r->kind == REPLICA_OP_READ && r->stage != REPLICA_OP_IDLE)
            replica_op_submit(client, r, REPLICA_OP_READ, now);
}

void reader_want_value(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (!key_op->want_value)
        reader_read_again(client, key_op, now);
}

bool reader_want_attestation(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (key_op->attested)
        return true;
    if (proof_begin(client, key_op) != 0) {
        key_op_abort(client, key_op, -ENOMEM, now);
        return false;
    }
    reader_read_again(client, key_op, now);
    return true;
}

/* Handles a read that cannot finish with its current responses. If one of them came from a replica
 * that is now unreachable, the read restarts, because the others may still form a quorum. Otherwise
 * the read ends with `status`. */
static void reader_restart_or_end(struct client *client, struct key_op *key_op, int status,
                                  struct kho_now now)
{
    REPLICA_FOREACH (r, key_op) {
        if (r->report == REPORT_VERSION && r->session->unavailable) {
            reader_start(client, key_op, now);
            return;
        }
    }
    key_op_fail(client, key_op, status, now);
}

/* Returns the reason why no replica can supply the record. */
static int reader_fetch_error(const struct key_op *key_op)
{
    REPLICA_FOREACH (r, key_op)
        if (r->value_error == KHO_ECOLLISION)
            return KHO_ECOLLISION;
    return KHO_EDAMAGED;
}

void reader_fetch(struct client *client, struct key_op *key_op, const struct reader_view *view,
                  struct kho_now now)
{
    if (reader_read_outstanding(client, key_op, true, now))
        return;
    struct replica_op *source = reader_choose_source(client, key_op, &view->highest, true, now);
    if (source == NULL && reader_read_outstanding(client, key_op, false, now))
        return;
    if (source == NULL)
        source = reader_choose_source(client, key_op, &view->highest, false, now);
    if (source != NULL)
        replica_op_submit(client, source, REPLICA_OP_READ, now);
    else if (view->pending == 0)
        reader_restart_or_end(client, key_op, reader_fetch_error(key_op), now);
}

/* Ends a read that can no longer get a quorum. The status is KHO_EUNAVAILABLE if any replica is
 * unavailable. Otherwise the replicas responded but could not vote, and it is KHO_EDAMAGED. */
static void reader_no_majority(struct client *client, struct key_op *key_op, struct kho_now now)
{
    int status = KHO_EDAMAGED;
    REPLICA_FOREACH (r, key_op)
        if (r->session->unavailable)
            status = KHO_EUNAVAILABLE;
    key_op_fail(client, key_op, status, now);
}

void reader_advance(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (key_op->phase != KEY_OP_READ)
        return;
    struct reader_view view = reader_summarise(key_op, NULL);
    if (!placements_voted(key_op->placements, view.votes, view.responded) &&
        !(KHO_MUTATION(read_quorum_one) && view.votes != 0)) {
        if (!key_op->queried_all &&
            !placements_have_quorum(key_op->placements, reader_votes_expected(client, key_op, now)))
            reader_probe_all(client, key_op, now);
        if (!placements_voted(key_op->placements, view.votes | view.pending,
                              view.responded | view.pending))
            reader_no_majority(client, key_op, now);
        return;
    }
    chosen_decide(client, key_op, &view, now);
}

/* --- Responses -------------------------------------------------------------------------------- */

void reader_probe_response(struct client *client, struct replica_op *replica_op,
                           const struct wire_probe_response *response, bool suspect,
                           struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    bool unknown = response->state == WIRE_UNKNOWN && !KHO_MUTATION(unknown_votes);
    replica_op->report = unknown ? REPORT_UNKNOWN : REPORT_VERSION;
    replica_op->suspect = suspect;
    replica_op->state = response->state;
    replica_op->version = response->state == WIRE_ABSENT ? (struct version){0} : response->version;
    if (response->state == WIRE_VALUE_UNKNOWN && replica_op->value_error == 0)
        replica_op->value_error = KHO_EDAMAGED;
    reader_advance(client, key_op, now);
}

bool reader_needs_version(const struct key_op *key_op, struct version version)
{
    return !key_op->have_record || version_compare(version, key_op->version) > 0;
}

static void reader_accept_record(struct key_op *key_op, const struct reader_record *read)
{
    const struct record *record = &read->record;
    bool tombstone = record_is_tombstone(record);
    bool usable = tombstone || !key_op->want_value || record->value != NULL;
    if (!usable || !reader_needs_version(key_op, record->version))
        return;
    key_op->have_record = true;
    key_op_set_record(key_op, record);
    key_op->raw = read->raw;
    if (read->attestation != NULL)
        proof_set_record(key_op, read->attestation);
}

void reader_read_response(struct client *client, struct replica_op *replica_op, int status,
                          bool suspect, const struct wire_read_response *response,
                          const struct reader_record *read, struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    if (cas_reads_parent(key_op)) {
        cas_parent_response(client, key_op, read != NULL ? &read->record : NULL, now);
        return;
    }
    if (key_op->phase != KEY_OP_READ)
        return;
    if (status == -ENOMEM || (status == KHO_EVALUESIZE && key_op->value_len_max != 0)) {
        key_op_abort(client, key_op, status, now);
        return;
    }
    if (status != 0) {
        /* This replica cannot supply the record. If it has not voted, a PROBE requests its vote. */
        replica_op_note_error(replica_op, status);
        replica_op->value_error = status == KHO_ECOLLISION ? KHO_ECOLLISION : KHO_EDAMAGED;
        /* After KHO_EUNKNOWN, the replica may have lost the version that it reported earlier, so it
         * has to vote again. */
        if (status == KHO_EUNKNOWN)
            replica_op->report = REPORT_NONE;
        if (replica_op->report != REPORT_VERSION)
            replica_op_submit(client, replica_op, REPLICA_OP_PROBE, now);
        if (!reader_read_outstanding(client, key_op, false, now))
            reader_hedge(client, key_op, now);
    } else {
        replica_op->report = REPORT_VERSION;
        replica_op->suspect = suspect;
        replica_op->state = response->state;
        replica_op->version = read != NULL ? read->record.version : (struct version){0};
        if (read != NULL)
            reader_accept_record(key_op, read);
    }
    reader_advance(client, key_op, now);
}
