/* clock_skew.c: compares the nodes' clocks and sends health reports (clock_skew.h).
 *
 * A report is advice for the node's log and statistics. If it is lost, the next kho_status() call
 * sends another. */
#include "client/lib/rpc/clock_skew.h"

#include <internal/base/quantities.h>

#include "client/lib/rpc/request.h"

/* The most nodes whose clocks are compared to determine the cluster's time. */
enum { SKEW_SAMPLES_MAX = 15 };

/* A sample is a node's last reported wall time. One that is older than this is ignored, because the
 * node's clock may have been set since. */
static const uint64_t SKEW_SAMPLE_AGE_MAX_NS = 60000 * MS_NS;

static bool has_sample(const struct session *session, struct kho_now now)
{
    return session != NULL && session->state == SESSION_UP && !session->incarnation_mismatch &&
           session->wall_ms != 0 &&
           now.mono_ns - session->wall_received_ns <= SKEW_SAMPLE_AGE_MAX_NS;
}

/* Returns the node's time minus the client's, modulo 2^64. */
static uint64_t offset_ms(const struct session *session, struct kho_now now)
{
    return skew_node_time(session, now) - now.wall_ms;
}

static uint64_t distance_ms(uint64_t a, uint64_t b)
{
    return kho_min(a - b, b - a);
}

/* Returns the node's session with the latest sample, or NULL if none has a usable one. */
static const struct session *latest_sample(const struct endpoint *endpoint, struct kho_now now)
{
    const struct session *latest = NULL;
    for (uint32_t shard = 0; shard < endpoint->shards; shard++) {
        const struct session *session = endpoint->sessions[shard];
        if (has_sample(session, now) &&
            (latest == NULL || session->wall_received_ns > latest->wall_received_ns))
            latest = session;
    }
    return latest;
}

struct skew_reference skew_reference(const struct client *client, struct kho_now now)
{
    struct skew_reference best = {0};
    uint64_t offsets[SKEW_SAMPLES_MAX];
    uint32_t best_votes = 0;
    for (uint32_t i = 0; i < client->endpoint_count && best.nodes < SKEW_SAMPLES_MAX; i++) {
        const struct session *session = latest_sample(client->endpoints[i], now);
        if (session != NULL)
            offsets[best.nodes++] = offset_ms(session, now);
    }

    /* Choose the node with which the most clocks agree. The client's clock has a vote too, and
     * breaks ties. */
    for (uint32_t i = 0; i < best.nodes; i++) {
        uint64_t from_client = distance_ms(offsets[i], 0);
        uint32_t agreeing = 0;
        for (uint32_t k = 0; k < best.nodes; k++)
            agreeing += distance_ms(offsets[i], offsets[k]) <= KHO_CLOCK_SKEW_MAX_MS;
        uint32_t votes = agreeing + (from_client <= KHO_CLOCK_SKEW_MAX_MS);
        if (votes < best_votes ||
            (votes == best_votes && from_client >= distance_ms(best.offset_ms, 0)))
            continue;
        best_votes = votes;
        best.agreeing = agreeing;
        best.offset_ms = offsets[i];
    }

    /* If a single node disagrees with the client, nothing shows which of the two is wrong. */
    best.known = best.nodes > 1 || best_votes > 1;
    return best;
}

int64_t skew_of(const struct session *session, const struct skew_reference *reference,
                struct kho_now now)
{
    if (!reference->known || !has_sample(session, now))
        return KHO_CLOCK_SKEW_UNKNOWN;
    return (int64_t)(offset_ms(session, now) - reference->offset_ms);
}

/* Returns the latest time that a majority of the map's nodes have reported. A node without a sample
 * counts as having reported `absent_ms`. */
static uint64_t majority_time(const struct client *client, uint64_t absent_ms, struct kho_now now)
{
    /* Build the result bit by bit, starting with the highest. That needs no array for sorting. */
    uint64_t wall_ms = 0;
    for (uint64_t bit = UINT64_C(1) << 63; bit != 0; bit >>= 1) {
        uint32_t nodes = 0;
        for (uint32_t i = 0; i < client->endpoint_count; i++) {
            const struct session *session = latest_sample(client->endpoints[i], now);
            nodes += (session != NULL ? session->wall_ms : absent_ms) >= (wall_ms | bit);
        }
        if (2 * nodes > client->map.node_count)
            wall_ms |= bit;
    }
    return wall_ms;
}

uint64_t skew_majority_time(const struct client *client, struct kho_now now)
{
    return majority_time(client, 0, now);
}

uint64_t skew_median_time(const struct client *client, struct kho_now now)
{
    return majority_time(client, skew_stand_in_time(client, now), now);
}

uint64_t skew_cautious_time(const struct client *client, uint32_t nodes_min, struct kho_now now)
{
    uint64_t times[SKEW_SAMPLES_MAX]; /* the latest first */
    uint32_t count = 0;
    for (uint32_t i = 0; i < client->endpoint_count && count < SKEW_SAMPLES_MAX; i++) {
        const struct session *session = latest_sample(client->endpoints[i], now);
        if (session == NULL)
            continue;

        uint64_t wall_ms = now.wall_ms + offset_ms(session, now);
        uint32_t at = count++;
        for (; at > 0 && times[at - 1] < wall_ms; at--)
            times[at] = times[at - 1];
        times[at] = wall_ms;
    }

    uint64_t majority = kho_min(client->map.node_count, SKEW_SAMPLES_MAX) / 2 + 1;
    return count == 0 || count < nodes_min ? 0 : times[kho_min(count, majority) - 1];
}

uint64_t skew_confirmed_time(const struct client *client, uint64_t wall_ms, struct kho_now now)
{
    if (wall_ms <= now.wall_ms + KHO_CLOCK_SKEW_MAX_MS || client->map.node_count == 1)
        return wall_ms;
    return kho_min(wall_ms, skew_cautious_time(client, 2, now));
}

void skew_report(struct client *client, struct session *session,
                 const struct wire_health_report *report, struct kho_now now)
{
    /* A secured node accepts reports only from admins and monitors. */
    uint8_t role = client->crypto != NULL ? client->crypto->self.role : KHO_ROLE_NONE;
    if (role == KHO_ROLE_SERVICE || role == KHO_ROLE_AUDITOR)
        return;
    if (session == NULL || session->state != SESSION_UP || session->incarnation_mismatch ||
        session->report_request.session != NULL)
        return;

    wire_health_report_encode(report, session->report_body);
    session->report_request = (struct request){.type = WIRE_STATUS,
                                               .body = session->report_body,
                                               .body_len = sizeof session->report_body,
                                               .deadline_ns = CLIENT_NEVER,
                                               .end = request_ignore_end};
    session->skew_reported = true;
    request_send_on(client, &session->report_request, session, now);
}

void skew_session_up(struct client *client, struct session *session, struct kho_now now)
{
    session->skew_reported = false;
    struct skew_reference reference = skew_reference(client, now);
    if (reference.agreeing == reference.nodes || 2 * reference.agreeing <= reference.nodes)
        return;

    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        const struct endpoint *endpoint = client->endpoints[i];
        for (uint32_t shard = 0; shard < endpoint->shards; shard++) {
            struct session *other = endpoint->sessions[shard];
            struct wire_health_report report = {.clock_skew_ms = skew_of(other, &reference, now)};
            if (report.clock_skew_ms != KHO_CLOCK_SKEW_UNKNOWN && !other->skew_reported &&
                distance_ms((uint64_t)report.clock_skew_ms, 0) > KHO_CLOCK_SKEW_MAX_MS)
                skew_report(client, other, &report, now);
        }
    }
}
