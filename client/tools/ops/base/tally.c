/* tally.c: see tally.h. The file is locked, so that nobody counts during a removal. It is updated
 * in place, which normally needs no free space, and before the removal, so that a crash can only
 * raise the count. If a full disk still refuses the update, that follows the removal. */
#include "client/tools/ops/base/tally.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/random.h>
#include <unistd.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"

enum { TALLY_REMOVED = 8, TALLY_SIZE = 16 };

/* Opens, locks and reads the file. Returns its descriptor or -errno. A new file reads as zeros. */
static int tally_open(const char *dir, int flags, uint8_t ret_bytes[TALLY_SIZE])
{
    char *path = ops_format("%s/tally", dir);
    int fd = directory_open_file(path, flags | O_RDWR), rc = fd;
    memset(ret_bytes, 0, TALLY_SIZE);
    if (fd < 0 || flock(fd, LOCK_EX) != 0 || pread(fd, ret_bytes, TALLY_SIZE, 0) < 0)
        rc = -errno;
    if (rc < 0 && fd >= 0)
        close(fd);
    free(path);
    return rc;
}

static int tally_store(int fd, const uint8_t bytes[TALLY_SIZE])
{
    ssize_t written = pwrite(fd, bytes, TALLY_SIZE, 0);
    if (written != TALLY_SIZE)
        return written < 0 ? -errno : -EIO;
    return fsync(fd) == 0 ? 0 : -errno;
}

/* Stores a random id, which fills the bytes before the count. */
static int store_new_id(int fd, uint8_t bytes[TALLY_SIZE])
{
    return getentropy(bytes, TALLY_REMOVED) == 0 ? tally_store(fd, bytes) : -errno;
}

int tally_disown(const char *dir)
{
    uint8_t bytes[TALLY_SIZE];
    int fd = tally_open(dir, 0, bytes);
    if (fd < 0)
        return fd;

    int rc = store_new_id(fd, bytes);
    close(fd);
    return rc;
}

int tally_take(const char *dir, const char *pattern, struct tally *ret_tally)
{
    uint8_t bytes[TALLY_SIZE];
    struct path_list list = {0};
    int rc = 0, fd = tally_open(dir, O_CREAT, bytes);
    if (fd < 0)
        return fd;

    if (kho_load64(bytes) == 0)
        rc = store_new_id(fd, bytes);

    if (rc == 0 && pattern != NULL)
        rc = directory_list(dir, pattern, &list);
    if (rc == 0)
        rc = directory_sync(dir); /* a power cut must not undo what was counted */

    /* The id must fit a signed JSON integer, and must not be 0, which stands for no directory. */
    if (rc == 0)
        *ret_tally = (struct tally){.id = kho_load64(bytes) >> 1 | 1,
                                    .files = kho_load64(bytes + TALLY_REMOVED) + list.count};

    path_list_fini(&list);
    close(fd);
    return rc;
}

static int unlink_each(const char *const *paths, size_t count, size_t *ret_removed)
{
    for (*ret_removed = 0; *ret_removed < count; ++*ret_removed)
        if (unlink(paths[*ret_removed]) != 0)
            return -errno;
    return 0;
}

int tally_unlink_all(const char *dir, const char *const *paths, size_t count, size_t *ret_removed)
{
    *ret_removed = 0;
    if (count == 0)
        return 0;

    /* Repeating a removal must not raise the count for a file that is already gone. */
    if (access(paths[0], F_OK) != 0)
        return -errno;

    uint8_t bytes[TALLY_SIZE];
    int fd = tally_open(dir, 0, bytes);

    /* A directory without a tally has never been counted, so there is nothing to update. */
    if (fd < 0)
        return fd == -ENOENT ? unlink_each(paths, count, ret_removed) : fd;

    /* If a removal were not counted, the status would report lost files. */
    kho_store64(bytes + TALLY_REMOVED, kho_load64(bytes + TALLY_REMOVED) + count);
    int rc = tally_store(fd, bytes);

    /* A file system that never overwrites in place may need the removal to make room. */
    bool full = rc == -ENOSPC || rc == -EDQUOT;
    if (rc == 0 || full)
        rc = unlink_each(paths, count, ret_removed);
    if (full)
        (void)tally_store(fd, bytes);

    close(fd);
    return rc;
}

int tally_unlink(const char *dir, const char *path)
{
    return tally_unlink_all(dir, &path, 1, &(size_t){0});
}
