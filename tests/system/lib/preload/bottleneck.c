/* bottleneck.c: a preloaded library that gives a node a narrow disk or a slow CPU, without using
 * either. It hides io_uring, so that the node's I/O passes through libc.
 *
 * KHO_BOTTLENECK names a directory, which may have these symbolic links. The target of each is a
 * number of bytes per second, and may change at any time.
 *
 *   disk   the bandwidth that all writes share; with 0, they stall
 *   cpu    the rate at which a thread can send, as if its encryption were that slow */
#include <dlfcn.h>
#include <errno.h>
#include <liburing.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/quantities.h>

#define EXPORTED __attribute__((visibility("default")))

enum { UNLIMITED = -1, STALL_POLL_US = 10000 };

/* A thread that wakes up late may make up for this much, so the rate holds on a busy machine. */
static const int64_t SLACK_NS = 20000000;

static int64_t rate_of(const char *name)
{
    char path[PATH_MAX], number[24] = "";
    const char *directory = getenv("KHO_BOTTLENECK");
    if (directory == NULL)
        return UNLIMITED;

    snprintf(path, sizeof path, "%s/%s", directory, name);
    return readlink(path, number, sizeof number - 1) > 0 ? strtoll(number, NULL, 10) : UNLIMITED;
}

/* Appends work to a resource that is busy until *busy_until_ns, and returns when it will end. */
static struct timespec enqueue(int64_t *busy_until_ns, size_t bytes, int64_t bytes_per_s)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    int64_t earliest_ns = now.tv_sec * SECOND_NS + now.tv_nsec - SLACK_NS;
    if (*busy_until_ns < earliest_ns)
        *busy_until_ns = earliest_ns;

    *busy_until_ns += (int64_t)bytes * SECOND_NS / bytes_per_s;
    return (struct timespec){*busy_until_ns / SECOND_NS, *busy_until_ns % SECOND_NS};
}

static void sleep_until(struct timespec end)
{
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR)
        continue;
}

int io_uring_queue_init_params(unsigned entries, struct io_uring *ring, struct io_uring_params *p)
{
    (void)entries, (void)ring, (void)p;
    return -ENOSYS;
}

EXPORTED ssize_t pwritev2(int fd, const struct iovec *parts, int count, off_t offset, int flags)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static int64_t busy_until_ns;
    static const char zeros[64];
    ssize_t (*real)(int, const struct iovec *, int, off_t, int);
    *(void **)&real = dlsym(RTLD_NEXT, "pwritev2");

    int64_t rate;
    while ((rate = rate_of("disk")) == 0)
        usleep(STALL_POLL_US);

    /* The node writes one part at a time. The zeros of a new segment are free, because so narrow a
     * disk would need a minute for them. */
    bool preallocates =
        parts->iov_len >= sizeof zeros && memcmp(parts->iov_base, zeros, sizeof zeros) == 0;
    if (rate > 0 && !preallocates) {
        pthread_mutex_lock(&lock);
        struct timespec end = enqueue(&busy_until_ns, parts->iov_len, rate);
        pthread_mutex_unlock(&lock);
        sleep_until(end);
    }
    return real(fd, parts, count, offset, flags);
}

EXPORTED ssize_t send(int fd, const void *bytes, size_t len, int flags)
{
    static _Thread_local int64_t busy_until_ns;
    int64_t rate = rate_of("cpu");
    if (rate > 0)
        sleep_until(enqueue(&busy_until_ns, len, rate));
    return sendto(fd, bytes, len, flags, NULL, 0);
}
