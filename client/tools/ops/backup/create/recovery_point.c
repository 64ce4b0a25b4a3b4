/* recovery_point.c: see recovery_point.h. */
#include "client/tools/ops/backup/create/recovery_point.h"

#include <errno.h>
#include <unistd.h>

static void point_done_cb(void *arg, const struct point *point)
{
    (void)arg;
    (void)point;
}

static void point_failed_cb(void *arg, const struct ops_error *failure)
{
    *(struct ops_error *)arg = *failure;
}

int backup_for_recovery(const struct target *target, const char *dir, const char *const *names,
                        const struct keyring *keyring, const struct ops_observer *observer,
                        struct ops_error *error)
{
    struct ops_error failure = {.status = 0};
    /* Without a key, the recovery could only read a chain that is not encrypted. */
    const struct backup_options options = {.dir = dir,
                                           .names = names,
                                           .keyring = *keyring,
                                           .unencrypted = true,
                                           .done = point_done_cb,
                                           .failed = point_failed_cb,
                                           .arg = &failure,
                                           .observer = observer};
    int rc = backup_run(target, &options, error);
    if (rc == 0 && (rc = failure.status) != 0)
        *error = failure;
    return rc;
}

int backup_plan_recovery(const char *dir, struct ops_error *error)
{
    if (access(dir, W_OK) == 0)
        return 0;
    return ops_fail(error, -errno,
                    "the command would first take a backup point, but cannot write to %s: %s", dir,
                    strerror(errno));
}
