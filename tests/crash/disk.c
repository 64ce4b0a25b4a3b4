/* disk.c: splits ops into pending units (see disk.h). op.driver holds the time of submission. */
#include "tests/crash/disk.h"

#include <xxhash.h>

static const uint8_t zeros[INODE_SECTOR];

void disk_init(struct disk *disk, const struct medium *image, bool plain)
{
    *disk = (struct disk){.plain = plain};
    medium_copy(&disk->medium, image);
}

void disk_fini(struct disk *disk)
{
    for (uint32_t i = 0; i < disk->count; i++)
        free(disk->pending[i].bytes);
    free(disk->pending);
    medium_clear(&disk->medium);
}

/* --- Units ------------------------------------------------------------------------------------ */

/* Appends a unit. For a sector, it copies `bytes`, which is otherwise NULL. */
static void unit_add(struct disk *disk, struct unit unit, const uint8_t *bytes)
{
    if (disk->count == disk->capacity) {
        disk->capacity = disk->capacity * 2 + 64;
        disk->pending = realloc(disk->pending, disk->capacity * sizeof *disk->pending);
        KHO_ASSERT(disk->pending != NULL);
    }
    if (bytes != NULL) {
        unit.bytes = malloc(INODE_SECTOR);
        KHO_ASSERT(unit.bytes != NULL);
        memcpy(unit.bytes, bytes, INODE_SECTOR);
        unit.zero = memcmp(bytes, zeros, INODE_SECTOR) == 0;
    }
    disk->pending[disk->count++] = unit;
}

/* Applies a unit to a medium, and returns the number of its file there. */
static uint32_t unit_apply(const struct unit *unit, struct medium *medium, bool stable)
{
    bool creates = unit->change.kind == DIR_CREATE && !unit->ended;
    struct inode *inode = creates ? medium_add(medium, NULL) : medium_inode(medium, unit->file);
    uint64_t offset = (uint64_t)unit->sector * INODE_SECTOR;
    if (unit->kind == UNIT_NAME) {
        struct dir_change change = unit->change;
        change.inode = change.kind != DIR_UNLINK ? inode : NULL;
        medium_change(medium, change, stable);
    } else if (unit->kind == UNIT_SIZE) {
        inode_grow(inode, unit->size, stable, medium->clock);
    } else if (stable) {
        inode_poke(inode, offset, unit->bytes, INODE_SECTOR); /* the size survives independently */
    } else {
        inode_write(inode, offset, unit->bytes, INODE_SECTOR, false, medium->clock);
    }
    return creates ? inode->number : unit->file;
}

/* Adds the units of a write or an allocation. */
static void data_units_add(struct disk *disk, const struct op *op)
{
    bool writes = op->kind == OP_WRITE, durable = (op->flags & OP_WRITE_DURABLE) != 0;
    const struct inode *inode = medium_handle(&disk->medium, op->file)->inode;
    const struct file_name *name = dir_name_of(&disk->medium.visible, inode);
    struct unit unit = {
        .kind = UNIT_SIZE, .op = op->driver, .file = inode->number, .size = op->offset + op->len};
    KHO_ASSERT(op->offset % INODE_SECTOR == 0 && op->len % INODE_SECTOR == 0);
    if (unit.size > inode->size)
        unit_add(disk, unit, NULL);
    if (!writes && (op->flags & OP_ALLOCATE_ZEROS) == 0)
        return;
    unit.kind = UNIT_SECTOR;
    unit.log = writes && name != NULL && name->kind == FILE_SEGMENT && !name->temporary;
    for (uint64_t at = op->offset; at < op->offset + op->len; at += INODE_SECTOR) {
        const uint8_t *bytes = writes ? op->data + (at - op->offset) : zeros;
        /* Skip a sector that already has these bytes, unless this write is durable and the bytes
         * are not yet stable. */
        if (memcmp(inode_sector(inode, at, false), bytes, INODE_SECTOR) == 0 &&
            (!durable || memcmp(inode_sector(inode, at, true), bytes, INODE_SECTOR) == 0))
            continue;
        unit.sector = (uint32_t)(at / INODE_SECTOR);
        unit.first = at == op->offset;
        unit_add(disk, unit, bytes);
    }
}

/* Adds the units of a creation, a rename or an unlink. `named` is the file that has the op's name,
 * or NULL. */
static void name_units_add(struct disk *disk, const struct op *op, const struct inode *named)
{
    struct unit unit = {
        .kind = UNIT_NAME, .op = op->driver, .change = {.name = op->name, .to = op->target}};
    if (named != NULL) {
        unit.change.kind = op->kind == OP_RENAME ? DIR_RENAME : DIR_UNLINK;
        unit.file = named->number;
        unit_add(disk, unit, NULL);
    }
    if (op->kind == OP_OPEN) {
        unit.change.kind = DIR_CREATE;
        unit_add(disk, unit, NULL);
    }
}

/* Returns true if the unit is no longer pending now that `op` has been executed, because it is
 * stable, or because recovery could never see its file. */
static bool unit_settled(struct medium *medium, const struct unit *unit, const struct op *op)
{
    bool earlier = unit->ended && unit->when <= op->driver;
    if (unit->kind == UNIT_NAME)
        return op->kind == OP_SYNC_DIR && earlier;
    const struct inode *inode = medium_inode(medium, unit->file);
    if (inode == NULL)
        return true;
    if (op->kind == OP_SYNC)
        return earlier && inode == medium_handle(medium, op->file)->inode;
    return (op->flags & OP_WRITE_DURABLE) != 0 && unit->op == op->driver;
}

/* --- Ops -------------------------------------------------------------------------------------- */

bool disk_submit(struct disk *disk, struct op *op)
{
    const struct inode *named = dir_find(&disk->medium.visible, op->name);
    bool changes_data = op->kind == OP_WRITE || op->kind == OP_ALLOCATE;
    bool changes_name = (op->kind == OP_OPEN && (op->flags & OP_OPEN_CREATE) != 0) ||
                        ((op->kind == OP_RENAME || op->kind == OP_UNLINK) && named != NULL);
    op->driver = ++disk->medium.clock;
    op->result = 0;
    if (changes_data && !disk->plain)
        data_units_add(disk, op);
    if (changes_name && !disk->plain)
        name_units_add(disk, op, named);
    if (changes_data || changes_name || op->kind == OP_SYNC || op->kind == OP_SYNC_DIR)
        return true;
    if (op->kind == OP_SPACE)
        op->offset = 1ull << 40;
    else
        op->result = medium_execute(&disk->medium, op, op->driver);
    return false;
}

void disk_complete(struct disk *disk, struct op *op)
{
    struct medium *medium = &disk->medium;
    struct op executed = *op;
    medium->clock++;
    if (disk->lies && ++disk->completions % 4 == 0) {
        if (op->kind == OP_SYNC || op->kind == OP_SYNC_DIR)
            return;
        executed.flags &= (uint8_t)~OP_WRITE_DURABLE;
    }
    op->result = medium_execute(medium, &executed, op->driver);
    KHO_ASSERT(op->result >= 0);
    if (op->kind == OP_OPEN)
        medium_collect(medium);
    uint32_t kept = 0;
    for (uint32_t i = 0; i < disk->count; i++) {
        struct unit *unit = &disk->pending[i];
        if (unit->op == op->driver) {
            unit->ended = true;
            unit->when = medium->clock;
            if (unit->change.kind == DIR_CREATE)
                unit->file = medium_handle(medium, op->file)->inode->number;
        }
        if (unit_settled(medium, unit, &executed))
            free(unit->bytes);
        else
            disk->pending[kept++] = *unit;
    }
    disk->count = kept;
}

/* --- Crashes ---------------------------------------------------------------------------------- */

void disk_killed(struct disk *to, const struct disk *from, struct kho_random *rng)
{
    bool stays = true;
    disk_init(to, &from->medium, false);
    for (uint32_t i = 0; i < from->count; i++) {
        struct unit unit = from->pending[i];
        if (i == 0 || unit.op != from->pending[i - 1].op)
            stays = unit.ended || kho_random_next(rng) % 2 == 0;
        if (!stays)
            continue;
        if (!unit.ended) {
            unit.file = unit_apply(&unit, &to->medium, false);
            unit.when = to->medium.clock;
            unit.ended = true;
        }
        unit_add(to, unit, unit.bytes);
    }
}

void disk_stable_image(const struct disk *disk, struct medium *ret_image)
{
    medium_copy(ret_image, &disk->medium);
    medium_power_cut(ret_image);
}

void disk_apply(const struct unit *unit, struct medium *image)
{
    unit_apply(unit, image, true);
}

uint64_t disk_image_hash(const struct medium *image)
{
    uint64_t sum = 0;
    for (size_t i = 0; i < image->visible.count; i++) {
        const struct dir_entry *e = &image->visible.entries[i];
        uint64_t name[] = {e->name.kind, e->name.temporary, e->name.id};
        uint64_t file[] = {XXH3_64bits(name, sizeof name), e->inode->size, inode_hash(e->inode)};
        sum += XXH3_64bits(file, sizeof file);
    }
    return sum;
}
