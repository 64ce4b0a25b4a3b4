/* handle_list.c: LIST, which returns the entries of a range of partitions in order, optionally with
 * their records.
 *
 * A coroutine iterates over the index from the cursor. Cached records are looked up in groups of up
 * to STORE_LOOKUP_BATCH, so that their CPU cache misses overlap. Other records are read ahead, up
 * to SERVER_LIST_WINDOW at a time, and the store sorts those reads by disk location. Entries are
 * always written in the order of (partition, fingerprint). The response to one request is called a
 * page. A page ends at its limit of entries or bytes, or at the end of the range. Its last frame
 * has the next cursor.
 *
 * Partitions that this shard does not hold, or that the request excludes, are skipped. An
 * unreadable record is listed with its version and WIRE_VALUE_UNKNOWN, so that the client reads it
 * from another replica. */
#include "node/server/data/handle_list.h"

#include "node/rpc/access.h"
#include "node/rpc/request.h"
#include "node/rpc/request_fields.h"

#include <errno.h>

enum frame_result handle_list(struct conn *conn, const struct wire_header *header,
                              const uint8_t *body, uint32_t len)
{
    struct wire_list_request query;
    struct access_policy policy = {0};
    if (len < WIRE_LIST_REQUEST || body[LIST_AT_MODE] > KHO_LIST_FROM_DISK ||
        !list_request_fields_valid(body))
        return FRAME_MALFORMED;
    wire_list_request_decode(body, &query);

    /* The request may end with one byte per partition, which limits the mode there (enum
     * wire_listed). */
    uint32_t modes_len = len - WIRE_LIST_REQUEST;
    if (modes_len > 0 && (query.mode == KHO_LIST_FROM_DISK ||
                          modes_len != query.partition_to - query.partition_from))
        return FRAME_MALFORMED;

    int status = access_policy_load(server_of(conn), &policy, query.collection);
    if (status == 0 && (query.partition_from > query.partition_to ||
                        query.partition_to > store_map(conn->shared->store)->partitions))
        status = KHO_EMALFORMED;
    /* A deleted file can still be read, so the records would seem to be safe on the disk. */
    if (status == 0 && query.mode == KHO_LIST_FROM_DISK && server_of(conn)->files_lost > 0)
        status = KHO_EDAMAGED;
    if (status < 0) {
        request_send_status(conn, header->type, header->request, status);
        return FRAME_DONE;
    }

    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);

    if (modes_len > 0 && !request_body_allocate_admitted(request, modes_len)) {
        coroutine_stop(request, -ENOMEM);
        return FRAME_DONE;
    }
    if (modes_len > 0)
        memcpy(request->body, body + WIRE_LIST_REQUEST, modes_len);
    request->body_len = modes_len;

    /* A listing from disk evicts only the blocks that were cached before its first page. Later ones
     * have come from the disk since, and need not be read twice. */
    struct server *server = server_of(conn);
    if (query.mode == KHO_LIST_FROM_DISK && query.partition_from == 0 &&
        key_fingerprint_compare(query.fingerprint, (struct key_fingerprint){0}) == 0)
        server->disk_listing_ns = server->shared.now.mono_ns;

    request->query = query;
    request->replicas = policy.replicas;

    /* A principal with a rate limit may get shorter pages than it has asked for. */
    request->query.limit =
        account_page_entries(&conn->shared->accounts, conn->account, query.limit);
    coroutine_begin(request);
    return FRAME_DONE;
}

/* Returns the request's enum wire_listed for a partition of its range. */
static uint8_t list_partition_mode(const struct request *request, uint32_t partition)
{
    uint32_t index = request->body_len - (request->query.partition_to - partition);
    return request->body_len > 0 ? request->body[index] : WIRE_LISTED_RECORDS;
}

static bool list_wants_record(const struct request *request, const struct wire_list_entry *entry)
{
    return list_partition_mode(request, entry->partition) >= WIRE_LISTED_RECORDS &&
           (entry->state != WIRE_TOMBSTONE || request->body_len == 0);
}

/* Returns the cursor that follows an entry. After the highest fingerprint, that is the start of the
 * next partition. */
static void list_cursor_after(const struct wire_list_entry *entry, uint32_t *ret_partition,
                              struct key_fingerprint *ret_fingerprint)
{
    struct key_fingerprint fingerprint = entry->fingerprint;
    uint32_t partition = entry->partition;
    fingerprint.low++;
    if (fingerprint.low == 0)
        fingerprint.high++;
    if (fingerprint.low == 0 && fingerprint.high == 0)
        partition++;
    *ret_partition = partition;
    *ret_fingerprint = fingerprint;
}

static void list_set_header(struct request *request, const struct wire_list_header *header)
{
    uint8_t *at = conn_frame_body(request->conn, request);
    if (at == NULL)
        return;
    wire_list_header_encode(header, at);
    conn_frame_add_flags(request->conn, request->flags);
}

/* Appends an entry to the response, followed by `record` unless that is NULL. */
static void list_write(struct request *request, const struct wire_list_entry *entry,
                       const struct record *record)
{
    uint32_t bytes = WIRE_LIST_ENTRY + entry->record_len;
    uint8_t *to =
        conn_frame_reserve(request->conn, request, WIRE_LIST, request->id, WIRE_LIST_HEADER, bytes);
    if (to == NULL)
        return;

    wire_list_entry_encode(entry, to);
    if (record != NULL && request->query.brief)
        record_encode_header(record, to + WIRE_LIST_ENTRY);
    else if (record != NULL)
        record_encode(record, to + WIRE_LIST_ENTRY);
    conn_frame_added(request->conn, bytes, 1);

    request->tally.entries++;
    if (entry->state == WIRE_VALUE_UNKNOWN)
        metrics_note_error(&request->tally, KHO_EDAMAGED);

    /* The frame may be sealed after any entry, so its header always has the cursor that follows. */
    struct wire_list_header header = {0};
    list_cursor_after(entry, &header.next_partition, &header.next_fingerprint);
    list_set_header(request, &header);
}

/* Updates `entry` from a completed read, and sets *ret_record to the record to send, or to NULL.
 * Returns false if the record no longer exists. */
static bool list_apply_read_result(const struct request *request, const struct store_read *read,
                                   struct wire_list_entry *entry, const struct record **ret_record)
{
    *ret_record = NULL;
    entry->record_len = 0;
    if (read->status == -ENOMEM) {
        /* There is no memory for the record: list only the entry, and the client fetches the record
         * with READ. */
        return true;
    } else if (read->status != 0) {
        entry->state = WIRE_VALUE_UNKNOWN;
    } else if (read->state == WIRE_ABSENT) {
        return false;
    } else {
        /* The key may have been overwritten since its index entry was listed. Returning the newer
         * version is equally valid. */
        const struct record *record = &read->record;
        entry->version = record->version;
        entry->state = read->state;

        /* A large record is left out too, and the client fetches it with READ. */
        if (record_prefix_size(record) + record->raw_len > KHO_LIST_RECORD_MAX)
            return true;
        entry->record_len =
            (uint32_t)(request->query.brief ? record_prefix_size(record) : record_size(record));
        *ret_record = record;
    }
    return true;
}

/* Writes the slot's entry to the response, unless its record no longer exists, and releases the
 * slot. The slot must have no read in flight. */
static void list_deliver(struct read_slot *slot)
{
    struct wire_list_entry entry = slot->entry;
    const struct record *record = NULL;
    entry.record_len = 0;
    if (!slot->read_started || list_apply_read_result(slot->request, &slot->read, &entry, &record))
        list_write(slot->request, &entry, record);
    slot_end(slot);
}

static void list_deliver_completed(struct request *request)
{
    while (!queue_empty(&request->queued_slots)) {
        struct read_slot *slot =
            KHO_CONTAINER_OF(request->queued_slots.next, struct read_slot, link);
        if (!slot->completed)
            return;
        queue_remove(&slot->link);
        list_deliver(slot);
    }
}

static enum coroutine_result list_finish(struct request *request)
{
    struct conn *conn = request->conn;
    struct wire_list_header header = {.next_partition = request->query.partition_from,
                                      .next_fingerprint = request->query.fingerprint,
                                      .done = request->query.partition_from >=
                                              request->query.partition_to};
    if (conn_frame_reserve(conn, request, WIRE_LIST, request->id, WIRE_LIST_HEADER, 0) != NULL) {
        list_set_header(request, &header);
        conn_frame_end(conn, 0, 0);
    }
    request_end(request);
    return COROUTINE_DONE;
}

/* Finds the next entry at the cursor. If the partition has none, it advances the cursor to the next
 * partition and returns false. */
static bool list_next(struct request *request, struct wire_list_request *cursor,
                      struct wire_list_entry *ret_entry)
{
    struct server *server = server_of(request->conn);
    bool replica = list_partition_mode(request, cursor->partition_from) != WIRE_LISTED_NOTHING &&
                   access_is_replica(server, cursor->partition_from, request->replicas);
    if (replica && store_unknown_marker(server->store, cursor->partition_from) != 0)
        request->flags |= KHO_FRAME_DAMAGED;
    if (replica && store_next(server->store, cursor->collection, cursor->partition_from,
                              cursor->fingerprint, ret_entry))
        return true;
    cursor->partition_from++;
    cursor->fingerprint = (struct key_fingerprint){0};
    return false;
}

static void list_prepare_read(const struct request *request, const struct wire_list_entry *entry,
                              struct store_read *read)
{
    read->collection = request->query.collection;
    read->partition = entry->partition;
    read->hash.high = entry->fingerprint.high;
    read->hash.low = (uint64_t)entry->fingerprint.low << 56;
    read->sequential = true;
    read->needs_value = request->query.brief ? store_needs_no_value : NULL;
}

/* Issues the read for an entry, or queues the entry without a record. Returns false and sets
 * *ret_why if the coroutine must wait. */
static bool list_issue(struct request *request, const struct wire_list_entry *entry,
                       enum coroutine_result *ret_why)
{
    struct server *server = server_of(request->conn);

    /* Mode 0 lists only the index entries. In any mode, a damaged or large record gets only its
     * entry. */
    bool readable = entry->state == WIRE_PRESENT || entry->state == WIRE_TOMBSTONE;
    bool wanted = request->query.mode != 0 && readable &&
                  entry->record_len <= KHO_LIST_RECORD_MAX && list_wants_record(request, entry);

    /* Evict the record from the cache even if it is too large to list: the client READs it next. */
    if (request->query.mode == KHO_LIST_FROM_DISK)
        store_evict(server->store, request->query.collection, entry, server->disk_listing_ns);

    /* Entries must stay in order, so even one without a record needs a slot if earlier reads are
     * pending. */
    if (!wanted && queue_empty(&request->queued_slots)) {
        struct wire_list_entry bare = *entry;
        bare.record_len = 0;
        list_write(request, &bare, NULL);
        return true;
    }

    uint32_t bytes = wanted ? store_record_size_max(entry->record_len) : 0;
    struct read_slot *slot = slot_begin(request, bytes, bytes, ret_why);
    if (slot == NULL)
        return false;

    slot->entry = *entry;
    list_prepare_read(request, entry, &slot->read);
    queue_push(&request->queued_slots, &slot->link);
    request->page_bytes += wanted ? entry->record_len : 0;
    slot->read_started = wanted;
    if (!wanted || store_read(server->store, &slot->read, server->shared.now))
        slot_completed(slot);
    return true;
}

static bool list_page_full(const struct request *request)
{
    const struct conn *conn = request->conn;
    return request->query.partition_from >= request->query.partition_to ||
           request->page_entries >= request->query.limit ||
           request->page_bytes >= account_page_tokens(&conn->shared->accounts, conn->account,
                                                      &conn->account->bytes, SERVER_LIST_BYTES_MAX);
}

/* Appends one entry, whose record was found in the cache, to the response. Returns false if the
 * page is full, the connection has too many unsent bytes, or the buffer budget is exhausted. */
static bool list_group_write(struct request *request, const struct store_read *read,
                             const struct wire_list_entry *listed)
{
    struct conn *conn = request->conn;
    struct wire_list_entry entry = *listed;
    const struct record *record;
    bool exists = list_apply_read_result(request, read, &entry, &record);
    uint32_t bytes = WIRE_LIST_ENTRY + entry.record_len;

    /* This check must not be stricter than the one in slot_begin(). Otherwise entries would be
     * refused here and then read one at a time, and each would waste a whole batch of cache
     * lookups. */
    uint64_t outstanding_bytes = conn->unsent_bytes;
    if (list_page_full(request) || !coroutine_may_write(server_of(conn), bytes) ||
        (outstanding_bytes > 0 && outstanding_bytes + bytes > CONN_UNSENT_MAX))
        return false;

    if (exists)
        list_write(request, &entry, record);
    request->page_bytes += entry.record_len;
    request->page_entries++;
    return true;
}

/* Looks up the next STORE_LOOKUP_BATCH entries at the cursor, and writes them until one is not
 * cached or does not fit. The cursor then stops before that entry. Returns false if it has written
 * nothing and the range is not exhausted; the caller must then handle the next entry with
 * list_issue(). */
static bool list_write_cached(struct request *request)
{
    struct server *server = server_of(request->conn);
    struct wire_list_request cursor = request->query;
    struct wire_list_entry entries[STORE_LOOKUP_BATCH];
    struct store_read reads[STORE_LOOKUP_BATCH] = {{0}};
    uint32_t count = 0, written = 0;

    /* Advance a copy of the cursor, because it is not known yet how many of these entries can be
     * written. */
    while (count < STORE_LOOKUP_BATCH && cursor.partition_from < cursor.partition_to &&
           server->work_units_left > 0) {
        server->work_units_left--;
        if (!list_next(request, &cursor, &entries[count]))
            continue;
        if (!list_wants_record(request, &entries[count]))
            break;
        list_cursor_after(&entries[count], &cursor.partition_from, &cursor.fingerprint);
        list_prepare_read(request, &entries[count], &reads[count]);
        count++;
    }

    /* Bit i of `done` is set if read i has completed. Each such read must be ended, even if its
     * entry is not written. */
    uint32_t done = store_read_cached(server->store, reads, count);
    while (written < count && (done >> written & 1) != 0 &&
           list_group_write(request, &reads[written], &entries[written]))
        written++;
    for (uint32_t remaining = done; remaining != 0; remaining &= remaining - 1)
        store_read_end(server->store, &reads[__builtin_ctz(remaining)]);

    request->query = cursor;
    /* Move the cursor back, so that it does not reveal an unsent and unaudited entry (R13). */
    if (written > 0 && written < count) {
        list_cursor_after(&entries[written - 1], &request->query.partition_from,
                          &request->query.fingerprint);
    } else if (written < count) {
        request->query.partition_from = entries[0].partition;
        request->query.fingerprint = entries[0].fingerprint;
    }
    return written > 0 || request->query.partition_from == cursor.partition_to;
}

enum coroutine_result handle_list_run(struct request *request)
{
    struct server *server = server_of(request->conn);
    struct conn *conn = request->conn;
    list_deliver_completed(request);

    while (!list_page_full(request)) {
        struct wire_list_entry entry;
        enum coroutine_result why = COROUTINE_BLOCKED;
        if (conn->unsent_bytes >= CONN_UNSENT_MAX)
            return COROUTINE_BLOCKED;
        if (!coroutine_may_write(server, RESPONSE_BUFFER_MIDDLE))
            return COROUTINE_STARVED;
        if (server->work_units_left == 0)
            return COROUTINE_YIELD;

        /* Cached records need no read slot, but they must not overtake the entries whose reads are
         * pending. */
        if (request->query.mode == KHO_LIST_RECORDS && queue_empty(&request->queued_slots) &&
            list_partition_mode(request, request->query.partition_from) > WIRE_LISTED_INDEX &&
            list_write_cached(request))
            continue;

        /* list_write_cached() may have used up the work units without advancing the cursor. One
         * entry is handled anyway, or every step would repeat the same lookups and make no
         * progress. */
        server->work_units_left -= server->work_units_left > 0;
        if (!list_next(request, &request->query, &entry))
            continue;
        if (!list_issue(request, &entry, &why))
            return why;
        request->page_entries++;
        list_cursor_after(&entry, &request->query.partition_from, &request->query.fingerprint);
        list_deliver_completed(request);
    }

    return queue_empty(&request->queued_slots) ? list_finish(request) : COROUTINE_BLOCKED;
}

void handle_list_done(struct read_slot *slot)
{
    struct request *request = slot->request;
    slot_completed(slot);
    if (request->error == 0)
        return;
    slot_end(slot);
    coroutine_finish_if_stopped(request);
}
