/* recover_image.h: an in-memory copy of a shard's directory, as the production store wrote it. It
 * can be corrupted, used by a store, and reset. A reset copies only the pages that changed. */
#ifndef KHO_TESTS_FUZZ_LIB_RECOVER_IMAGE_H
#define KHO_TESTS_FUZZ_LIB_RECOVER_IMAGE_H

#include "node/store/format/block.h"
#include "tests/lib/fake_cipher.h"
#include "tests/lib/node/store_rig.h"

enum {
    IMAGE_FILES = 24,
    IMAGE_FILE_MAX = 1 << 20, /* the size of a segment; all other files are smaller */
    IMAGE_PAGE = 4096,
    IMAGE_RECORDS = 128,
    IMAGE_HEADERS = 512,
    IMAGE_KEYS = 24
};

struct image_file {
    bool there, was_there;
    struct file_name name, was_name;
    uint64_t size, was_size;
    uint64_t was_used; /* the original file has only zeros after this offset */
    uint8_t *data;     /* IMAGE_FILE_MAX bytes */
    uint8_t *was;      /* the original contents; NULL if the store created the file later */
    bool dirty[IMAGE_FILE_MAX / IMAGE_PAGE];
};

/* A record that was written. The image lists them in commit order. */
struct image_record {
    uint32_t collection, number;
    uint64_t counter, sequence;
    uint32_t len; /* RIG_TOMBSTONE for a delete */
    uint8_t *value;
};

/* The position of an on-disk header. */
struct image_header {
    uint8_t file;
    uint8_t kind; /* enum image_header_kind */
    uint32_t offset;
    uint64_t durable; /* for a commit, its durable sequence number */
};
enum image_header_kind {
    HEADER_SEGMENT,
    HEADER_COMMIT,
    HEADER_BLOCK,
    HEADER_FOOTER,
    HEADER_SMALL_FILE
};

struct image {
    struct shard_options options;
    struct fake_cipher cipher; /* used if the options have a master key */
    struct image_file files[IMAGE_FILES];
    uint32_t file_count; /* files in the original image */
    int handles[MEMORY_HANDLES];
    struct image_record records[IMAGE_RECORDS];
    uint32_t record_count;
    struct image_header headers[IMAGE_HEADERS];
    uint32_t header_count;
    uint64_t durable; /* the durable sequence number according to the manifest alone */
    /* Reads of this byte range of this file fail. */
    int bad_file;
    uint64_t bad_from, bad_to;
};

/* Creates the image of a store that stopped cleanly or, if `orderly` is false, of one that crashed
 * under load and has a damage marker from earlier corruption. */
struct image *image_make(bool orderly, bool encrypted);
/* Restores the original contents. */
void image_reset(struct image *image);
size_t image_list(const struct image *image, struct file_found *ret, size_t max);
int image_find(const struct image *image, const struct file_name *name);
/* Marks a range of a file as changed, and returns a pointer to it. */
uint8_t *image_change(struct image *image, uint32_t file, uint64_t offset, uint64_t len);
void image_execute(struct image *image, struct op *op);
/* Returns the key of a record. */
struct rig_key image_key(const struct image_record *record);

#endif
