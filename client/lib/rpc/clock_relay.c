/* clock_relay.c: owns the CLOCK requests of a client (clock_relay.h).
 *
 * A relay asks each shard for a statement of its clocks, and keeps the latest statement for each
 * clock. It also keeps the latest limit clock of a second node, which confirms them. Every shard
 * that has responded then gets those statements, and gets them again if a later one arrives. A slow
 * shard therefore delays no other.
 *
 * Failed requests are not repeated. A caller that still needs the relay starts another one. */
#include "client/lib/rpc/clock_relay.h"

#include <internal/proto/clock_statement.h>
#include <internal/proto/map_signature.h>

#include "client/lib/rpc/routing.h"

#define RELAY_INTERVAL_NS (200 * CLIENT_MS_NS)
#define RELAY_TIMEOUT_NS  (10000 * CLIENT_MS_NS)
#define RELAY_REPEAT_NS   (10000 * CLIENT_MS_NS)

/* The slots of struct client_clocks are those of enum logical_clock_kind, and then this one. */
enum { SLOT_SECOND = LOGICAL_CLOCKS };

/* Returns true if the statement belongs in the slot, instead of the one that is there. */
static bool slot_wants(const struct client *client, int slot, const uint8_t *statement,
                       struct kho_now now)
{
    const struct client_clocks *clocks = &client->clocks;
    uint64_t ms = logical_clock_read(&clocks->latest[slot], now.mono_ns);
    if (slot != SLOT_SECOND)
        return wire_clock_time(statement, slot) > ms;
    return wire_clock_time(statement, LOGICAL_LIMIT) > ms &&
           clock_statements_independent(&client->map, statement, clocks->statements[LOGICAL_LIMIT]);
}

/* Puts a valid statement into each slot that wants it. */
static void slots_update(struct client *client, const uint8_t *statement, struct kho_now now)
{
    struct client_clocks *clocks = &client->clocks;
    const uint8_t *first = clocks->statements[LOGICAL_LIMIT];
    if (slot_wants(client, LOGICAL_LIMIT, statement, now) &&
        clock_statements_independent(&client->map, statement, first)) {
        clocks->latest[SLOT_SECOND] = clocks->latest[LOGICAL_LIMIT];
        memcpy(clocks->statements[SLOT_SECOND], first, WIRE_CLOCK_STATEMENT);
    }
    for (int slot = 0; slot <= SLOT_SECOND; slot++) {
        if (!slot_wants(client, slot, statement, now))
            continue;
        uint64_t ms = wire_clock_time(statement, slot == SLOT_SECOND ? LOGICAL_LIMIT : slot);
        logical_clock_raise(&clocks->latest[slot], ms, now.mono_ns);
        memcpy(clocks->statements[slot], statement, WIRE_CLOCK_STATEMENT);
    }
    const struct logical_clock *second = &clocks->latest[SLOT_SECOND];
    logical_clock_raise(&clocks->confirmed, second->ms, second->raised_ns);
    clocks->serial++;
}

static void relay_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct client_clocks *clocks = &client->clocks;
    if (request->count != 0 || header->count != 1 || len != WIRE_CLOCK_STATEMENT)
        return;
    for (int kind = 0; kind < LOGICAL_CLOCKS; kind++)
        if (!logical_clock_plausible(wire_clock_time(body, kind), clocks->wall_ms))
            return;
    bool is_new = !clocks->answered;
    for (int slot = 0; slot <= SLOT_SECOND; slot++)
        is_new |= slot_wants(client, slot, body, now);
    /* If the shards refused the statement, they would refuse all ballots from its time too. */
    if (!is_new || (map_is_signed(&client->map) &&
                    clock_statement_verify(client->crypto, &client->map, body) != 0))
        return;
    /* The results of an earlier relay are dropped, because their node or epoch may be gone. */
    if (!clocks->answered) {
        memset(clocks->latest, 0, sizeof clocks->latest);
        memset(clocks->statements, 0, sizeof clocks->statements);
    }
    slots_update(client, body, now);
    clocks->answered = true;
}

static void relay_ended(struct client *client, struct request *request, int status,
                        struct kho_now now);

/* Sends the latest statements if `tell` is set, and otherwise asks for the shard's own. */
static void relay_send(struct client *client, struct session *session, bool tell,
                       struct kho_now now)
{
    if (session->endpoint == NULL || session->endpoint->seed || session->unavailable ||
        session->clock_request.session != NULL)
        return;
    session->clock_answered = false;
    session->clock_request =
        (struct request){.type = WIRE_CLOCK,
                         .count = tell ? WIRE_CLOCK_STATEMENTS_MAX : 0,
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
    /* A shard with a request in flight is not asked again, so its earlier statement must stay. */
    bool overlaps = false;
    QUEUE_FOREACH (link, &client->sessions)
        overlaps |= KHO_CONTAINER_OF(link, struct session, link)->clock_request.session != NULL;
    client->clocks.answered &= overlaps;
    QUEUE_FOREACH_SAFE (link, &client->sessions)
        relay_send(client, KHO_CONTAINER_OF(link, struct session, link), false, now);
}

void clock_relay_refresh(struct client *client, uint64_t wall_ms, struct kho_now now)
{
    uint64_t next_ns = client->clocks.next_relay_ns;
    if (next_ns == 0 || now.mono_ns >= next_ns + RELAY_REPEAT_NS)
        clock_relay_start(client, wall_ms, now);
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
