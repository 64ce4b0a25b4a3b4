/* gathering.c: decides whether the newest commit waits for more writes (gathering.h).
 *
 * The connections that owe a write are in one list, in the order of their oldest open promise. Any
 * write settles all that its connection owes, because a client with several puts in flight batches
 * them by itself. Nothing here allocates or can fail. */
#include "node/rpc/gathering.h"

enum {
    PATIENCE_DELAYS = 4,
    /* A commit of this size shares the cost of its sync well enough. */
    WRITES_ENOUGH = 32,
    BYTES_ENOUGH = 64 << 10,
    CONNS_EXAMINED_MAX = 128 /* per step, so that a crowd of other services costs little */
};

void gathering_note_promise(struct conn *conn)
{
    struct conn_promises *promises = &conn->promises;
    if (queue_empty(&conn->promised_link)) {
        promises->count = 0;
        promises->since_ns = conn->shared->now.mono_ns;
        queue_push(&server_of(conn)->gathering.promised, &conn->promised_link);
    }
    promises->count += promises->count < WRITES_ENOUGH;
}

void gathering_note_release(struct conn *conn)
{
    queue_remove(&conn->promised_link);
    conn->promises.has_delay = false;
}

/* Ends what the connection owes. Returns how long its write may wait for others. */
static uint64_t settle_promises(struct conn *conn)
{
    struct conn_promises *promises = &conn->promises;
    if (queue_empty(&conn->promised_link))
        return 0;

    queue_remove(&conn->promised_link);
    promises->delay_ns = conn->shared->now.mono_ns - promises->since_ns;
    promises->has_delay = true;
    return PATIENCE_DELAYS * promises->delay_ns;
}

void gathering_note_write(const struct request *request)
{
    struct conn *conn = request->conn;
    struct gathering *gathering = &server_of(conn)->gathering;
    struct gathered_commit *commit = &gathering->commit;
    uint64_t patience_ns = settle_promises(conn);
    uint64_t due_ns = request->accepted_ns + kho_min(patience_ns, GATHERING_MAX_NS);

    /* The request has stored nothing new. */
    if (request->sequence < commit->sequence)
        return;

    if (request->sequence > commit->sequence)
        *commit = (struct gathered_commit){.sequence = request->sequence,
                                           .account = conn->account,
                                           .may_wait = true,
                                           .patience_ns = patience_ns,
                                           .due_ns = due_ns};

    commit->patience_ns = kho_min(commit->patience_ns, patience_ns);
    commit->due_ns = kho_min(commit->due_ns, due_ns);
    commit->writes += request->count;
    commit->bytes += request->frame_bytes;
    if (conn->account != commit->account || commit->writes >= WRITES_ENOUGH ||
        commit->bytes >= BYTES_ENOUGH)
        commit->may_wait = false;
    conn->promises.sequence = request->sequence;
}

/* Returns true if at least as many writes are about to arrive as the commit holds. */
static bool expects_more(const struct gathering *gathering, uint64_t now_ns)
{
    const struct gathered_commit *commit = &gathering->commit;
    const struct queue *link = gathering->promised.prev;
    uint64_t expected = 0;

    for (int i = 0; i < CONNS_EXAMINED_MAX && link != &gathering->promised; i++) {
        const struct conn *conn = KHO_CONTAINER_OF(link, struct conn, promised_link);
        const struct conn_promises *promises = &conn->promises;
        link = link->prev;
        if (now_ns - promises->since_ns > commit->patience_ns)
            break;

        if (conn->account != commit->account || promises->sequence == commit->sequence)
            continue;
        if (promises->has_delay && promises->delay_ns <= commit->patience_ns)
            expected += promises->count;
    }
    return expected > 0 && expected >= commit->writes;
}

void gathering_step(struct server *server)
{
    struct gathering *gathering = &server->gathering;
    struct gathered_commit *commit = &gathering->commit;
    uint64_t now_ns = server->shared.now.mono_ns;

    /* A feed and an erasure wait for all earlier writes, and may be another principal's. */
    bool is_awaited =
        !queue_empty(&server->awaiting_fence) || !queue_empty(&server->awaiting_boundary);
    if (is_awaited || now_ns >= commit->due_ns)
        commit->may_wait = false;

    /* While the disk is busy, the commit stays open anyway, so new promises can make it wait. */
    gathering->is_waiting = commit->may_wait && expects_more(gathering, now_ns);
    store_hold_commit(server->store, gathering->is_waiting ? commit->sequence : 0);
}

uint64_t gathering_deadline(const struct server *server)
{
    return server->gathering.is_waiting ? server->gathering.commit.due_ns : UINT64_MAX;
}
