/* stories.c: the workloads during which the power is cut. They are named "create", "append",
 * "zero", "seal", "checkpoint", "compact", "cold", "recycle" and "rotate".
 *
 * Each story prepares the store with power cuts disabled, enables them, and finally asserts that
 * the operation under test did happen. */
#include "tests/crash/stories.h"

#include "node/store/store_internal.h"

#include <assert.h>

enum { KEYS = ORACLE_KEYS - 1, BIG = 60000 };

static uint32_t below(struct kho_random *rng, uint32_t bound)
{
    return (uint32_t)(kho_random_next(rng) % bound);
}

static void put(struct hunt *hunt, struct runner *runner, uint32_t key, uint32_t len)
{
    auditor_access(&runner->auditor, runner->now);
    for (uint32_t i = 0; i < 1000 && !runner->over; i++) {
        if (oracle_put(&hunt->oracle, runner->store, runner->now, key, len))
            return;
        runner_run(runner);
        runner_advance(runner, 1);
    }
    KHO_ASSERT(runner->over);
}

static uint32_t small(struct kho_random *rng)
{
    uint32_t kind = below(rng, 8);
    if (kind == 0)
        return RIG_TOMBSTONE;
    return kind == 1 ? 1500 + below(rng, 3000) : 10 + below(rng, 600);
}

/* Writes a few small records. Some may still be in flight on return. */
static void burst(struct hunt *hunt, struct runner *runner, struct kho_random *rng)
{
    uint32_t count = 1 + below(rng, 3);
    for (uint32_t i = 0; i < count && !runner->over; i++)
        put(hunt, runner, below(rng, KEYS), small(rng));
    for (uint32_t i = below(rng, 4); i > 0 && !runner->over; i--)
        runner_step(runner);
}

static void begin(struct runner *runner)
{
    runner_run(runner);
    runner_map(runner, 1);
    runner_run(runner);
}

static uint64_t stat_of(const struct runner *runner, enum wire_stat stat)
{
    uint64_t stats[STAT_COUNT] = {0};
    store_stats(runner->store, stats);
    return stats[stat];
}

/* --- An empty directory ----------------------------------------------------------------------- */

static void create(struct hunt *hunt, struct runner *runner, struct kho_random *rng)
{
    hunt->open = true;
    begin(runner);
    for (uint32_t i = 0; i < 3; i++)
        burst(hunt, runner, rng);
    runner_run(runner);
    runner_advance(runner, 60);
    runner_restart(runner);
    KHO_ASSERT(runner->over || hunt->oracle.acknowledged > 0);
}

/* --- Commits ---------------------------------------------------------------------------------- */

static void append(struct hunt *hunt, struct runner *runner, struct kho_random *rng)
{
    begin(runner);
    for (uint32_t i = 0; i < KEYS; i += 2)
        put(hunt, runner, i, 50);
    runner_run(runner);
    hunt->open = true;
    uint64_t before = hunt->oracle.acknowledged;
    for (uint32_t i = 0; i < 24 && !runner->over; i++) {
        burst(hunt, runner, rng);
        if (i % 12 == 5) /* a split block (block.h) */
            put(hunt, runner, below(rng, KEYS), BLOCK_RAW_MAX + 500);
        if (below(rng, 6) == 0)
            runner_advance(runner, 60);
    }
    runner_run(runner);
    KHO_ASSERT(runner->over || hunt->oracle.acknowledged >= before + 24);
}

/* Small commits follow zeros that are written just ahead of them (zero_ahead.h). */
static void zero(struct hunt *hunt, struct runner *runner, struct kho_random *rng)
{
    /* After a restart, the log takes the rest of its segment for unwritten. */
    begin(runner);
    put(hunt, runner, 0, 50);
    runner_run(runner);
    runner_restart(runner);

    /* It takes a few dozen small commits before the zeros begin. */
    const struct zero_ahead *ahead = &runner->store->log.zero_ahead;
    for (uint32_t i = 0; ahead->zeroed_bytes == 0 && !runner->over; i++) {
        KHO_ASSERT(i < 1000);
        hunt->open = ahead->commit_bytes < LARGE_COMMIT_BYTES * 5 / 4;
        burst(hunt, runner, rng);
    }

    for (uint32_t i = 0; i < 12 && !runner->over; i++) {
        burst(hunt, runner, rng);
        put(hunt, runner, below(rng, KEYS), 4000 + below(rng, 8000));
    }
    runner_run(runner);
}

/* --- From one segment to the next ------------------------------------------------------------- */

static void fill(struct hunt *hunt, struct runner *runner, uint64_t position)
{
    for (uint32_t i = 0; runner->store->log.position < position && !runner->over; i++) {
        put(hunt, runner, i % 5, BIG);
        runner_run(runner);
    }
}

static void seal(struct hunt *hunt, struct runner *runner, struct kho_random *rng)
{
    begin(runner);
    put(hunt, runner, 6, 300);
    runner_run(runner);
    fill(hunt, runner, (1u << 20) - 160000);
    uint32_t first = runner->store->log.current;
    hunt->open = true;
    for (uint32_t i = 0; i < 60 && !runner->over && runner->store->log.current == first; i++) {
        burst(hunt, runner, rng);
        put(hunt, runner, below(rng, KEYS), 4000 + below(rng, 8000));
    }
    for (uint32_t i = 0; i < 6 && !runner->over; i++)
        burst(hunt, runner, rng);
    runner_run(runner);
    KHO_ASSERT(runner->over || runner->store->log.current != first);
}

/* --- The manifest, the map, footers ----------------------------------------------------------- */

static void checkpoint(struct hunt *hunt, struct runner *runner, struct kho_random *rng)
{
    uint32_t footers = 0;
    begin(runner);
    hunt->open = true;
    for (uint64_t epoch = 2; epoch < 6 && !runner->over; epoch++) {
        for (uint32_t i = 0; i < 4 && !runner->over; i++)
            burst(hunt, runner, rng);
        if (!runner->over)
            runner_map(runner, epoch);
        for (uint32_t i = 0; i < 2 && !runner->over; i++)
            burst(hunt, runner, rng);
        runner_run(runner);
        footers += runner->store->log.footer_bytes_written > 0;
        /* Restart the store, because it writes the manifest both when it stops and when it starts.
         */
        if (epoch % 2 == 1)
            runner_restart(runner);
    }
    KHO_ASSERT(runner->over || footers > 0);
}

/* --- Compaction ------------------------------------------------------------------------------- */

/* Fills segments mostly with records that are then overwritten, with some live records and
 * tombstones in between. */
static void overwrite(struct hunt *hunt, struct runner *runner, struct kho_random *rng)
{
    begin(runner);
    for (uint32_t i = 0; i < 48 && !runner->over; i++) {
        if (i < 20)
            put(hunt, runner, i, i % 5 == 4 ? RIG_TOMBSTONE : 200 + below(rng, 900));
        put(hunt, runner, i % 3, BIG);
        runner_run(runner);
    }
}

static void compaction_on(struct runner *runner)
{
    runner->options.compact_rate = 1ull << 30;
    runner->store->shared.options.compact_rate = runner->options.compact_rate;
}

static void compact(struct hunt *hunt, struct runner *runner, struct kho_random *rng)
{
    overwrite(hunt, runner, rng);
    compaction_on(runner);
    hunt->open = true;
    for (uint32_t i = 0; i < 100 && !runner->over && stat_of(runner, STAT_compacted_segments) < 2;
         i++) {
        if (i % 2 == 0)
            burst(hunt, runner, rng);
        runner_advance(runner, 20);
    }
    for (uint32_t i = 0; i < 10 && !runner->over; i++)
        runner_advance(runner, 20);
    KHO_ASSERT(runner->over || stat_of(runner, STAT_compacted_segments) >= 2);
}

/* Several victims fill a cold segment, and their copies go on in the next one (cold.h). */
static void cold(struct hunt *hunt, struct runner *runner, struct kho_random *rng)
{
    begin(runner);
    for (uint32_t i = 1; i < KEYS && !runner->over; i++) {
        put(hunt, runner, i, BIG);
        for (uint32_t dead = 0; dead < 3; dead++)
            put(hunt, runner, 0, BIG);
        runner_run(runner);
    }

    const struct cold *writer = &runner->store->compaction.copier.cold;
    compaction_on(runner);
    hunt->open = true;
    for (uint32_t i = 0; !runner->over && writer->commit_bytes_written <= 1u << 20; i++) {
        KHO_ASSERT(i < 1000);
        if (below(rng, 4) == 0)
            put(hunt, runner, 0, small(rng));
        runner_advance(runner, 20);
    }
}

/* --- A reclaimed file becomes a new segment --------------------------------------------------- */

static void recycle(struct hunt *hunt, struct runner *runner, struct kho_random *rng)
{
    overwrite(hunt, runner, rng);
    compaction_on(runner);
    for (uint32_t i = 0; i < 200 && runner->store->shared.spare_segment_id == 0; i++)
        runner_advance(runner, 20);
    KHO_ASSERT(runner->over || runner->store->shared.spare_segment_id != 0);
    hunt->open = true;
    uint64_t recycled = stat_of(runner, STAT_recycled_segments);
    for (uint32_t i = 0; !runner->over && stat_of(runner, STAT_recycled_segments) == recycled;
         i++) {
        KHO_ASSERT(i < 100);
        put(hunt, runner, i % 3, BIG);
        runner_run(runner);
    }
    /* Write until the log continues in the recycled file. */
    uint32_t before = runner->over ? 0 : runner->store->log.current;
    hunt->open = false;
    for (uint32_t i = 0; i < 40 && !runner->over && runner->store->log.current == before; i++) {
        put(hunt, runner, i % 3, BIG);
        runner_run(runner);
    }
    hunt->open = true;
    for (uint32_t i = 0; i < 10 && !runner->over; i++)
        burst(hunt, runner, rng);
    runner_run(runner);
}

/* --- A new master key ------------------------------------------------------------------------- */

/* Rotates the master key during writes. The store is encrypted in every round. */
static void new_key(struct hunt *hunt, struct runner *runner, struct kho_random *rng)
{
    struct keyring rotated = {0};
    if (runner->options.keyring.count == 0) {
        runner_run(runner);
        fake_keyring_add(&runner->options.keyring, 1);
        runner_restart(runner);
    }
    begin(runner);
    for (uint32_t i = 0; i < 8; i++)
        burst(hunt, runner, rng);
    runner_run(runner);
    compaction_on(runner);
    fake_keyring_add(&rotated, 2);
    fake_keyring_add(&rotated, 1);
    hunt->options.keyring = rotated;
    hunt->open = true;
    runner_restart(runner);
    for (uint32_t i = 0; i < 100 && !runner->over; i++) {
        burst(hunt, runner, rng);
        if (i == 1) {
            store_set_keyring(runner->store, &rotated);
            runner->auditor.options.keyring = rotated;
        }
        runner_advance(runner, 200);
        if (i >= 1 && stat_of(runner, STAT_old_key_files) == 0)
            break;
    }
    KHO_ASSERT(runner->over || stat_of(runner, STAT_old_key_files) == 0);
}

const struct story stories[] = {
    {"create", create}, {"append", append},         {"zero", zero},
    {"seal", seal},     {"checkpoint", checkpoint}, {"compact", compact},
    {"cold", cold},     {"recycle", recycle},       {"rotate", new_key},
};
static_assert(KHO_COUNT_OF(stories) == STORIES, "STORIES must match the table");
