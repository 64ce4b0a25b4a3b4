/* file_watch.h: notices if another program deletes, truncates or replaces a file of a running
 * shard.
 *
 * The shard keeps its segments open, so it could use a deleted one without any error, and would
 * lose its records only when it stops. The watch learns from the shard's ops which files must
 * exist, and compares some of them with the directory every second. It tells the shard of each lost
 * file, until the shard has replaced it or the file is back. Changed bytes within a segment are
 * left to the checksums. */
#ifndef KHO_NODE_IO_FILE_WATCH_H
#define KHO_NODE_IO_FILE_WATCH_H

#include "node/io/datadir.h"
#include "node/shard.h"

struct file_watch {
    const struct shard_dir *dir;
    struct watched_file *files;
    size_t count;
    size_t next;   /* the file to check next */
    uint32_t lost; /* the number of files that the shard needs, but that are lost */
    uint64_t due_ns;
};

/* Watches the shard's directory and its files. With `node_files`, it also watches the files that
 * belong to the whole node. `dir` is borrowed until file_watch_fini(). */
void file_watch_init(struct file_watch *watch, const struct shard_dir *dir, bool node_files);
void file_watch_fini(struct file_watch *watch);
/* The driver passes every op to these, before it starts the op and before it returns it. */
void file_watch_op_started(struct file_watch *watch, const struct op *op);
void file_watch_op_completed(struct file_watch *watch, const struct op *op);
/* Checks the next files if that is due. It needs no timer, because a shard that has a map wakes up
 * every second. */
void file_watch_tick(struct file_watch *watch, struct shard *shard, struct kho_now now);

#endif
