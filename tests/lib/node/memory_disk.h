/* memory_disk.h: executes a store's file operations at once on the disk model, for unit tests.
 * Tests inject failures by operation kind and count, and damage files directly. */
#ifndef KHO_TESTS_LIB_NODE_MEMORY_DISK_H
#define KHO_TESTS_LIB_NODE_MEMORY_DISK_H

#include "tests/lib/disk/medium.h"

enum { MEMORY_FILES = 64 }; /* Enough for a listing in any test. */

struct memory_disk {
    struct medium medium;
    uint64_t free_bytes;  /* Free space, as seen by OP_SPACE and OP_ALLOCATE. */
    uint64_t total_bytes; /* The size that OP_SPACE reports. */
    uint64_t executed;    /* Number of operations executed so far. */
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
/* Tears a write before a crash: sector i of `op` becomes durable if bit i % 64 of `mask` is set. */
void memory_disk_tear(struct memory_disk *disk, const struct op *op, uint64_t mask);
size_t memory_disk_list(const struct memory_disk *disk, struct file_found *ret, size_t max);
/* Returns true if a file whose id is at least `from_id` holds the bytes, now or after a crash. */
bool memory_disk_contains(const struct memory_disk *disk, uint64_t from_id, const void *bytes,
                          size_t len);
/* Returns the mapped file with this kind and id, or NULL. It is valid while it has a name. To
 * simulate corruption, modify both `data` and `stable`, as the next two functions do. */
struct inode *memory_disk_file(struct memory_disk *disk, enum file_kind kind, uint64_t id);
void memory_disk_flip(struct inode *file, uint64_t offset, uint8_t mask);
void memory_disk_fill(struct inode *file, uint64_t offset, uint64_t length, uint8_t byte);
/* These change the directory durably. A copy has the size of its source, but only its first `len`
 * bytes. */
struct inode *memory_disk_copy_segment(struct memory_disk *disk, uint64_t from, uint64_t to,
                                       size_t len);
void memory_disk_rename(struct memory_disk *disk, struct inode *file, struct file_name name);
void memory_disk_remove(struct memory_disk *disk, const struct inode *file);

#endif
