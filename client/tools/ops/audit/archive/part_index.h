/* part_index.h: the index of a compressed volume, which says in which of its parts a key or a group
 * may have entries. Like the other index (index.h), it depends only on its volume.
 *
 * It is a pack (pack.h), whose own parts are called sections here.
 *
 * Sections 0 to 256 are sorted sets of the numbers 256 * term + part. Each number is stored in 4
 * bytes, as its difference from the previous one.
 *   0 to 255   the keys, and the ranges within one prefix (struct index_row). The section is
 *              the low byte of the partition. The term is its high byte, followed by the prefix
 *   256        all other rows. The term is their bucket, or one of enum part_term
 *
 * Section 257 counts the pages of feeds, because a mirror has some in every part. It has one item
 * (format.h) for all pages that differ only in their time. Its block has the CLIENT and the RANGE
 * entry, and the time of the first page. `previous_ms` is the time of the last page, and `expected`
 * is their number. The section is empty if the volume has too many different pages.
 *
 * Section 258
 *   off len field
 *     0   4 volume       its number
 *     4   4 length       of the uncompressed volume
 *     8   8 from_ms      the earliest time of an entry or a gap
 *    16   8 until_ms     the latest one
 *    24   1 has_notes */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_PART_INDEX_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_PART_INDEX_H

#include "client/tools/ops/audit/archive/index.h"

enum part_term { TERM_NOTES = INDEX_BUCKETS, TERM_FEEDS, TERMS };
enum { PART_INDEX_FEEDS = 257 }; /* the section, for pack_read() */

/* Returns the index of an uncompressed volume, which the caller frees. */
uint8_t *part_index_build(struct crypto_bytes volume, uint32_t number, size_t *ret_len);
/* Compares the contents of two indexes, whose bytes also depend on the version of zstd. */
bool part_index_equal(struct crypto_bytes a, struct crypto_bytes b);

/* Returns false unless this is such an index, and belongs to this volume. */
bool part_index_open(struct crypto_bytes index, uint32_t number, size_t *ret_volume_len,
                     struct summary *ret_summary);
/* These set the flags of the parts that have a position, or one of the wanted terms of section 256.
 * They return false if the index is damaged. */
bool part_index_find_keys(struct crypto_bytes index, uint16_t partition, uint16_t prefix,
                          bool parts[VOLUME_PARTS]);
bool part_index_find_others(struct crypto_bytes index, const bool wanted[TERMS],
                            bool parts[VOLUME_PARTS]);

#endif
