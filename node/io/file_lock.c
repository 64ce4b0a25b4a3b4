/* file_lock.c: see file_lock.h. The wait polls, so that it can report that it is still waiting. */
#include "node/io/file_lock.h"

#include <errno.h>
#include <fcntl.h>
#include <internal/base/mutation.h>
#include <internal/program/logger.h>
#include <internal/program/notify.h>
#include <sys/file.h>
#include <unistd.h>

enum { POLL_US = 20000, POLLS_UNREPORTED = 10, POLLS_PER_REPORT = 500 };

int file_lock_take(int fd)
{
    if (KHO_MUTATION(file_not_locked) || flock(fd, LOCK_SH | LOCK_NB) == 0)
        return 0;
    return errno == ENOLCK ? -ENOMEM : -errno;
}

static void report_wait(const struct shard_dir *shard, const char *name)
{
    logger_write(LEVEL_WARNING,
                 "%s/%s/%s is still locked: waiting for the disk to complete a write of the "
                 "previous process; if this lasts, check the disk and the kernel's log",
                 shard->parent_path, shard->name, name);
    notify_send("EXTEND_TIMEOUT_USEC=60000000\nSTATUS=waiting for a write of the previous process");
}

int file_lock_await(const struct shard_dir *shard, const char *name)
{
    /* Recovery cannot open such a file either, and decides what that means. */
    int fd = openat(shard->fd, name, O_RDWR | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0)
        return 0;

    int result = 0;
    for (uint64_t polls = 0; flock(fd, LOCK_EX | LOCK_NB) != 0; polls++) {
        if (errno != EWOULDBLOCK) {
            result = -errno;
            break;
        }

        /* The kernel takes a moment to close the files of any killed process, which is no news. */
        if (polls % POLLS_PER_REPORT == POLLS_UNREPORTED)
            report_wait(shard, name);
        usleep(POLL_US);
    }

    close(fd);
    return result;
}
