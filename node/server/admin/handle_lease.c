/* handle_lease.c: grants the lease that selects one of several repair daemons.
 *
 * The first requester holds the lease for the duration that it requested, and may renew it. Other
 * requesters receive the holder's name. After the lease expires or is released, the next requester
 * gets it. The lease is kept only in memory and is lost at a restart. That is safe, because two
 * concurrent holders merely duplicate some work. */
#include "node/server/admin/handle_lease.h"

#include "node/rpc/request.h"

static uint32_t lease_left_ms(const struct lease *lease, uint64_t now_ns)
{
    return lease->until_ns > now_ns ? (uint32_t)((lease->until_ns - now_ns + 999999) / 1000000) : 0;
}

enum frame_result handle_lease(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len)
{
    struct server *server = server_of(conn);
    struct lease *lease = &server->lease;
    struct wire_lease_request query;
    uint64_t now_ns = server->shared.now.mono_ns;
    if (header->count != 1 || len != WIRE_LEASE_REQUEST || !wire_lease_request_decode(body, &query))
        return FRAME_MALFORMED;

    /* Without a limit, a holder that has died could keep the other daemons from repairing. */
    if (query.ttl_ms > WIRE_LEASE_MS_MAX && !KHO_MUTATION(lease_unbounded))
        query.ttl_ms = WIRE_LEASE_MS_MAX;

    /* The sender gets the lease if it has expired, or renews its own. Otherwise it learns who holds
     * it. */
    struct wire_lease_response response = {.held = now_ns >= lease->until_ns ||
                                                   kho_id_equal(&lease->holder, &query.holder)};
    if (response.held) {
        *lease = (struct lease){.holder = query.holder,
                                .until_ns = now_ns + (uint64_t)query.ttl_ms * 1000000u};
        memcpy(lease->name, query.name, sizeof lease->name);
    }
    response.left_ms = lease_left_ms(lease, now_ns);
    memcpy(response.name, lease->name, sizeof response.name);

    uint8_t *to =
        conn_frame_reserve(conn, NULL, header->type, header->request, 0, WIRE_LEASE_RESPONSE);
    if (to == NULL)
        return FRAME_DONE;
    wire_lease_response_encode(&response, to);
    conn_frame_added(conn, WIRE_LEASE_RESPONSE, 1);
    conn_frame_end(conn, 0, 0);
    return FRAME_DONE;
}
