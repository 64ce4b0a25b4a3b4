/* fair_queue.c: orders the connections that wait (fair_queue.h). Nothing here can fail. */
#include "node/rpc/fair_queue.h"

#include <internal/base/mutation.h>

void fair_queue_sort(struct queue *conns, size_t link_offset)
{
    struct queue tenants, *link;
    if (conns->next == conns->prev || KHO_MUTATION(tenants_take_no_turns))
        return;

    /* Give each tenant a line of its own. */
    queue_init(&tenants);
    while ((link = queue_pop(conns)) != NULL) {
        struct tenant *tenant = conn_tenant((struct conn *)(void *)((char *)link - link_offset));
        if (!tenant->has_line) {
            tenant->has_line = true;
            queue_init(&tenant->line);
            queue_push(&tenants, &tenant->link);
        }
        queue_push(&tenant->line, link);
    }

    /* Take one connection from each line in turn. The last line needs no more turns. */
    while ((link = queue_pop(&tenants)) != NULL) {
        struct tenant *tenant = KHO_CONTAINER_OF(link, struct tenant, link);
        if (queue_empty(&tenants))
            queue_append_all(conns, &tenant->line);
        else
            queue_push(conns, queue_pop(&tenant->line));

        tenant->has_line = !queue_empty(&tenant->line);
        if (tenant->has_line)
            queue_push(&tenants, &tenant->link);
    }
}

/* Adds `cost` to a connection's share. A connection earns no credit while it is idle, because it
 * begins no lower than the latest one that had to wait. */
static void charge(struct conn *conn, enum conn_share share, uint64_t cost)
{
    struct tenant *tenant = conn_tenant(conn);
    conn->shares[share] = kho_max(conn->shares[share], tenant->shares[share]);
    if (conn->shared->resuming)
        tenant->shares[share] = conn->shares[share];
    conn->shares[share] += cost;
}

void fair_queue_note_turn(struct conn *conn)
{
    /* A turn begins when the account has just got out of debt, so the new debt is its cost. */
    if (fair_queue_uses_shares(conn) && !KHO_MUTATION(turns_ignore_cost))
        charge(conn, SHARE_OF_RATE, account_debt_ns(conn->account, conn->shared->now.mono_ns));
}

void fair_queue_note_write(struct conn *conn, uint32_t bytes)
{
    /* A connection does not pay for what it writes while nobody has to wait. */
    bool is_alone = !conn->shared->resuming && conn_tenant(conn)->write_waiters == 0 &&
                    !KHO_MUTATION(lone_writes_are_charged);
    if (!is_alone && !KHO_MUTATION(disk_turns_ignore_bytes))
        charge(conn, SHARE_OF_DISK, bytes);
}

void fair_queue_pause(struct queue *paused, struct conn *conn)
{
    bool awaits_disk = conn->wait_reason == CONN_WAIT_WRITES;
    if (!awaits_disk && (conn->wait_reason != CONN_WAIT_RATE || !fair_queue_uses_shares(conn))) {
        queue_push(paused, &conn->paused_link);
        return;
    }

    const struct tenant *tenant = conn_tenant(conn);
    enum conn_share share = awaits_disk ? SHARE_OF_DISK : SHARE_OF_RATE;
    conn->shares[share] = kho_max(conn->shares[share], tenant->shares[share]);

    struct queue *successor = paused;
    for (struct queue *link = paused->prev; link != paused; link = link->prev) {
        const struct conn *other = KHO_CONTAINER_OF(link, struct conn, paused_link);
        if (other->wait_reason != conn->wait_reason || conn_tenant(other) != tenant)
            continue;
        if (other->shares[share] <= conn->shares[share])
            break;
        successor = link;
    }
    queue_push(successor, &conn->paused_link);
}
