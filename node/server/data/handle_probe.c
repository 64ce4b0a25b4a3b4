/* serve_probe.c: PROBE: state, version and floor of keys, from the index alone.
 *
 * Happy path: the entries are looked up and answered group by group. A key of an unknown
 * collection is absent. A partition of which this node is no replica, or which the map doesn't
 * have, is answered as unknown: "absent" would be a vote (R2). */
#include "node/server/data/handle_probe.h"

#include "node/rpc/access.h"

/* Takes back the store's answer where it isn't this node's to give. */
static void probe_check(struct conn *conn, struct serve_policy *policy,
                        const struct wire_probe_ask *ask, struct wire_probe_answer *answer)
{
    int status = serve_policy(conn, policy, ask->collection, SERVE_VERB_READ);
    if (status == KHO_ENOCOLLECTION)
        *answer = (struct wire_probe_answer){.state = WIRE_ABSENT};
    else if (status < 0 || !serve_is_replica(serve_of(conn), ask->partition, policy->replicas))
        *answer = (struct wire_probe_answer){.state = WIRE_UNKNOWN};
}

static void probe_group(struct conn *conn, struct serve_policy *policy, const uint8_t *body,
                        uint32_t count, uint8_t *to)
{
    struct wire_probe_ask asks[STORE_GROUP];
    struct wire_probe_answer answers[STORE_GROUP];
    const struct store *store = serve_of(conn)->store;
    KHO_ASSERT(count > 0);
    for (uint32_t i = 0; i < count; i++) {
        wire_probe_ask_decode(body + (size_t)i * WIRE_PROBE_ASK, &asks[i]);
        map_prefetch(store_map(store), asks[i].partition);
    }
    store_probe(store, asks, count, answers);
    for (uint32_t i = 0; i < count; i++) {
        probe_check(conn, policy, &asks[i], &answers[i]);
        wire_probe_answer_encode(&answers[i], to + (size_t)i * WIRE_PROBE_ANSWER);
    }
}

enum serve_verdict serve_probe(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                               uint32_t len)
{
    struct serve_policy policy = {0};
    if (len != (uint32_t)head->count * WIRE_PROBE_ASK)
        return SERVE_MALFORMED;
    uint32_t bytes = (uint32_t)head->count * WIRE_PROBE_ANSWER;
    uint8_t *to = conn_frame(conn, NULL, WIRE_PROBE, head->request, 0, bytes);
    if (to == NULL)
        return SERVE_DONE;
    for (uint32_t i = 0; i < head->count; i += STORE_GROUP) {
        uint32_t group = (uint32_t)kho_min(STORE_GROUP, head->count - i);
        probe_group(conn, &policy, body + (size_t)i * WIRE_PROBE_ASK, group,
                    to + (size_t)i * WIRE_PROBE_ANSWER);
    }
    conn_frame_added(conn, bytes, head->count);
    conn_frame_end(conn, 0, 0);
    return SERVE_DONE;
}
