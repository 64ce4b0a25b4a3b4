/* blank_manifest.h: the mark with which `kho-node init` declares a shard new (R2).
 *
 * A shard never starts without the file "manifest", because it cannot know what it has lost. A new
 * shard therefore gets a blank manifest, which the first real one replaces atomically before the
 * shard stores anything else. A separate file would not do, because it could outlive the others.
 *
 *    off len field
 *      0   4 magic "kho0"
 *      4   4 shard
 *      8   8 reserved
 *     16  16 incarnation
 *
 * It needs no checksum, because a shard accepts only the exact bytes that it would encode. */
#ifndef KHO_NODE_BASE_BLANK_MANIFEST_H
#define KHO_NODE_BASE_BLANK_MANIFEST_H

#include <internal/base/base.h>

enum { BLANK_MANIFEST_SIZE = 32 };
#define BLANK_MANIFEST_MAGIC 0x306F686Bu /* "kho0" */

static inline void blank_manifest_encode(const struct kho_id *incarnation, uint32_t shard,
                                         uint8_t to[BLANK_MANIFEST_SIZE])
{
    kho_store32(to, BLANK_MANIFEST_MAGIC);
    kho_store32(to + 4, shard);
    kho_store64(to + 8, 0);
    memcpy(to + 16, incarnation->bytes, sizeof incarnation->bytes);
}

/* Returns true if the bytes begin like the blank manifest of any shard. */
static inline bool blank_manifest_detect(const uint8_t *bytes, size_t len)
{
    return len >= BLANK_MANIFEST_SIZE && kho_load32(bytes) == BLANK_MANIFEST_MAGIC;
}

#endif
