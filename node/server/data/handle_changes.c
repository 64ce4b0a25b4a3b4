/* handle_changes.c: CHANGES, which raises a collection's fence and lists the versions above a
 * feed's cursor (R9).
 *
 * A fence makes the shard refuse new versions at or below it, from the moment the request arrives.
 * The request waits until the fence is durable and all earlier writes are in the index. After that,
 * only a copy of a version that a quorum has accepted can appear at or below the fence. A coroutine
 * then lists the changes, partition by partition, until the page is full.
 *
 * If the fence or one of those writes cannot be made durable, the request is refused: a restart
 * might forget the fence, or find the write. A partition with a damage marker is reported as
 * unknown, and the others are listed as usual. */
#include "node/server/data/handle_changes.h"

#include "node/rpc/access.h"
#include "node/rpc/request.h"

#include <errno.h>

/* A page ends after this many batches (about 2 million index entries) even if it lists few changes,
 * so that the client sees the progress of a long listing. */
enum { CHANGES_BATCHES_MAX = 1 << 16 };
/* A margin for the difference between this node's clock and a client's estimate of the time. */
enum { CHANGES_LEAD_MARGIN_MS = 1000 };

/* Returns the highest fence that a client may set. While the logical clock (R15) is only slightly
 * ahead, writers use the wall clock. So must this limit, or a fence would refuse their writes. */
static uint64_t changes_fence_limit(const struct store *store, struct kho_now now)
{
    uint64_t time_ms = store_clock(store, LOGICAL_VERSION, now);
    if (time_ms <= now.wall_ms + LOGICAL_LEAD_MIN_MS + KHO_FEED_LAG_MS + CHANGES_LEAD_MARGIN_MS)
        time_ms = kho_max(now.wall_ms, KHO_FEED_LAG_MS);
    return kho_max(version_counter_at(time_ms - KHO_FEED_LAG_MS), store_map(store)->watermark);
}

enum frame_result handle_changes(struct conn *conn, const struct wire_header *header,
                                 const uint8_t *body, uint32_t len)
{
    struct server *server = server_of(conn);
    struct kho_now now = server->shared.now;
    struct wire_changes_request query;
    struct access_policy policy = {0};
    if (header->count != 1 || len != WIRE_CHANGES_REQUEST ||
        !wire_changes_request_decode(body, &query))
        return FRAME_MALFORMED;

    /* The shard lowers a fence that is too late by its own clock (R9.2). The response tells the
     * client which fence was set. */
    uint64_t fence = kho_min(query.fence, changes_fence_limit(server->store, now));
    int status = access_policy_load(server, &policy, query.range.collection);
    if (status == 0 && (query.range.partition_from > query.range.partition_to ||
                        query.range.partition_to > store_map(server->store)->partitions))
        status = KHO_EMALFORMED;

    /* The store takes the lowest counter that stays allowed, and a fence includes its own. */
    if (status == 0 && !KHO_MUTATION(feed_fences))
        status = store_fence_collection(server->store, query.range.collection, fence + 1, now);
    if (status != 0) {
        request_send_status(conn, header->type, header->request, status);
        return FRAME_DONE;
    }

    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);

    request->query = query.range;
    request->query.limit =
        account_page_entries(&conn->shared->accounts, conn->account, query.range.limit);
    request->replicas = policy.replicas;
    request->after = query.after;

    /* A write that was accepted before the fence may be below it. The listing therefore waits until
     * those writes are in the index, and until the fence is durable (R9.2). */
    request->mark = fence + 1;
    request->sequence = KHO_MUTATION(feed_waits) ? 0 : store_sequence_accepted(server->store);

    /* If memory allows, the store now remembers the latest writes, so that later polls find them
     * quickly. */
    store_changes_prepare(server->store);
    queue_push(&server->awaiting_fence, &request->link);
    return FRAME_DONE;
}

/* Returns 0 if the request may list, -EAGAIN if it must wait, or the error to respond with. */
static int changes_ready(const struct server *server, const struct request *request)
{
    if (request->conn->phase == CONN_CLOSING)
        return KHO_ECLOSED;
    if (store_durable(server->store) < request->sequence)
        return store_failed(server->store) != 0 ? store_failed(server->store) : -EAGAIN;
    return KHO_MUTATION(feed_fences) ? 0 : store_mark_status(server->store, request->mark);
}

void handle_changes_resume(struct server *server)
{
    QUEUE_FOREACH_SAFE (link, &server->awaiting_fence) {
        struct request *request = KHO_CONTAINER_OF(link, struct request, link);
        int status = changes_ready(server, request);
        if (status == -EAGAIN)
            continue;
        queue_remove(link);
        if (status == 0)
            coroutine_begin(request);
        else
            coroutine_stop(request, status);
    }
}

/* --- Listing ---------------------------------------------------------------------------------- */

static uint8_t *changes_reserve(struct request *request, uint32_t entries)
{
    return conn_frame_reserve(request->conn, request, WIRE_CHANGES, request->id,
                              WIRE_CHANGES_HEADER, entries * WIRE_LIST_ENTRY);
}

static void changes_write(struct request *request, const struct wire_list_entry *entries,
                          uint32_t count)
{
    uint8_t *to = count > 0 ? changes_reserve(request, count) : NULL;
    request->page_entries += count;
    if (to == NULL)
        return;
    for (uint32_t i = 0; i < count; i++)
        wire_list_entry_encode(&entries[i], to + (size_t)i * WIRE_LIST_ENTRY);
    conn_frame_added(request->conn, count * WIRE_LIST_ENTRY, count);
    request->tally.entries += count;
}

/* Lists one batch of changes from the partition at the cursor. If the partition has more, it
 * advances the cursor's fingerprint and returns true. */
static bool changes_list_batch(struct server *server, struct request *request)
{
    struct wire_list_request *cursor = &request->query;

    /* A damaged partition may have lost changes, so its listing must count towards no quorum
     * (R2). */
    if (store_unknown_marker(server->store, cursor->partition_from) != 0 &&
        !KHO_MUTATION(feed_damaged_votes)) {
        struct wire_list_entry unknown = {.partition = cursor->partition_from,
                                          .fingerprint = cursor->fingerprint,
                                          .state = WIRE_UNKNOWN};
        metrics_note_error(&request->tally, KHO_EUNKNOWN);
        changes_write(request, &unknown, 1);
        return false;
    }

    struct store_changes changes;
    store_changes(server->store, cursor->collection, cursor->partition_from, cursor->fingerprint,
                  request->after, &changes);
    (void)KHO_MUTATION_RUN(feed_unbounded, &changes, request->mark);

    uint32_t count = (uint32_t)kho_min(changes.count, cursor->limit - request->page_entries);
    changes_write(request, changes.entries, count);
    server->work_units_left -= (uint32_t)kho_min(server->work_units_left, count);

    if (count < changes.count) {
        /* Set the cursor just after the last listed entry. The next entry's fingerprint would
         * reveal a change that the audit log does not show as listed (R13). */
        KHO_ASSERT(count > 0);
        cursor->fingerprint = changes.entries[count - 1].fingerprint;
        cursor->fingerprint.high += ++cursor->fingerprint.low == 0;
    } else if (changes.more) {
        cursor->fingerprint = changes.next;
    }
    return count < changes.count || changes.more;
}

static enum coroutine_result changes_finish(struct request *request)
{
    const struct wire_list_request *cursor = &request->query;
    struct wire_changes_header header = {
        .list = {.next_partition = cursor->partition_from,
                 .next_fingerprint = cursor->fingerprint,
                 .done = cursor->partition_from >= cursor->partition_to},
        .fence = request->mark - 1};

    if (changes_reserve(request, 0) != NULL) {
        uint8_t *body = conn_frame_body(request->conn, request);
        KHO_ASSERT(body != NULL);
        wire_changes_header_encode(&header, body);
        conn_frame_end(request->conn, 0, 0);
    }
    request_end(request);
    return COROUTINE_DONE;
}

enum coroutine_result handle_changes_run(struct request *request)
{
    struct server *server = server_of(request->conn);
    struct wire_list_request *cursor = &request->query;
    while (cursor->partition_from < cursor->partition_to && request->page_entries < cursor->limit &&
           request->page_batches < CHANGES_BATCHES_MAX) {
        if (request->conn->unsent_bytes >= CONN_UNSENT_MAX)
            return COROUTINE_BLOCKED;
        if (!coroutine_may_write(server, RESPONSE_BUFFER_MIDDLE))
            return COROUTINE_STARVED;
        if (server->work_units_left == 0)
            return COROUTINE_YIELD;

        /* The range may include the partitions of other shards and nodes, which are skipped. */
        server->work_units_left--;
        request->page_batches++;
        if (access_is_replica(server, cursor->partition_from, request->replicas) &&
            changes_list_batch(server, request))
            continue;
        cursor->partition_from++;
        cursor->fingerprint = (struct key_fingerprint){0};
    }

    return changes_finish(request);
}
