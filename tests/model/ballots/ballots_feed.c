/* ballots_feed.c: the consumer of the change feed in the model of R9, and its guarantees.
 *
 * A round uses one fence for all replicas. A replica whose own fence is higher only refuses more.
 * For the same reason, the consumer abandons a round only if the epoch changes. */
#include "tests/model/ballots/ballots.h"

void round_reset(struct state *s)
{
    s->round = (struct round){0};
    for (uint32_t i = 0; i < node_count(s); i++)
        s->nodes[i].feed_response = NO_RESPONSE;
}

/* Returns true if the consumer has the value or a later one, or does not need it. It needs no write
 * that began before the cursor "now". If it has no record, it needs no delete that was purged. */
static bool consumer_has(const struct state *s, uint32_t value)
{
    return value_descends(s, s->consumer.delivered, value) ||
           set_has(s->consumer.too_early, value) ||
           (s->watermark != 0 && s->ballots[s->consumer.delivered].tombstone &&
            value_descends(s, s->ballots[s->watermark].value, value));
}

/* Returns true if the round only turns the cursor "now" into a counter. */
static bool round_is_for_now(struct search *search, const struct state *s)
{
    const struct ballots_bounds *bounds = search_bounds(search);
    return bounds->from_now && !s->consumer.started;
}

/* --- Listing ---------------------------------------------------------------------------------- */

static bool round_has_quorum(struct search *search, const struct state *s)
{
    uint32_t votes = 0, responded = 0;
    for (uint32_t i = 0; i < node_count(s); i++) {
        votes |= (uint32_t)(s->nodes[i].feed_response == VOTE) << i;
        responded |= (uint32_t)(s->nodes[i].feed_response != NO_RESPONSE) << i;
    }
    return is_quorum(s, previous_placement(s), votes, responded) &&
           (is_quorum(s, current_placement(s), votes, responded) ||
            !search_enabled(search, FEED_IN_BOTH));
}

static bool may_list(struct search *search, const struct node *node, uint32_t fence)
{
    bool waits = node->in_flight != 0 && node->in_flight <= fence;
    return node->feed_response == NO_RESPONSE && (!waits || !search_enabled(search, FEED_WAITS)) &&
           (node->health != DAMAGED || !search_enabled(search, FEED_DAMAGED_SILENT));
}

static void list_step(struct search *search, const struct state *s, uint32_t i, uint32_t fence)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    bool for_now = round_is_for_now(search, s);
    uint8_t version = visible_version(node);
    if (!s->round.active)
        next.round = (struct round){.active = true, .fence = (uint8_t)fence, .required = s->newest};
    if (search_enabled(search, for_now ? NOW_FENCES : FEED_FENCES))
        node->promise = (uint8_t)kho_max(node->promise, fence + 1);
    if (for_now || version <= s->consumer.cursor ||
        (version > fence && !search_enabled(search, FEED_ABOVE_FENCE)))
        version = 0;
    next.round.highest = (uint8_t)kho_max(next.round.highest, version);
    bool votes = node->health != SUSPECT || !search_enabled(search, FEED_SUSPECT_NO_VOTE);
    node->feed_response = votes ? VOTE : SUSPECT_RESPONSE;
    next.round.listed = round_has_quorum(search, &next);
    for (uint32_t k = 0; next.round.listed && k < node_count(s); k++)
        next.nodes[k].feed_response = NO_RESPONSE;
    search_step(search, &next, "n%d raises its fence to %u and lists version %d to the feed",
                s->node_names[i], fence, version);
}

static void list_steps(struct search *search, const struct state *s)
{
    const struct ballots_bounds *bounds = search_bounds(search);
    uint32_t lowest = s->round.active ? s->round.fence : s->consumer.cursor;
    uint32_t highest = s->round.active ? s->round.fence : bounds->ballots;
    if (s->consumer.started && s->consumer.cursor < s->watermark &&
        search_enabled(search, FEED_EXPIRES))
        return;
    for (uint32_t i = 0; i < node_count(s); i++)
        for (uint32_t fence = lowest; is_replica(s, i) && fence <= highest; fence++)
            if (may_list(search, &s->nodes[i], fence))
                list_step(search, s, i, fence);
}

/* --- Delivery --------------------------------------------------------------------------------- */

/* Ends the round. `version` is the result of reading the key, if the key was listed. */
static void deliver_step(struct search *search, const struct state *s, uint32_t version)
{
    struct state next = *s;
    struct consumer *consumer = &next.consumer;
    round_reset(&next);
    consumer->started = true;
    consumer->cursor = s->round.fence;
    for (uint32_t b = 1; round_is_for_now(search, s) && b <= BALLOTS_MAX; b++)
        consumer->too_early |= s->ballots[b].phase != UNUSED ? set_of(b) : 0;
    if (s->round.highest != 0) {
        consumer->delivered = s->ballots[version].value;
        version_choose(&next, version);
    }
    if (!value_descends(s, consumer->delivered, s->consumer.delivered))
        next.violation = FEED_WENT_BACK;
    else if (!consumer_has(&next, s->round.required))
        next.violation = CHANGE_MISSED;
    STEP(search, &next, "the round ends; the consumer has value %d and cursor %d",
         consumer->delivered, consumer->cursor);
}

/* A get may return any chosen version whose value is not older than the round. */
static void deliver_steps(struct search *search, const struct state *s)
{
    if (s->round.highest == 0 || !search_enabled(search, FEED_READS)) {
        deliver_step(search, s, s->round.highest);
        return;
    }
    uint32_t lowest = search_enabled(search, FEED_AT_LEAST) ? s->round.highest : 0;
    for (uint32_t version = lowest; version <= BALLOTS_MAX; version++)
        if (set_has(s->chosen, version) &&
            value_descends(s, s->ballots[version].value, s->round.required))
            deliver_step(search, s, version);
}

void feed_steps(struct search *search, const struct state *s)
{
    for (uint32_t version = 1; version <= s->consumer.cursor; version++) {
        if (set_has(s->chosen, version) && !consumer_has(s, s->ballots[version].value)) {
            struct state next = *s;
            next.violation = CHANGE_MISSED;
            search_step(search, &next, "a get returns version %u, which the cursor has passed",
                        version);
        }
    }
    if (s->round.listed)
        deliver_steps(search, s);
    else
        list_steps(search, s);
}
