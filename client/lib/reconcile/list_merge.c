/* list_merge.c: sends the LIST requests for one page, and merges the responses.
 *
 * All replicas are queried for the same range. Each returns its entries in (partition, fingerprint)
 * order, up to a position `next` of its own choice. The page ends at the smallest `next`, because
 * beyond it a missing entry does not prove that the replica lacks the key. Up to that position, the
 * responses are merged like sorted files.
 *
 * A listing needs a quorum of votes. It queries only as many replicas as needed, reachable
 * ones first. It queries one more whenever a replica fails, has a suspect tail (R3), or has a
 * damage marker in the range (R2). A suspect or damaged replica does not vote, but its entries are
 * merged, because they can only raise a version. Responses from all R replicas count as a quorum
 * even if some are suspect. A repair needs no votes: it queries all replicas, and learns which of
 * them responded.
 *
 * If a response is out of order or makes no progress, that replica fails with KHO_EMALFORMED. */
#include "client/lib/reconcile/list_merge.h"

#define MERGE_SILENCE_NS (100 * CLIENT_MS_NS)

void merge_stop(struct client *client, struct merge *merge)
{
    for (uint32_t k = 0; k < REPLICA_INDEXES_MAX; k++) {
        struct merge_replica *replica = &merge->per_replica[k];
        if (replica->requested && !replica->ended)
            request_drop(client, &replica->request);
        client_release(client, replica->body);
        client_release(client, replica->items);
        client_release(client, replica->records);
        memset(replica, 0, sizeof *replica);
    }
    client_release(client, merge->entries);
    merge->entries = NULL;
    merge->count = merge->capacity = 0;
    merge->responded = merge->suspects = merge->damaged = 0;
    merge->active = merge->key_unreadable = false;
}

static void merge_cancel_requests(struct client *client, struct merge *merge)
{
    for (uint32_t k = 0; k < merge->replicas; k++) {
        struct merge_replica *replica = &merge->per_replica[k];
        if (replica->requested && !replica->ended) {
            request_drop(client, &replica->request);
            replica->ended = true;
            replica->status = KHO_ECANCELED;
        }
    }
    merge->active = false;
}

static void merge_end(struct client *client, struct merge *merge, int status, struct kho_now now)
{
    merge_cancel_requests(client, merge);
    merge->end(client, merge, status, now);
}

/* --- Merging ---------------------------------------------------------------------------------- */

static bool merge_reserve(struct client *client, struct merge *merge, uint32_t count)
{
    if (count == 0)
        return true;
    merge->entries = client_allocate(client, (size_t)count * sizeof *merge->entries);
    merge->capacity = merge->entries != NULL ? count : 0;
    return merge->entries != NULL;
}

static struct position merge_item_position(const struct merge_item *item)
{
    return (struct position){item->entry.partition, item->entry.fingerprint};
}

/* Returns true if the record is too large to be included in a listing. Either the node omitted it
 * (`bytes` is NULL), or the node ignored the size limit. */
static bool record_too_large_to_list(const uint8_t *bytes, uint32_t len)
{
    struct record record;
    return bytes == NULL || record_decode_header(bytes, len, &record) < 0 ||
           record.raw_len > KHO_LIST_RECORD_MAX;
}

static bool merge_replica_sends_records(const struct merge *merge, uint32_t k)
{
    return merge->group != NULL || (merge->with_records && k == merge->records_replica);
}

/* Merges the item that replica `k` listed for a key into that key's entry. */
static void merge_add(const struct merge *merge, struct merge_entry *entry, uint32_t k,
                      const struct merge_item *item)
{
    const struct merge_replica *replica = &merge->per_replica[k];
    int order = version_compare(item->entry.version, entry->version);
    if (item->entry.state == WIRE_VALUE_UNKNOWN)
        entry->lost_value |= replica_bit(k);
    if (order < 0)
        return;
    if (order > 0) {
        entry->version = item->entry.version;
        entry->state = WIRE_VALUE_UNKNOWN;
        entry->have = entry->have_value = 0;
        entry->record = NULL;
        entry->record_len = 0;
        entry->large = false;
    }
    entry->have |= replica_bit(k);
    if (item->entry.state == WIRE_VALUE_UNKNOWN)
        return;
    entry->have_value |= replica_bit(k);
    entry->state = item->entry.state;
    if (merge_replica_sends_records(merge, k)) {
        entry->record_len = item->entry.record_len;
        entry->record = entry->record_len > 0 ? replica->records + item->record_offset : NULL;
        entry->large = entry->state == WIRE_PRESENT &&
                       record_too_large_to_list(entry->record, entry->record_len);
    }
}

/* Finds the smallest position before `next` that has not been merged yet. Returns false if there is
 * none. */
static bool merge_next_position(const struct merge *merge, struct position *ret_position)
{
    bool found = false;
    for (uint32_t k = 0; k < merge->replicas; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        if ((merge->responded & (1u << k)) == 0 || replica->next_item == replica->count)
            continue;
        struct position position = merge_item_position(&replica->items[replica->next_item]);
        if (position_compare(position, merge->next) < 0 &&
            (!found || position_compare(position, *ret_position) < 0)) {
            *ret_position = position;
            found = true;
        }
    }
    return found;
}

static int merge_responses(struct client *client, struct merge *merge)
{
    uint32_t max_entries = 0;
    merge->next = (struct position){merge->partition_to, {0}};
    merge->responded = merge->suspects = merge->damaged = 0;
    for (uint32_t k = 0; k < merge->replicas; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        if (!replica->requested || !replica->ended || replica->status != 0)
            continue;
        replica_mask_t bit = replica_bit(k);
        merge->responded |= bit;
        merge->suspects |= replica->suspect ? bit : 0;
        merge->damaged |= replica->damaged ? bit : 0;
        max_entries += replica->count;
        if (position_compare(replica->next, merge->next) < 0)
            merge->next = replica->next;
    }
    if (!merge_reserve(client, merge, max_entries))
        return -ENOMEM;
    struct position position;
    while (merge_next_position(merge, &position)) {
        KHO_ASSERT(merge->count < merge->capacity);
        struct merge_entry *entry = &merge->entries[merge->count++];
        *entry = (struct merge_entry){.position = position};
        for (uint32_t k = 0; k < merge->replicas; k++) {
            struct merge_replica *replica = &merge->per_replica[k];
            if ((merge->responded & (1u << k)) == 0 || replica->next_item == replica->count ||
                position_compare(merge_item_position(&replica->items[replica->next_item]),
                                 position) != 0)
                continue;
            merge_add(merge, entry, k, &replica->items[replica->next_item++]);
        }
    }
    return 0;
}

/* --- Votes ------------------------------------------------------------------------------------ */

static uint32_t merge_count_requests(const struct merge *merge, bool only_in_flight)
{
    uint32_t count = 0;
    for (uint32_t k = 0; k < merge->replicas; k++)
        count +=
            merge->per_replica[k].requested && !(only_in_flight && merge->per_replica[k].ended);
    return count;
}

/* Returns true if there are enough votes. If `count_in_flight` is set, it assumes that every
 * request in flight will succeed. */
static bool merge_has_quorum(const struct merge *merge, bool count_in_flight)
{
    replica_mask_t votes = 0, reported = 0;
    for (uint32_t k = 0; k < merge->replicas; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        if (!(count_in_flight ? replica->requested : replica->ended) || replica->status != 0 ||
            replica->damaged)
            continue;
        reported |= replica_bit(k);
        if (!replica->suspect)
            votes |= replica_bit(k);
    }
    return placements_voted(merge->placements, votes, reported);
}

/* Returns the reason why there are too few votes. Damage takes priority over an unreachable
 * replica, because a retry with a smaller range may avoid the damage. */
static int merge_quorum_error(const struct merge *merge)
{
    int status = KHO_EUNKNOWN;
    bool damaged = false;
    for (uint32_t k = 0; k < merge->replicas; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        damaged |= replica->damaged;
        if (!replica->ended || replica->status == 0)
            continue;
        if (replica->status == KHO_EEPOCHOLD || replica->status == -ENOMEM)
            return replica->status;
        status = status == KHO_EDENIED ? status : replica->status;
    }
    if (merge->key_unreadable && status != KHO_EDENIED)
        return KHO_EDAMAGED;
    return damaged && status != KHO_EDENIED ? KHO_EUNKNOWN : status;
}

bool merge_has_silent_replica(const struct merge *merge)
{
    for (uint32_t k = 0; k < merge->replicas; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        if (replica->requested && !replica->ended && replica->count == 0)
            return true;
    }
    return false;
}

bool merge_failed_temporarily(const struct merge *merge)
{
    for (uint32_t k = 0; k < merge->replicas; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        if (replica->ended && (replica->status == KHO_EDEADLINE || replica->status == KHO_EBUSY ||
                               replica->status == KHO_ESTOPPING))
            return true;
    }
    return false;
}

static int merge_send(struct client *client, struct merge *merge, uint32_t k, struct kho_now now);

/* Queries one more replica, preferring reachable ones. Returns false if no request could be
 * sent. */
static bool merge_send_next(struct client *client, struct merge *merge, struct kho_now now)
{
    for (int pass = 0; pass < 2; pass++)
        for (uint32_t k = 0; k < merge->replicas; k++) {
            if (merge->per_replica[k].requested || (merge->skip & (1u << k)) != 0)
                continue;
            uint32_t shard = routing_shard(client, merge->nodes[k], merge->from.partition);
            struct session *session = routing_session(client, merge->nodes[k], shard, now);
            uint64_t since = session != NULL ? session_not_serving_since(session) : 0;
            /* A replica that stopped serving less than MERGE_SILENCE_NS ago still counts as
             * reachable. */
            bool reachable = since == CLIENT_NEVER || now.mono_ns < since + MERGE_SILENCE_NS;
            if (!reachable && pass == 0)
                continue;
            if (merge_send(client, merge, k, now) == 0)
                return true;
        }
    return false;
}

/* Runs after a replica's response has completed or failed. Ends the merge if the page is complete
 * or cannot be completed. */
static void merge_advance(struct client *client, struct merge *merge, struct kho_now now)
{
    int rc;
    if (merge->by_quorum && !merge_has_quorum(merge, false)) {
        uint32_t waiting = merge_count_requests(merge, true);
        /* If the requests in flight can supply enough votes, no further replica is queried. An
         * extra replica sends only index entries, so it would respond before the one that is
         * reading records. It would complete the quorum, and the page would have no records. */
        if (merge_has_quorum(merge, true) || merge_send_next(client, merge, now) || waiting > 0)
            return;
        merge_end(client, merge, merge_quorum_error(merge), now);
        return;
    }
    if (!merge->by_quorum && merge_count_requests(merge, true) > 0)
        return;
    rc = merge_responses(client, merge);
    merge_end(client, merge, rc, now);
}

void merge_hedge(struct client *client, struct merge *merge, struct kho_now now)
{
    while (merge->active && merge_send_next(client, merge, now))
        ;
}

/* --- The response of one replica -------------------------------------------------------------- */

static bool merge_items_reserve(struct client *client, struct merge_replica *replica, uint32_t more)
{
    if (more <= replica->capacity - replica->count)
        return true;
    uint32_t capacity = (uint32_t)kho_max((uint64_t)replica->capacity * 2, replica->count + more);
    struct merge_item *items = client_grow(client, replica->items, replica->count * sizeof *items,
                                           capacity * sizeof *items);
    if (items == NULL)
        return false;
    replica->items = items;
    replica->capacity = capacity;
    return true;
}

/* Stores a copy of the item's encoded record, which is at `bytes`. Above the memory limit the
 * record is omitted, and must be fetched by fingerprint. Returns 0 or -ENOMEM. */
static int merge_store_record(struct client *client, struct merge_replica *replica,
                              struct merge_item *item, const uint8_t *bytes)
{
    size_t len = item->entry.record_len;
    if (replica->records_len + len > MERGE_RECORD_BYTES_MAX) {
        item->entry.record_len = 0;
        return 0;
    }
    if (len > replica->records_size - replica->records_len) {
        size_t size = kho_max(replica->records_size * 2, replica->records_len + len);
        uint8_t *records = client_grow(client, replica->records, replica->records_len, size);
        if (records == NULL)
            return -ENOMEM;
        replica->records = records;
        replica->records_size = size;
    }
    memcpy(replica->records + replica->records_len, bytes, len);
    item->record_offset = replica->records_len;
    replica->records_len += len;
    return 0;
}

static bool merge_item_valid(const struct merge *merge, const struct merge_replica *replica,
                             const struct merge_item *item)
{
    const struct wire_list_entry *entry = &item->entry;
    struct position position = merge_item_position(item);
    if (position_compare(position, merge->from) < 0 || position.partition >= merge->partition_to ||
        entry->version.counter < 1 || entry->version.counter > KHO_COUNTER_MAX)
        return false;
    if (replica->count > 0 &&
        position_compare(position, merge_item_position(&replica->items[replica->count - 1])) <= 0)
        return false;
    return entry->state == WIRE_PRESENT || entry->state == WIRE_TOMBSTONE ||
           entry->state == WIRE_VALUE_UNKNOWN;
}

static int merge_decode_entries(struct client *client, struct merge_replica *replica,
                                uint32_t count, const uint8_t *body, size_t len)
{
    struct merge *merge = replica->merge;
    bool records = merge_replica_sends_records(merge, (uint32_t)(replica - merge->per_replica));
    /* Limit the memory used by a node that sends more entries than requested. */
    if (replica->count + count > merge->limit + KHO_FRAME_ENTRIES_MAX)
        return KHO_EMALFORMED;
    if (!merge_items_reserve(client, replica, count))
        return -ENOMEM;
    for (uint32_t i = 0; i < count; i++) {
        struct merge_item item = {0};
        if (len < WIRE_LIST_ENTRY)
            return KHO_EMALFORMED;
        wire_list_entry_decode(body, &item.entry);
        body += WIRE_LIST_ENTRY;
        len -= WIRE_LIST_ENTRY;
        size_t record_len = item.entry.record_len;
        if (merge->group != NULL && record_len == 0) {
            merge->key_unreadable = true;
            return KHO_EDAMAGED;
        }
        if (record_len > len || (record_len > 0 && !records) ||
            !merge_item_valid(merge, replica, &item))
            return KHO_EMALFORMED;
        if (record_len > 0) {
            int rc = merge_store_record(client, replica, &item, body);
            if (rc != 0)
                return rc;
        }
        body += record_len;
        len -= record_len;
        replica->items[replica->count++] = item;
    }
    return len == 0 ? 0 : KHO_EMALFORMED;
}

static void merge_fail(struct client *client, struct merge_replica *replica, int status,
                       struct kho_now now)
{
    request_drop(client, &replica->request);
    replica->ended = true;
    replica->status = status;
    merge_advance(client, replica->merge, now);
}

static void merge_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct merge_replica *replica = request->owner;
    struct wire_list_header page;
    if (len < WIRE_LIST_HEADER) {
        merge_fail(client, replica, KHO_EMALFORMED, now);
        return;
    }
    wire_list_header_decode(body, &page);
    replica->suspect |= (header->flags & KHO_FRAME_SUSPECT) != 0;
    replica->damaged |= (header->flags & KHO_FRAME_DAMAGED) != 0;
    if (page.done)
        replica->next = (struct position){replica->merge->partition_to, {0}};
    else
        replica->next = (struct position){page.next_partition, page.next_fingerprint};
    int rc = merge_decode_entries(client, replica, header->count, body + WIRE_LIST_HEADER,
                                  len - WIRE_LIST_HEADER);
    if (rc != 0)
        merge_fail(client, replica, rc, now);
}

/* Returns true if the replica's `next` position is after merge->from and after its last entry. */
static bool merge_progressed(const struct merge *merge, const struct merge_replica *replica)
{
    if (position_compare(replica->next, merge->from) <= 0 ||
        replica->next.partition > merge->partition_to)
        return false;
    return replica->count == 0 ||
           position_compare(merge_item_position(&replica->items[replica->count - 1]),
                            replica->next) < 0;
}

static void merge_ended(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct merge_replica *replica = request->owner;
    if (status == 0 && !merge_progressed(replica->merge, replica))
        status = KHO_EMALFORMED;
    replica->ended = true;
    replica->status = status;
    /* A newer map ends a listing's merge at once. Votes from two epochs do not form a quorum (R5),
     * and the replica indices refer to the older map. */
    if (status == KHO_EEPOCHOLD && replica->merge->by_quorum)
        merge_end(client, replica->merge, status, now);
    else
        merge_advance(client, replica->merge, now);
}

static int merge_send(struct client *client, struct merge *merge, uint32_t k, struct kho_now now)
{
    struct merge_replica *replica = &merge->per_replica[k];
    KHO_ASSERT(k < merge->replicas && !replica->requested);
    bool is_record_source =
        merge->by_quorum ? merge_count_requests(merge, false) == 0 : k == merge->source;
    bool records = merge->with_records && is_record_source;
    uint32_t body_len = WIRE_LIST_REQUEST + (merge->group != NULL ? merge->group_len : 0);
    if (replica->body == NULL && (replica->body = client_allocate(client, body_len)) == NULL)
        return -ENOMEM;
    struct wire_list_request query = {
        .collection = merge->collection,
        .partition_from = merge->from.partition,
        .partition_to = merge->partition_to,
        .fingerprint = merge->from.fingerprint,
        .mode = merge->group != NULL ? KHO_LIST_GROUP
                : records            ? KHO_LIST_RECORDS
                                     : 0,
        .limit = merge->limit,
    };
    wire_list_request_encode(&query, replica->body);
    if (merge->group != NULL)
        memcpy(replica->body + WIRE_LIST_REQUEST, merge->group, merge->group_len);
    replica->merge = merge;
    replica->request = (struct request){
        .type = WIRE_LIST,
        .label = merge->label,
        .count = 1,
        .body = replica->body,
        .body_len = body_len,
        .deadline_ns = merge->deadline_ns,
        .stall_ns = merge->stall_ns,
        .frame = merge_frame,
        .end = merge_ended,
        .owner = replica,
    };
    uint32_t shard = routing_shard(client, merge->nodes[k], merge->from.partition);
    int rc = request_send(client, &replica->request, merge->nodes[k], shard, now);
    if (rc != 0)
        return rc;
    if (records)
        merge->records_replica = (uint8_t)k;
    replica->requested = true;
    return 0;
}

int merge_start(struct client *client, struct merge *merge, struct kho_now now)
{
    KHO_ASSERT(!merge->active && merge->replicas <= REPLICA_INDEXES_MAX);
    merge_stop(client, merge);
    uint32_t all = merge->replicas - replica_mask_count(merge->skip);
    bool quorum_only = merge->by_quorum && !placements_joint(merge->placements);
    uint32_t request_count =
        quorum_only ? (uint32_t)kho_min(placement_quorum(merge->placements.current), all) : all;
    KHO_ASSERT(request_count > 0);
    for (uint32_t i = 0; i < request_count; i++)
        if (!merge_send_next(client, merge, now)) {
            merge_stop(client, merge);
            return -ENOMEM;
        }
    merge->active = true;
    return 0;
}
