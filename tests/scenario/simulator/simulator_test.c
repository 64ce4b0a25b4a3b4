/* simulator_test.c: tests the simulator's own parts. A checker that accepts everything, or a disk
 * that loses nothing, would make every other test worthless. */
#include "tests/sim/check/history.h"
#include "tests/sim/disk/damage.h"
#include "tests/sim/disk/disk.h"

#include "node/store/format/segment.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* --- The checker ------------------------------------------------------------------------------ */

/* Operations on one key with value v that begin at time a and end at time b: W is a successful
 * write, R a read, D a write in doubt, and N a write that was not applied. The value 0 means
 * "absent". */
#define W(v, a, b)                                                                                 \
    {.kind = HISTORY_WRITE, .result = HISTORY_OK, .value = v, .begun_ns = a, .ended_ns = b}
#define R(v, a, b)                                                                                 \
    {.kind = HISTORY_READ, .result = HISTORY_OK, .value = v, .begun_ns = a, .ended_ns = b}
#define D(v, a)                                                                                    \
    {.kind = HISTORY_WRITE,                                                                        \
     .result = HISTORY_IN_DOUBT,                                                                   \
     .value = v,                                                                                   \
     .begun_ns = a,                                                                                \
     .ended_ns = UINT64_MAX}
#define N(v, a, b)                                                                                 \
    {.kind = HISTORY_WRITE, .result = HISTORY_NO_EFFECT, .value = v, .begun_ns = a, .ended_ns = b}
#define EXPECT(result, ...)                                                                        \
    do {                                                                                           \
        const struct history_op ops[] = {__VA_ARGS__};                                             \
        assert_int_equal(check_linearizable(ops, KHO_COUNT_OF(ops)), result);                      \
    } while (0)

/* The checker distinguishes linearizable histories from others. */
static void test_checker(void **state)
{
    (void)state;
    EXPECT(CHECK_OK, R(0, 1, 2), W(1, 3, 4), R(1, 5, 6));
    EXPECT(CHECK_VIOLATED, W(1, 1, 2), R(0, 3, 4));
    EXPECT(CHECK_OK, W(1, 1, 4), R(0, 2, 3));
    EXPECT(CHECK_OK, W(1, 1, 9), R(0, 2, 3), R(1, 4, 5));
    EXPECT(CHECK_VIOLATED, W(1, 1, 9), R(1, 2, 3), R(0, 4, 5)); /* a new value, then an old one */
    EXPECT(CHECK_VIOLATED, W(1, 1, 2), W(2, 3, 4), R(1, 5, 6));
    EXPECT(CHECK_OK, W(1, 1, 4), W(2, 2, 5), R(1, 6, 7));
    EXPECT(CHECK_VIOLATED, W(1, 1, 4), W(2, 2, 5), R(1, 6, 7), R(2, 8, 9));
    EXPECT(CHECK_OK, W(1, 1, 2), D(2, 3), R(1, 4, 5), R(2, 6, 7));
    EXPECT(CHECK_VIOLATED, W(1, 1, 2), D(2, 3), R(2, 4, 5), R(1, 6, 7));
    EXPECT(CHECK_OK, D(2, 1), W(1, 2, 3), R(2, 4, 5)); /* an old write appears late */
    EXPECT(CHECK_VIOLATED, R(2, 1, 2), D(2, 3));       /* read before it was written */
    EXPECT(CHECK_VIOLATED, N(2, 1, 2), R(2, 3, 4));    /* the write was reported as not applied */
    EXPECT(CHECK_OK, W(1, 1, 2), W(0, 3, 4), R(0, 5, 6));
    EXPECT(CHECK_VIOLATED, W(1, 1, 2), W(0, 3, 4), R(1, 5, 6)); /* a deleted value returns */
    EXPECT(CHECK_OK, W(1, 1, 2), D(0, 3), R(0, 4, 5), R(0, 6, 7));
    EXPECT(CHECK_VIOLATED, W(1, 1, 2), D(0, 3), R(0, 4, 5), R(1, 6, 7));
}

/* Histories of a correct register with random timing pass. They fail once one read is changed. */
static void test_checker_at_random(void **state)
{
    (void)state;
    unsigned violated = 0;
    for (uint64_t seed = 0; seed < 300; seed++) {
        struct kho_random random;
        struct history_op ops[60];
        uint64_t at[60], value = 0;
        kho_random_init(&random, seed);
        for (unsigned i = 0; i < 60; i++) {
            /* Operations take effect at increasing times, each within its own interval. */
            at[i] = 1000 + i * 10;
            bool write = kho_random_below(&random, 2) == 0;
            ops[i] = (struct history_op){
                .kind = write ? HISTORY_WRITE : HISTORY_READ,
                .result = HISTORY_OK,
                .begun_ns = at[i] - kho_random_below(&random, 60),
                .ended_ns = at[i] + 1 + kho_random_below(&random, 60),
            };
            if (write)
                value = i + 1;
            ops[i].value = value;
            if (write && kho_random_below(&random, 6) == 0) {
                ops[i].result = HISTORY_IN_DOUBT;
                ops[i].ended_ns = UINT64_MAX;
            }
        }
        assert_int_equal(check_linearizable(ops, 60), CHECK_OK);
        for (unsigned i = 30; i < 60; i++)
            if (ops[i].kind == HISTORY_READ && ops[i].value > 20) {
                ops[i].value = 0; /* this state was overwritten long ago */
                violated += check_linearizable(ops, 60) == CHECK_VIOLATED;
                break;
            }
    }
    assert_true(violated > 280);
}

/* The checker reports a version that decreases, and a version with two values. */
static void test_versions(void **state)
{
    (void)state;
    struct sim sim;
    struct history history;
    for (int broken = 0; broken < 3; broken++) {
        sim_init(&sim, 1, false);
        history_init(&history, &sim);
        uint32_t key = history_key(&history);
        size_t op = history_begin(&history, key, 0, HISTORY_WRITE, 1);
        sim.now_ns++;
        history_end(&history, op, HISTORY_OK, 0, (struct version){.counter = 10, .writer = 1});
        sim.now_ns++;
        op = history_begin(&history, key, 0, HISTORY_WRITE, 2);
        sim.now_ns++;
        struct version second = {.counter = broken == 1 ? 9 : broken == 2 ? 10 : 11, .writer = 1};
        history_end(&history, op, HISTORY_OK, 0, second);
        check_history(&history);
        assert_int_equal(sim.failed, broken != 0);
        history_fini(&history);
        sim_fini(&sim);
    }
}

/* --- The disk --------------------------------------------------------------------------------- */

struct rig {
    struct sim sim;
    struct vdisk *disk;
    bool ended;
};

static void ended(void *owner, struct op *op)
{
    struct rig *rig = owner;
    (void)op;
    rig->ended = true;
}

static int32_t execute_op(struct rig *rig, struct op op)
{
    struct op copy = op;
    rig->ended = false;
    vdisk_submit(rig->disk, &copy);
    assert_true(sim_run(&rig->sim, rig->sim.now_ns + 600 * SIM_S, &rig->ended));
    return copy.result;
}

static const struct file_name segment_new = {.kind = FILE_SEGMENT, .temporary = true, .id = 1};
static const struct file_name segment = {.kind = FILE_SEGMENT, .id = 1};

/* Creates a disk with one segment file of 8 KiB, whose contents and name are synced. */
static void rig_begin(struct rig *rig, uint64_t seed)
{
    sim_init(&rig->sim, seed, false);
    rig->disk = vdisk_create(&rig->sim, "disk", 512, ended, rig);
    struct op open = {.kind = OP_OPEN, .flags = OP_OPEN_CREATE, .file = 1, .name = segment_new};
    assert_int_equal(execute_op(rig, open), 0);
    assert_int_equal(execute_op(rig, (struct op){.kind = OP_ALLOCATE, .file = 1, .len = 8192}), 0);
    assert_int_equal(execute_op(rig, (struct op){.kind = OP_SYNC, .file = 1}), 0);
    assert_int_equal(
        execute_op(rig, (struct op){.kind = OP_RENAME, .name = segment_new, .target = segment}), 0);
    assert_int_equal(execute_op(rig, (struct op){.kind = OP_SYNC_DIR}), 0);
}

static void rig_end(struct rig *rig)
{
    assert_false(rig->sim.failed);
    vdisk_destroy(rig->disk);
    sim_fini(&rig->sim);
}

static int32_t rig_write(struct rig *rig, uint8_t *bytes, uint64_t offset, uint8_t flags)
{
    return execute_op(rig, (struct op){.kind = OP_WRITE,
                                       .file = 1,
                                       .offset = offset,
                                       .len = 1024,
                                       .data = bytes,
                                       .flags = flags});
}

/* Durable and synced writes survive every power cut. Other writes are kept, lost or torn. */
static void test_power_cut(void **state)
{
    (void)state;
    unsigned lost = 0, kept = 0, torn = 0;
    uint8_t *bytes = aligned_alloc(512, 1024), got[1024];
    assert_non_null(bytes);
    for (uint64_t seed = 0; seed < 200; seed++) {
        struct rig rig = {0};
        rig_begin(&rig, seed);
        memset(bytes, 1, 1024);
        assert_int_equal(rig_write(&rig, bytes, 0, OP_WRITE_DURABLE), 1024);
        memset(bytes, 2, 1024);
        assert_int_equal(rig_write(&rig, bytes, 1024, 0), 1024);
        assert_int_equal(execute_op(&rig, (struct op){.kind = OP_SYNC, .file = 1}), 0);
        memset(bytes, 3, 1024);
        assert_int_equal(rig_write(&rig, bytes, 2048, 0), 1024);
        vdisk_crash(rig.disk, VDISK_POWER);
        assert_int_equal(vdisk_peek(rig.disk, segment, 0, got, 1), 1);
        assert_int_equal(got[0], 1);
        assert_int_equal(vdisk_peek(rig.disk, segment, 1500, got, 1), 1);
        assert_int_equal(got[0], 2);
        assert_int_equal(vdisk_peek(rig.disk, segment, 2048, got, 1024), 1024);
        lost += got[0] == 0 && got[512] == 0;
        kept += got[0] == 3 && got[512] == 3;
        torn += got[0] != got[512];
        rig_end(&rig);
    }
    assert_true(lost > 20 && kept > 20 && torn > 5);
    free(bytes);
}

/* A killed process loses no completed write. */
static void test_kill(void **state)
{
    (void)state;
    uint8_t *bytes = aligned_alloc(512, 1024), got;
    assert_non_null(bytes);
    struct rig rig = {0};
    rig_begin(&rig, 1);
    memset(bytes, 7, 1024);
    assert_int_equal(rig_write(&rig, bytes, 0, 0), 1024);
    vdisk_crash(rig.disk, VDISK_KILL);
    assert_int_equal(vdisk_peek(rig.disk, segment, 1023, &got, 1), 1);
    assert_int_equal(got, 7);
    rig_end(&rig);
    free(bytes);
}

/* After a failed sync, the data is still readable but is lost at a power cut, even if the next sync
 * succeeds. A direct write is not affected, because it bypasses the page cache. */
static void test_failed_sync(void **state)
{
    (void)state;
    uint8_t *bytes = aligned_alloc(512, 1024), got;
    assert_non_null(bytes);
    for (int direct = 0; direct < 2; direct++) {
        struct rig rig = {0};
        rig_begin(&rig, 1);
        assert_int_equal(execute_op(&rig, (struct op){.kind = OP_CLOSE_FILE, .file = 1}), 0);
        struct op open = {
            .kind = OP_OPEN, .flags = direct != 0 ? OP_OPEN_DIRECT : 0, .file = 1, .name = segment};
        assert_int_equal(execute_op(&rig, open), 0);
        memset(bytes, 7, 1024);
        assert_int_equal(rig_write(&rig, bytes, 0, 0), 1024);
        vdisk_faults(rig.disk)->sync_error = 1000000;
        assert_int_equal(execute_op(&rig, (struct op){.kind = OP_SYNC, .file = 1}), -EIO);
        vdisk_faults(rig.disk)->sync_error = 0;
        assert_int_equal(execute_op(&rig, (struct op){.kind = OP_SYNC, .file = 1}), 0);
        assert_int_equal(vdisk_peek(rig.disk, segment, 1023, &got, 1), 1);
        assert_int_equal(got, 7);
        vdisk_crash(rig.disk, VDISK_POWER);
        assert_int_equal(vdisk_peek(rig.disk, segment, 1023, &got, 1), 1);
        assert_int_equal(got, direct != 0 ? 7 : 0);
        rig_end(&rig);
    }
    free(bytes);
}

/* A commit that the disk lost stays lost, even if it is the last one of the log. */
static void test_lost_write(void **state)
{
    (void)state;
    uint8_t *bytes = aligned_alloc(512, 1024), got;
    struct rig rig = {0};
    assert_non_null(bytes);
    rig_begin(&rig, 1);
    memset(bytes, 7, 1024);
    kho_store32(bytes, COMMIT_MAGIC);
    vdisk_faults(rig.disk)->lost_write = 1000000;
    assert_int_equal(rig_write(&rig, bytes, 0, OP_WRITE_DURABLE), 1024);
    vdisk_crash(rig.disk, VDISK_POWER);
    assert_int_equal(rig.sim.faults[SIM_FAULT_lost_write], 1);
    assert_int_equal(vdisk_peek(rig.disk, segment, 1023, &got, 1), 1);
    assert_int_equal(got, 0);
    rig_end(&rig);
    free(bytes);
}

/* A file whose directory entry was not synced may or may not survive a power cut. */
static void test_names(void **state)
{
    (void)state;
    unsigned survived = 0;
    for (uint64_t seed = 0; seed < 100; seed++) {
        struct rig rig = {0};
        struct file_found files[4];
        rig_begin(&rig, seed);
        struct op open = {.kind = OP_OPEN,
                          .flags = OP_OPEN_CREATE,
                          .file = 2,
                          .name = {.kind = FILE_MANIFEST, .temporary = true}};
        assert_int_equal(execute_op(&rig, open), 0);
        vdisk_crash(rig.disk, VDISK_POWER);
        size_t count = vdisk_list(rig.disk, files, 4);
        assert_true(count == 1 || count == 2);
        survived += count == 2;
        rig_end(&rig);
    }
    assert_true(survived > 10 && survived < 90);
}

/* Allocating on a full disk fails, opening a missing file fails, and corruption changes what is
 * read. */
static void test_errors_and_corruption(void **state)
{
    (void)state;
    uint8_t *bytes = aligned_alloc(512, 1024), got[1024];
    assert_non_null(bytes);
    struct rig rig = {0};
    rig_begin(&rig, 3);
    vdisk_faults(rig.disk)->space_max = 10000;
    assert_int_equal(execute_op(&rig, (struct op){.kind = OP_ALLOCATE, .file = 1, .len = 1 << 20}),
                     -ENOSPC);
    struct op open = {.kind = OP_OPEN, .file = 3, .name = {.kind = FILE_MAP}};
    assert_int_equal(execute_op(&rig, open), -ENOENT);
    for (unsigned i = 0; i < 1024; i++)
        bytes[i] = (uint8_t)(i * 37 + 1);
    assert_int_equal(rig_write(&rig, bytes, 0, OP_WRITE_DURABLE), 1024);
    assert_true(damage_corrupt_bytes(&rig.sim, rig.disk, bytes + 100, 16));
    assert_int_equal(vdisk_peek(rig.disk, segment, 0, got, 1024), 1024);
    unsigned differing = 0;
    for (unsigned i = 0; i < 1024; i++)
        differing += got[i] != bytes[i];
    assert_int_equal(differing, 1);
    assert_memory_equal(got, bytes, 100);
    assert_memory_equal(got + 116, bytes + 116, 1024 - 116);
    rig_end(&rig);
    free(bytes);
}

/* The search decides a long history, although many writes are in doubt. */
static void many_writes_in_doubt(void **state)
{
    (void)state;
    enum { IN_DOUBT = 40, COUNT = 5000 };
    static struct history_op ops[COUNT];
    for (uint64_t i = 0; i < COUNT; i++)
        ops[i] = (struct history_op){.kind = i < IN_DOUBT ? HISTORY_WRITE : HISTORY_READ,
                                     .result = i < IN_DOUBT ? HISTORY_IN_DOUBT : HISTORY_OK,
                                     .begun_ns = 10 * i,
                                     .ended_ns = i < IN_DOUBT ? UINT64_MAX : 10 * i + 5};
    /* Each put is followed by a read of absence, so it needs a delete in doubt of its own. */
    for (uint64_t i = IN_DOUBT; i < 3 * IN_DOUBT; i += 2) {
        ops[i].kind = HISTORY_WRITE;
        ops[i].value = i;
    }
    assert_int_equal(check_linearizable(ops, 3 * IN_DOUBT), CHECK_OK);
    assert_int_equal(check_linearizable(ops, COUNT), CHECK_OK);
}

/* After an outage, many puts overlap a read that has seen the tombstone of a delete in doubt. The
 * search decides that without trying every order of the puts. */
static void a_delete_in_doubt_precedes_many_puts(void **state)
{
    (void)state;
    enum { FIRST_PUT = 4, COUNT = 40 };
    struct history_op ops[COUNT] = {W(1, 1, 2), D(0, 3), R(0, 4, 10), R(FIRST_PUT, 20, 30)};
    ops[0].version.counter = 1;
    ops[2].version.counter = 2;
    ops[3].version.counter = FIRST_PUT;
    for (uint64_t i = FIRST_PUT; i < COUNT; i++) {
        ops[i] = (struct history_op)W(i, 5, 100);
        ops[i].version.counter = i;
    }
    assert_int_equal(check_linearizable(ops, COUNT), CHECK_OK);

    /* The delete cannot explain a read that has ended before it began. */
    ops[1].begun_ns = 11;
    assert_int_equal(check_linearizable(ops, FIRST_PUT + 3), CHECK_VIOLATED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(many_writes_in_doubt),
        cmocka_unit_test(a_delete_in_doubt_precedes_many_puts),
        cmocka_unit_test(test_checker),
        cmocka_unit_test(test_checker_at_random),
        cmocka_unit_test(test_versions),
        cmocka_unit_test(test_power_cut),
        cmocka_unit_test(test_kill),
        cmocka_unit_test(test_failed_sync),
        cmocka_unit_test(test_lost_write),
        cmocka_unit_test(test_names),
        cmocka_unit_test(test_errors_and_corruption),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
