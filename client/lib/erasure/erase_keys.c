/* erase_keys.c: finds the keys of an erasure's groups, in its collection and in each copy.
 *
 * The client asks every replica to list a group, including its tombstones, because any replica may
 * have a key or an older version that the others lack. Every key that the receipt lacks is added. A
 * key that has been written since the erasure began is not deleted; its version takes the place of
 * a tombstone. Such a key is added even if no replica lists an older version, because a repair may
 * have spread one before the key was written again. A conditional delete decides that. It also
 * keeps a record that is written after the listing, and settles a write that is in doubt (R8).
 *
 * The keys of an object are found in the group of its name. A listing is not a snapshot, so it may
 * have a chunk, but miss the marker or the head of its upload. A chunk therefore adds those too.
 *
 * An object or a part of an erasure may have only a few keys of a large group. The replicas then
 * list only the range with those keys, so that erasing the whole group takes linear time.
 *
 * If a shard cannot list a group completely, this attempt asks it for no boundary. */
#include "client/lib/erasure/erasure_call.h"

#include "client/lib/base/quorum.h"
#include "client/lib/rpc/routing.h"

enum {
    LIST_PAGE = 1024,
    /* The first listing leaves room in the receipt for keys that are found later. */
    FIRST_KEYS_MAX = KHO_RECEIPT_KEYS_MAX * 3 / 4
};

/* A *listing* is that of one group in one collection. A claim's listings are numbered from 0. */
static uint32_t listing_count(const struct receipt_claim *claim)
{
    return claim->group_count * (1 + claim->copy_count);
}

struct listing {
    const struct kho_receipt_key *subject; /* one of the claim's groups or objects */
    struct kho_receipt_key group;          /* the group that has the subject's keys */
    uint16_t separator;
    bool objects; /* the collection has objects */
    unsigned copy;
    uint32_t collection, partition;
    uint32_t replicas; /* 0 if the collection has been dropped, or need not be listed */
};

static struct listing listing_at(const struct receipt *receipt, uint32_t number)
{
    const struct receipt_claim *claim = &receipt->claim;
    KHO_ASSERT(number < listing_count(claim));
    const struct kho_receipt_key *group = &claim->groups[number % claim->group_count];
    struct key_scheme scheme = receipt_scheme(claim, number / claim->group_count);
    struct map_collection collection = {0};
    struct key_hash hash;
    map_find_collection(&receipt->map, scheme.collection, &collection);
    size_t group_len = key_placement_len(scheme.separator, group->key, group->key_len);
    return (struct listing){.subject = group,
                            .group = {.key = group->key, .key_len = group_len},
                            .separator = scheme.separator,
                            .objects = collection.objects,
                            .copy = number / claim->group_count,
                            .collection = scheme.collection,
                            .partition = key_locate(&scheme, group->key, group->key_len, &hash),
                            .replicas =
                                claim->objects && !collection.objects ? 0 : collection.replicas};
}

static bool shard_serves(const struct receipt *receipt, const struct erasure_shard *shard,
                         const struct listing *listing)
{
    struct map_node node;
    map_node(&receipt->map, shard->node, &node);
    return listing->partition % node.shards == shard->shard &&
           map_is_replica_in_any_placement(&receipt->map, listing->partition, listing->replicas,
                                           shard->node);
}

void erasure_group_request(struct erasure_shard *shard, const struct kho_receipt_key *group,
                           uint32_t collection, uint32_t partition, struct key_fingerprint from,
                           uint32_t limit)
{
    const struct wire_list_request list = {.collection = collection,
                                           .partition_from = partition,
                                           .partition_to = partition + 1,
                                           .fingerprint = from,
                                           .mode = KHO_LIST_GROUP,
                                           .limit = limit};
    wire_list_request_encode(&list, shard->body);
    memcpy(shard->body + WIRE_LIST_REQUEST, group->key, group->key_len);
    shard->request = (struct request){.type = WIRE_LIST,
                                      .count = 1,
                                      .body = shard->body,
                                      .body_len = WIRE_LIST_REQUEST + (uint32_t)group->key_len};
}

/* Sets the range to the keys that begin with an object's name, among which are all of its own. */
static void range_of_object(struct key_range *range, const struct kho_receipt_key *name)
{
    range->sort = KEY_SORT_ASCENDING;
    range->part_collection = 0;
    key_bound_set(&range->start, name->key, name->key_len);
    range->end = range->start;
    range->end.bytes[range->end.len++] = 0xFF;
}

/* Restricts the shard's request for a group to its range. */
static void request_add_range(struct erasure_shard *shard, const struct kho_receipt_key *group)
{
    uint8_t *rest = shard->body + WIRE_LIST_REQUEST;
    key_range_encode(&shard->range, shard->body, rest);
    memcpy(rest + key_range_size(&shard->range), group->key, group->key_len);
    shard->request.body_len += key_range_size(&shard->range);
    shard->has_progressed = false;
}

bool erasure_list_request(const struct erasure_call *call, struct erasure_shard *shard)
{
    const struct receipt_claim *claim = &call->receipt->claim;

    /* After an error, such as too many keys, further pages would change nothing. */
    for (; call->error == 0 && shard->listing < listing_count(claim); shard->listing++) {
        const struct listing listing = listing_at(call->receipt, shard->listing);
        if (!shard_serves(call->receipt, shard, &listing))
            continue;
        erasure_group_request(shard, &listing.group, listing.collection, listing.partition,
                              shard->from, LIST_PAGE);
        if (claim->objects && shard->range.sort == KEY_SORT_NONE)
            range_of_object(&shard->range, listing.subject);
        if (shard->range.sort != KEY_SORT_NONE)
            request_add_range(shard, &listing.group);
        return true;
    }
    return false;
}

/* Adds the first `len` bytes of a listed key to the keys to delete, unless the receipt has them. */
static void prefix_add(struct client *client, struct erasure_call *call,
                       const struct listing *listing, const struct record *record, size_t len)
{
    const struct receipt_claim *claim = &call->receipt->claim;
    struct kho_receipt_key key = {.key = record->key, .key_len = len};
    KHO_ASSERT(call->step == ERASE_LIST);
    /* A shorter prefix would be a key of another group. */
    KHO_ASSERT(len >= listing->group.key_len && len <= record->key_len);

    /* The group's entry does not suppress a record with a lead. The key's own entry must, so every
     * collection needs a tombstone (R14.17). */
    bool everywhere =
        erasure_meets_lead(call, record->version.counter) && !KHO_MUTATION(lead_escapes_group);
    uint32_t last = everywhere ? claim->copy_count : listing->copy;
    for (key.copy = everywhere ? 0 : listing->copy; key.copy <= last; key.copy++)
        if (call->error == 0 && key_list_find(claim->keys, claim->key_count, key) == NULL)
            call->error = key_list_add(client, &call->keys, key, (struct version){0});
}

/* Returns true for a key that this attempt has not deleted, or that has a value again. */
static bool has_returned(const struct erasure_call *call, unsigned copy,
                         const struct record *record)
{
    const struct kho_receipt_key listed = {
        .key = record->key, .key_len = record->key_len, .copy = copy};
    const struct kho_receipt_key *key = key_list_find(call->keys.entries, call->keys.count, listed);
    return key == NULL ||
           (!record_is_tombstone(record) && record->version.counter >= key->version.counter);
}

/* Adds the key of a listed record to the keys to delete. Returns false if the key is not in the
 * group, so that a faulty node cannot make the client delete other records. */
static bool list_record(struct client *client, struct erasure_call *call,
                        const struct listing *listing, const struct record *record)
{
    const struct receipt_claim *claim = &call->receipt->claim;
    size_t len = record->key_len, name_len = object_key_name_len(record->key, len);
    size_t group_len = key_placement_len(listing->separator, record->key, len);
    if (!kho_bytes_equal(listing->group.key, listing->group.key_len, record->key, group_len))
        return false;

    /* The group may also have keys of another object, or of another part of the erasure. Those
     * stay. */
    if (claim->objects &&
        !kho_bytes_equal(listing->subject->key, listing->subject->key_len, record->key, name_len))
        return true;
    if (call->step == ERASE_LIST)
        erasure_presence_listed(call, listing->subject);
    if (call->error == 0 && !call->started && !call->has_deleted && !call->conditional)
        call->error = erasure_check_lock(client, call, listing->collection, record);
    if (!receipt_part_has_key(claim, record->key, len) || (call->flags & KHO_ERASE_CHECK) != 0)
        return true;

    /* The second listing only checks the deletes. A key that is new or has returned makes the
     * erasure start again (R14.11). */
    if (call->step == ERASE_RELIST) {
        call->outdated |= has_returned(call, listing->copy, record);
        return true;
    }

    /* A listing is not a snapshot, so it may have missed a chunk's head or marker. Their keys are
     * prefixes of the chunk's, and a new erasure adds them with it (R14.14). */
    prefix_add(client, call, listing, record, len);
    /* The name must be in the group too, which it may not be if the key is malformed. */
    if (listing->objects && !call->started && name_len + OBJECT_KEY_MARKER_SUFFIX <= len &&
        name_len >= group_len) {
        prefix_add(client, call, listing, record, name_len);
        prefix_add(client, call, listing, record, name_len + OBJECT_KEY_MARKER_SUFFIX);
    }
    return true;
}

/* Moves the shard's range behind a listed key. Returns false if the key is outside that range. */
static bool range_advance(const struct erasure_call *call, struct erasure_shard *shard,
                          const struct record *record)
{
    struct key_bound key;
    if (shard->range.sort == KEY_SORT_NONE)
        return true;

    key_range_sort_key(&shard->range, call->receipt->claim.scheme.seed, record->key,
                       record->key_len, &key);
    if (key_range_place(&shard->range, key.bytes, key.len) != KEY_WITHIN)
        return false;
    key_range_pass(&shard->range, key.bytes, key.len);
    shard->has_progressed = true;
    return true;
}

static int list_entries(struct client *client, struct erasure_call *call,
                        struct erasure_shard *shard, const uint8_t *body, size_t len)
{
    const struct listing listing = listing_at(call->receipt, shard->listing);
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
            !range_advance(call, shard, &record) || !list_record(client, call, &listing, &record))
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
        shard->status =
            list_entries(client, call, shard, body + WIRE_LIST_HEADER, len - WIRE_LIST_HEADER);
    }
}

void erasure_list_continue(const struct erasure_call *call, struct erasure_shard *shard)
{
    const struct receipt_claim *claim = &call->receipt->claim;
    if (shard->next.done) {
        shard->listing++;
        shard->from = (struct key_fingerprint){0};
        shard->range.sort = KEY_SORT_NONE;
    } else if (shard->range.sort != KEY_SORT_NONE) {
        shard->status = shard->has_progressed ? 0 : KHO_EMALFORMED;
    } else if (claim->parts > 1) {
        /* The first page has shown that the group is present, even if this part has none of it. */
        key_range_of_part(&shard->range, claim->scheme.collection, claim->part, claim->parts);
    } else if (key_fingerprint_compare(shard->next.next_fingerprint, shard->from) > 0) {
        shard->from = shard->next.next_fingerprint;
    } else {
        shard->status = KHO_EMALFORMED;
    }
}

/* Returns true if a quorum has listed the group, so that no acknowledged write was missed. A shard
 * counts only if it has accepted the clock update numbered `clock_serial`, or a later one. */
static bool group_has_quorum(const struct client *client, const struct erasure_call *call,
                             uint32_t number, uint64_t clock_serial)
{
    const struct listing listing = listing_at(call->receipt, number);
    uint32_t partition = listing.partition, replicas = listing.replicas;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    replica_mask_t listed = 0;
    if (replicas == 0)
        return true;

    uint32_t count = placements_nodes(&client->map, partition, replicas, nodes, &placements);
    for (uint32_t k = 0; k < count; k++) {
        /* `call->shards` has the order of the receipt's slots, so they share this index. */
        size_t first = (size_t)(receipt_slots(call->receipt, nodes[k]) - call->receipt->slots);
        uint32_t shard = routing_shard(client, nodes[k], partition);
        const struct session *session = client->endpoints[nodes[k]]->sessions[shard];
        if (call->shards[first + shard].status == 0 &&
            (session != NULL ? session->clock_serial : 0) >= clock_serial)
            listed |= replica_bit(k);
    }

    return placements_have_quorum(placements, listed);
}

bool erasure_list_has_quorum(const struct client *client, const struct erasure_call *call)
{
    for (uint32_t number = 0; number < listing_count(&call->receipt->claim); number++)
        if (!group_has_quorum(client, call, number, 0))
            return false;
    return true;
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
    for (uint32_t number = 0; number < listing_count(claim); number++) {
        const struct listing listing = listing_at(call->receipt, number);
        for (uint32_t i = 0; i < call->shard_count; i++) {
            if (!shard_serves(call->receipt, &call->shards[i], &listing))
                continue;
            if (call->shards[i].status != 0)
                absent = true;
            else
                promised_ms = kho_max(promised_ms, call->shards[i].promised_ms);
        }
    }

    /* Only the first listing sets this time. Later writes raise the promises, so the wait might
     * otherwise never end. */
    if (call->promised_ms == 0)
        call->promised_ms = kho_min(promised_ms, claim->time_ms + PROMISE_LEAD_MAX_MS);
    return absent && claim->time_ms <= call->promised_ms;
}

int erasure_list_end(struct client *client, struct erasure_call *call)
{
    const struct receipt_claim *claim = &call->receipt->claim;
    struct key_list *keys = &call->keys;
    KHO_ASSERT(call->step == ERASE_LIST && call->deleted == 0);

    if (!erasure_list_has_quorum(client, call))
        return KHO_EUNAVAILABLE;
    if (!call->started && claim->group_count > 0 && keys->count > FIRST_KEYS_MAX)
        return -E2BIG;

    if (!call->started)
        return (call->flags & KHO_ERASE_CHECK) == 0 && time_is_too_early(call) ? -EAGAIN : 0;

    /* These keys were found late, so they are deleted only if their version is below the erasure's
     * time (R14.10). */
    for (uint32_t i = keys->count; i-- > 0;) {
        if (KHO_MUTATION(receipt_late_keys))
            key_list_remove(client, keys, i);
        else if (!KHO_MUTATION(receipt_deletes_newer))
            key_notes_of(&keys->entries[i])->condition =
                (struct version){version_counter_at(claim->time_ms), 0};
    }

    return claim->key_count + keys->count > KHO_RECEIPT_KEYS_MAX ? -E2BIG : 0;
}
