/* disk.c: performs a store's operations on the disk model, in virtual time.
 *
 * The bytes of a write are copied at submission and compared at completion, because the core must
 * not touch the buffer in between. */
#include "tests/sim/disk/disk_internal.h"

#include <errno.h>

/* --- Space ------------------------------------------------------------------------------------ */

uint64_t vdisk_space_used(const struct vdisk *disk)
{
    uint64_t used = 0;
    for (size_t i = 0; i < disk->medium.visible.count; i++)
        used += kho_round_up(disk->medium.visible.entries[i].inode->size, 4096);
    return used;
}

static uint64_t space_free(const struct vdisk *disk)
{
    uint64_t used = vdisk_space_used(disk);
    return used < disk->faults.space_max ? disk->faults.space_max - used : 0;
}

/* A tight disk always has the same room, so any dead data leaves it short of free space. */
static uint64_t space_reported(const struct vdisk *disk, uint64_t reclaimable_bytes)
{
    uint64_t tight_bytes = disk->faults.tight_bytes;
    if (tight_bytes == 0 || disk->faults.full)
        return space_free(disk);
    return tight_bytes - kho_min(reclaimable_bytes, tight_bytes / 2);
}

/* --- Operations ------------------------------------------------------------------------------- */

static const char *const kind_names[] = {"",      "open",   "allocate", "read",   "write",
                                         "sync",  "rename", "sync-dir", "unlink", "close-file",
                                         "space", "send",   "receive",  "close"};

static bool uses_handle(uint8_t kind)
{
    return kind == OP_ALLOCATE || kind == OP_READ || kind == OP_WRITE || kind == OP_SYNC ||
           kind == OP_CLOSE_FILE;
}

static int32_t perform_sync(struct vdisk *disk, const struct io *io)
{
    const struct op *op = &io->submitted_op;
    if (!rng_chance(&disk->rng[SIM_FAULT_sync_error], disk->faults.sync_error))
        return medium_execute(&disk->medium, op, io->submitted_at);
    sim_fault(disk->sim, SIM_FAULT_sync_error);
    /* Linux reports the error once and then treats the dirty pages as written. Direct writes bypass
     * the page cache, so a later sync can still make them stable. */
    if (op->kind == OP_SYNC && !medium_handle(&disk->medium, op->file)->direct)
        inode_sync_failed(medium_handle(&disk->medium, op->file)->inode, io->submitted_at);
    return -EIO;
}

int32_t vdisk_perform(struct vdisk *disk, struct io *io)
{
    struct medium *medium = &disk->medium;
    const struct op *op = &io->submitted_op;
    uint64_t growth = medium_growth(medium, op);
    if (growth > 0 && growth > space_free(disk)) {
        sim_fault(disk->sim, SIM_FAULT_no_space);
        return -ENOSPC;
    }
    if (op->kind == OP_OPEN && medium_handle(medium, op->file)->inode != NULL) {
        sim_fail(disk->sim, "%s: handle %d opened twice", disk->name, op->file);
        return -EBADF;
    }
    switch (op->kind) {
    case OP_READ:
        return vdisk_read(disk, io, medium_handle(medium, op->file)->inode);
    case OP_WRITE:
        return vdisk_write(disk, io, medium_handle(medium, op->file)->inode);
    case OP_SYNC:
    case OP_SYNC_DIR:
        return perform_sync(disk, io);
    case OP_SPACE:
        io->op->offset = space_reported(disk, op->reclaimable_bytes);
        io->op->total_bytes = disk->faults.space_max;
        return 0;
    default:
        return medium_execute(medium, op, io->submitted_at);
    }
}

void vdisk_io_free(struct vdisk *disk, struct io *io)
{
    struct io **link = &disk->ios;
    while (*link != io)
        link = &(*link)->next;
    *link = io->next;
    free(io->bytes);
    free(io);
}

/* Returns the latency of the next operation. */
static uint64_t op_latency(struct vdisk *disk, uint8_t kind)
{
    uint64_t latency_ns = rng_delay(&disk->timing_rng,
                                    kind == OP_READ ? disk->faults.read_ns : disk->faults.write_ns);
    if (kind == OP_READ)
        latency_ns += disk->faults.read_delay_ns;
    else
        latency_ns += disk->faults.write_delay_ns;
    struct kho_random *slow = &disk->rng[SIM_FAULT_slow_disk];
    if (rng_chance(slow, disk->faults.slow)) {
        sim_fault(disk->sim, SIM_FAULT_slow_disk);
        latency_ns += rng_between(slow, 10 * SIM_MS, 5 * SIM_S);
    }
    if (disk->faults.hung_until_ns > disk->sim->now_ns)
        latency_ns += disk->faults.hung_until_ns - disk->sim->now_ns;
    return latency_ns;
}

/* Adds a read or a write to the queue of a disk with a finite rate, and returns how much longer it
 * takes because of that. The queue does not move while the disk hangs. */
static uint64_t queue_delay(struct vdisk *disk, const struct op *op)
{
    const struct vdisk_faults *faults = &disk->faults;
    uint64_t service_ns = faults->operations_per_s != 0 ? SIM_S / faults->operations_per_s : 0;
    if (faults->bytes_per_s != 0)
        service_ns = kho_max(service_ns, op->len * SIM_S / faults->bytes_per_s);
    if (service_ns == 0 || (op->kind != OP_READ && op->kind != OP_WRITE))
        return 0;

    uint64_t start_ns = kho_max(disk->sim->now_ns, faults->hung_until_ns);
    disk->busy_until_ns = kho_max(disk->busy_until_ns, start_ns) + service_ns;
    return disk->busy_until_ns - start_ns;
}

static void close_complete(struct vdisk *disk, struct medium_handle *handle, struct op *op)
{
    *handle = (struct medium_handle){0};
    op->result = 0;
    disk->done(disk->owner, op);
}

static void io_complete(void *owner, uint64_t id)
{
    struct vdisk *disk = owner;
    struct io *io = disk->ios;
    while (io != NULL && io->id != id)
        io = io->next;
    if (io == NULL)
        return; /* the node has crashed meanwhile */
    disk->medium.clock++;
    struct op *op = io->op;
    uint8_t kind = io->submitted_op.kind;
    if ((kind == OP_READ || kind == OP_WRITE) && io->bytes_done == 0 &&
        vdisk_try_short_io(disk, io, medium_handle(&disk->medium, io->submitted_op.file)->inode)) {
        sim_after(disk->sim, op_latency(disk, kind), io_complete, disk, io->id);
        return;
    }
    if (kind != OP_CLOSE_FILE)
        op->result = vdisk_perform(disk, io);
    struct medium_handle *handle =
        uses_handle(kind) ? medium_handle(&disk->medium, io->submitted_op.file) : NULL;
    vdisk_io_free(disk, io);
    if (kind == OP_CLOSE_FILE) {
        handle->close = op;
    } else {
        sim_trace(disk->sim, "%s: %s file %d kind %u id %llu offset %llu len %u: %d", disk->name,
                  kind_names[kind], op->file, op->name.kind, (unsigned long long)op->name.id,
                  (unsigned long long)(kind == OP_SPACE ? 0 : op->offset), op->len, op->result);
        if (handle != NULL)
            handle->in_flight--;
        disk->done(disk->owner, op);
    }
    if (handle != NULL && handle->close != NULL && handle->in_flight == 0)
        close_complete(disk, handle, handle->close);
}

static void guard_pattern_write(uint8_t *to, size_t len, uint64_t pattern)
{
    if (len >= 16) {
        kho_store64(to, pattern);
        kho_store64(to + len - 8, ~pattern);
    }
}

static bool aligned(const struct vdisk *disk, const struct op *op)
{
    uint64_t mask = disk->alignment - 1;
    return ((op->offset | op->len | (uint64_t)(uintptr_t)op->data) & mask) == 0;
}

void vdisk_submit(struct vdisk *disk, struct op *op)
{
    struct io *io = calloc(1, sizeof *io);
    KHO_ASSERT(io != NULL && op->kind >= OP_OPEN && op->kind <= OP_SPACE);
    for (const struct io *other = disk->ios; other != NULL; other = other->next)
        if (other->op == op)
            sim_fail(disk->sim, "%s: %s is submitted again while it is in flight", disk->name,
                     kind_names[op->kind]);
    *io = (struct io){.next = disk->ios, .id = ++disk->last_io_id, .op = op, .submitted_op = *op};
    io->submitted_at = disk->medium.clock;
    disk->ios = io;
    if (uses_handle(op->kind)) {
        struct medium_handle *handle = medium_handle(&disk->medium, op->file);
        if (handle->inode == NULL || handle->close != NULL) {
            sim_fail(disk->sim, "%s: %s of handle %d, which isn't open", disk->name,
                     kind_names[op->kind], op->file);
            return;
        }
        if ((op->kind == OP_READ || op->kind == OP_WRITE) && handle->direct && !aligned(disk, op)) {
            sim_fail(disk->sim, "%s: %s of handle %d at %llu, %u bytes, isn't aligned to %u",
                     disk->name, kind_names[op->kind], op->file, (unsigned long long)op->offset,
                     op->len, disk->alignment);
            return;
        }
        handle->in_flight += op->kind != OP_CLOSE_FILE;
    }
    if (op->kind == OP_READ) {
        /* Mark the buffer with a pattern, which the core must not change until the read
         * completes. */
        io->guard_pattern = kho_random_next(&disk->timing_rng) | 1;
        guard_pattern_write(op->data, op->len, io->guard_pattern);
    }
    if (op->kind == OP_WRITE) {
        io->bytes = malloc(op->len > 0 ? op->len : 1);
        KHO_ASSERT(io->bytes != NULL);
        memcpy(io->bytes, op->data, op->len);
        sim_hash_add(disk->sim, XXH3_64bits_withSeed(io->bytes, op->len, op->offset));
    }
    sim_after(disk->sim, queue_delay(disk, op) + op_latency(disk, op->kind), io_complete, disk,
              io->id);
}

/* --- Creation and direct access --------------------------------------------------------------- */

struct vdisk *vdisk_create(struct sim *sim, const char *name, uint32_t alignment, vdisk_done done,
                           void *owner)
{
    struct vdisk *disk = calloc(1, sizeof *disk);
    KHO_ASSERT(disk != NULL);
    disk->sim = sim;
    snprintf(disk->name, sizeof disk->name, "%s", name);
    disk->alignment = alignment;
    disk->done = done;
    disk->owner = owner;
    disk->medium.clock = 1;
    sim_rng(sim, name, 0, &disk->timing_rng);
    sim_rng(sim, name, 1, &disk->crash_rng);
    sim_rng(sim, name, 2, &disk->late_rng);
    for (int i = 0; i < SIM_FAULT_COUNT; i++) {
        char named[64];
        snprintf(named, sizeof named, "%s %s", name, sim_fault_name((enum sim_fault)i));
        sim_rng(sim, named, 0, &disk->rng[i]);
    }
    disk->faults = (struct vdisk_faults){
        .space_max = 1ull << 40, .write_ns = 200 * SIM_US, .read_ns = 150 * SIM_US};
    return disk;
}

void vdisk_wipe(struct vdisk *disk)
{
    while (disk->ios != NULL)
        vdisk_io_free(disk, disk->ios);
    vdisk_drop_late_writes(disk);
    medium_clear(&disk->medium);
    while (disk->misdirected_writes != NULL) {
        struct misdirected_write *write = disk->misdirected_writes;
        disk->misdirected_writes = write->next;
        free(write);
    }
    disk->ever_damaged = false;
    disk->recently_damaged = true; /* all its data is lost */
    ledger_clear(&disk->ledger);
}

void vdisk_destroy(struct vdisk *disk)
{
    if (disk == NULL)
        return;
    vdisk_wipe(disk);
    free(disk);
}

struct vdisk_faults *vdisk_faults(struct vdisk *disk)
{
    return &disk->faults;
}

struct ledger *vdisk_ledger(struct vdisk *disk)
{
    return &disk->ledger;
}

bool vdisk_busy(const struct vdisk *disk)
{
    return disk->ios != NULL;
}

size_t vdisk_list(const struct vdisk *disk, struct file_found *ret_files, size_t max)
{
    return medium_list(&disk->medium, ret_files, max);
}

int64_t vdisk_peek(const struct vdisk *disk, struct file_name name, uint64_t offset, uint8_t *to,
                   size_t len)
{
    const struct inode *inode = dir_find(&disk->medium.visible, name);
    return inode != NULL ? (int64_t)inode_read(inode, offset, to, len) : -1;
}

bool vdisk_poke_unmarked(struct vdisk *disk, struct file_name name, uint64_t offset,
                         const uint8_t *bytes, size_t len)
{
    struct inode *inode = dir_find(&disk->medium.visible, name);
    if (inode == NULL || offset + len > inode->size)
        return false;
    vdisk_drop_late_writes(disk);
    inode_poke(inode, offset, bytes, len);
    return true;
}

bool vdisk_poke(struct vdisk *disk, struct file_name name, uint64_t offset, const uint8_t *bytes,
                size_t len)
{
    if (!vdisk_poke_unmarked(disk, name, offset, bytes, len))
        return false;
    vdisk_mark_damaged(disk);
    return true;
}

void vdisk_put_file(struct vdisk *disk, struct file_name name, const uint8_t *bytes, size_t len)
{
    KHO_ASSERT(disk->ios == NULL);
    vdisk_drop_late_writes(disk);
    medium_put(&disk->medium, name, bytes, len);
}

void vdisk_truncate(struct vdisk *disk, struct file_name name, uint64_t size)
{
    KHO_ASSERT(disk->ios == NULL);
    vdisk_drop_late_writes(disk);
    inode_truncate(dir_find(&disk->medium.visible, name), size);
    vdisk_mark_damaged(disk);
}

void vdisk_unlink(struct vdisk *disk, struct file_name name)
{
    KHO_ASSERT(disk->ios == NULL);
    medium_change(&disk->medium, (struct dir_change){.kind = DIR_UNLINK, .name = name}, true);
    vdisk_mark_damaged(disk);
}

void vdisk_visit(const struct vdisk *disk,
                 void (*visit)(void *arg, struct file_name name, const uint8_t *bytes, size_t len),
                 void *arg)
{
    for (size_t i = 0; i < disk->medium.visible.count + disk->medium.stable.count; i++) {
        bool visible = i < disk->medium.visible.count;
        const struct dir_entry *entry =
            visible ? &disk->medium.visible.entries[i]
                    : &disk->medium.stable.entries[i - disk->medium.visible.count];
        if (!visible && dir_name_of(&disk->medium.visible, entry->inode) != NULL)
            continue;
        for (size_t k = 0; k < entry->inode->chunk_count; k++) {
            const struct inode_chunk *chunk = entry->inode->chunks[k];
            if (chunk == NULL)
                continue;
            visit(arg, entry->name, chunk->visible, INODE_CHUNK);
            if (memcmp(chunk->visible, chunk->stable, INODE_CHUNK) != 0)
                visit(arg, entry->name, chunk->stable, INODE_CHUNK);
        }
    }
}

uint64_t vdisk_used_length(const struct vdisk *disk, struct file_name name)
{
    const struct inode *inode = dir_find(&disk->medium.visible, name);
    return inode != NULL ? inode_used_length(inode) : 0;
}

bool vdisk_make_unreadable(struct vdisk *disk, struct file_name name, uint64_t offset, size_t len)
{
    struct inode *inode = dir_find(&disk->medium.visible, name);
    if (inode == NULL || offset + len > inode->size)
        return false;
    if (name.kind == FILE_SEGMENT)
        vdisk_mark_damaged(disk);
    vdisk_drop_late_writes(disk);
    inode_make_unreadable(inode, offset, len);
    return true;
}

void vdisk_mark_damaged(struct vdisk *disk)
{
    disk->ever_damaged = disk->recently_damaged = true;
}

void vdisk_clear_recent_damage(struct vdisk *disk)
{
    disk->recently_damaged = false;
}

bool vdisk_recently_damaged(const struct vdisk *disk)
{
    return disk->recently_damaged;
}

bool vdisk_ever_damaged(const struct vdisk *disk)
{
    return disk->ever_damaged;
}

bool vdisk_unreadable(const struct vdisk *disk, struct file_name name, uint64_t offset, size_t len)
{
    const struct inode *inode = dir_find(&disk->medium.visible, name);
    return inode != NULL && inode_unreadable(inode, offset, len);
}

void vdisk_set_owner(struct vdisk *disk, void *owner)
{
    disk->owner = owner;
}

struct vdisk *vdisk_clone(const struct vdisk *disk, const char *name)
{
    struct vdisk *clone = vdisk_create(disk->sim, name, disk->alignment, disk->done, disk->owner);
    clone->ever_damaged = disk->ever_damaged;
    clone->recently_damaged = disk->recently_damaged;
    clone->faults.read_ns = disk->faults.read_ns;
    clone->faults.write_ns = disk->faults.write_ns;
    for (size_t i = 0; i < disk->medium.visible.count; i++) {
        const struct dir_entry *entry = &disk->medium.visible.entries[i];
        struct inode *copy = medium_add(&clone->medium, entry->inode);
        struct dir_change create = {.kind = DIR_CREATE, .name = entry->name, .inode = copy};
        medium_change(&clone->medium, create, true);
    }
    return clone;
}
