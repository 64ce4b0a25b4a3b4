/* medium_scan.h: finds the records on a shard's disk by reading its bytes.
 *
 * This is an independent parser. It follows the format descriptions in manifest.h, block.h,
 * encryption.h, record.h and value_codec.h, and shares no code with the node. It takes the live
 * segments from the manifest, finds every intact block at any offset in them, and lists the records
 * of those blocks. It omits data that no read could return, because of an unreadable sector or a
 * wrong checksum. */
#ifndef KHO_TESTS_SIM_DISK_MEDIUM_SCAN_H
#define KHO_TESTS_SIM_DISK_MEDIUM_SCAN_H

#include "tests/sim/disk/medium_file.h"
#include <internal/proto/version.h>

struct medium_record {
    uint32_t collection;
    uint32_t key_offset, key_len; /* range in the scan's `keys` */
    bool tombstone;
    uint32_t value_len; /* uncompressed */
    struct version version;
    struct version origin;    /* the version that clients see */
    struct kho_id hash;       /* hash of the value, computed by the scan */
    uint64_t segment, offset; /* location of the first block in which it was found */
    uint64_t epoch;           /* epoch of its commit; the highest if there are several copies */
    /* The record's estimated share of its segment's stored bytes, assuming that all records
     * compress equally. If there are several copies, this is the largest share. */
    uint64_t stored_bytes;
    bool sealed; /* some copy is in a sealed segment */
};

struct medium_scan {
    struct medium_record *records; /* sorted by collection, key and version; no duplicates */
    size_t count, capacity;
    uint8_t *keys;
    size_t keys_len, keys_capacity;
    uint64_t segments, blocks;
    uint64_t corrupt_blocks; /* blocks with a valid header and a corrupt body */
    uint64_t copies;         /* records found, including duplicates */
    /* The number of sealed segments, the size of their files, and the bytes in them that belong to
     * the newest version of a key. */
    uint64_t sealed_segments, sealed_bytes, sealed_live_bytes;
    /* Describes the first inconsistency found in data with valid checksums, which can only be a bug
     * of the node. It is an empty string if there is none. */
    char error[160];
};

/* Scans a disk. Returns false, with an empty scan, if there is no valid manifest that the owner's
 * keys open. The caller frees the scan with medium_scan_fini(). */
bool medium_scan_disk(struct medium_scan *ret_scan, const struct vdisk *disk,
                      const struct medium_owner *owner);
void medium_scan_fini(struct medium_scan *scan);

/* Returns the newest intact version of a key, or NULL. */
const struct medium_record *medium_scan_newest(const struct medium_scan *scan, uint32_t collection,
                                               const void *key, size_t key_len);
/* Returns true if record `i` is the newest version of its key. */
bool medium_scan_is_newest(const struct medium_scan *scan, size_t i);

#endif
