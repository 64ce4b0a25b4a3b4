/* reconcile.c: determines the newest version of each key, and which replicas need it.
 *
 * The entries are processed in windows of up to FETCH_MAX keys. A key is finished once it has its
 * final result. Each window goes through these phases:
 *   PROBE  Every replica reports the version, purge watermark and purge generation of each key.
 *          The purge generation must be known before the record is read (R7), so this phase
 *          comes first even if a listing has supplied the versions.
 *   READ   The newest records are read by fingerprint, up to the memory limit. If a replica
 *          cannot supply the value, the next one is tried.
 *   SETTLE Keys whose newest version is not chosen get a chosen one
 *          (reconcile_settle.c). A listing also settles a version that a new placement lacks.
 *   WRITE  A repair sends each record as a COPY to every replica that lacks it. READ then
 *          continues.
 *
 * If the purge generation of a key changes in the meantime (KHO_EPURGED), the key is probed and
 * read again. If the owner queried the purge generations first and then listed complete records,
 * PROBE and READ are normally skipped for the chosen versions. Tombstones are still probed, because
 * the watermarks decide whether they are copied.
 *
 * For a listing (`by_quorum` is set), a key is finished when two conditions hold. Q replicas
 * that are not suspect, or else all replicas, have reported its version (R3). And Q replicas
 * durably have the highest version. A get follows the same rule, so reads stay monotonic.
 *
 * For a repair, every responding replica gets the newest version. A tombstone is not copied to a
 * replica that lacks the key and whose watermark is at or above the tombstone (R7). On such a
 * replica, the absence of the key already means that it is deleted.
 *
 * A replica whose request fails is excluded from then on (`failed`). A newer map ends the
 * reconciliation with KHO_EEPOCHOLD, because responses from an older epoch do not count (R5). */
#include "client/lib/reconcile/reconcile_copy.h"
#include "client/lib/reconcile/reconcile_internal.h"
#include "client/lib/reconcile/reconcile_settle.h"

/* For each phase, a bit mask of the phases that may follow it. */
static const uint8_t reconcile_transitions[] = {
    /* The phase stays IDLE if a batch of keys needs no work. */
    [RECONCILE_IDLE] = 1u << RECONCILE_PROBE | 1u << RECONCILE_READ | 1u << RECONCILE_IDLE,
    [RECONCILE_PROBE] = 1u << RECONCILE_READ | 1u << RECONCILE_IDLE | 1u << RECONCILE_PROBE,
    [RECONCILE_READ] = 1u << RECONCILE_SETTLE | 1u << RECONCILE_WRITE | 1u << RECONCILE_IDLE,
    [RECONCILE_SETTLE] = 1u << RECONCILE_WRITE | 1u << RECONCILE_IDLE,
    [RECONCILE_WRITE] = 1u << RECONCILE_READ | 1u << RECONCILE_IDLE | 1u << RECONCILE_PROBE,
};

void reconcile_set_phase(struct reconcile *reconcile, enum reconcile_phase to)
{
    KHO_ASSERT((reconcile_transitions[reconcile->phase] & (1u << to)) != 0);
    reconcile->phase = to;
}

static void reconcile_cancel_request(struct client *client, struct reconcile_replica *replica)
{
    if (replica->requested)
        request_drop(client, &replica->request);
    replica->requested = false;
    client_release(client, replica->body);
    replica->body = NULL;
}

void reconcile_release_record(struct client *client, struct reconcile *reconcile,
                              struct reconcile_slot *slot)
{
    reconcile->buffered_bytes -= slot->len;
    client_release(client, slot->owned_bytes);
    client_release(client, slot->key);
    slot->bytes = slot->owned_bytes = slot->key = NULL;
    slot->len = 0;
}

void reconcile_stop(struct client *client, struct reconcile *reconcile)
{
    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        reconcile_cancel_request(client, &reconcile->per_replica[k]);
        fetch_stop(client, &reconcile->per_replica[k].fetch);
    }
    reconcile_cas_stop(client, reconcile);
    if (reconcile->slots != NULL)
        for (uint32_t i = 0; i < reconcile->window_size; i++)
            reconcile_release_record(client, reconcile, &reconcile->slots[i]);
    client_release(client, reconcile->slots);
    reconcile->slots = NULL;
    reconcile->phase = RECONCILE_IDLE;
    reconcile->paused = false;
}

void reconcile_renew_deadline(struct reconcile *reconcile, struct kho_now now)
{
    if (reconcile->timeout_ns != 0)
        reconcile->deadline_ns = now.mono_ns + reconcile->timeout_ns;
}

void reconcile_end(struct client *client, struct reconcile *reconcile, int status,
                   struct kho_now now)
{
    reconcile_stop(client, reconcile);
    reconcile->end(client, reconcile, status, now);
}

bool reconcile_replica_failed(struct client *client, struct reconcile *reconcile, uint32_t k,
                              int status, struct kho_now now)
{
    if (status == KHO_EEPOCHOLD || status == -ENOMEM) {
        reconcile_end(client, reconcile, status, now);
        return true;
    }
    KHO_ASSERT(k < reconcile->replicas);
    reconcile->failed |= replica_bit(k);
    reconcile->per_replica[k].status = status;
    return false;
}

/* --- Deciding what each key needs ------------------------------------------------------------- */

void reconcile_finish(struct client *client, struct reconcile *reconcile,
                      struct reconcile_slot *slot, int status)
{
    struct reconcile_entry *entry = reconcile_entry_of(reconcile, slot);
    reconcile_release_record(client, reconcile, slot);
    slot->finished = true;
    slot->sources = slot->targets = 0;
    entry->status = status;
}

/* Returns the status of a key whose value no responding replica can supply. The value counts as
 * lost (KHO_EDAMAGED) only if all replicas have responded, since an absent one may have it. */
static int reconcile_no_source_status(const struct reconcile *reconcile,
                                      const struct reconcile_slot *slot)
{
    return (reconcile_all(reconcile) & (replica_mask_t)~slot->probed) != 0 || reconcile->failed != 0
               ? KHO_EUNAVAILABLE
               : KHO_EDAMAGED;
}

/* Returns 0 if a quorum that is not suspect, or all R replicas, have reported the key's
 * version or its absence (R3). Otherwise returns KHO_EUNKNOWN or KHO_EUNAVAILABLE. */
static int reconcile_check_votes(const struct reconcile *reconcile,
                                 const struct reconcile_slot *slot)
{
    replica_mask_t votes = 0, reported = 0;
    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        if ((slot->probed & replica_bit(k)) == 0 || slot->reported[k].state == WIRE_UNKNOWN)
            continue;
        reported |= replica_bit(k);
        if (!reconcile->per_replica[k].suspect)
            votes |= replica_bit(k);
    }

    if (placements_voted(reconcile->placements, votes, reported))
        return 0;
    return slot->probed == reconcile_all(reconcile) ? KHO_EUNKNOWN : KHO_EUNAVAILABLE;
}

/* Determines which replicas have the newest version, which can supply its value, and which need a
 * copy. */
static void reconcile_classify(const struct reconcile *reconcile, struct reconcile_slot *slot)
{
    struct reconcile_entry *entry = reconcile_entry_of(reconcile, slot);
    entry->have = slot->sources = slot->targets = 0;
    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        const struct wire_probe_response *reported = &slot->reported[k];
        if ((slot->probed & replica_bit(k)) == 0 ||
            (reconcile_active(reconcile) & replica_bit(k)) == 0)
            continue;
        bool same = reported->state != WIRE_ABSENT && reported->state != WIRE_UNKNOWN &&
                    version_compare(reported->version, entry->version) == 0;
        if (same && reported->state != WIRE_VALUE_UNKNOWN) {
            entry->have |= replica_bit(k);
            slot->sources |= replica_bit(k);
        } else if (same && reconcile->by_quorum) {
            /* The replica has the version but has lost the value. It still counts towards a
             * listing's quorum for that version (R2). A later repair restores the value. */
            entry->have |= replica_bit(k);
        } else {
            slot->targets |= replica_bit(k);
        }
    }
}

void reconcile_skip_purged(const struct reconcile *reconcile, struct reconcile_slot *slot)
{
    struct reconcile_entry *entry = reconcile_entry_of(reconcile, slot);
    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        const struct wire_probe_response *reported = &slot->reported[k];
        if ((slot->targets & replica_bit(k)) != 0 && reported->state == WIRE_ABSENT &&
            entry->version.counter <= reported->watermark) {
            slot->targets &= (replica_mask_t)~replica_bit(k);
            entry->have |= replica_bit(k);
        }
    }
}

/* A damaged replica reports "unknown" when it is asked about one key, but still lists the versions
 * that it has. It may hold the only copy, so a repair uses the listed version instead. */
static void reconcile_use_listed(const struct reconcile *reconcile, struct reconcile_slot *slot)
{
    for (uint32_t k = 0; !reconcile->by_quorum && k < reconcile->replicas; k++)
        if ((slot->probed & slot->listed & replica_bit(k)) != 0 &&
            slot->reported[k].state == WIRE_UNKNOWN) {
            slot->reported[k].version = slot->listed_version;
            slot->reported[k].state = slot->listed_state;
        }
}

/* Decides from the probe responses whether the key is finished, or must be read or copied. */
static void reconcile_decide(struct client *client, struct reconcile *reconcile,
                             struct reconcile_slot *slot)
{
    struct reconcile_entry *entry = reconcile_entry_of(reconcile, slot);

    /* Count the votes first. A listed version that replaces "unknown" must not count as one
     * (R2). */
    int votes_status = reconcile_check_votes(reconcile, slot);
    reconcile_use_listed(reconcile, slot);

    /* Find the newest version. Among equal ones, prefer the state of a replica that still has the
     * value. */
    slot->must_settle = false;
    entry->version = (struct version){0};
    entry->state = WIRE_ABSENT;
    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        const struct wire_probe_response *reported = &slot->reported[k];
        if (!reconcile_reported_version(slot, k))
            continue;
        int order = version_compare(reported->version, entry->version);
        bool later = KHO_MUTATION(repair_takes_first) && !version_is_zero(entry->version);
        if ((order > 0 && !later) || (order == 0 && entry->state == WIRE_VALUE_UNKNOWN)) {
            entry->version = reported->version;
            entry->state = reported->state;
        }
    }

    if (reconcile->by_quorum && votes_status != 0) {
        reconcile_finish(client, reconcile, slot, votes_status);
        return;
    }

    /* Only a chosen version may be delivered or copied (R8.8), unless a loss is accepted. Any other
     * takes the path in reconcile_settle.c. */
    if (!reconcile->loss_accepted && !KHO_MUTATION(repair_copies_unchosen) &&
        reconcile_cas_decide(client, reconcile, slot, votes_status))
        return;
    if (version_is_zero(entry->version)) {
        reconcile_finish(client, reconcile, slot, 0);
        return;
    }

    reconcile_classify(reconcile, slot);
    bool deleted = entry->state == WIRE_TOMBSTONE;
    if (deleted)
        reconcile_skip_purged(reconcile, slot);

    /* If enough replicas have the version, a repair is done with the key. A listing must still read
     * it, unless it is deleted. */
    bool enough = reconcile->by_quorum
                      ? placements_have_quorum(reconcile->placements, entry->have)
                      : slot->targets == 0 || (deleted && KHO_MUTATION(repair_skips_deletes));
    if (enough && (deleted || !reconcile->by_quorum))
        reconcile_finish(client, reconcile, slot, 0);
    else if (enough)
        slot->targets = 0; /* the record must be read, but not copied */

    /* Only a repair copies (R8.8), so a listing settles a key that still has targets. */
    reconcile_avoid_copy(reconcile, slot);
}

/* --- Probe ------------------------------------------------------------------------------------ */

static void reconcile_probe_done(struct client *client, struct reconcile *reconcile,
                                 struct kho_now now)
{
    for (uint32_t k = 0; k < reconcile->replicas; k++)
        reconcile_cancel_request(client, &reconcile->per_replica[k]);
    for (uint32_t i = 0; i < reconcile->window_size; i++) {
        struct reconcile_slot *slot = &reconcile->slots[i];
        if (!slot->finished && slot->needs_probe) {
            slot->needs_probe = false;
            reconcile_decide(client, reconcile, slot);
        }
    }
    reconcile_next(client, reconcile, now);
}

/* Returns true if a replica that responded to the probe has the value of the newest reported
 * version, or if no replica reported a version. */
static bool reconcile_has_source(const struct reconcile *reconcile,
                                 const struct reconcile_slot *slot)
{
    struct version newest = {0};
    bool has_source = true;
    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        const struct wire_probe_response *reported = &slot->reported[k];
        if (!reconcile_reported_version(slot, k))
            continue;
        int order = version_compare(reported->version, newest);
        if (order > 0)
            has_source = false;
        newest = version_max(newest, reported->version);
        has_source |= order >= 0 && reported->state != WIRE_VALUE_UNKNOWN;
    }
    return has_source;
}

/* Returns true if a quorum may need the vote of an unconfirmed replica, and a probe is in flight
 * that is worth waiting for (R16.8). */
static bool reconcile_awaits_peer(const struct reconcile *reconcile, struct kho_now now)
{
    bool unconfirmed = false, awaited = false;
    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        const struct reconcile_replica *replica = &reconcile->per_replica[k];
        if (!replica->requested)
            unconfirmed |= replica->unconfirmed;
        else if (replica->request.session != NULL)
            awaited |= session_may_know_more(replica->request.session, replica->probed_ns,
                                             reconcile->call_timeout_ns, now);
    }
    return unconfirmed && awaited && !KHO_MUTATION(probe_trusts_unconfirmed);
}

/* Ends the probe phase if all replicas have responded or failed. A listing ends it as soon as
 * enough have responded. */
static void reconcile_end_probe_if_done(struct client *client, struct reconcile *reconcile,
                                        struct kho_now now)
{
    bool waiting = false, enough = reconcile->by_quorum && !reconcile->await_all_probes;
    for (uint32_t k = 0; k < reconcile->replicas; k++)
        waiting |= reconcile->per_replica[k].requested;

    /* Votes alone are not enough, because a replica that has yet to respond may be the only one
     * with the newest value. */
    for (uint32_t i = 0; i < reconcile->window_size && enough; i++)
        enough = reconcile->slots[i].finished || !reconcile->slots[i].needs_probe ||
                 (reconcile_check_votes(reconcile, &reconcile->slots[i]) == 0 &&
                  reconcile_has_source(reconcile, &reconcile->slots[i]));

    if (!waiting || (enough && !reconcile_awaits_peer(reconcile, now)))
        reconcile_probe_done(client, reconcile, now);
}

void reconcile_poll(struct client *client, struct reconcile *reconcile, struct kho_now now)
{
    bool unconfirmed = false;
    for (uint32_t k = 0; k < reconcile->replicas; k++)
        unconfirmed |= reconcile->per_replica[k].unconfirmed;
    if (unconfirmed && reconcile->phase == RECONCILE_PROBE)
        reconcile_end_probe_if_done(client, reconcile, now);
}

static void reconcile_probe_frame(struct client *client, struct request *request,
                                  const struct wire_header *header, const uint8_t *body, size_t len,
                                  struct kho_now now)
{
    struct reconcile_replica *replica = request->owner;
    struct reconcile *reconcile = replica->reconcile;
    uint32_t k = (uint32_t)(replica - reconcile->per_replica);
    (void)client;
    (void)now;
    replica->suspect |= (header->flags & KHO_FRAME_SUSPECT) != 0;
    replica->unconfirmed |= (header->flags & KHO_FRAME_UNCONFIRMED) != 0;

    /* The entries arrive in the order of the probed slots, in one or more frames. */
    for (uint32_t i = 0; i < header->count && len >= WIRE_PROBE_RESPONSE; i++) {
        while (replica->next < reconcile->window_size &&
               (reconcile->slots[replica->next].finished ||
                !reconcile->slots[replica->next].needs_probe))
            replica->next++;
        if (replica->next == reconcile->window_size)
            return;

        struct reconcile_slot *slot = &reconcile->slots[replica->next++];
        wire_probe_response_decode(body, &slot->reported[k]);
        if (slot->reported[k].state > WIRE_UNKNOWN ||
            slot->reported[k].version.counter > KHO_COUNTER_MAX)
            slot->reported[k].state = WIRE_UNKNOWN; /* an invalid entry does not count as a vote */
        slot->probed |= replica_bit(k);

        replica->count++;
        body += WIRE_PROBE_RESPONSE;
        len -= WIRE_PROBE_RESPONSE;
    }
}

static void reconcile_probe_ended(struct client *client, struct request *request, int status,
                                  struct kho_now now)
{
    struct reconcile_replica *replica = request->owner;
    struct reconcile *reconcile = replica->reconcile;
    uint32_t k = (uint32_t)(replica - reconcile->per_replica);
    replica->requested = false;
    if (status == 0 && replica->count != request->count)
        status = KHO_EMALFORMED;

    if (status != 0 && reconcile_replica_failed(client, reconcile, k, status, now))
        return;

    /* The entries of a failed response do not count, even if some have arrived. */
    if (status != 0)
        for (uint32_t i = 0; i < reconcile->window_size; i++)
            if (reconcile->slots[i].needs_probe)
                reconcile->slots[i].probed &= (replica_mask_t)~replica_bit(k);

    reconcile_end_probe_if_done(client, reconcile, now);
}

static int reconcile_probe_send(struct client *client, struct reconcile *reconcile, uint32_t k,
                                uint32_t count, struct kho_now now)
{
    struct reconcile_replica *replica = &reconcile->per_replica[k];
    replica->body = client_allocate(client, (size_t)count * WIRE_PROBE_REQUEST);
    if (replica->body == NULL)
        return -ENOMEM;

    /* A fingerprint has only the top byte of the hash's low half, so the shift puts it back. */
    uint8_t *to = replica->body;
    for (uint32_t i = 0; i < reconcile->window_size; i++) {
        if (!reconcile->slots[i].needs_probe || reconcile->slots[i].finished)
            continue;
        struct position position = reconcile->entries[reconcile->first + i].position;
        struct wire_probe_request query = {
            .collection = reconcile->collection,
            .partition = position.partition,
            .hash = {.low = (uint64_t)position.fingerprint.low << 56,
                     .high = position.fingerprint.high},
        };
        wire_probe_request_encode(&query, to);
        to += WIRE_PROBE_REQUEST;
    }

    replica->next = replica->count = 0;
    replica->probed_ns = now.mono_ns;
    replica->suspect = replica->unconfirmed = false;
    replica->request = (struct request){
        .type = WIRE_PROBE,
        .label = reconcile->label,
        .count = (uint16_t)count,
        .body = replica->body,
        .body_len = count * WIRE_PROBE_REQUEST,
        .deadline_ns = reconcile->deadline_ns,
        .stall_ns = reconcile->stall_ns,
        .frame = reconcile_probe_frame,
        .end = reconcile_probe_ended,
        .owner = replica,
    };

    /* All keys are on one shard of this node, so the first key selects it. */
    uint32_t shard = routing_shard(client, reconcile->nodes[k],
                                   reconcile->entries[reconcile->first].position.partition);
    int rc = request_send(client, &replica->request, reconcile->nodes[k], shard, now);
    replica->requested = rc == 0;
    return rc;
}

/* Probes the slots that have `needs_probe` set. Returns 0, or -ENOMEM, after which the caller must
 * end the reconciliation. */
static int reconcile_probe(struct client *client, struct reconcile *reconcile, struct kho_now now)
{
    uint32_t count = 0;
    reconcile_set_phase(reconcile, RECONCILE_PROBE);
    reconcile_renew_deadline(reconcile, now);

    for (uint32_t i = 0; i < reconcile->window_size; i++) {
        struct reconcile_slot *slot = &reconcile->slots[i];
        if (!slot->finished && slot->needs_probe) {
            slot->probed = 0;
            slot->refusal = 0;
            slot->probe_count++;
            count++;
        }
    }
    KHO_ASSERT(count > 0);

    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        if ((reconcile_active(reconcile) & replica_bit(k)) == 0)
            continue;
        int rc = reconcile_probe_send(client, reconcile, k, count, now);
        if (rc != 0)
            return rc;
    }
    return 0;
}

/* --- Windows ---------------------------------------------------------------------------------- */

/* Handles a key whose value could not be read from any replica known to have it. If some replica
 * has not responded to the probe, it may have the value, so the key is probed again, up to
 * RECONCILE_PROBES_MAX times in all. Otherwise the key fails. */
static void reconcile_sources_exhausted(struct client *client, struct reconcile *reconcile,
                                        struct reconcile_slot *slot)
{
    if ((reconcile_active(reconcile) & (replica_mask_t)~slot->probed) != 0 &&
        slot->probe_count < RECONCILE_PROBES_MAX) {
        reconcile->await_all_probes = true;
        slot->needs_probe = true;
        return;
    }
    reconcile_finish(client, reconcile, slot, reconcile_no_source_status(reconcile, slot));
}

/* Gives an error to the keys that cannot make progress. Returns true if the current batch still has
 * unfinished keys, and sets *ret_probe if their versions must be queried. */
static bool reconcile_finish_stuck_keys(struct client *client, struct reconcile *reconcile,
                                        bool *ret_probe)
{
    bool unfinished = false;
    *ret_probe = false;
    for (uint32_t i = 0; i < reconcile->window_size; i++) {
        struct reconcile_slot *slot = &reconcile->slots[i];
        if (slot->finished)
            continue;
        if (reconcile_active(reconcile) == 0)
            reconcile_finish(client, reconcile, slot, KHO_EUNAVAILABLE);
        else if (!slot->needs_probe && (slot->sources & reconcile_active(reconcile)) == 0)
            reconcile_sources_exhausted(client, reconcile, slot);
        unfinished |= !slot->finished;
        *ret_probe |= !slot->finished && slot->needs_probe;
    }
    return unfinished;
}

/* Fills in the replicas' versions of a key from the caller's earlier listing, so that no PROBE is
 * needed. If that listing included a valid record, no READ is needed either. Returns false if a
 * PROBE is still needed, for example for a tombstone, or if a replica's purge generation is
 * unknown. */
static bool reconcile_from_listing(struct client *client, struct reconcile *reconcile,
                                   struct reconcile_slot *slot)
{
    struct reconcile_entry *entry = reconcile_entry_of(reconcile, slot);
    const struct reconcile_watermarks *watermarks = reconcile->watermarks;
    struct record record = {0};

    /* Only a chosen version may be copied (R8.8), and each replica that lacks it must have reported
     * its purge generation before the listing (R7). */
    if (watermarks == NULL || entry->state != WIRE_PRESENT || entry->have == 0 ||
        !reconcile_is_chosen(reconcile, entry->have) ||
        (reconcile_active(reconcile) & (replica_mask_t) ~(entry->have | watermarks->reported)) != 0)
        return false;

    /* A replica with an older version needs the same copy as one without the key, so both are
     * entered as absent. */
    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        bool has = (entry->have & replica_bit(k)) != 0;
        slot->reported[k] = (struct wire_probe_response){
            .version = has ? entry->version : (struct version){0},
            .state = has ? WIRE_PRESENT : WIRE_ABSENT,
            .watermark = watermarks->per_replica[k].watermark,
            .purge_generation = watermarks->per_replica[k].purge_generation,
        };
    }
    slot->probed = reconcile_active(reconcile);
    reconcile_decide(client, reconcile, slot);

    /* A listed record that fails a check is not an error. The READ phase then fetches it. */
    if (!slot->finished && entry->record != NULL &&
        record_decode(entry->record, entry->record_len, &record) == (int)entry->record_len &&
        version_compare(record.version, entry->version) == 0 && !record_is_tombstone(&record) &&
        fetch_check(client, reconcile->collection, entry->position.partition,
                    entry->position.fingerprint, &record) == 0) {
        slot->bytes = entry->record;
        slot->len = entry->record_len;
        reconcile->buffered_bytes += slot->len;
    }
    return true;
}

/* Begins the next window, which has as many keys as fit in one fetch. Returns 0 or -ENOMEM. */
static int reconcile_start_window(struct client *client, struct reconcile *reconcile,
                                  struct kho_now now)
{
    bool probe = false;
    reconcile->window_size = (uint32_t)kho_min(reconcile->count - reconcile->first, FETCH_MAX);
    KHO_ASSERT(reconcile->window_size > 0);
    reconcile->slots =
        client_allocate_zeroed(client, (size_t)reconcile->window_size * sizeof *reconcile->slots);
    if (reconcile->slots == NULL)
        return -ENOMEM;

    /* Deciding a key overwrites its entry, so the slot keeps what the listing has said. */
    for (uint32_t i = 0; i < reconcile->window_size; i++) {
        const struct reconcile_entry *entry = &reconcile->entries[reconcile->first + i];
        reconcile->slots[i].listed = entry->have;
        reconcile->slots[i].listed_version = entry->version;
        reconcile->slots[i].listed_state = entry->state;
        reconcile->slots[i].needs_probe =
            !reconcile_from_listing(client, reconcile, &reconcile->slots[i]);
        probe |= reconcile->slots[i].needs_probe;
    }

    if (probe)
        return reconcile_probe(client, reconcile, now);
    reconcile_next(client, reconcile, now);
    return 0;
}

void reconcile_next(struct client *client, struct reconcile *reconcile, struct kho_now now)
{
    bool probe;
    int rc = 0;

    /* A window repeats its probes and reads until all its keys are finished. Only then does the
     * next one begin. */
    if (reconcile_finish_stuck_keys(client, reconcile, &probe)) {
        if (!probe) {
            reconcile_read(client, reconcile, now);
            return;
        }
        rc = reconcile_probe(client, reconcile, now);
    } else {
        client_release(client, reconcile->slots);
        reconcile->slots = NULL;
        reconcile->first += reconcile->window_size;
        reconcile->window_size = 0;
        reconcile_set_phase(reconcile, RECONCILE_IDLE);

        /* If all replicas have failed, the remaining keys fail, but the reconciliation does not. */
        if (reconcile->first == reconcile->count || reconcile_active(reconcile) == 0) {
            for (uint32_t i = reconcile->first; i < reconcile->count; i++)
                reconcile->entries[i].status = KHO_EUNAVAILABLE;
            reconcile_end(client, reconcile, 0, now);
            return;
        }

        rc = reconcile_start_window(client, reconcile, now);
    }

    if (rc != 0)
        reconcile_end(client, reconcile, rc, now);
}

int reconcile_start(struct client *client, struct reconcile *reconcile, struct kho_now now)
{
    KHO_ASSERT(reconcile->phase == RECONCILE_IDLE && reconcile->count > 0 &&
               reconcile->skip != reconcile_all(reconcile));
    reconcile->failed = 0;
    reconcile->settle_error = 0;
    reconcile->copied = reconcile->copied_bytes = 0;
    reconcile->first = reconcile->window_size = 0;

    /* Start with 16 keys per read. If the struct is reused, keep the number that was derived from
     * the earlier record sizes. */
    if (reconcile->keys_per_read == 0)
        reconcile->keys_per_read = 16;

    reconcile->buffered_bytes = 0;
    reconcile->await_all_probes = false;
    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        reconcile->per_replica[k].reconcile = reconcile;
        reconcile->per_replica[k].status = reconcile->per_replica[k].refusal = 0;
    }

    int rc = reconcile_start_window(client, reconcile, now);
    if (rc != 0)
        reconcile_stop(client, reconcile);
    return rc;
}
