/* manifest_keys.h: the envelope (proto/cipher.h) that ends the manifest of an encrypted shard. It
 * holds the shard's secrets, and authenticates the manifest from byte 32 up to the envelope.
 *
 * Contents (24 bytes, and 32 per listed segment)
 *    off len field
 *      0  16 secret       see manifest.h; the field in the header is then zero
 *     16   8 encrypted_from  the id of the first encrypted segment: 1 to `next_segment`
 *     24   … the data keys, in the order of the list of segments; zeros for a segment that is
 *            not encrypted
 *
 * A data key is durable before it is used, because the log writes only to segments that a durable
 * manifest lists. It is removed from the manifest together with its segment. To rotate the master
 * key, only the manifest is written again.
 *
 * The checkpoint is not authenticated. Somebody who changes it can hide the loss of the newest
 * commits, as they can by restoring an older copy of the whole directory. */
#ifndef KHO_NODE_STORE_FORMAT_MANIFEST_KEYS_H
#define KHO_NODE_STORE_FORMAT_MANIFEST_KEYS_H

#include "node/store/format/manifest.h"

/* Marks all future segments as encrypted, unless they already are, and draws the nonce prefix.
 * Call it in each start with a master key, before anything is written. */
void manifest_encrypt(struct manifest *manifest);
/* Gives a new segment its data key, if it is encrypted. */
void manifest_draw_key(const struct manifest *manifest, struct segment *segment);

/* The remaining functions are for manifest.c. */

/* Returns the length of the envelope in a manifest that lists this many segments. */
uint64_t manifest_keys_length(uint32_t segments);
/* Writes the envelope at `envelope`. `rest` is the part of the file that it authenticates. */
void manifest_keys_encode(const struct manifest *manifest, struct crypto_bytes rest,
                          uint8_t *envelope);
/* Opens the envelope, and completes a manifest whose segments have been decoded. Returns 0,
 * KHO_EWRONGKEY, KHO_ECHECKSUM, KHO_EMALFORMED or -ENOMEM. */
int manifest_keys_decode(struct manifest *manifest, struct crypto_bytes rest,
                         const uint8_t *envelope);

#endif
