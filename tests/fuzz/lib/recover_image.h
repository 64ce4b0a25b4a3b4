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

/* A file of the original image. Its index is the number of its inode. */
struct image_file {
    struct {
        struct file_name name;
        uint64_t size, used;
        uint8_t *data; /* IMAGE_FILE_MAX bytes */
    } was;
    struct inode *now;     /* mapped, with IMAGE_FILE_MAX bytes */
    struct file_name name; /* the name that image_link() gives it, unless it is `removed` */
    bool removed;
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
    struct memory_disk disk;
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
/* Builds the directory. Of several files with the same name, it keeps the first. */
void image_link(struct image *image);
/* Marks a range of a file as changed, and returns a pointer to it. */
uint8_t *image_change(struct image *image, uint32_t file, uint64_t offset, uint64_t len);
/* Executes an operation on the disk, which has no room for a file above IMAGE_FILE_MAX. */
void image_execute(struct image *image, struct op *op);
/* Returns the key of a record. */
struct rig_key image_key(const struct image_record *record);

#endif
