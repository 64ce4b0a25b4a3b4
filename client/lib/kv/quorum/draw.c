/* draw.c: derives a ballot's version from the nodes' clocks (R15).
 *
 * Consensus only needs a ballot to be unique. To succeed, it must also be above the replicas'
 * promises and within their limits (R11.7). It also dates the record, so it stays as close to the
 * nodes' time as it can. Nothing here can fail. */
#include "client/lib/kv/quorum/draw.h"

#include <internal/base/quantities.h>

#include "client/lib/kv/quorum/fullness.h"
#include "client/lib/kv/replica/congestion.h"
#include "client/lib/kv/replica/proof.h"
#include "client/lib/rpc/clock_relay.h"
#include "client/lib/rpc/clock_skew.h"

#define DRAW_CLOCK_RETRIES 3u
#define DRAW_AHEAD_MAX_MS  10000u
#define DRAW_RECENT_MS     1000u
/* If the replicas' clocks disagree, the longest wait for the time of a further replica. */
#define DRAW_CLOCK_WAIT_NS (500 * MS_NS)
/* How far a non-admin client's ballot may be ahead of a node's clock (R11.7). */
#define DRAW_READER_LEAD_MS 15000u
#define DRAW_WRITER_LEAD_MS 30000u

/* --- The nodes' time -------------------------------------------------------------------------- */

/* Returns true if the replica with the index `k` has reported its time recently. */
static bool draw_has_report(const struct key_op *key_op, uint32_t k, struct kho_now now)
{
    const struct ballot *ballot = ballot_of(key_op);
    const struct session *session = key_op->replica_ops[k].session;
    /* While waiting for the nodes' times, accept a report that was recent when we asked. */
    uint64_t asked_ns = key_op->state == KEY_OP_AWAITING_CLOCKS ? ballot->drawn_ns : now.mono_ns;
    return session->wall_ms != 0 &&
           session->wall_received_ns + KHO_BALLOT_AGE_MAX_MS * MS_NS >= asked_ns;
}

/* The client's clock stands in for a replica without a recent report. So does the replica's old
 * report, if that gives a later time. Neither can move the result outside the range of the recent
 * reports, because those are a quorum. */
uint64_t draw_node_time(const struct client *client, const struct key_op *key_op,
                        struct kho_now now)
{
    uint64_t times[REPLICA_INDEXES_MAX], latest = 0;
    replica_mask_t recent = 0;
    for (uint32_t k = 0; k < key_op->replica_count; k++) {
        times[k] = skew_node_time(key_op->replica_ops[k].session, now);
        if (draw_has_report(key_op, k, now))
            recent |= replica_bit(k);
        else if (!KHO_MUTATION(version_from_slow_clock))
            times[k] = kho_max(times[k], skew_stand_in_time(client, now));
    }
    if (!placements_have_quorum(key_op->placements, recent))
        return 0;

    /* Each replica's time is a candidate. A median would not do, because a rebalance needs a quorum
     * in both placements. */
    for (uint32_t k = 0; k < key_op->replica_count; k++) {
        if (times[k] <= latest)
            continue;
        replica_mask_t reached = 0;
        for (uint32_t other = 0; other < key_op->replica_count; other++)
            reached |= times[other] >= times[k] ? replica_bit(other) : 0;
        if (placements_have_quorum(key_op->placements, reached))
            latest = times[k];
    }

    /* A single replica has no others to outvote its clock. If that is far ahead of the client's,
     * another node must confirm it (R15.6), unless the cluster has no other. */
    return key_op->replica_count > 1 ? latest : skew_confirmed_time(client, latest, now);
}

bool draw_awaits_clock(const struct key_op *key_op, struct kho_now now)
{
    const struct ballot *ballot = ballot_of(key_op);
    uint64_t earliest = UINT64_MAX, latest = 0;
    bool expected = false;

    for (uint32_t k = 0; k < key_op->replica_count; k++) {
        const struct session *session = key_op->replica_ops[k].session;
        if (draw_has_report(key_op, k, now)) {
            earliest = kho_min(earliest, skew_node_time(session, now));
            latest = kho_max(latest, skew_node_time(session, now));
        } else {
            expected |= !session->unavailable && !session->failing;
        }
    }

    /* One more clock matters only if those that have reported disagree. */
    if (!expected || latest - kho_min(earliest, latest) <= KHO_CLOCK_SKEW_MAX_MS ||
        KHO_MUTATION(version_from_slow_clock))
        return false;

    /* The wait is brief, so that a silent replica leaves the write most of its time (R15.7). In any
     * other state than AWAITING_CLOCKS, the wait has yet to begin. */
    uint64_t wait_ns =
        kho_min(DRAW_CLOCK_WAIT_NS, (key_op->call->call.deadline_ns - ballot->drawn_ns) / 4);
    return key_op->state != KEY_OP_AWAITING_CLOCKS || now.mono_ns < ballot->drawn_ns + wait_ns;
}

uint64_t draw_time(const struct client *client, const struct key_op *key_op, struct kho_now now)
{
    if (draw_awaits_clock(key_op, now))
        return 0;
    return KHO_MUTATION(version_from_client_clock) ? now.wall_ms
                                                   : draw_node_time(client, key_op, now);
}

bool draw_is_outdated(const struct client *client, const struct key_op *key_op, struct kho_now now)
{
    uint64_t ballot_ms = ballot_of(key_op)->version.counter >> KHO_COUNTER_TIME_BITS;
    return ballot_ms + KHO_BALLOT_AGE_MAX_MS < draw_node_time(client, key_op, now);
}

/* --- Drawing ---------------------------------------------------------------------------------- */

/* Returns the counter that the next ballot must exceed. */
static uint64_t draw_floor(const struct client *client, const struct key_op *key_op,
                           uint64_t wall_ms)
{
    const struct ballot *ballot = ballot_of(key_op);
    struct key_condition condition = key_op_condition(key_op);

    /* Replicas promise only above the key's version and the purge watermark (R8.1). A rewrite must
     * also exceed the lowest version that its read may return. */
    uint64_t floor = kho_max(key_op->highest_version.counter, client->map.watermark);
    floor = kho_max(floor, proposer_of(key_op)->search.at_least.counter);

    /* With KHO_IF_VERSION, starting above the caller's version merely avoids one refused ballot.
     * That version may be invented, so it is ignored if it is far ahead of the clock. */
    if (condition.kind == KHO_IF_NEWER ||
        condition.version.counter < version_counter_at(wall_ms + DRAW_RECENT_MS))
        floor = kho_max(floor, condition.version.counter);

    /* A lead above `floor` helps only a writer that attested rewrites can overtake, and those exist
     * only under a signed map (R11). */
    if (ballot->ahead_ms == 0 || key_op->attested || !map_is_signed(&client->map))
        return floor;

    /* A hostile reader can keep the key's promised ballot ahead of the clock. To overtake that
     * ballot, a slow write adds `ahead_ms` to `floor`, as it does to the nodes' time. `limit` keeps
     * that addition within the lead that a writer may have (R11.7). */
    uint64_t limit = version_counter_at(wall_ms + DRAW_READER_LEAD_MS + DRAW_AHEAD_MAX_MS);
    return kho_max(floor, kho_min(floor + version_counter_at(ballot->ahead_ms), limit));
}

/* Raises `floor` so that the superseded puts of a run fit between it and a ballot at `wall_ms`.
 * They get the ballot's millisecond, so that no fence and no period of time divides the run
 * (R8.12). */
static uint64_t draw_run_floor(const struct key_op *key_op, uint64_t floor, uint64_t wall_ms)
{
    uint32_t superseded = ballot_superseded(key_op);
    if (superseded == 0)
        return floor;
    if (!KHO_MUTATION(run_spans_milliseconds))
        floor = kho_max(floor, version_counter_at(kho_max(wall_ms, (floor + superseded + 1) >>
                                                                       KHO_COUNTER_TIME_BITS)));
    return floor + superseded;
}

/* Draws a ballot that differs from this client's others. Several of its key ops may work on one
 * key, so a ballot from the clock carries a serial number in its low bits and in its writer id. A
 * ballot that must be raised above `floor` gets a random writer id instead. */
static struct version draw_unique(struct client *client, uint64_t floor, uint64_t wall_ms)
{
    uint64_t serial = client->ballot_serial++;
    uint64_t counter = version_counter_at(wall_ms) | (serial & ((1u << KHO_COUNTER_TIME_BITS) - 1));
    uint32_t writer = (uint32_t)(serial >> KHO_COUNTER_TIME_BITS);
    if (counter > floor)
        return (struct version){counter, writer};
    if (!KHO_MUTATION(ballot_unique))
        writer = (uint32_t)kho_random_next(&client->random);
    return (struct version){floor + 1, writer};
}

/* Returns when the put's value was born if the next ballot must show that (R8.11), or else 0. */
static uint64_t draw_born_ms(const struct key_op *key_op)
{
    return ballot_of(key_op)->kind == BALLOT_WRITE ? key_op_condition(key_op).born_ms : 0;
}

/* Works like draw_unique(), but the counter's low bits have the value's age, so only the random
 * writer id makes the ballot unique. That id stays above the one of the record's origin. */
static struct version draw_aged(struct client *client, uint64_t floor, uint64_t wall_ms,
                                uint64_t born_ms)
{
    const uint64_t time_ms = kho_max(wall_ms, (floor >> KHO_COUNTER_TIME_BITS) + 1);
    return (struct version){aged_counter(time_ms, born_ms),
                            (uint32_t)kho_random_next(&client->random) | 1u << 30};
}

/* Returns true if the ballot needs no promises (R8.10). The key must be newly generated, and:
 * - The write did not begin with a read (`own_saved`).
 * - The ballot is not ahead of `wall_ms`, or it could overrule a later delete by a client that
 *   knows only the wall clocks.
 * - The partition is not being rebalanced, because a joining replica may lack a feed's fences.
 * - The collection is not locked, because only a promise is vouched for (R20). */
static bool draw_may_skip_promises(const struct key_op *key_op, uint64_t wall_ms)
{
    return key_op->fresh_key && key_op->call->lock.period_s == 0 && !writer_of(key_op)->own_saved &&
           !fullness_is_suspected(key_op) &&
           ballot_of(key_op)->version.counter >> KHO_COUNTER_TIME_BITS == wall_ms &&
           (!placements_joint(key_op->placements) || KHO_MUTATION(unprepared_in_rebalance));
}

/* Returns true if the ballot must tell the nodes that its record has no lock (lock.h). Few writer
 * ids are left then, but under a signed map, no ballot is promised twice (R11.5). */
static bool draw_is_unlocked(const struct client *client, const struct key_op *key_op)
{
    const struct lock lock = key_op->call->lock;
    return lock.period_s != 0 && map_is_signed(&client->map) &&
           lock_class_of(lock, key_op->record.key, key_op->record.key_len) == LOCK_NONE;
}

void draw_ballot(struct client *client, struct key_op *key_op, uint64_t wall_ms, struct kho_now now)
{
    struct ballot *ballot = ballot_of(key_op);
    uint64_t time_ms = clock_relay_time(client, wall_ms, now);
    uint64_t floor = draw_floor(client, key_op, time_ms);

    /* If writes have lately been too slow for a fence, this one need not find that out again. */
    uint64_t lead_ms = kho_min(congestion_lead_ns(client, key_op, now) / MS_NS, DRAW_AHEAD_MAX_MS);
    time_ms += kho_max(ballot->ahead_ms, lead_ms);
    const uint64_t born_ms = draw_born_ms(key_op);
    ballot->version = born_ms != 0
                          ? draw_aged(client, floor, time_ms, born_ms)
                          : draw_unique(client, draw_run_floor(key_op, floor, time_ms), time_ms);
    ballot->version.writer =
        ballot->version.writer << 1 | (ballot->kind == BALLOT_REWRITE ? BALLOT_WRITER_REWRITE : 0);

    /* Any other ballot avoids the reserved writer ids, and keeps the bit that marks a rewrite. */
    if (draw_may_skip_promises(key_op, wall_ms))
        ballot->version.writer = KHO_WRITER_UNPREPARED;
    else if (draw_is_unlocked(client, key_op))
        ballot->version.writer = LOCK_NONE_WRITER + ballot->version.writer % LOCK_NONE_WRITERS;
    else if (ballot->version.writer == KHO_WRITER_UNPREPARED ||
             aged_is_near_writer(ballot->version.writer))
        ballot->version.writer ^= 1u << 30;
    key_op->fresh_key = false;
}

/* --- Learning from the replicas --------------------------------------------------------------- */

/* Returns the ballot counter that corresponds to the cluster's current time plus `lead_ms`. */
static uint64_t draw_counter_in(const struct client *client, const struct key_op *key_op,
                                uint64_t lead_ms, struct kho_now now)
{
    return version_counter_at(clock_relay_time(client, draw_node_time(client, key_op, now), now) +
                              lead_ms);
}

void draw_note_counter(struct client *client, struct key_op *key_op, uint64_t counter,
                       struct kho_now now)
{
    key_op->highest_version.counter = kho_max(key_op->highest_version.counter, counter);
    if (counter <= ballot_of(key_op)->version.counter)
        return;
    uint64_t wall_ms = draw_node_time(client, key_op, now);
    if (counter > version_counter_at(wall_ms + LOGICAL_LEAD_MIN_MS) &&
        counter > draw_counter_in(client, key_op, 0, now))
        clock_relay_start(client, wall_ms, now);
}

void draw_note_reach(const struct client *client, struct replica_op *replica_op, uint64_t counter,
                     struct kho_now now)
{
    struct ballot *ballot = ballot_of(replica_op->key_op);
    uint64_t wall_ms = draw_node_time(client, replica_op->key_op, now);
    uint64_t time_ms =
        kho_max(wall_ms, logical_clock_read(&client->clocks.latest[LOGICAL_LIMIT], now.mono_ns));
    ballot->far_replicas &= (replica_mask_t)~replica_op_bit(replica_op);
    if (counter >= version_counter_at(time_ms + DRAW_READER_LEAD_MS) &&
        counter >= ballot->bound.counter + KHO_COUNTER_STEP)
        ballot->far_replicas |= replica_op_bit(replica_op);
}

bool draw_note_too_far(struct client *client, struct key_op *key_op, uint64_t wall_ms,
                       struct kho_now now)
{
    struct ballot *ballot = ballot_of(key_op);
    uint64_t counter = ballot->version.counter;

    /* The replica's limit may be low only because it lacks the logical clocks of other nodes
     * (R15.3). */
    clock_relay_start(client, draw_node_time(client, key_op, now), now);

    uint64_t lead_ms = key_op->attested ? DRAW_READER_LEAD_MS : DRAW_WRITER_LEAD_MS;
    if (counter <= draw_counter_in(client, key_op, lead_ms, now)) {
        /* The replica's clock is slow. The relay lifts its limit only for a restricted client, so
         * an admin must insist instead. */
        ballot->insist |= !client_is_restricted(client);
        return true;
    }

    /* `forced` is the highest counter that the ballot had to exceed. For an admin it includes the
     * caller's version, which may come from another cluster. If the ballot is higher than
     * necessary, the clocks were set back or the caller's version is wrong. A few retries are
     * allowed then, because the refusals have reported the nodes' current time. */
    struct key_condition condition = key_op_condition(key_op);
    uint64_t forced = key_op->highest_version.counter;
    if (condition.kind == KHO_IF_NEWER && !client_is_restricted(client))
        forced = kho_max(forced, condition.version.counter);
    if (draw_born_ms(key_op) != 0) /* an aged ballot lies anywhere in the next millisecond */
        forced = (forced | AGED_CODE_MAX) + AGED_CODE_MAX;
    if (counter > draw_run_floor(key_op, forced, 0) + 1)
        return ballot->losses < DRAW_CLOCK_RETRIES;

    /* Only an admin may insist (R11.7). The flag makes the next ballot forget the counter that has
     * forced this one so high (ballot_reset()). */
    if (client_is_restricted(client)) {
        ballot->beyond_limit = true;
        return true;
    }

    /* With `insist`, a replica accepts a ballot that is over a day ahead. If it has refused even
     * so, a retry is only useful if the replica's limit is about to reach the ballot. */
    if (ballot->insist && ballot->contention == BALLOT_UNCONTENDED)
        return counter <= version_counter_limit(wall_ms + KHO_CLOCK_SKEW_MAX_MS, 0);
    ballot->insist = true;
    return true;
}

void draw_note_loss(const struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct ballot *ballot = ballot_of(key_op);
    uint64_t took_ns = now.mono_ns - kho_min(ballot->drawn_ns, now.mono_ns);
    /* One slow round is no reason to put a contended key's versions ahead of everybody's clock.
     * `fastest_ns` covers the earlier losses, and is zero at the first. */
    if (ballot->position != 0)
        took_ns = kho_min(took_ns, 2 * (uint64_t)ballot->fastest_ns);
    if (ballot->contention == BALLOT_OVERTAKEN && took_ns > PROPOSER_PATIENCE_NS) {
        uint64_t ahead_ns = congestion_window_next_lead_ns(ballot->ahead_ms * MS_NS, took_ns,
                                                           key_op->record.stored_len);
        ballot->ahead_ms = (uint16_t)kho_min(ahead_ns / MS_NS, DRAW_AHEAD_MAX_MS);
    }

    if (ballot->contention == BALLOT_OVERTAKEN && ballot->losses >= 2 &&
        ballot->version.counter >
            version_counter_at(draw_node_time(client, key_op, now) + DRAW_RECENT_MS))
        ballot->ahead_ms = (uint16_t)kho_max(ballot->ahead_ms, 1u << ballot->losses);
}
