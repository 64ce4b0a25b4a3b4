/* medium.c: keeps the directory, the files and the handles, and executes operations on them (see
 * medium.h). The misuse of a handle fails an assertion. */
#include "tests/lib/disk/medium.h"

#include <errno.h>

/* Returns the array, extended with zeroed elements if it has no element `index`. */
static void *array_reach(void *array, size_t *capacity, size_t index, size_t element_size)
{
    if (index < *capacity)
        return array;
    size_t count = index * 2 + 16;
    uint8_t *grown = realloc(array, count * element_size);
    KHO_ASSERT(grown != NULL);
    memset(grown + *capacity * element_size, 0, (count - *capacity) * element_size);
    *capacity = count;
    return grown;
}

/* --- The directory ---------------------------------------------------------------------------- */

static struct dir_entry *entry_find(const struct dir *dir, struct file_name name)
{
    for (size_t i = 0; i < dir->count; i++) {
        const struct file_name *other = &dir->entries[i].name;
        if (other->kind == name.kind && other->temporary == name.temporary && other->id == name.id)
            return &dir->entries[i];
    }
    return NULL;
}

struct inode *dir_find(const struct dir *dir, struct file_name name)
{
    const struct dir_entry *entry = entry_find(dir, name);
    return entry != NULL ? entry->inode : NULL;
}

const struct file_name *dir_name_of(const struct dir *dir, const struct inode *inode)
{
    for (size_t i = 0; i < dir->count; i++)
        if (dir->entries[i].inode == inode)
            return &dir->entries[i].name;
    return NULL;
}

/* Returns false if the name does not exist. */
static bool dir_remove(struct dir *dir, struct file_name name)
{
    struct dir_entry *entry = entry_find(dir, name);
    if (entry != NULL)
        *entry = dir->entries[--dir->count];
    return entry != NULL;
}

static void dir_add(struct dir *dir, struct file_name name, struct inode *inode)
{
    dir_remove(dir, name);
    dir->entries = array_reach(dir->entries, &dir->capacity, dir->count, sizeof *dir->entries);
    dir->entries[dir->count++] = (struct dir_entry){name, inode};
}

void dir_apply(struct dir *dir, struct dir_change change)
{
    bool existed = dir_remove(dir, change.name);
    if (change.kind == DIR_CREATE)
        dir_add(dir, change.name, change.inode);
    /* If the creation of the file was lost, the rename is lost too. */
    if (change.kind == DIR_RENAME && existed)
        dir_add(dir, change.to, change.inode);
}

/* Gives `to`, a directory of `medium`, the entries of `from`. Files are matched by number. */
static void dir_assign(const struct medium *medium, struct dir *to, const struct dir *from)
{
    to->count = 0;
    for (size_t i = 0; i < from->count; i++)
        dir_add(to, from->entries[i].name, medium_inode(medium, from->entries[i].inode->number));
}

static void dir_sync(struct medium *medium, uint64_t when)
{
    size_t kept = 0;
    for (size_t i = 0; i < medium->change_count; i++) {
        if (medium->changes[i].when <= when)
            dir_apply(&medium->stable, medium->changes[i]);
        else
            medium->changes[kept++] = medium->changes[i];
    }
    medium->change_count = kept;
}

static void change_append(struct medium *medium, struct dir_change change)
{
    medium->changes =
        array_reach(medium->changes, &medium->change_capacity, medium->change_count, sizeof change);
    medium->changes[medium->change_count++] = change;
}

void medium_change(struct medium *medium, struct dir_change change, bool stable)
{
    change.when = medium->clock;
    change_append(medium, change);
    dir_apply(&medium->visible, change);
    if (stable)
        dir_sync(medium, medium->clock);
}

size_t medium_list(const struct medium *medium, struct file_found *ret_files, size_t max)
{
    for (size_t i = 0; i < medium->visible.count && i < max; i++)
        ret_files[i] = (struct file_found){.name = medium->visible.entries[i].name,
                                           .size = medium->visible.entries[i].inode->size};
    return medium->visible.count;
}

/* --- Files ------------------------------------------------------------------------------------ */

struct inode *medium_inode(const struct medium *medium, uint32_t number)
{
    return number < medium->numbered_count ? medium->numbered[number] : NULL;
}

static struct inode *add_copy(struct medium *medium, const struct inode *original, uint32_t number)
{
    struct inode *inode = inode_copy(original);
    inode->number = number;
    inode->next = medium->inodes;
    medium->inodes = inode;
    medium->numbered =
        array_reach(medium->numbered, &medium->numbered_count, number, sizeof(struct inode *));
    medium->numbered[number] = inode;
    return inode;
}

struct inode *medium_add(struct medium *medium, const struct inode *original)
{
    static const struct inode empty;
    uint32_t number = 0;
    while (medium_inode(medium, number) != NULL)
        number++;
    return add_copy(medium, original != NULL ? original : &empty, number);
}

struct inode *medium_put(struct medium *medium, struct file_name name, const uint8_t *bytes,
                         size_t len)
{
    struct dir_change create = {
        .kind = DIR_CREATE, .name = name, .inode = medium_add(medium, NULL)};
    inode_write(create.inode, 0, bytes, len, true, medium->clock);
    medium_change(medium, create, true);
    return create.inode;
}

static bool is_referenced(const struct medium *medium, const struct inode *inode)
{
    if (dir_name_of(&medium->visible, inode) != NULL || dir_name_of(&medium->stable, inode) != NULL)
        return true;
    for (size_t i = 0; i < medium->change_count; i++)
        if (medium->changes[i].inode == inode)
            return true;
    for (size_t i = 0; i < medium->handle_count; i++)
        if (medium->handles[i].inode == inode)
            return true;
    return false;
}

void medium_collect(struct medium *medium)
{
    for (struct inode **link = &medium->inodes; *link != NULL;) {
        struct inode *inode = *link;
        if (is_referenced(medium, inode)) {
            link = &inode->next;
            continue;
        }
        *link = inode->next;
        medium->numbered[inode->number] = NULL;
        inode_free(inode);
    }
}

void medium_clear(struct medium *medium)
{
    medium->visible.count = medium->stable.count = medium->change_count = medium->handle_count = 0;
    medium_collect(medium);
    free(medium->numbered);
    free(medium->visible.entries);
    free(medium->stable.entries);
    free(medium->changes);
    free(medium->handles);
    *medium = (struct medium){.clock = medium->clock};
}

void medium_copy(struct medium *to, const struct medium *from)
{
    *to = (struct medium){.clock = from->clock};
    for (const struct inode *inode = from->inodes; inode != NULL; inode = inode->next)
        add_copy(to, inode, inode->number);
    dir_assign(to, &to->visible, &from->visible);
    dir_assign(to, &to->stable, &from->stable);
    for (size_t i = 0; i < from->change_count; i++) {
        struct dir_change change = from->changes[i];
        if (change.inode != NULL)
            change.inode = medium_inode(to, change.inode->number);
        change_append(to, change);
    }
}

/* --- Operations ------------------------------------------------------------------------------- */

struct medium_handle *medium_handle(struct medium *medium, int32_t file)
{
    KHO_ASSERT(file >= 0 && file < 1 << 20);
    medium->handles =
        array_reach(medium->handles, &medium->handle_count, (size_t)file, sizeof *medium->handles);
    return &medium->handles[file];
}

static struct inode *file_of(struct medium *medium, const struct op *op)
{
    struct inode *inode = medium_handle(medium, op->file)->inode;
    KHO_ASSERT(inode != NULL);
    return inode;
}

uint64_t medium_growth(struct medium *medium, const struct op *op)
{
    if (op->kind != OP_WRITE && op->kind != OP_ALLOCATE)
        return 0;
    uint64_t end = op->offset + op->len;
    return end - kho_min(end, file_of(medium, op)->size);
}

static int32_t execute_open(struct medium *medium, const struct op *op)
{
    struct medium_handle *handle = medium_handle(medium, op->file);
    struct inode *inode = dir_find(&medium->visible, op->name);
    KHO_ASSERT(handle->inode == NULL);
    if ((op->flags & OP_OPEN_CREATE) != 0) {
        if (inode != NULL && !op->name.temporary)
            return -EEXIST;
        if (inode != NULL)
            medium_change(medium, (struct dir_change){.kind = DIR_UNLINK, .name = op->name}, false);
        inode = medium_add(medium, NULL);
        medium_change(medium,
                      (struct dir_change){.kind = DIR_CREATE, .name = op->name, .inode = inode},
                      false);
    }
    if (inode == NULL)
        return -ENOENT;
    *handle = (struct medium_handle){.inode = inode, .direct = (op->flags & OP_OPEN_DIRECT) != 0};
    return 0;
}

static int32_t execute_rename_or_unlink(struct medium *medium, const struct op *op)
{
    struct inode *inode = dir_find(&medium->visible, op->name);
    struct dir_change change = {.kind = DIR_UNLINK, .name = op->name};
    if (inode == NULL)
        return -ENOENT;
    if (op->kind == OP_RENAME)
        change = (struct dir_change){
            .kind = DIR_RENAME, .name = op->name, .to = op->target, .inode = inode};
    medium_change(medium, change, false);
    return 0;
}

int32_t medium_execute(struct medium *medium, const struct op *op, uint64_t submitted_at)
{
    switch (op->kind) {
    case OP_OPEN:
        return execute_open(medium, op);
    case OP_RENAME:
    case OP_UNLINK:
        return execute_rename_or_unlink(medium, op);
    case OP_SYNC_DIR:
        dir_sync(medium, submitted_at);
        return 0;
    case OP_ALLOCATE:
        inode_grow(file_of(medium, op), op->offset + op->len, false, medium->clock);
        if ((op->flags & OP_ALLOCATE_ZEROS) != 0)
            inode_zero(file_of(medium, op), op->offset, op->len, medium->clock);
        return 0;
    case OP_READ:
        return (int32_t)inode_read(file_of(medium, op), op->offset, op->data, op->len);
    case OP_WRITE:
        inode_write(file_of(medium, op), op->offset, op->data, op->len,
                    (op->flags & OP_WRITE_DURABLE) != 0, medium->clock);
        return (int32_t)op->len;
    case OP_SYNC:
        inode_sync(file_of(medium, op), submitted_at);
        return 0;
    default:
        KHO_ASSERT(op->kind == OP_CLOSE_FILE && file_of(medium, op) != NULL);
        *medium_handle(medium, op->file) = (struct medium_handle){0};
        return 0;
    }
}

void medium_close_all(struct medium *medium)
{
    for (size_t i = 0; i < medium->handle_count; i++)
        medium->handles[i] = (struct medium_handle){0};
}

void medium_power_cut(struct medium *medium)
{
    medium_close_all(medium);
    medium->change_count = 0;
    dir_assign(medium, &medium->visible, &medium->stable);
    for (struct inode *inode = medium->inodes; inode != NULL; inode = inode->next)
        inode_revert(inode);
}
