/* repair_confirm.c: see repair_confirm.h.
 *
 * A successful repair has given each replica what the others had at its first comparison. That
 * confirms only a shard which has not restarted since. Its connection must therefore be older than
 * the comparison, and the request names the boot id of that connection, in case it is sent on a
 * later one. A request that fails does not fail the repair, and the next repair repeats it. */
#include "client/admin/repair/repair_confirm.h"

struct confirmation {
    struct request request;
    uint8_t body[WIRE_MARKER_CLEAR_REQUEST];
};

void repair_confirm_stop(struct client *client, struct repair *repair)
{
    for (uint32_t i = 0; i < repair->confirmation_count; i++)
        request_drop(client, &repair->confirmations[i].request);
    client_release(client, repair->confirmations);
    repair->confirmations = NULL;
    repair->confirmation_count = 0;
}

/* Returns the session of the shard that the query has covered if the repair confirms it, or NULL.
 */
static const struct session *session_to_confirm(const struct client *client,
                                                const struct repair *repair,
                                                const struct repair_marker_query *query)
{
    const struct session *session = client->endpoints[query->node]->sessions[query->shard];
    if (session == NULL || !session->unconfirmed || !session_serving(session))
        return NULL;
    return session->state_since_ns <= repair->first_compared_ns ||
                   KHO_MUTATION(confirmation_ignores_reconnect)
               ? session
               : NULL;
}

int repair_confirm(struct client *client, struct repair *repair, struct kho_now now)
{
    uint32_t count = 0;
    KHO_ASSERT(repair->confirmations == NULL && repair->all_collections);
    for (uint32_t i = 0; i < repair->marker_query_count; i++)
        count += session_to_confirm(client, repair, &repair->marker_queries[i]) != NULL;
    if (count == 0)
        return REPAIR_DONE;

    repair->confirmations = client_allocate_zeroed(client, count * sizeof *repair->confirmations);
    if (repair->confirmations == NULL)
        return -ENOMEM;

    for (uint32_t i = 0; i < repair->marker_query_count; i++) {
        const struct repair_marker_query *query = &repair->marker_queries[i];
        const struct session *session = session_to_confirm(client, repair, query);
        if (session == NULL)
            continue;

        KHO_ASSERT(repair->confirmation_count < count);
        struct confirmation *next = &repair->confirmations[repair->confirmation_count++];
        kho_store64(next->body, session->boot);
        kho_store32(next->body + 8, KHO_ALL);
        next->request = (struct request){.type = WIRE_MARKER_CLEAR,
                                         .count = 1,
                                         .body = next->body,
                                         .body_len = sizeof next->body};
        if (repair_send(client, repair, &next->request, query->node, query->shard, now) != 0)
            return -ENOMEM;
    }
    return REPAIR_PENDING;
}
