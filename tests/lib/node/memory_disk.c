/* memory_disk.c: adds scripted failures and free space to the disk model (see memory_disk.h). */
#include "tests/lib/node/memory_disk.h"

#include <errno.h>

#include "node/base/blank_manifest.h"

static const struct file_name MANIFEST = {.kind = FILE_MANIFEST};

void memory_disk_init(struct memory_disk *disk)
{
    *disk = (struct memory_disk){.free_bytes = 1ull << 40};
}

void memory_disk_fini(struct memory_disk *disk)
{
    medium_clear(&disk->medium);
}

void memory_disk_format(struct memory_disk *disk, const struct kho_id *incarnation, uint32_t shard)
{
    uint8_t bytes[BLANK_MANIFEST_SIZE];
    blank_manifest_encode(incarnation, shard, bytes);
    medium_put(&disk->medium, MANIFEST, bytes, sizeof bytes);
}

static bool reads_bad_range(struct memory_disk *disk, const struct op *op)
{
    const struct file_name bad = {.kind = FILE_SEGMENT, .id = disk->bad_segment};
    return op->offset < disk->bad_to && op->offset + op->len > disk->bad_from &&
           medium_handle(&disk->medium, op->file)->inode == dir_find(&disk->medium.visible, bad);
}

static void count_unlink(struct memory_disk *disk, struct file_name name)
{
    const struct medium *medium = &disk->medium;
    const struct inode *file = dir_find(&medium->visible, name);
    if (file == NULL)
        return;
    disk->free_bytes += file->size;
    if (dir_find(&medium->visible, MANIFEST) != dir_find(&medium->stable, MANIFEST))
        disk->unlinked_early += name.kind == FILE_SEGMENT;
}

static int32_t execute(struct memory_disk *disk, struct op *op)
{
    struct medium *medium = &disk->medium;
    if (op->kind == OP_SPACE) {
        op->offset = disk->free_bytes;
        op->total_bytes = disk->total_bytes;
        return 0;
    }
    if (op->kind == OP_READ && reads_bad_range(disk, op))
        return -EIO;
    if (op->kind == OP_OPEN && (op->flags & OP_OPEN_CREATE) != 0) {
        if (op->name.kind == FILE_MANIFEST && disk->manifest_error != 0)
            return disk->manifest_error;
        medium_collect(medium);
    } else if (op->kind == OP_ALLOCATE) {
        if (medium_growth(medium, op) > disk->free_bytes)
            return -ENOSPC;
        disk->free_bytes -= medium_growth(medium, op);
    } else if (op->kind == OP_UNLINK) {
        count_unlink(disk, op->name);
    }
    medium->clock++;
    return medium_execute(medium, op, medium->clock);
}

void memory_disk_execute(struct memory_disk *disk, struct op *op)
{
    bool counted = disk->fail_count > 0 && op->kind == disk->fail_kind;
    disk->executed++;
    if (!counted || disk->fail_after > 0) {
        disk->fail_after -= counted;
        op->result = execute(disk, op);
        return;
    }
    disk->fail_count--;
    /* As with close(2), the handle is released even on failure. */
    if (op->kind == OP_CLOSE_FILE)
        execute(disk, op);
    struct op half = *op;
    half.len /= 2;
    op->result = disk->fail_error != 0 ? disk->fail_error : execute(disk, &half);
}

void memory_disk_tear(struct memory_disk *disk, const struct op *op, uint64_t mask)
{
    struct inode *file = medium_handle(&disk->medium, op->file)->inode;
    for (size_t at = 0; at < op->len; at += INODE_SECTOR)
        if ((mask >> (at / INODE_SECTOR % 64) & 1) != 0)
            inode_poke(file, op->offset + at, op->data + at, INODE_SECTOR);
}

void memory_disk_crash(struct memory_disk *disk)
{
    disk->fail_count = 0;
    medium_power_cut(&disk->medium);
}

size_t memory_disk_list(const struct memory_disk *disk, struct file_found *ret, size_t max)
{
    return kho_min(medium_list(&disk->medium, ret, max), max);
}

struct inode *memory_disk_file(struct memory_disk *disk, enum file_kind kind, uint64_t id)
{
    const struct file_name name = {.kind = (uint8_t)kind, .id = id};
    struct inode *file = dir_find(&disk->medium.visible, name);
    if (file != NULL)
        inode_map(file, 0);
    return file;
}

bool memory_disk_contains(const struct memory_disk *disk, uint64_t from_id, const void *bytes,
                          size_t len)
{
    for (int stable = 0; stable < 2; stable++) {
        const struct dir *dir = stable ? &disk->medium.stable : &disk->medium.visible;
        for (size_t i = 0; i < dir->count; i++) {
            struct inode *file = dir->entries[i].inode;
            inode_map(file, len);
            if (dir->entries[i].name.id >= from_id &&
                memmem(stable ? file->stable : file->data, file->used, bytes, len) != NULL)
                return true;
        }
    }
    return false;
}

void memory_disk_flip(struct inode *file, uint64_t offset, uint8_t mask)
{
    KHO_ASSERT(offset < file->size);
    file->data[offset] ^= mask;
    file->stable[offset] ^= mask;
    file->used = kho_max(file->used, offset + 1);
}

void memory_disk_fill(struct inode *file, uint64_t offset, uint64_t length, uint8_t byte)
{
    KHO_ASSERT(offset + length <= file->size);
    memset(file->data + offset, byte, length);
    memset(file->stable + offset, byte, length);
    file->used = kho_max(file->used, offset + length);
}

struct inode *memory_disk_copy_segment(struct memory_disk *disk, uint64_t from, uint64_t to,
                                       size_t len)
{
    const struct inode *source = memory_disk_file(disk, FILE_SEGMENT, from);
    const struct file_name name = {.kind = FILE_SEGMENT, .id = to};
    inode_grow(medium_put(&disk->medium, name, source->data, len), source->size, true, 0);
    return memory_disk_file(disk, FILE_SEGMENT, to);
}

void memory_disk_rename(struct memory_disk *disk, struct inode *file, struct file_name name)
{
    const struct dir_change create = {.kind = DIR_CREATE, .name = name, .inode = file};
    memory_disk_remove(disk, file);
    medium_change(&disk->medium, create, true);
}

void memory_disk_remove(struct memory_disk *disk, const struct inode *file)
{
    const struct file_name *name = dir_name_of(&disk->medium.visible, file);
    KHO_ASSERT(name != NULL);
    medium_change(&disk->medium, (struct dir_change){.kind = DIR_UNLINK, .name = *name}, true);
}
