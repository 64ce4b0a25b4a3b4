/* handle_probe.c: PROBE, which returns the state, version and purge watermark of keys from the
 * index alone.
 *
 * The entries are looked up in groups of up to STORE_LOOKUP_BATCH, so that their CPU cache misses
 * overlap. A key of an unknown collection is absent. If the partition does not exist or this node
 * is not its replica, the state is unknown, because "absent" would count as a vote (R2). */
#include "node/server/data/handle_probe.h"

#include "node/rpc/auditing.h"

/* Overrides `response` if the collection is unknown, access is denied or cannot be audited, or this
 * node is not a replica of the partition. In an audited collection, it also logs the access to the
 * key. */
static void probe_check(struct conn *conn, struct access_policy *policy, enum access_kind kind,
                        const struct wire_probe_request *query, uint32_t index,
                        struct wire_probe_response *response)
{
    enum audit_action action = kind == ACCESS_HEADER ? AUDIT_ACTION_PROBE : AUDIT_ACTION_PREPARE;
    /* No real key has a hash of zero. A PROBE with that hash asks only whether this replica can
     * vote, so it needs only ACCESS_OBSERVE. */
    if (query->hash.high == 0 && query->hash.low == 0 && kind == ACCESS_HEADER)
        kind = ACCESS_OBSERVE;

    int status = access_policy(conn, policy, query->collection, kind);
    struct tally *tally = &server_of(conn)->metrics.frame;
    if (status == KHO_ENOCOLLECTION) {
        *response = (struct wire_probe_response){.state = WIRE_ABSENT};
    } else if (status != 0) {
        *response = (struct wire_probe_response){.state = status == KHO_EAUDIT ? WIRE_UNKNOWN
                                                                               : WIRE_DENIED};
        metrics_note_error(tally, status);
    } else if (!access_is_replica(server_of(conn), query->partition, policy->replicas)) {
        *response = (struct wire_probe_response){.state = WIRE_UNKNOWN};
        metrics_note_error(tally, KHO_ENOTREPLICA);
    } else if (response->state == WIRE_UNKNOWN) {
        metrics_note_error(tally, KHO_EUNKNOWN);
    }

    if (auditing_wants(policy, status) && kind != ACCESS_OBSERVE &&
        !KHO_MUTATION(audit_probe_unlogged))
        auditing_key(conn, policy, index, action, 0,
                     auditing_key_of(policy, query->partition, query->hash, false,
                                     auditing_outcome(0, response->state)));
}

void handle_probe_keys(struct conn *conn, struct access_policy *policy, enum access_kind kind,
                       const struct wire_probe_request *queries, uint32_t first, uint32_t count,
                       struct wire_probe_response *ret_responses)
{
    const struct store *store = server_of(conn)->store;
    const struct map *map = store_map(store);
    for (uint32_t i = 0; i < count; i++)
        map_prefetch(map, queries[i].partition);
    store_probe(store, queries, count, ret_responses);
    for (uint32_t i = 0; i < count; i++)
        probe_check(conn, policy, kind, &queries[i], first + i, &ret_responses[i]);
}

static void probe_group(struct conn *conn, struct access_policy *policy, const uint8_t *body,
                        uint32_t first, uint32_t count, uint8_t *to)
{
    struct wire_probe_request queries[STORE_LOOKUP_BATCH];
    struct wire_probe_response responses[STORE_LOOKUP_BATCH];
    KHO_ASSERT(count > 0 && count <= STORE_LOOKUP_BATCH);
    for (uint32_t i = 0; i < count; i++)
        wire_probe_request_decode(body + (size_t)i * WIRE_PROBE_REQUEST, &queries[i]);
    handle_probe_keys(conn, policy, ACCESS_HEADER, queries, first, count, responses);
    for (uint32_t i = 0; i < count; i++)
        wire_probe_response_encode(&responses[i], to + (size_t)i * WIRE_PROBE_RESPONSE);
}

enum frame_result handle_probe(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len)
{
    struct access_policy policy = {0};
    if (len != (uint32_t)header->count * WIRE_PROBE_REQUEST)
        return FRAME_MALFORMED;

    uint32_t bytes = (uint32_t)header->count * WIRE_PROBE_RESPONSE;
    uint8_t *to = conn_frame_reserve(conn, NULL, WIRE_PROBE, header->request, 0, bytes);
    if (to == NULL)
        return FRAME_DONE;

    for (uint32_t i = 0; i < header->count; i += STORE_LOOKUP_BATCH) {
        uint32_t group = (uint32_t)kho_min(STORE_LOOKUP_BATCH, header->count - i);
        probe_group(conn, &policy, body + (size_t)i * WIRE_PROBE_REQUEST, i, group,
                    to + (size_t)i * WIRE_PROBE_RESPONSE);
    }

    /* A response entry has no status field, so an audit error must fail the whole frame. */
    int status = auditing_frame_status(conn);
    if (status == 0)
        conn_frame_added(conn, bytes, header->count);
    conn_frame_end(conn, 0, status);
    return FRAME_DONE;
}
