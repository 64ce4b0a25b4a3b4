/* handle_digest.c: returns the count, size and hash sum of each (collection, partition) in a range.
 *
 * A coroutine visits the partitions of which this node is a replica, and writes one entry per
 * collection that has records there. The entries also report the partition's damage marker. If a
 * damaged partition has no records, an entry for KHO_ALL reports the marker. */
#include "node/server/admin/handle_digest.h"

#include "node/rpc/access.h"
#include "node/rpc/request.h"

enum frame_result handle_digest(struct conn *conn, const struct wire_header *header,
                                const uint8_t *body, uint32_t len)
{
    struct access_policy policy = {0};
    int status = 0;

    /* The request has the collection, a range of partitions, a flag and three zero bytes. */
    if (len != WIRE_DIGEST_REQUEST || kho_load32(body + 12) > 1)
        return FRAME_MALFORMED;

    uint32_t collection = kho_load32(body), from = kho_load32(body + 4), to = kho_load32(body + 8);
    if (collection != KHO_ALL)
        status = access_policy_load(server_of(conn), &policy, collection);
    if (status == 0 && (from > to || to > store_map(conn->shared->store)->partitions))
        status = KHO_EMALFORMED;
    if (status < 0) {
        request_send_status(conn, header->type, header->request, status);
        return FRAME_DONE;
    }

    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);
    request->query.collection = collection;
    request->query.partition_from = from;
    request->query.partition_to = to;
    request->values_only = body[12] != 0;
    coroutine_begin(request);
    return FRAME_DONE;
}

/* Returns false for a service that may only measure the collection for its quota. The difference of
 * two sums would let it test guesses of the key that was written, without an audit entry. */
static bool may_see_sums(const struct request *request)
{
    return access_permits(request->conn, request->query.collection, ACCESS_OBSERVE) ||
           access_permits(request->conn, request->query.collection, ACCESS_LIST);
}

static void digest_write(struct request *request, const struct wire_digest_entry *entry)
{
    uint8_t *to =
        conn_frame_reserve(request->conn, request, WIRE_DIGEST, request->id, 0, WIRE_DIGEST_ENTRY);
    if (to == NULL)
        return;
    wire_digest_entry_encode(entry, to);
    conn_frame_added(request->conn, WIRE_DIGEST_ENTRY, 1);
}

/* Writes the entries of one partition. Returns the number of collections examined. */
static uint32_t digest_partition(struct request *request, uint32_t partition)
{
    struct server *server = server_of(request->conn);
    struct wire_digest_entry entry = {0};
    uint32_t ids[KHO_MAP_COLLECTIONS_MAX] = {request->query.collection}, count = 1;
    bool reported = false;
    if (!access_is_replica(server, partition, store_map(server->store)->width))
        return 0;

    if (request->query.collection == KHO_ALL)
        count = store_collections(server->store, partition, ids, KHO_MAP_COLLECTIONS_MAX);
    count = (uint32_t)kho_min(count, KHO_MAP_COLLECTIONS_MAX);

    for (uint32_t i = 0; i < count; i++) {
        struct access_policy policy = {0};

        /* A collection may have fewer replicas than the map's width, so the check is repeated. */
        if (access_policy_load(server, &policy, ids[i]) < 0 ||
            !access_is_replica(server, partition, policy.replicas) ||
            !store_digest(server->store, ids[i], partition, &entry))
            continue;

        if (!may_see_sums(request))
            entry.sum_low = entry.sum_high = 0;
        if (request->values_only)
            entry.bytes -=
                store_table_tombstones(server->store, ids[i], partition) * KHO_RECORD_HEADER;
        entry.collection = ids[i];
        entry.partition = partition;
        digest_write(request, &entry);
        reported = true;
    }
    if (reported)
        return count;

    /* No entry has reported the partition's damage marker, so it needs an entry of its own. The
     * partition would otherwise seem to be empty and intact. */
    (void)store_digest(server->store, KHO_ALL, partition, &entry);
    if (entry.marker == 0)
        return count;
    entry.collection = KHO_ALL;
    entry.partition = partition;
    digest_write(request, &entry);
    return count;
}

enum coroutine_result handle_digest_run(struct request *request)
{
    struct conn *conn = request->conn;
    struct server *server = server_of(conn);
    /* How much of the step's work budget (SERVER_WORK_UNITS) it takes to check all collections of
     * one partition, including the empty ones. Checking one collection costs about 1/16 of writing
     * an entry. */
    uint32_t skip_cost = 1 + store_map(server->store)->collection_count / 16;
    while (request->query.partition_from < request->query.partition_to) {
        if (conn->unsent_bytes >= CONN_UNSENT_MAX)
            return COROUTINE_BLOCKED;
        if (!coroutine_may_write(server, RESPONSE_BUFFER_MIDDLE))
            return COROUTINE_STARVED;
        if (server->work_units_left == 0)
            return COROUTINE_YIELD;

        uint32_t cost = skip_cost + digest_partition(request, request->query.partition_from++);
        server->work_units_left -= (uint32_t)kho_min(cost, server->work_units_left);
    }

    /* The response needs a last frame even if none is open, so an empty entry is reserved. */
    if (conn_frame_reserve(conn, request, WIRE_DIGEST, request->id, 0, 0) != NULL)
        conn_frame_end(conn, 0, 0);
    request_end(request);
    return COROUTINE_DONE;
}
