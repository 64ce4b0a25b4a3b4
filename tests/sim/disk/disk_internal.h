/* disk_internal.h: the state of a simulated disk, shared by the files that implement it. */
#ifndef KHO_TESTS_SIM_DISK_DISK_INTERNAL_H
#define KHO_TESTS_SIM_DISK_DISK_INTERNAL_H

#include "tests/lib/disk/medium.h"
#include "tests/sim/disk/disk.h"

struct io {
    struct io *next;
    uint64_t id;
    struct op *op;
    struct op submitted_op; /* the operation as it was submitted */
    uint8_t *bytes;         /* copy of the data of a write */
    uint64_t submitted_at;  /* value of the medium's clock at submission */
    uint32_t bytes_done; /* bytes transferred by a short result; the driver continues from there */
    uint64_t guard_pattern; /* the pattern in the buffer of a read in flight */
};

struct misdirected_write {
    struct misdirected_write *next;
    uint64_t meant_for, written_to; /* segment ids */
    size_t len;
    uint8_t bytes[];
};

struct vdisk {
    struct sim *sim;
    char name[16];
    uint32_t alignment;
    vdisk_done done;
    void *owner;
    /* `timing_rng` chooses latencies, and `crash_rng` chooses what survives a crash. */
    struct kho_random timing_rng, crash_rng;
    struct kho_random late_rng;             /* chooses the late writes */
    struct kho_random rng[SIM_FAULT_COUNT]; /* per fault, so that disabling one affects no other */
    struct vdisk_faults faults;
    bool ever_damaged, recently_damaged;
    struct medium medium;
    struct io *ios;
    struct misdirected_write *misdirected_writes;
    struct late_write *late_writes;
    struct ledger ledger;
    uint64_t last_io_id;
    uint64_t busy_until_ns; /* when a disk with a finite rate has served its queue */
};

/* --- disk.c ----------------------------------------------------------------------------------- */

void vdisk_io_free(struct vdisk *disk, struct io *io);
/* Performs an operation, subject to the free space and the faults, and returns its result. */
int32_t vdisk_perform(struct vdisk *disk, struct io *io);

/* --- disk_fault.c ----------------------------------------------------------------------------- */

/* These perform a write or a read, subject to the enabled faults, and return its result. */
int32_t vdisk_write(struct vdisk *disk, const struct io *io, struct inode *inode);
int32_t vdisk_read(struct vdisk *disk, struct io *io, struct inode *inode);
/* Injects a short read or write, if that fault fires: it transfers only the first part of the data
 * and returns true. The caller must then continue with the remainder. */
bool vdisk_try_short_io(struct vdisk *disk, struct io *io, struct inode *inode);

/* --- disk_late.c ------------------------------------------------------------------------------ */

/* Decides whether a write of a killed process is late. If so, it applies the write at a later time,
 * and returns true. */
bool vdisk_delay_write(struct vdisk *disk, const struct io *io);
void vdisk_drop_late_writes(struct vdisk *disk);

#endif
