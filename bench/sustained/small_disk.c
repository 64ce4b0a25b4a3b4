/* small_disk.c: a preloaded library that gives a node a small disk, without root.
 *
 * To the node, every file system has the size KHO_DISK_BYTES, and holds only the files in the
 * directory KHO_DISK_DIR. A node asks for its free space with fstatvfs(), and decides from that
 * when to compact and when to refuse writes. Its I/O is not touched, so it still uses io_uring.
 *
 * Unlike a real disk, this one never fails an allocation. bench/measures/sustained.py therefore
 * reports whether the files have stayed within the size. */
#include <dlfcn.h>
#include <ftw.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/statvfs.h>

enum { BLOCK_BYTES = 4096, STAT_BLOCK_BYTES = 512, OPEN_DIRECTORIES_MAX = 8 };

/* nftw() passes no argument to its callback, and each shard's thread asks for itself. */
static _Thread_local uint64_t used_bytes;

static int add_file(const char *path, const struct stat *file, int type, struct FTW *position)
{
    (void)path, (void)position;
    if (type == FTW_F)
        used_bytes += (uint64_t)file->st_blocks * STAT_BLOCK_BYTES;
    return 0;
}

__attribute__((visibility("default"))) int fstatvfs(int fd, struct statvfs *ret)
{
    int (*real)(int, struct statvfs *);
    *(void **)&real = dlsym(RTLD_NEXT, "fstatvfs");
    const char *directory = getenv("KHO_DISK_DIR"), *size = getenv("KHO_DISK_BYTES");
    int status = real(fd, ret);
    if (status != 0 || directory == NULL || size == NULL)
        return status;

    /* A secured node forbids core dumps at its start, after which only root may read /proc/PID/io.
     * The benchmark needs the bytes written from there, and its nodes have no secrets. */
    if (prctl(PR_SET_DUMPABLE, 1, 0, 0, 0) != 0)
        return -1;

    used_bytes = 0;
    if (nftw(directory, add_file, OPEN_DIRECTORIES_MAX, FTW_PHYS) != 0)
        return -1;

    uint64_t total_bytes = strtoull(size, NULL, 10);
    uint64_t free_bytes = used_bytes < total_bytes ? total_bytes - used_bytes : 0;
    ret->f_bsize = ret->f_frsize = BLOCK_BYTES;
    ret->f_blocks = total_bytes / BLOCK_BYTES;
    ret->f_bfree = ret->f_bavail = free_bytes / BLOCK_BYTES;
    return 0;
}
