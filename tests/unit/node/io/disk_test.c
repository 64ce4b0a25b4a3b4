/* disk_test.c: tests how disk operations handle short and failed system calls. The test replaces
 * I/O engine: it records each request and chooses its result. */
#include "node/io/disk.h"
#include "tests/lib/unit.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

enum { ALIGNMENT = 4096, LEN = 3 * ALIGNMENT };

/* The request in flight. */
static struct {
    struct task *task;
    enum op_kind kind;
    uint64_t offset;
    uint32_t len;
    const uint8_t *data;
} submitted;

static void submit(struct task *task, enum op_kind kind, uint64_t offset, uint32_t len,
                   const uint8_t *data)
{
    assert_null(submitted.task);
    submitted.task = task;
    submitted.kind = kind;
    submitted.offset = offset;
    submitted.len = len;
    submitted.data = data;
}

static void end(int result)
{
    struct task *task = submitted.task;
    assert_non_null(task);
    submitted.task = NULL;
    task->ended(task, result);
}

/* --- Fake I/O engine -------------------------------------------------------------------------- */

void io_engine_start(struct io_engine *engine, struct task *task, struct io_request request)
{
    static const enum op_kind kinds[] = {[IO_OPEN] = OP_OPEN,         [IO_UNLINK] = OP_UNLINK,
                                         [IO_RENAME] = OP_RENAME,     [IO_SYNC] = OP_SYNC,
                                         [IO_ALLOCATE] = OP_ALLOCATE, [IO_READ] = OP_READ,
                                         [IO_WRITE] = OP_WRITE};
    (void)engine;
    submit(task, kinds[request.kind], request.offset, request.len, request.from);
}

void datadir_file_name(const struct file_name *name, char *ret)
{
    (void)name;
    memcpy(ret, "segment", 8);
}

/* --- Tests ------------------------------------------------------------------------------------ */

struct fixture {
    struct shard_dir dir;
    struct queue done;
    struct disk *disk;
    struct op op;
    uint8_t bytes[LEN];
};

static const struct kho_now NOW = {.mono_ns = 5000000000};

/* Asserts that exactly these operations are returned to the shard in this step. */
static void expect_ended(struct fixture *b, struct op **ops, size_t count)
{
    struct queue ended;
    disk_take_completed(&b->done, &ended);
    for (size_t i = 0; i < count; i++)
        assert_ptr_equal(queue_pop(&ended), &ops[i]->link);
    assert_true(queue_empty(&ended));
}

/* Asserts that the operation has completed with `result`. */
static void expect(struct fixture *b, int result)
{
    assert_null(submitted.task);
    expect_ended(b, (struct op *[]){&b->op}, 1);
    assert_int_equal(b->op.result, result);
    assert_true(queue_empty(&b->done));
}

static void start(struct fixture *b, enum op_kind kind)
{
    b->op = (struct op){
        .kind = kind, .file = 0, .conn = -1, .offset = 8192, .data = b->bytes, .len = LEN};
    disk_start(b->disk, &b->op, NOW);
}

static int setup(void **state)
{
    struct fixture *b = calloc(1, sizeof *b);
    assert_non_null(b);
    b->dir = (struct shard_dir){.fd = -1, .alignment = ALIGNMENT};
    queue_init(&b->done);
    b->disk = disk_create(NULL, &b->dir, &b->done);
    assert_non_null(b->disk);
    start(b, OP_OPEN);
    assert_int_equal(submitted.kind, OP_OPEN);
    end(open("/dev/null", O_RDWR | O_CLOEXEC));
    expect(b, 0);
    *state = b;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *b = *state;
    disk_destroy(b->disk);
    free(b);
    return 0;
}

static void expect_pending(const struct fixture *b, enum op_kind kind, uint32_t from)
{
    assert_non_null(submitted.task);
    assert_int_equal(submitted.kind, kind);
    assert_int_equal(submitted.offset, 8192 + from);
    assert_int_equal(submitted.len, LEN - from);
    assert_ptr_equal(submitted.data, b->bytes + from);
}

/* A short read or write resumes where it stopped, rounded down to the direct I/O alignment, until
 * it is complete. */
static void resumes_short_io(void **state)
{
    struct fixture *b = *state;
    static const enum op_kind kinds[] = {OP_WRITE, OP_READ};
    for (int i = 0; i < 2; i++) {
        start(b, kinds[i]);
        expect_pending(b, kinds[i], 0);
        end(5000);
        expect_pending(b, kinds[i], ALIGNMENT);
        end(ALIGNMENT);
        expect_pending(b, kinds[i], 2 * ALIGNMENT);
        end(ALIGNMENT);
        expect(b, LEN);
    }
}

/* A read that makes no progress has reached the end of the file, whereas such a write has
 * failed. */
static void no_progress(void **state)
{
    struct fixture *b = *state;
    start(b, OP_READ);
    end(5000);
    end(5000 - ALIGNMENT);
    expect(b, 5000);
    start(b, OP_WRITE);
    end(5000);
    end(5000 - ALIGNMENT);
    expect(b, -EIO);
    start(b, OP_WRITE);
    end(0);
    expect(b, -EIO);
}

/* If the kernel is out of memory, an operation is retried up to ten times, each time after a delay.
 * A sync is never retried, because the kernel may have forgotten the failure. */
static void retries(void **state)
{
    struct fixture *b = *state;
    struct kho_now now = NOW;
    start(b, OP_WRITE);
    end(5000);
    for (int i = 0; i < 10; i++) {
        end(i % 2 == 0 ? -EAGAIN : -ENOMEM);
        assert_null(submitted.task);
        assert_true(disk_deadline(b->disk) > now.mono_ns);
        disk_tick(b->disk, now);
        assert_null(submitted.task);
        now.mono_ns = disk_deadline(b->disk);
        disk_tick(b->disk, now);
        expect_pending(b, OP_WRITE, ALIGNMENT);
    }
    end(-EAGAIN);
    expect(b, -EAGAIN);
    start(b, OP_SYNC);
    end(-EINTR);
    expect(b, -EINTR);
    assert_int_equal(disk_deadline(b->disk), UINT64_MAX);
}

/* A file is closed only after all its operations have completed. */
static void closes_last(void **state)
{
    struct fixture *b = *state;
    struct op close = {.kind = OP_CLOSE_FILE, .file = 0, .conn = -1};
    start(b, OP_WRITE);
    disk_start(b->disk, &close, NOW);
    assert_true(queue_empty(&b->done));
    end(LEN);
    expect_ended(b, (struct op *[]){&b->op, &close}, 2);
    assert_int_equal(close.result, 0);
}

/* The driver returns at most DISK_READS_PER_STEP completed reads per step. Completed writes and
 * network operations overtake the remaining reads. The close of a connection must not be delayed,
 * because its number is reused after the step. The close of a file does wait, because the reads may
 * belong to that file. */
static void waits_for_no_reads(void **state)
{
    enum { READS = 2 * DISK_READS_PER_STEP, MORE = 4 };
    static const enum op_kind more[MORE] = {OP_CLOSE_FILE, OP_WRITE, OP_RECEIVE, OP_CLOSE};
    struct fixture *b = *state;
    struct op ops[READS + MORE], *first[DISK_READS_PER_STEP + MORE - 1],
        *then[DISK_READS_PER_STEP + 1];
    for (int i = 0; i < READS + MORE; i++) {
        ops[i] = (struct op){.kind = i < READS ? OP_READ : more[i - READS]};
        queue_push(&b->done, &ops[i].link);
    }
    for (int i = 0; i < DISK_READS_PER_STEP; i++) {
        first[i] = &ops[i];
        then[i] = &ops[DISK_READS_PER_STEP + i];
    }
    then[DISK_READS_PER_STEP] = &ops[READS];
    for (int i = 1; i < MORE; i++)
        first[DISK_READS_PER_STEP + i - 1] = &ops[READS + i];
    expect_ended(b, first, KHO_COUNT_OF(first));
    expect_ended(b, then, KHO_COUNT_OF(then));
    assert_true(queue_empty(&b->done));
}

/* Starts the gradual unlink of a file of 10 MiB, and returns that file's descriptor. */
static int start_gradual_unlink(struct fixture *b, bool other_name)
{
    char path[] = "/tmp/kho-disk-test.XXXXXX", other[sizeof path + 1];
    int fd = mkstemp(path);
    snprintf(other, sizeof other, "%s2", path);
    assert_int_equal(ftruncate(fd, 10 << 20), 0);
    assert_true(!other_name || link(path, other) == 0);
    b->op = (struct op){.kind = OP_UNLINK, .flags = OP_UNLINK_GRADUAL, .file = -1, .conn = -1};
    disk_start(b->disk, &b->op, NOW);
    assert_int_equal(submitted.kind, OP_OPEN);
    end(fd);
    unlink(path);
    unlink(other);
    return fd;
}

static void expect_unlink(struct fixture *b, int closed_fd)
{
    assert_int_equal(fcntl(closed_fd, F_GETFD), -1);
    assert_int_equal(submitted.kind, OP_UNLINK);
    end(0);
    expect(b, 0);
}

/* A gradual unlink frees the file from its end, with a pause before each step. It unlinks the file
 * at once if a step fails, or if the file has another name. */
static void unlinks_gradually(void **state)
{
    struct fixture *b = *state;
    int fd = start_gradual_unlink(b, false);
    for (uint64_t end_mib = 10; end_mib > 4; end_mib -= 4) {
        assert_null(submitted.task);
        disk_tick(b->disk, (struct kho_now){.mono_ns = disk_deadline(b->disk)});
        assert_int_equal(submitted.kind, OP_ALLOCATE);
        assert_int_equal(submitted.offset, (end_mib - 4) << 20);
        assert_int_equal(submitted.len, 4 << 20);
        end(0);
    }
    expect_unlink(b, fd);
    fd = start_gradual_unlink(b, false);
    disk_tick(b->disk, (struct kho_now){.mono_ns = disk_deadline(b->disk)});
    end(-EOPNOTSUPP);
    expect_unlink(b, fd);
    expect_unlink(b, start_gradual_unlink(b, true));
}

/* Returns the reclaimable bytes that a shard learns when it reports its own. */
static uint64_t report(struct fixture *b, struct disk *disk, uint64_t reclaimable_bytes)
{
    b->op = (struct op){.kind = OP_SPACE, .file = -1, .reclaimable_bytes = reclaimable_bytes};
    disk_start(disk, &b->op, NOW);
    expect_ended(b, (struct op *[]){&b->op}, 1);
    return b->op.reclaimable_bytes;
}

/* The shards of a file system learn the sum of their latest reports. */
static void adds_reclaimable_bytes(void **state)
{
    struct fixture *b = *state;
    struct disk *other = disk_create(NULL, &b->dir, &b->done);
    b->dir.volume_reclaimable_bytes = &b->dir.reclaimable_bytes;
    assert_int_equal(report(b, b->disk, 500), 500);
    assert_int_equal(report(b, other, 30), 530);
    assert_int_equal(report(b, b->disk, 100), 130);
    assert_int_equal(report(b, other, 0), 100);
    disk_destroy(other);
}

int main(void)
{
#define DISK_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        DISK_TEST(unlinks_gradually),
        DISK_TEST(resumes_short_io),
        DISK_TEST(no_progress),
        DISK_TEST(retries),
        DISK_TEST(closes_last),
        DISK_TEST(waits_for_no_reads),
        DISK_TEST(adds_reclaimable_bytes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
