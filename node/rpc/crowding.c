/* crowding.c: owns the queue of readable connections (crowding.h). Nothing here can fail. */
#include "node/rpc/crowding.h"

#include "node/rpc/fair_queue.h"

#include <internal/base/mutation.h>
#include <internal/base/queue_times.h>

/* A connection is crowded if this many others have gone before it, and that has taken
 * KHO_CPU_WAIT_NS. */
enum { CROWD_MIN = 8 };

void crowding_enqueue(struct conn *conn)
{
    struct cpu_queue *queue = &server_of(conn)->cpu_queue;
    if (conn->phase != CONN_OPEN || !queue_empty(&conn->readable_link))
        return;

    conn->readable_since_ns = conn->shared->now.mono_ns;
    conn->readable_since_turn = queue->turns;
    queue_push(&queue->conns, &conn->readable_link);
    queue->is_sorted = false;
}

struct conn *crowding_dequeue(struct server *server)
{
    struct cpu_queue *queue = &server->cpu_queue;
    if (!queue->is_sorted)
        fair_queue_sort(&queue->conns, offsetof(struct conn, readable_link));
    queue->is_sorted = true;

    struct queue *link = queue_pop(&queue->conns);
    if (link == NULL)
        return NULL;

    struct conn *conn = KHO_CONTAINER_OF(link, struct conn, readable_link);
    conn->is_crowded = queue->turns - conn->readable_since_turn >= CROWD_MIN &&
                       server->shared.now.mono_ns >= conn->readable_since_ns + KHO_CPU_WAIT_NS &&
                       !KHO_MUTATION(busy_cpu_unmarked);
    if (conn->is_crowded)
        queue->crowded_ns = server->shared.now.mono_ns;

    queue->turns++;
    return conn;
}

bool crowding_cpu_is_short(const struct server *server)
{
    uint64_t crowded_ns = server->cpu_queue.crowded_ns;
    return crowded_ns != 0 && server->shared.now.mono_ns < crowded_ns + 2 * KHO_LONG_QUEUE_NS &&
           !KHO_MUTATION(busy_cpu_sheds);
}

void crowding_note_starved(struct conn *conn, uint32_t ahead)
{
    /* All connections wait for the audit log together, and fewer would wait just as long. */
    conn->is_crowded |= ahead >= CROWD_MIN && !conn->awaits_audit &&
                        conn->shared->now.mono_ns >= conn->received_ns + KHO_CPU_WAIT_NS &&
                        !KHO_MUTATION(starved_unmarked);
}

void crowding_warn(struct server *server)
{
    struct cpu_queue *queue = &server->cpu_queue;
    uint64_t now_ns = server->shared.now.mono_ns;
    if (now_ns < queue->next_warnings_ns)
        return;
    queue->next_warnings_ns = now_ns + KHO_LONG_QUEUE_NS / 2;

    bool has_long_wait = false;
    QUEUE_FOREACH (link, &queue->conns) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, readable_link);
        if (now_ns >= conn->readable_since_ns + KHO_LONG_QUEUE_NS) {
            conn_tenant(conn)->long_wait_ns = now_ns;
            has_long_wait = true;
        }
    }
    if (!has_long_wait)
        return;

    /* The tenant's idle clients would hedge their next reads before a warning could reach them. */
    QUEUE_FOREACH (link, &server->shared.lru) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, lru_link);
        if (conn_tenant(conn)->long_wait_ns == now_ns)
            conn_warn_of_queue(conn);
    }
}
