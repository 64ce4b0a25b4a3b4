/* store_promise.c: decides which promises and fences are given, and makes them survive a restart
 * (store.h, R8). It also owns the logical clocks, which follow the promises (R15).
 *
 * A promise takes effect in memory at once (promises.h), and is not written to disk. Instead, the
 * manifest has the promise mark, a counter above all promises, and after a restart every promise
 * equals the mark. A promise may be reported only when the durable mark covers it. The mark is
 * raised well before the ballots reach it, so only the first promise after a pause has to wait. A
 * clean stop lowers the mark to the highest promise, so that a planned restart does not push
 * ballots into the future.
 *
 * If the manifest cannot be written, the shard reports no promise above the durable mark until a
 * retry succeeds. A read-only shard gives no promises, because a write that it has failed may still
 * be found by the next start. A shard that has lost its promises with its data directory has damage
 * markers, and gives no promises until repair has passed on those of the other replicas. */
#include "node/store/log/log_inflight.h"
#include <internal/base/quantities.h>

#include "node/store/store_internal.h"

/* How far the promise mark is set ahead of a ballot. MARK_AHEAD_MIN_MS applies if the ballot is
 * itself far ahead of the clock, so that repeated crashes do not add up to a large jump. */
enum { MARK_AHEAD_MS = 10000, MARK_AHEAD_MIN_MS = 2000 };
static const uint64_t TABLE_RETRY_NS = SECOND_NS;

/* --- The promise mark ------------------------------------------------------------------------- */

/* Keeps manifest.promise_mark above `counter`. To save manifest writes, the mark is set ahead by a
 * margin, and is raised again only when less than half of that margin is left. */
static void mark_advance(struct store *store, uint64_t counter, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    uint64_t not_ahead = kho_min(counter, version_counter_at(now.wall_ms));
    uint64_t wanted = kho_max(not_ahead + version_counter_at(MARK_AHEAD_MS),
                              counter + version_counter_at(MARK_AHEAD_MIN_MS));
    KHO_ASSERT(store->phase == STORE_READY); /* a stopping shard may have lowered its mark */
    KHO_ASSERT(counter <= store->promises.ceiling);

    if (shared->manifest.promise_mark >= counter + (wanted - counter) / 2)
        return;

    KHO_ASSERT(wanted > shared->manifest.promise_mark);
    shared->manifest.promise_mark = wanted;
    shared->manifest.dated_ahead_ms = 0; /* it does not cover the promises that this mark allows */
    shared->manifest_dirty = true;
}

int store_mark_status(const struct store *store, uint64_t below)
{
    if (below <= store->mark.durable || KHO_MUTATION(promise_before_mark))
        return 0;
    if (store->shared.metadata_failed)
        return KHO_EREADONLY;
    return store->mark.error != 0 ? store->mark.error : -EAGAIN;
}

void store_promises_restore(struct store *store, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    store->mark.durable = shared->manifest.promise_mark;

    /* After a crash, any earlier write may have been dated ahead. */
    store->dated_ahead_until_ms = shared->manifest.dated_ahead_ms != 0
                                      ? shared->manifest.dated_ahead_ms
                                      : store->mark.durable >> KHO_COUNTER_TIME_BITS;

    store_clock_raise(store, LOGICAL_VERSION, store->mark.durable >> KHO_COUNTER_TIME_BITS, now);
    if (!KHO_MUTATION(restart_forgets_promises))
        promises_raise_floor(&store->promises, shared->manifest.promise_mark);
    promises_separate(&store->promises, &shared->map);
}

void store_mark_lower(struct store *store)
{
    struct store_state *shared = &store->shared;
    uint64_t needed = store->promises.ceiling;
    KHO_ASSERT(store->phase == STORE_STOPPING);
    if (shared->manifest.promise_mark <= needed)
        return;
    shared->manifest.promise_mark = needed;
    shared->manifest.dated_ahead_ms = kho_max(store->dated_ahead_until_ms, 1);
    shared->manifest_dirty = true;
}

/* --- The table -------------------------------------------------------------------------------- */

/* Allocates the promise table, using at most 1/64 of the shard's memory. That fits even if the
 * index is full: 1/16 is then still free (store_write.c), of which the store needs half at most. */
static int table_allocate(struct store *store)
{
    const struct shard_env *env = store->shared.env;
    uint32_t buckets = PROMISE_BUCKETS_MAX;
    KHO_ASSERT(store->promises.bucket_count == PROMISE_BUCKETS_MIN);

    while (buckets > 2 * PROMISE_BUCKETS_MIN &&
           buckets * sizeof(struct promise_bucket) > env->memory_max / 64)
        buckets /= 2;

    if (env->memory_bytes + buckets * sizeof(struct promise_bucket) >
        env->memory_max - env->memory_max / 32)
        return -ENOMEM;
    return promises_grow(&store->promises, buckets);
}

void store_promises_allocate(struct store *store, struct kho_now now)
{
    if (store->shared.map.collection_count == 0 ||
        store->promises.bucket_count > PROMISE_BUCKETS_MIN ||
        now.mono_ns < store->promises_retry_ns || table_allocate(store) == 0)
        return;
    if (store->promises_retry_ns == 0)
        env_log(store->shared.env, EVENT_WARNING,
                "no memory for the table of promises: writes are slow until "
                "memory is free; raise --memory");
    store->promises_retry_ns = now.mono_ns + TABLE_RETRY_NS;
}

/* --- The logical clocks (R15), and the limits of restricted clients (R11) --------------------- */

/* How far a ballot may be ahead of the clock. After a restart, a replica's floor can be
 * MARK_AHEAD_MS ahead, so both limits are higher than that. The writers' limit is the higher one,
 * so that a reader cannot use up the ballots that a writer needs. */
enum { READER_AHEAD_MS = 15000, WRITER_AHEAD_MS = 30000 };
/* If a key's counter is already beyond the *_AHEAD_MS limits, a ballot may exceed it by one step.
 * The steps are so small that requests cannot raise a counter faster than the clock advances. */
enum { READER_STEP = KHO_COUNTER_STEP, WRITER_STEP = 2 * KHO_COUNTER_STEP, PROMISE_STEP = 16 };

uint64_t store_clock(const struct store *store, enum logical_clock_kind kind, struct kho_now now)
{
    return logical_clock_read(&store->clocks[kind], now.mono_ns);
}

uint64_t store_time(const struct store *store, enum logical_clock_kind kind, struct kho_now now)
{
    return kho_max(store_clock(store, kind, now), now.wall_ms);
}

void store_clock_raise(struct store *store, enum logical_clock_kind kind, uint64_t ms,
                       struct kho_now now)
{
    if (logical_clock_raise(&store->clocks[kind], ms, now.mono_ns))
        logical_clock_raise(&store->clocks[LOGICAL_LIMIT], ms, now.mono_ns);
}

/* Raises a logical clock towards a counter that ballots must exceed. A restricted client may set
 * its ballot up to WRITER_AHEAD_MS ahead, so that amount is subtracted first. Otherwise each ballot
 * would raise the clock, and with it the limit for the next ballot. */
static void clock_follow(struct store *store, enum logical_clock_kind kind, uint64_t counter,
                         struct kho_now now)
{
    uint64_t ms = counter >> KHO_COUNTER_TIME_BITS, time_ms = store_time(store, LOGICAL_LIMIT, now);
    if (ms > time_ms && !KHO_MUTATION(clock_follows_lead))
        ms -= kho_min(ms - time_ms, WRITER_AHEAD_MS);
    store_clock_raise(store, kind, ms, now);
}

void store_clocks_update(struct store *store, struct kho_now now)
{
    clock_follow(store, LOGICAL_VERSION, store->promises.floor, now);
    /* The feed's fence lags behind the clock, and must reach the purge watermark (R9.5). */
    uint64_t purged_ms = store->shared.map.watermark >> KHO_COUNTER_TIME_BITS;
    store_clock_raise(store, LOGICAL_VERSION, purged_ms + KHO_FEED_LAG_MS + 1, now);

    uint64_t lead_ms = store_time(store, LOGICAL_VERSION, now) - now.wall_ms;
    if (lead_ms > KHO_CLOCK_SKEW_MAX_MS && !store->lead_logged)
        env_log(store->shared.env, EVENT_WARNING,
                "new versions are %llu s ahead of this node's clock, because a clock is or was "
                "wrong; retention and purging are late by that time, which shrinks by itself",
                (unsigned long long)lead_ms / 1000);

    /* The warning is repeated only after the lead has disappeared completely. */
    store->lead_logged = lead_ms > (store->lead_logged ? 0 : KHO_CLOCK_SKEW_MAX_MS);
}

/* Returns the highest of the key's version counter, the purge watermarks and the promise floor. */
static uint64_t known_counter(const struct store *store, const struct wire_probe_response *probe)
{
    uint64_t watermark = kho_max(store->shared.map.watermark, probe->watermark);
    return kho_max(kho_max(probe->version.counter, watermark), store->promises.floor);
}

/* Returns the highest ballot that a restricted client may use. `rewrites` is as in struct
 * store_proposer. */
static uint64_t ballot_limit(const struct store *store, uint64_t known, struct version promise,
                             const struct version *rewrites, struct kho_now now)
{
    uint64_t time_ms = store_time(store, LOGICAL_LIMIT, now);
    if (KHO_MUTATION(ballot_unbounded))
        return KHO_COUNTER_CEILING;
    if (rewrites != NULL)
        return kho_max(version_counter_at(time_ms + READER_AHEAD_MS),
                       kho_max(known, rewrites->counter) + READER_STEP);
    return kho_max(version_counter_at(time_ms + WRITER_AHEAD_MS),
                   kho_max(known + WRITER_STEP, promise.counter + PROMISE_STEP));
}

bool store_counter_allowed(const struct store *store, const struct store_entry *entry,
                           struct kho_now now)
{
    const struct record *record = &entry->record;
    uint64_t counter = record->version.counter;
    if (counter <= version_counter_at(now.wall_ms + WRITER_AHEAD_MS))
        return true;

    struct wire_probe_request key = {record->collection, entry->partition, entry->hash};
    struct wire_probe_response probe;
    store_probe(store, &key, 1, &probe);
    uint64_t known = known_counter(store, &probe);
    struct version promise =
        promises_get(&store->promises, record->collection, key_fingerprint(entry->hash));
    return counter <= ballot_limit(store, known, promise, NULL, now);
}

/* --- Promises --------------------------------------------------------------------------------- */

/* Returns true if a counter is too far in the future for a promise or a fence (R6). `known` is the
 * highest counter that the shard already has for the keys concerned. The limit is one day above the
 * higher of `known` and the clock. With `from_replica`, only version_counter_limit() applies. */
static bool too_far_ahead(uint64_t counter, uint64_t known, bool from_replica, struct kho_now now)
{
    uint64_t base = kho_max(version_counter_at(now.wall_ms), known);
    return counter > version_counter_limit(now.wall_ms, known) ||
           (!from_replica && counter > base + version_counter_at(KHO_COUNTER_AHEAD_MS));
}

static bool write_in_flight(const struct store *store, const struct wire_probe_request *key)
{
    struct record none = {0};
    struct log_lookup lookup;
    log_lookup(&store->log, key->collection, key->partition, key_fingerprint(key->hash), &none,
               &lookup);
    return lookup.found && !KHO_MUTATION(promise_ignores_write_in_flight);
}

/* Returns true if the key is briefly reserved for another ballot. The reservation ends once the
 * key's `version` has reached that ballot, so the write path does not have to release it. */
static bool reserved_by_another(const struct store *store,
                                const struct wire_prepare_request *request,
                                const struct store_proposer *proposer, struct version version,
                                struct kho_now now)
{
    uint32_t collection = request->key.collection;
    struct key_fingerprint key = key_fingerprint(request->key.hash);
    if (proposer->rewrites != NULL)
        return promises_reader_waits(&store->promises, collection, key, version, now.mono_ns) &&
               !KHO_MUTATION(reader_overtakes);
    struct version owner = promises_reserved_for(&store->promises, collection, key, now.mono_ns);
    return version_compare(owner, version) > 0 && version_compare(owner, request->ballot) != 0;
}

/* Returns WIRE_PROMISED unless the ballot is too far ahead. */
static enum wire_refusal refusal_by_limit(const struct store *store,
                                          const struct wire_prepare_request *request,
                                          const struct store_proposer *proposer, uint64_t known,
                                          struct version promise, struct kho_now now)
{
    uint64_t counter = request->ballot.counter;
    if (!proposer->restricted) {
        /* Clients take their ballots from the version clock if that is ahead (R15.1). */
        known = kho_max(known, version_counter_at(store_clock(store, LOGICAL_VERSION, now)));
        /* The limit is measured from the key's promise only if the request has `insist` (wire.h).
         * If it always were, each PREPARE of a series could move the promise another day ahead. A
         * rewrite must be able to exceed its record, which this replica may lack. */
        if (request->insist)
            known = kho_max(known, promise.counter);
        else if (proposer->rewrites != NULL)
            known = kho_max(known, proposer->rewrites->counter);
        return too_far_ahead(counter, known, request->insist, now) ? WIRE_REFUSED_TOO_FAR
                                                                   : WIRE_PROMISED;
    }

    uint64_t limit = ballot_limit(store, known, promise, proposer->rewrites, now);
    return counter <= kho_min(limit, KHO_COUNTER_CEILING) ? WIRE_PROMISED : WIRE_REFUSED_TOO_FAR;
}

/* Returns true if the ballot is above the key's promise, version and purge watermarks. It may equal
 * the promise, unless the map is signed: a reader could then repeat a writer's ballot and get it
 * signed for another value (R11). The ballot of a rewrite must also be above the record that it
 * rewrites. */
static bool ballot_high_enough(const struct store *store, struct version ballot,
                               const struct store_proposer *proposer,
                               const struct wire_probe_response *probe, struct version promise)
{
    const struct map *map = &store->shared.map;
    bool only_once =
        map->security.level != KHO_SECURITY_OFF && !KHO_MUTATION(ballot_promised_twice);
    int order = version_compare(ballot, promise);
    if (proposer->rewrites != NULL && version_compare(ballot, *proposer->rewrites) <= 0 &&
        !KHO_MUTATION(rewrite_below_record))
        return false;
    return (order > 0 || (order == 0 && !only_once)) &&
           version_compare(ballot, probe->version) > 0 &&
           ballot.counter > kho_max(map->watermark, probe->watermark);
}

/* Returns true if this replica can vote on the key (R2), and could store the write that follows. */
static bool can_promise(const struct store *store, const struct wire_probe_response *probe)
{
    return probe->state != WIRE_UNKNOWN && !store->shared.read_only && store->phase == STORE_READY;
}

/* Returns true if the key's version is newer than the proposer allows. A writer states the highest
 * counter that it expects (R8.1). A reader must not rewrite a record that is older than this
 * replica's (R11.3). */
static bool exceeds_bound(struct version version, const struct wire_prepare_request *request,
                          const struct store_proposer *proposer)
{
    if (proposer->rewrites == NULL)
        return version.counter > request->bound;
    return version_compare(version, *proposer->rewrites) > 0 && !KHO_MUTATION(rewrite_older);
}

/* Returns a refusal or WIRE_PROMISED, given the key's durable state (`probe`) and its promise. */
static enum wire_refusal refusal_of(const struct store *store,
                                    const struct wire_prepare_request *request,
                                    const struct store_proposer *proposer,
                                    const struct wire_probe_response *probe, struct version promise,
                                    struct kho_now now)
{
    /* A release asks for no promise, and an unprepared ballot never gets one (R8.10). */
    bool wants_promise = !request->release && request->ballot.writer != KHO_WRITER_UNPREPARED;
    if (!wants_promise || !can_promise(store, probe))
        return WIRE_REFUSED_UNABLE;

    enum wire_refusal refusal =
        refusal_by_limit(store, request, proposer, known_counter(store, probe), promise, now);
    if (refusal != WIRE_PROMISED)
        return refusal;

    if (exceeds_bound(probe->version, request, proposer))
        return WIRE_REFUSED_BOUND;

    /* The response has only the durable version, so it would hide a write in flight (R8.1). */
    if (write_in_flight(store, &request->key) ||
        reserved_by_another(store, request, proposer, probe->version, now))
        return WIRE_REFUSED_WAIT;

    return ballot_high_enough(store, request->ballot, proposer, probe, promise)
               ? WIRE_PROMISED
               : WIRE_REFUSED_BALLOT;
}

/* Returns a writer's position among the contenders for the key. If it must give way, this also
 * changes *refusal. A senior writer gets two reservations to return, because it may have to read
 * first. */
static uint8_t take_position(struct store *store, const struct contender_request *request,
                             enum wire_refusal *refusal)
{
    if (*refusal == WIRE_PROMISED &&
        contenders_give_way(&store->contenders, request,
                            2 * promises_reservation_ms(&store->promises, request->key.collection)))
        *refusal = WIRE_REFUSED_WAIT;
    return contenders_note_request(&store->contenders, request,
                                   *refusal == WIRE_REFUSED_WAIT || *refusal == WIRE_REFUSED_BOUND);
}

void store_prefetch_promise(const struct store *store, const struct wire_probe_request *key)
{
    struct key_fingerprint fingerprint = key_fingerprint(key->hash);
    promises_prefetch(&store->promises, key->collection, fingerprint);
    log_prefetch(&store->log, key->collection, key->partition, fingerprint);
}

void store_promise(struct store *store, const struct wire_prepare_request *request,
                   const struct store_proposer *proposer, const struct wire_probe_response *probe,
                   struct kho_now now, struct wire_prepare_response *ret_response)
{
    struct promises *promises = &store->promises;
    uint32_t collection = request->key.collection;
    struct key_fingerprint key = key_fingerprint(request->key.hash);
    struct version promise = promises_get(promises, collection, key);

    /* A writer with a slow clock must not date a new key before its group's erasure (R15.8). */
    if ((request->ballot.counter >> KHO_COUNTER_TIME_BITS) + KHO_FEED_LAG_MS < now.wall_ms)
        promise = version_max(promise,
                              (struct version){promises->erased[collection % PROMISE_FENCES], 0});
    enum wire_refusal refusal = refusal_of(store, request, proposer, probe, promise, now);

    /* Only writers queue for a key, and only if waiting for their turn can help them. */
    const struct contender_request contender = {{key.high, collection},
                                                proposer->client,
                                                request->ballot,
                                                (uint32_t)(now.mono_ns / 1000000)};
    bool competes = proposer->rewrites == NULL && refusal != WIRE_REFUSED_UNABLE &&
                    refusal != WIRE_REFUSED_TOO_FAR;
    uint8_t position = competes ? take_position(store, &contender, &refusal) : 0;

    if (request->release) {
        promises_release(promises, collection, key, request->ballot);
    } else if (refusal == WIRE_PROMISED) {
        /* These are the conditions for a promise (R8.1). */
        KHO_ASSERT(probe->state != WIRE_UNKNOWN && !store->shared.read_only);
        KHO_ASSERT(version_compare(request->ballot, promise) >= 0);
        KHO_ASSERT(version_compare(request->ballot, probe->version) > 0);
        KHO_ASSERT(request->ballot.counter > probe->watermark);

        promise = request->ballot;

        /* Readers give way to writers, so a reader's promise starts no reservation (R11.8). */
        if (proposer->rewrites != NULL && !KHO_MUTATION(reader_reserves))
            promises_give_reader(promises, collection, key, promise);
        else
            promises_give(promises, collection, key, promise, now.mono_ns);
        mark_advance(store, promise.counter + 1, now);
        KHO_ASSERT(promise.counter < store->shared.manifest.promise_mark); /* R8.3 */

        /* The record will not show that its date is later than its write, so a restore by time asks
         * the nodes. A lead within the feed's lag is mere jitter of the clocks. */
        const uint64_t date_ms = promise.counter >> KHO_COUNTER_TIME_BITS;
        if (date_ms > now.wall_ms + KHO_FEED_LAG_MS)
            store->dated_ahead_until_ms = kho_max(store->dated_ahead_until_ms, date_ms);
    } else if (proposer->rewrites == NULL) {
        /* If a reader holds the promise, readers must now wait, so that this writer's retry can
         * succeed (R11.8). */
        promises_note_refused_writer(promises, collection, key, now.mono_ns);
    }

    /* The response names the counter that the next ballot must exceed. The limit clock follows it,
     * so that such a ballot is within the limit of a restricted client (R15.2). */
    uint64_t watermark = kho_max(store->shared.map.watermark, probe->watermark);
    *ret_response = (struct wire_prepare_response){
        .probe = *probe,
        .promise = kho_max(promise.counter, kho_max(probe->version.counter, watermark)),
        .refusal = (uint8_t)refusal,
        .position = position};
    clock_follow(store, LOGICAL_LIMIT, ret_response->promise, now);
}

/* --- Fences ----------------------------------------------------------------------------------- */

int store_fence(struct store *store, uint64_t below, struct kho_now now)
{
    const struct store_state *shared = &store->shared;
    bool under_repair =
        shared->manifest.markers.count > 0 || shared->map.partitions_rebalancing > 0;
    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;

    if (below <= store->promises.floor)
        return 0;

    /* Repair passes on the promises of other replicas, which may be far ahead (R8.9). */
    if (below > store->promises.ceiling &&
        too_far_ahead(below, shared->map.watermark, under_repair, now))
        return KHO_ETOOFAR;

    promises_raise_floor(&store->promises, below);
    mark_advance(store, below, now);
    return 0;
}

int store_fence_collection(struct store *store, uint32_t collection, uint64_t below,
                           struct kho_now now)
{
    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;
    if (too_far_ahead(below, version_counter_at(store_clock(store, LOGICAL_LIMIT, now)), false,
                      now))
        return KHO_ETOOFAR;

    promises_raise_fence(&store->promises, collection, below);
    clock_follow(store, LOGICAL_VERSION, below, now);
    mark_advance(store, below, now);
    return 0;
}

void store_fence_outdated(struct store *store, uint32_t collection, uint64_t time_ms,
                          struct kho_now now)
{
    uint64_t *erased = &store->promises.erased[collection % PROMISE_FENCES];
    uint64_t below = version_counter_at(kho_min(time_ms, store_time(store, LOGICAL_LIMIT, now)));
    if (store->phase != STORE_READY || below <= *erased)
        return;
    *erased = below;
    store->promises.ceiling = kho_max(store->promises.ceiling, below);
    mark_advance(store, below, now);
}

uint64_t store_highest_promise(const struct store *store)
{
    return store->promises.ceiling;
}
