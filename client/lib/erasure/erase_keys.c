/* erase_keys.c: finds the keys of an erasure's groups, deletes keys, and adds them to the receipt.
 *
 * The client asks every replica to list a group, including its tombstones, because any replica may
 * have a key or an older version that the others lack. Every key that the receipt lacks is added. A
 * key that has been written since the erasure began is not deleted; its version takes the place of
 * a tombstone. Such a key is added even if no replica lists an older version, because a repair may
 * have spread one before the key was written again. A conditional delete decides that. It also
 * keeps a record that is written after the listing, and settles a write that is in doubt (R8).
 *
 * If a shard cannot list a group completely, this attempt asks it for no boundary. A delete that
 * fails ends the call, and leaves the receipt as it was. */
#include "client/lib/erasure/erasure_call.h"

#include "client/lib/kv/kv_call.h"
#include "client/lib/kv/state/types.h"
#include "client/lib/rpc/routing.h"

enum {
    LIST_PAGE = 1024,
    /* The first listing leaves room in the receipt for keys that are found later. */
    FIRST_KEYS_MAX = KHO_RECEIPT_KEYS_MAX * 3 / 4
};

/* Notes that the key was not deleted, because it has a newer record with the version `kept`. The
 * entry gets the version just below `kept`: a record with exactly the entry's version must be a
 * tombstone. */
static void supersede(struct kho_receipt_key *entry, struct version kept)
{
    entry->superseded = 1;
    entry->version = (struct kho_version){kept.counter - (kept.writer == 0 && kept.counter > 1),
                                          kept.writer - 1};
}

/* --- Listing ---------------------------------------------------------------------------------- */

static uint32_t group_partition(const struct receipt_claim *claim, uint32_t group)
{
    struct key_hash hash;
    return key_locate(&claim->scheme, claim->groups[group].key, claim->groups[group].key_len,
                      &hash);
}

/* Returns the receipt's collection from its map, or zeros if the collection has been dropped. */
static struct map_collection collection_of(const struct receipt *receipt)
{
    struct map_collection collection = {0};
    map_find_collection(&receipt->map, receipt->claim.scheme.collection, &collection);
    return collection;
}

static bool shard_serves(const struct receipt *receipt, const struct erasure_shard *shard,
                         uint32_t partition)
{
    struct map_node node;
    map_node(&receipt->map, shard->node, &node);
    return partition % node.shards == shard->shard &&
           map_is_replica_in_any_placement(&receipt->map, partition,
                                           collection_of(receipt).replicas, shard->node);
}

bool erasure_list_request(const struct erasure_call *call, struct erasure_shard *shard)
{
    const struct receipt_claim *claim = &call->receipt->claim;
    for (; shard->group < claim->group_count; shard->group++) {
        const struct kho_receipt_key *group = &claim->groups[shard->group];
        uint32_t partition = group_partition(claim, shard->group);
        if (!shard_serves(call->receipt, shard, partition))
            continue;
        struct wire_list_request list = {.collection = claim->scheme.collection,
                                         .partition_from = partition,
                                         .partition_to = partition + 1,
                                         .fingerprint = shard->from,
                                         .mode = KHO_LIST_GROUP,
                                         .limit = LIST_PAGE};
        wire_list_request_encode(&list, shard->body);
        memcpy(shard->body + WIRE_LIST_REQUEST, group->key, group->key_len);
        shard->request = (struct request){.type = WIRE_LIST,
                                          .count = 1,
                                          .body = shard->body,
                                          .body_len = WIRE_LIST_REQUEST + (uint32_t)group->key_len};
        return true;
    }
    return false;
}

/* Adds the key of a listed record to the keys to delete. Returns false if the key is not in the
 * group, so that a faulty node cannot make the client delete other records. */
static bool list_record(struct client *client, struct erasure_call *call, uint32_t group,
                        const struct record *record)
{
    const struct receipt_claim *claim = &call->receipt->claim;
    size_t group_len = key_placement_len(claim->scheme.separator, record->key, record->key_len);
    if (key_list_order(&claim->groups[group], record->key, group_len) != 0)
        return false;
    if (call->error != 0 || !receipt_part_has_key(claim, record->key, record->key_len) ||
        receipt_find(claim->keys, claim->key_count, record->key, record->key_len) != NULL)
        return true;
    struct kho_receipt_key *entry;
    call->error = key_list_add(client, &call->keys, record->key, record->key_len, &entry);
    return true;
}

static int list_entries(struct client *client, struct erasure_call *call, uint32_t group,
                        const uint8_t *body, size_t len)
{
    for (size_t at = 0; at < len;) {
        struct wire_list_entry entry;
        struct record record;
        if (len - at < WIRE_LIST_ENTRY)
            return KHO_EMALFORMED;
        wire_list_entry_decode(body + at, &entry);
        at += WIRE_LIST_ENTRY;
        if (entry.record_len == 0)
            return KHO_ENOTDELETED; /* the key is unreadable until a repair has run */
        if (entry.record_len > len - at ||
            record_decode_header(body + at, entry.record_len, &record) < 0 ||
            !list_record(client, call, group, &record))
            return KHO_EMALFORMED;
        at += entry.record_len;
    }
    return 0;
}

void erasure_list_frame(struct client *client, struct erasure_call *call,
                        struct erasure_shard *shard, const struct wire_header *header,
                        const uint8_t *body, size_t len)
{
    if (len < WIRE_LIST_HEADER) {
        shard->status = KHO_EMALFORMED;
    } else if ((header->flags & (KHO_FRAME_DAMAGED | KHO_FRAME_SUSPECT)) != 0) {
        shard->status = KHO_ENOTDELETED;
    } else {
        wire_list_header_decode(body, &shard->next);
        shard->answered = true;
        shard->status = list_entries(client, call, shard->group, body + WIRE_LIST_HEADER,
                                     len - WIRE_LIST_HEADER);
    }
}

void erasure_list_continue(struct erasure_shard *shard)
{
    if (shard->next.done) {
        shard->group++;
        shard->from = (struct key_fingerprint){0};
    } else if (key_fingerprint_compare(shard->next.next_fingerprint, shard->from) > 0) {
        shard->from = shard->next.next_fingerprint;
    } else {
        shard->status = KHO_EMALFORMED;
    }
}

/* Returns true if a quorum has listed the group, so that no acknowledged write was missed. A shard
 * counts only if it has accepted the clock update numbered `clock_serial`, or a later one. */
static bool group_has_quorum(const struct client *client, const struct erasure_call *call,
                             uint32_t group, uint64_t clock_serial)
{
    uint32_t partition = group_partition(&call->receipt->claim, group);
    uint32_t replicas = collection_of(call->receipt).replicas;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    replica_mask_t listed = 0;
    if (replicas == 0)
        return true;
    uint32_t count = placements_nodes(&client->map, partition, replicas, nodes, &placements);
    for (uint32_t k = 0; k < count; k++) {
        size_t first = (size_t)(receipt_slots(call->receipt, nodes[k]) - call->receipt->slots);
        uint32_t shard = routing_shard(client, nodes[k], partition);
        const struct session *session = client->endpoints[nodes[k]]->sessions[shard];
        if (call->shards[first + shard].status == 0 &&
            (session != NULL ? session->clock_serial : 0) >= clock_serial)
            listed |= replica_bit(k);
    }
    return placements_have_quorum(placements, listed, quorum_of(replicas));
}

bool erasure_groups_are_fenced(const struct client *client, const struct erasure_call *call)
{
    for (uint32_t group = 0; group < call->receipt->claim.group_count; group++)
        if (call->clock_serial != 0 && !group_has_quorum(client, call, group, call->clock_serial))
            return false;
    return true;
}

/* An honest node's promises lead the erasure's time by at most 30 s (R11.7), and 10 s more after a
 * restart (R8.3). A higher report is cut to this, so that a lying node cannot block an erasure. */
enum { PROMISE_LEAD_MAX_MS = 45000 };

/* Returns true if a replica that has not listed its groups may hold an earlier write whose version
 * is not below the erasure's time. That write would later be taken for a new one (R14.10). */
static bool time_is_too_early(struct erasure_call *call)
{
    const struct receipt_claim *claim = &call->receipt->claim;
    uint64_t promised_ms = 0;
    bool absent = false;
    for (uint32_t group = 0; group < claim->group_count; group++) {
        uint32_t partition = group_partition(claim, group);
        for (uint32_t i = 0; i < call->shard_count; i++) {
            if (!shard_serves(call->receipt, &call->shards[i], partition))
                continue;
            if (call->shards[i].status != 0)
                absent = true;
            else
                promised_ms = kho_max(promised_ms, call->shards[i].promised_ms);
        }
    }
    if (call->promised_ms == 0)
        call->promised_ms = kho_min(promised_ms, claim->time_ms + PROMISE_LEAD_MAX_MS);
    return absent && claim->time_ms <= call->promised_ms;
}

int erasure_list_end(struct client *client, struct erasure_call *call)
{
    const struct receipt_claim *claim = &call->receipt->claim;
    struct key_list *keys = &call->keys;
    for (uint32_t group = 0; group < claim->group_count; group++)
        if (!group_has_quorum(client, call, group, 0))
            return KHO_EUNAVAILABLE;
    if (!call->started && claim->group_count > 0 && keys->count > FIRST_KEYS_MAX)
        return -E2BIG;
    if (!call->started && !call->has_time_limit)
        return time_is_too_early(call) ? -EAGAIN : 0;
    for (uint32_t i = keys->count; i-- > 0;) {
        if (KHO_MUTATION(receipt_late_keys))
            key_list_remove(client, keys, i);
        else if (!KHO_MUTATION(receipt_deletes_newer))
            key_notes_of(&keys->entries[i])->condition =
                (struct version){version_counter_at(claim->time_ms), 0};
    }
    return claim->key_count + keys->count > KHO_RECEIPT_KEYS_MAX ? -E2BIG : 0;
}

/* --- Deleting --------------------------------------------------------------------------------- */

/* Stores the outcome of one delete in `entry`, including the version that all replicas must reach.
 * That is the delete's ballot, not always the version in `result` (R8). Returns 0 or its error. */
static int delete_result(const struct key_op *key_op, const struct kho_result *result,
                         struct kho_receipt_key *entry)
{
    struct version version = {result->version.counter, result->version.writer};
    if (result->status != 0 && result->status != KHO_ECHANGED)
        return result->status;
    bool kept = result->status == KHO_ECHANGED && !version_is_zero(version);
    entry->conditional = key_op_condition(key_op).kind != KHO_ALWAYS;
    if (entry->conditional) {
        version = key_op->version;
        /* If the outcome of the delete was unknown at first, `key_op` has the record that was read
         * to find it out. That record may be from a later put. */
        kept |= result->status == 0 && !key_op->tombstone;
    }
    entry->version = (struct kho_version){version.counter, version.writer};
    if (kept)
        supersede(entry, version);
    return 0;
}

static void delete_ended(struct client *client, struct kv_call *deletes, struct kho_now now)
{
    struct erasure_call *call = deletes->call.done.context;
    if (call == NULL)
        return;
    call->deleting = NULL;
    call->has_deleted = true;
    int status = 0;
    for (uint32_t i = 0, k = 0; i < call->keys.count && status == 0; i++) {
        struct kho_receipt_key *entry = &call->keys.entries[i];
        if (entry->superseded)
            continue;
        status = delete_result(&deletes->key_ops[k], &deletes->results[k], entry);
        k++;
    }
    erasure_deleted(client, call, status, now);
}

int erasure_delete(struct client *client, struct erasure_call *call, struct kho_now now)
{
    const struct key_list *keys = &call->keys;
    uint64_t bytes = 0;
    uint32_t count = 0;
    for (uint32_t i = 0; i < keys->count; i++) {
        count += !keys->entries[i].superseded;
        bytes += keys->entries[i].key_len;
    }
    if (count == 0)
        return 0;
    struct kv_call *deletes = kv_call_create(client, CLIENT_DEL, count, bytes, true);
    if (deletes == NULL)
        return -ENOMEM;
    for (uint32_t i = 0, k = 0; i < keys->count; i++) {
        const struct kho_receipt_key *entry = &keys->entries[i];
        struct version below = key_notes_of(entry)->condition;
        struct kho_item item = {.key = entry->key,
                                .key_len = entry->key_len,
                                .condition = version_is_zero(below) ? KHO_ALWAYS : KHO_IF_NEWER,
                                .version = {below.counter, below.writer}};
        int status = entry->superseded ? 0 : kv_call_set_item(client, deletes, k++, &item);
        KHO_ASSERT(status == 0);
    }
    int status = kv_call_start_internal(client, deletes, call->receipt->claim.scheme.collection,
                                        call->base.call.deadline_ns, delete_ended, now);
    if (status != 0)
        return status;
    deletes->call.done.context = call;
    call->deleting = &deletes->call;
    return 1;
}

void erasure_delete_stop(struct client *client, struct erasure_call *call)
{
    struct call *deleting = call->deleting;
    if (deleting == NULL)
        return;
    call->deleting = NULL;
    deleting->done.context = NULL;
    call_cancel(client, deleting->done.call, client->observed.now);
}

int erasure_add_keys(struct client *client, struct erasure_call *call)
{
    struct receipt_claim claim = call->receipt->claim;
    int status = 0;
    for (uint32_t i = 0; i < claim.key_count && status == 0; i++) {
        struct kho_receipt_key *entry;
        status =
            key_list_add(client, &call->keys, claim.keys[i].key, claim.keys[i].key_len, &entry);
        if (status == 0) {
            entry->version = claim.keys[i].version;
            entry->superseded = claim.keys[i].superseded;
            entry->conditional = claim.keys[i].conditional;
        }
    }
    claim.keys = call->keys.entries;
    claim.key_count = call->keys.count;
    if (status == 0)
        status = erasure_rebuild(client, call, &claim);
    key_list_clear(client, &call->keys);
    call->started |= status == 0;
    return status;
}
