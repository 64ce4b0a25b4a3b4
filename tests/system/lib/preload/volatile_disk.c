/* volatile_disk.c: a preloaded library that gives the posix I/O engine a slow disk whose power is
 * about to fail. While the file that KHO_VOLATILE names exists, a write to a segment is lost unless
 * it asks for a sync, and a synced write reaches the file only after 200 ms. SIGKILL then acts like
 * a power cut. If KHO_VOLATILE_NO_SYNC is set, every write is treated as if it had not asked. */
#include <dlfcn.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/uio.h>
#include <unistd.h>

static bool is_volatile(int fd)
{
    const char *trigger = getenv("KHO_VOLATILE");
    char link[32], path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return trigger != NULL && access(trigger, F_OK) == 0 &&
           readlink(link, path, sizeof path - 1) > 0 &&
           fnmatch("*/segment-*[0-9a-f]", path, 0) == 0;
}

ssize_t pwritev2(int fd, const struct iovec *vectors, int count, off_t offset, int flags)
{
    ssize_t (*real)(int, const struct iovec *, int, off_t, int);
    *(void **)&real = dlsym(RTLD_NEXT, "pwritev2");
    if (is_volatile(fd)) {
        if ((flags & RWF_DSYNC) == 0 || getenv("KHO_VOLATILE_NO_SYNC") != NULL)
            return (ssize_t)vectors[0].iov_len;
        usleep(200000);
    }
    return real(fd, vectors, count, offset, flags);
}
