/* disk.h: a simulated disk, which outlives its node's process.
 *
 * It adds latencies and random faults to the disk model (tests/lib/disk/medium.h). At a power cut,
 * the seed decides which unstable sectors survive. A killed process loses no completed write, and
 * each write in flight is either applied or lost as a whole. A direct write may be *late*: it is
 * applied up to VDISK_LATE_MAX_NS after the kill. */
#ifndef KHO_TESTS_SIM_DISK_DISK_H
#define KHO_TESTS_SIM_DISK_DISK_H

#include "node/base/op.h"
#include "tests/sim/disk/ledger.h"
#include "tests/sim/sim.h"

struct vdisk;

#define VDISK_LATE_MAX_NS (3 * SIM_S)

enum vdisk_crash { VDISK_KILL = 1, VDISK_POWER };

/* Fault settings, which may change at any time. Rates are in parts per million. */
struct vdisk_faults {
    uint32_t read_error;
    uint32_t write_error; /* an unknown part of the data reaches the disk */
    uint32_t sync_error;
    uint32_t lost_write, misdirected_write; /* affect only commits of the log */
    uint32_t misdirected_read;              /* affects only segments */
    uint32_t short_io;                      /* the driver must continue with the remainder */
    uint32_t slow;                          /* an operation takes up to several seconds */
    /* If set, a power cut tears at most one write, and a prefix of that write survives. */
    bool prefix_only;
    /* Chance that a power cut leaves random bytes in some sectors of a write in flight. */
    uint32_t garbage;
    bool full;          /* a fault has lowered space_max */
    uint64_t space_max; /* size of the file system in bytes */
    /* Unless this is 0, the disk reports only this much free space, less what the shard could
     * reclaim, up to half of it. A disk that is `full` ignores it. */
    uint64_t tight_bytes;
    uint64_t write_ns, read_ns; /* typical latencies, which have a long tail */
    uint64_t read_delay_ns;     /* added to every read, without any variation */
    uint64_t write_delay_ns;    /* the same for every other operation */
    /* The disk's throughput, which reads and writes share. Beyond it, they queue in the order of
     * their submission. A rate of 0 is infinite. */
    uint64_t operations_per_s, bytes_per_s;
    /* The disk hangs until this time: operations that start earlier complete after it. */
    uint64_t hung_until_ns;
};

typedef void (*vdisk_done)(void *owner, struct op *op);

struct vdisk *vdisk_create(struct sim *sim, const char *name, uint32_t alignment, vdisk_done done,
                           void *owner);
void vdisk_destroy(struct vdisk *disk);
/* Removes all files. Operations in flight never complete. */
void vdisk_wipe(struct vdisk *disk);
struct vdisk_faults *vdisk_faults(struct vdisk *disk);
/* Returns the ledger of the commits on this disk. A wipe clears it; a clone starts with none. */
struct ledger *vdisk_ledger(struct vdisk *disk);
/* Starts an operation of the store. It completes through `done`, unless the node crashes first. */
void vdisk_submit(struct vdisk *disk, struct op *op);
/* Simulates a crash of the node. Operations in flight never complete, and all handles are
 * closed. */
void vdisk_crash(struct vdisk *disk, enum vdisk_crash crash_kind);
/* Returns true if a write of a killed process has yet to arrive. */
bool vdisk_has_late_write(const struct vdisk *disk);
/* Stands for the wait of a starting node (node/io/file_lock.h): the late writes arrive at once. */
void vdisk_await_late_writes(struct vdisk *disk);
/* Lists the directory. Stores at most `max` entries, and returns the total number of files. */
size_t vdisk_list(const struct vdisk *disk, struct file_found *ret_files, size_t max);
/* Returns true while an operation is in flight. */
bool vdisk_busy(const struct vdisk *disk);

/* These access a file directly, without an operation.
 *
 * - vdisk_peek() returns the number of bytes read, or -1 if the file does not exist.
 * - vdisk_poke() changes both the visible and the stable bytes, and marks the disk as damaged. It
 *   returns false if the range does not exist.
 * - vdisk_poke_unmarked() is like vdisk_poke(), for bytes that belong to no record. It does not
 * mark the disk as damaged, so the run still fails if the node reports damaged records. */
int64_t vdisk_peek(const struct vdisk *disk, struct file_name name, uint64_t offset, uint8_t *to,
                   size_t len);
bool vdisk_poke(struct vdisk *disk, struct file_name name, uint64_t offset, const uint8_t *bytes,
                size_t len);
bool vdisk_poke_unmarked(struct vdisk *disk, struct file_name name, uint64_t offset,
                         const uint8_t *bytes, size_t len);
/* Creates or replaces a file, as an admin would. The node must be down. */
void vdisk_put_file(struct vdisk *disk, struct file_name name, const uint8_t *bytes, size_t len);
/* These shorten or remove a file, and mark the disk as damaged. The node must be down. */
void vdisk_truncate(struct vdisk *disk, struct file_name name, uint64_t size);
void vdisk_unlink(struct vdisk *disk, struct file_name name);

/* Passes all that a thief could read to `visit`, in pieces that start at multiples of 4,096 in
 * their files. That includes the stable state of the files and of the directory, which a power cut
 * may bring back. Pieces that have only ever held zeros are left out. */
void vdisk_visit(const struct vdisk *disk,
                 void (*visit)(void *arg, struct file_name name, const uint8_t *bytes, size_t len),
                 void *arg);
/* Returns true if a misdirected write has put these bytes into the file, and no file remains of the
 * segment that the write was meant for. */
bool vdisk_holds_orphaned_write(const struct vdisk *disk, struct file_name name,
                                const uint8_t *bytes, size_t len);
uint64_t vdisk_space_used(const struct vdisk *disk);
/* Returns the offset just after the last non-zero byte of the file. */
uint64_t vdisk_used_length(const struct vdisk *disk, struct file_name name);
/* Makes the sectors of this range unreadable until they are overwritten. For a segment, this marks
 * the disk as damaged. */
bool vdisk_make_unreadable(struct vdisk *disk, struct file_name name, uint64_t offset, size_t len);
/* Returns true if any sector of the range is unreadable. */
bool vdisk_unreadable(const struct vdisk *disk, struct file_name name, uint64_t offset, size_t len);

/* Returns true if a fault has damaged the disk or returned wrong data since the last wipe. Only
 * then may the node find damage. */
bool vdisk_ever_damaged(const struct vdisk *disk);
/* Records that a fault has damaged the disk, for vdisk_ever_damaged() and vdisk_recently_damaged().
 * It changes no data. */
void vdisk_mark_damaged(struct vdisk *disk);
/* Returns true if the disk was damaged or wiped since the last vdisk_clear_recent_damage(). */
bool vdisk_recently_damaged(const struct vdisk *disk);
void vdisk_clear_recent_damage(struct vdisk *disk);
/* Sends future completions to another owner. */
void vdisk_set_owner(struct vdisk *disk, void *owner);
/* Returns a new disk with a copy of this disk's contents. */
struct vdisk *vdisk_clone(const struct vdisk *disk, const char *name);

#endif
