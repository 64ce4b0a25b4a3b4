/* lease.c: implements CLIENT_LEASE, which selects one of several clients to repair the cluster
 * (admin.h).
 *
 * Each node manages its own lease (LEASE in wire.h). A client tries the nodes in map order,
 * starting at the map authority, and uses the first one that responds. Clients that can reach the
 * same nodes therefore use the same one. If they cannot, or if that node restarts, two clients may
 * hold a lease at once. That is no worse than having no lease. etcd is never used, even if it is
 * the map authority, so that repair continues while etcd is down.
 * A node is skipped if it is unreachable or has an outdated map. */
#include "client/admin/cluster/lease.h"

#include <internal/base/quantities.h>

#include "client/lib/control/admin_call.h"

#define LEASE_PAUSE_NS (100 * MS_NS) /* pause before the call restarts */

struct lease {
    struct admin_call base;
    struct wire_lease_request query;
    uint32_t skipped_nodes; /* number of nodes skipped so far, counted from the map authority */
    struct request request;
    uint8_t body[WIRE_LEASE_REQUEST];
    bool response_valid;
    struct wire_lease_response response;
    char name[WIRE_LEASE_NAME + 1];
};

static struct lease *lease_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct lease, base);
}

static void lease_stop(struct client *client, struct admin_call *base)
{
    struct lease *lease = lease_of(base);
    request_drop(client, &lease->request);
}

static void lease_finish(struct client *client, struct admin_call *base, int status,
                         struct kho_now now)
{
    struct lease *lease = lease_of(base);
    (void)client, (void)status, (void)now;
    memcpy(lease->name, lease->response.name, WIRE_LEASE_NAME);
    base->call.done.lease = (struct kho_lease){
        .held = lease->response.held, .left_ms = lease->response.left_ms, .name = lease->name};
}

static void lease_send(struct client *client, struct lease *lease, struct kho_now now);

/* Restarts the call after a pause. The next attempt begins at the map authority again. */
static void lease_restart(struct client *client, struct lease *lease, struct kho_now now)
{
    lease->skipped_nodes = 0;
    admin_call_retry(client, &lease->base, now.mono_ns + LEASE_PAUSE_NS);
}

static uint32_t lease_current_node(const struct client *client, const struct lease *lease)
{
    return (client->map.authority + lease->skipped_nodes) % client->map.node_count;
}

static void lease_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct lease *lease = request->owner;
    (void)client;
    (void)now;
    if (header->count != 1 || len != WIRE_LEASE_RESPONSE)
        return;
    wire_lease_response_decode(body, &lease->response);
    /* Only a faulty node grants a lease for longer than WIRE_LEASE_MS_MAX. If
     * another client holds such a lease, it could block repair for too long, so the response is
     * ignored and the next node is tried. */
    lease->response_valid = lease->response.held || lease->response.left_ms <= WIRE_LEASE_MS_MAX;
}

static void lease_responded(struct client *client, struct request *request, int status,
                            struct kho_now now)
{
    struct lease *lease = request->owner;
    if (status == -ENOMEM) {
        admin_call_end(client, &lease->base, status, now);
    } else if (status == KHO_EEPOCHOLD) {
        lease_restart(client, lease, now);
    } else if (lease->response_valid) {
        admin_call_end(client, &lease->base, 0, now);
    } else {
        lease->skipped_nodes++;
        lease_send(client, lease, now);
    }
}

/* Asks the first shard of the next node for the lease, or ends the call if no node is left. */
static void lease_send(struct client *client, struct lease *lease, struct kho_now now)
{
    if (lease->skipped_nodes >= client->map.node_count) {
        admin_call_end(client, &lease->base, KHO_EUNAVAILABLE, now);
        return;
    }

    wire_lease_request_encode(&lease->query, lease->body);
    lease->request = (struct request){
        .type = WIRE_LEASE,
        .count = 1,
        .body = lease->body,
        .body_len = WIRE_LEASE_REQUEST,
        .deadline_ns = lease->base.call.deadline_ns,
        .frame = lease_frame,
        .end = lease_responded,
        .owner = lease,
    };

    int rc = request_send(client, &lease->request, lease_current_node(client, lease), 0, now);
    if (rc != 0)
        admin_call_end(client, &lease->base, rc, now);
}

/* --- The call --------------------------------------------------------------------------------- */

static void lease_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct lease *lease = lease_of(base);
    lease_send(client, lease, now);
}

static const struct admin_kind lease_kind = {
    .start = lease_start,
    .stop = lease_stop,
    .finish = lease_finish,
};

int client_lease(struct client *client, const char *name, uint32_t ttl_ms, uint32_t deadline_ms,
                 void *context, struct kho_now now, kho_call_id *ret_call)
{
    size_t len = name != NULL ? strlen(name) : 0;
    struct lease *lease = client_allocate_zeroed(client, sizeof *lease);
    if (lease == NULL)
        return -ENOMEM;
    lease->query.ttl_ms = ttl_ms;
    if (len > 0)
        memcpy(lease->query.name, name, kho_min(len, WIRE_LEASE_NAME));

    int rc = admin_call_submit(client, &lease->base, &lease_kind, CLIENT_LEASE, deadline_ms,
                               context, now, ret_call);
    if (rc != 0)
        return rc;

    /* All calls of a client use one id, so that a node recognises a renewal. It can still be set
     * here, because the call first runs in its timer. */
    if (kho_id_is_zero(&client->lease_holder))
        client->lease_holder = client_random_id(client);
    lease->query.holder = client->lease_holder;
    return 0;
}
