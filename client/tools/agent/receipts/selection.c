/* selection.c: see selection.h. It lists the directory once, and keeps only the selected names. */
#include "client/tools/agent/receipts/selection.h"

#include <dirent.h>
#include <errno.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <sys/stat.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>

#include "client/tools/ops/base/memory.h"

/* Returns UINT64_MAX if the time is unknown, so that the file is read and its error is reported. */
static uint64_t changed_ns(DIR *dir, const char *name)
{
    struct stat info;
    if (fstatat(dirfd(dir), name, &info, 0) != 0)
        return UINT64_MAX;
    return (uint64_t)info.st_ctim.tv_sec * 1000000000 + (uint64_t)info.st_ctim.tv_nsec;
}

/* Keeps the `quota` units that follow the cursor most closely, in that order. The units wrap
 * around. */
static void old_add(struct selection *old, const struct rotation *rotation, uint64_t quota,
                    const char *name, uint64_t unit)
{
    uint64_t distance = unit - rotation->cursor;
    KHO_ASSERT(quota > 0);
    if (old->count == quota) {
        if (distance >= old->files[quota - 1].unit - rotation->cursor)
            return;
        free(old->files[--old->count].path);
    }

    struct selected *at = ARRAY_PUSH(old->files, old->count);
    for (; at > old->files && at[-1].unit - rotation->cursor > distance; at--)
        *at = at[-1];
    *at = (struct selected){ops_format("%s/%s", rotation->dir, name), unit};
}

static int directory_select(struct selection *selection, const struct rotation *rotation,
                            uint64_t quota, DIR *dir)
{
    struct selection old = {0};
    const struct dirent *entry;

    /* The new mark is read before the listing, so that a file that changes meanwhile is new in the
     * next round. */
    selection->mark = changed_ns(dir, ".");
    /* If the clock has been set back, any file may have changed. */
    uint64_t mark = rotation->mark <= selection->mark ? rotation->mark : 0;

    for (errno = 0; (entry = readdir(dir)) != NULL; errno = 0) {
        const char *name = entry->d_name;
        if (fnmatch("?*.receipt", name, 0) != 0)
            continue;

        /* The rotation identifies a file by the hash of its name, which it calls a unit. */
        uint64_t unit = XXH3_64bits(name, strlen(name));
        selection->total++;
        if (rotation_is_pending(rotation, unit) || changed_ns(dir, name) >= mark)
            *ARRAY_PUSH(selection->files, selection->count) =
                (struct selected){ops_format("%s/%s", rotation->dir, name), unit};
        else
            old_add(&old, rotation, quota, name, unit);
    }
    int status = -errno;

    /* The next round's share of the old receipts begins after the last of these. */
    for (size_t i = 0; i < old.count; i++) {
        *ARRAY_PUSH(selection->files, selection->count) = old.files[i];
        selection->cursor = old.files[i].unit + 1;
    }
    free(old.files);
    return status;
}

static int by_path(const void *left, const void *right)
{
    const struct selected *a = left, *b = right;
    return strcmp(a->path, b->path);
}

int selection_init(struct selection *selection, const struct rotation *rotation, uint64_t quota,
                   struct ops_error *error)
{
    *selection = (struct selection){.cursor = rotation->cursor};
    DIR *dir = opendir(rotation->dir);
    int status = dir != NULL ? directory_select(selection, rotation, quota, dir) : -errno;
    if (dir != NULL)
        closedir(dir);

    if (status == -ENOTDIR)
        ARRAY_PUSH(selection->files, selection->count)->path = abort_if_null(strdup(rotation->dir));
    else if (status != 0)
        return ops_fail(error, status, "cannot read the receipts in %s: %s", rotation->dir,
                        strerror(-status));

    if (selection->count > 0)
        qsort(selection->files, selection->count, sizeof *selection->files, by_path);
    return 0;
}

void selection_fini(struct selection *selection)
{
    for (size_t i = 0; i < selection->count; i++)
        free(selection->files[i].path);
    free(selection->files);
}
