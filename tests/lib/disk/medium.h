/* medium.h: the model of a shard's directory on which all fake disks execute file operations.
 *
 * The files (inode.h) and the directory have a visible state, which operations see, and a stable
 * state, which survives a power cut. A write is stable once it has completed with RWF_DSYNC, or
 * once an OP_SYNC that was submitted after its completion has completed. Creations, renames and
 * unlinks become stable through OP_SYNC_DIR in the same way.
 *
 * The model has no faults and no limit on space. Three layers decide when an operation completes,
 * whether it fails, and what survives a crash:
 *
 * - tests/lib/node/memory_disk.h follows a test's script.
 * - tests/crash/disk.h lists all that may survive, so that the states can be enumerated.
 * - tests/sim/disk/disk.h draws latencies and faults from the simulator's seed. */
#ifndef KHO_TESTS_LIB_DISK_MEDIUM_H
#define KHO_TESTS_LIB_DISK_MEDIUM_H

#include "node/base/op.h"
#include "tests/lib/disk/inode.h"

struct dir_entry {
    struct file_name name;
    struct inode *inode;
};

struct dir {
    struct dir_entry *entries;
    size_t count, capacity;
};

/* A change of the directory. `to` is the new name in a rename. An unlink has no `inode`. */
enum dir_change_kind { DIR_CREATE = 1, DIR_RENAME, DIR_UNLINK };
struct dir_change {
    enum dir_change_kind kind;
    struct file_name name, to;
    struct inode *inode;
    uint64_t when;
};

struct medium_handle {
    struct inode *inode; /* NULL if closed */
    bool direct;
    /* A layer may count the operations in flight here, and keep a close that waits for them. */
    uint32_t in_flight;
    struct op *close;
};

/* A zeroed medium is empty. */
struct medium {
    uint64_t clock;          /* the layer increments it before it completes an operation */
    struct inode *inodes;    /* all files, the newest first */
    struct inode **numbered; /* the same files by number; NULL for a free number */
    size_t numbered_count;
    struct dir visible, stable;
    struct dir_change *changes; /* those that are not stable yet, in order */
    size_t change_count, change_capacity;
    struct medium_handle *handles;
    size_t handle_count;
};

/* Returns the file with this name, or NULL. */
struct inode *dir_find(const struct dir *dir, struct file_name name);
/* Returns the name of a file, or NULL if it has none. */
const struct file_name *dir_name_of(const struct dir *dir, const struct inode *inode);
void dir_apply(struct dir *dir, struct dir_change change);

/* Frees the medium's memory and leaves it empty. */
void medium_clear(struct medium *medium);
/* Initialises `to` as a copy-on-write copy of `from`, with no open handle. */
void medium_copy(struct medium *to, const struct medium *from);
/* Adds a file without a name: a copy of `original`, or an empty one if that is NULL. */
struct inode *medium_add(struct medium *medium, const struct inode *original);
/* Returns the file with this number, or NULL. */
struct inode *medium_inode(const struct medium *medium, uint32_t number);
/* Frees the closed files that have no name, and cannot get one back through a power cut. */
void medium_collect(struct medium *medium);
/* Lists the directory. Stores at most `max` entries, and returns the total number of files. */
size_t medium_list(const struct medium *medium, struct file_found *ret_files, size_t max);

/* Changes the visible directory. If `stable` is set, it then syncs the directory. */
void medium_change(struct medium *medium, struct dir_change change, bool stable);
/* Creates or replaces a file durably, as an admin would, and returns it. */
struct inode *medium_put(struct medium *medium, struct file_name name, const uint8_t *bytes,
                         size_t len);

struct medium_handle *medium_handle(struct medium *medium, int32_t file);
/* Returns the number of bytes by which an operation would extend its file. */
uint64_t medium_growth(struct medium *medium, const struct op *op);
/* Completes a file operation other than OP_SPACE, and returns its result. `submitted_at` is the
 * value that the clock had when the operation was submitted. */
int32_t medium_execute(struct medium *medium, const struct op *op, uint64_t submitted_at);
/* Closes all handles, as the end of a process does. */
void medium_close_all(struct medium *medium);
/* Closes all handles, and discards everything that is not stable. */
void medium_power_cut(struct medium *medium);

#endif
