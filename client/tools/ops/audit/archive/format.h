/* format.h: the format of an auditor's archive, which holds the audit logs of one cluster.
 *
 * The blocks of the nodes are appended to files called volumes. A checkpoint is the auditor's
 * signed summary of the archive at one time. It is unrelated to the checkpoint of a shard's
 * manifest.
 *
 * The archive is a directory with these files:
 *   head        the latest checkpoint. Replacing it commits everything that was appended before
 *   maps        the signed cluster maps (proto/map.h) that introduced a node key or the name of a
 *               collection, or that turned its auditing off or on, one after the other
 *   NUMBER.log  a volume. Volumes are numbered from 1, and only the last one grows
 *   NUMBER.idx  the index of a volume that is not the last one (index.h, part_index.h)
 *   periods     the times that the volumes cover (periods.h)
 *   checked     how far the collector has verified the volumes (base/rotation.h)
 *   lock        locked by the collector
 *   tally       see base/tally.h
 *
 * The nodes' signatures prove what is in the archive, and the auditor's signatures on the
 * checkpoints prove that nothing has been left out. Integers are little-endian.
 *
 * Checkpoint
 *   off len field
 *     0   4 magic "khoK"
 *     4   2 format           2
 *     6   2 signature_len
 *     8  16 cluster
 *    24   8 time_ms          when it was signed
 *    32   4 first_volume     the retention period has removed all earlier volumes
 *    36   4 volume           the last volume, or 0 if there is none yet
 *    40   4 length           of that volume; later bytes are not committed
 *    44   4 chain_count
 *    48  32 volume_hash      of those bytes; see volume_hash_start() and volume_hash_add()
 *    80   8 maps_length      of the file `maps`; later bytes are not committed
 *    88  32 maps_hash        zero at first; then SHA-256(maps_hash, map) for each map in turn
 *   120   8 expired_ms       when the last removed volume was ended, or 0
 *   128   4 retention_s      the retention period that removed it, or 0
 *   132   4 certificate_len
 *   136   … chains, and then the auditor's certificate chain (proto/crypto.h)
 *         … signature        of the text "kho archive", a zero, and the SHA-256 of all bytes above
 *    -8   8 checksum         XXH3-64 of all bytes above, for readers that have no certificate
 *
 * Chain (112 bytes): how far the log of one shard has been collected
 *     0  16 incarnation
 *    16  32 node             its name, NUL-padded
 *    48  32 hash             of the last block
 *    80   8 sequence         of the last block, or 0
 *    88   8 time_ms          of the last block. For a departed chain without blocks, it is when the
 *                            collector learnt that the node had left
 *    96   8 collected_ms     the archive has every entry of the shard up to this time, or 0
 *   104   2 shard
 *   106   1 departed         1 if the node has left the cluster map
 *   107   1 reserved
 *   108   4 breaks           how many blocks have ever had one of FLAWS_BROKEN
 *
 * If only the logs of other nodes name a data directory, it has one departed chain, for shard 0.
 *
 * A volume starts with the checkpoint that ended the previous volume, so it can be verified without
 * that one. Items follow, in the order in which they were collected.
 *
 * A volume that has ended is replaced by a pack (pack.h) of the same bytes.
 * Part n of the pack ends with the first item that reaches the offset (n + 1) * VOLUME_PART.
 *
 * Item: one block, and the rules that it broke when it was collected (its flaws)
 *     0  16 incarnation      of the node that sent the block
 *    16   2 shard
 *    18   2 flaws            FLAW_*, as the collector judged the block
 *    20   4 reserved
 *    24   8 expected         the sequence that would have continued the chain
 *    32   8 previous_ms      the time of the chain's previous block, or 0
 *    40   … block            as the node sent it (proto/audit.h) */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_FORMAT_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_FORMAT_H

#include <internal/proto/audit.h>

enum {
    CHECKPOINT_HEADER = 136,
    CHAIN_SIZE = 112,
    CHAINS_MAX = 1 << 18,
    ITEM_HEADER = 40,
    VOLUME_MAX = 64 << 20,
    VOLUME_PART = 256 << 10,
    VOLUME_PARTS = VOLUME_MAX / VOLUME_PART
};

/* Times are limited to the end of the year 9999, so that any time from a node can be printed. */
#define ARCHIVE_TIME_MAX_MS UINT64_C(253402300799999)

#define FLAW_CRASH     1u  /* the shard crashed before this block, and may have lost entries */
#define FLAW_LATE      2u  /* collection began with this block, which is not the shard's first */
#define FLAW_HOLE      4u  /* blocks before this one are missing */
#define FLAW_FORK      8u  /* the block does not continue the blocks before it */
#define FLAW_FORGED    16u /* the block is not signed with a node key that a map lists */
#define FLAW_MALFORMED 32u /* an entry cannot be decoded, which also hides the later ones */
/* The flaws that break a chain. An honest node with an intact disk causes only FLAW_HOLE, and only
 * if it has dropped blocks that this auditor had not collected. */
#define FLAWS_BROKEN (FLAW_HOLE | FLAW_FORK | FLAW_FORGED | FLAW_MALFORMED)

struct chain {
    struct kho_id incarnation;
    char node[KHO_PRINCIPAL_NAME_MAX + 1]; /* printable ASCII */
    uint8_t hash[CRYPTO_DIGEST_SIZE];
    uint64_t sequence, time_ms, collected_ms;
    uint16_t shard;
    bool departed;
    uint32_t breaks;
    /* Only in memory: the last sequence that is known to be durable, and may be acknowledged. */
    uint64_t committed;
};

struct checkpoint {
    struct kho_id cluster;
    uint64_t time_ms;
    uint32_t first_volume, volume, length;
    uint8_t volume_hash[CRYPTO_DIGEST_SIZE];
    uint64_t maps_length;
    uint8_t maps_hash[CRYPTO_DIGEST_SIZE];
    uint64_t expired_ms;
    uint32_t retention_s;
    struct chain *chains; /* owned; the index of a chain never changes */
    uint32_t chain_count;
};

struct item {
    struct kho_id incarnation;
    uint16_t shard, flaws;
    uint64_t expected, previous_ms;
    const uint8_t *block; /* borrowed */
    struct audit_header header;
    uint8_t hash[CRYPTO_DIGEST_SIZE]; /* of the block; only item_authenticate() sets it */
};

/* --- Checkpoints ------------------------------------------------------------------------------ */

/* Returns the size of the checkpoint with which `bytes` start, or 0 if they start with none. */
size_t checkpoint_size(struct crypto_bytes bytes);
/* Decodes the checkpoint with which `bytes` start. Returns 0, KHO_EVERSION or KHO_ECHECKSUM. */
int checkpoint_decode(struct crypto_bytes bytes, struct checkpoint *ret_checkpoint);
/* Checks that an auditor has signed a checkpoint that checkpoint_decode() has accepted. Returns 0,
 * KHO_ESIGNATURE or another error of crypto->verify(). */
int checkpoint_verify(const struct crypto *crypto, struct crypto_bytes bytes,
                      struct principal *ret_signer);
/* Encodes and signs a checkpoint. The caller frees *ret_bytes. Returns 0 or -ENOMEM. */
int checkpoint_sign(const struct checkpoint *checkpoint, const struct crypto *crypto,
                    uint8_t **ret_bytes, size_t *ret_len);
void checkpoint_fini(struct checkpoint *checkpoint);
/* Returns a number below 2^63 that rises whenever the archive gets a block, and never falls. */
static inline uint64_t checkpoint_position(const struct checkpoint *checkpoint)
{
    return (uint64_t)checkpoint->volume << 32 | checkpoint->length;
}
/* Resets each chain's collected_ms to 0 if it is over a minute after `now_ms`. Such a time came
 * from a clock that was ahead, so it does not show which entries the archive has. */
void checkpoint_forget_future(struct checkpoint *checkpoint, uint64_t now_ms);

/* Returns a shard's chain, or NULL. */
struct chain *checkpoint_find(const struct checkpoint *checkpoint, const struct kho_id *incarnation,
                              uint16_t shard);
/* Returns a shard's chain, and adds it if necessary. Adding invalidates pointers to chains. */
struct chain *checkpoint_chain(struct checkpoint *checkpoint, const struct kho_id *incarnation,
                               uint16_t shard);

/* --- Volumes ---------------------------------------------------------------------------------- */

void item_encode(const struct item *item, uint8_t to[ITEM_HEADER]);
/* Decodes the item at `offset`. Returns false if no whole item is there. */
bool item_decode(struct crypto_bytes volume, size_t offset, struct item *ret_item);
/* Decodes the entry at an offset in the block. Returns false unless one of this kind is there. */
bool item_entry(const struct item *item, uint32_t offset, uint8_t kind,
                struct audit_entry *ret_entry);
/* Returns the end of a part of an uncompressed volume. `start` is the end of the previous part. If
 * an item cannot be decoded, its part takes the rest of the volume. */
size_t volume_part_end(struct crypto_bytes volume, uint32_t part, size_t start);

static inline size_t item_size(const struct item *item)
{
    return ITEM_HEADER + (size_t)item->header.length;
}
/* Returns the block's time plus `after_ms`. Pass an entry's `after_ms` to get its time. */
static inline uint64_t item_time_ms(const struct item *item, int32_t after_ms)
{
    int64_t time_ms = (int64_t)kho_min(item->header.time_ms, ARCHIVE_TIME_MAX_MS) + after_ms;
    return time_ms < 0 ? 0 : kho_min((uint64_t)time_ms, ARCHIVE_TIME_MAX_MS);
}

/* The hash of a volume starts as the SHA-256 of its checkpoint. After each item, it is the SHA-256
 * of the previous hash, the item's header, the block's hash and the block's signature. Both
 * functions return 0 or -ENOMEM. */
int volume_hash_start(const struct crypto *crypto, struct crypto_bytes checkpoint,
                      uint8_t ret_hash[CRYPTO_DIGEST_SIZE]);
int volume_hash_add(const struct crypto *crypto, const uint8_t header[ITEM_HEADER],
                    const struct item *item, uint8_t hash[CRYPTO_DIGEST_SIZE]);

#endif
