/* handle_group.c: LIST with KHO_LIST_GROUP, which returns the keys of one group, so that a client
 * can read them (R12.7) or erase them (R14) without the right to list anything else.
 *
 * The index has no keys, so a coroutine reads each record that may belong to the group, and
 * compares its placement key. Those are the records in one short range of fingerprints (key.h).
 *
 * The client must learn nothing about other groups, and a short key can be guessed from its
 * fingerprint. The returned cursor is therefore never derived from another group's fingerprint. A
 * page ends after a key of the group. A record that cannot be read may belong to any group. It ends
 * the listing with an entry that has neither a fingerprint nor a version. If a read fails only for
 * lack of memory, the request fails with -ENOMEM instead. */
#include "node/server/data/handle_group.h"

#include "node/rpc/auditing.h"
#include "node/rpc/request_fields.h"

#include <errno.h>

/* A brief listing does not read a record if its index entry has a greater length than this. */
enum { HEAD_RECORD_MAX = 256 << 10 };

/* Restricts the query to the group's partition and fingerprints, and returns the group's highest
 * fingerprint.high. If the cursor is already past the group, the query becomes empty. */
static uint64_t restrict_range(struct wire_list_request *query, const struct key_scheme *keys,
                               const uint8_t *group, uint32_t group_len)
{
    struct key_hash hash;
    uint32_t partition = key_locate(keys, group, group_len, &hash);
    struct key_fingerprint first = {.high = hash.high & KHO_GROUP_MASK};
    if (query->partition_from < partition || query->fingerprint.high < first.high)
        query->fingerprint = first;
    uint64_t last_high = hash.high | ~KHO_GROUP_MASK;
    bool past = query->partition_from > partition || query->fingerprint.high > last_high;
    query->partition_from = past ? partition + 1 : partition;
    query->partition_to = partition + 1;
    return last_high;
}

bool group_begin(struct request *request, const uint8_t *group, uint32_t group_len,
                 uint32_t state_bytes)
{
    struct conn *conn = request->conn;
    struct wire_list_request *query = &request->query;
    struct access_policy policy = {0};
    int status = access_policy_load(server_of(conn), &policy, query->collection);

    /* A group's name is the part of a key before the first separator, so it cannot contain one. */
    if (status == 0 && key_placement_len(policy.keys.separator, group, group_len) != group_len)
        status = KHO_EMALFORMED;
    if (status == 0) {
        request->last_high = restrict_range(query, &policy.keys, group, group_len);
        if (!access_is_replica(server_of(conn), query->partition_to - 1, policy.replicas))
            status = KHO_ENOTREPLICA;
    }

    /* The name is kept, because each stored key is compared with it (R12.7). */
    uint32_t body_size = state_bytes > 0 ? KHO_KEY_MAX + state_bytes : group_len;
    if (status == 0 && !request_body_allocate_admitted(request, body_size))
        status = -ENOMEM;
    if (status != 0) {
        coroutine_stop(request, status);
        return false;
    }

    memcpy(request->body, group, group_len);
    request->body_len = group_len;
    if (query->limit == 0 || query->limit > KHO_FRAME_ENTRIES_MAX)
        query->limit = KHO_FRAME_ENTRIES_MAX;

    auditing_group(request, &policy);
    coroutine_begin(request);
    return true;
}

void *group_state(const struct request *request)
{
    return request->body + KHO_KEY_MAX;
}

enum frame_result handle_group(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len)
{
    if (len - WIRE_LIST_REQUEST > KHO_KEY_MAX || !list_request_fields_valid(body))
        return FRAME_MALFORMED;

    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);

    wire_list_request_decode(body, &request->query);
    (void)group_begin(request, body + WIRE_LIST_REQUEST, len - WIRE_LIST_REQUEST, 0);
    return FRAME_DONE;
}

/* --- Responding ------------------------------------------------------------------------------- */

static uint8_t *group_reserve(struct request *request, uint32_t bytes)
{
    return conn_frame_reserve(request->conn, request, WIRE_LIST, request->id, WIRE_LIST_HEADER,
                              bytes);
}

/* Appends an entry, followed by the header and the key of `record` unless that is NULL. */
static void group_write(struct request *request, struct wire_list_entry entry,
                        const struct record *record)
{
    /* A listing never has values, except as a deliberate bug that the simulator must find. */
    bool whole = KHO_MUTATION(group_lists_values);
    entry.record_len =
        record == NULL ? 0 : (uint32_t)(whole ? record_size(record) : record_prefix_size(record));
    uint8_t *to = group_reserve(request, WIRE_LIST_ENTRY + entry.record_len);
    if (to == NULL)
        return;

    wire_list_entry_encode(&entry, to);
    if (record != NULL && whole) {
        record_encode(record, to + WIRE_LIST_ENTRY);
    } else if (record != NULL) {
        struct record without_hash = *record; /* the hash would let a client test a guessed value */
        without_hash.hash = (struct kho_id){{0}};
        record_encode_header(&without_hash, to + WIRE_LIST_ENTRY);
    }

    conn_frame_added(request->conn, WIRE_LIST_ENTRY + entry.record_len, 1);
    request->tally.entries++;
}

bool group_has(const struct request *request, const struct record *record)
{
    const struct map *map = store_map(request->conn->shared->store);
    uint16_t separator = map_key_scheme(map, request->query.collection).separator;
    size_t len = key_placement_len(separator, record->key, record->key_len);
    if (request->query.brief && object_key_name_len(record->key, record->key_len) < record->key_len)
        return false;
    return (len == request->body_len && memcmp(record->key, request->body, len) == 0) ||
           KHO_MUTATION(group_lists_others);
}

static void cursor_end(struct wire_list_request *cursor)
{
    cursor->partition_from = cursor->partition_to;
    cursor->fingerprint = (struct key_fingerprint){0};
}

static void cursor_after(struct wire_list_request *cursor, const struct wire_list_entry *entry)
{
    cursor->partition_from = entry->partition;
    cursor->fingerprint = entry->fingerprint;
    if (++cursor->fingerprint.low == 0 && ++cursor->fingerprint.high == 0)
        cursor_end(cursor);
}

void group_write_record(struct request *request, const struct read_slot *slot)
{
    const struct wire_list_entry entry = {.partition = slot->read.partition,
                                          .version = slot->read.record.version,
                                          .fingerprint = slot->entry.fingerprint,
                                          .state = slot->read.state};
    group_write(request, entry, &slot->read.record);
    request->page_entries++;
}

void group_write_unreadable(struct request *request, const struct read_slot *slot)
{
    /* The record may be of another group, so its entry has no fingerprint or version. */
    const struct wire_list_entry entry = {.partition = slot->read.partition,
                                          .state = WIRE_VALUE_UNKNOWN};
    metrics_note_error(&request->tally, KHO_EDAMAGED);
    group_write(request, entry, NULL);
    request->page_entries = request->query.limit;
}

/* Handles a completed read. If that fills the page, the cursor moves back to this entry, and the
 * later reads are ignored. */
static void group_deliver(struct request *request, const struct read_slot *slot)
{
    if (slot->read.status != 0) {
        group_write_unreadable(request, slot);
        request->done = true;
        cursor_end(&request->query);
    } else if (slot->read.state != WIRE_ABSENT && group_has(request, &slot->read.record)) {
        group_write_record(request, slot);
        if (request->page_entries < request->query.limit)
            return;
        request->done = true;
        cursor_after(&request->query, &slot->entry);
    }
}

int group_deliver_completed(struct request *request,
                            void (*deliver)(struct request *, const struct read_slot *))
{
    while (!queue_empty(&request->queued_slots)) {
        struct read_slot *slot =
            KHO_CONTAINER_OF(request->queued_slots.next, struct read_slot, link);
        if (!slot->completed)
            break;
        bool needed = request->page_entries < request->query.limit;
        if (needed && slot->read.status == -ENOMEM)
            return -ENOMEM;
        if (needed)
            deliver(request, slot);
        slot_end(slot);
    }
    return 0;
}

enum coroutine_result group_end(struct request *request, int status)
{
    if (status != 0) {
        coroutine_stop(request, status);
        return COROUTINE_DONE;
    }
    if (!queue_empty(&request->queued_slots))
        return COROUTINE_BLOCKED;

    const struct wire_list_request *cursor = &request->query;
    struct wire_list_header header = {.next_partition = cursor->partition_from,
                                      .next_fingerprint = cursor->fingerprint,
                                      .done = cursor->partition_from >= cursor->partition_to};

    /* The cursor may have left the group's partition, but its range always ends right after it. */
    bool damaged =
        store_unknown_marker(request->conn->shared->store, cursor->partition_to - 1) != 0;
    if (group_reserve(request, 0) != NULL) {
        uint8_t *body = conn_frame_body(request->conn, request);
        KHO_ASSERT(body != NULL);
        wire_list_header_encode(&header, body);
        conn_frame_end(request->conn, damaged ? KHO_FRAME_DAMAGED : 0, 0);
    }
    request_end(request);
    return COROUTINE_DONE;
}

/* --- Reading ---------------------------------------------------------------------------------- */

bool group_next(struct request *request, struct wire_list_entry *ret_entry)
{
    struct wire_list_request *cursor = &request->query;
    if (cursor->partition_from >= cursor->partition_to ||
        !store_next(request->conn->shared->store, cursor->collection, cursor->partition_from,
                    cursor->fingerprint, ret_entry) ||
        ret_entry->fingerprint.high > request->last_high) {
        cursor_end(cursor);
        return false;
    }
    return true;
}

struct read_slot *group_read(struct request *request, const struct wire_list_entry *entry,
                             enum coroutine_result *ret_why)
{
    struct server *server = server_of(request->conn);
    struct read_slot *slot = slot_begin(request, store_record_size_max(entry->record_len),
                                        KHO_RECORD_PREFIX_MAX, ret_why);
    if (slot == NULL)
        return NULL;

    slot->entry = *entry;
    slot->read.collection = request->query.collection;
    slot->read.partition = entry->partition;

    /* A read without a key finds its record by fingerprint, which is the top 72 bits of the
     * hash. */
    slot->read.hash = (struct key_hash){.high = entry->fingerprint.high,
                                        .low = (uint64_t)entry->fingerprint.low << 56};

    /* A sequential read does not delay its block's eviction from the cache, and fails instead of
     * waiting for memory. */
    slot->read.sequential = true;
    slot->read.needs_value = KHO_MUTATION(group_lists_values) ? NULL : store_needs_no_value;
    slot->read_started = true;
    queue_push(&request->queued_slots, &slot->link);

    /* Charge each read to the rate limit, even if the record turns out to be in another group. */
    conn_charge(request->conn, 1, 0);
    if (store_read(server->store, &slot->read, server->shared.now))
        slot_completed(slot);
    return slot;
}

bool group_omits(const struct request *request, const struct wire_list_entry *entry)
{
    return request->query.brief && entry->record_len > HEAD_RECORD_MAX;
}

bool group_read_next(struct request *request, const struct wire_list_entry *entry,
                     enum coroutine_result *ret_why)
{
    if (!group_omits(request, entry) && group_read(request, entry, ret_why) == NULL)
        return false;
    cursor_after(&request->query, entry);
    return true;
}

enum coroutine_result handle_group_run(struct request *request)
{
    struct server *server = server_of(request->conn);
    int status;
    while ((status = group_deliver_completed(request, group_deliver)) == 0 && !request->done) {
        struct wire_list_entry entry;
        enum coroutine_result why = COROUTINE_BLOCKED;
        if (server->work_units_left == 0)
            return COROUTINE_YIELD;
        server->work_units_left--;

        request->done = !group_next(request, &entry);
        if (!request->done && !group_read_next(request, &entry, &why))
            return why;
    }
    return group_end(request, status);
}
