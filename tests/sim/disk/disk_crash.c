/* disk_crash.c: decides what a kill or a power cut leaves of operations in flight and of unstable
 * data. */
#include "tests/sim/disk/disk_internal.h"

enum tear { TEAR_NOTHING, TEAR_ALL, TEAR_PREFIX, TEAR_RANDOM, TEAR_GARBAGE };

/* Updates the fault counters for a write that a power cut interrupted. `kept` and `lost` are the
 * numbers of its units, of `unit` bytes each, that survived and that were lost. The write counts as
 * torn only if both are above 0. */
static void count_interrupted_write(struct sim *sim, uint64_t kept, uint64_t lost, uint64_t unit)
{
    if (kept > 0 && lost > 0)
        sim_fault(sim, unit == INODE_SECTOR ? SIM_FAULT_torn_512 : SIM_FAULT_torn_4096);
    else
        sim_fault(sim, kept > 0 ? SIM_FAULT_unsynced_kept : SIM_FAULT_unsynced_lost);
}

/* Chooses which parts of a write in flight survive a power cut, in units of one or eight sectors.
 * The outcome is one of the values of enum tear up to `tear_max`, or TEAR_GARBAGE if that fault
 * fires. Returns the outcome. */
static enum tear interrupt_write(struct vdisk *disk, struct io *io, struct inode *inode,
                                 enum tear tear_max)
{
    struct sim *sim = disk->sim;
    struct kho_random rng, *garbage = &disk->rng[SIM_FAULT_garbage];
    /* Each write gets its own generator, so that the fault `garbage` does not shift the random
     * choices for other writes. */
    kho_random_init(&rng, kho_random_next(&disk->crash_rng));
    enum tear tear = (enum tear)rng_below(&rng, (uint64_t)tear_max + 1);
    /* Prefer torn writes to lost or complete ones, because they exercise recovery most. */
    bool large = io->submitted_op.len > 4096;
    if (tear_max >= TEAR_PREFIX && rng_below(&rng, large ? 8 : 4) > 0)
        tear = TEAR_PREFIX;
    /* A unit survives or is lost as a whole. A write of at most 4,096 bytes can therefore be torn
     * only if its unit is a sector. Larger writes are rarer, and mostly use units of 4,096
     * bytes. */
    uint64_t unit = !large || rng_below(&rng, 16) == 0 ? INODE_SECTOR : 4096;
    uint64_t units = io->submitted_op.len / unit;
    uint64_t prefix =
        unit * (units > 1 ? rng_between(&rng, 1, units - 1) : rng_below(&rng, units + 1));
    if (rng_chance(garbage, disk->faults.garbage)) {
        tear = TEAR_GARBAGE;
        vdisk_mark_damaged(disk);
        sim_fault(sim, SIM_FAULT_garbage);
    }
    sim_trace(sim, "%s: power cut during a write of %u bytes at %llu: outcome %d", disk->name,
              io->submitted_op.len, (unsigned long long)io->submitted_op.offset, (int)tear);
    uint64_t kept = 0, lost = 0;
    for (uint64_t at = 0; at < io->submitted_op.len; at += unit) {
        size_t len = (size_t)kho_min(unit, io->submitted_op.len - at);
        bool survives = tear == TEAR_ALL || (tear == TEAR_PREFIX && at < prefix) ||
                        (tear >= TEAR_RANDOM && rng_below(&rng, 2) == 0);
        if (tear == TEAR_GARBAGE && rng_below(garbage, 3) == 0) {
            for (size_t i = 0; i < len; i++)
                io->bytes[at + i] = (uint8_t)kho_random_next(garbage);
            survives = true;
        }
        if (survives)
            inode_write(inode, io->submitted_op.offset + at, io->bytes + at, len, true,
                        disk->medium.clock);
        kept += survives;
        lost += !survives;
    }
    if (tear != TEAR_GARBAGE)
        count_interrupted_write(sim, kept, lost, unit);
    return tear;
}

/* Returns the oldest operation in flight that is newer than `id`, or NULL. */
static struct io *io_next(const struct vdisk *disk, uint64_t id)
{
    struct io *next = NULL;
    for (struct io *io = disk->ios; io != NULL; io = io->next)
        if (io->id > id && (next == NULL || io->id < next->id))
            next = io;
    return next;
}

/* Applies the power cut to the writes in flight, oldest first. With the setting `prefix_only`,
 * everything after the first incomplete write is lost. */
static void interrupt_writes(struct vdisk *disk)
{
    bool prefix_only = disk->faults.prefix_only;
    enum tear tear_max = prefix_only ? TEAR_PREFIX : TEAR_RANDOM;
    for (struct io *io = io_next(disk, 0); io != NULL; io = io_next(disk, io->id)) {
        if (io->submitted_op.kind != OP_WRITE)
            continue;
        enum tear tear = interrupt_write(
            disk, io, medium_handle(&disk->medium, io->submitted_op.file)->inode, tear_max);
        if (prefix_only && tear != TEAR_ALL)
            tear_max = TEAR_NOTHING;
    }
}

static void directory_crash(struct vdisk *disk)
{
    struct sim *sim = disk->sim;
    /* A journaling file system keeps a prefix of the unstable directory changes. Without a journal,
     * any subset of them may survive. */
    bool journal = rng_below(&disk->crash_rng, 2) == 0;
    size_t kept = disk->medium.change_count > 0
                      ? rng_below(&disk->crash_rng, disk->medium.change_count + 1)
                      : 0;
    bool lost = false;
    for (size_t i = 0; i < disk->medium.change_count; i++) {
        bool keep = journal ? i < kept : rng_below(&disk->crash_rng, 2) == 0;
        if (keep)
            dir_apply(&disk->medium.stable, disk->medium.changes[i]);
        lost |= !keep;
    }
    if (lost)
        sim_fault(sim, SIM_FAULT_dir_entry_lost);
}

/* Chooses the unstable sectors of a file that survive a power cut, singly or in groups of eight,
 * and makes them stable. With the setting `prefix_only`, either all of them survive or none. */
static void file_crash(struct vdisk *disk, struct inode *inode)
{
    struct kho_random *rng = &disk->crash_rng;
    bool all = rng_below(rng, 3) == 0;
    bool nothing = !all && (disk->faults.prefix_only || rng_below(rng, 2) == 0);
    size_t unit = rng_below(rng, 2) == 0 ? 1 : 8;
    uint64_t kept = 0, lost = 0;
    if (inode->resized_at != 0 && (all || (!nothing && rng_below(rng, 2) == 0)))
        inode->stable_size = inode->size;
    for (size_t i = 0; i < inode->chunk_count; i++) {
        bool survives = false;
        for (size_t s = 0; inode->chunks[i] != NULL && s < INODE_CHUNK_SECTORS; s++) {
            if (s % unit == 0)
                survives = all || (!nothing && rng_below(rng, 2) == 0);
            if (inode->chunks[i]->written_at[s] == 0)
                continue;
            kept += survives;
            lost += !survives;
            if (survives)
                inode_sync_sector(inode, i, s);
        }
    }
    if (kept > 0)
        sim_fault(disk->sim, SIM_FAULT_unsynced_kept);
    if (lost > 0)
        sim_fault(disk->sim, SIM_FAULT_unsynced_lost);
    if (kept > 0 && lost > 0)
        sim_fault(disk->sim, unit == 1 ? SIM_FAULT_torn_512 : SIM_FAULT_torn_4096);
    if (lost > 0 && inode->zeroed)
        sim_fault(disk->sim, SIM_FAULT_stale);
}

/* When a process is killed, each operation in flight either runs or does not. */
static void io_kill(struct vdisk *disk, struct io *io)
{
    if (rng_below(&disk->crash_rng, 2) == 0)
        return;
    disk->medium.clock++;
    switch (io->submitted_op.kind) {
    case OP_WRITE: {
        if (vdisk_delay_write(disk, io))
            break;

        /* The data becomes visible but not stable, because even a durable write has not been
         * flushed yet. */
        struct inode *inode = medium_handle(&disk->medium, io->submitted_op.file)->inode;
        inode_write(inode, io->submitted_op.offset, io->bytes, io->submitted_op.len, false,
                    disk->medium.clock);
        break;
    }
    case OP_OPEN:
        if (medium_handle(&disk->medium, io->submitted_op.file)->inode == NULL)
            vdisk_perform(disk, io);
        break;
    case OP_ALLOCATE:
    case OP_RENAME:
    case OP_UNLINK:
        vdisk_perform(disk, io);
        break;
    default:
        break; /* the operation has no lasting effect */
    }
}

void vdisk_crash(struct vdisk *disk, enum vdisk_crash crash_kind)
{
    if (crash_kind == VDISK_POWER)
        interrupt_writes(disk);
    while (disk->ios != NULL) {
        if (crash_kind == VDISK_KILL)
            io_kill(disk, disk->ios);
        vdisk_io_free(disk, disk->ios);
    }
    if (crash_kind == VDISK_POWER) {
        vdisk_drop_late_writes(disk);
        directory_crash(disk);
        for (struct inode *inode = disk->medium.inodes; inode != NULL; inode = inode->next)
            file_crash(disk, inode);
        medium_power_cut(&disk->medium);
    }
    medium_close_all(&disk->medium);
    medium_collect(&disk->medium);
}
