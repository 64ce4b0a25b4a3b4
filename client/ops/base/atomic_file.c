/* atomic_file.c: see atomic_file.h. */
#include "client/ops/base/atomic_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/ops/base/directory.h"
#include "client/ops/base/memory.h"

static void free_paths(struct atomic_file *atomic)
{
    free(atomic->file);
    free(atomic->part);
}

/* Locks and empties the temporary file. Returns false if another process is writing it. On a file
 * system without locks, another writer goes undetected. */
static bool lock_and_truncate_part(int fd, const char *part)
{
    struct stat own, existing;
    if (flock(fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
        return false;
    return fstat(fd, &own) == 0 && stat(part, &existing) == 0 && own.st_ino == existing.st_ino &&
           ftruncate(fd, 0) == 0;
}

/* Opens the temporary file, and copies the owner, group and permissions of the existing target as
 * far as that is allowed. A new file holds records or the map, so only its owner may read it. */
static FILE *open_part(const char *part, const struct stat *existing, bool for_job)
{
    int fd = for_job ? directory_open_file(part, O_WRONLY | O_CREAT)
                     : open(part, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd >= 0 && !lock_and_truncate_part(fd, part)) {
        close(fd);
        errno = EBUSY;
        return NULL;
    }
    mode_t mode = existing != NULL ? existing->st_mode & 0777 : 0600;
    if (fd >= 0 && existing != NULL && fchown(fd, existing->st_uid, existing->st_gid) != 0 &&
        fchown(fd, (uid_t)-1, existing->st_gid) != 0)
        mode &= 0707; /* The group could not be preserved, so remove the group's access. */
    if (fd >= 0)
        (void)fchmod(fd, mode);
    FILE *out = fd >= 0 ? fdopen(fd, "w") : NULL;
    if (out == NULL && fd >= 0)
        close(fd);
    return out;
}

static int open_file(struct atomic_file *atomic, const char *file, bool for_job)
{
    struct stat existing, link;
    bool exists = for_job ? lstat(file, &existing) == 0 && S_ISREG(existing.st_mode)
                          : stat(file, &existing) == 0;
    /* Write directly, without a temporary file, to a pipe, a device or a dangling symbolic link. */
    bool in_place = exists ? !S_ISREG(existing.st_mode) : !for_job && lstat(file, &link) == 0;
    *atomic = (struct atomic_file){.file = exists && !in_place && !for_job ? realpath(file, NULL)
                                                                           : strdup(file)};
    if (atomic->file == NULL)
        return -errno;
    if (!in_place)
        atomic->part = ops_format("%s.part", atomic->file);
    atomic->out =
        in_place ? fopen(file, "we") : open_part(atomic->part, exists ? &existing : NULL, for_job);
    if (atomic->out != NULL)
        return 0;
    int rc = -errno;
    free_paths(atomic);
    return rc != 0 ? rc : -EIO;
}

int atomic_file_open(struct atomic_file *atomic, const char *file)
{
    return open_file(atomic, file, false);
}

int atomic_file_open_for_job(struct atomic_file *atomic, const char *file)
{
    return open_file(atomic, file, true);
}

/* Makes the written data durable, unless `error` is set. Returns the first error. */
static int sync_file(const struct atomic_file *atomic, int error)
{
    if (error == 0 && fflush(atomic->out) != 0)
        error = -errno;
    /* A write that failed earlier leaves nothing for fflush to report. */
    if (error == 0 && ferror(atomic->out))
        error = -EIO;
    /* Pipes and devices cannot be synced. */
    if (error == 0 && atomic->part != NULL && fsync(fileno(atomic->out)) != 0)
        error = -errno;
    return error;
}

/* Closes the file, which also releases its lock. */
static int close_and_free(struct atomic_file *atomic, int error)
{
    if (fclose(atomic->out) != 0 && error == 0)
        error = -errno;
    free_paths(atomic);
    return error;
}

int atomic_file_close(struct atomic_file *atomic, int error)
{
    error = sync_file(atomic, error);
    if (error == 0 && atomic->part != NULL && rename(atomic->part, atomic->file) != 0)
        error = -errno;
    if (error != 0 && atomic->part != NULL)
        unlink(atomic->part);
    return close_and_free(atomic, error);
}

int atomic_file_keep_partial(struct atomic_file *atomic)
{
    return close_and_free(atomic, sync_file(atomic, 0));
}

static int write_file(const char *file, const void *bytes, size_t len, bool for_job)
{
    struct atomic_file atomic;
    int rc = open_file(&atomic, file, for_job);
    if (rc != 0)
        return rc;
    return atomic_file_close(&atomic, fwrite(bytes, 1, len, atomic.out) == len ? 0 : -errno);
}

int atomic_file_write(const char *file, const void *bytes, size_t len)
{
    return write_file(file, bytes, len, false);
}

int atomic_file_write_for_job(const char *file, const void *bytes, size_t len)
{
    return write_file(file, bytes, len, true);
}
