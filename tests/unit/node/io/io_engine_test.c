/* io_engine_test.c: both I/O engines give the same results on the real kernel, and the posix engine
 * completes a durable request only after its sync. */
#include "node/io/engine/io_engine.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#include <cmocka.h>

#include "node/io/engine/wait_policy.h"

enum { AREA = 8192, AREAS = 3, FILE_BYTES = 4 * AREA, MS = 1000000 };

static struct io_engine *engine;

/* --- Hooks in the system calls of the posix engine -------------------------------------------- */

/* While `syncs_hang` is set, each sync is counted, waits for `sync_release`, and then fails. */
static atomic_bool syncs_hang;
static atomic_uint syncs_begun;
static sem_t sync_release;
static bool threads_refused;

__typeof__(fsync) __real_fsync, __wrap_fsync;
__typeof__(pwritev2) __real_pwritev2, __wrap_pwritev2;
__typeof__(pthread_create) __real_pthread_create, __wrap_pthread_create;

static int sync_hang(void)
{
    syncs_begun++;
    sem_wait(&sync_release);
    errno = EIO;
    return -1;
}

int __wrap_fsync(int fd)
{
    return syncs_hang ? sync_hang() : __real_fsync(fd);
}

ssize_t __wrap_pwritev2(int fd, const struct iovec *vectors, int count, off_t offset, int flags)
{
    if (syncs_hang && (flags & RWF_DSYNC) != 0)
        return sync_hang();
    return __real_pwritev2(fd, vectors, count, offset, flags);
}

int __wrap_pthread_create(pthread_t *thread, const pthread_attr_t *attributes,
                          void *(*function)(void *), void *argument)
{
    return threads_refused ? EAGAIN : __real_pthread_create(thread, attributes, function, argument);
}

/* --- A hook in the waits of io_uring ---------------------------------------------------------- */

static const struct wait_plan *dictated_plan; /* if not NULL, it replaces the policy's plan */
static bool plan_awaited_disk;

__typeof__(wait_policy_plan) __real_wait_policy_plan, __wrap_wait_policy_plan;

struct wait_plan __wrap_wait_policy_plan(struct wait_policy *policy, bool awaits_disk,
                                         uint64_t now_ns)
{
    plan_awaited_disk = awaits_disk;
    return dictated_plan != NULL ? *dictated_plan
                                 : __real_wait_policy_plan(policy, awaits_disk, now_ns);
}

/* --- Helpers ---------------------------------------------------------------------------------- */

struct wait {
    struct task task;
    bool ended;
    int result;
};

static void wait_ended(struct task *task, int result)
{
    struct wait *wait = KHO_CONTAINER_OF(task, struct wait, task);
    assert_false(wait->ended);
    wait->ended = true;
    wait->result = result;
}

static struct wait *start(struct wait *wait, struct io_request request)
{
    *wait = (struct wait){.task.ended = wait_ended};
    io_engine_start(engine, &wait->task, request);
    return wait;
}

static void step(uint64_t timeout_ns)
{
    assert_int_equal(io_engine_wait(engine, timeout_ns), 0);
    io_engine_reap(engine);
}

static int wait_for(struct wait *wait)
{
    while (!wait->ended)
        step(UINT64_MAX);
    return wait->result;
}

/* The arguments are a request's kind, its descriptor, and designated initialisers for the rest. */
#define START(wait, io, ...) start(wait, (struct io_request){.kind = io, .fd = __VA_ARGS__})
#define RUN(...)             wait_for(START(&(struct wait){0}, __VA_ARGS__))

static void engine_open(void **state)
{
    char error[IO_ENGINE_ERROR_MAX];
    int code = io_engine_create(*state, &engine, error);
    if (code == -ENOSYS) {
        print_message("SKIPPED io_engine_test.c: this machine does not allow io_uring\n");
        skip();
    }
    assert_int_equal(code, 0);
}

static int engine_close(void **state)
{
    (void)state;
    syncs_hang = false;
    threads_refused = false;
    io_engine_destroy(engine);
    engine = NULL;
    return 0;
}

static int file_make(void)
{
    char name[] = "/tmp/kho-engine-XXXXXX";
    int fd = mkstemp(name);
    assert_true(fd >= 0);
    assert_int_equal(unlink(name), 0);
    return fd;
}

/* --- Both engines ----------------------------------------------------------------------------- */

/* Reads and writes transfer the right bytes whether their buffer is inside a registered area,
 * outside all of them, or crosses the boundary of one. */
static void test_areas(void **state)
{
    static uint8_t memory[FILE_BYTES + AREA], back[FILE_BYTES];
    engine_open(state);
    /* The areas are unsorted, and two of them are adjacent. */
    struct io_area areas[AREAS] = {
        {memory + 2 * AREA, AREA}, {memory + AREA, AREA}, {memory + 3 * AREA + 512, 512}};
    int fd = file_make(), registered = io_engine_register(engine, areas, AREAS);
    if (registered != 0)
        /* RLIMIT_MEMLOCK is too low. The ring works without registered buffers. */
        assert_int_equal(registered, -ENOMEM);
    for (size_t i = 0; i < sizeof memory; i++)
        memory[i] = (uint8_t)(i * 7 + i / 251);
    static const uint32_t lengths[] = {1, 511, 512, 4096, AREA, AREA + 1};
    uint32_t tried = 0;
    for (uint32_t at = 0; at < FILE_BYTES; at += 512)
        for (size_t k = 0; k < KHO_COUNT_OF(lengths); k++, tried++) {
            uint32_t len = lengths[k];
            assert_int_equal(RUN(IO_WRITE, fd, .from = memory + at, .len = len, .offset = at,
                                 .flags = RWF_DSYNC),
                             len);
            assert_int_equal(pread(fd, back, len, at), len);
            assert_memory_equal(back, memory + at, len);
            memset(memory + at, 0, len);
            assert_int_equal(RUN(IO_READ, fd, .to = memory + at, .len = len, .offset = at), len);
            assert_memory_equal(back, memory + at, len);
        }
    assert_int_equal(tried, FILE_BYTES / 512 * KHO_COUNT_OF(lengths));
    close(fd);
}

/* A file is created, allocated, synced, renamed and removed, and errors are returned as -errno. */
static void test_files(void **state)
{
    char path[] = "/tmp/kho-engine-XXXXXX";
    uint8_t bytes[100];
    engine_open(state);
    assert_non_null(mkdtemp(path));
    int dir = open(path, O_RDONLY | O_DIRECTORY);
    assert_int_equal(RUN(IO_OPEN, dir, .name = "a", .flags = O_RDWR), -ENOENT);
    int fd = RUN(IO_OPEN, dir, .name = "a", .flags = O_RDWR | O_CREAT);
    assert_int_equal(RUN(IO_ALLOCATE, fd, .len = 4096), 0);
    assert_int_equal(RUN(IO_READ, fd, .to = bytes, .len = 100, .offset = 4090), 6);
    assert_int_equal(RUN(IO_SYNC, fd), 0);
    assert_int_equal(RUN(IO_SYNC, -1), -EBADF);
    assert_int_equal(RUN(IO_RENAME, dir, .name = "a", .target = "b"), 0);
    assert_int_equal(RUN(IO_UNLINK, dir, .name = "a"), -ENOENT);
    assert_int_equal(RUN(IO_UNLINK, dir, .name = "b"), 0);
    close(fd);
    close(dir);
    assert_int_equal(rmdir(path), 0);
}

/* A socket receives while its send is blocked. The send continues when the peer reads, and
 * shutdown() ends a wait. The second round reuses the numbers of the closed descriptors. */
static void test_sockets(void **state)
{
    static uint8_t bytes[4096];
    engine_open(state);
    for (int round = 0; round < 2; round++) {
        struct wait input, output;
        uint8_t byte = 0;
        int fds[2];
        assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, fds), 0);
        while (send(fds[0], bytes, sizeof bytes, MSG_DONTWAIT) > 0)
            continue;
        START(&output, IO_SEND, fds[0], .from = (const uint8_t *)"abc", .len = 3);
        START(&input, IO_RECEIVE, fds[0], .to = &byte, .len = 1);
        step(MS);
        assert_false(input.ended);
        assert_int_equal(write(fds[1], "x", 1), 1);
        assert_int_equal(wait_for(&input), 1);
        assert_int_equal(byte, 'x');
        assert_false(output.ended);

        START(&input, IO_READABLE, fds[0]);
        while (recv(fds[1], bytes, sizeof bytes, MSG_DONTWAIT) > 0)
            continue;
        assert_int_equal(wait_for(&output), 3);
        assert_false(input.ended);
        shutdown(fds[0], SHUT_RDWR);
        assert_int_equal(wait_for(&input) & (POLLIN | POLLHUP), POLLIN | POLLHUP);
        assert_int_equal(RUN(IO_SEND, fds[0], .from = bytes, .len = 1), -EPIPE);
        close(fds[0]);
        close(fds[1]);
    }
}

/* An accept waits for a client, and shutdown() ends it with the error that acceptor.c expects. */
static void test_accept(void **state)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof address;
    struct wait wait;
    engine_open(state);
    int listener = socket(AF_INET, SOCK_STREAM, 0), client = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(bind(listener, (struct sockaddr *)&address, len), 0);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&address, &len), 0);
    assert_int_equal(listen(listener, 1), 0);
    START(&wait, IO_ACCEPT, listener);
    step(MS);
    assert_false(wait.ended);
    assert_int_equal(connect(client, (struct sockaddr *)&address, len), 0);
    assert_int_equal(close(wait_for(&wait)), 0);
    START(&wait, IO_ACCEPT, listener);
    step(MS);
    shutdown(listener, SHUT_RDWR);
    assert_int_equal(wait_for(&wait), -EINVAL);
    close(client);
    close(listener);
}

/* --- The posix engine ------------------------------------------------------------------------- */

/* Syncs and durable writes complete only when the disk responds, and report its error without a
 * second attempt (R4). Reads continue, although more requests hang than there are workers. */
static void test_hung_syncs(void **state)
{
    static struct wait waits[100];
    uint8_t byte = 0;
    uint32_t ended_early = 0;
    engine_open(state);
    int fd = file_make();
    assert_int_equal(write(fd, "x", 1), 1);
    sem_init(&sync_release, 0, 0);
    syncs_hang = true;
    for (size_t i = 0; i < KHO_COUNT_OF(waits); i += 2) {
        START(&waits[i], IO_WRITE, fd, .from = (const uint8_t *)"y", .len = 1, .flags = RWF_DSYNC);
        START(&waits[i + 1], IO_SYNC, fd);
    }
    int read_len = RUN(IO_READ, fd, .to = &byte, .len = 1);
    step(20 * (uint64_t)MS);
    for (size_t i = 0; i < KHO_COUNT_OF(waits); i++) {
        ended_early += waits[i].ended;
        sem_post(&sync_release);
    }
    assert_int_equal(ended_early, 0);
    assert_int_equal(read_len, 1);
    assert_int_equal(byte, 'x');
    for (size_t i = 0; i < KHO_COUNT_OF(waits); i++)
        assert_int_equal(wait_for(&waits[i]), -EIO);
    assert_int_equal(syncs_begun, KHO_COUNT_OF(waits));
    close(fd);
}

/* At the limit on threads, a running engine completes all requests, and a new one names the limit.
 */
static void test_thread_limit(void **state)
{
    static struct wait waits[50];
    char error[IO_ENGINE_ERROR_MAX];
    struct io_engine *second;
    engine_open(state);
    int fd = file_make();
    threads_refused = true;
    for (size_t i = 0; i < KHO_COUNT_OF(waits); i++)
        START(&waits[i], IO_WRITE, fd, .from = (const uint8_t *)"x", .len = 1, .offset = i);
    for (size_t i = 0; i < KHO_COUNT_OF(waits); i++)
        assert_int_equal(wait_for(&waits[i]), 1);
    assert_int_equal(io_engine_create(*state, &second, error), -EAGAIN);
    assert_non_null(strstr(error, "threads"));
    close(fd);
}

/* Makes both ends of a socket pair readable, one well after the other. */
static void *write_slowly(void *argument)
{
    const int *fds = argument;
    for (int i = 0; i < 2; i++) {
        usleep(20000);
        send(fds[i], "x", 1, 0);
    }
    return NULL;
}

/* A wait that coalesces lasts until its number of completions, its limit or its timeout. */
static void test_coalescing(void **state)
{
    static struct wait_plan plan;
    struct wait waits[2];
    pthread_t writer;
    int fds[2];
    engine_open(state);
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, fds), 0);
    for (int i = 0; i < 2; i++)
        START(&waits[i], IO_READABLE, fds[i]);

    /* Nothing completes yet, so only the limit or the timeout can end these waits. */
    dictated_plan = &plan;
    plan = (struct wait_plan){.kind = WAIT_COALESCE, .limit_ns = MS, .completions = 2};
    step(UINT64_MAX);
    plan.limit_ns = UINT64_C(3600000) * MS;
    step(MS);

    assert_int_equal(pthread_create(&writer, NULL, write_slowly, fds), 0);
    step(UINT64_MAX);
    dictated_plan = NULL;
    bool both_ended = waits[0].ended && waits[1].ended;
    assert_int_equal(pthread_join(writer, NULL), 0);
    assert_true(both_ended);

    /* The policy learns whether a request for a file is among those that are awaited. */
    assert_false(plan_awaited_disk);
    int file = file_make();
    assert_int_equal(RUN(IO_SYNC, file), 0);
    assert_true(plan_awaited_disk);

    close(file);
    close(fds[0]);
    close(fds[1]);
}

static struct CMUnitTest test_on(const char *name, CMUnitTestFunction test, void *options)
{
    return (struct CMUnitTest){name, test, NULL, engine_close, options};
}

#define ON(options, test) test_on(#test " on " #options, test, &(options))

int main(void)
{
    static struct io_engine_options uring = {.kind = IO_ENGINE_URING, .tasks_max = 2048};
    static struct io_engine_options posix = {.kind = IO_ENGINE_POSIX, .tasks_max = 2048};
    const struct CMUnitTest tests[] = {
        ON(uring, test_areas),        ON(posix, test_areas),      ON(uring, test_files),
        ON(posix, test_files),        ON(uring, test_sockets),    ON(posix, test_sockets),
        ON(uring, test_accept),       ON(posix, test_accept),     ON(posix, test_hung_syncs),
        ON(posix, test_thread_limit), ON(uring, test_coalescing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
