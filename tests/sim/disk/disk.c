/* disk.c: performs a store's operations on the simulated medium (medium.h).
 *
 * The bytes of a write are copied at submission and compared at completion, because the core must
 * not touch the buffer in between. */
#include "tests/sim/disk/disk_internal.h"

#include <errno.h>

/* --- The directory ---------------------------------------------------------------------------- */

void vdisk_change_directory(struct vdisk *disk, struct change change)
{
    change.when = disk->op_clock;
    if (disk->change_count == disk->change_capacity) {
        disk->change_capacity = disk->change_capacity * 2 + 32;
        disk->changes = realloc(disk->changes, disk->change_capacity * sizeof *disk->changes);
        KHO_ASSERT(disk->changes != NULL);
    }
    disk->changes[disk->change_count++] = change;
    dir_change(&disk->visible, &change);
}

static void directory_sync(struct vdisk *disk, uint64_t when)
{
    size_t kept = 0;
    for (size_t i = 0; i < disk->change_count; i++) {
        if (disk->changes[i].when <= when)
            dir_change(&disk->stable, &disk->changes[i]);
        else
            disk->changes[kept++] = disk->changes[i];
    }
    disk->change_count = kept;
}

uint64_t vdisk_space_used(const struct vdisk *disk)
{
    uint64_t used = 0;
    for (size_t i = 0; i < disk->visible.count; i++)
        used += kho_round_up(disk->visible.entries[i].inode->size, 4096);
    return used;
}
static uint64_t space_free(const struct vdisk *disk)
{
    uint64_t used = vdisk_space_used(disk);
    return used < disk->faults.space_max ? disk->faults.space_max - used : 0;
}

/* --- Operations ------------------------------------------------------------------------------- */

static const char *const kind_names[] = {"",      "open",   "allocate", "read",   "write",
                                         "sync",  "rename", "sync-dir", "unlink", "close-file",
                                         "space", "send",   "receive",  "close"};

struct handle *vdisk_handle(struct vdisk *disk, const struct op *op)
{
    KHO_ASSERT(op->file >= 0 && op->file < 1 << 20);
    if ((size_t)op->file >= disk->handle_count) {
        size_t count = (size_t)op->file + 16;
        disk->handles = realloc(disk->handles, count * sizeof *disk->handles);
        KHO_ASSERT(disk->handles != NULL);
        memset(disk->handles + disk->handle_count, 0,
               (count - disk->handle_count) * sizeof *disk->handles);
        disk->handle_count = count;
    }
    return &disk->handles[op->file];
}

static bool uses_handle(uint8_t kind)
{
    return kind == OP_ALLOCATE || kind == OP_READ || kind == OP_WRITE || kind == OP_SYNC ||
           kind == OP_CLOSE_FILE;
}

int32_t vdisk_run_open(struct vdisk *disk, const struct op *op)
{
    struct handle *handle = vdisk_handle(disk, op);
    if (handle->inode != NULL) {
        sim_fail(disk->sim, "%s: handle %d opened twice", disk->name, op->file);
        return -EBADF;
    }
    struct entry *entry = dir_find(&disk->visible, &op->name);
    if (op->flags & OP_OPEN_CREATE) {
        if (entry != NULL && !op->name.temporary)
            return -EEXIST;
        if (entry != NULL)
            vdisk_change_directory(disk, (struct change){.kind = CHANGE_UNLINK, .name = op->name});
        struct inode *inode = calloc(1, sizeof *inode);
        KHO_ASSERT(inode != NULL);
        inode->next = disk->inodes;
        disk->inodes = inode;
        vdisk_change_directory(
            disk, (struct change){.kind = CHANGE_CREATE, .name = op->name, .inode = inode});
        entry = dir_find(&disk->visible, &op->name);
    }
    if (entry == NULL)
        return -ENOENT;
    *handle = (struct handle){.inode = entry->inode, .direct = (op->flags & OP_OPEN_DIRECT) != 0};
    return 0;
}

int32_t vdisk_run_rename(struct vdisk *disk, const struct op *op)
{
    struct entry *entry = dir_find(&disk->visible, &op->name);
    if (entry == NULL)
        return -ENOENT;
    vdisk_change_directory(disk, (struct change){.kind = CHANGE_RENAME,
                                                 .name = op->name,
                                                 .to = op->target,
                                                 .inode = entry->inode});
    return 0;
}

int32_t vdisk_run_allocate(struct vdisk *disk, const struct op *op)
{
    struct inode *inode = vdisk_handle(disk, op)->inode;
    if (op->len > inode->size && op->len - inode->size > space_free(disk)) {
        sim_fault(disk->sim, SIM_FAULT_no_space);
        return -ENOSPC;
    }
    inode_grow(inode, op->len, false, disk->op_clock);
    if ((op->flags & OP_ALLOCATE_ZEROS) != 0)
        inode_zero(inode, op->offset, op->len, disk->op_clock);
    return 0;
}

static int32_t inject_sync_error(struct vdisk *disk)
{
    if (!rng_chance(&disk->rng[SIM_FAULT_sync_error], disk->faults.sync_error))
        return 0;
    sim_fault(disk->sim, SIM_FAULT_sync_error);
    return -EIO;
}

/* Performs an operation on an open file. */
static int32_t perform_file_op(struct vdisk *disk, struct io *io, struct inode *inode)
{
    switch (io->submitted_op.kind) {
    case OP_ALLOCATE:
        return vdisk_run_allocate(disk, &io->submitted_op);
    case OP_READ:
        return vdisk_read(disk, io, inode);
    case OP_WRITE:
        if (io->submitted_op.offset + io->submitted_op.len > inode->size &&
            io->submitted_op.offset + io->submitted_op.len - inode->size > space_free(disk)) {
            sim_fault(disk->sim, SIM_FAULT_no_space);
            return -ENOSPC;
        }
        return vdisk_write(disk, io, inode);
    default:
        KHO_ASSERT(io->submitted_op.kind == OP_SYNC);
        if (inject_sync_error(disk) != 0) {
            /* Linux reports the error once and then treats the dirty pages as written. Direct
             * writes bypass the page cache, so a later sync can still make them stable. */
            if (!vdisk_handle(disk, &io->submitted_op)->direct)
                inode_sync_failed(inode, io->submitted_at);
            return -EIO;
        }
        inode_sync(inode, io->submitted_at);
        return 0;
    }
}

static int32_t perform_op(struct vdisk *disk, struct io *io)
{
    struct op *op = io->op;
    switch (io->submitted_op.kind) {
    case OP_OPEN:
        return vdisk_run_open(disk, &io->submitted_op);
    case OP_RENAME:
        return vdisk_run_rename(disk, &io->submitted_op);
    case OP_SYNC_DIR:
        if (inject_sync_error(disk) != 0)
            return -EIO;
        directory_sync(disk, io->submitted_at);
        return 0;
    case OP_UNLINK:
        if (dir_find(&disk->visible, &io->submitted_op.name) == NULL)
            return -ENOENT;
        vdisk_change_directory(
            disk, (struct change){.kind = CHANGE_UNLINK, .name = io->submitted_op.name});
        return 0;
    case OP_SPACE:
        op->offset = space_free(disk);
        op->total_bytes = disk->faults.space_max;
        return 0;
    default:
        return perform_file_op(disk, io, vdisk_handle(disk, &io->submitted_op)->inode);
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
    struct kho_random *slow = &disk->rng[SIM_FAULT_slow_disk];
    if (rng_chance(slow, disk->faults.slow)) {
        sim_fault(disk->sim, SIM_FAULT_slow_disk);
        latency_ns += rng_between(slow, 10 * SIM_MS, 5 * SIM_S);
    }
    if (disk->faults.hung_until_ns > disk->sim->now_ns)
        latency_ns += disk->faults.hung_until_ns - disk->sim->now_ns;
    return latency_ns;
}

static void io_complete(void *owner, uint64_t id);

static void close_complete(struct vdisk *disk, struct handle *handle, struct op *op)
{
    *handle = (struct handle){0};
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
    disk->op_clock++;
    struct op *op = io->op;
    uint8_t kind = io->submitted_op.kind;
    if ((kind == OP_READ || kind == OP_WRITE) && io->bytes_done == 0 &&
        vdisk_try_short_io(disk, io, vdisk_handle(disk, &io->submitted_op)->inode)) {
        sim_after(disk->sim, op_latency(disk, kind), io_complete, disk, io->id);
        return;
    }
    if (kind != OP_CLOSE_FILE)
        op->result = perform_op(disk, io);
    struct handle *handle = uses_handle(kind) ? vdisk_handle(disk, &io->submitted_op) : NULL;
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
    io->submitted_at = disk->op_clock;
    disk->ios = io;
    if (uses_handle(op->kind)) {
        struct handle *handle = vdisk_handle(disk, op);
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
    sim_after(disk->sim, op_latency(disk, op->kind), io_complete, disk, io->id);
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
    disk->op_clock = 1;
    sim_rng(sim, name, 0, &disk->timing_rng);
    sim_rng(sim, name, 1, &disk->crash_rng);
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
    while (disk->inodes != NULL) {
        struct inode *inode = disk->inodes;
        disk->inodes = inode->next;
        inode_free(inode);
    }
    while (disk->misdirected_writes != NULL) {
        struct misdirected_write *write = disk->misdirected_writes;
        disk->misdirected_writes = write->next;
        free(write);
    }
    disk->ever_damaged = false;
    disk->recently_damaged = true; /* all its data is lost */
    ledger_clear(&disk->ledger);
    disk->visible.count = disk->stable.count = disk->change_count = 0;
    if (disk->handle_count > 0)
        memset(disk->handles, 0, disk->handle_count * sizeof *disk->handles);
}

void vdisk_destroy(struct vdisk *disk)
{
    if (disk == NULL)
        return;
    vdisk_wipe(disk);
    dir_free(&disk->visible);
    dir_free(&disk->stable);
    free(disk->changes);
    free(disk->handles);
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
    for (size_t i = 0; i < disk->visible.count && i < max; i++)
        ret_files[i] = (struct file_found){.name = disk->visible.entries[i].name,
                                           .size = disk->visible.entries[i].inode->size};
    return disk->visible.count;
}

int64_t vdisk_peek(const struct vdisk *disk, struct file_name name, uint64_t offset, uint8_t *to,
                   size_t len)
{
    for (size_t i = 0; i < disk->visible.count; i++)
        if (name_equal(&disk->visible.entries[i].name, &name))
            return (int64_t)inode_read(disk->visible.entries[i].inode, offset, to, len);
    return -1;
}

bool vdisk_poke_unmarked(struct vdisk *disk, struct file_name name, uint64_t offset,
                         const uint8_t *bytes, size_t len)
{
    struct entry *entry = dir_find(&disk->visible, &name);
    if (entry == NULL || offset + len > entry->inode->size)
        return false;
    inode_poke(entry->inode, offset, bytes, len);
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
    struct inode *inode = calloc(1, sizeof *inode);
    KHO_ASSERT(inode != NULL && disk->ios == NULL);
    inode->next = disk->inodes;
    disk->inodes = inode;
    inode_write(inode, 0, bytes, len, true, disk->op_clock);
    vdisk_change_directory(disk,
                           (struct change){.kind = CHANGE_CREATE, .name = name, .inode = inode});
    directory_sync(disk, disk->op_clock);
}

void vdisk_truncate(struct vdisk *disk, struct file_name name, uint64_t size)
{
    static const uint8_t zeros[CHUNK];
    struct inode *inode = dir_find(&disk->visible, &name)->inode;
    KHO_ASSERT(disk->ios == NULL && size <= inode->size);
    for (uint64_t at = size, used = inode_used_length(inode); at < used; at += CHUNK)
        inode_poke(inode, at, zeros, (size_t)kho_min(CHUNK, used - at));
    inode->size = size;
    inode->stable_size = kho_min(inode->stable_size, size);
    vdisk_mark_damaged(disk);
}

void vdisk_unlink(struct vdisk *disk, struct file_name name)
{
    KHO_ASSERT(disk->ios == NULL);
    vdisk_change_directory(disk, (struct change){.kind = CHANGE_UNLINK, .name = name});
    directory_sync(disk, disk->op_clock);
    vdisk_mark_damaged(disk);
}

void vdisk_visit(const struct vdisk *disk,
                 void (*visit)(void *arg, struct file_name name, const uint8_t *bytes, size_t len),
                 void *arg)
{
    for (size_t i = 0; i < disk->visible.count + disk->stable.count; i++) {
        bool visible = i < disk->visible.count;
        const struct entry *entry =
            visible ? &disk->visible.entries[i] : &disk->stable.entries[i - disk->visible.count];
        if (!visible && dir_refers_to(&disk->visible, entry->inode))
            continue;
        for (size_t k = 0; k < entry->inode->chunk_count; k++) {
            const struct chunk *chunk = entry->inode->chunks[k];
            if (chunk == NULL)
                continue;
            visit(arg, entry->name, chunk->visible, CHUNK);
            if (memcmp(chunk->visible, chunk->stable, CHUNK) != 0)
                visit(arg, entry->name, chunk->stable, CHUNK);
        }
    }
}

uint64_t vdisk_used_length(const struct vdisk *disk, struct file_name name)
{
    for (size_t i = 0; i < disk->visible.count; i++)
        if (name_equal(&disk->visible.entries[i].name, &name))
            return inode_used_length(disk->visible.entries[i].inode);
    return 0;
}

bool vdisk_make_unreadable(struct vdisk *disk, struct file_name name, uint64_t offset, size_t len)
{
    struct entry *entry = dir_find(&disk->visible, &name);
    if (entry == NULL || offset + len > entry->inode->size)
        return false;
    if (name.kind == FILE_SEGMENT)
        vdisk_mark_damaged(disk);
    inode_make_unreadable(entry->inode, offset, len);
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
    for (size_t i = 0; i < disk->visible.count; i++)
        if (name_equal(&disk->visible.entries[i].name, &name))
            return inode_unreadable(disk->visible.entries[i].inode, offset, len);
    return false;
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
    for (size_t i = 0; i < disk->visible.count; i++) {
        struct inode *inode = inode_copy(disk->visible.entries[i].inode);
        inode->next = clone->inodes;
        clone->inodes = inode;
        struct change change = {
            .kind = CHANGE_CREATE, .name = disk->visible.entries[i].name, .inode = inode};
        dir_change(&clone->visible, &change);
        dir_change(&clone->stable, &change);
    }
    return clone;
}
