/* serve_lease.c: owns LEASE: who repairs the cluster, of several programs that could.
 *
 * Happy path: who asks first has it for as long as it said, and again each time it asks before that
 * is over; the others are told who it is. When it is over, or given back, the next who asks has it.
 * It is in memory alone and forgotten at a restart: two at once do no harm, they only do some work
 * twice. */
#include "node/server/admin/handle_lease.h"

#include "node/rpc/access.h"
#include "node/rpc/request.h"

static uint32_t lease_left_ms(const struct lease *lease, uint64_t now_ns)
{
    return lease->until_ns > now_ns ? (uint32_t)((lease->until_ns - now_ns + 999999) / 1000000) : 0;
}

enum serve_verdict serve_lease(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                               uint32_t len)
{
    struct serve *serve = serve_of(conn);
    struct lease *lease = &serve->lease;
    struct wire_lease_ask ask;
    uint64_t now_ns = serve->host.now.mono_ns;
    if (head->count != 1 || len != WIRE_LEASE_ASK || !wire_lease_ask_decode(body, &ask))
        return SERVE_MALFORMED;
    if (!serve_allowed(conn, KHO_ALL, SERVE_VERB_ADMIN)) {
        serve_answer(conn, head->type, head->request, KHO_EDENIED);
        return SERVE_DONE;
    }
    if (ask.ttl_ms > WIRE_LEASE_MS_MAX && !KHO_PLANTED(lease_unbounded))
        ask.ttl_ms = WIRE_LEASE_MS_MAX;
    struct wire_lease_answer answer = {.held = now_ns >= lease->until_ns ||
                                               kho_id_equal(&lease->holder, &ask.holder)};
    if (answer.held) {
        *lease = (struct lease){.holder = ask.holder,
                                .until_ns = now_ns + (uint64_t)ask.ttl_ms * 1000000u};
        memcpy(lease->name, ask.name, sizeof lease->name);
    }
    answer.left_ms = lease_left_ms(lease, now_ns);
    memcpy(answer.name, lease->name, sizeof answer.name);
    uint8_t *to = conn_frame(conn, NULL, head->type, head->request, 0, WIRE_LEASE_ANSWER);
    if (to == NULL)
        return SERVE_DONE;
    wire_lease_answer_encode(&answer, to);
    conn_frame_added(conn, WIRE_LEASE_ANSWER, 1);
    conn_frame_end(conn, 0, 0);
    return SERVE_DONE;
}
