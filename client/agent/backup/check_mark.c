/* check_mark.c: see check_mark.h.
 *
 * Failure: a mark that is lost only causes an early check. */
#include "client/agent/backup/check_mark.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>

#include <internal/base/clock.h>
#include <kho/error.h>

#include "client/ops/base/atomic_file.h"
#include "client/ops/base/memory.h"
#include "client/ops/health/job_record.h"

#define MARK_FILE         "checked"
#define CONFIRMATION_FILE "findings-checked"

/* Reads the time of an empty file, or 0 if it is missing. A file with a text counts as missing,
 * because 0.2.0 leaves one until it has reported its check. */
static int read_time(const char *dir, const char *name, uint64_t *ret_ms, struct ops_error *error)
{
    char *path = ops_format("%s/%s", dir, name);
    struct stat status;
    const bool exists = lstat(path, &status) == 0;
    int rc = exists || errno == ENOENT ? 0 : -errno;

    *ret_ms = exists && status.st_size == 0 ? (uint64_t)status.st_mtime * 1000 : 0;
    if (rc != 0)
        ops_fail(error, rc, "cannot read %s: %s", path, kho_strerror(rc));

    free(path);
    return rc;
}

int check_mark_read(const char *dir, uint64_t *ret_age_ms, struct ops_error *error)
{
    uint64_t checked_ms, confirmed_ms;
    int rc = read_time(dir, MARK_FILE, &checked_ms, error);
    if (rc == 0)
        rc = read_time(dir, CONFIRMATION_FILE, &confirmed_ms, error);
    if (rc != 0)
        return rc;

    const bool counts = checked_ms != 0 && confirmed_ms >= checked_ms;
    *ret_age_ms = counts ? job_age_s(checked_ms, wall_clock_ms()) * 1000 : UINT64_MAX;
    return 0;
}

static int write_time(const char *dir, const char *name, struct timespec time,
                      struct ops_error *error)
{
    char *path = ops_format("%s/%s", dir, name);
    int rc = atomic_file_write_for_job(path, "", 0);

    /* A file server's clock may differ from this machine's. Some servers refuse to set the time,
     * and their own is then the best that is available. */
    if (rc == 0)
        (void)utimensat(AT_FDCWD, path, (const struct timespec[]){time, time}, AT_SYMLINK_NOFOLLOW);
    else
        ops_fail(error, rc, "cannot write %s: %s", path, kho_strerror(rc));

    free(path);
    return rc;
}

int check_mark_write(const char *dir, struct ops_error *error)
{
    const struct timespec now = {.tv_sec = (time_t)(wall_clock_ms() / 1000)};

    /* In this order, the confirmation is not the older file by the server's clock either. */
    int rc = write_time(dir, MARK_FILE, now, error);
    return rc != 0 ? rc : write_time(dir, CONFIRMATION_FILE, now, error);
}
