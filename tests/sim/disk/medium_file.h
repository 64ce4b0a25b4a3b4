/* medium_file.h: reads a shard's manifest, map and segment footers directly from its disk.
 *
 * Like the rest of the parser (medium_scan.h), it follows the format descriptions in manifest.h,
 * map.h and footer.h, and shares no code with the node. */
#ifndef KHO_TESTS_SIM_DISK_MEDIUM_FILE_H
#define KHO_TESTS_SIM_DISK_MEDIUM_FILE_H

#include "tests/sim/disk/disk.h"
#include <internal/proto/cipher.h>

/* Offsets in the manifest (M_), in its entry for a segment (S_) and in its envelope (E_). */
enum {
    M_ENCRYPTED = 248,
    M_LENGTH = 8,
    M_CHECKSUM = 16,
    M_CLUSTER = 32,
    M_INCARNATION = 48,
    M_SHARD = 64,
    M_SEGMENTS = 116,
    M_HEADER = 256,
    M_SEGMENT_SIZE = 160,
    M_CHECKPOINT_SIZE = 4096,
    S_ID = 0,
    S_SIZE = 8,
    S_SEALED = 20,
    S_FLAGS = 23,
    S_FLAG_COLD = 8,
    S_END = 24,
    S_FOOTER = 40,
    E_MAP_KEY = 0,
    E_MAP_TAG = 32,
    E_KEYS = 72
};

/* The identity that data must carry to belong to this shard. */
struct medium_owner {
    struct kho_id cluster, incarnation;
    uint32_t shard;
    const struct keyring *keyring; /* needed only for an encrypted shard */
};

/* Reads a file up to its last non-zero byte, and stores that length in `*ret_len`. Returns a buffer
 * with those bytes followed by `slack` zeros, or NULL if the file does not exist. The caller frees
 * the buffer. */
uint8_t *medium_read_file(const struct vdisk *disk, struct file_name name, size_t slack,
                          size_t *ret_len);
/* Computes XXH3-128 in canonical byte order. */
void medium_hash(const uint8_t *bytes, size_t len, uint64_t seed, uint8_t ret[16]);
bool medium_hash_matches(const uint8_t *bytes, size_t len, uint64_t seed, const uint8_t *expected);

/* Returns the manifest if it is intact and belongs to `owner`, otherwise NULL. The cluster id is
 * not compared, because the shard may have no map yet. The caller frees the buffer. */
uint8_t *medium_read_manifest(const struct vdisk *disk, const struct medium_owner *owner);
/* Returns the entry of the segment with this index in an intact manifest. */
const uint8_t *medium_manifest_segment(const uint8_t *manifest, uint32_t index);
bool medium_manifest_is_encrypted(const uint8_t *manifest);
/* Returns the decrypted contents of the manifest's envelope, whose fields are at the offsets E_*.
 * Returns NULL if the keyring cannot open it. The caller frees the buffer. */
uint8_t *medium_manifest_open(const uint8_t *manifest, const struct keyring *keyring);
/* Returns the length that the manifest's header states, without checking it; 0 if there is none. */
uint64_t medium_manifest_length(const struct vdisk *disk);
/* Returns true if the disk has an encrypted manifest that records exactly this map. */
bool medium_manifest_records_map(const struct vdisk *disk, const struct medium_owner *owner,
                                 struct crypto_bytes map);
/* Returns FILE_MANIFEST or FILE_MAP if that file must prevent a start, because it is corrupt, is
 * unreadable or belongs to another data directory, or is a missing manifest. Otherwise returns 0.
 */
uint8_t medium_startup_blocking_file(const struct vdisk *disk, const struct medium_owner *owner);

struct medium_footer {
    struct file_name name; /* the footer's segment */
    uint64_t offset;
    uint32_t used, length; /* size in bytes: `used` without the zero padding, `length` with it */
};

/* Chooses a random footer of a random sealed segment. Returns false if there is none, or if that
 * segment already has a damaged footer. */
bool medium_pick_footer(const struct vdisk *disk, const struct medium_owner *owner,
                        struct kho_random *rng, struct medium_footer *ret_footer);
/* Returns true if the 192 bytes at `bytes` are an intact footer header for this location. */
bool medium_is_footer_header(const uint8_t *bytes, uint64_t segment, uint64_t offset);

#endif
