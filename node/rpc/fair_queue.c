/* fair_queue.c: sorts a queue of connections into rounds (fair_queue.h). Nothing here can fail. */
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
