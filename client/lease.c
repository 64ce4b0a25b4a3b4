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
#include "session.h"

#define LEASE_PAUSE_NS (100 * CLIENT_MS_NS)

enum lease_phase { LEASE_WAIT, LEASE_KNOCK, LEASE_ASK, LEASE_ENDED };

/* Allowed moves, as bits of the phases that may follow. */
static const uint8_t lease_moves[] = {
    [LEASE_WAIT] = 1u << LEASE_KNOCK | 1u << LEASE_ENDED,
    [LEASE_KNOCK] = 1u << LEASE_WAIT | 1u << LEASE_KNOCK | 1u << LEASE_ASK | 1u << LEASE_ENDED,
    [LEASE_ASK] = 1u << LEASE_WAIT | 1u << LEASE_KNOCK | 1u << LEASE_ENDED,
    [LEASE_ENDED] = 0,
};

struct lease {
    struct call call;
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

static struct lease *lease_of(struct call *call)
{
    return KHO_CONTAINER_OF(call, struct lease, call);
}

static void lease_move(struct lease *lease, enum lease_phase to)
{
    KHO_ASSERT((lease_moves[lease->phase] & (1u << to)) != 0);
    lease->phase = to;
}

static void lease_end(struct client *client, struct lease *lease, int status)
{
    if (lease->asked)
        request_drop(client, &lease->request);
    lease->asked = false;
    lease_move(lease, LEASE_ENDED);
    memcpy(lease->name, lease->answer.name, WIRE_LEASE_NAME);
    lease->call.done.lease = (struct kho_lease){
        .held = lease->answer.held, .left_ms = lease->answer.left_ms, .name = lease->name};
    call_end(client, &lease->call, status);
}

static void lease_knock(struct client *client, struct lease *lease, struct kho_now now);

static void lease_send(struct client *client, struct lease *lease, enum wire_type type,
                       struct kho_now now);

/* From the beginning, under the map that is in force then. */
static void lease_again(struct client *client, struct lease *lease, struct kho_now now)
{
    lease->passed = lease->old = 0;
    lease_move(lease, LEASE_WAIT);
    call_timer_set(client, &lease->call,
                   kho_min(now.mono_ns + LEASE_PAUSE_NS, lease->call.deadline_ns));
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
        lease_end(client, lease, status);
    } else if (status == KHO_EEPOCHOLD) {
        lease_again(client, lease, now);
    } else if (lease->phase == LEASE_ASK && lease->heard) {
        lease_end(client, lease, 0);
    } else if (lease->phase == LEASE_KNOCK && status == 0) {
        const struct session *session = route_session(client, lease_node(client, lease), 0, now);
        if (session != NULL && (session->hello.features & KHO_FEATURE_LEASE) != 0) {
            lease_move(lease, LEASE_ASK);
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
        .deadline_ns = lease->call.deadline_ns,
        .frame = lease_frame,
        .end = lease_told,
        .owner = lease,
    };
    int rc = request_send(client, &lease->request, lease_node(client, lease), 0, now);
    lease->asked = rc == 0;
    if (rc != 0)
        lease_end(client, lease, rc);
}

static void lease_knock(struct client *client, struct lease *lease, struct kho_now now)
{
    if (lease->passed >= client->map.node_count) {
        lease_end(client, lease, lease->old > 0 ? -EOPNOTSUPP : KHO_EUNAVAILABLE);
        return;
    }
    lease_move(lease, LEASE_KNOCK);
    lease_send(client, lease, WIRE_PROBE, now);
}

/* --- The call --------------------------------------------------------------------------------- */

static void lease_timer(struct client *client, struct call *call, struct kho_now now)
{
    struct lease *lease = lease_of(call);
    if (now.mono_ns >= call->deadline_ns) {
        lease_end(client, lease,
                  !client_has_map(client) && client->map_error != 0 ? client->map_error
                                                                    : KHO_EDEADLINE);
        return;
    }
    call_timer_set(client, call, call->deadline_ns);
    if (lease->phase == LEASE_WAIT && client_has_map(client))
        lease_knock(client, lease, now);
}

static void lease_cancel(struct client *client, struct call *call, struct kho_now now)
{
    (void)now;
    lease_end(client, lease_of(call), KHO_ECANCELED);
}

static void lease_map_changed(struct client *client, struct call *call, struct kho_now now)
{
    if (lease_of(call)->phase == LEASE_WAIT)
        call_timer_set(client, call, now.mono_ns);
}

static void lease_release(struct client *client, struct call *call)
{
    struct lease *lease = lease_of(call);
    if (lease->asked)
        request_drop(client, &lease->request);
    client_release(client, lease);
}

static const struct call_kind lease_kind = {
    .timer = lease_timer,
    .cancel = lease_cancel,
    .map_changed = lease_map_changed,
    .release = lease_release,
};

int client_lease(struct client *client, const char *name, uint32_t ttl_ms, uint32_t deadline_ms,
                 void *context, struct kho_now now, kho_call_id *ret_call)
{
    size_t len = name != NULL ? strlen(name) : 0;
    struct lease *lease = client_allocate_zeroed(client, sizeof *lease);
    if (lease == NULL)
        return -ENOMEM;
    lease->phase = LEASE_WAIT;
    lease->ask.ttl_ms = ttl_ms;
    if (len > 0)
        memcpy(lease->ask.name, name, kho_min(len, WIRE_LEASE_NAME));
    int rc = call_begin(client, &lease->call, &lease_kind, CLIENT_LEASE, deadline_ms, context, now);
    if (rc != 0) {
        client_release(client, lease);
        return rc;
    }
    if (kho_id_is_zero(&client->lease_holder)) {
        kho_store64(client->lease_holder.bytes, kho_random_next(&client->random) | 1);
        kho_store64(client->lease_holder.bytes + 8, kho_random_next(&client->random));
    }
    lease->ask.holder = client->lease_holder;
    if (ret_call != NULL)
        *ret_call = lease->call.done.call;
    if (client_has_map(client))
        call_timer_set(client, &lease->call, now.mono_ns);
    return 0;
}
