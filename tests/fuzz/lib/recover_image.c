/* recover_image.c: builds an image with the store rig, and executes a store's file ops on it (see
 * recover_image.h). */
#include "tests/fuzz/lib/recover_image.h"

#include "node/store/format/footer.h"
#include "node/store/format/manifest.h"
#include "node/store/format/segment.h"

#include <errno.h>

/* --- Building the image ----------------------------------------------------------------------- */

static const uint64_t T0 = 1700000000000ull << KHO_COUNTER_TIME_BITS;

struct rig_key image_key(const struct image_record *record)
{
    return rig_key(record->collection, record->number);
}

static void record_put(struct image *image, struct rig *rig, uint32_t number, uint32_t len)
{
    KHO_ASSERT(image->record_count < IMAGE_RECORDS);
    struct image_record *r = &image->records[image->record_count];
    *r = (struct image_record){.collection = 1 + number % 2,
                               .number = number,
                               .counter = T0 + image->record_count,
                               .len = len};
    struct rig_key key = image_key(r);
    uint64_t seed = image->record_count + 1;
    while (rig_put(rig, &key, r->counter, seed, len, false, &r->sequence) == -EAGAIN)
        rig_run(rig);
    r->value = rig_value(seed, len == RIG_TOMBSTONE ? 0 : len);
    image->record_count++;
}

/* Writes a few records per step, including deletes. */
static void story(struct image *image, struct rig *rig, uint32_t steps, uint32_t salt)
{
    for (uint32_t step = 0; step < steps; step++) {
        for (uint32_t i = 0; i < 1 + step % 3; i++) {
            uint32_t n = salt + step * 7 + i;
            record_put(image, rig, n % IMAGE_KEYS, n % 5 == 4 ? RIG_TOMBSTONE : 60 + n % 700);
        }
        rig_run(rig);
    }
}

static void file_take(struct image *image, struct file_name name, const struct inode *from)
{
    KHO_ASSERT(image->file_count < IMAGE_FILES && from->size <= IMAGE_FILE_MAX);
    struct image_file *f = &image->files[image->file_count++];
    *f = (struct image_file){.was = {name, from->size, from->used, calloc(1, IMAGE_FILE_MAX)}};
    KHO_ASSERT(f->was.data != NULL);
    inode_read(from, 0, f->was.data, from->size);
    /* The directory is never synced later, so this stable name keeps the file allocated. */
    f->now = medium_put(&image->disk.medium, name, f->was.data, from->size);
    inode_map(f->now, IMAGE_FILE_MAX);
}

static void header_add(struct image *image, uint32_t file, enum image_header_kind kind,
                       uint64_t offset, uint64_t durable)
{
    KHO_ASSERT(image->header_count < IMAGE_HEADERS);
    image->headers[image->header_count++] = (struct image_header){
        .file = (uint8_t)file, .kind = kind, .offset = (uint32_t)offset, .durable = durable};
}

static void segment_headers(struct image *image, uint32_t file, const struct identity *identity)
{
    const uint8_t *bytes = image->files[file].was.data;
    uint64_t at = segment_start(image->options.alignment);
    header_add(image, file, HEADER_SEGMENT, 0, 0);
    while (at < image->files[file].was.used) {
        struct commit_header commit;
        struct footer_header footer;
        struct block_header block;
        struct kho_id checksum;
        if (commit_header_decode(bytes + at, identity, &commit, &checksum) == 0) {
            uint32_t next = COMMIT_HEADER;
            header_add(image, file, HEADER_COMMIT, at, commit.durable);
            while (commit_next_block(bytes + at, &commit, identity, &next, &block) == 1)
                header_add(image, file, HEADER_BLOCK, block.offset, 0);
            at += commit.length;
        } else if (footer_header_decode(bytes + at, identity, &footer) == 0) {
            header_add(image, file, HEADER_FOOTER, at, 0);
            at += footer.length;
        } else {
            at += image->options.alignment;
        }
    }
}

/* Returns the identity of the segment with this id. One that is not listed holds no commit. */
static struct identity identity_of(const struct manifest *manifest, uint64_t id)
{
    for (uint32_t i = 0; i < manifest->segments.count; i++)
        if (manifest_segment(manifest, i)->id == id)
            return manifest_segment_identity(manifest, manifest_segment(manifest, i));
    return manifest->identity;
}

/* Finds the headers of all files, and the sequence that the manifest proves durable. */
static void files_parse(struct image *image)
{
    const struct inode *file = memory_disk_file(&image->disk, FILE_MANIFEST, 0);
    struct shard_env env;
    struct manifest manifest;
    env_init(&env, 64u << 20, 1);
    manifest_init(&manifest, &env);
    manifest.cipher = image->options.cipher;
    manifest.keyring = image->options.keyring.count > 0 ? &image->options.keyring : NULL;
    int error = manifest_decode(&manifest, file->data, file->size);
    KHO_ASSERT(error == 0);
    image->durable = kho_max(manifest.durable, manifest.base);
    for (uint32_t i = 0; i < manifest.segments.count; i++)
        if (manifest_segment(&manifest, i)->sealed)
            image->durable = kho_max(image->durable, manifest_segment(&manifest, i)->last_sequence);
    for (uint32_t i = 0; i < image->file_count; i++) {
        struct identity identity = identity_of(&manifest, image->files[i].was.name.id);
        if (image->files[i].was.name.kind == FILE_SEGMENT)
            segment_headers(image, i, &identity);
        else
            header_add(image, i, HEADER_SMALL_FILE, 0, 0);
    }
    manifest_fini(&manifest);
}

static void options_make(struct shard_options *options)
{
    options->segment_bytes = IMAGE_FILE_MAX;
    options->commits_max = 1;
    options->memory_max = 64u << 20;
    options->footer_entries = 12;
    options->reserve_bytes = 0;
}

/* Fills the first segment and continues the log in the second. Unless `orderly` is set, it then
 * corrupts the first segment, lets the store detect that, and crashes the store. */
static void rig_story(struct image *image, struct rig *rig, bool orderly)
{
    rig_ready(rig);
    story(image, rig, 12, 0);
    for (uint32_t i = 0; i < 4; i++) {
        record_put(image, rig, 2 + i, 240000);
        rig_run(rig);
    }
    story(image, rig, 10, 3);
    rig_pass(rig, 60);
    if (orderly) {
        rig_stop(rig);
        return;
    }
    struct rig_key key = image_key(&image->records[1]);
    struct inode *first = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    for (uint64_t at = 4096 + 400; at < 40000; at += 4096)
        memory_disk_flip(first, at, 4);
    (void)rig_check(rig, &key, T0 + 1, 2, 60);
    rig_crash(rig);
    KHO_ASSERT(store_phase(rig->store) == STORE_READY);
    story(image, rig, 6, 11);
    rig_pass(rig, 60);
    story(image, rig, 1, 5);
}

struct image *image_make(bool orderly, bool encrypted)
{
    struct image *image = calloc(1, sizeof *image);
    struct rig *rig = malloc(sizeof *rig);
    KHO_ASSERT(image != NULL && rig != NULL);
    rig_init(rig);
    options_make(&rig->options);
    fake_cipher_init(&image->cipher, 100);
    rig->options.cipher = &image->cipher.cipher;
    if (encrypted)
        fake_keyring_add(&rig->options.keyring, 1);
    image->options = rig->options;
    rig_story(image, rig, orderly);
    for (uint32_t i = 0; i < MEMORY_FILES; i++) {
        const struct inode *file = medium_inode(&rig->disk.medium, i);
        const struct file_name *name = dir_name_of(&rig->disk.medium.visible, file);
        if (name != NULL)
            file_take(image, *name, file);
    }
    rig_fini(rig);
    free(rig);
    files_parse(image);
    image_reset(image);
    return image;
}

/* --- File ops --------------------------------------------------------------------------------- */

void image_reset(struct image *image)
{
    image->disk.free_bytes = 1ull << 40;
    image->bad_file = -1;
    fake_cipher_init(&image->cipher, 101);
    for (uint32_t i = 0; i < image->file_count; i++) {
        struct image_file *f = &image->files[i];
        f->removed = false;
        f->name = f->was.name;
        f->now->size = f->was.size;
        for (size_t at = 0; at < IMAGE_FILE_MAX; at += IMAGE_PAGE)
            if (f->dirty[at / IMAGE_PAGE])
                memcpy(f->now->data + at, f->was.data + at, IMAGE_PAGE);
        memset(f->dirty, 0, sizeof f->dirty);
    }
}

void image_link(struct image *image)
{
    struct medium *medium = &image->disk.medium;
    medium->visible.count = medium->change_count = 0;
    for (const struct image_file *f = image->files; f < image->files + image->file_count; f++)
        if (!f->removed && dir_find(&medium->visible, f->name) == NULL)
            dir_apply(&medium->visible,
                      (struct dir_change){.kind = DIR_CREATE, .name = f->name, .inode = f->now});
}

uint8_t *image_change(struct image *image, uint32_t file, uint64_t offset, uint64_t len)
{
    KHO_ASSERT(offset + len <= IMAGE_FILE_MAX && file < image->file_count);
    for (uint64_t p = offset / IMAGE_PAGE; p * IMAGE_PAGE < offset + len; p++)
        image->files[file].dirty[p] = true;
    return image->files[file].now->data + offset;
}

void image_execute(struct image *image, struct op *op)
{
    bool grows = op->kind == OP_WRITE || op->kind == OP_ALLOCATE;
    int file = -1;
    if (grows || op->kind == OP_READ)
        file = (int)medium_handle(&image->disk.medium, op->file)->inode->number;
    if (op->kind == OP_SYNC || op->kind == OP_SYNC_DIR)
        op->result = 0; /* the power never fails */
    else if (op->kind == OP_ALLOCATE && (op->flags & OP_ALLOCATE_ZEROS) != 0)
        op->result = -EOPNOTSUPP;
    else if (grows && (op->kind == OP_WRITE ? op->offset : 0) + op->len > IMAGE_FILE_MAX)
        op->result = -ENOSPC;
    else if (op->kind == OP_READ && file == image->bad_file && op->offset < image->bad_to &&
             op->offset + op->len > image->bad_from)
        op->result = -EIO;
    else
        memory_disk_execute(&image->disk, op);
    if (op->kind == OP_WRITE && op->result > 0 && (uint32_t)file < image->file_count)
        image_change(image, (uint32_t)file, op->offset, op->len);
}
