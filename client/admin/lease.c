/* lease.c: owns CLIENT_LEASE: who repairs the cluster, of several clients that could (kho.h).
 *
 * Nodes keep the lease (wire.h, LEASE), each for itself, and everybody asks the first one that
 * answers, beginning with the map's home: so all ask the same one, as long as they reach the same.
 * Where they don't, or where that node starts again, two may hold a lease at once, which is no
 * worse than having none. Etcd isn't asked, even where it decides the map: repair goes on without
 * it.
 *
 *   KNOCK  an empty PROBE: is the node there, and does its HELLO say that it knows leases?
 *   ASK    LEASE.
 * A node that is away, behind, or too old is passed over. */
#include "client/admin/lease.h"

#include "client/admin/admin_call.h"

#define LEASE_PAUSE_NS (100 * CLIENT_MS_NS)

enum lease_phase { LEASE_KNOCK, LEASE_ASK };

struct lease {
    struct admin_call base;
    enum lease_phase phase;
    struct wire_lease_ask ask;
    uint32_t passed; /* nodes, from the home on */
    uint32_t old;    /* of them, those that know no leases */
    struct request request;
    bool asked;
    uint8_t body[WIRE_LEASE_ASK];
    bool heard;
    struct wire_lease_answer answer;
    char name[WIRE_LEASE_NAME + 1];
};

static struct lease *lease_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct lease, base);
}

static void lease_stop(struct client *client, struct admin_call *base)
{
    struct lease *lease = lease_of(base);
    if (lease->asked)
        request_drop(client, &lease->request);
    lease->asked = false;
}

static void lease_finish(struct client *client, struct admin_call *base, int status,
                         struct kho_now now)
{
    struct lease *lease = lease_of(base);
    (void)client, (void)status, (void)now;
    memcpy(lease->name, lease->answer.name, WIRE_LEASE_NAME);
    base->call.done.lease = (struct kho_lease){
        .held = lease->answer.held, .left_ms = lease->answer.left_ms, .name = lease->name};
}

static void lease_knock(struct client *client, struct lease *lease, struct kho_now now);

static void lease_send(struct client *client, struct lease *lease, enum wire_type type,
                       struct kho_now now);

/* From the beginning, under the map that is in force then. */
static void lease_again(struct client *client, struct lease *lease, struct kho_now now)
{
    lease->passed = lease->old = 0;
    admin_call_retry(client, &lease->base, now.mono_ns + LEASE_PAUSE_NS);
}

static uint32_t lease_node(const struct client *client, const struct lease *lease)
{
    return (client->map.home + lease->passed) % client->map.node_count;
}

static void lease_frame(struct client *client, struct request *request,
                        const struct wire_head *head, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct lease *lease = request->owner;
    (void)client;
    (void)now;
    if (lease->phase != LEASE_ASK || head->count != 1 || len != WIRE_LEASE_ANSWER)
        return;
    wire_lease_answer_decode(body, &lease->answer);
    /* Only a node of an earlier release grants a longer lease. The next node is asked instead. */
    lease->heard = lease->answer.held || lease->answer.left_ms <= WIRE_LEASE_MS_MAX;
}

static void lease_told(struct client *client, struct request *request, int status,
                       struct kho_now now)
{
    struct lease *lease = request->owner;
    lease->asked = false;
    if (status == -ENOMEM) {
        admin_call_end(client, &lease->base, status, now);
    } else if (status == KHO_EEPOCHOLD) {
        lease_again(client, lease, now);
    } else if (lease->phase == LEASE_ASK && lease->heard) {
        admin_call_end(client, &lease->base, 0, now);
    } else if (lease->phase == LEASE_KNOCK && status == 0) {
        const struct session *session = route_session(client, lease_node(client, lease), 0, now);
        if (session != NULL && (session->hello.features & KHO_FEATURE_LEASE) != 0) {
            lease->phase = LEASE_ASK;
            lease_send(client, lease, WIRE_LEASE, now);
            return;
        }
        lease->old++;
        lease->passed++;
        lease_knock(client, lease, now);
    } else {
        lease->passed++;
        lease_knock(client, lease, now);
    }
}

static void lease_send(struct client *client, struct lease *lease, enum wire_type type,
                       struct kho_now now)
{
    bool asks = type == WIRE_LEASE;
    wire_lease_ask_encode(&lease->ask, lease->body);
    lease->request = (struct request){
        .type = type,
        .count = asks,
        .body = lease->body,
        .body_len = asks ? WIRE_LEASE_ASK : 0,
        .deadline_ns = lease->base.call.deadline_ns,
        .frame = lease_frame,
        .end = lease_told,
        .owner = lease,
    };
    int rc = request_send(client, &lease->request, lease_node(client, lease), 0, now);
    lease->asked = rc == 0;
    if (rc != 0)
        admin_call_end(client, &lease->base, rc, now);
}

static void lease_knock(struct client *client, struct lease *lease, struct kho_now now)
{
    if (lease->passed >= client->map.node_count) {
        admin_call_end(client, &lease->base, lease->old > 0 ? -EOPNOTSUPP : KHO_EUNAVAILABLE, now);
        return;
    }
    lease->phase = LEASE_KNOCK;
    lease_send(client, lease, WIRE_PROBE, now);
}

/* --- The call --------------------------------------------------------------------------------- */

static void lease_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct lease *lease = lease_of(base);
    lease_knock(client, lease, now);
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
    lease->ask.ttl_ms = ttl_ms;
    if (len > 0)
        memcpy(lease->ask.name, name, kho_min(len, WIRE_LEASE_NAME));
    int rc = admin_call_submit(client, &lease->base, &lease_kind, CLIENT_LEASE, deadline_ms,
                               context, now, ret_call);
    if (rc != 0)
        return rc;
    if (kho_id_is_zero(&client->lease_holder)) {
        kho_store64(client->lease_holder.bytes, kho_random_next(&client->random) | 1);
        kho_store64(client->lease_holder.bytes + 8, kho_random_next(&client->random));
    }
    lease->ask.holder = client->lease_holder;
    return 0;
}
