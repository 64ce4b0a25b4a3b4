/* poor_disk.c: a preloaded library that gives a program a poor disk. While the file that
 * KHO_DISK_SLOW names exists, each write of the posix I/O engine takes 1.5 seconds. */
#include <dlfcn.h>
#include <stdlib.h>
#include <sys/uio.h>
#include <unistd.h>

__attribute__((visibility("default"))) ssize_t pwritev2(int fd, const struct iovec *parts,
                                                        int count, off_t offset, int flags)
{
    ssize_t (*real)(int, const struct iovec *, int, off_t, int);
    *(void **)&real = dlsym(RTLD_NEXT, "pwritev2");
    const char *slow = getenv("KHO_DISK_SLOW");
    if (slow != NULL && access(slow, F_OK) == 0)
        usleep(1500000);
    return real(fd, parts, count, offset, flags);
}
