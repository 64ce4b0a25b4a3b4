/* check_mark.c: see check_mark.h.
 *
 * Failure: a mark that is lost only causes an early check. */
#include "client/tools/agent/backup/check_mark.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>

#include <internal/base/clock.h>
#include <kho/error.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/health/job_record.h"

#define MARK_FILE "checked"

int check_mark_read(const char *dir, uint64_t *ret_age_ms, struct ops_error *error)
{
    char *path = ops_format("%s/" MARK_FILE, dir);
    struct stat status;
    const bool exists = lstat(path, &status) == 0;
    int rc = exists || errno == ENOENT ? 0 : -errno;
    if (rc != 0)
        ops_fail(error, rc, "cannot read %s: %s", path, kho_strerror(rc));
    free(path);

    /* A mark with a text belongs to a check whose result has not been reported. */
    *ret_age_ms = exists && status.st_size == 0
                      ? job_age_s((uint64_t)status.st_mtime * 1000, wall_clock_ms()) * 1000
                      : UINT64_MAX;
    return rc;
}

int check_mark_write(const char *dir, struct ops_error *error)
{
    const struct timespec now = {.tv_sec = (time_t)(wall_clock_ms() / 1000)};
    char *path = ops_format("%s/" MARK_FILE, dir);
    int rc = atomic_file_write_for_job(path, "", 0);

    /* A file server's clock may differ from this machine's. Some servers refuse to set the time,
     * and their own is then the best that is available. */
    if (rc == 0)
        (void)utimensat(AT_FDCWD, path, (const struct timespec[]){now, now}, AT_SYMLINK_NOFOLLOW);
    else
        ops_fail(error, rc, "cannot write %s: %s", path, kho_strerror(rc));

    free(path);
    return rc;
}
