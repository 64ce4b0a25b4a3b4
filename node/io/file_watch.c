/* file_watch.c: see file_watch.h. It calls stat() in the shard's thread. That does not wait for the
 * disk, because the kernel caches the entries of files that are open or are checked all the time.
 *
 * Failure: a file is not watched if there is no memory for its entry. An error of stat() other than
 * a missing file proves nothing, and is ignored. */
#include "node/io/file_watch.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sys/stat.h>

#include "node/io/warnings.h"

/* The interval is below the second after which an idle shard wakes up. */
enum { CHECK_INTERVAL_NS = 900000000, FILES_PER_CHECK = 128 };

struct watched_file {
    struct file_name name;
    const char
        *in_parent; /* instead of `name`: an entry of the data directory, found by its path */
    struct stat expected;
    bool lost, logged;
};

static int file_stat(const struct shard_dir *dir, const struct watched_file *file, struct stat *ret)
{
    char path[PATH_MAX];
    if (file->in_parent != NULL)
        snprintf(path, sizeof path, "%s/%s", dir->parent_path, file->in_parent);
    else
        datadir_file_name(&file->name, path);
    int from = file->in_parent != NULL ? AT_FDCWD : dir->fd;
    return fstatat(from, path, ret, AT_SYMLINK_NOFOLLOW) == 0 ? 0 : -errno;
}

/* --- The expected files ----------------------------------------------------------------------- */

/* Expects the file to stay as it is. A missing file is watched only if it is `required`. */
static void remember(struct file_watch *watch, struct watched_file file, bool required)
{
    if (file.name.temporary || (file_stat(watch->dir, &file, &file.expected) != 0 && !required))
        return;
    struct watched_file *files = realloc(watch->files, (watch->count + 1) * sizeof *files);
    if (files == NULL)
        return;
    files[watch->count++] = file;
    watch->files = files;
}

static void forget(struct file_watch *watch, struct file_name name)
{
    for (size_t i = watch->count; !name.temporary && i-- > 0;) {
        if (watch->files[i].name.kind != name.kind || watch->files[i].name.id != name.id)
            continue;
        watch->lost -= watch->files[i].lost;
        watch->files[i] = watch->files[--watch->count];
        return;
    }
}

void file_watch_init(struct file_watch *watch, const struct shard_dir *dir, bool node_files)
{
    *watch = (struct file_watch){.dir = dir};
    remember(watch, (struct watched_file){.in_parent = dir->name}, true);
    if (node_files) {
        remember(watch, (struct watched_file){.in_parent = DATADIR_IDENTITY}, true);
        remember(watch, (struct watched_file){.in_parent = NODE_KEY_NAME}, false);
    }
    for (size_t i = 0; i < dir->file_count; i++)
        remember(watch, (struct watched_file){.name = dir->files[i].name}, true);
}

void file_watch_fini(struct file_watch *watch)
{
    free(watch->files);
}

static bool op_creates(const struct op *op)
{
    return op->kind == OP_OPEN && (op->flags & OP_OPEN_CREATE) != 0;
}

void file_watch_op_started(struct file_watch *watch, const struct op *op)
{
    if (op->kind == OP_RENAME || op->kind == OP_UNLINK || op_creates(op))
        forget(watch, op->name);
    if (op->kind == OP_RENAME)
        forget(watch, op->target);
}

void file_watch_op_completed(struct file_watch *watch, const struct op *op)
{
    if (op->kind == OP_RENAME || op_creates(op))
        remember(watch, (struct watched_file){.name = op_creates(op) ? op->name : op->target},
                 op->result == 0);
}

/* --- Checking --------------------------------------------------------------------------------- */

/* Returns what has happened to the file, or NULL. The node's own two files may be replaced, by a
 * rotation of the master key or with a copy. The map is never written in place, so its time counts.
 */
static const char *file_change(const struct shard_dir *dir, struct watched_file *file)
{
    const struct stat *expected = &file->expected;
    struct stat found;
    int error = file_stat(dir, file, &found);
    if (error != 0)
        return error == -ENOENT || error == -ENOTDIR ? "removed" : NULL;

    bool replaceable = file->in_parent != NULL && S_ISREG(expected->st_mode);
    if (!replaceable && (found.st_dev != expected->st_dev || found.st_ino != expected->st_ino))
        return "replaced";
    if (S_ISREG(found.st_mode) && found.st_size < expected->st_size)
        return "truncated";
    if (file->name.kind == FILE_MAP && found.st_mtime != expected->st_mtime)
        return "changed";

    file->expected.st_size = found.st_size; /* an audit file grows */
    return NULL;
}

static void file_check(struct file_watch *watch, struct watched_file *file, struct shard *shard)
{
    const struct shard_dir *dir = watch->dir;
    const char *change = file_change(dir, file);

    /* shard_file_lost() also makes the shard save what it still has of the file. It must be
     * repeated at every check, even once the loss has been logged. It returns false if the shard
     * does not need the file, or can save nothing of it. An entry of the data directory itself is
     * always needed. */
    bool lost = change != NULL && (file->in_parent != NULL || shard_file_lost(shard, file->name));

    /* An admin may delete a segment that is not needed, but never an audit file. */
    if (!file->logged && (lost || (change != NULL && file->name.kind == FILE_AUDIT))) {
        file->logged = true;
        char name[1 + DATADIR_NAME_MAX] = "";
        if (file->in_parent == NULL) {
            name[0] = '/';
            datadir_file_name(&file->name, name + 1);
        }
        warnings_log(
            WARNING_FILE_LOST,
            "another program has %s %s/%s%s; keep that program away from the data directory",
            change, dir->parent_path, file->in_parent != NULL ? file->in_parent : dir->name, name);
    }

    watch->lost = watch->lost - file->lost + lost;
    file->lost = lost;
}

void file_watch_tick(struct file_watch *watch, struct shard *shard, struct kho_now now)
{
    if (now.mono_ns < watch->due_ns || shard_phase(shard) != SHARD_SERVING)
        return;
    watch->due_ns = now.mono_ns + CHECK_INTERVAL_NS;
    for (size_t left = kho_min(watch->count, FILES_PER_CHECK); left > 0; left--) {
        watch->next %= watch->count;
        file_check(watch, &watch->files[watch->next++], shard);
    }
    shard_report_files_lost(shard, watch->lost);
}
