/* reconcile_copy.c: implements the READ and WRITE phases of a reconciliation.
 *
 * A source of a key is a replica that has its newest version and value. READ requests each key from
 * its first untried source. The number of keys per request adapts to the sizes of earlier records.
 * If a source cannot supply a record, the next source is tried later. A record that needs no copy
 * is delivered to the owner and finished at once. A record that some replica lacks is buffered
 * until it has been copied.
 *
 * A read stops early if its record takes the buffered records over their limit. WRITE begins once
 * all reads have ended, and any keys have been settled. Each replica gets its records in order, one
 * frame at a time, and a large value gets its own request. reconcile.c then checks what remains. */
#include "client/lib/reconcile/reconcile_copy.h"

#include "client/lib/reconcile/reconcile_internal.h"
#include "client/lib/reconcile/reconcile_settle.h"

/* --- Read ------------------------------------------------------------------------------------- */

static uint64_t reconcile_bytes_max(const struct reconcile *reconcile)
{
    return reconcile->should_pause != NULL ? RECONCILE_THROTTLED_BYTES : RECONCILE_BYTES_MAX;
}

/* Handles a read from replica `k` that returned a newer version than any probe reported. That
 * version becomes the one to copy, and only replica `k` is known to have it. */
static void reconcile_adopt_newer(const struct reconcile *reconcile, struct reconcile_slot *slot,
                                  uint32_t k, const struct record *record)
{
    struct reconcile_entry *entry = reconcile_entry_of(reconcile, slot);
    entry->version = record->version;
    entry->have = slot->sources = replica_bit(k);
    slot->must_settle |= !reconcile_is_chosen(reconcile, entry->have);
    slot->targets = reconcile_active(reconcile) & slot->probed & (replica_mask_t)~replica_bit(k);
    if (record_is_tombstone(record))
        reconcile_skip_purged(reconcile, slot);
    if (reconcile->by_quorum && placements_have_quorum(reconcile->placements, entry->have))
        slot->targets = 0;
    reconcile_avoid_copy(reconcile, slot);
}

/* Buffers a record until it has been copied. Returns false if memory runs out. */
static bool reconcile_buffer_record(struct client *client, struct reconcile *reconcile,
                                    struct reconcile_slot *slot, const struct record *record)
{
    size_t size = record_size(record);
    KHO_ASSERT(record->value != NULL || record->stored_len == 0);
    uint8_t *bytes = client_allocate(client, size);
    if (bytes == NULL)
        return false;
    struct record copy = *record;
    copy.version.counter += KHO_MUTATION(repair_raises_version);
    record_encode(&copy, bytes);
    slot->bytes = slot->owned_bytes = bytes;
    slot->len = (uint32_t)size;
    reconcile->buffered_bytes += size;
    return true;
}

static void reconcile_end_read_if_done(struct client *client, struct reconcile *reconcile,
                                       struct kho_now now)
{
    for (uint32_t k = 0; k < reconcile->replicas; k++)
        if (reconcile->per_replica[k].fetch.active)
            return;
    if (!reconcile_cas_settle(client, reconcile, now))
        reconcile_write(client, reconcile, now);
}

bool reconcile_use_record(struct client *client, struct reconcile *reconcile,
                          struct reconcile_slot *slot, const struct record *record,
                          struct kho_now now)
{
    bool has_value =
        record->value != NULL || record_is_tombstone(record) || record->stored_len == 0;
    if (slot->targets != 0 && !has_value)
        return true; /* only the header was read, but a copy needs the value, so read again */

    reconcile->read_bytes += record_size(record);
    if (reconcile->record != NULL)
        reconcile->record(client, reconcile, reconcile->first + (uint32_t)(slot - reconcile->slots),
                          record, now);

    if (slot->targets != 0)
        return reconcile_buffer_record(client, reconcile, slot, record);
    reconcile_finish(client, reconcile, slot, 0);
    return true;
}

static void reconcile_fetched(struct client *client, struct fetch *fetch, uint32_t tag, int status,
                              uint8_t state, const struct record *record, struct kho_now now)
{
    struct reconcile_replica *replica = fetch->owner;
    struct reconcile *reconcile = replica->reconcile;
    uint32_t k = (uint32_t)(replica - reconcile->per_replica);
    struct reconcile_slot *slot = &reconcile->slots[tag];
    struct reconcile_entry *entry = reconcile_entry_of(reconcile, slot);

    /* The other replicas have the same grants, and a denial must not look like damage (R12.4). */
    if (status == KHO_EDENIED && reconcile->by_quorum) {
        reconcile_end(client, reconcile, status, now);
        return;
    }

    if (status != 0 || record == NULL || version_compare(record->version, entry->version) < 0) {
        /* This replica returned an error, no record or an older version, so try the next one. */
        slot->sources &= (replica_mask_t)~replica_bit(k);
        return;
    }

    /* The key has been written since the probe. */
    if (version_compare(record->version, entry->version) > 0)
        reconcile_adopt_newer(reconcile, slot, k, record);
    entry->state = state;

    /* If the key must be settled, this record only supplies the key. Its value must not be
     * delivered. */
    if (!(slot->must_settle ? reconcile_cas_buffer_key(client, reconcile, slot, record)
                            : reconcile_use_record(client, reconcile, slot, record, now))) {
        reconcile_end(client, reconcile, -ENOMEM, now);
    } else if (slot->len > 0 && reconcile->buffered_bytes > reconcile_bytes_max(reconcile)) {
        /* The remaining keys are read after these records have been copied. */
        fetch_stop(client, fetch);
        reconcile_end_read_if_done(client, reconcile, now);
    }
}

static void reconcile_fetch_ended(struct client *client, struct fetch *fetch, int status,
                                  struct kho_now now)
{
    struct reconcile_replica *replica = fetch->owner;
    struct reconcile *reconcile = replica->reconcile;
    uint32_t k = (uint32_t)(replica - reconcile->per_replica);
    if (status != 0 && reconcile_replica_failed(client, reconcile, k, status, now))
        return;
    reconcile_end_read_if_done(client, reconcile, now);
}

/* Fills `keys` with the keys to read from replica `k`, and returns their number. Each key is read
 * from the first replica that has its newest value and has not failed. */
static uint32_t reconcile_read_keys(const struct reconcile *reconcile, uint32_t k,
                                    struct fetch_key *keys)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < reconcile->window_size && count < reconcile->keys_per_read; i++) {
        const struct reconcile_slot *slot = &reconcile->slots[i];
        replica_mask_t sources = slot->sources & reconcile_active(reconcile);

        /* A slot with a length is already buffered. The lowest set bit is the first source. */
        if (slot->finished || slot->len > 0 || sources == 0 ||
            (uint32_t)__builtin_ctz(sources) != k)
            continue;

        /* Settling needs only the key, which is in the header. A copy always needs the value. */
        const struct reconcile_entry *entry = &reconcile->entries[reconcile->first + i];
        keys[count++] = (struct fetch_key){
            .partition = entry->position.partition,
            .fingerprint = entry->position.fingerprint,
            .key = entry->key,
            .key_len = entry->key_len,
            .header_only = slot->must_settle || (reconcile->headers_only && slot->targets == 0),
            .tag = i};
    }
    return count;
}

void reconcile_resume(struct client *client, struct reconcile *reconcile, uint64_t deadline_ns,
                      struct kho_now now)
{
    KHO_ASSERT(reconcile->paused);
    reconcile->paused = false;
    reconcile->deadline_ns = deadline_ns;
    reconcile_read(client, reconcile, now);
}

void reconcile_read(struct client *client, struct reconcile *reconcile, struct kho_now now)
{
    struct fetch_key keys[FETCH_MAX];
    if (reconcile->should_pause != NULL && reconcile->should_pause(client, reconcile, now)) {
        reconcile->paused = true;
        return;
    }

    reconcile_set_phase(reconcile, RECONCILE_READ);
    reconcile_renew_deadline(reconcile, now);
    reconcile->read_bytes = 0;

    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        uint32_t count = reconcile_read_keys(reconcile, k, keys);
        if (count == 0)
            continue;
        struct reconcile_replica *replica = &reconcile->per_replica[k];
        replica->fetch.node = reconcile->nodes[k];
        replica->fetch.collection = reconcile->collection;
        replica->fetch.deadline_ns = reconcile->deadline_ns;
        replica->fetch.stall_ns = reconcile->stall_ns;
        replica->fetch.record = reconcile_fetched;
        replica->fetch.end = reconcile_fetch_ended;
        replica->fetch.label = reconcile->label;
        replica->fetch.owner = replica;

        if (fetch_start(client, &replica->fetch, keys, count, now) != 0) {
            reconcile_end(client, reconcile, -ENOMEM, now);
            return;
        }
    }

    /* If the listing included all records, no read was started, and WRITE begins at once. */
    reconcile_end_read_if_done(client, reconcile, now);
}

/* --- Write ------------------------------------------------------------------------------------ */

static bool reconcile_copy_pending(const struct reconcile_slot *slot, uint32_t k)
{
    return slot->bytes != NULL && (slot->targets & replica_bit(k)) != 0;
}

/* Finishes the copied keys after all writes of this round have ended, and starts the next phase. */
static void reconcile_writes_done(struct client *client, struct reconcile *reconcile,
                                  struct kho_now now)
{
    for (uint32_t i = 0; i < reconcile->window_size; i++) {
        struct reconcile_slot *slot = &reconcile->slots[i];
        if (slot->finished || slot->bytes == NULL)
            continue;
        reconcile_release_record(client, reconcile, slot);
        KHO_ASSERT(!reconcile->by_quorum);

        /* A key that must be probed again stays unfinished, until it has used up its probes. */
        if (!slot->needs_probe)
            reconcile_finish(client, reconcile, slot, slot->refusal);
        else if (slot->probe_count >= RECONCILE_PROBES_MAX)
            reconcile_finish(client, reconcile, slot,
                             slot->refusal != 0 ? slot->refusal : KHO_EUNAVAILABLE);
    }

    /* Adapt the number of keys per read: many if the records were small, few if they were large. */
    uint64_t max_bytes = reconcile_bytes_max(reconcile);
    if (reconcile->read_bytes > max_bytes)
        reconcile->keys_per_read = (uint32_t)kho_max(reconcile->keys_per_read / 4, 1);
    else if (reconcile->read_bytes < max_bytes / 4)
        reconcile->keys_per_read =
            (uint32_t)kho_min((uint64_t)reconcile->keys_per_read * 2, FETCH_MAX);

    reconcile_next(client, reconcile, now);
}

static void reconcile_end_write_if_done(struct client *client, struct reconcile *reconcile,
                                        struct kho_now now)
{
    for (uint32_t k = 0; k < reconcile->replicas; k++)
        if (reconcile->per_replica[k].requested)
            return;
    reconcile_writes_done(client, reconcile, now);
}

static int reconcile_write_replica(struct client *client, struct reconcile *reconcile, uint32_t k,
                                   struct kho_now now);

static void reconcile_write_frame(struct client *client, struct request *request,
                                  const struct wire_header *header, const uint8_t *body, size_t len,
                                  struct kho_now now)
{
    struct reconcile_replica *replica = request->owner;
    struct reconcile *reconcile = replica->reconcile;
    uint32_t k = (uint32_t)(replica - reconcile->per_replica);
    (void)client;
    (void)now;

    /* The response has one status per record, in the order of the slots that were sent. */
    for (uint32_t i = 0; i < header->count && len >= WIRE_STATUS_RESPONSE; i++) {
        while (replica->first < replica->next &&
               !reconcile_copy_pending(&reconcile->slots[replica->first], k))
            replica->first++;
        if (replica->first == replica->next)
            return;

        struct reconcile_slot *slot = &reconcile->slots[replica->first++];
        int status = (int32_t)kho_load32(body);
        if (status > 0)
            status = KHO_EMALFORMED;
        slot->targets &= (replica_mask_t)~replica_bit(k);
        replica->count--;

        if (status == 0) {
            reconcile_entry_of(reconcile, slot)->have |= replica_bit(k);
            reconcile->copied++;
            reconcile->copied_bytes += slot->len;
        } else {
            /* After a purge, the record may have been deleted since it was read, so the key is
             * probed and read again (R7). */
            slot->needs_probe |= status == KHO_EPURGED;
            slot->refusal = slot->refusal != 0 ? slot->refusal : status;
            if (status != KHO_EPURGED && replica->refusal == 0)
                replica->refusal = status;
        }

        body += WIRE_STATUS_RESPONSE;
        len -= WIRE_STATUS_RESPONSE;
    }
}

static void reconcile_write_ended(struct client *client, struct request *request, int status,
                                  struct kho_now now)
{
    struct reconcile_replica *replica = request->owner;
    struct reconcile *reconcile = replica->reconcile;
    uint32_t k = (uint32_t)(replica - reconcile->per_replica);
    replica->requested = false;
    client_release(client, replica->body);
    replica->body = NULL;

    /* The replica owes one status per record. If it has sent them all, it gets the next frame. */
    if (status == 0 && replica->count != 0)
        status = KHO_EMALFORMED;

    /* Each frame may have to wait for the replica's compaction, so each has the whole timeout. If
     * that passes, the replica has refused the copies, and is not unreachable. */
    reconcile_renew_deadline(reconcile, now);
    if (status == KHO_ENODEBUSY && request->deferred_until_ns != 0 && replica->refusal == 0)
        replica->refusal = status;

    if (status != 0) {
        if (reconcile_replica_failed(client, reconcile, k, status, now))
            return;
    } else if (reconcile_write_replica(client, reconcile, k, now) != 0) {
        reconcile_end(client, reconcile, -ENOMEM, now);
        return;
    }

    reconcile_end_write_if_done(client, reconcile, now);
}

/* Selects the records of the next write to replica `k`. These are either consecutive waiting slots
 * that fit in one frame, or one large record whose value follows the frame. Sets the replica's
 * `first`, `next` and `count`, and returns the size of the body. */
static uint32_t reconcile_write_plan(const struct reconcile *reconcile,
                                     struct reconcile_replica *replica, uint32_t k, bool *ret_large)
{
    const uint32_t capacity = KHO_FRAME_MAX - KHO_FRAME_HEADER - label_size(reconcile->label);
    bool throttled = reconcile->should_pause != NULL;
    uint32_t bytes = 0, values = 0,
             preferred_size = throttled ? RECONCILE_THROTTLED_FRAME : capacity;
    *ret_large = false;
    replica->first = replica->next;
    replica->count = 0;

    for (; replica->next < reconcile->window_size; replica->next++) {
        const struct reconcile_slot *slot = &reconcile->slots[replica->next];
        if (!reconcile_copy_pending(slot, k))
            continue;

        /* A node also limits the uncompressed size of a request's values. The first record is taken
         * in any case, so that a large one is sent alone. */
        struct record record;
        int header = record_decode_header(slot->bytes, slot->len, &record);
        KHO_ASSERT(header > 0);
        uint32_t entry_size = WIRE_PURGE_GENERATION + slot->len;
        bool fits =
            bytes + entry_size <= capacity && record.raw_len <= KHO_FRAME_VALUES_MAX - values;
        if ((!fits || bytes + entry_size > preferred_size) && replica->count > 0)
            break;

        replica->count++;
        if (entry_size > capacity) {
            *ret_large = true;
            replica->next++;
            return WIRE_PURGE_GENERATION + (uint32_t)header;
        }

        bytes += entry_size;
        values += record.raw_len;
    }
    return bytes;
}

static int reconcile_write_replica(struct client *client, struct reconcile *reconcile, uint32_t k,
                                   struct kho_now now)
{
    struct reconcile_replica *replica = &reconcile->per_replica[k];
    bool large;
    uint32_t size = reconcile_write_plan(reconcile, replica, k, &large);
    if (replica->count == 0)
        return 0;

    replica->body = client_allocate(client, size);
    if (replica->body == NULL)
        return -ENOMEM;
    uint8_t *to = replica->body;
    replica->request = (struct request){
        .type = large ? WIRE_WRITE_LARGE : WIRE_WRITE,
        .flags = KHO_FRAME_COPY,
        .label = reconcile->label,
        .count = (uint16_t)replica->count,
        .body = replica->body,
        .body_len = size,
        .deadline_ns = reconcile->deadline_ns,
        .stall_ns = reconcile->stall_ns,
        .frame = reconcile_write_frame,
        .end = reconcile_write_ended,
        .owner = replica,
    };

    /* Each record carries the purge generation that the target reported before the record was read
     * (R7). */
    for (uint32_t i = replica->first; i < replica->next; i++) {
        const struct reconcile_slot *slot = &reconcile->slots[i];
        if (!reconcile_copy_pending(slot, k))
            continue;
        kho_store64(to, slot->reported[k].purge_generation);
        to += WIRE_PURGE_GENERATION;
        uint32_t len = large ? size - WIRE_PURGE_GENERATION : slot->len;
        memcpy(to, slot->bytes, len);
        to += len;
        if (large) {
            replica->request.data = slot->bytes + len;
            replica->request.data_len = slot->len - len;
        }
    }

    /* All keys are on one shard of this node, so the first key selects it. */
    uint32_t shard = routing_shard(client, reconcile->nodes[k],
                                   reconcile->entries[reconcile->first].position.partition);
    int rc = request_send(client, &replica->request, reconcile->nodes[k], shard, now);
    replica->requested = rc == 0;
    return rc;
}

void reconcile_write(struct client *client, struct reconcile *reconcile, struct kho_now now)
{
    reconcile_set_phase(reconcile, RECONCILE_WRITE);
    reconcile_renew_deadline(reconcile, now);
    for (uint32_t i = 0; i < reconcile->window_size; i++)
        reconcile->slots[i].targets &= reconcile_active(reconcile);

    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        reconcile->per_replica[k].next = 0;
        if ((reconcile_active(reconcile) & replica_bit(k)) == 0)
            continue;
        if (reconcile_write_replica(client, reconcile, k, now) != 0) {
            reconcile_end(client, reconcile, -ENOMEM, now);
            return;
        }
    }

    reconcile_end_write_if_done(client, reconcile, now);
}
