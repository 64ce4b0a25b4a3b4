/* disk.h: a simulated disk that executes a store's I/O operations (ops) in two phases, and tracks
 * what a power cut between any two phases could leave behind.
 *
 * disk_submit() starts an op. Its changes are visible at once, in the image `seen`, but they are
 * pending: each changed sector, file size and name is a unit that a power cut keeps or loses
 * independently. A unit becomes stable, which means that it survives every power cut, when it is
 * applied to the image `stable`.
 *
 * disk_complete() completes the op. A durable write then makes its own units stable. A sync makes
 * stable the units of its file that had completed before the sync started, and a directory sync
 * does the same for names. An op that preallocates a file with zeros adds one pending unit per
 * sector that was not zero. */
#ifndef KHO_TESTS_CRASH_DISK_H
#define KHO_TESTS_CRASH_DISK_H

#include "tests/crash/image.h"

enum { DISK_HANDLES = 64 };

enum unit_kind { UNIT_SECTOR = 1, UNIT_SIZE, UNIT_LINK, UNIT_RENAME, UNIT_UNLINK };

struct unit {
    uint8_t kind;
    bool ended;      /* its op has completed */
    bool log;        /* a sector written to a segment that has its final name */
    bool first;      /* the first sector of its write */
    bool zero;       /* contains only zeros */
    uint16_t file;   /* for UNIT_LINK, the file that gets the name */
    uint32_t sector; /* for UNIT_SECTOR */
    uint64_t op;     /* the number of its op */
    uint64_t when;   /* the disk's clock when the op completed */
    uint64_t size;   /* for UNIT_SIZE */
    struct file_name name, target;
    uint8_t *bytes; /* for UNIT_SECTOR: IMAGE_SECTOR bytes */
};

struct disk {
    struct image seen, stable;
    struct unit *pending; /* in the order of their ops */
    uint32_t count, capacity;
    bool plain; /* only `seen` is maintained, not `pending` or `stable` */
    bool lies;  /* every fourth completion fails to make its data stable */
    uint64_t clock, ops, completions;
    int handles[DISK_HANDLES]; /* file number + 1, or 0 if closed */
};

void disk_init(struct disk *disk, const struct image *image, bool plain);
void disk_fini(struct disk *disk);
/* Initialises `to` with what a killed process leaves: all completed ops, and a random subset of the
 * ops in flight, each of them whole. Nothing becomes stable that was not stable before. */
void disk_killed(struct disk *to, const struct disk *from, struct kho_random *rng);
size_t disk_list(const struct disk *disk, struct file_found *ret);
/* Starts an op. Returns true if the op changes what a power cut may leave; the caller must then
 * call disk_complete(). Returns false if the op has already completed. */
bool disk_submit(struct disk *disk, struct op *op);
/* Completes an op for which disk_submit() returned true and has set the result. */
void disk_complete(struct disk *disk, struct op *op);
/* Applies a pending unit to an image. */
void disk_apply(const struct unit *unit, struct image *image);

#endif
