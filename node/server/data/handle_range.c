/* handle_range.c: LIST of a range of one group, which returns its first keys in their order.
 *
 * A coroutine first brings the group's key order (key_order.h) up to date. It reads the records
 * that no request has scanned yet, and then the unread ones. The order then has every key that was
 * in the index when the request arrived, so the coroutine takes the page's keys from it. It reads
 * and lists their records as handle_group.c does. Each key costs one work unit in each phase.
 *
 * Failure: a record that cannot be read ends the listing as in handle_group.c, unless its key is
 * known to be outside the page. If the order lacks the next key or is taken away, the page ends
 * early. If it is still empty, the coroutine begins again with a new order, but only a few times
 * before it fails with KHO_EBUSY. */
#include "node/server/data/handle_range.h"

#include "node/base/key_order.h"
#include "node/rpc/request_fields.h"
#include "node/server/data/handle_group.h"

enum { ORDERS_PER_REQUEST_MAX = 8 };

/* A phase begins when all reads of the previous one have been delivered. */
enum range_phase {
    RANGE_ACQUIRE,
    RANGE_SCAN,
    RANGE_UNREAD,
    RANGE_PAGE,
    RANGE_PARTIAL, /* the page ends, and the range may have more keys */
    RANGE_COMPLETE /* the page ends, and so does the listing */
};

struct range_listing {
    struct key_range range; /* what follows the last key whose read has been issued */
    struct key_order_user user;
    enum range_phase phase;
    uint32_t partition;
    uint32_t orders; /* how many it has acquired */
};

static struct server *server_for(const struct request *request)
{
    return server_of(request->conn);
}

static void range_release(struct request *request)
{
    struct server *server = server_for(request);
    key_order_release(server->env, &request->range->user, request->page_entries,
                      server->shared.now.mono_ns);
}

enum frame_result handle_range(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len)
{
    struct key_range range;
    if (!list_request_fields_valid(body) ||
        !key_range_decode(body, body + WIRE_LIST_REQUEST, len - WIRE_LIST_REQUEST, &range))
        return FRAME_MALFORMED;
    uint32_t name_at = WIRE_LIST_REQUEST + key_range_size(&range);
    if (len - name_at > KHO_KEY_MAX)
        return FRAME_MALFORMED;

    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);

    /* The cursor is ignored, so the audit log gets the whole group. */
    wire_list_request_decode(body, &request->query);
    request->query.partition_from = 0;
    request->query.fingerprint = (struct key_fingerprint){0};
    if (!group_begin(request, body + name_at, len - name_at, sizeof *request->range))
        return FRAME_DONE;

    request->range = group_state(request);
    *request->range =
        (struct range_listing){.range = range, .partition = request->query.partition_to - 1};
    request->release = range_release;
    return FRAME_DONE;
}

/* Finds the index entry with this fingerprint. Returns false if there is none. */
static bool index_has(const struct request *request, struct key_fingerprint fingerprint,
                      struct wire_list_entry *ret_entry)
{
    return store_next(server_for(request)->store, request->query.collection,
                      request->range->partition, fingerprint, ret_entry) &&
           key_fingerprint_compare(ret_entry->fingerprint, fingerprint) == 0;
}

static void sort_key_of(const struct request *request, const struct record *record,
                        struct key_bound *ret_key)
{
    const struct map *map = store_map(server_for(request)->store);
    key_range_sort_key(&request->range->range, map_key_scheme(map, request->query.collection).seed,
                       record->key, record->key_len, ret_key);
}

static uint32_t checksum_of(const struct key_bound *key)
{
    return (uint32_t)XXH3_64bits(key->bytes, key->len);
}

/* --- Completed reads -------------------------------------------------------------------------- */

/* Passes the result of a read to the order, which may be taken away at each step. */
static void order_learn(struct request *request, const struct read_slot *slot)
{
    struct shard_env *env = server_for(request)->env;
    const struct key_order_user *user = &request->range->user;
    const struct store_read *read = &slot->read;
    const struct key_fingerprint fingerprint = slot->entry.fingerprint;
    const bool has_record = read->status == 0 && read->state != WIRE_ABSENT;

    /* The entry stays unread if it has changed during the read, or if that has failed. */
    struct wire_list_entry entry;
    bool unread = index_has(request, fingerprint, &entry) &&
                  (!has_record || version_compare(entry.version, read->record.version) != 0);
    if (user->order != NULL)
        key_order_set_unread(env, user->order, fingerprint, unread);

    if (user->order != NULL && has_record && group_has(request, &read->record)) {
        struct key_bound key;
        sort_key_of(request, &read->record, &key);
        key_order_add(env, user->order, &key, fingerprint);
    }

    /* The reads of a scan are delivered in order, so all lower entries have been read too. */
    if (user->order != NULL && request->range->phase == RANGE_SCAN) {
        struct key_order_scan *scan = key_order_scan(user->order);
        if (key_fingerprint_compare(scan->next, fingerprint) < 0)
            scan->next = fingerprint;
    }
}

/* Lists the record of one of the page's keys. Another key with the same fingerprint may have taken
 * its place, and that belongs elsewhere in the order. */
static void page_add(struct request *request, const struct read_slot *slot)
{
    struct key_bound key;
    if (slot->read.state == WIRE_ABSENT || !group_has(request, &slot->read.record))
        return;
    sort_key_of(request, &slot->read.record, &key);
    if (checksum_of(&key) == slot->index)
        group_write_record(request, slot);
}

static void range_deliver(struct request *request, const struct read_slot *slot)
{
    if (request->range->phase != RANGE_PAGE)
        order_learn(request, slot);

    if (slot->read.status != 0) {
        group_write_unreadable(request, slot);
        request->range->phase = RANGE_COMPLETE;
    } else if (request->range->phase == RANGE_PAGE) {
        page_add(request, slot);
    }
}

/* --- The phases ------------------------------------------------------------------------------- */

/* Each of the following functions handles one key of its phase, or ends that phase. It returns
 * false and sets *ret_why if the coroutine must wait. */

static bool phase_end(struct request *request, enum range_phase next,
                      enum coroutine_result *ret_why)
{
    *ret_why = COROUTINE_BLOCKED;
    if (!queue_empty(&request->queued_slots))
        return false;
    request->range->phase = next;
    request->query.partition_from = request->range->partition;
    request->query.fingerprint = (struct key_fingerprint){0};
    return true;
}

/* Ends a phase that its order can no longer serve. */
static bool phase_give_up(struct request *request, enum coroutine_result *ret_why)
{
    return phase_end(request, request->page_entries > 0 ? RANGE_PARTIAL : RANGE_ACQUIRE, ret_why);
}

static bool scan_step(struct request *request, enum coroutine_result *ret_why)
{
    struct key_order_scan *scan = key_order_scan(request->range->user.order);
    struct wire_list_request *cursor = &request->query;
    struct wire_list_entry entry;

    /* Other requests may have scanned further. */
    if (key_fingerprint_compare(cursor->fingerprint, scan->next) < 0)
        cursor->fingerprint = scan->next;
    if (!scan->complete && group_next(request, &entry))
        return group_read_next(request, &entry, ret_why);

    if (!phase_end(request, RANGE_UNREAD, ret_why))
        return false;
    scan->complete = true;
    return true;
}

static bool unread_step(struct request *request, enum coroutine_result *ret_why)
{
    struct key_order *order = request->range->user.order;
    struct wire_list_request *cursor = &request->query;
    struct key_fingerprint fingerprint;
    struct wire_list_entry entry;
    if (cursor->partition_from == cursor->partition_to ||
        !key_order_next_unread(order, cursor->fingerprint, &fingerprint))
        return phase_end(request, RANGE_PAGE, ret_why);

    if (index_has(request, fingerprint, &entry) && !group_omits(request, &entry))
        return group_read_next(request, &entry, ret_why);
    key_order_set_unread(server_for(request)->env, order, fingerprint, false);
    return true;
}

static bool page_step(struct request *request, enum coroutine_result *ret_why)
{
    struct range_listing *listing = request->range;
    struct key_fingerprint fingerprint;
    struct wire_list_entry entry;
    struct key_bound key;
    enum key_order_result result =
        key_order_first(listing->user.order, &listing->range, &key, &fingerprint);
    if (result == KEY_ORDER_END)
        return phase_end(request, RANGE_COMPLETE, ret_why);
    if (result == KEY_ORDER_UNKNOWN)
        return phase_give_up(request, ret_why);

    /* The reads in flight may fill the page. */
    if (request->page_entries + request->slots_held >= request->query.limit)
        return phase_end(request, RANGE_PARTIAL, ret_why);

    if (!index_has(request, fingerprint, &entry)) {
        key_order_remove(server_for(request)->env, listing->user.order, &key);
        return true;
    }

    struct read_slot *slot = group_read(request, &entry, ret_why);
    if (slot == NULL)
        return false;
    slot->index = checksum_of(&key);
    key_range_pass(&listing->range, key.bytes, key.len);
    return true;
}

/* Takes an order, and begins its scan. Returns like key_order_acquire(). */
static int range_acquire(struct request *request)
{
    struct range_listing *listing = request->range;
    const struct key_order_group group = {.collection = request->query.collection,
                                          .partition = listing->partition,
                                          .first_high = request->last_high & KHO_GROUP_MASK,
                                          .heads_only = request->query.brief,
                                          .name = request->body,
                                          .name_len = request->body_len};
    range_release(request);
    if (++listing->orders > ORDERS_PER_REQUEST_MAX)
        return KHO_EBUSY;

    listing->phase = RANGE_SCAN;
    return key_order_acquire(server_for(request)->env, &group, &listing->range, listing->orders > 1,
                             &listing->user);
}

static bool range_step(struct request *request, enum coroutine_result *ret_why)
{
    const struct range_listing *listing = request->range;
    if (listing->user.order == NULL)
        return phase_give_up(request, ret_why);
    if (listing->phase == RANGE_SCAN)
        return scan_step(request, ret_why);
    return listing->phase == RANGE_UNREAD ? unread_step(request, ret_why)
                                          : page_step(request, ret_why);
}

enum coroutine_result handle_range_run(struct request *request)
{
    struct server *server = server_for(request);
    const struct range_listing *listing = request->range;
    int status;
    while ((status = group_deliver_completed(request, range_deliver)) == 0 &&
           listing->phase < RANGE_PARTIAL) {
        enum coroutine_result why = COROUTINE_BLOCKED;
        if (server->work_units_left == 0)
            return COROUTINE_YIELD;
        server->work_units_left--;

        if (listing->phase == RANGE_ACQUIRE && (status = range_acquire(request)) != 0)
            break;
        if (!range_step(request, &why))
            return why;
    }

    request->query.partition_from = listing->partition + (listing->phase == RANGE_COMPLETE);
    request->query.fingerprint = (struct key_fingerprint){0};
    return group_end(request, status);
}
