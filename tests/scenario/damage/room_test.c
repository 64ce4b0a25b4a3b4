/* room_test.c: aged nodes, whose room is mostly dead data that compaction has yet to free (R4). */
#include "node/store/state/state.h"
#include "tests/scenario/lib/story.h"

#include <stdio.h>

#include <internal/base/quantities.h>

enum { VALUE_BYTES = 20000, BATCH = 16, SMALL_PUTS_MAX = 20000 };
enum { SEGMENT_BYTES = 4 * MIB, RESERVE_BYTES = 8 * MIB, RECORDS = 1600 };
enum { DELETES_MAX = 5000 };

static struct kho_random generator;

static struct cluster_options small_options(uint32_t nodes)
{
    struct cluster_options options = story_options();
    options.nodes = nodes;
    options.replicas = (uint8_t)nodes;
    options.shards = 1;
    options.segment_bytes = SEGMENT_BYTES;
    options.reserve_bytes = RESERVE_BYTES;
    return options;
}

static void randomise(uint8_t *bytes, size_t len)
{
    for (size_t i = 0; i < len; i += 8)
        kho_store64(bytes + i, kho_random_next(&generator));
}

/* Waits for a batch, and returns the first error of any record, or 0. */
static int finish_batch(struct story *s, struct call_result *call)
{
    story_await(s, call, 0);
    int status = call->status;
    for (size_t i = 0; i < call->count && status == 0; i++)
        status = call->results[i].status;
    call_result_fini(call);
    return status;
}

static int put_items(struct story *s, const struct kho_item *items, size_t count)
{
    struct call_result call = {0};
    assert_int_equal(submit_records(&call, s->client, CLIENT_PUT, "records", items, count, 0), 0);
    return finish_batch(s, &call);
}

/* Puts incompressible values under the keys with these numbers. */
static int put_numbers(struct story *s, const uint32_t numbers[BATCH])
{
    static uint8_t values[BATCH][VALUE_BYTES];
    struct kho_item items[BATCH];
    for (uint32_t i = 0; i < BATCH; i++) {
        randomise(values[i], VALUE_BYTES);
        items[i] = (struct kho_item){.key = &numbers[i],
                                     .key_len = sizeof *numbers,
                                     .value = values[i],
                                     .value_len = VALUE_BYTES};
    }
    return put_items(s, items, BATCH);
}

/* Puts every `stride`-th record from `first` to below `end`. Returns the first error, or 0. */
static int put_range(struct story *s, uint32_t first, uint32_t end, uint32_t stride)
{
    int status = 0;
    for (uint32_t at = first; at < end && status == 0; at += BATCH * stride) {
        uint32_t numbers[BATCH];
        for (uint32_t i = 0; i < BATCH; i++)
            numbers[i] = at + i * stride;
        status = put_numbers(s, numbers);
    }
    return status;
}

/* Loads the records and overwrites every `stride`-th, which is too few to start compaction. */
static struct story *begin_aged(struct cluster_options options, uint32_t stride)
{
    struct story *s = story_begin(&options, 1);
    story_put(s, "doomed", "1");
    assert_int_equal(put_range(s, 0, RECORDS, 1), 0);
    assert_int_equal(put_range(s, 0, RECORDS, stride), 0);
    story_run_ms(s, 2000);
    assert_int_equal(node_stat(&s->nodes[0], STAT_compacted_segments), 0);
    return s;
}

/* Lets other files take all but `free_bytes` of a node's disk, and waits until it has noticed. */
static void leave_free(struct story *s, unsigned node, uint64_t free_bytes)
{
    struct vdisk *disk = s->nodes[node].disk;
    vdisk_faults(disk)->space_max = vdisk_space_used(disk) + free_bytes;
    story_run_ms(s, 1100);
}

/* Compaction reads 1 MiB at a time, so this delay decides its speed. */
static void delay_reads(struct story *s, unsigned node, uint64_t ms)
{
    vdisk_faults(s->nodes[node].disk)->read_delay_ns = ms * SIM_MS;
}

/* Starts a delete of `count` records that do not exist, and whose keys do not compress. */
static void submit_deletes(struct story *s, struct call_result *call, uint32_t count,
                           uint32_t deadline_ms)
{
    static uint8_t keys[DELETES_MAX][200];
    static struct kho_item items[DELETES_MAX];
    for (uint32_t i = 0; i < count; i++) {
        randomise(keys[i], sizeof keys[i]);
        items[i] = (struct kho_item){.key = keys[i], .key_len = sizeof keys[i]};
    }
    assert_int_equal(
        submit_records(call, s->client, CLIENT_DEL, "records", items, count, deadline_ms), 0);
}

static void expect_refused_at_once(struct story *s)
{
    struct outcome put = story_write(s, s->client, CLIENT_PUT, "new", "1", NULL, 2000);
    assert_int_equal(put.status, KHO_ENOSPACE);
    assert_int_equal(put.outcome, KHO_NOT_APPLIED);
    assert_in_range(put.took_ms, 0, 50);
}

/* --- Room ------------------------------------------------------------------------------------- */

/* Overwrites take no room, although they use up the free space. */
static void dead_data_is_room(void **state)
{
    (void)state;
    struct cluster_options options = small_options(1);
    struct story *s = story_begin(&options, 1);
    struct node *node = &s->nodes[0];
    assert_int_equal(put_range(s, 0, RECORDS, 1), 0);
    leave_free(s, 0, RESERVE_BYTES + 32 * MIB);
    uint64_t young_percent = node_stat(node, STAT_disk_percent);

    assert_int_equal(put_range(s, 0, RECORDS, 2), 0);
    story_run_ms(s, 2000);
    uint64_t free_bytes = node_stat(node, STAT_disk_free);
    assert_in_range(free_bytes, 0, RESERVE_BYTES + 20 * MIB);
    assert_in_range(free_bytes + node_stat(node, STAT_reclaimable_bytes) - RESERVE_BYTES,
                    32 * MIB - SEGMENT_BYTES, 32 * MIB + SEGMENT_BYTES);
    assert_in_range(node_stat(node, STAT_disk_percent), young_percent - 6, young_percent + 6);
    story_end(s);
}

/* Overwrites that outrun compaction are slowed down, but neither refused nor reported. */
static void overwrites_wait_for_compaction(void **state)
{
    (void)state;
    struct story *s = begin_aged(small_options(1), 4);
    delay_reads(s, 0, 100);
    leave_free(s, 0, RESERVE_BYTES + SEGMENT_BYTES);

    for (uint32_t round = 0; round < 2 * RECORDS / BATCH; round++) {
        uint32_t numbers[BATCH], first = (uint32_t)kho_random_below(&generator, RECORDS);
        for (uint32_t i = 0; i < BATCH; i++)
            numbers[i] = (first + i * 97) % RECORDS;
        assert_int_equal(put_numbers(s, numbers), 0);
        assert_int_equal(node_stat(&s->nodes[0], STAT_disk_low), 0);
        assert_int_equal(node_stat(&s->nodes[0], STAT_disk_full), 0);
    }

    assert_true(node_stat(&s->nodes[0], STAT_writes_deferred) > 0);
    story_end(s);
}

/* Other shards may take all free space between two checks. The segment that then cannot be created
 * does not show that the disk is full. */
static void space_vanishes_between_checks(void **state)
{
    (void)state;
    struct story *s = begin_aged(small_options(1), 2);
    struct vdisk *disk = s->nodes[0].disk;
    uint64_t segments = node_stat(&s->nodes[0], STAT_segments);

    /* This ends when a segment has just been prepared, so that the next one finds no space. */
    for (uint32_t at = 0; node_stat(&s->nodes[0], STAT_segments) == segments; at += 2 * BATCH)
        assert_int_equal(put_range(s, at, at + 1, 2), 0);
    story_run_ms(s, 1100);

    vdisk_faults(disk)->space_max = vdisk_space_used(disk) + MIB;
    assert_int_equal(put_range(s, 0, RECORDS / 2, 2), 0);
    story_end(s);
}

/* A put needs only a part of compaction's work on a segment, not all of it. */
static void puts_go_on_while_a_segment_is_compacted(void **state)
{
    (void)state;
    struct story *s = begin_aged(small_options(1), 4);
    delay_reads(s, 0, 2000);
    leave_free(s, 0, RESERVE_BYTES - MIB / 2);
    story_put(s, "new", "1");
    assert_true(node_stat(&s->nodes[0], STAT_writes_deferred) > 0);
    assert_int_equal(node_stat(&s->nodes[0], STAT_compacted_segments), 0);
    story_end(s);
}

/* While a put waits, even its own client deletes, erases and changes the map without delay. */
static void nothing_waits_behind_a_put(void **state)
{
    (void)state;
    static const uint64_t free_bytes[] = {RESERVE_BYTES - MIB, RESERVE_BYTES / 2 - MIB};
    for (size_t i = 0; i < KHO_COUNT_OF(free_bytes); i++) {
        struct story *s = begin_aged(small_options(1), 2);
        struct call_result put = {0}, erased = {0};
        delay_reads(s, 0, 8000);
        leave_free(s, 0, free_bytes[i]);
        story_submit(s, &put, CLIENT_PUT, "new", "1", 3000);
        story_run_ms(s, 50);

        struct outcome deleted = story_call(s, CLIENT_DEL, "absent", NULL);
        assert_int_equal(deleted.status, 0);
        assert_in_range(deleted.took_ms, 0, 20);

        const struct kho_item item = {.key = "other", .key_len = 5};
        const struct kho_erasure erasure = {"records", &item, 1, .flags = KHO_ERASE_ACCEPT_ABSENT};
        assert_int_equal(story_finish(s, &erased, submit_erase(&erased, s->admin, &erasure, 0)), 0);
        assert_int_equal(story_create(s, "drafts"), 0);
        assert_false(put.done);

        /* The put gives up at its deadline. A later one succeeds without an admin's help. */
        assert_int_not_equal(story_outcome(s, &put).status, 0);
        delay_reads(s, 0, 0);
        story_put(s, "new", "2");
        story_end(s);
    }
}

/* Returns a node whose compaction is too slow to make room for any put. */
static struct story *begin_stalled(void)
{
    struct cluster_options options = small_options(1);
    options.has_service = false;
    struct story *s = begin_aged(options, 2);
    delay_reads(s, 0, 60000);
    leave_free(s, 0, RESERVE_BYTES - MIB);
    return s;
}

/* Starts a put of `count` small records, with the keys from `first` upward. */
static void submit_small_puts(struct story *s, struct call_result *call, uint32_t first,
                              uint32_t count, uint32_t deadline_ms)
{
    static uint32_t numbers[SMALL_PUTS_MAX];
    static struct kho_item items[SMALL_PUTS_MAX];
    for (uint32_t i = first; i < first + count; i++) {
        numbers[i] = RECORDS + i;
        items[i] = (struct kho_item){
            .key = &numbers[i], .key_len = sizeof *numbers, .value = "1", .value_len = 1};
    }
    assert_int_equal(
        submit_records(call, s->client, CLIENT_PUT, "records", items + first, count, deadline_ms),
        0);
}

/* Deletes and erasures do not wait if their client has more waiting puts than the write window
 * holds. */
static void deletes_pass_a_backlog_of_puts(void **state)
{
    (void)state;
    enum { CALLS = 100, COUNT = SMALL_PUTS_MAX / CALLS };
    struct story *s = begin_stalled();
    struct call_result puts[CALLS] = {0};
    for (uint32_t i = 0; i < CALLS; i++)
        submit_small_puts(s, &puts[i], i * COUNT, COUNT, 3000);
    story_run_ms(s, 100);

    struct outcome deleted = story_call(s, CLIENT_DEL, "absent", NULL);
    assert_int_equal(deleted.status, 0);
    assert_in_range(deleted.took_ms, 0, 100);

    struct call_result erased = {0};
    const struct kho_item item = {.key = "other", .key_len = 5};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = KHO_ERASE_ACCEPT_ABSENT};
    assert_int_equal(story_finish(s, &erased, submit_erase(&erased, s->client, &erasure, 200)), 0);

    for (uint32_t i = 0; i < CALLS; i++)
        story_finish(s, &puts[i], 0);
    story_end(s);
}

/* Starts a put of `count` records with the keys from `first` upward, and incompressible values. */
static int submit_puts(struct story *s, struct call_result *call, uint32_t first, uint32_t count,
                       uint32_t value_len, uint32_t deadline_ms)
{
    static uint8_t value[VALUE_BYTES];
    static uint32_t numbers[SMALL_PUTS_MAX];
    static struct kho_item items[SMALL_PUTS_MAX];
    randomise(value, value_len);
    for (uint32_t i = 0; i < count; i++) {
        numbers[i] = first + i;
        items[i] = (struct kho_item){
            .key = &numbers[i], .key_len = sizeof *numbers, .value = value, .value_len = value_len};
    }
    return submit_records(call, s->client, CLIENT_PUT, "records", items, count, deadline_ms);
}

/* Large batches of deletes do not wait either, although the puts fill the write window and the
 * client's buffer, and thousands more are held for the congestion window. */
static void batches_of_deletes_pass_a_backlog_of_puts(void **state)
{
    (void)state;
    enum { CALLS = 64, COUNT = 1024, ROUNDS = 40 };
    struct story *s = begin_stalled();
    struct call_result puts[CALLS] = {0}, deletes = {0};
    for (uint32_t i = 0; i < CALLS; i++)
        assert_int_equal(submit_puts(s, &puts[i], i * COUNT, COUNT, MIB / COUNT - 4, 1500), 0);

    /* The first batch meets the puts while they are being sent. */
    for (uint32_t i = 0; i < ROUNDS; i++) {
        submit_deletes(s, &deletes, i == 1 ? DELETES_MAX : 300, 100);
        assert_int_equal(finish_batch(s, &deletes), 0);
        story_run_ms(s, 20);
    }

    for (uint32_t i = 0; i < CALLS; i++)
        assert_int_not_equal(finish_batch(s, &puts[i]), 0);
    story_end(s);
}

/* A client repeats only a few of its waiting puts, so that they leave the link to its other calls.
 * They are the oldest, so no put is starved by later ones. */
static void waiting_puts_take_turns(void **state)
{
    (void)state;
    enum { CALLS = 400 };
    static struct call_result puts[CALLS];

    /* The puts add 8 MB to a disk that lacks 1 MiB, so the dead data must exceed their sum. */
    struct story *s = begin_aged(small_options(1), 3);
    delay_reads(s, 0, 2000);
    leave_free(s, 0, RESERVE_BYTES - MIB);
    for (uint32_t i = 0; i < CALLS; i++)
        assert_int_equal(submit_puts(s, &puts[i], RECORDS + i, 1, VALUE_BYTES, 60000), 0);
    story_run_ms(s, 800);
    assert_in_range(node_stat(&s->nodes[0], STAT_writes_deferred), CALLS, CALLS + CALLS / 8);

    delay_reads(s, 0, 100);
    for (uint32_t i = 0; i < CALLS; i++) {
        assert_int_equal(finish_batch(s, &puts[i]), 0);
        assert_true(i >= BATCH || !puts[CALLS / 2].done);
    }
    story_end(s);
}

/* Puts that time out for lack of space do not make their client hold back its deletes. */
static void deferred_puts_are_no_congestion(void **state)
{
    (void)state;
    enum { CALLS = 1500, COUNT = 4, DELETES = 200 };
    static struct call_result puts[CALLS];
    struct story *s = begin_stalled();
    for (uint32_t i = 0; i < CALLS; i++) {
        submit_small_puts(s, &puts[i], i * COUNT, COUNT, 500);
        story_run_ms(s, 1);
    }
    for (uint32_t i = 0; i < CALLS; i++)
        story_finish(s, &puts[i], 0);

    static struct call_result deletes[DELETES];
    static char keys[DELETES][16];
    for (uint32_t i = 0; i < DELETES; i++) {
        snprintf(keys[i], sizeof keys[i], "absent%u", i);
        story_submit(s, &deletes[i], CLIENT_DEL, keys[i], NULL, 0);
    }
    for (uint32_t i = 0; i < DELETES; i++)
        assert_int_equal(story_outcome(s, &deletes[i]).status, 0);
    assert_int_equal(story_counter(s->client, "overload.held"), 0);
    story_end(s);
}

/* Returns a cluster whose last node lacks some records, and has no room for them until its slow
 * compaction has freed a segment. One of them does not fit into a frame. */
static struct story *begin_lagging(uint64_t read_delay_ms)
{
    static uint8_t value[2 * KHO_FRAME_MAX];
    const struct kho_item large = {
        .key = "large", .key_len = 5, .value = value, .value_len = sizeof value};
    randomise(value, sizeof value);

    struct story *s = begin_aged(small_options(3), 2);
    node_kill(&s->nodes[2]);
    assert_int_equal(put_items(s, &large, 1), 0);
    assert_int_equal(put_range(s, RECORDS, RECORDS + 20 * BATCH, 1), 0);
    story_restart_client(s);
    story_start(s, 2);

    delay_reads(s, 2, read_delay_ms);
    leave_free(s, 2, RESERVE_BYTES / 2 - MIB);
    return s;
}

/* A repair fills an aged node in one run, at the speed of its compaction. */
static void a_repair_waits_for_compaction(void **state)
{
    (void)state;
    struct story *s = begin_lagging(300);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* It does not wait until half of the reserve is free again, which may take far too long. */
static void a_repair_goes_on_below_half_of_the_reserve(void **state)
{
    (void)state;
    struct cluster_options options = small_options(3);
    struct story *s = begin_aged(options, 2);
    node_kill(&s->nodes[2]);
    story_put(s, "new", "1");
    story_restart_client(s);
    story_start(s, 2);

    delay_reads(s, 2, 2000);
    leave_free(s, 2, RESERVE_BYTES / 2 - MIB);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(node_stat(&s->nodes[2], STAT_compacted_segments), 0);
    story_end(s);
}

/* While the copies of a repair wait, the node serves the same client's erasures and maps. */
static void nothing_waits_behind_a_copy(void **state)
{
    (void)state;
    struct story *s = begin_lagging(8000);
    struct call_result repair = {0}, erased = {0};
    assert_int_equal(submit_repair(&repair, s->admin, NULL), 0);
    story_run_ms(s, 500);

    const struct kho_item item = {.key = "doomed", .key_len = 6};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = 0};
    assert_int_equal(story_finish(s, &erased, submit_erase(&erased, s->admin, &erasure, 500)), 0);
    assert_int_equal(story_probe(s, 2, "doomed").state, WIRE_TOMBSTONE);

    assert_int_equal(story_create(s, "drafts"), 0);
    story_run_ms(s, 50);
    assert_int_equal(node_stat(&s->nodes[2], STAT_epoch), node_stat(&s->nodes[0], STAT_epoch));
    assert_false(repair.done);

    delay_reads(s, 2, 0);
    assert_int_equal(story_finish(s, &repair, 0), 0);
    story_expect_verified(s);
    story_end(s);
}

/* A repair copies a tombstone although values would have to wait. */
static void copied_tombstones_do_not_wait(void **state)
{
    (void)state;
    struct story *s = begin_aged(small_options(3), 2);
    node_kill(&s->nodes[2]);
    assert_int_equal(story_call(s, CLIENT_DEL, "doomed", NULL).status, 0);
    story_restart_client(s);
    story_start(s, 2);

    delay_reads(s, 2, 2000);
    leave_free(s, 2, RESERVE_BYTES / 2 - MIB);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(story_probe(s, 2, "doomed").state, WIRE_TOMBSTONE);
    assert_int_equal(node_stat(&s->nodes[2], STAT_writes_deferred), 0);
    assert_int_equal(node_stat(&s->nodes[2], STAT_compacted_segments), 0);
    story_end(s);
}

/* A frame of copies is stored whole or not at all, because the client repeats all of it. These
 * keys share a partition, and thus a frame. */
static void copies_are_deferred_as_a_whole(void **state)
{
    (void)state;
    struct cluster_options options = small_options(3);
    options.partitions = 1;
    struct story *s = begin_aged(options, 2);
    node_kill(&s->nodes[2]);
    assert_int_equal(story_call(s, CLIENT_DEL, "doomed", NULL).status, 0);
    story_put(s, "new", "1");
    story_restart_client(s);
    story_start(s, 2);

    delay_reads(s, 2, 8000);
    leave_free(s, 2, RESERVE_BYTES / 2 - MIB);
    struct call_result repair = {0};
    assert_int_equal(submit_repair(&repair, s->admin, NULL), 0);
    story_run_ms(s, 1000);
    assert_true(node_stat(&s->nodes[2], STAT_writes_deferred) > 0);
    assert_int_equal(story_probe(s, 2, "doomed").state, WIRE_PRESENT);

    delay_reads(s, 2, 0);
    assert_int_equal(story_finish(s, &repair, 0), 0);
    story_expect_verified(s);
    story_end(s);
}

/* A repair gives up if compaction makes no room for its copies in time. */
static void copies_wait_only_until_their_timeout(void **state)
{
    (void)state;
    struct story *s = begin_lagging(3600000);
    assert_int_equal(story_repair(s, NULL), KHO_ENODEBUSY);
    assert_true(node_stat(&s->nodes[2], STAT_writes_deferred) > 0);
    story_end(s);
}

/* Deletes do not wait while no segment can be created, even if compaction fills the last one. Here
 * other files take whatever it frees, until the disk is really full. */
static void deletes_need_no_free_segment(void **state)
{
    (void)state;
    struct story *s = begin_aged(small_options(1), 2);
    struct vdisk *disk = s->nodes[0].disk;
    struct outcome deleted = {0};
    delay_reads(s, 0, 20);

    while (deleted.status == 0) {
        vdisk_faults(disk)->space_max = vdisk_space_used(disk) + MIB;
        story_run_ms(s, 50);
        deleted = story_call(s, CLIENT_DEL, "absent", NULL);
        assert_in_range(deleted.took_ms, 0, 20);
    }

    assert_int_equal(deleted.status, KHO_ENOSPACE);
    assert_true(node_stat(&s->nodes[0], STAT_compacted_segments) > 0);
    story_end(s);
}

/* Deletes that outrun compaction do not take the space that it needs for its copies. */
static void deletes_leave_space_for_compaction(void **state)
{
    (void)state;
    struct story *s = begin_aged(small_options(1), 2);
    struct call_result deletes = {0};
    delay_reads(s, 0, 4000);
    leave_free(s, 0, MIB);
    do
        submit_deletes(s, &deletes, 100, 100);
    while (finish_batch(s, &deletes) == 0);
    assert_int_equal(node_stat(&s->nodes[0], STAT_compacted_segments), 0);

    delay_reads(s, 0, 0);
    story_put(s, "new", "1");
    story_end(s);
}

/* Uses up the last segment with `batches` of deletes, and then leaves no space for another one.
 * If `deletes_go_on`, more follow until they must wait. Returns true if compaction recovers. */
static bool compaction_recovers(uint32_t batches, bool deletes_go_on)
{
    kho_random_init(&generator, 1);
    struct story *s = begin_aged(small_options(1), 4);
    struct call_result deletes = {0};
    delay_reads(s, 0, 20000);
    leave_free(s, 0, 5 * MIB + MIB / 2);
    for (uint32_t i = 0; i < batches; i++) {
        submit_deletes(s, &deletes, 100, 100);
        finish_batch(s, &deletes);
    }

    leave_free(s, 0, MIB);
    while (deletes_go_on) {
        submit_deletes(s, &deletes, 100, 100);
        deletes_go_on = finish_batch(s, &deletes) == 0;
    }

    delay_reads(s, 0, 0);
    story_run_ms(s, 60000);
    bool recovers = node_stat(&s->nodes[0], STAT_compacted_segments) > 0;
    story_end(s);
    return recovers;
}

/* Deletes get no share of a last segment into which the victim's copies only just fit. The sweep
 * ends where the copies do not fit even without them. */
static void deletes_leave_space_for_the_victim(void **state)
{
    (void)state;
    enum { BATCHES_MIN = 120, BATCHES_MAX = 140, STEP = 2 };
    uint32_t batches = BATCHES_MIN;
    for (; batches < BATCHES_MAX && compaction_recovers(batches, false); batches += STEP)
        assert_true(compaction_recovers(batches, true));
    assert_in_range(batches, BATCHES_MIN + STEP, BATCHES_MAX - STEP);
}

/* Dead data lifts the limit of the audit log, but only while compaction can get a segment. */
static void audit_log_leaves_a_segment_free(void **state)
{
    (void)state;
    struct story *s = begin_aged(small_options(1), 2);
    uint64_t limit_bytes = node_stat(&s->nodes[0], STAT_audit_limit_bytes);
    delay_reads(s, 0, 8000);
    leave_free(s, 0, RESERVE_BYTES / 4 * 3 - MIB / 4);
    assert_int_equal(node_stat(&s->nodes[0], STAT_audit_limit_bytes), limit_bytes);

    leave_free(s, 0, SEGMENT_BYTES + MIB / 4);
    assert_true(node_stat(&s->nodes[0], STAT_reclaimable_bytes) > RESERVE_BYTES);
    assert_in_range(node_stat(&s->nodes[0], STAT_audit_limit_bytes), 1, RESERVE_BYTES / 8);
    story_end(s);
}

/* Many shards start to compact earlier, because each may take a segment first. A cramped disk
 * cannot afford that, since less dead data means more copying. */
static void headroom_grows_with_the_shards(void **state)
{
    (void)state;
    static struct store_state shared = {
        .options = {.shard_count = 16, .segment_bytes = MIB, .reserve_bytes = 4 * MIB}};
    static const struct {
        uint64_t reclaimable_mib, headroom_mib;
    } cases[] = {{0, 2}, {16, 2}, {64, 8}, {1000, 17}};

    shared.disk_free = shared.options.reserve_bytes;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        shared.disk_reclaimable = cases[i].reclaimable_mib * MIB;
        assert_int_equal(state_headroom_bytes(&shared), cases[i].headroom_mib * MIB);
    }
}

/* --- Full disks ------------------------------------------------------------------------------- */

/* Deletes every `stride`-th record, `count` in all. Returns the first error, or 0. */
static int delete_records(struct story *s, uint32_t count, uint32_t stride)
{
    static uint32_t numbers[RECORDS];
    static struct kho_item items[RECORDS];
    for (uint32_t i = 0; i < count; i++) {
        numbers[i] = i * stride;
        items[i] = (struct kho_item){.key = &numbers[i], .key_len = sizeof *numbers};
    }

    struct call_result call = {0};
    assert_int_equal(submit_records(&call, s->client, CLIENT_DEL, "records", items, count, 0), 0);
    return finish_batch(s, &call);
}

static bool lacks_next_segment(const struct node *node)
{
    return node_stat(node, STAT_disk_full) != 0 &&
           node_stat(node, STAT_segments) == node_stat(node, STAT_sealed_bytes) / SEGMENT_BYTES + 1;
}

/* Returns a node that puts have filled. Other shards have taken the whole reserve for their next
 * segments, and left none for this one. */
static struct story *begin_full(void)
{
    struct cluster_options options = small_options(1);
    struct story *s = story_begin(&options, 1);
    struct vdisk *disk = s->nodes[0].disk;
    assert_int_equal(put_range(s, 0, RECORDS, 1), 0);

    /* The free space is gone whenever the shard asks for a segment, but not when it checks. */
    for (uint32_t next = RECORDS; !lacks_next_segment(&s->nodes[0]); next += BATCH) {
        leave_free(s, 0, RESERVE_BYTES + 3 * SEGMENT_BYTES);
        vdisk_faults(disk)->space_max = vdisk_space_used(disk) + MIB;
        put_range(s, next, next + 1, 1);
    }
    leave_free(s, 0, MIB);
    expect_refused_at_once(s);
    return s;
}

/* Deletes go on, and compaction then makes room for puts. */
static void deletes_empty_a_full_disk(void **state)
{
    (void)state;
    struct story *s = begin_full();
    assert_int_equal(delete_records(s, RECORDS, 1), 0);
    story_run_ms(s, 10000);
    story_put(s, "new", "1");
    story_end(s);
}

/* Compaction does not fill the last segment with copies that could not free their victim. Deletes
 * go on, and it recovers once they have emptied a segment far enough. */
static void a_victim_must_fit(void **state)
{
    (void)state;
    struct story *s = begin_full();
    uint64_t copied_bytes = node_stat(&s->nodes[0], STAT_compaction_read_bytes);
    assert_int_equal(delete_records(s, RECORDS / 80, 80), 0);
    story_run_ms(s, 5000);
    assert_int_equal(node_stat(&s->nodes[0], STAT_compaction_read_bytes), copied_bytes);

    assert_int_equal(delete_records(s, RECORDS / 2, 2), 0);
    story_run_ms(s, 20000);
    story_put(s, "new", "1");
    story_end(s);
}

/* If the room falls short by less than a segment, a put gets its answer only after compaction. */
static void a_narrow_miss_waits_for_compaction(void **state)
{
    (void)state;
    struct cluster_options options = small_options(1);
    options.reserve_bytes = 64 * MIB;
    struct story *s = begin_aged(options, 4);
    struct node *node = &s->nodes[0];
    struct call_result put = {0};
    delay_reads(s, 0, 3000);
    leave_free(s, 0, options.reserve_bytes - node_stat(node, STAT_reclaimable_bytes) - MIB);

    story_submit(s, &put, CLIENT_PUT, "new", "1", 30000);
    story_run_ms(s, 1000);
    assert_false(put.done);

    /* The answer then follows from the free space, and comes long before the deadline. */
    delay_reads(s, 0, 0);
    story_run_ms(s, 8000);
    assert_true(put.done);
    assert_int_equal(node_stat(node, STAT_reclaimable_bytes), 0);
    bool has_room = node_stat(node, STAT_disk_free) >= options.reserve_bytes;
    assert_int_equal(story_outcome(s, &put).status, has_room ? 0 : KHO_ENOSPACE);
    story_end(s);
}

/* A put is refused at once if all the dead data would not refill the reserve. */
static void too_little_dead_data(void **state)
{
    (void)state;
    struct cluster_options options = small_options(1);
    options.reserve_bytes = 64 * MIB;
    struct story *s = begin_aged(options, 4);
    delay_reads(s, 0, 8000);
    leave_free(s, 0, 48 * MIB);
    assert_true(node_stat(&s->nodes[0], STAT_reclaimable_bytes) > 0);
    expect_refused_at_once(s);
    assert_int_equal(node_stat(&s->nodes[0], STAT_disk_low), 1);
    story_end(s);
}

/* So it is if the dead data is spread so thinly that compaction leaves it. */
static void thinly_spread_dead_data(void **state)
{
    (void)state;
    struct story *s = begin_aged(small_options(1), 20);
    leave_free(s, 0, RESERVE_BYTES - MIB / 4);
    assert_true(node_stat(&s->nodes[0], STAT_dead_bytes) > MIB);
    expect_refused_at_once(s);
    story_end(s);
}

/* So it is if large values leave the end of each segment unused, because their copies would too. */
static void unused_ends_are_no_room(void **state)
{
    (void)state;
    static uint8_t value[SEGMENT_BYTES / 8 * 3];
    struct cluster_options options = small_options(1);
    struct story *s = story_begin(&options, 1);
    for (uint32_t i = 0; i < 16; i++) {
        const struct kho_item item = {
            .key = &i, .key_len = sizeof i, .value = value, .value_len = sizeof value};
        randomise(value, sizeof value);
        assert_int_equal(put_items(s, &item, 1), 0);

        /* Small records among them do not make the ends usable. */
        const uint32_t number = RECORDS + i;
        const struct kho_item small = {
            .key = &number, .key_len = sizeof number, .value = value, .value_len = 100};
        assert_int_equal(put_items(s, &small, 1), 0);
    }

    story_run_ms(s, 2000);
    assert_true(node_stat(&s->nodes[0], STAT_dead_bytes) > SEGMENT_BYTES);
    assert_in_range(node_stat(&s->nodes[0], STAT_reclaimable_bytes), 0, MIB / 4);
    leave_free(s, 0, RESERVE_BYTES - MIB);
    expect_refused_at_once(s);

    /* Nor does compaction copy them in vain, which would take a further segment meanwhile. */
    story_run_ms(s, 5000);
    assert_int_equal(node_stat(&s->nodes[0], STAT_compacted_segments), 0);
    story_end(s);
}

/* So it is if a segment is refused despite ample free space, which makes no other shard compact. */
static void shortage_has_another_cause(void **state)
{
    (void)state;
    static struct store_state shared = {
        .options = {.shard_count = 4, .segment_bytes = MIB, .reserve_bytes = 4 * MIB},
        .disk_reclaimable = 100 * MIB,
        .no_space = true};
    shared.disk_free = MIB;
    assert_true(state_compaction_will_free(&shared, shared.options.reserve_bytes));
    shared.disk_free = 100 * MIB;
    assert_false(state_compaction_will_free(&shared, shared.options.reserve_bytes));
}

static void set_compact_rate(struct story *s, uint64_t compact_rate, uint64_t reserve_bytes)
{
    const struct shard_tuning tuning = {.compact_rate = compact_rate,
                                        .reserve_bytes = reserve_bytes,
                                        .audit_bytes_max = 64 * (uint64_t)MIB};
    shard_tune(s->nodes[0].shards[0].shard, &tuning);
}

/* And so it is if compaction is turned off, or has no space left for its copies. */
static void compaction_cannot_work(void **state)
{
    (void)state;
    struct cluster_options options = small_options(1);
    options.reserve_bytes = 0;
    struct story *s = begin_aged(options, 4);
    set_compact_rate(s, 0, 0);
    leave_free(s, 0, MIB);
    assert_int_equal(put_range(s, RECORDS, 2 * RECORDS, 1), KHO_ENOSPACE);

    set_compact_rate(s, 64 * (uint64_t)MIB, 0);
    story_run_ms(s, 4000);
    assert_true(node_stat(&s->nodes[0], STAT_compaction_read_bytes) > 0);
    assert_int_equal(put_range(s, 2 * RECORDS, 3 * RECORDS, 1), KHO_ENOSPACE);
    story_end(s);
}

/* Deletes records that do not exist, until the node has no space for their tombstones. */
static void fill_with_tombstones(struct story *s)
{
    int status = 0;
    for (uint32_t i = 0; i < 200 && status == 0; i++) {
        struct call_result deletes = {0};
        submit_deletes(s, &deletes, 200, 0);
        status = finish_batch(s, &deletes);
    }
    assert_int_equal(status, KHO_ENOSPACE);
}

/* If compaction can create a segment, as after it has freed one, it does not need the rest of the
 * last one. Deletes then go on beyond their quarter, and the node recovers even if they fill it. */
static void a_free_segment_lets_deletes_go_on(void **state)
{
    (void)state;
    struct story *s = begin_full();
    fill_with_tombstones(s);
    set_compact_rate(s, 0, RESERVE_BYTES);
    leave_free(s, 0, SEGMENT_BYTES + MIB);
    expect_refused_at_once(s);

    /* No segment becomes empty, so compaction must copy records to free one. */
    assert_int_equal(delete_records(s, RECORDS / 2, 2), 0);
    fill_with_tombstones(s);

    set_compact_rate(s, 64 * (uint64_t)MIB, RESERVE_BYTES);
    story_run_ms(s, 20000);
    story_put(s, "new", "1");
    story_end(s);
}

/* --- Uneven compression ----------------------------------------------------------------------- */

/* Writes batches that mix lasting records with a quarter of short-lived ones. Only one kind
 * compresses. Reclustering is off, because it would drop all dead records. Returns the bytes of the
 * incompressible values. */
static uint64_t put_mixed(struct story *s, bool lasting_compress)
{
    enum { SMALL_BYTES = 1000, COUNT = 64, ROUNDS = 600 };
    static uint8_t values[COUNT][SMALL_BYTES];
    uint64_t random_bytes = 0;
    set_compact_rate(s, 64 * (uint64_t)MIB, RESERVE_BYTES);
    for (uint32_t round = 0; round < ROUNDS; round++) {
        struct kho_item items[COUNT];
        uint32_t numbers[COUNT];
        for (uint32_t i = 0; i < COUNT; i++) {
            bool lasts = i % 4 != 0, is_random = lasts != lasting_compress;
            numbers[i] = lasts ? round * COUNT + i : i;
            memset(values[i], 'k', SMALL_BYTES);
            randomise(values[i], is_random ? SMALL_BYTES : 0);
            random_bytes += is_random ? SMALL_BYTES : 0;
            items[i] = (struct kho_item){.key = &numbers[i],
                                         .key_len = sizeof *numbers,
                                         .value = values[i],
                                         .value_len = SMALL_BYTES};
        }
        assert_int_equal(put_items(s, items, COUNT), 0);
    }
    return random_bytes;
}

/* A quarter of the records is dead. If only those are incompressible, they are most of the log, and
 * compaction frees them. */
static void incompressible_dead_data_is_seen(void **state)
{
    (void)state;
    struct cluster_options options = small_options(1);
    options.segment_bytes = MIB;
    struct story *s = story_begin(&options, 1);
    uint64_t dead_bytes = put_mixed(s, true);
    story_run_ms(s, 10000);
    assert_in_range(node_stat(&s->nodes[0], STAT_segment_bytes), 0, dead_bytes * 2 / 3);
    story_end(s);
}

/* If only the dead records compress, freeing them would gain little, so they are not room. */
static void compressed_dead_data_is_no_room(void **state)
{
    (void)state;
    struct cluster_options options = small_options(1);
    struct story *s = story_begin(&options, 1);
    uint64_t live_bytes = put_mixed(s, false);
    story_run_ms(s, 10000);
    assert_in_range(node_stat(&s->nodes[0], STAT_reclaimable_bytes), 0, live_bytes / 8);
    story_end(s);
}

/* A sample skips corrupt blocks. If all dead ones are corrupt, they must not pass for live. */
static void corrupt_dead_data_is_seen(void **state)
{
    (void)state;
    enum { COUNT = 150, DEAD = 48, RANDOM_BYTES = 8000 };
    static uint8_t values[COUNT][2 * RANDOM_BYTES];
    struct cluster_options options = small_options(1);
    options.segment_bytes = MIB;
    options.compact_dead_percent = 90;
    struct story *s = story_begin(&options, 1);
    for (uint32_t i = 0; i < COUNT; i++) {
        const struct kho_item item = {
            .key = &i, .key_len = sizeof i, .value = values[i], .value_len = sizeof values[i]};
        randomise(values[i], RANDOM_BYTES);
        assert_int_equal(put_items(s, &item, 1), 0);
    }
    story_run_ms(s, 2000);
    uint64_t dead_bytes = node_stat(&s->nodes[0], STAT_dead_bytes);

    for (uint32_t i = 0; i < DEAD; i++)
        assert_true(story_corrupt(s, s->nodes[0].disk, values[i], sizeof values[i]));
    for (uint32_t i = 0; i < DEAD; i++) {
        const struct kho_item item = {.key = &i, .key_len = sizeof i, .value = "1", .value_len = 1};
        assert_int_equal(put_items(s, &item, 1), 0);
    }

    story_run_ms(s, 3000);
    assert_in_range(node_stat(&s->nodes[0], STAT_dead_bytes),
                    dead_bytes + DEAD * RANDOM_BYTES / 4 * 3,
                    dead_bytes + DEAD * RANDOM_BYTES / 4 * 5);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(dead_data_is_room),
        cmocka_unit_test(space_vanishes_between_checks),
        cmocka_unit_test(overwrites_wait_for_compaction),
        cmocka_unit_test(puts_go_on_while_a_segment_is_compacted),
        cmocka_unit_test(nothing_waits_behind_a_put),
        cmocka_unit_test(deletes_pass_a_backlog_of_puts),
        cmocka_unit_test(batches_of_deletes_pass_a_backlog_of_puts),
        cmocka_unit_test(waiting_puts_take_turns),
        cmocka_unit_test(deferred_puts_are_no_congestion),
        cmocka_unit_test(a_repair_waits_for_compaction),
        cmocka_unit_test(a_repair_goes_on_below_half_of_the_reserve),
        cmocka_unit_test(nothing_waits_behind_a_copy),
        cmocka_unit_test(copied_tombstones_do_not_wait),
        cmocka_unit_test(copies_are_deferred_as_a_whole),
        cmocka_unit_test(copies_wait_only_until_their_timeout),
        cmocka_unit_test(deletes_need_no_free_segment),
        cmocka_unit_test(deletes_leave_space_for_compaction),
        cmocka_unit_test(deletes_leave_space_for_the_victim),
        cmocka_unit_test(audit_log_leaves_a_segment_free),
        cmocka_unit_test(headroom_grows_with_the_shards),
        cmocka_unit_test(deletes_empty_a_full_disk),
        cmocka_unit_test(a_free_segment_lets_deletes_go_on),
        cmocka_unit_test(a_victim_must_fit),
        cmocka_unit_test(a_narrow_miss_waits_for_compaction),
        cmocka_unit_test(too_little_dead_data),
        cmocka_unit_test(thinly_spread_dead_data),
        cmocka_unit_test(unused_ends_are_no_room),
        cmocka_unit_test(shortage_has_another_cause),
        cmocka_unit_test(compaction_cannot_work),
        cmocka_unit_test(incompressible_dead_data_is_seen),
        cmocka_unit_test(compressed_dead_data_is_no_room),
        cmocka_unit_test(corrupt_dead_data_is_seen),
    };
    kho_random_init(&generator, 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
