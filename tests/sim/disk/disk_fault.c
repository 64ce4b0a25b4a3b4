/* disk_fault.c: injects faults into reads and writes: lost and misdirected writes, misdirected
 * reads, unreadable sectors, I/O errors and short results. */
#include "tests/sim/disk/disk_internal.h"

#include <errno.h>
#include <internal/base/base.h>

#include "node/store/format/segment.h"

static bool is_segment(const struct vdisk *disk, const struct inode *inode)
{
    const struct file_name *name = dir_name_of(&disk->medium.visible, inode);
    return name != NULL && name->kind == FILE_SEGMENT && !name->temporary;
}

static bool is_commit(const struct vdisk *disk, const struct io *io, const struct inode *inode)
{
    return io->submitted_op.len >= 4 && kho_load32(io->bytes) == COMMIT_MAGIC &&
           is_segment(disk, inode);
}

/* Returns a random segment of the disk, or NULL. */
static struct inode *pick_segment(const struct vdisk *disk, struct kho_random *rng)
{
    size_t count = 0;
    struct inode *chosen = NULL;
    for (size_t i = 0; i < disk->medium.visible.count; i++) {
        const struct file_name *name = &disk->medium.visible.entries[i].name;
        if (name->kind == FILE_SEGMENT && !name->temporary && rng_below(rng, ++count) == 0)
            chosen = disk->medium.visible.entries[i].inode;
    }
    return chosen;
}

/* --- Writes ----------------------------------------------------------------------------------- */

/* Writes the bytes to a wrong location. Returns false if there is no such location yet. */
static bool misdirect(struct vdisk *disk, const struct io *io, const struct inode *meant_for)
{
    struct kho_random *rng = &disk->rng[SIM_FAULT_misdirected_write];
    struct inode *inode = pick_segment(disk, rng);
    uint64_t used = inode != NULL ? inode_used_length(inode) : 0;
    if (used < disk->alignment)
        return false;
    uint64_t at = rng_below(rng, used / disk->alignment) * disk->alignment;
    size_t len = (size_t)kho_min(io->submitted_op.len, inode->size - at);
    inode_write(inode, at, io->bytes, len, true, disk->medium.clock);
    sim_fault(disk->sim, SIM_FAULT_misdirected_write);
    struct misdirected_write *write = malloc(sizeof *write + len);
    KHO_ASSERT(write != NULL);
    *write =
        (struct misdirected_write){.next = disk->misdirected_writes,
                                   .meant_for = dir_name_of(&disk->medium.visible, meant_for)->id,
                                   .written_to = dir_name_of(&disk->medium.visible, inode)->id,
                                   .len = len};
    memcpy(write->bytes, io->bytes, len);
    disk->misdirected_writes = write;
    return true;
}

static bool has_segment(const struct dir *dir, uint64_t id)
{
    for (size_t i = 0; i < dir->count; i++)
        if (dir->entries[i].name.kind == FILE_SEGMENT && dir->entries[i].name.id == id)
            return true;
    return false;
}

bool vdisk_holds_orphaned_write(const struct vdisk *disk, struct file_name name,
                                const uint8_t *bytes, size_t len)
{
    for (const struct misdirected_write *write = disk->misdirected_writes; write != NULL;
         write = write->next)
        if (name.kind == FILE_SEGMENT && name.id == write->written_to &&
            !has_segment(&disk->medium.visible, write->meant_for) &&
            !has_segment(&disk->medium.stable, write->meant_for) &&
            memmem(write->bytes, write->len, bytes, len) != NULL)
            return true;
    return false;
}

/* Fails a write. Any prefix of it may have reached the disk. */
static int32_t inject_write_error(struct vdisk *disk, const struct io *io, struct inode *inode)
{
    uint64_t left =
        rng_below(&disk->rng[SIM_FAULT_write_error], io->submitted_op.len / INODE_SECTOR + 1) *
        INODE_SECTOR;
    inode_write(inode, io->submitted_op.offset, io->bytes, (size_t)left, false, disk->medium.clock);
    sim_fault(disk->sim, SIM_FAULT_write_error);
    return -EIO;
}

int32_t vdisk_write(struct vdisk *disk, const struct io *io, struct inode *inode)
{
    const struct op *op = &io->submitted_op;
    if (memcmp(io->bytes, io->op->data, op->len) != 0) {
        sim_fail(disk->sim, "%s: the buffer of a write at %llu changed while it was in flight",
                 disk->name, (unsigned long long)op->offset);
        return -EIO;
    }
    if (rng_chance(&disk->rng[SIM_FAULT_write_error], disk->faults.write_error))
        return inject_write_error(disk, io, inode);
    bool commit = is_commit(disk, io, inode);
    bool lost = commit && rng_chance(&disk->rng[SIM_FAULT_lost_write], disk->faults.lost_write);
    bool misdirected =
        commit && !lost &&
        rng_chance(&disk->rng[SIM_FAULT_misdirected_write], disk->faults.misdirected_write);
    if (lost || misdirected) {
        sim_trace(disk->sim, "%s: the commit at %llu is %s", disk->name,
                  (unsigned long long)op->offset, lost ? "lost" : "misdirected");
        vdisk_mark_damaged(disk);
        if (lost || !misdirect(disk, io, inode))
            sim_fault(disk->sim, SIM_FAULT_lost_write);
        return (int32_t)op->len;
    }
    return medium_execute(&disk->medium, op, io->submitted_at);
}

/* --- Reads ------------------------------------------------------------------------------------ */

static bool guard_pattern_intact(const struct io *io)
{
    const struct op *op = &io->submitted_op;
    return op->len < 16 || (kho_load64(op->data) == io->guard_pattern &&
                            kho_load64(op->data + op->len - 8) == ~io->guard_pattern);
}

int32_t vdisk_read(struct vdisk *disk, struct io *io, struct inode *inode)
{
    const struct op *op = &io->submitted_op;
    if (io->bytes_done == 0 && !guard_pattern_intact(io))
        sim_fail(disk->sim, "%s: the buffer of a read at %llu changed while it was in flight",
                 disk->name, (unsigned long long)op->offset);
    if (rng_chance(&disk->rng[SIM_FAULT_read_error], disk->faults.read_error)) {
        vdisk_mark_damaged(disk);
        sim_fault(disk->sim, SIM_FAULT_read_error);
        return -EIO;
    }
    if (inode_unreadable(inode, op->offset, (size_t)op->len)) {
        sim_fault(disk->sim, SIM_FAULT_latent);
        return -EIO;
    }
    struct kho_random *rng = &disk->rng[SIM_FAULT_misdirected_read];
    if (is_segment(disk, inode) && rng_chance(rng, disk->faults.misdirected_read)) {
        struct inode *other = pick_segment(disk, rng);
        uint64_t used = kho_max(inode_used_length(other), op->len);
        uint64_t at = rng_below(rng, used / disk->alignment) * disk->alignment;
        int32_t right = (int32_t)inode_read(inode, op->offset, op->data, op->len);
        (void)inode_read(other, at, op->data, (size_t)right);
        sim_trace(disk->sim, "%s: a read at %llu is misdirected to %llu", disk->name,
                  (unsigned long long)op->offset, (unsigned long long)at);
        vdisk_mark_damaged(disk);
        sim_fault(disk->sim, SIM_FAULT_misdirected_read);
        return right;
    }
    return medium_execute(&disk->medium, op, io->submitted_at);
}

/* --- Short results ---------------------------------------------------------------------------- */

bool vdisk_try_short_io(struct vdisk *disk, struct io *io, struct inode *inode)
{
    const struct op *op = &io->submitted_op;
    struct kho_random *rng = &disk->rng[SIM_FAULT_short_write];
    if (op->len < 2 * disk->alignment || !rng_chance(rng, disk->faults.short_io))
        return false;
    io->bytes_done = (uint32_t)rng_between(rng, 1, op->len / disk->alignment - 1) * disk->alignment;
    if (op->kind == OP_READ) {
        (void)inode_read(inode, op->offset, op->data, io->bytes_done);
        sim_fault(disk->sim, SIM_FAULT_short_read);
        return true;
    }
    /* If the write would extend the file, its first part is not written here. vdisk_write() later
     * writes all bytes, after the free space has been checked. */
    if (op->offset + op->len <= inode->size)
        inode_write(inode, op->offset, io->bytes, io->bytes_done,
                    (op->flags & OP_WRITE_DURABLE) != 0, disk->medium.clock);
    sim_fault(disk->sim, SIM_FAULT_short_write);
    return true;
}
