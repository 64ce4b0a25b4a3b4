/* store_promise_test.c: tests promises, fences and the promise mark (R8), and records with a
 * lineage, through the store's interface. */
#include "node/store/store_internal.h"
#include "tests/lib/node/store_records.h"

#include <lz4.h>

static const uint64_t SECOND = 1000ull << KHO_COUNTER_TIME_BITS;
static const uint64_t DAY = 86400000ull << KHO_COUNTER_TIME_BITS;

static void cas_ready(struct rig *rig)
{
    rig->third_collection = true;
    rig_ready(rig);
}

static struct wire_prepare_request request_of(uint32_t number, uint64_t counter)
{
    struct rig_key key = rig_key(RIG_CAS, number);
    return rig_prepare_request(&key, counter);
}

/* Asks for a promise, and returns the refusal. */
static uint8_t prepare(struct rig *rig, uint32_t number, uint64_t counter)
{
    return rig_prepare(rig, request_of(number, counter)).refusal;
}

/* Returns the counter that the key's next ballot must exceed. */
static uint64_t promise_of(struct rig *rig, uint32_t number)
{
    return rig_prepare(rig, request_of(number, 0)).promise;
}

static int write_as(struct rig *rig, uint32_t number, uint64_t counter, bool copy)
{
    struct rig_key key = rig_key(RIG_CAS, number);
    return rig_put(rig, &key, counter, 1, 100, copy, NULL);
}

static uint64_t clock_of(const struct rig *rig)
{
    return version_counter_at(rig->now.wall_ms);
}

/* --- Promises --------------------------------------------------------------------------------- */

/* A promise refuses the lower ballots and first-hand writes of its key, but no copy, and nothing of
 * another key or collection. */
static void promise_refuses_lower(void **state)
{
    struct rig *rig = *state;
    struct wire_prepare_request lower_writer = request_of(1, T0 + 10);
    cas_ready(rig);
    assert_int_equal(prepare(rig, 1, T0 + 10), WIRE_PROMISED);
    assert_int_equal(prepare(rig, 1, T0 + 10), WIRE_PROMISED);
    rig_pass(rig, PROMISE_RESERVATION_MS);
    lower_writer.ballot.writer--;
    assert_int_equal(rig_prepare(rig, lower_writer).refusal, WIRE_REFUSED_BALLOT);
    assert_int_equal(promise_of(rig, 1), T0 + 10);
    assert_int_equal(write_as(rig, 1, T0 + 9, false), KHO_EPROMISED);
    assert_int_equal(write_as(rig, 2, T0 + 9, false), 0);
    assert_int_equal(write_as(rig, 1, T0 + 8, true), 0);
    assert_int_equal(write_as(rig, 1, T0 + 10, false), 0);
    put(rig, 1, 1, 1, 100);
}

/* A write below the promise is refused although a higher version would cover it. A version that the
 * shard has is acknowledged again, whether it is in flight or durable. */
static void repeated_write(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    assert_int_equal(write_as(rig, 1, T0 + 5, false), 0);
    assert_int_equal(store_fence(rig->store, T0 + 10, rig->now), 0);
    for (int durable = 0; durable < 2; durable++) {
        assert_int_equal(write_as(rig, 1, T0 + 5, false), 0);
        assert_int_equal(write_as(rig, 1, T0 + 4, false), KHO_EPROMISED);
        rig_run(rig);
    }
}

/* A block is refused as a whole if one of its records is below its promise, unless it is a copy. */
static void block_below_promise(void **state)
{
    struct rig *rig = *state;
    static const uint8_t lineage[KHO_LINEAGE_SIZE], value[100];
    struct rig_key keys[8];
    struct store_entry entries[8];
    char raw[2048], stored[2048];
    uint32_t raw_len = 0;
    uint64_t sequence;
    cas_ready(rig);
    for (uint32_t i = 0; i < 8; i++) {
        keys[i] = rig_key(RIG_CAS, i);
        entries[i] = (struct store_entry){.record = {.collection = RIG_CAS,
                                                     .key_len = keys[i].key_len,
                                                     .version = {T0 + 5, 5},
                                                     .raw_len = sizeof value,
                                                     .stored_len = sizeof value,
                                                     .hash = content_hash(value, sizeof value),
                                                     .key = keys[i].key,
                                                     .lineage = lineage,
                                                     .value = value},
                                          .hash = keys[i].hash,
                                          .partition = keys[i].partition};
        raw_len += (uint32_t)record_encode(&entries[i].record, (uint8_t *)raw + raw_len);
    }
    int stored_len = LZ4_compress_default(raw, stored, (int)raw_len, sizeof stored);
    assert_int_equal(prepare(rig, 6, T0 + 6), WIRE_PROMISED);
    const struct received_block received = {.stored = (const uint8_t *)stored,
                                            .stored_len = (uint32_t)stored_len,
                                            .raw_len = raw_len,
                                            .records = 8};
    for (int copies = 0; copies < 2; copies++)
        assert_int_equal(store_write_block(rig->store, entries, &received,
                                           copies ? STORE_WRITE_COPY : 0, rig->now, &sequence),
                         copies);
}

/* No promise is given while a write of the key is in flight. The next one reports that write. */
static void write_in_flight(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    rig->hold_commits = true;
    assert_int_equal(write_as(rig, 1, T0 + 5, false), 0);
    rig_pass(rig, 2 * PROMISE_RESERVATION_MS);
    assert_int_equal(prepare(rig, 1, T0 + 6), WIRE_REFUSED_WAIT);
    assert_int_equal(prepare(rig, 2, T0 + 6), WIRE_PROMISED);
    rig_release(rig);
    struct wire_prepare_response response = rig_prepare(rig, request_of(1, T0 + 6));
    assert_int_equal(response.refusal, WIRE_PROMISED);
    assert_int_equal(response.probe.version.counter, T0 + 5);
}

/* No ballot survives a new map, so that ends the reservation. The promise remains. */
static void reservation_ends_with_its_epoch(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    assert_int_equal(prepare(rig, 1, T0 + 2), WIRE_PROMISED);
    assert_int_equal(prepare(rig, 1, T0 + 3), WIRE_REFUSED_WAIT);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(prepare(rig, 1, T0 + 1), WIRE_REFUSED_BALLOT);
    assert_int_equal(prepare(rig, 1, T0 + 3), WIRE_PROMISED);
}

/* A reservation ends with time, with its own release and with its own write. The promise outlasts
 * it. */
static void reservation(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    assert_int_equal(prepare(rig, 1, T0 + 1), WIRE_PROMISED);
    rig_pass(rig, PROMISE_RESERVATION_MS - 1);
    assert_int_equal(prepare(rig, 1, T0 + 3), WIRE_REFUSED_WAIT);
    rig_pass(rig, 1);
    assert_int_equal(prepare(rig, 1, T0 + 3), WIRE_PROMISED);
    for (uint64_t counter = T0 + 1; counter <= T0 + 3; counter += 2) {
        struct wire_prepare_request release = request_of(1, counter);
        release.release = true;
        assert_int_equal(prepare(rig, 1, T0 + 2), WIRE_REFUSED_WAIT);
        assert_int_equal(rig_prepare(rig, release).refusal, WIRE_REFUSED_UNABLE);
    }
    assert_int_equal(prepare(rig, 1, T0 + 2), WIRE_REFUSED_BALLOT);
    assert_int_equal(prepare(rig, 1, T0 + 4), WIRE_PROMISED);
    assert_int_equal(write_as(rig, 1, T0 + 4, false), 0);
    rig_run(rig);
    assert_int_equal(prepare(rig, 1, T0 + 5), WIRE_PROMISED);
}

/* A ballot must be above the key's version and the purge watermark, and the version within the
 * bound. A refusal leaves no promise behind. */
static void useless_ballots(void **state)
{
    struct rig *rig = *state;
    struct wire_prepare_request bounded = request_of(1, T0 + 20);
    rig->watermark = T0 + 2;
    cas_ready(rig);
    assert_int_equal(prepare(rig, 1, T0 + 2), WIRE_REFUSED_BALLOT);
    assert_int_equal(promise_of(rig, 1), T0 + 2);
    assert_int_equal(write_as(rig, 1, T0 + 10, true), 0);
    rig_run(rig);
    assert_int_equal(prepare(rig, 1, T0 + 10), WIRE_REFUSED_BALLOT);
    bounded.bound = T0 + 9;
    assert_int_equal(rig_prepare(rig, bounded).refusal, WIRE_REFUSED_BOUND);
    assert_int_equal(promise_of(rig, 1), T0 + 10);
    bounded.bound = T0 + 10;
    assert_int_equal(rig_prepare(rig, bounded).refusal, WIRE_PROMISED);
}

/* A ballot may be a day ahead of the clock, and repeating that gains nothing. An insisting proposer
 * may go as far as a copy, can write with that ballot, and can always take another step. */
static void ballot_limits(void **state)
{
    struct rig *rig = *state;
    uint64_t limit = version_counter_limit(rig->now.wall_ms, 0);
    struct wire_prepare_request insisting = request_of(2, limit + 1);
    cas_ready(rig);
    assert_int_equal(prepare(rig, 1, UINT64_MAX), WIRE_REFUSED_TOO_FAR);
    assert_int_equal(prepare(rig, 1, T0 + DAY), WIRE_PROMISED);
    assert_int_equal(prepare(rig, 1, T0 + DAY + 1), WIRE_REFUSED_TOO_FAR);
    insisting.insist = true;
    assert_int_equal(rig_prepare(rig, insisting).refusal, WIRE_REFUSED_TOO_FAR);
    insisting.ballot.counter = limit;
    assert_int_equal(rig_prepare(rig, insisting).refusal, WIRE_PROMISED);
    assert_int_equal(write_as(rig, 2, limit, false), 0);
    rig_run(rig);
    assert_int_equal(prepare(rig, 2, limit + 1), WIRE_PROMISED);
    assert_int_equal(prepare(rig, 3, T0 + 1), WIRE_PROMISED);
    /* After a crash, all keys have that promise, and can still be written. */
    rig_crash(rig);
    insisting = request_of(3, promise_of(rig, 3) + 1);
    assert_int_equal(rig_prepare(rig, insisting).refusal, WIRE_PROMISED);
    assert_int_equal(write_as(rig, 3, insisting.ballot.counter, false), 0);
}

/* A wiped shard gives no promise until its markers are cleared, and accepts any fence meanwhile. */
static void wiped(void **state)
{
    struct rig *rig = *state;
    rig->third_collection = true;
    rig_start(rig);
    rig_map_build(rig, 2, 2, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(prepare(rig, 1, T0 + 1), WIRE_REFUSED_UNABLE);
    assert_int_equal(store_fence(rig->store, KHO_COUNTER_CEILING, rig->now), KHO_ETOOFAR);
    assert_int_equal(store_fence(rig->store, T0 + 400 * DAY, rig->now), 0);
    rig_map_build(rig, 3, 2, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    assert_int_equal(prepare(rig, 1, T0 + 1), WIRE_REFUSED_BALLOT);
    assert_int_equal(prepare(rig, 1, T0 + 400 * DAY), WIRE_PROMISED);
}

/* An unprepared ballot is never promised, so no reader can store another value under it. */
static void unprepared_ballot(void **state)
{
    struct rig *rig = *state;
    struct wire_prepare_request request = request_of(1, T0 + 1);
    cas_ready(rig);
    request.ballot.writer = KHO_WRITER_UNPREPARED;
    assert_int_equal(rig_prepare(rig, request).refusal, WIRE_REFUSED_UNABLE);
}

/* A read-only shard gives no promise, because the write that failed may be on its disk. */
static void read_only(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    rig->disk.fail_kind = OP_WRITE;
    rig->disk.fail_count = 1;
    rig->disk.fail_error = -EIO;
    assert_int_equal(write_as(rig, 1, T0 + 1, false), 0);
    rig_run(rig);
    assert_int_equal(store_failed(rig->store), KHO_EREADONLY);
    assert_int_equal(prepare(rig, 1, T0 + 2), WIRE_REFUSED_UNABLE);
}

/* --- Fences ----------------------------------------------------------------------------------- */

/* A fence never falls, applies to its own collection, and is part of the highest promise. */
static void fences(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    assert_int_equal(store_highest_promise(rig->store), 0);
    assert_int_equal(store_fence_collection(rig->store, RIG_CAS + 1, T0 + 50, rig->now), 0);
    assert_int_equal(store_highest_promise(rig->store), T0 + 50);
    assert_int_equal(store_fence_collection(rig->store, RIG_CAS, T0 + 10, rig->now), 0);
    assert_int_equal(store_fence_collection(rig->store, RIG_CAS, T0 + 5, rig->now), 0);
    assert_int_equal(store_mark_status(rig->store, T0 + 10), -EAGAIN);
    assert_int_equal(write_as(rig, 1, T0 + 9, false), KHO_EPROMISED);
    assert_int_equal(prepare(rig, 1, T0 + 9), WIRE_REFUSED_BALLOT);
    assert_int_equal(prepare(rig, 1, T0 + 10), WIRE_PROMISED);
    assert_int_equal(store_fence(rig->store, T0 + 60, rig->now), 0);
    assert_int_equal(store_fence(rig->store, T0 + 20, rig->now), 0);
    assert_int_equal(prepare(rig, 2, T0 + 59), WIRE_REFUSED_BALLOT);
    assert_int_equal(prepare(rig, 2, T0 + 60), WIRE_PROMISED);
    assert_int_equal(store_highest_promise(rig->store), T0 + 61);
}

/* A healthy shard accepts no fence that is more than a day ahead, however many come. */
static void fence_limits(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    assert_int_equal(store_fence(rig->store, T0 + DAY, rig->now), 0);
    assert_int_equal(store_fence(rig->store, T0 + DAY + 1, rig->now), KHO_ETOOFAR);
    assert_int_equal(store_fence_collection(rig->store, RIG_CAS, T0 + DAY + 1, rig->now),
                     KHO_ETOOFAR);
    assert_int_equal(store_highest_promise(rig->store), T0 + DAY);
}

/* --- The promise mark ------------------------------------------------------------------------- */

/* Gives promises and fences that each need a new mark, and cuts the power at operation `crash`.
 * Whatever could be reported must survive. Returns false if the run ended before that operation. */
static bool crash_run(struct rig *rig, uint64_t crash)
{
    uint64_t reported = 0;
    cas_ready(rig);
    rig->crash_at = rig->disk.executed + crash;
    for (uint32_t i = 0; i < 3 && !rig->crashed; i++) {
        uint64_t below = T0 + (i + 1) * 60 * SECOND;
        if (i == 0)
            assert_int_equal(store_fence(rig->store, below, rig->now), 0);
        else if (i == 1)
            assert_int_equal(store_fence_collection(rig->store, RIG_CAS, below, rig->now), 0);
        else
            assert_int_equal(prepare(rig, 1, below - 1), WIRE_PROMISED);
        rig_run(rig);
        if (store_mark_status(rig->store, below) == 0)
            reported = below;
        assert_true(rig->crashed || reported == below);
    }
    if (!rig->crashed)
        rig_stop(rig);
    bool crashed = rig->crashed;
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_true(promise_of(rig, 1) >= reported);
    assert_true(store_highest_promise(rig->store) >= reported);
    return crashed;
}

/* A power cut at any operation loses no promise that could have been reported. */
static void crash_at_every_op(void **state)
{
    struct rig *rig = *state;
    uint64_t crash = 0;
    for (bool crashed = true; crashed; crash++) {
        rig_fini(rig);
        rig_init(rig);
        crashed = crash_run(rig, crash);
    }
    assert_true(crash > 15);
}

/* While ballots follow the clock, only the first one waits, and the manifest is seldom written. */
static void mark_stays_ahead(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    rig_pass(rig, 1000);
    uint64_t generation = rig->store->shared.manifest.generation;
    for (uint32_t second = 0; second < 60; second++) {
        assert_int_equal(prepare(rig, 1, clock_of(rig)), WIRE_PROMISED);
        assert_int_equal(store_mark_status(rig->store, clock_of(rig) + 1), second ? 0 : -EAGAIN);
        rig_pass(rig, 1000);
    }
    assert_in_range(rig->store->shared.manifest.generation - generation, 6, 12);
}

/* After a crash, a writer gets a promise above the mark at once. Further crashes add little. */
static void ballots_after_crash(void **state)
{
    struct rig *rig = *state;
    uint64_t counter = T0;
    cas_ready(rig);
    for (uint32_t crashes = 0; crashes < 4; crashes++) {
        assert_int_equal(prepare(rig, 1, counter), WIRE_PROMISED);
        rig_run(rig);
        assert_int_equal(store_mark_status(rig->store, counter + 1), 0);
        rig_crash(rig);
        assert_int_equal(write_as(rig, 2, counter + 1, false), KHO_EPROMISED);
        counter = promise_of(rig, 1) + 1;
        assert_int_equal((counter - T0) / SECOND, 10 + 2 * crashes);
    }
}

/* A clean stop keeps the promises without moving them into the future. */
static void clean_stop(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    assert_int_equal(prepare(rig, 1, T0 + 7), WIRE_PROMISED);
    rig_run(rig);
    rig_stop(rig);
    assert_int_equal(prepare(rig, 2, T0 + 9), WIRE_REFUSED_UNABLE);
    assert_int_equal(store_fence(rig->store, T0 + 9, rig->now), KHO_ESTOPPING);
    rig_crash(rig);
    assert_int_equal(promise_of(rig, 1), T0 + 8);
}

/* A clock that is a year ahead does not carry the mark with it. */
static void wrong_clock(void **state)
{
    struct rig *rig = *state;
    rig->now.wall_ms += KHO_YEAR_MS;
    cas_ready(rig);
    assert_int_equal(prepare(rig, 1, T0), WIRE_PROMISED);
    rig_run(rig);
    rig_crash(rig);
    assert_int_equal((promise_of(rig, 1) - T0) / SECOND, 10);
}

/* A full disk fails only the promises above the durable mark, until there is space again. An I/O
 * error is final. */
static void mark_cannot_be_stored(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    assert_int_equal(prepare(rig, 1, T0), WIRE_PROMISED);
    rig_run(rig);
    rig->disk.manifest_error = -ENOSPC;
    assert_int_equal(prepare(rig, 2, T0 + 60 * SECOND), WIRE_PROMISED);
    rig_run(rig);
    assert_int_equal(store_mark_status(rig->store, T0 + 60 * SECOND + 1), KHO_ENOSPACE);
    assert_int_equal(store_mark_status(rig->store, T0 + 1), 0);
    rig->disk.manifest_error = 0;
    rig_pass(rig, 1000);
    assert_int_equal(store_mark_status(rig->store, T0 + 60 * SECOND + 1), 0);
    assert_int_equal(store_fence(rig->store, T0 + 120 * SECOND, rig->now), 0);
    assert_int_equal(store_mark_status(rig->store, T0 + 120 * SECOND), -EAGAIN);
    rig->disk.manifest_error = -EIO;
    rig_run(rig);
    assert_int_equal(store_mark_status(rig->store, T0 + 120 * SECOND), KHO_EREADONLY);
}

/* A shard that reports free space again gives promises at once, whenever its next retry was due. */
static void mark_is_stored_once_there_is_space(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    rig_pass(rig, 700);
    rig->disk.manifest_error = -ENOSPC;
    assert_int_equal(prepare(rig, 1, T0), WIRE_PROMISED);
    rig_run(rig);
    assert_int_equal(store_mark_status(rig->store, T0 + 1), KHO_ENOSPACE);
    rig->disk.manifest_error = 0;
    rig_pass(rig, 300);
    assert_false(rig->store->shared.no_space);
    assert_int_equal(store_mark_status(rig->store, T0 + 1), 0);
}

/* A shard without memory for the table still gives promises, and keeps them when it gets one. */
static void no_memory_for_table(void **state)
{
    struct rig *rig = *state;
    cas_ready(rig);
    promises_fini(&rig->store->promises);
    promises_init(&rig->store->promises, &rig->env, 7);
    uint64_t taken = rig->env.memory_max - rig->env.memory_bytes - rig->env.memory_max / 32;
    rig->env.memory_bytes += taken;
    rig_pass(rig, 1000);
    assert_non_null(strstr(rig->last_event, "no memory for the table of promises"));
    assert_int_equal(prepare(rig, 1, T0 + 7), WIRE_PROMISED);
    rig->env.memory_bytes -= taken;
    rig_pass(rig, 1000);
    assert_true(rig->store->promises.bucket_count > PROMISE_BUCKETS_MIN);
    assert_int_equal(promise_of(rig, 1), T0 + 7);
}

/* --- Lineage ---------------------------------------------------------------------------------- */

/* The same version with another lineage is a conflict (R6), in flight and in the cache. */
static void lineage_conflict(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(RIG_CAS, 1);
    cas_ready(rig);
    for (int cached = 0; cached < 2; cached++) {
        assert_int_equal(write_as(rig, 1, T0 + 5, false), 0);
        rig->parent.counter++;
        assert_int_equal(write_as(rig, 1, T0 + 5, true), KHO_ECONFLICT);
        rig->parent.counter--;
        rig_run(rig);
        assert_int_equal(rig_check(rig, &key, T0 + 5, 1, 100), 0);
    }
}

static uint32_t length_of(uint32_t number)
{
    static const uint32_t lengths[] = {0, 1, 300, RIG_TOMBSTONE, 16300, 70000};
    return lengths[number % KHO_COUNT_OF(lengths)];
}

/* Records of all sizes keep their lineage through compaction, the scrub and recovery. */
static void lineage_survives(void **state)
{
    struct rig *rig = *state;
    rig->options.segment_bytes = 1u << 20;
    rig->options.compact_dead_percent = 20;
    rig->options.compact_rate = 1ull << 30;
    rig->options.scrub_ms = 100;
    rig->options.footer_entries = 50;
    rig->parent = (struct version){T0 - 1, 9};
    cas_ready(rig);
    for (uint32_t i = 0; i < 60; i++) {
        put(rig, RIG_CAS, i, 1, length_of(i));
        put(rig, 1, 0, i + 1, 50000);
        rig_pass(rig, 50);
    }
    assert_true(rig_stat(rig, STAT_compaction_copied_bytes) > 0);
    assert_true(rig_stat(rig, STAT_scrubbed_bytes) > 0);
    for (int restarted = 0; restarted < 2; restarted++) {
        for (uint32_t i = 0; i < 60; i++)
            assert_int_equal(check(rig, RIG_CAS, i, 1, length_of(i)), 0);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        rig_crash(rig);
    }
}

int main(void)
{
#define STORE_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        STORE_TEST(promise_refuses_lower),
        STORE_TEST(repeated_write),
        STORE_TEST(block_below_promise),
        STORE_TEST(write_in_flight),
        STORE_TEST(reservation),
        STORE_TEST(reservation_ends_with_its_epoch),
        STORE_TEST(useless_ballots),
        STORE_TEST(ballot_limits),
        STORE_TEST(wiped),
        STORE_TEST(unprepared_ballot),
        STORE_TEST(read_only),
        STORE_TEST(fences),
        STORE_TEST(fence_limits),
        STORE_TEST(crash_at_every_op),
        STORE_TEST(mark_stays_ahead),
        STORE_TEST(ballots_after_crash),
        STORE_TEST(clean_stop),
        STORE_TEST(wrong_clock),
        STORE_TEST(mark_cannot_be_stored),
        STORE_TEST(mark_is_stored_once_there_is_space),
        STORE_TEST(no_memory_for_table),
        STORE_TEST(lineage_conflict),
        STORE_TEST(lineage_survives),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
