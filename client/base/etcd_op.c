/* provider.c: the ops of the provider (provider.h): made, reported, forgotten and freed.
 *
 * The key has the cluster's id in it, so that several clusters may share an etcd. */
#include "client/base/etcd_op.h"

#include "client/base/context.h"

#include <stdio.h>

struct provider_op *provider_ask(struct client *client, enum provider_kind kind, uint64_t revision,
                                 const uint8_t *data, uint32_t len, provider_fn told, void *owner)
{
    struct provider_op *op = (struct provider_op *)client_allocate(client, sizeof *op + len);
    KHO_ASSERT(client->has_provider && client_has_map(client));
    if (op == NULL)
        return NULL;
    *op = (struct provider_op){.kind = (uint8_t)kind,
                               .revision = revision,
                               .data = (uint8_t *)(op + 1),
                               .len = len,
                               .told = told,
                               .owner = owner};
    if (len > 0)
        memcpy(op + 1, data, len);
    size_t at = (size_t)snprintf(op->key, sizeof op->key, "/kho/");
    for (size_t i = 0; i < sizeof client->map.cluster.bytes; i++)
        at += (size_t)snprintf(op->key + at, sizeof op->key - at, "%02x",
                               client->map.cluster.bytes[i]);
    snprintf(op->key + at, sizeof op->key - at, "/map");
    queue_push(&client->provider_outbox, &op->link);
    queue_push(&client->provided, &op->live);
    return op;
}

void provider_drop(struct provider_op *op)
{
    if (op != NULL)
        op->told = NULL;
}

void provider_destroy(struct client *client)
{
    QUEUE_FOREACH_SAFE (link, &client->provided) {
        queue_remove(link);
        client_release(client, KHO_CONTAINER_OF(link, struct provider_op, live));
    }
    queue_init(&client->provider_outbox);
}

struct provider_op *client_next_provider_op(struct client *client)
{
    struct queue *link = queue_pop(&client->provider_outbox);
    return link == NULL ? NULL : KHO_CONTAINER_OF(link, struct provider_op, link);
}

void client_provided(struct client *client, struct provider_op *op,
                     const struct provider_report *report, struct kho_now now)
{
    provider_fn told = op->told;
    KHO_ASSERT(report->last || op->kind == PROVIDER_WATCH);
    if (report->last)
        queue_remove(&op->live);
    if (told != NULL)
        told(client, op, report, now);
    if (report->last)
        client_release(client, op);
}
