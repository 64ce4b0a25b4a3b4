/* disk_internal.h: the state of a simulated disk, shared by the files that implement it. */
#ifndef KHO_TESTS_SIM_DISK_DISK_INTERNAL_H
#define KHO_TESTS_SIM_DISK_DISK_INTERNAL_H

#include "tests/sim/disk/disk.h"
#include "tests/sim/disk/medium.h"

struct handle {
    struct inode *inode; /* NULL if closed */
    bool direct;
    uint32_t in_flight;
    struct op *close; /* a close that waits for the operations in flight */
};

struct io {
    struct io *next;
    uint64_t id;
    struct op *op;
    struct op copy;     /* the operation as it was submitted */
    uint8_t *bytes;     /* copy of the data of a write */
    uint64_t submitted; /* value of the disk's `clock` at submission */
    uint32_t part;      /* bytes transferred by a short result; the driver continues from there */
    uint64_t noise;     /* the pattern in the buffer of a read in flight */
};

struct vdisk {
    struct sim *sim;
    char name[16];
    uint32_t alignment;
    vdisk_done done;
    void *owner;
    /* `timing_rng` chooses latencies, and `crash_rng` chooses what survives a crash. */
    struct kho_random timing_rng, crash_rng;
    struct kho_random rng[SIM_FAULT_COUNT]; /* per fault, so that disabling one affects no other */
    struct vdisk_faults faults;
    bool ever_damaged, recently_damaged;
    struct inode *inodes;
    struct dir seen, stable;
    struct change *changes;
    size_t change_count, change_capacity;
    struct handle *handles;
    size_t handle_count;
    struct io *ios;
    struct ledger ledger;
    uint64_t ids, clock;
};

/* --- disk.c ----------------------------------------------------------------------------------- */

struct handle *vdisk_handle(struct vdisk *disk, const struct op *op);
void vdisk_change(struct vdisk *disk, struct change change);
void vdisk_io_free(struct vdisk *disk, struct io *io);
int32_t vdisk_run_open(struct vdisk *disk, const struct op *op);
int32_t vdisk_run_rename(struct vdisk *disk, const struct op *op);
int32_t vdisk_run_allocate(struct vdisk *disk, const struct op *op);

/* --- disk_fault.c ----------------------------------------------------------------------------- */

/* These perform a write or a read, subject to the enabled faults, and return its result. */
int32_t vdisk_write(struct vdisk *disk, const struct io *io, struct inode *inode);
int32_t vdisk_read(struct vdisk *disk, struct io *io, struct inode *inode);
/* May perform only the first part of a read or write. Returns true if so; the driver must then
 * continue with the remainder. */
bool vdisk_part(struct vdisk *disk, struct io *io, struct inode *inode);

#endif
