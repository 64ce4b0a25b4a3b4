/* footer_load_test.c: tests recovery from footers, and the fallback to reading blocks where no
 * valid footer exists. */
#include "node/store/format/footer.h"
#include "node/store/format/location.h"
#include "node/store/recovery/entry_sort.h"
#include "node/store/store_internal.h"
#include "tests/lib/node/store_rig.h"
#include "tests/lib/unit.h"

#include <errno.h>

static const uint64_t T0 = 1700000000000ull << KHO_COUNTER_TIME_BITS;
static const struct identity OURS = {.incarnation = {{1, 2, 3, 4, 5, 6, 7, 8, 9}},
                                     .cluster = {{9, 9, 9, 9}}};

static int setup(void **state)
{
    struct rig *rig = malloc(sizeof *rig);
    assert_non_null(rig);
    rig_init(rig);
    rig->options.footer_entries = 20;
    *state = rig;
    return 0;
}

static int teardown(void **state)
{
    rig_fini(*state);
    free(*state);
    return 0;
}

static void put(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    while (rig_put(rig, &key, T0 + 1, number + 1, len, false, NULL) == -EAGAIN)
        rig_run(rig);
    rig_run(rig);
}

static int check(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    return rig_check(rig, &key, T0 + 1, number + 1, len);
}

/* --- Footers on disk -------------------------------------------------------------------------- */

struct found {
    struct inode *file;
    struct footer_header header;
};

/* Finds the footers of all segments in disk order. Returns their number. */
static uint32_t footers_find(struct rig *rig, struct found *ret, uint32_t max)
{
    uint32_t count = 0;
    for (uint64_t id = 1; id < 20; id++) {
        struct inode *f = memory_disk_file(&rig->disk, FILE_SEGMENT, id);
        for (uint64_t at = 4096; f != NULL && at < f->used; at += 4096) {
            struct footer_header header;
            if (footer_header_decode(f->stable + at, &OURS, &header) != 0)
                continue;
            assert_true(count < max);
            ret[count++] = (struct found){.file = f, .header = header};
        }
    }
    return count;
}

static uint32_t footers_damage(struct rig *rig, uint64_t offset)
{
    static struct found found[400];
    uint32_t count = footers_find(rig, found, KHO_COUNT_OF(found));
    for (uint32_t i = 0; i < count; i++)
        memory_disk_flip(found[i].file, found[i].header.offset + offset, 4);
    return count;
}

/* --- Rebuilding the index --------------------------------------------------------------------- */

struct digests {
    struct wire_digest_entry entries[2][RIG_PARTITIONS];
};

static void digests_take(struct rig *rig, struct digests *ret)
{
    memset(ret, 0, sizeof *ret);
    for (uint32_t c = 0; c < 2; c++)
        for (uint32_t p = 0; p < RIG_PARTITIONS; p++)
            store_digest(rig->store, 1 + c, p, &ret->entries[c][p]);
}

enum { KEYS = 150 };

/* The last write to a key. */
struct written {
    uint64_t counter;
    uint32_t seed, len;
};

static void read_all(struct rig *rig, const struct written *written)
{
    for (uint32_t i = 0; i < KEYS; i++) {
        struct rig_key key = rig_key(1 + i % 2, i);
        const struct written *w = &written[i];
        assert_int_equal(rig_check(rig, &key, w->counter, w->seed, w->len),
                         w->counter == 0 ? KHO_ENOTFOUND : 0);
    }
}

/* Recovery rebuilds the same index from footers, from blocks alone, and with every second footer
 * corrupt. The random workload has small and large values, tombstones, out-of-order versions, two
 * collections and several segments. */
static void same_as_blocks(void **state)
{
    struct rig *rig = *state;
    static struct written written[KEYS];
    static struct found found[400];
    struct digests before, after;
    struct kho_random random;
    kho_random_init(&random, 11);
    memset(written, 0, sizeof written);
    rig_ready(rig);
    for (uint32_t round = 0; round < 6; round++) {
        for (uint32_t n = 0; n < 250; n++) {
            uint64_t draw = kho_random_next(&random);
            uint32_t i = (uint32_t)(draw >> 32) % KEYS;
            uint32_t len = draw % 40 == 0   ? 300000
                           : draw % 10 == 1 ? RIG_TOMBSTONE
                           : draw % 10 == 2 ? 9000
                                            : (uint32_t)(draw >> 20) % 600;
            /* Use a version slightly lower or higher than the recent ones. */
            uint64_t counter = T0 + (round * 250 + n) * 4 - (draw >> 8) % 400 + 1000;
            struct rig_key key = rig_key(1 + i % 2, i);
            int status;
            while ((status = rig_put(rig, &key, counter, n, len, true, NULL)) == -EAGAIN)
                rig_run(rig);
            if (status == 0 && counter > written[i].counter)
                written[i] = (struct written){.counter = counter, .seed = n, .len = len};
            if (draw % 3 == 0)
                rig_run(rig);
        }
        rig_run(rig);
        digests_take(rig, &before);
        rig_crash(rig);
        digests_take(rig, &after);
        assert_memory_equal(&after, &before, sizeof after);
        read_all(rig, written);
    }
    uint32_t count = footers_find(rig, found, KHO_COUNT_OF(found));
    assert_true(count > 30 && found[count - 1].file != found[0].file);
    for (uint32_t i = 0; i < count; i += 2)
        memory_disk_flip(found[i].file, found[i].header.offset + FOOTER_HEADER + 50, 1);
    for (uint32_t pass = 0; pass < 2; pass++) {
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 1);
        assert_true(store_suspect(rig->store));
        assert_non_null(strstr(rig->last_event, "footer is damaged"));
        rig_map_build(rig, 2 + pass, 0, 1);
        assert_int_equal(rig_map_set(rig), 0);
        assert_int_equal(rig_clear_markers(rig), 0);
        digests_take(rig, &after);
        assert_memory_equal(&after, &before, sizeof after);
        read_all(rig, written);
        /* For the second pass, also corrupt the headers of the remaining footers. */
        for (uint32_t i = 1; i < count; i += 2)
            memory_disk_flip(found[i].file, found[i].header.offset + 70, 1);
    }
}

/* Recovery from footers, without reading any block, restores a table that exceeds the sort buffer
 * and has many versions of one key. */
static void one_large_table(void **state)
{
    enum { ENTRIES = 3 * ENTRY_SORT_ENTRIES };
    struct rig *rig = *state;
    struct digests before, after;
    struct rig_key key = {.collection = 2};
    rig->options.footer_entries = 700;
    rig_ready(rig);
    for (uint32_t i = 0; i < ENTRIES; i++) {
        uint32_t number = i % 5 == 0 ? 0 : i;
        key.key_len = (uint16_t)snprintf((char *)key.key, sizeof key.key, "all/%u", number);
        rig_key_locate(&key);
        assert_int_equal(rig_put(rig, &key, T0 + i + 1, i, 20, true, NULL), 0);
        if (i % 700 == 699)
            rig_run(rig); /* Write a commit and its footer. */
    }
    rig_run(rig);
    rig_pass(rig, 60);
    digests_take(rig, &before);
    assert_int_equal(before.entries[1][key.partition].count, ENTRIES - ENTRIES / 5);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 4096 + COMMIT_HEADER + 1000, 1);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    digests_take(rig, &after);
    assert_memory_equal(&after, &before, sizeof after);
    assert_int_equal(rig_check(rig, &key, T0 + ENTRIES, ENTRIES - 1, 20), 0);
}

/* Recovery copes with more footers than it reads at once, and with the maximum number per segment.
 * Beyond that maximum no footers are written, and recovery reads the remaining blocks. */
static void many_footers(void **state)
{
    enum { RECORDS = FOOTERS_MAX + 70 };
    static struct footer_header headers[FOOTERS_MAX + 1];
    static const uint32_t counts[] = {300, FOOTERS_MAX, RECORDS};
    struct rig *rig = *state;
    struct digests before, after;
    uint32_t count = 0;
    rig->options.footer_entries = 1;
    rig->options.alignment = SECTOR;
    rig->options.segment_bytes = 16u << 20;
    rig_ready(rig);
    for (uint32_t round = 0; round < KHO_COUNT_OF(counts); round++) {
        for (; count < counts[round]; count++)
            put(rig, count, 30);
        rig_pass(rig, 60);
        digests_take(rig, &before);
        rig_crash(rig);
        digests_take(rig, &after);
        assert_memory_equal(&after, &before, sizeof after);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    }
    uint32_t found = 0;
    const struct inode *f = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    for (uint64_t at = 4096; at < f->used; at += SECTOR)
        if (footer_header_decode(f->stable + at, &OURS, &headers[found]) == 0) {
            assert_int_equal(headers[found].footers, found);
            found++;
        }
    assert_int_equal(found, FOOTERS_MAX);
    /* The log moves on, and the segment is sealed without a final footer. */
    while (memory_disk_file(&rig->disk, FILE_SEGMENT, 3) == NULL)
        put(rig, count++, 100000);
    digests_take(rig, &before);
    rig_crash(rig);
    digests_take(rig, &after);
    assert_memory_equal(&after, &before, sizeof after);
    for (uint32_t i = 0; i < count; i++)
        assert_int_equal(check(rig, i, i < RECORDS ? 30 : 100000), 0);
}

/* Recovery accepts a footer without entries, which results if an epoch had only empty commits. */
static void no_entries(void **state)
{
    struct rig *rig = *state;
    static struct found found[16];
    rig_ready(rig);
    rig_pass(rig, 60);
    put(rig, 0, 100);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    put(rig, 1, 100);
    rig_map_build(rig, 3, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    rig_pass(rig, 60);
    rig_map_build(rig, 4, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    for (uint32_t i = 2; i < 30; i++)
        put(rig, i, 100);
    uint32_t count = footers_find(rig, found, KHO_COUNT_OF(found)), empty = 0;
    for (uint32_t i = 0; i < count; i++)
        empty += found[i].header.entries == 0;
    assert_int_equal(empty, 1);
    for (uint32_t pass = 0; pass < 2; pass++) {
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        for (uint32_t i = 0; i < 30; i++)
            assert_int_equal(check(rig, i, 100), 0);
    }
}

/* A crash at any operation of recovery leaves no trace, and the next recovery finds the same
 * data. */
static void crash_during_recovery(void **state)
{
    struct rig *rig = *state;
    struct digests before, after;
    uint64_t at = 0;
    rig->options.segment_bytes = 1u << 20;
    rig_ready(rig);
    for (uint32_t i = 0; i < 200; i++)
        put(rig, i, i % 20 == 0 ? 100000 : 100);
    rig_pass(rig, 60);
    digests_take(rig, &before);
    for (bool crashed = true; crashed; at++) {
        store_destroy(rig->store);
        rig->store = NULL;
        memory_disk_crash(&rig->disk);
        rig->crash_at = rig->disk.executed + at;
        rig->crashed = false;
        rig_start(rig);
        crashed = rig->crashed;
        rig->crash_at = UINT64_MAX;
        rig_crash(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        digests_take(rig, &after);
        assert_memory_equal(&after, &before, sizeof after);
    }
    print_message("%u startups interrupted\n", (uint32_t)at);
    assert_true(at > 30);
}

/* --- Damage ----------------------------------------------------------------------------------- */

/* Corruption under a valid footer is found by the first read instead of at startup (R2). Keys and
 * versions stay known. Only the block's values are unknown, also after a restart, until repair
 * copies them back. */
static void corruption_under_a_footer(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 7);
    struct version version;
    struct wire_marker marker;
    rig_ready(rig);
    for (uint32_t i = 0; i < 30; i++)
        put(rig, i, 100);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 4096 + 7 * 4096 + 450, 1);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    assert_int_equal(rig_probe(rig, &key, &version), WIRE_PRESENT);
    assert_int_equal(version.counter, T0 + 1);
    assert_int_equal(check(rig, 7, 100), KHO_EDAMAGED);
    assert_int_equal(rig_probe(rig, &key, &version), WIRE_VALUE_UNKNOWN);
    assert_int_equal(version.counter, T0 + 1);
    assert_int_equal(store_markers(rig->store, &marker, 1), 1);
    assert_int_equal(marker.partitions, 1);
    for (uint32_t i = 0; i < 30; i++)
        assert_int_equal(check(rig, i, 100), i == 7 ? KHO_EUNKNOWN : 0);
    /* The next startup marks the value as unknown immediately, because the damage is recorded. */
    rig_crash(rig);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    assert_int_equal(rig_probe(rig, &key, &version), WIRE_VALUE_UNKNOWN);
    assert_int_equal(version.counter, T0 + 1);
    assert_int_equal(rig_put(rig, &key, T0 + 1, 8, 100, true, NULL), 0);
    rig_run(rig);
    for (uint32_t pass = 0; pass < 2; pass++) {
        for (uint32_t i = 0; i < 30; i++)
            assert_int_equal(check(rig, i, 100), 0);
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    }
}

/* A corrupt block is detected at startup if its footer is corrupt too (R3). */
static void corruption_under_a_damaged_footer(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < 30; i++)
        put(rig, i, 100);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 4096 + 7 * 4096 + 450, 1);
    assert_int_equal(footers_damage(rig, FOOTER_HEADER + 9), 1);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    assert_false(store_suspect(rig->store));
    assert_int_equal(check(rig, 7, 100), KHO_EUNKNOWN);
}

/* If a whole commit is zeroed under a valid footer, only its values are lost. */
static void zeroed_under_a_footer(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < 30; i++)
        put(rig, i, 100);
    memory_disk_fill(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 4096 + 7 * 4096, 4096, 0);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    for (uint32_t i = 0; i < 30; i++)
        assert_int_equal(check(rig, i, 100), i == 7 ? KHO_EDAMAGED : 0);
}

static bool is_footer(const struct op *op)
{
    return op->purpose == PURPOSE_FOOTER;
}

/* Recovery copes if a footer never reached the disk and later commits filled the segment, leaving
 * no space for a replacement footer. */
static void no_space_for_a_lost_footer(void **state)
{
    struct rig *rig = *state;
    uint32_t count = 0;
    rig->options.footer_entries = 2200;
    rig->options.segment_bytes = 1u << 20;
    rig_ready(rig);
    rig->holds = is_footer;
    const struct log *log = &rig->store->log;
    uint32_t first = log->current;
    while (log->position < rig->options.segment_bytes - 24576) {
        for (uint32_t i = 0; i < 10; i++, count++) {
            struct rig_key key = rig_key(1, count);
            assert_int_equal(rig_put(rig, &key, T0 + 1, count + 1, 100, false, NULL), 0);
        }
        rig_run(rig);
    }
    assert_int_equal(log->current, first);
    assert_int_equal(rig->held_count, 1);
    rig->holds = NULL;
    rig_crash(rig);
    assert_true(rig->store->shared.pending_footer.count > 2200);
    for (uint32_t pass = 0; pass < 2; pass++) {
        rig_pass(rig, 60); /* Write an empty commit. */
        for (uint32_t i = 0; i < 20; i++)
            put(rig, count++, 100);
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        for (uint32_t i = 0; i < count; i++)
            assert_int_equal(check(rig, i, 100), 0);
    }
}

/* A missing or torn footer loses no acknowledged record, whether or not later commits reached the
 * disk (R3). The same holds for a complete footer whose last commit is missing. */
static void torn_footers(void **state)
{
    static const uint64_t masks[] = {0, 1, ~1ull, UINT64_MAX};
    struct rig *rig = *state;
    for (uint32_t round = 0; round < 64; round++) {
        uint64_t mask = masks[round % 4];
        bool behind = (round & 4) != 0, last = (round & 8) != 0, mark = (round & 16) != 0;
        bool torn = behind && (round & 32) != 0; /* The commit after the footer is torn. */
        rig_fini(rig);
        rig_init(rig);
        rig->options.footer_entries = 20;
        rig_ready(rig);
        for (uint32_t i = 0; i < 19; i++)
            put(rig, i, 100);
        if (mark)
            rig_pass(rig, 60);
        rig->hold_commits = true;
        put(rig, 19, 100); /* A footer follows this commit. */
        put(rig, 20, 3000);
        assert_int_equal(rig->held_count, 3);
        if (last)
            memory_disk_tear(&rig->disk, rig->held[0], UINT64_MAX);
        memory_disk_tear(&rig->disk, rig->held[1], mask);
        if (behind)
            memory_disk_tear(&rig->disk, rig->held[2], torn ? 0x3 : UINT64_MAX);
        rig->hold_commits = false;
        rig_crash(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        /* A footer without its header looks like garbage, which makes the shard suspect. */
        bool whole = last && behind && !torn;
        bool suspect = mask == ~1ull && !(last && behind);
        assert_int_equal(store_suspect(rig->store), suspect);
        assert_int_equal(store_markers(rig->store, NULL, 0), suspect);
        for (uint32_t pass = 0; pass < 3; pass++) {
            for (uint32_t i = 0; i < 19; i++)
                assert_int_equal(check(rig, i, 100), 0);
            assert_int_equal(check(rig, 19, 100), last ? 0 : KHO_ENOTFOUND);
            assert_int_equal(check(rig, 20, 3000), whole ? 0 : KHO_ENOTFOUND);
            for (uint32_t i = 0; i < pass * 30; i++)
                assert_int_equal(check(rig, 100 + i, 100), 0);
            for (uint32_t i = pass * 30; i < pass * 30 + 30; i++)
                put(rig, 100 + i, 100);
            rig_crash(rig);
            assert_int_equal(store_markers(rig->store, NULL, 0), suspect);
        }
    }
}

/* If a commit fails but its footer is written, recovery never trusts that footer, and the log
 * continues elsewhere (R4). */
static void footer_of_a_failed_commit(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < 19; i++)
        put(rig, i, 100);
    rig->disk.fail_kind = OP_WRITE;
    rig->disk.fail_count = 1;
    rig->disk.fail_error = -EIO;
    put(rig, 19, 100);
    assert_int_equal(store_failed(rig->store), KHO_EREADONLY);
    for (uint32_t pass = 0; pass < 3; pass++) {
        rig_crash(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        for (uint32_t i = 0; i < 19; i++)
            assert_int_equal(check(rig, i, 100), 0);
        assert_int_equal(check(rig, 19, 100), KHO_ENOTFOUND);
        for (uint32_t i = 0; i < pass * 30; i++)
            assert_int_equal(check(rig, 100 + i, 100), 0);
        for (uint32_t i = pass * 30; i < pass * 30 + 30; i++)
            put(rig, 100 + i, 100);
    }
}

/* A failed footer write makes the shard read-only, like any other failed write (R4). */
static void footer_fails(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < 19; i++)
        put(rig, i, 100);
    rig->disk.fail_kind = OP_WRITE;
    rig->disk.fail_after = 1;
    rig->disk.fail_count = 1;
    rig->disk.fail_error = -EIO;
    put(rig, 19, 100);
    assert_int_equal(store_failed(rig->store), KHO_EREADONLY);
    assert_int_equal(check(rig, 19, 100), 0);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    for (uint32_t i = 0; i < 20; i++)
        assert_int_equal(check(rig, i, 100), 0);
}

/* If the node has become a replica of a partition again, recovery from footers discards the records
 * that it stored there before. Each footer covers only one epoch, so recovery can identify them
 * (R5). */
static void former_replica(void **state)
{
    struct rig *rig = *state;
    static struct found found[16];
    rig_ready(rig);
    for (uint32_t i = 0; i < 30; i++)
        put(rig, i, 100);
    rig_map_build(rig, 4, 0, 4);
    assert_int_equal(rig_map_set(rig), 0);
    for (uint32_t i = 100; i < 130; i++)
        put(rig, i, 100);
    uint32_t count = footers_find(rig, found, KHO_COUNT_OF(found));
    assert_int_equal(count, 3);
    assert_int_equal(found[1].header.epoch, 1);
    assert_int_equal(found[1].header.entries, 10);
    assert_int_equal(found[2].header.epoch, 4);
    rig_crash(rig);
    for (uint32_t i = 0; i < 30; i++) {
        assert_int_equal(check(rig, i, 100), KHO_ENOTFOUND);
        assert_int_equal(check(rig, 100 + i, 100), 0);
    }
}

/* A crash leaves no gap between footers, because the next footer includes the records that recovery
 * read from blocks. */
static void tail_goes_on(void **state)
{
    struct rig *rig = *state;
    static struct found found[64];
    rig_ready(rig);
    for (uint32_t i = 0; i < 130; i++) {
        put(rig, i, 100);
        if (i % 7 == 3)
            rig_crash(rig);
        if (i % 31 == 30) {
            rig_stop(rig);
            rig_kill(rig);
        }
    }
    uint32_t count = footers_find(rig, found, KHO_COUNT_OF(found));
    assert_int_equal(count, 6);
    uint64_t from = 4096;
    for (uint32_t i = 0; i < count; i++) {
        assert_int_equal(found[i].header.from, from);
        assert_int_equal(found[i].header.footers, i);
        assert_int_equal(found[i].header.entries, 20);
        from = found[i].header.offset + found[i].header.length;
    }
}

/* A single failed read during recovery loses nothing. Recovery reads the blocks instead of the
 * footer, and uses the footer again at the next startup. */
static void transient_failures(void **state)
{
    struct rig *rig = *state;
    struct digests before, after;
    rig_ready(rig);
    for (uint32_t i = 0; i < 100; i++)
        put(rig, i, i % 10 == 0 ? 300000 : 100);
    digests_take(rig, &before);
    for (uint32_t at = 2; at < 40; at++) {
        store_destroy(rig->store);
        rig->store = NULL;
        memory_disk_crash(&rig->disk);
        rig->disk.fail_kind = OP_READ;
        rig->disk.fail_after = at;
        rig->disk.fail_count = 1;
        rig->disk.fail_error = -EIO;
        rig_start(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        digests_take(rig, &after);
        assert_memory_equal(&after, &before, sizeof after);
    }
    rig->disk.fail_count = 0;
}

/* Makes the block of record `number` readable or unreadable. The records must have been written to
 * the first segment with one commit each. */
static void block_readable(struct rig *rig, uint32_t number, bool readable)
{
    rig->disk.bad_segment = readable ? 0 : 1;
    rig->disk.bad_from = 4096 + number * 4096;
    rig->disk.bad_to = rig->disk.bad_from + 4096;
}

static void clear_markers(struct rig *rig, uint64_t epoch)
{
    rig_map_build(rig, epoch, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
}

/* If recovery finds a previously unreadable block intact, the record is available once its damage
 * marker is cleared (R2). It stays available when a later recovery reads its footer. */
static void intact_again(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < 10; i++)
        put(rig, i, 100);
    rig_crash(rig);
    block_readable(rig, 7, false);
    assert_int_equal(check(rig, 7, 100), -EIO);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    rig_run(rig);
    block_readable(rig, 7, true);
    rig_crash(rig);
    clear_markers(rig, 2);
    assert_int_equal(check(rig, 7, 100), 0);
    for (uint32_t i = 10; i < 30; i++)
        put(rig, i, 100);
    for (uint32_t pass = 0; pass < 2; pass++) {
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        for (uint32_t i = 0; i < 30; i++)
            assert_int_equal(check(rig, i, 100), 0);
    }
}

/* If a block that was unreadable and then intact again becomes corrupt later, recovery reports new
 * damage instead of treating it as already known (R2). */
static void intact_again_then_corrupt(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < 10; i++)
        put(rig, i, 100);
    rig_crash(rig);
    block_readable(rig, 7, false);
    assert_int_equal(check(rig, 7, 100), -EIO);
    rig_run(rig);
    block_readable(rig, 7, true);
    rig_crash(rig);
    clear_markers(rig, 2);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 4096 + 7 * 4096 + 450, 1);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    assert_int_equal(check(rig, 7, 100), KHO_EUNKNOWN);
}

/* A block and its footer are both corrupt, so recovery does not know the block's record, and repair
 * clears the damage marker. If the footer later becomes readable, it reveals a version whose value
 * is lost. Recovery then sets a new marker, because repair would otherwise never examine that
 * version (R2). */
static void unknown_value_gets_marker(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 7);
    struct wire_marker marker;
    struct version version;
    static struct found found[16];
    rig_ready(rig);
    for (uint32_t i = 0; i < 30; i++)
        put(rig, i, 100);
    assert_int_equal(footers_damage(rig, FOOTER_HEADER + 9), 1);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 4096 + 7 * 4096 + 450, 1);
    rig_crash(rig);
    clear_markers(rig, 2);
    assert_int_equal(check(rig, 7, 100), KHO_ENOTFOUND);
    assert_int_equal(footers_damage(rig, FOOTER_HEADER + 9), footers_find(rig, found, 16));
    for (uint32_t pass = 0; pass < 2; pass++) {
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, &marker, 1), 1);
        assert_int_equal(marker.partitions, 1);
        assert_int_equal(marker.first_partition, key.partition);
        if (pass == 0)
            assert_int_equal(rig_probe(rig, &key, &version), WIRE_VALUE_UNKNOWN);
    }
}

int main(void)
{
#define LOAD_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        LOAD_TEST(same_as_blocks),
        LOAD_TEST(one_large_table),
        LOAD_TEST(many_footers),
        LOAD_TEST(no_entries),
        LOAD_TEST(crash_during_recovery),
        LOAD_TEST(corruption_under_a_footer),
        LOAD_TEST(corruption_under_a_damaged_footer),
        LOAD_TEST(zeroed_under_a_footer),
        LOAD_TEST(no_space_for_a_lost_footer),
        LOAD_TEST(torn_footers),
        LOAD_TEST(footer_of_a_failed_commit),
        LOAD_TEST(footer_fails),
        LOAD_TEST(former_replica),
        LOAD_TEST(tail_goes_on),
        LOAD_TEST(transient_failures),
        LOAD_TEST(intact_again),
        LOAD_TEST(intact_again_then_corrupt),
        LOAD_TEST(unknown_value_gets_marker),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
