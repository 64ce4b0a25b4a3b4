/* medium_file.h: the small files of a shard's folder and the footers of its segments, found by
 * reading the bytes of its disk.
 *
 * Written, like the rest of the parser (medium_scan.h), from the head comments of manifest.h, map.h
 * and footer.h, and sharing no code with the node. */
#ifndef KHO_SIM_MEDIUM_FILE_H
#define KHO_SIM_MEDIUM_FILE_H

#include "tests/sim/disk/disk.h"

/* Offsets in the manifest, and of what it says of a segment. */
enum {
    M_LENGTH = 8,
    M_CHECKSUM = 16,
    M_CLUSTER = 32,
    M_INCARNATION = 48,
    M_SHARD = 64,
    M_SEGMENTS = 116,
    M_HEAD = 192,
    M_SEGMENT_SIZE = 88,
    M_CHECKPOINT_SIZE = 4096,
    S_ID = 0,
    S_SIZE = 8,
    S_SEALED = 20,
    S_END = 24,
    S_FOOTER = 40
};

/* Whose bytes count. */
struct medium_owner {
    struct kho_id cluster, incarnation;
    uint32_t shard;
};

/* All bytes of a file up to the last that isn't zero, `*ret_len` of them and `slack` zeros behind
 * them; NULL without such a file. Owned by the caller. */
uint8_t *medium_bytes(const struct vdisk *disk, struct file_name name, size_t slack,
                      size_t *ret_len);
/* XXH3-128, in canonical order. */
void medium_hash(const uint8_t *bytes, size_t len, uint64_t seed, uint8_t ret[16]);
bool medium_hash_is(const uint8_t *bytes, size_t len, uint64_t seed, const uint8_t *expected);

/* The manifest, if it is whole and of this folder (whose cluster isn't compared: no map may have
 * come yet); else NULL. Owned by the caller. */
uint8_t *medium_manifest(const struct vdisk *disk, const struct medium_owner *owner);
/* Returns the length that the manifest's header states, without checking it; 0 if there is none. */
uint64_t medium_manifest_length(const struct vdisk *disk);
/* Which file a start must refuse, since it is there and isn't whole, can't be read, or is another
 * folder's: FILE_MANIFEST or FILE_MAP; 0: neither. */
uint8_t medium_broken(const struct vdisk *disk, const struct medium_owner *owner);

struct medium_footer {
    struct file_name name; /* of its segment */
    uint64_t offset;
    uint32_t used, length; /* without the zeros at its end; with them */
};

/* A footer that the dice choose, of a sealed segment that still has all of them. False: they chose
 * none. */
bool medium_footer_draw(const struct vdisk *disk, const struct medium_owner *owner,
                        struct kho_random *dice, struct medium_footer *ret_footer);

#endif
