/* manifest_keys.h: the envelope (proto/cipher.h) that ends the manifest of an encrypted shard. It
 * holds the shard's secrets, and authenticates the manifest from byte 32 up to the envelope.
 *
 * Contents (72 bytes, and 32 per listed segment)
 *    off len field
 *      0  32 map_key      random, and never changed
 *     32  32 map_tag      the tag of the shard's map: its HMAC-SHA-256 under `map_key`
 *     64   8 map_epoch    the epoch of that map; 0 until the shard has one
 *     72   … the data keys, in the order of the list of segments
 *
 * The map decides who may read the records, so the shard must not trust the file "map". It stores a
 * new map with its tag appended, then records the tag here, and only then uses the map. A start
 * accepts the recorded map, even if it was copied from another node. It also accepts a map with the
 * right tag appended that is not older, because a crash may fall between the two writes. No
 * certificate is involved, so an expired signer cannot prevent a start.
 *
 * A data key is durable before it is used, because the log writes only to segments that a durable
 * manifest lists. It is removed from the manifest together with its segment. To rotate the master
 * key, only the manifest is written again.
 *
 * The checkpoint is not authenticated. Somebody who changes it can hide the loss of the newest
 * commits, as they can by restoring an older copy of the whole directory. */
#ifndef KHO_NODE_STORE_FORMAT_MANIFEST_KEYS_H
#define KHO_NODE_STORE_FORMAT_MANIFEST_KEYS_H

#include <internal/proto/map.h>

#include "node/store/format/manifest.h"

enum { MAP_TAG_SIZE = CIPHER_KEY_SIZE };

/* Generates a random nonce prefix and, for a new shard, the map key. If there is a master key, call
 * it at each startup before anything is written. */
void manifest_keys_start(struct manifest *manifest);
struct cipher_key manifest_map_tag(const struct manifest *manifest, const struct map *map);
/* Stores the HMAC and epoch of a durable map in the manifest. Returns true if they changed. */
bool manifest_record_map(struct manifest *manifest, const struct map *map);
/* Returns true if the shard may start with this map. `rest` is what follows the map in its file. */
bool manifest_accepts_map(const struct manifest *manifest, const struct map *map,
                          struct crypto_bytes rest);
/* Generates a random data key for a new segment, if the segment is encrypted. */
void manifest_draw_key(const struct manifest *manifest, struct segment *segment);

/* The remaining functions are for manifest.c. */

/* Returns the length of the envelope in a manifest that lists this many segments. */
uint64_t manifest_keys_length(uint32_t segments);
/* Writes the envelope at `envelope`. `rest` is the part of the file that it authenticates. */
void manifest_keys_encode(const struct manifest *manifest, struct crypto_bytes rest,
                          uint8_t *envelope);
/* Decrypts the envelope, and stores its keys in the manifest, whose segments must already be
 * decoded. Returns 0, KHO_EWRONGKEY, KHO_ECHECKSUM or -ENOMEM. */
int manifest_keys_decode(struct manifest *manifest, struct crypto_bytes rest,
                         const uint8_t *envelope);

#endif
