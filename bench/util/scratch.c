/* scratch.c: creates and removes temporary directories. */
#include "bench/util/scratch.h"

#include <errno.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

#include <internal/program/args.h>

#include "bench/util/message.h"

/* The default is /var/tmp because /tmp may be in memory, where direct I/O does not work. */
const char *scratch_parent(const char *parent)
{
    if (parent == NULL)
        parent = args_environment("TMPDIR");
    return parent != NULL ? parent : "/var/tmp";
}

int scratch_create(const char *parent, char ret_path[SCRATCH_PATH_MAX])
{
    parent = scratch_parent(parent);
    if (snprintf(ret_path, SCRATCH_PATH_MAX, "%s/kho-bench-XXXXXX", parent) >= SCRATCH_PATH_MAX)
        errno = ENAMETOOLONG;
    else if (mkdtemp(ret_path) != NULL)
        return 0;
    return fail("cannot create a directory in %s: %s; choose another location with --dir", parent,
                strerror(errno));
}

int64_t scratch_free_bytes(const char *path)
{
    struct statvfs fs;
    if (statvfs(path, &fs) != 0)
        return fail("cannot read the free disk space of %s: %s; choose another location with --dir",
                    path, strerror(errno));
    return (int64_t)(fs.f_bavail * fs.f_frsize);
}

static int remove_one(const char *path, const struct stat *st, int kind, struct FTW *position)
{
    (void)st;
    (void)kind;
    (void)position;
    return remove(path);
}

void scratch_remove(const char *path)
{
    enum { OPEN_DIRS = 8 };
    if (nftw(path, remove_one, OPEN_DIRS, FTW_DEPTH | FTW_PHYS) != 0 && errno != ENOENT)
        warnx("cannot remove %s: %s", path, strerror(errno));
}
