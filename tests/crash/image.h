/* image.h: an in-memory snapshot of a directory and its files. Images are copy-on-write, so a copy
 * takes microseconds.
 *
 * Files have numbers, like inodes, so that a file's data and its name can survive independently.
 * Pages that have only ever held zeros are not allocated. */
#ifndef KHO_TESTS_CRASH_IMAGE_H
#define KHO_TESTS_CRASH_IMAGE_H

#include "node/base/op.h"

enum {
    IMAGE_SECTOR = 512,
    IMAGE_PAGE = 4096,
    IMAGE_PAGES = 272, /* per file: enough for a segment of the minimum size, or a manifest */
    IMAGE_FILES = 48,
    IMAGE_ENTRIES = 48
};

struct image_page {
    uint32_t refs;
    uint8_t bytes[IMAGE_PAGE];
};

struct image_file {
    uint32_t refs;
    uint64_t size;
    uint64_t sum; /* sum of the hashes of its sectors */
    struct image_page *pages[IMAGE_PAGES];
};

struct image_entry {
    struct file_name name;
    uint16_t file;
};

struct image {
    struct image_file *files[IMAGE_FILES]; /* NULL: no such file */
    struct image_entry entries[IMAGE_ENTRIES];
    uint32_t entry_count;
};

/* Copies an image. `to` must be zeroed or hold an image, which is released. */
void image_copy(struct image *to, const struct image *from);
void image_clear(struct image *image);
/* Returns a hash of the names and contents of all files that have a name. */
uint64_t image_hash(const struct image *image);

/* Creates an empty file without a name. The file number must be unused. */
void image_file_make(struct image *image, uint16_t file);
void image_file_drop(struct image *image, uint16_t file);
void image_sector_write(struct image *image, uint16_t file, uint32_t sector, const uint8_t *bytes);
bool image_sector_equal(const struct image *image, uint16_t file, uint32_t sector,
                        const uint8_t *bytes);
void image_resize(struct image *image, uint16_t file, uint64_t size);
/* Returns the number of bytes read, which is less than `len` at the end of the file. */
uint32_t image_read(const struct image *image, uint16_t file, uint64_t offset, uint8_t *to,
                    uint32_t len);

struct image_entry *image_find(struct image *image, const struct file_name *name);
void image_link(struct image *image, const struct file_name *name, uint16_t file);
void image_unlink(struct image *image, const struct file_name *name);
/* Renames a file. Does nothing if `from` does not exist. */
void image_rename(struct image *image, const struct file_name *from, const struct file_name *to);

#endif
