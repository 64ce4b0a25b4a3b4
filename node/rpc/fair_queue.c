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

void fair_queue_note_turn(struct conn *conn)
{
    struct tenant *tenant = conn_tenant(conn);
    if (!fair_queue_uses_shares(conn) || KHO_MUTATION(turns_ignore_cost))
        return;

    /* A turn begins when the account has just got out of debt, so the new debt is its cost. */
    tenant->share_ns = kho_max(tenant->share_ns, conn->share_ns);
    conn->share_ns += account_debt_ns(conn->account, conn->shared->now.mono_ns);
}

void fair_queue_pause(struct queue *paused, struct conn *conn)
{
    if (conn->wait_reason != CONN_WAIT_RATE || !fair_queue_uses_shares(conn)) {
        queue_push(paused, &conn->paused_link);
        return;
    }

    /* A connection earns no credit while it is idle. */
    const struct tenant *tenant = conn_tenant(conn);
    conn->share_ns = kho_max(conn->share_ns, tenant->share_ns);

    struct queue *successor = paused;
    for (struct queue *link = paused->prev; link != paused; link = link->prev) {
        const struct conn *other = KHO_CONTAINER_OF(link, struct conn, paused_link);
        if (other->wait_reason != CONN_WAIT_RATE || conn_tenant(other) != tenant)
            continue;
        if (other->share_ns <= conn->share_ns)
            break;
        successor = link;
    }
    queue_push(successor, &conn->paused_link);
}
