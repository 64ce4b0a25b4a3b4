/* atomic_file.h: replaces a small file atomically: write FILE.new, sync, rename, and sync the
 * directory.
 *
 * It can also overwrite a part of the current file in place: open, write durably, close.
 *
 * Only one write per file can be in flight. The data is held in a buffer that belongs to the
 * struct. */
#ifndef KHO_NODE_BASE_ATOMIC_FILE_H
#define KHO_NODE_BASE_ATOMIC_FILE_H

#include "node/base/env.h"

struct atomic_file_owner {
    struct shard_env *env;
    uint32_t alignment;
    /* Queues an op, whose `context` is the struct atomic_file. When the op completes, the owner
     * must call atomic_file_completed(). */
    void (*submit)(void *argument, struct op *op);
    void *argument;
};

struct atomic_file {
    struct atomic_file_owner owner;
    struct file_name name; /* the temporary name, under which the new file is written */
    int32_t file;
    uint8_t step; /* 0 if idle */
    int error;
    bool open_error_logged; /* a failure to open the file was logged */
    bool in_place;          /* the last write was started by atomic_file_overwrite() */
    bool rename_started;    /* the last write started its rename, so the new file may be in place */
    uint64_t offset;
    uint8_t *buffer;
    size_t buffer_bytes, length;
    struct op op;
};

void atomic_file_init(struct atomic_file *writer, struct atomic_file_owner owner,
                      enum file_kind kind, int32_t file);
void atomic_file_fini(struct atomic_file *writer);
static inline bool atomic_file_busy(const struct atomic_file *writer)
{
    return writer->step != 0;
}
/* Returns a buffer for `length` bytes, zero-padded to the alignment, or NULL if there is no memory.
 * The caller fills it and calls atomic_file_start(). */
uint8_t *atomic_file_prepare(struct atomic_file *writer, size_t length);
void atomic_file_start(struct atomic_file *writer);
/* Writes the first `length` prepared bytes at `offset` of the current file. */
void atomic_file_overwrite(struct atomic_file *writer, uint64_t offset, size_t length);
/* Handles a completed op. Returns 1 if the write is still in flight, 0 if the new file is durable,
 * or a negative error. After an error, the old file may or may not have been replaced. Two errors
 * are transient: -ENOSPC (no disk space or quota) and -ENOMEM (no memory or file descriptor to open
 * the file). */
int atomic_file_completed(struct atomic_file *writer, struct op *op);

#endif
