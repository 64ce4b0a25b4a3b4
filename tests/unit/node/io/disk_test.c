/* disk_test.c: what becomes of an op when the kernel does less than it was asked for. The ring is
 * the test: it notes requests, and says how they end. */
#include "node/io/disk.h"
#include "tests/lib/unit.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

enum { ALIGNMENT = 4096, LEN = 3 * ALIGNMENT };

/* The request that is under way. */
static struct {
    struct task *task;
    enum op_kind kind;
    uint64_t offset;
    uint32_t len;
    const uint8_t *data;
} asked;

static void ask(struct task *task, enum op_kind kind, uint64_t offset, uint32_t len,
                const uint8_t *data)
{
    assert_null(asked.task);
    asked.task = task;
    asked.kind = kind;
    asked.offset = offset;
    asked.len = len;
    asked.data = data;
}

static void end(int result)
{
    struct task *task = asked.task;
    assert_non_null(task);
    asked.task = NULL;
    task->ended(task, result);
}

/* --- The ring --------------------------------------------------------------------------------- */

void uring_open(struct uring *uring, struct task *task, int folder_fd, const char *name, int flags)
{
    (void)uring, (void)folder_fd, (void)name, (void)flags;
    ask(task, OP_OPEN, 0, 0, NULL);
}
void uring_unlink(struct uring *uring, struct task *task, int folder_fd, const char *name)
{
    (void)uring, (void)folder_fd, (void)name;
    ask(task, OP_UNLINK, 0, 0, NULL);
}
void uring_rename(struct uring *uring, struct task *task, int folder_fd, const char *from,
                  const char *to)
{
    (void)uring, (void)folder_fd, (void)from, (void)to;
    ask(task, OP_RENAME, 0, 0, NULL);
}
void uring_sync(struct uring *uring, struct task *task, int fd)
{
    (void)uring, (void)fd;
    ask(task, OP_SYNC, 0, 0, NULL);
}
void uring_allocate(struct uring *uring, struct task *task, int fd, uint64_t len, bool zeros)
{
    (void)uring, (void)fd, (void)zeros;
    ask(task, OP_ALLOCATE, 0, (uint32_t)len, NULL);
}
void uring_read(struct uring *uring, struct task *task, int fd, uint8_t *to, uint32_t len,
                uint64_t offset)
{
    (void)uring, (void)fd;
    ask(task, OP_READ, offset, len, to);
}
void uring_write(struct uring *uring, struct task *task, int fd, const uint8_t *from, uint32_t len,
                 uint64_t offset, bool durable)
{
    (void)uring, (void)fd, (void)durable;
    ask(task, OP_WRITE, offset, len, from);
}
void folder_file_name(const struct file_name *name, char *ret)
{
    (void)name;
    memcpy(ret, "segment", 8);
}

/* --- The disk --------------------------------------------------------------------------------- */

struct bench {
    struct shard_folder folder;
    struct queue done;
    struct disk *disk;
    struct op op;
    uint8_t bytes[LEN];
};

static const struct kho_now NOW = {.mono_ns = 5000000000};

/* These ops have ended, and the shard gets no others in this turn. */
static void expect_ended(struct bench *b, struct op **ops, size_t count)
{
    struct queue ended;
    disk_ended(&b->done, &ended);
    for (size_t i = 0; i < count; i++)
        assert_ptr_equal(queue_pop(&ended), &ops[i]->link);
    assert_true(queue_empty(&ended));
}

/* The op has ended so. */
static void expect(struct bench *b, int result)
{
    assert_null(asked.task);
    expect_ended(b, (struct op *[]){&b->op}, 1);
    assert_int_equal(b->op.result, result);
    assert_true(queue_empty(&b->done));
}

static void start(struct bench *b, enum op_kind kind)
{
    b->op = (struct op){
        .kind = kind, .file = 0, .conn = -1, .offset = 8192, .data = b->bytes, .len = LEN};
    disk_start(b->disk, &b->op, NOW);
}

static int setup(void **state)
{
    struct bench *b = calloc(1, sizeof *b);
    assert_non_null(b);
    b->folder = (struct shard_folder){.fd = -1, .alignment = ALIGNMENT};
    queue_init(&b->done);
    b->disk = disk_create(NULL, &b->folder, &b->done);
    assert_non_null(b->disk);
    start(b, OP_OPEN);
    assert_int_equal(asked.kind, OP_OPEN);
    end(open("/dev/null", O_RDWR | O_CLOEXEC));
    expect(b, 0);
    *state = b;
    return 0;
}

static int teardown(void **state)
{
    struct bench *b = *state;
    disk_destroy(b->disk);
    free(b);
    return 0;
}

static void expect_asked(const struct bench *b, enum op_kind kind, uint32_t from)
{
    assert_non_null(asked.task);
    assert_int_equal(asked.kind, kind);
    assert_int_equal(asked.offset, 8192 + from);
    assert_int_equal(asked.len, LEN - from);
    assert_ptr_equal(asked.data, b->bytes + from);
}

/* It goes on where it stopped, rounded down to what direct I/O takes, until all is done. */
static void goes_on(void **state)
{
    struct bench *b = *state;
    static const enum op_kind kinds[] = {OP_WRITE, OP_READ};
    for (int i = 0; i < 2; i++) {
        start(b, kinds[i]);
        expect_asked(b, kinds[i], 0);
        end(5000);
        expect_asked(b, kinds[i], ALIGNMENT);
        end(ALIGNMENT);
        expect_asked(b, kinds[i], 2 * ALIGNMENT);
        end(ALIGNMENT);
        expect(b, LEN);
    }
}

/* A read ends with the file; a write that gets no further has failed. */
static void gets_no_further(void **state)
{
    struct bench *b = *state;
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

/* Where the kernel lacks memory it is asked again, a little later each time, ten times; for a sync
 * it isn't, since it may have forgotten what failed. */
static void asks_again(void **state)
{
    struct bench *b = *state;
    struct kho_now now = NOW;
    start(b, OP_WRITE);
    end(5000);
    for (int i = 0; i < 10; i++) {
        end(i % 2 == 0 ? -EAGAIN : -ENOMEM);
        assert_null(asked.task);
        assert_true(disk_deadline(b->disk) > now.mono_ns);
        disk_tick(b->disk, now);
        assert_null(asked.task);
        now.mono_ns = disk_deadline(b->disk);
        disk_tick(b->disk, now);
        expect_asked(b, OP_WRITE, ALIGNMENT);
    }
    end(-EAGAIN);
    expect(b, -EAGAIN);
    start(b, OP_SYNC);
    end(-EINTR);
    expect(b, -EINTR);
    assert_int_equal(disk_deadline(b->disk), UINT64_MAX);
}

/* A file is closed once nothing of it is under way. */
static void closes_last(void **state)
{
    struct bench *b = *state;
    struct op close = {.kind = OP_CLOSE_FILE, .file = 0, .conn = -1};
    start(b, OP_WRITE);
    disk_start(b->disk, &close, NOW);
    assert_true(queue_empty(&b->done));
    end(LEN);
    expect_ended(b, (struct op *[]){&b->op, &close}, 2);
    assert_int_equal(close.result, 0);
}

/* Reads come back a few a turn. A commit waits for none of them, nor a connection that closes,
 * whose number is given away after the turn; but a file does, whose reads they are. */
static void waits_for_no_reads(void **state)
{
    enum { READS = 2 * DISK_READS_TURN, MORE = 4 };
    static const enum op_kind more[MORE] = {OP_CLOSE_FILE, OP_WRITE, OP_RECEIVE, OP_CLOSE};
    struct bench *b = *state;
    struct op ops[READS + MORE], *first[DISK_READS_TURN + MORE - 1], *then[DISK_READS_TURN + 1];
    for (int i = 0; i < READS + MORE; i++) {
        ops[i] = (struct op){.kind = i < READS ? OP_READ : more[i - READS]};
        queue_push(&b->done, &ops[i].link);
    }
    for (int i = 0; i < DISK_READS_TURN; i++) {
        first[i] = &ops[i];
        then[i] = &ops[DISK_READS_TURN + i];
    }
    then[DISK_READS_TURN] = &ops[READS];
    for (int i = 1; i < MORE; i++)
        first[DISK_READS_TURN + i - 1] = &ops[READS + i];
    expect_ended(b, first, KHO_COUNT_OF(first));
    expect_ended(b, then, KHO_COUNT_OF(then));
    assert_true(queue_empty(&b->done));
}

int main(void)
{
#define DISK_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        DISK_TEST(goes_on),     DISK_TEST(gets_no_further),    DISK_TEST(asks_again),
        DISK_TEST(closes_last), DISK_TEST(waits_for_no_reads),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
