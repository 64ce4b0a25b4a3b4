/* forged_test.c: starts that read what kho never wrote there: heads whose hashes are right and
 * whose place, length, order or partition isn't; footers that never came; more damage than there
 * are lines for. Nothing is taken for what it isn't, and no record is lost beside what was hit. */
#include "tests/lib/node/forged.h"

enum { LEN = 100, MANY = 60 };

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

static void there(struct rig *rig, uint32_t from, uint32_t to)
{
    for (uint32_t i = from; i < to; i++)
        assert_int_equal(check(rig, i, LEN), 0);
}

static void afresh(struct rig *rig)
{
    rig_fini(rig);
    rig_init(rig);
}

/* The process ends, the disk keeps what is stable. */
static void down(struct rig *rig)
{
    store_destroy(rig->store);
    rig->store = NULL;
    memory_disk_crash(&rig->disk);
}

/* --- Commits ---------------------------------------------------------------------------------- */

/* The last commit's head holds and says a length that isn't of whole units, one that reaches beyond
 * the segment, a sequence that is over, or another predecessor: it is no commit that
 * follows. As none of these is torn, the shard is suspect; what is before it is there, and the log
 * goes on. */
static void no_commit(void **state)
{
    struct rig *rig = *state;
    for (uint32_t which = 0; which < 5; which++) {
        uint64_t offsets[16];
        struct commit_head heads[16];
        afresh(rig);
        rig_ready(rig);
        for (uint32_t i = 0; i < 5; i++)
            put(rig, i, LEN);
        down(rig);
        struct memory_file *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
        assert_int_equal(commits_find(file, offsets, heads, 16), 5);
        struct commit_head *last = &heads[4];
        if (which == 0)
            last->length += SECTOR;
        else if (which == 1)
            last->length = 4u << 20;
        else if (which == 2)
            last->sequence = heads[2].sequence;
        else if (which == 3)
            last->predecessor.bytes[3] ^= 1;
        if (which == 2)
            last->durable = 0;
        commit_reseal(file, offsets[4], last);
        rig_start(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        /* 4: it was sealed anew as it was. */
        assert_int_equal(store_suspect(rig->store), which < 4);
        assert_int_equal(check(rig, 4, LEN), which < 4 ? KHO_ENOTFOUND : 0);
        for (uint32_t pass = 0; pass < 2; pass++) {
            there(rig, 0, 4);
            there(rig, 100, 100 + pass * 5);
            for (uint32_t i = 0; i < 5; i++)
                put(rig, 100 + pass * 5 + i, LEN);
            rig_crash(rig);
            assert_int_equal(store_episodes(rig->store, NULL, 0), which < 4);
        }
    }
}

/* R3: three commits of most of a megabyte are under way, the first never reached the disk, the
 * others did: all are dropped, while much behind them is still being read. */
static void cut_while_reading(void **state)
{
    struct rig *rig = *state;
    rig->options.segment_bytes = 8u << 20;
    rig_ready(rig);
    put(rig, 0, LEN);
    rig->hold_commits = true;
    for (uint32_t i = 1; i < 4; i++)
        put(rig, i, 900000);
    assert_int_equal(rig->held_count, 3);
    for (uint32_t i = 1; i < 3; i++)
        memory_disk_tear(&rig->disk, rig->held[i], UINT64_MAX);
    rig->hold_commits = false;
    for (uint32_t pass = 0; pass < 2; pass++) {
        rig_crash(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_episodes(rig->store, NULL, 0), 0);
        assert_int_equal(check(rig, 0, LEN), 0);
        for (uint32_t i = 1; i < 4; i++)
            assert_int_equal(check(rig, i, 900000), KHO_ENOTFOUND);
        there(rig, 100, 100 + pass);
        put(rig, 100 + pass, LEN);
    }
}

/* --- Footers ---------------------------------------------------------------------------------- */

/* One byte or number of a footer, as `which` says, then its hashes are made right. */
static void footer_forge(struct memory_file *file, const struct footer_head *head, uint32_t which)
{
    uint8_t *bytes = file->data + head->offset;
    size_t last_run = (size_t)head->footers * FOOTER_REF + (size_t)(head->runs - 1) * FOOTER_RUN;
    switch (which) {
    case 0: /* another segment's */
        kho_store64(bytes + 8, head->segment + 1);
        break;
    case 1: /* of another place */
        kho_store64(bytes + FORGE_OFFSET, head->offset + 4096);
        break;
    case 2: /* not of whole units */
        kho_store32(bytes + FORGE_LENGTH, head->length + SECTOR);
        break;
    case 3: /* longer than it is */
        kho_store32(bytes + FORGE_LENGTH, head->length + 4096);
        break;
    case 4: /* up to beyond the segment's end */
        kho_store32(bytes + FORGE_LENGTH, (uint32_t)(file->size - head->offset) + 4096);
        break;
    case 5: /* of more than it lists */
        kho_store64(bytes + FORGE_FROM, head->from - 4096);
        break;
    case 6: /* a partition that the map hasn't */
        kho_store16(bytes + FOOTER_HEAD + last_run + 4, 1000);
        break;
    case 7: /* behind another commit */
        bytes[FORGE_PREDECESSOR] ^= 1;
        break;
    default: /* as it was */
        break;
    }
    footer_reseal(file, head->offset);
}
enum { FOOTER_FORGERIES = 9 };

/* Records in `segments` segments with footers of 10 entries; the last one is unsealed. */
static uint32_t footed(struct rig *rig, bool marked)
{
    uint32_t count = 0;
    rig->options.segment_bytes = 1u << 20;
    rig->options.footer_entries = 10;
    rig_ready(rig);
    for (; memory_disk_file(&rig->disk, FILE_SEGMENT, 3) == NULL; count++)
        put(rig, count, LEN);
    for (uint32_t i = 0; i < 25; i++)
        put(rig, count++, LEN);
    if (marked)
        rig_pass(rig, 60);
    down(rig);
    return count;
}

/* A footer whose hashes hold and that isn't what stands there is worth nothing, and costs no
 * record: whether it is the first of its segment, one within, or the last that the manifest or the
 * log's end names, the blocks say the same. What one can hide is told as damage. */
static void no_footer(void **state)
{
    static struct footer_head heads[128];
    struct rig *rig = *state;
    uint32_t tried = 0, hidden = 0;
    for (uint32_t which = 0; which < FOOTER_FORGERIES; which++)
        for (uint64_t id = 1; id <= 2; id++)
            for (uint32_t at = 0; at < 3; at++) {
                afresh(rig);
                uint32_t records = footed(rig, which % 2 == 0);
                struct memory_file *file = memory_disk_file(&rig->disk, FILE_SEGMENT, id);
                uint32_t count = footers_find(file, heads, KHO_COUNT_OF(heads));
                assert_true(count >= 2);
                uint32_t victim = at == 0 ? 0 : at == 1 ? count / 2 : count - 1;
                footer_forge(file, &heads[victim], which);
                rig_start(rig);
                assert_int_equal(store_phase(rig->store), STORE_READY);
                /* A unit longer it hides the commit behind it, which follows no other predecessor,
                 * either. */
                bool lies = (which == 3 || which == 7) && id == 2;
                for (uint32_t pass = 0; pass < 2; pass++) {
                    bool told = store_episode_of(rig->store, 0) != 0;
                    if (told && !lies)
                        fail_msg("forgery %u, segment %llu, footer %u of %u: %s", which,
                                 (unsigned long long)id, victim, count, rig->last_event);
                    for (uint32_t i = 0; i < records + pass; i++)
                        if (check(rig, i, LEN) != (told ? KHO_EUNKNOWN : 0))
                            fail_msg("forgery %u, segment %llu, footer %u of %u: record %u: %d",
                                     which, (unsigned long long)id, victim, count, i,
                                     check(rig, i, LEN));
                    hidden += told && pass == 0;
                    put(rig, records + pass, LEN);
                    rig_crash(rig);
                }
                tried++;
            }
    print_message("%u forged footers tried, %u told as damage\n", tried, hidden);
    assert_true(tried > 40 && hidden > 0);
}

/* Footers that never reached the disk, though all commits did: nothing is lost, also where the
 * epoch changed with one of them, and what is written then has footers of its own. If the
 * checkpoint says that they were written, the shard is suspect. */
static void footers_never_came(void **state)
{
    static struct footer_head heads[128];
    struct rig *rig = *state;
    for (uint32_t which = 0; which < 4; which++) {
        afresh(rig);
        rig->options.footer_entries = 10;
        if (which > 0)
            rig->options.segment_bytes = 1u << 20;
        rig_ready(rig);
        uint32_t records = 0;
        for (; records < 14; records++)
            put(rig, records, LEN);
        rig_map_build(rig, 2, 0, 1);
        assert_int_equal(rig_map_set(rig), 0);
        for (; records < 18; records++)
            put(rig, records, LEN);
        while (which > 0 && memory_disk_file(&rig->disk, FILE_SEGMENT, 3) == NULL)
            put(rig, records++, LEN);
        down(rig);
        struct memory_file *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
        uint32_t count = footers_find(file, heads, KHO_COUNT_OF(heads));
        assert_int_equal(which == 0 ? count : 2, 2);
        /* All of them; only the last one of a sealed segment; only those before it. */
        uint32_t from = which == 2 ? count - 1 : 0, to = which == 3 ? count - 1 : count;
        for (uint32_t i = from; i < to; i++)
            memory_disk_fill(file, heads[i].offset, heads[i].length, 0);
        for (uint32_t pass = 0; pass < 3; pass++) {
            rig_start(rig);
            assert_int_equal(store_phase(rig->store), STORE_READY);
            assert_int_equal(store_episodes(rig->store, NULL, 0), which > 0);
            assert_int_equal(store_suspect(rig->store), which > 0);
            there(rig, 0, records);
            for (uint32_t i = 0; i < 12; i++)
                put(rig, records++, LEN);
            down(rig);
        }
        rig_start(rig);
        there(rig, 0, records);
    }
}

/* The last footer of a segment is on its way, the log goes on in the next one. Returns how many
 * records there are; all are acknowledged. */
static bool is_footer(const struct op *op)
{
    return op->purpose == PURPOSE_FOOTER;
}

/* R3: the same cut as in store_crash_test, where what would tell that the log goes on is gone: the
 * next segment's file, or what its first commit says of the one before it. The footer without its
 * head is garbage at the end then: the shard is suspect, and nothing it has left is wrong. */
static void nothing_tells_the_end(void **state)
{
    struct rig *rig = *state;
    for (uint32_t which = 0; which < 3; which++) {
        uint32_t count = 0, in_first = 0;
        afresh(rig);
        rig->options.segment_bytes = 1u << 20;
        rig_ready(rig);
        rig->holds = is_footer;
        for (; rig->held_count == 0; count++)
            put(rig, count, 30000);
        in_first = count - 1;
        rig->holds = NULL;
        memory_disk_tear(&rig->disk, rig->held[0], 0xFFFFFFFFFFFFFFFE);
        down(rig);
        rig->held_count = 0;
        struct memory_file *next = memory_disk_file(&rig->disk, FILE_SEGMENT, 2);
        uint64_t offsets[4];
        struct commit_head heads[4];
        assert_int_equal(commits_find(next, offsets, heads, 4), 1);
        if (which == 0) {
            memory_disk_remove(next);
        } else if (which == 1) {
            heads[0].predecessor.bytes[0] ^= 1;
            heads[0].durable = 0;
            commit_reseal(next, offsets[0], &heads[0]);
        }
        rig_start(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_suspect(rig->store), which < 2);
        /* What was in the file that is gone is unknown, from the first start on. */
        if (which == 0)
            assert_int_equal(check(rig, in_first, 30000), KHO_EUNKNOWN);
        put(rig, 1000, LEN);
        rig_crash(rig);
        assert_int_equal(store_suspect(rig->store), which < 2);
        rig_map_build(rig, 2, 0, 1);
        assert_int_equal(rig_map_set(rig), 0);
        if (which < 2)
            assert_int_equal(rig_close_episodes(rig), 0);
        for (uint32_t i = 0; i < in_first; i++)
            assert_int_equal(check(rig, i, 30000), 0);
        assert_int_equal(check(rig, in_first, 30000), which < 2 ? KHO_ENOTFOUND : 0);
        assert_int_equal(check(rig, 1000, LEN), 0);
    }
}

/* --- Much damage ------------------------------------------------------------------------------ */

/* More damaged places than are told one by one: all are known, in one episode, and all other
 * records are there; the next start finds no more. */
static void much_damage(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < MANY; i++)
        put(rig, i, LEN);
    rig_pass(rig, 60);
    down(rig);
    struct memory_file *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    for (uint32_t i = 1; i < MANY; i += 2)
        memory_disk_flip(file, 4096 + i * 4096 + COMMIT_HEAD + BLOCK_HEAD + 20, 1);
    for (uint32_t pass = 0; pass < 2; pass++) {
        uint64_t stats[STAT_COUNT] = {0};
        rig_start(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_episodes(rig->store, NULL, 0), 1);
        store_stats(rig->store, stats);
        assert_int_equal(stats[STAT_damaged_blocks], MANY / 2);
        if (pass == 0)
            assert_non_null(strstr(rig->last_event, "30 damaged places were found"));
        assert_int_equal(check(rig, 1, LEN), KHO_EUNKNOWN);
        down(rig);
    }
    rig_start(rig);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_close_episodes(rig), 0);
    for (uint32_t i = 0; i < MANY; i++)
        assert_int_equal(check(rig, i, LEN), i % 2 == 1 ? KHO_ENOTFOUND : 0);
}

/* --- Life ------------------------------------------------------------------------------------- */

/* A room that was never made is taken down as if it had been (what a start without memory does). */
static void never_made(void **state)
{
    struct scan scan = {0};
    struct restore restore = {0};
    struct enter enter = {0};
    struct ahead ahead = {0};
    struct gather gather = {0};
    struct maker maker = {0};
    struct log log = {0};
    struct recover recover = {0};
    (void)state;
    scan_fini(&scan);
    restore_fini(&restore);
    enter_fini(&enter);
    ahead_fini(&ahead);
    gather_fini(&gather);
    maker_fini(&maker);
    log_fini(&log);
    recover_fini(&recover);
    assert_null(scan.depot);
}

int main(void)
{
#define FORGED_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        FORGED_TEST(no_commit),
        FORGED_TEST(cut_while_reading),
        FORGED_TEST(no_footer),
        FORGED_TEST(footers_never_came),
        FORGED_TEST(nothing_tells_the_end),
        FORGED_TEST(much_damage),
        cmocka_unit_test(never_made),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
