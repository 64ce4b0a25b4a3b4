/* memory_disk.h: an in-memory directory that executes a store's file operations in unit tests.
 *
 * A write is volatile unless it has the durable flag or the file is synced afterwards. A file name
 * is volatile until the directory is synced. memory_disk_crash() discards everything volatile.
 * Tests inject failures by operation kind and count. */
#ifndef KHO_TESTS_LIB_NODE_MEMORY_DISK_H
#define KHO_TESTS_LIB_NODE_MEMORY_DISK_H

#include "node/base/op.h"

enum { MEMORY_FILES = 64, MEMORY_HANDLES = 256 };

struct memory_file {
    bool named, stable_named; /* Whether the file exists now, and after a crash. */
    struct file_name name, stable_name;
    uint8_t *data, *stable; /* The contents now, and after a crash. */
    uint64_t size, used, stable_used, capacity;
};

struct memory_disk {
    struct memory_file files[MEMORY_FILES];
    int handles[MEMORY_HANDLES]; /* Index into `files` plus 1, or 0 if closed. */
    uint64_t free_bytes;         /* Free space, as seen by OP_SPACE and OP_ALLOCATE. */
    uint64_t executed;           /* Number of operations executed so far. */
    /* Number of segments that were unlinked before the manifest's name was durable. */
    uint32_t unlinked_early;
    /* After `fail_after` more operations of kind `fail_kind`, the next `fail_count` of them fail
     * with `fail_error`. If `fail_error` is 0, they write half of their bytes and report a short
     * write. */
    uint8_t fail_kind;
    uint32_t fail_after, fail_count;
    int fail_error;
    int manifest_error; /* If not 0, creating a manifest fails with this error. */
    /* Reads that overlap this byte range of this segment fail with -EIO. */
    uint64_t bad_segment, bad_from, bad_to;
};

void memory_disk_init(struct memory_disk *disk);
void memory_disk_fini(struct memory_disk *disk);
/* Replaces the manifest with a durable blank one, as `kho-node init` writes it. */
void memory_disk_format(struct memory_disk *disk, const struct kho_id *incarnation, uint32_t shard);
/* Executes an operation and sets its result. */
void memory_disk_execute(struct memory_disk *disk, struct op *op);
/* Simulates a power failure: discards all volatile state and closes all handles. */
void memory_disk_crash(struct memory_disk *disk);
/* Simulates a torn write: sector i of `op` becomes durable if bit i % 64 of `mask` is set. */
void memory_disk_tear(struct memory_disk *disk, const struct op *op, uint64_t mask);
size_t memory_disk_list(const struct memory_disk *disk, struct file_found *ret, size_t max);
/* Returns the index in `files` of the first file with this name, or -1. */
int memory_disk_find(const struct memory_disk *disk, const struct file_name *name);
/* Returns the file with this kind and id, or NULL. To simulate corruption, modify both `data` and
 * `stable`, as the next two functions do. */
struct memory_file *memory_disk_file(struct memory_disk *disk, enum file_kind kind, uint64_t id);
void memory_disk_flip(struct memory_file *file, uint64_t offset, uint8_t mask);
void memory_disk_fill(struct memory_file *file, uint64_t offset, uint64_t length, uint8_t byte);
void memory_disk_remove(struct memory_file *file);

#endif
