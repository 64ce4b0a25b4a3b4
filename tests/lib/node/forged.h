/* forged.h: helpers that modify the commits and footers of an in-memory segment file and then
 * recompute their checksums. The result passes every checksum but says something that kho never
 * wrote. */
#ifndef KHO_TESTS_LIB_NODE_FORGED_H
#define KHO_TESTS_LIB_NODE_FORGED_H

#include "node/store/format/footer.h"
#include "node/store/format/manifest.h"
#include "node/store/log/log.h"
#include "node/store/log/prealloc.h"
#include "node/store/recovery/recovery.h"
#include "tests/lib/node/store_fixture.h"

static const struct identity OURS = {.incarnation = {{1, 2, 3, 4, 5, 6, 7, 8, 9}},
                                     .cluster = {{9, 9, 9, 9}}};

/* Makes the current contents of the file durable. */
static inline void file_make_durable(struct inode *file)
{
    memcpy(file->stable, file->data, file->used);
}

/* Finds up to `max` commits in the file and stores their offsets and headers in order. Returns how
 * many it found. */
static inline uint32_t commits_find(const struct inode *file, uint64_t *ret_offsets,
                                    struct commit_header *ret_headers, uint32_t max)
{
    uint32_t count = 0;
    for (uint64_t at = SEGMENT_HEADER; at + SECTOR <= file->used && count < max; at += SECTOR) {
        struct kho_id checksum;
        if (commit_header_decode(file->data + at, &OURS, &ret_headers[count], &checksum) == 0)
            ret_offsets[count++] = at;
    }
    return count;
}

/* Finds up to `max` footers in the file and stores their headers in order. Returns how many it
 * found. */
static inline uint32_t footers_find(const struct inode *file, struct footer_header *ret_headers,
                                    uint32_t max)
{
    uint32_t count = 0;
    for (uint64_t at = SEGMENT_HEADER; at + SECTOR <= file->used && count < max; at += SECTOR)
        count += footer_header_decode(file->data + at, &OURS, &ret_headers[count]) == 0;
    return count;
}

/* Offsets of the footer header fields that tests modify (see footer.h). */
enum { FORGE_LENGTH = 52, FORGE_OFFSET = 56, FORGE_FROM = 64, FORGE_PREDECESSOR = 136 };
enum { FORGE_BODY_HASH = 160, FORGE_CHECKSUM = 176 };

/* Recomputes the checksums of the modified footer at offset `at`. */
static inline void footer_reseal(struct inode *file, uint64_t at)
{
    uint8_t *bytes = file->data + at;
    struct kho_id hash = content_hash(bytes + FOOTER_HEADER, kho_load32(bytes + 108));
    memcpy(bytes + FORGE_BODY_HASH, hash.bytes, 16);
    hash = content_hash(bytes, FORGE_CHECKSUM);
    memcpy(bytes + FORGE_CHECKSUM, hash.bytes, 16);
    file_make_durable(file);
}

/* Replaces the header of the commit at offset `at`. The rest of the commit is unchanged. */
static inline void commit_reseal(struct inode *file, uint64_t at,
                                 const struct commit_header *header)
{
    struct kho_id checksum;
    commit_header_encode(header, &OURS, file->data + at, &checksum);
    file_make_durable(file);
}

#endif
