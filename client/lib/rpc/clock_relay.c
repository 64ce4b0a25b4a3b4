/* clock_relay.c: owns the CLOCK requests of a client (clock_relay.h).
 *
 * A relay asks each available shard to which the client has a session for a statement of its
 * clocks, and keeps the latest statement for each clock. Every shard that has responded then gets
 * those statements, and gets them again if a later one arrives. A slow shard therefore delays no
 * other.
 *
 * Failed requests are not repeated. A caller that still needs the relay starts another one. */
#include "client/lib/rpc/clock_relay.h"

#include <internal/base/quantities.h>
#include <internal/proto/clock_statement.h>
#include <internal/proto/map_signature.h>

#define RELAY_INTERVAL_NS (200 * MS_NS)
#define RELAY_TIMEOUT_NS  (10000 * MS_NS)

static void relay_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct client_clocks *clocks = &client->clocks;

    /* Only a request without entries has asked for the shard's clocks. */
    if (request->count != 0 || header->count != 1 || len != WIRE_CLOCK_STATEMENT)
        return;

    /* One implausible clock discredits the whole statement. */
    bool is_new = !clocks->answered;
    for (int kind = 0; kind < LOGICAL_CLOCKS; kind++) {
        uint64_t ms = wire_clock_time(body, kind);
        if (!logical_clock_plausible(ms, clocks->wall_ms))
            return;
        is_new |= ms > logical_clock_read(&clocks->latest[kind], now.mono_ns);
    }

    /* Ignore clocks that are not newer. Also ignore badly signed ones: the other shards would
     * reject them, and would then refuse versions that are based on their time. */
    if (!is_new || (map_is_signed(&client->map) &&
                    clock_statement_verify(client->crypto, &client->map, body) != 0))
        return;

    /* The first response of a relay replaces the known clocks, because their statements may come
     * from a node or an epoch that is gone. */
    if (!clocks->answered)
        memset(clocks->latest, 0, sizeof clocks->latest);
    for (int kind = 0; kind < LOGICAL_CLOCKS; kind++) {
        if (logical_clock_raise(&clocks->latest[kind], wire_clock_time(body, kind), now.mono_ns) ||
            !clocks->answered) {
            /* The new serial makes relay_ended() send the statements to the shards again. */
            memcpy(clocks->statements[kind], body, len);
            clocks->serial++;
        }
    }
    clocks->answered = true;
}

static void relay_ended(struct client *client, struct request *request, int status,
                        struct kho_now now);

/* If `tell` is set, sends the latest known clocks to the shard. Otherwise asks for its clocks. */
static void relay_send(struct client *client, struct session *session, bool tell,
                       struct kho_now now)
{
    if (session->endpoint == NULL || session->endpoint->seed || session->unavailable ||
        session->clock_request.session != NULL)
        return;

    session->clock_answered = false;
    session->clock_request =
        (struct request){.type = WIRE_CLOCK,
                         .count = tell ? LOGICAL_CLOCKS : 0,
                         .body = (const uint8_t *)client->clocks.statements,
                         .body_len = tell ? sizeof client->clocks.statements : 0,
                         .deadline_ns = now.mono_ns + RELAY_TIMEOUT_NS,
                         .frame = relay_frame,
                         .end = relay_ended,
                         .owner = session,
                         .user_data = tell ? client->clocks.serial : 0};
    request_send_on(client, &session->clock_request, session, now);
}

static void relay_ended(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct session *responder = request->owner;
    responder->clock_answered = status == 0;
    if (status != 0 || !client->clocks.answered)
        return;

    /* Send the latest statements to every shard that has responded and was not sent them yet. */
    responder->clock_serial = kho_max(responder->clock_serial, request->user_data);
    QUEUE_FOREACH_SAFE (link, &client->sessions) {
        struct session *session = KHO_CONTAINER_OF(link, struct session, link);
        if (session->clock_answered && session->clock_request.user_data != client->clocks.serial)
            relay_send(client, session, true, now);
    }
}

void clock_relay_start(struct client *client, uint64_t wall_ms, struct kho_now now)
{
    if (now.mono_ns < client->clocks.next_relay_ns)
        return;
    client->clocks.next_relay_ns = now.mono_ns + RELAY_INTERVAL_NS;
    client->clocks.wall_ms = wall_ms;

    /* The first response of a new relay normally replaces the known clocks. Prevent that if an
     * earlier CLOCK request is in flight, because its shard is not asked again. */
    bool overlaps = false;
    QUEUE_FOREACH (link, &client->sessions)
        overlaps |= KHO_CONTAINER_OF(link, struct session, link)->clock_request.session != NULL;
    client->clocks.answered &= overlaps;

    QUEUE_FOREACH_SAFE (link, &client->sessions)
        relay_send(client, KHO_CONTAINER_OF(link, struct session, link), false, now);
}

int clock_relay_start_all(struct client *client, uint64_t wall_ms, struct kho_now now)
{
    for (uint32_t node = 0; node < client->endpoint_count; node++)
        for (uint32_t shard = 0; shard < client->endpoints[node]->shards; shard++)
            if (routing_session(client, node, shard, now) == NULL)
                return -ENOMEM;
    client->clocks.next_relay_ns = 0;
    clock_relay_start(client, wall_ms, now);
    return 0;
}
