/* disk.h: executes a store's I/O operations (ops) on the disk model in two phases, and tracks what
 * a power cut between any two phases could leave behind.
 *
 * disk_submit() starts an op. Each sector, file size and name that it changes becomes a pending
 * unit, which a power cut keeps or loses independently. A sector that is written twice has two
 * units, so either version may survive. An op that preallocates a file with zeros adds one unit per
 * sector that was not zero.
 *
 * disk_complete() executes the op on the medium, and drops the units that it has made stable.
 *
 * An image is a medium from which a process starts. The image after a power cut is the stable state
 * of the disk, plus any subset of the pending units. */
#ifndef KHO_TESTS_CRASH_DISK_H
#define KHO_TESTS_CRASH_DISK_H

#include "tests/lib/disk/medium.h"

enum unit_kind { UNIT_SECTOR = 1, UNIT_SIZE, UNIT_NAME };

struct unit {
    uint8_t kind;
    bool ended;      /* its op has completed */
    bool log;        /* a sector written to a segment that has its final name */
    bool first;      /* the first sector of its write */
    bool zero;       /* contains only zeros */
    uint32_t file;   /* the number of its file; a creation has one only once it has completed */
    uint32_t sector; /* for UNIT_SECTOR */
    uint64_t op;     /* the medium's clock when its op was submitted, which identifies the op */
    uint64_t when;   /* the medium's clock when its op completed */
    uint64_t size;   /* for UNIT_SIZE */
    struct dir_change change; /* for UNIT_NAME; `file` stands for its inode */
    uint8_t *bytes;           /* for UNIT_SECTOR: INODE_SECTOR bytes */
};

struct disk {
    struct medium medium;
    struct unit *pending; /* in the order of their ops */
    uint32_t count, capacity;
    bool plain; /* no units are tracked */
    bool lies;  /* every fourth completion fails to make its data stable */
    uint64_t completions;
};

void disk_init(struct disk *disk, const struct medium *image, bool plain);
void disk_fini(struct disk *disk);
/* Initialises `to` with what a killed process leaves: all completed ops, and a random subset of the
 * ops in flight, each of them whole. Nothing becomes stable that was not stable before. */
void disk_killed(struct disk *to, const struct disk *from, struct kho_random *rng);
/* Starts an op. Returns true if the op changes what a power cut may leave; the caller must then
 * call disk_complete(). Returns false if the op has already completed. */
bool disk_submit(struct disk *disk, struct op *op);
void disk_complete(struct disk *disk, struct op *op);

/* Initialises an image with the stable state of the disk. */
void disk_stable_image(const struct disk *disk, struct medium *ret_image);
/* Adds a pending unit to such an image. */
void disk_apply(const struct unit *unit, struct medium *image);
/* Returns a hash of the names and contents of all files that have a name. */
uint64_t disk_image_hash(const struct medium *image);

#endif
