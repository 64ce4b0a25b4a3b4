/* disk_late.c: the writes that outlast a killed process (node/io/file_lock.h).
 *
 * A late write may also be lost, so whoever changes the files of a stopped node drops the late
 * writes first. The change then applies to the bytes that its author has seen. */
#include "tests/sim/disk/disk_internal.h"

#include <internal/base/mutation.h>

struct late_write {
    struct late_write *next;
    uint64_t id, offset;
    struct file_name name;
    size_t len;
    uint8_t bytes[];
};

/* Applies the late write that `*link` points to, and removes it from the list. */
static void late_write_apply(struct vdisk *disk, struct late_write **link)
{
    struct late_write *write = *link;
    struct inode *inode = dir_find(&disk->medium.visible, write->name);
    sim_trace(disk->sim, "%s: a late write of %zu bytes arrives at %llu", disk->name, write->len,
              (unsigned long long)write->offset);
    if (inode != NULL)
        inode_write(inode, write->offset, write->bytes, write->len, false, ++disk->medium.clock);
    *link = write->next;
    free(write);
}

static void late_write_arrive(void *owner, uint64_t id)
{
    struct vdisk *disk = owner;
    struct late_write **link = &disk->late_writes;
    while (*link != NULL && (*link)->id != id)
        link = &(*link)->next;
    if (*link != NULL)
        late_write_apply(disk, link);
}

bool vdisk_delay_write(struct vdisk *disk, const struct io *io)
{
    const struct op *op = &io->submitted_op;
    const struct medium_handle *handle = medium_handle(&disk->medium, op->file);
    const struct file_name *name = dir_name_of(&disk->medium.visible, handle->inode);
    if (!handle->direct || name == NULL || rng_below(&disk->late_rng, 2) == 0)
        return false;

    struct late_write *write = malloc(sizeof *write + op->len);
    KHO_ASSERT(write != NULL);
    *write = (struct late_write){.next = disk->late_writes,
                                 .id = io->id,
                                 .offset = op->offset,
                                 .name = *name,
                                 .len = op->len};
    memcpy(write->bytes, io->bytes, op->len);
    disk->late_writes = write;
    sim_after(disk->sim, rng_between(&disk->late_rng, SIM_MS, VDISK_LATE_MAX_NS), late_write_arrive,
              disk, io->id);
    return true;
}

void vdisk_drop_late_writes(struct vdisk *disk)
{
    while (disk->late_writes != NULL) {
        struct late_write *write = disk->late_writes;
        disk->late_writes = write->next;
        free(write);
    }
}

bool vdisk_has_late_write(const struct vdisk *disk)
{
    return disk->late_writes != NULL;
}

void vdisk_await_late_writes(struct vdisk *disk)
{
    while (disk->late_writes != NULL && !KHO_MUTATION(late_write_not_awaited))
        late_write_apply(disk, &disk->late_writes);
}
