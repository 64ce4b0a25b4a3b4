/* flush.c: owns CLIENT_FLUSH, which waits until all earlier writes have settled.
 *
 * A write has settled when all of its replicas have it, or when the client has stopped sending it
 * to the others (the write is then abandoned). A flush counts the unsettled calls that were
 * submitted before it, and ends with the step in which that count reaches 0.
 *
 * It ends with KHO_EUNAVAILABLE if the client abandoned a write that no earlier flush has
 * reported, and with KHO_EDEADLINE if writes are still unsettled at its deadline. */
#include "client/lib/kv/state/flush.h"

#include "client/lib/base/context.h"

struct flush {
    struct call call; /* must be the first member */
    struct queue link;
    uint64_t serial;    /* serial number of the last writing call before the flush */
    uint64_t remaining; /* earlier writing calls that have not settled */
    uint64_t reported;  /* client->writes_abandoned_reported when the flush was submitted */
};

static void flush_end(struct client *client, struct flush *flush, int status)
{
    queue_remove(&flush->link);
    call_end(client, &flush->call, status);
}

static void flush_done(struct client *client, struct flush *flush)
{
    KHO_ASSERT(flush->remaining == 0);
    flush_end(client, flush, client->writes_abandoned > flush->reported ? KHO_EUNAVAILABLE : 0);
    client->writes_abandoned_reported = client->writes_abandoned;
}

static void flush_timer(struct client *client, struct call *call, struct kho_now now)
{
    struct flush *flush = KHO_CONTAINER_OF(call, struct flush, call);
    (void)now;
    if (flush->remaining == 0)
        flush_done(client, flush);
    else
        flush_end(client, flush, KHO_EDEADLINE);
}

static void flush_cancel(struct client *client, struct call *call, struct kho_now now)
{
    (void)now;
    flush_end(client, KHO_CONTAINER_OF(call, struct flush, call), KHO_ECANCELED);
}

static const struct call_kind flush_kind = {
    .timer = flush_timer,
    .cancel = flush_cancel,
    .release = call_free,
};

void flush_extend(struct client *client, uint64_t serial)
{
    QUEUE_FOREACH (link, &client->flushes) {
        struct flush *flush = KHO_CONTAINER_OF(link, struct flush, link);
        flush->remaining += serial <= flush->serial;
    }
}

bool flush_separates(const struct client *client, uint64_t serial, uint64_t later)
{
    QUEUE_FOREACH (link, &client->flushes) {
        const struct flush *flush = KHO_CONTAINER_OF(link, struct flush, link);
        if (serial <= flush->serial && flush->serial < later)
            return true;
    }
    return false;
}

void flush_settled(struct client *client, uint64_t serial)
{
    QUEUE_FOREACH (link, &client->flushes) {
        struct flush *flush = KHO_CONTAINER_OF(link, struct flush, link);
        if (serial <= flush->serial && --flush->remaining == 0)
            client->flush_due = true;
    }
}

/* Ends the finished flushes at the end of a step. flush_settled() cannot do that, because it may
 * run during an iteration over client->calls. Ending a flush there could remove the iteration's
 * next element from the list. */
void flushes_end(struct client *client)
{
    if (!client->flush_due)
        return;
    client->flush_due = false;
    QUEUE_FOREACH_SAFE (link, &client->flushes) {
        struct flush *flush = KHO_CONTAINER_OF(link, struct flush, link);
        if (flush->remaining == 0)
            flush_done(client, flush);
    }
}

int client_flush(struct client *client, uint32_t deadline_ms, void *context, struct kho_now now,
                 kho_call_id *ret_call)
{
    struct flush *flush = (struct flush *)client_allocate_zeroed(client, sizeof *flush);
    if (flush == NULL)
        return -ENOMEM;
    int status = call_submit(client, &flush->call, &flush_kind, CLIENT_FLUSH, deadline_ms, context,
                             now, ret_call);
    if (status != 0)
        return status;

    /* The flush waits only for the writes so far, so that a constant load cannot delay it. */
    flush->serial = client->write_serial;
    flush->remaining = client->unsettled_writes;
    flush->reported = client->writes_abandoned_reported;
    queue_push(&client->flushes, &flush->link);

    if (flush->remaining == 0)
        flush_done(client, flush);
    return 0;
}
