/* atomic_file.c: see atomic_file.h. */
#include "client/tools/ops/base/atomic_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"

static void free_paths(struct atomic_file *atomic)
{
    free(atomic->file);
    free(atomic->part);
}

/* Locks and empties the temporary file. Returns 0, -EBUSY if another process is writing it, or
 * another -errno. On a file system without locks, another writer goes undetected. */
static int lock_and_truncate_part(int fd, const char *part)
{
    if (flock(fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
        return -EBUSY;

    /* The previous holder of the lock may have renamed the file since it was opened here. */
    struct stat own, named;
    if (fstat(fd, &own) != 0 || stat(part, &named) != 0)
        return errno == ENOENT ? -EBUSY : -errno;
    if (own.st_ino != named.st_ino)
        return -EBUSY;

    return ftruncate(fd, 0) == 0 ? 0 : -errno;
}

/* Opens the temporary file, and copies the owner, group and permissions of the existing target as
 * far as that is allowed. A new file may hold records or other secrets, so only its owner may read
 * it. */
static FILE *open_part(const char *part, const struct stat *existing, bool for_job)
{
    /* O_TRUNC would destroy the work of another writer, so the file is truncated only under the
     * lock. */
    int fd = for_job ? directory_open_file(part, O_WRONLY | O_CREAT)
                     : open(part, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    int error = fd >= 0 ? lock_and_truncate_part(fd, part) : 0;
    if (error != 0) {
        close(fd);
        errno = -error;
        return NULL;
    }

    mode_t mode = existing != NULL ? existing->st_mode & 0777 : 0600;

    /* Only root may give a file away, so a second attempt preserves just the group. */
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

/* Opens a pipe, a device or a dangling link. A file that this creates is private to its owner. */
static FILE *open_in_place(const char *file)
{
    int fd = open(file, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    FILE *out = fd >= 0 ? fdopen(fd, "w") : NULL;
    if (out == NULL && fd >= 0)
        close(fd);
    return out;
}

static int open_file(struct atomic_file *atomic, const char *file, bool for_job)
{
    /* For a job, a link or a special file counts as absent. It is then replaced, and never
     * followed. */
    struct stat existing, link;
    bool found = (for_job ? lstat(file, &existing) : stat(file, &existing)) == 0;
    if (!found && errno != ENOENT)
        return -errno;
    bool exists = found && (!for_job || S_ISREG(existing.st_mode));

    /* Write directly, without a temporary file, to a pipe, a device or a dangling symbolic link. */
    bool in_place = exists ? !S_ISREG(existing.st_mode) : !for_job && lstat(file, &link) == 0;

    /* Symbolic links are resolved, so that the rename replaces their target and not the link. */
    *atomic = (struct atomic_file){.file = exists && !in_place && !for_job ? realpath(file, NULL)
                                                                           : strdup(file)};
    if (atomic->file == NULL)
        return -errno;

    if (!in_place)
        atomic->part = ops_format("%s.part", atomic->file);
    atomic->out = in_place ? open_in_place(file)
                           : open_part(atomic->part, exists ? &existing : NULL, for_job);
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

/* Passes the buffered data to the kernel. */
static int flush(FILE *out)
{
    if (fflush(out) != 0)
        return -errno;

    /* A write that failed earlier leaves nothing for fflush to report. */
    return ferror(out) ? -EIO : 0;
}

/* Closes the file, which also releases its lock. */
static int close_and_free(struct atomic_file *atomic, int error)
{
    if (fclose(atomic->out) != 0 && error == 0)
        error = -errno;
    free_paths(atomic);
    return error;
}

/* Closes a file that keeps the name `path`, and makes it durable unless `error` is set. */
static int close_in_place(struct atomic_file *atomic, const char *path, int error)
{
    if (error == 0)
        error = flush(atomic->out);
    if (error == 0)
        error = file_sync_with_name(fileno(atomic->out), path);
    return close_and_free(atomic, error);
}

int atomic_file_close(struct atomic_file *atomic, int error)
{
    if (atomic->part == NULL)
        return close_in_place(atomic, atomic->file, error);

    /* The contents come first, or a power cut could replace the old file with an empty one. */
    int fd = fileno(atomic->out);
    if (error == 0)
        error = flush(atomic->out);
    if (error == 0 && (fsync(fd) != 0 || rename(atomic->part, atomic->file) != 0))
        error = -errno;

    if (error == 0)
        error = directory_sync_name(fd, atomic->file);
    else
        (void)unlink(atomic->part); /* If it stays, the next writer reuses it. */
    return close_and_free(atomic, error);
}

int atomic_file_keep_partial(struct atomic_file *atomic)
{
    return close_in_place(atomic, atomic->part, 0);
}

static int write_file(const char *file, const void *bytes, size_t len, bool for_job)
{
    struct atomic_file atomic = {0};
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
