/* handle_erase.c: ERASE, which signs an erasure boundary or the progress of the recompaction (R14).
 * proto/erasure.h has the formats.
 *
 * PROGRESS is answered at once. For a BOUNDARY, the keys are checked when the request arrives, and
 * the statement has the erasure generation of that moment. The request then waits in
 * server->awaiting_boundary until the store has made the boundary durable.
 *
 * No boundary is signed if this shard may lack a key's tombstone, if the collection is a sealed
 * legal hold, if the request cannot be audited, or if the boundary cannot be stored. If a newer map
 * is installed during the wait, the response is KHO_EEPOCHOLD (R5). */
#include "node/server/data/handle_erase.h"

#include "node/rpc/auditing.h"
#include "node/server/data/attested.h"

#include <errno.h>
#include <internal/base/family.h>
#include <internal/proto/erasure.h>
#include <internal/proto/map_signature.h>
#include <stdio.h>

/* The state of an ERASE request, which is kept in request->body. */
struct erase {
    struct erasure_request asked;
    uint8_t subject[CRYPTO_DIGEST_SIZE];
    struct store_boundary boundary;
};

static struct erase *erase_of(const struct request *request)
{
    return (struct erase *)(void *)request->body;
}

/* Loads the settings of a collection whose keys are erased. Returns 0, KHO_ENOCOLLECTION if it has
 * been dropped, KHO_EDENIED or KHO_EHELD. */
static int check_collection(struct conn *conn, struct access_policy *policy, uint32_t collection)
{
    int status = access_policy_load(server_of(conn), policy, collection);
    if (status == 0 && !access_allowed(conn, collection, ACCESS_ERASE))
        return KHO_EDENIED;
    return status == 0 && policy->sealed && !KHO_MUTATION(held_erased) ? KHO_EHELD : status;
}

/* Returns 0 if this shard can never again store a version older than the key's tombstone, or is not
 * a replica of the key. A replica logs the key if its collection is audited. */
static int check_key(struct conn *conn, const struct access_policy *policy, uint32_t index,
                     const struct erasure_key *key)
{
    struct server *server = server_of(conn);
    if (key->partition >= policy->keys.partitions || key->tombstone.counter == 0)
        return KHO_EMALFORMED;
    if (!access_is_replica(server, key->partition, policy->replicas))
        return 0;
    bool deleted = store_is_deleted(server->store, policy->collection, key);
    if (policy->audited)
        auditing_key(conn, policy, index, AUDIT_ACTION_ERASE, 0,
                     auditing_key_of(policy, key->partition, key->hash, false,
                                     deleted ? AUDIT_OK : AUDIT_FAILED));
    return deleted ? 0 : KHO_ENOTDELETED;
}

/* Checks all keys of a request. Those of a dropped collection count as deleted. */
static int check_keys(struct conn *conn, uint32_t collection, const uint8_t *keys, uint32_t count)
{
    struct access_policy policy = {0};
    if (collection == KHO_ALL && count > 0)
        return KHO_EMALFORMED;
    int status = check_collection(conn, &policy, collection);
    for (uint32_t i = 0; i < count && (status == 0 || status == KHO_ENOCOLLECTION); i++) {
        struct erasure_key key = erasure_key_decode(keys + (size_t)i * ERASURE_KEY_SIZE);
        uint32_t id = key.copy != 0 ? key.copy : collection;
        status = id == policy.collection ? 0 : check_collection(conn, &policy, id);
        if (status == 0 && (key.copy == 0 || !KHO_MUTATION(boundary_ignores_copies)))
            status = check_key(conn, &policy, i, &key);
    }
    return status == KHO_ENOCOLLECTION ? 0 : status;
}

/* Returns the collection whose family (family.h) has all keys of a request, or else KHO_ALL. A
 * copy may have left the family since the erasure began, by taking over another collection. */
static uint32_t common_family(const struct map *map, uint32_t collection, const uint8_t *keys,
                              uint32_t count)
{
    struct map_collection named, copy;
    if (!map_find_collection(map, collection, &named))
        return KHO_ALL;
    for (size_t i = 0; i < count; i++)
        if (map_find_collection(map, erasure_key_decode(keys + i * ERASURE_KEY_SIZE).copy, &copy) &&
            !family_same(copy.dataset, named.dataset))
            return KHO_ALL;
    return collection;
}

static int statement_sign(const struct request *request, uint8_t to[ERASURE_STATEMENT_SIZE])
{
    struct server *server = server_of(request->conn);
    const struct map *map = store_map(server->store);
    const struct erase *erase = erase_of(request);
    bool boundary = erase->asked.kind == ERASURE_BOUNDARY;
    struct store_erasure_progress progress;
    store_erasure_progress(server->store, server->shared.now, &progress);

    /* A boundary is signed with the generation in which its keys were checked. If that has risen
     * since, the receipt needs a new boundary (R14.6). */
    struct erasure_statement statement = {
        .kind = erase->asked.kind,
        .shard = server->options->shard,
        .cluster = map->cluster,
        .incarnation = server->options->incarnation,
        .epoch = map->epoch,
        .map_tag = map_signature_tag(map),
        .generation = boundary ? erase->boundary.generation : progress.generation,
        .segment = boundary ? erase->boundary.segment : progress.segment,
        .time_ms = server->shared.now.wall_ms,
        .due_ms = progress.due_ms};
    memcpy(statement.subject, erase->subject, sizeof statement.subject);
    return erasure_statement_sign(server->options->crypto, &statement, to);
}

/* Responds with the signed statement if `status` is 0, else with `status`, and ends the request. */
static void erase_finish(struct request *request, int status)
{
    struct conn *conn = request->conn;
    uint8_t response[ERASURE_RESPONSE_SIZE], *to = NULL;

    /* Both calls start the recompaction at once if a boundary is waiting for one. With `repeats`, a
     * loss has brought erased values back, so online checks of receipts must fail until it has
     * ended (R16.6). */
    if (status == 0 && erase_of(request)->asked.repeats)
        store_erasure_repeat(conn->shared->store, conn->shared->now);
    else if (status == 0 && erase_of(request)->asked.now)
        store_erasure_start(conn->shared->store, conn->shared->now);

    if (status == 0)
        status = statement_sign(request, response);
    if (status != 0)
        request_respond(request, status);
    else
        to = conn_frame_reserve(conn, NULL, WIRE_ERASE, request->id, 0, sizeof response);
    if (to != NULL) {
        /* A new erasure may have to wait until its time is above the promises (R14.10). */
        kho_store64(response + ERASURE_STATEMENT_SIZE, store_highest_promise(conn->shared->store));
        memcpy(to, response, sizeof response);
        conn_frame_added(conn, sizeof response, 1);
        conn_frame_end(conn, 0, 0);
    }

    request_end(request);
}

/* Adds an audit event if the request starts or schedules a segment recompaction, even if its
 * collection is unaudited. Returns 0 or KHO_EAUDIT. */
static int log_request(const struct request *request, const struct erasure_request *asked)
{
    struct server *server = server_of(request->conn);
    char text[160];
    if (asked->kind != ERASURE_BOUNDARY && !asked->now)
        return 0;
    if (server->auditing.refusing) {
        server->auditing.refusals++;
        return KHO_EAUDIT;
    }

    snprintf(text, sizeof text, "asked for %s with %u keys%s%s",
             asked->kind == ERASURE_BOUNDARY ? "an erasure boundary" : "an erasure's progress",
             request->count, request->count > 1 ? ", counted once per copy of the collection" : "",
             asked->now ? ", and for the recompaction to start at once" : "");
    auditing_event(request->conn, AUDIT_ACTION_ADMIN,
                   asked->collection != KHO_ALL ? asked->collection : 0, text);
    return 0;
}

/* If the clock LOGICAL_LIMIT is ahead of the wall clock, the erasure gets its time from it (R15.4).
 * This function then makes the collection refuse versions from before that time. Otherwise a later
 * write that uses the wall clock would seem older than the erasure, and would be erased too. So
 * would the write of a client whose clock is slow (R15.8). */
static int fence_later_writes(struct server *server, uint32_t collection, uint64_t erased_ms)
{
    struct kho_now now = server->shared.now;
    uint64_t time_ms = store_clock(server->store, LOGICAL_LIMIT, now);
    store_fence_outdated(server->store, collection, erased_ms, now);
    if (time_ms <= now.wall_ms || map_collection_by_id(store_map(server->store), collection) < 0)
        return 0;
    return store_fence_collection(server->store, collection, version_counter_at(time_ms), now);
}

/* Checks the request, and starts to store an erasure boundary (R14) if it asks for one. */
static int erase_begin(struct request *request, const struct erasure_request *asked,
                       const uint8_t *body, uint32_t len)
{
    struct server *server = server_of(request->conn);
    int status = attested_check_signer(server);
    if (status == 0)
        status = log_request(request, asked);
    if (status != 0)
        return status;

    /* The frame is gone by the time that a boundary is signed, so a digest of its collection,
     * challenge and keys is kept. That digest binds the statement to them. */
    if (!request_body_allocate_admitted(request, sizeof(struct erase)))
        return -ENOMEM;
    struct erase *erase = erase_of(request);
    *erase = (struct erase){.asked = *asked};
    status = erasure_subject(server->options->crypto, body, len, erase->subject);

    /* An eraser asks for the progress first, so the fence also precedes its ledger entries. A
     * client that may only check erasures must not affect writers, so it sets no fence. */
    if (status == 0 && access_permits(request->conn, asked->collection, ACCESS_ERASE))
        status = fence_later_writes(server, asked->collection, asked->time_ms);
    if (asked->kind != ERASURE_BOUNDARY)
        return status == -ENOMEM ? status : 0; /* a shard that cannot fence still reports */

    const uint8_t *keys = body + ERASURE_REQUEST_SIZE;
    if (status == 0)
        status = check_keys(request->conn, asked->collection, keys, request->count);
    if (status != 0)
        return status;

    /* The collection determines the boundary's scope, and so which segments are recompacted
     * (R14.4). */
    uint32_t covered =
        common_family(store_map(server->store), asked->collection, keys, request->count);
    return store_boundary_begin(server->store, covered, &erase->boundary);
}

enum frame_result handle_erase(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len)
{
    struct erasure_request asked;
    if (erasure_request_decode(body, len, header->count, &asked) != 0)
        return FRAME_MALFORMED;

    if (!backpressure_check_signatures(conn))
        return FRAME_WAIT;
    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);

    /* The response will need one signature. */
    attested_charge(conn, 1);

    int status = erase_begin(request, &asked, body, len);

    /* A boundary must be durable before it is signed (R14.2), so its response waits. */
    if (status == 0 && asked.kind == ERASURE_BOUNDARY)
        queue_push(&server_of(conn)->awaiting_boundary, &request->link);
    else
        erase_finish(request, status);
    return FRAME_DONE;
}

/* Returns 0 if the boundary may be signed, -EAGAIN if it must wait, or the error for the client. */
static int boundary_ready(struct server *server, const struct request *request)
{
    if (request->conn->phase == CONN_CLOSING)
        return KHO_ECLOSED;
    if (server_epoch(server) != request->epoch)
        return KHO_EEPOCHOLD;
    return store_boundary_advance(server->store, &erase_of(request)->boundary, server->shared.now);
}

void handle_erase_resume(struct server *server)
{
    QUEUE_FOREACH_SAFE (link, &server->awaiting_boundary) {
        struct request *request = KHO_CONTAINER_OF(link, struct request, link);
        int status = boundary_ready(server, request);
        if (status != -EAGAIN)
            erase_finish(request, status);
    }
}
