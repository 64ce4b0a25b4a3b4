/* serve_drop.c: TOMBSTONES and DROP: what somebody asks who has all replicas drop their tombstones
 * (store_drop.c).
 *
 * Happy path: both are answered at once, from the index. A drop needs no durable manifest before
 * its answer: what a crash brings back is a tombstone, and harmless. */
#include "node/server/admin/handle_purge.h"

#include "node/rpc/access.h"
#include "node/rpc/request.h"

enum serve_verdict serve_tombstones(struct conn *conn, const struct wire_head *head,
                                    const uint8_t *body, uint32_t len)
{
    struct serve *serve = serve_of(conn);
    if (head->count > KHO_TOMBSTONES_ASKS || len != (uint32_t)head->count * WIRE_TOMBSTONES_ASK)
        return SERVE_MALFORMED;
    if (!serve_allowed(conn, KHO_ALL, SERVE_VERB_ADMIN)) {
        serve_answer(conn, head->type, head->request, KHO_EDENIED);
        return SERVE_DONE;
    }
    uint32_t bytes = (uint32_t)head->count * WIRE_TOMBSTONES_ANSWER;
    uint8_t *to = conn_frame(conn, NULL, head->type, head->request, 0, bytes);
    if (to == NULL)
        return SERVE_DONE;
    for (uint32_t i = 0; i < head->count; i++) {
        struct wire_tombstones_ask ask;
        struct wire_tombstones_answer answer;
        wire_tombstones_ask_decode(body + (size_t)i * WIRE_TOMBSTONES_ASK, &ask);
        store_tombstones(serve->store, ask.collection, ask.partition, ask.counter, serve->host.now,
                         &answer);
        wire_tombstones_answer_encode(&answer, to + (size_t)i * WIRE_TOMBSTONES_ANSWER);
    }
    conn_frame_added(conn, bytes, head->count);
    conn_frame_end(conn, 0, 0);
    return SERVE_DONE;
}

static bool drop_check(const uint8_t *body, uint32_t len, uint32_t count)
{
    struct wire_drop_ask ask;
    if (len != count * WIRE_DROP_ASK)
        return false;
    for (uint32_t i = 0; i < count; i++)
        if (!wire_drop_ask_decode(body + (size_t)i * WIRE_DROP_ASK, &ask))
            return false;
    return true;
}

enum serve_verdict serve_drop(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                              uint32_t len)
{
    struct serve *serve = serve_of(conn);
    if (head->count > KHO_TOMBSTONES_ASKS || !drop_check(body, len, head->count))
        return SERVE_MALFORMED;
    if (!serve_allowed(conn, KHO_ALL, SERVE_VERB_ADMIN)) {
        serve_answer(conn, head->type, head->request, KHO_EDENIED);
        return SERVE_DONE;
    }
    int32_t statuses[KHO_TOMBSTONES_ASKS];
    for (uint32_t i = 0; i < head->count; i++) {
        struct wire_drop_ask ask;
        wire_drop_ask_decode(body + (size_t)i * WIRE_DROP_ASK, &ask);
        statuses[i] = store_drop(serve->store, ask.partition, ask.counter, serve->host.now);
    }
    serve_answer_statuses(conn, head->type, head->request, head->count, statuses);
    return SERVE_DONE;
}
