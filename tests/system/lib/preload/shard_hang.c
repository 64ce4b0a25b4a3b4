/* shard_hang.c: a preloaded library that makes a node's shard hang in its regular query of the free
 * disk space. The shard spins while the file that KHO_HANG_SPIN names exists. It sleeps, as it
 * would on a hung file system, while the file that KHO_HANG_SLEEP names exists. To show that the
 * hang has begun, it appends a byte to the file. */
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>

static void hang(const char *path, useconds_t pause_us)
{
    int fd = path != NULL ? open(path, O_WRONLY | O_APPEND | O_CLOEXEC) : -1;
    if (fd < 0)
        return;
    ssize_t written = write(fd, "x", 1);
    close(fd);
    while (written == 1 && access(path, F_OK) == 0)
        if (pause_us > 0)
            usleep(pause_us);
}

__attribute__((visibility("default"))) int fstatvfs(int fd, struct statvfs *ret)
{
    int (*real)(int, struct statvfs *);
    *(void **)&real = dlsym(RTLD_NEXT, "fstatvfs");
    hang(getenv("KHO_HANG_SPIN"), 0);
    hang(getenv("KHO_HANG_SLEEP"), 200000);
    return real(fd, ret);
}
