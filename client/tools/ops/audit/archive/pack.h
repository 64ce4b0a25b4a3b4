/* pack.h: compresses a sequence of parts, so that each part can be read alone.
 *
 * A pack is an ordinary Zstandard file (RFC 8878), so `zstd -dc` prints its contents. It has one
 * frame with a checksum per part, after this skippable frame:
 *   off len field
 *     0   4 magic        0x184D2A5B
 *     4   4 table_len    8 bytes per part
 *     8   … for each part: the end of its frame in the file (4), and its end in the contents (4) */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_PACK_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_PACK_H

#include "client/tools/ops/audit/archive/format.h"

/* Returns a pack of `count` parts, which the caller frees. */
uint8_t *pack_build(const struct crypto_bytes *parts, uint32_t count, size_t *ret_len);
/* Returns the number of parts, or 0 if the file is not a pack. */
uint32_t pack_count(struct crypto_bytes file);
/* Returns the offset of a part in the contents, or their length if `part` is pack_count(). The file
 * is untrusted, so this may be any number. */
size_t pack_offset(struct crypto_bytes file, uint32_t part);
/* Decompresses a part, and returns it for the caller to free. *ret_part refers to the same bytes.
 * Returns NULL, with an empty *ret_part, if the part is missing, damaged or beyond VOLUME_MAX. */
uint8_t *pack_read(struct crypto_bytes file, uint32_t part, struct crypto_bytes *ret_part);

#endif
