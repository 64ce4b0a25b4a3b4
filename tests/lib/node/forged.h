/* forged.h: the commits and footers of a segment file in memory, changed and sealed anew: bytes
 * whose hashes are right and that say what kho never wrote. */
#ifndef KHO_TESTS_UNIT_FORGED_H
#define KHO_TESTS_UNIT_FORGED_H

#include "node/store/format/footer.h"
#include "node/store/format/manifest.h"
#include "node/store/log/log.h"
#include "node/store/log/prealloc.h"
#include "node/store/recovery/recovery.h"
#include "tests/lib/node/store_fixture.h"

static const struct identity OURS = {.incarnation = {{1, 2, 3, 4, 5, 6, 7, 8, 9}},
                                     .cluster = {{9, 9, 9, 9}}};

/* Both copies of the file's bytes are what the volatile one is now. */
static inline void file_settle(struct memory_file *file)
{
    file->used = file->stable_used = kho_max(file->used, file->stable_used);
    memcpy(file->stable, file->data, file->used);
}

/* The commits of the file, as many as `max`: their offsets, in order. Returns how many. */
static inline uint32_t commits_find(const struct memory_file *file, uint64_t *ret_offsets,
                                    struct commit_head *ret_heads, uint32_t max)
{
    uint32_t count = 0;
    for (uint64_t at = SEGMENT_HEAD; at + SECTOR <= file->used && count < max; at += SECTOR) {
        struct kho_id checksum;
        if (commit_head_decode(file->data + at, &OURS, &ret_heads[count], &checksum) == 0)
            ret_offsets[count++] = at;
    }
    return count;
}

/* The footers of the file, likewise. */
static inline uint32_t footers_find(const struct memory_file *file, struct footer_head *ret_heads,
                                    uint32_t max)
{
    uint32_t count = 0;
    for (uint64_t at = SEGMENT_HEAD; at + SECTOR <= file->used && count < max; at += SECTOR)
        count += footer_head_decode(file->data + at, &OURS, &ret_heads[count]) == 0;
    return count;
}

/* Where the fields of a footer's head lie that a test changes (footer.h). */
enum { FORGE_LENGTH = 52, FORGE_OFFSET = 56, FORGE_FROM = 64, FORGE_PREDECESSOR = 136 };
enum { FORGE_BODY_HASH = 160, FORGE_CHECKSUM = 176 };

/* Makes the hashes of a footer right again after its bytes were changed. */
static inline void footer_reseal(struct memory_file *file, uint64_t at)
{
    uint8_t *bytes = file->data + at;
    struct kho_id hash = hash128(bytes + FOOTER_HEAD, kho_load32(bytes + 108));
    memcpy(bytes + FORGE_BODY_HASH, hash.bytes, 16);
    hash = hash128(bytes, FORGE_CHECKSUM);
    memcpy(bytes + FORGE_CHECKSUM, hash.bytes, 16);
    file_settle(file);
}

/* Changes the head of a commit, and nothing else of it. */
static inline void commit_reseal(struct memory_file *file, uint64_t at,
                                 const struct commit_head *head)
{
    struct kho_id checksum;
    commit_head_encode(head, &OURS, file->data + at, &checksum);
    file_settle(file);
}

#endif
