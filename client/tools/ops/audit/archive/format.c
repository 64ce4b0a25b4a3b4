/* format.c: encodes and decodes the checkpoints and the items of an archive (format.h). It does
 * no I/O. Invalid bytes get an error. */
#include "client/tools/ops/audit/archive/format.h"

#include <internal/proto/map_security.h>
#include <internal/proto/wire.h>

#include "client/tools/ops/base/memory.h"

#define CHECKPOINT_MAGIC 0x4B6F686Bu /* "khoK" */
#define CHECKPOINT_LABEL "kho archive"

enum { CHECKPOINT_FORMAT = 2, CHECKSUM_SIZE = 8 };

/* The bytes that the auditor signs. */
struct statement {
    uint8_t bytes[sizeof CHECKPOINT_LABEL + CRYPTO_DIGEST_SIZE];
};

static int statement_make(const struct crypto *crypto, struct crypto_bytes signed_part,
                          struct statement *ret)
{
    memcpy(ret->bytes, CHECKPOINT_LABEL, sizeof CHECKPOINT_LABEL);
    return crypto->digest(&signed_part, 1, ret->bytes + sizeof CHECKPOINT_LABEL);
}

static uint64_t time_load(const uint8_t *from)
{
    return kho_min(kho_load64(from), ARCHIVE_TIME_MAX_MS);
}

/* --- Chains ----------------------------------------------------------------------------------- */

static void chain_encode(const struct chain *chain, uint8_t *to)
{
    memcpy(to, chain->incarnation.bytes, 16);
    map_put_text(to + 16, chain->node, KHO_PRINCIPAL_NAME_MAX);
    memcpy(to + 48, chain->hash, CRYPTO_DIGEST_SIZE);
    kho_store64(to + 80, chain->sequence);
    kho_store64(to + 88, chain->time_ms);
    kho_store64(to + 96, chain->collected_ms);
    kho_store16(to + 104, chain->shard);
    to[106] = chain->departed;
    kho_store32(to + 108, chain->breaks);
}

static bool chain_decode(const uint8_t *from, struct chain *ret)
{
    *ret = (struct chain){.sequence = kho_load64(from + 80),
                          .time_ms = time_load(from + 88),
                          .collected_ms = time_load(from + 96),
                          .shard = kho_load16(from + 104),
                          .departed = from[106] != 0,
                          .breaks = kho_load32(from + 108),
                          .committed = kho_load64(from + 80)};
    memcpy(ret->incarnation.bytes, from, 16);
    map_get_text(ret->node, from + 16, KHO_PRINCIPAL_NAME_MAX);
    memcpy(ret->hash, from + 48, CRYPTO_DIGEST_SIZE);
    return map_name_valid(from + 16) && ret->sequence <= INT64_MAX;
}

void checkpoint_forget_future(struct checkpoint *checkpoint, uint64_t now_ms)
{
    for (uint32_t i = 0; i < checkpoint->chain_count; i++)
        if (checkpoint->chains[i].collected_ms > now_ms + KHO_CLOCK_SKEW_MAX_MS)
            checkpoint->chains[i].collected_ms = 0;
}

struct chain *checkpoint_find(const struct checkpoint *checkpoint, const struct kho_id *incarnation,
                              uint16_t shard)
{
    for (uint32_t i = 0; i < checkpoint->chain_count; i++) {
        struct chain *chain = &checkpoint->chains[i];
        if (chain->shard == shard && kho_id_equal(&chain->incarnation, incarnation))
            return chain;
    }
    return NULL;
}

struct chain *checkpoint_chain(struct checkpoint *checkpoint, const struct kho_id *incarnation,
                               uint16_t shard)
{
    struct chain *chain = checkpoint_find(checkpoint, incarnation, shard);
    if (chain == NULL) {
        chain = ARRAY_PUSH(checkpoint->chains, checkpoint->chain_count);
        *chain = (struct chain){.incarnation = *incarnation, .shard = shard, .node = "?"};
    }
    return chain;
}

/* --- Checkpoints ------------------------------------------------------------------------------ */

size_t checkpoint_size(struct crypto_bytes bytes)
{
    const uint8_t *from = bytes.data;
    if (bytes.len < CHECKPOINT_HEADER || kho_load32(from) != CHECKPOINT_MAGIC)
        return 0;
    uint64_t size = CHECKPOINT_HEADER + (uint64_t)kho_load32(from + 44) * CHAIN_SIZE +
                    kho_load32(from + 132) + kho_load16(from + 6) + CHECKSUM_SIZE;
    return size <= bytes.len ? (size_t)size : 0;
}

int checkpoint_decode(struct crypto_bytes bytes, struct checkpoint *ret_checkpoint)
{
    const uint8_t *from = bytes.data;
    size_t size = checkpoint_size(bytes);
    if (size == 0 ||
        kho_load64(from + size - CHECKSUM_SIZE) != XXH3_64bits(from, size - CHECKSUM_SIZE))
        return KHO_ECHECKSUM;
    if (kho_load16(from + 4) != CHECKPOINT_FORMAT)
        return KHO_EVERSION;

    struct checkpoint checkpoint = {.time_ms = time_load(from + 24),
                                    .first_volume = kho_load32(from + 32),
                                    .volume = kho_load32(from + 36),
                                    .length = kho_load32(from + 40),
                                    .maps_length = kho_load64(from + 80),
                                    .expired_ms = time_load(from + 120),
                                    .retention_s = kho_load32(from + 128)};
    memcpy(checkpoint.cluster.bytes, from + 8, 16);
    memcpy(checkpoint.volume_hash, from + 48, CRYPTO_DIGEST_SIZE);
    memcpy(checkpoint.maps_hash, from + 88, CRYPTO_DIGEST_SIZE);

    /* Anybody can compute the checksum, so the numbers need bounds too. A new archive has the first
     * volume 1, but no last one yet. */
    size_t count = kho_load32(from + 44);
    bool valid = count <= CHAINS_MAX && checkpoint.first_volume >= 1 &&
                 checkpoint.first_volume <= kho_max(checkpoint.volume, 1) &&
                 checkpoint.volume < INT32_MAX && checkpoint.length <= VOLUME_MAX;
    for (size_t i = 0; valid && i < count; i++)
        valid = chain_decode(from + CHECKPOINT_HEADER + i * CHAIN_SIZE,
                             ARRAY_PUSH(checkpoint.chains, checkpoint.chain_count));
    if (!valid) {
        checkpoint_fini(&checkpoint);
        return KHO_ECHECKSUM;
    }

    *ret_checkpoint = checkpoint;
    return 0;
}

int checkpoint_verify(const struct crypto *crypto, struct crypto_bytes bytes,
                      struct principal *ret_signer)
{
    const uint8_t *from = bytes.data;
    size_t signature_len = kho_load16(from + 6), certificate_len = kho_load32(from + 132);
    size_t signed_len = checkpoint_size(bytes) - CHECKSUM_SIZE - signature_len;
    const struct crypto_bytes certificate = {from + signed_len - certificate_len, certificate_len};

    /* The certificate must have been valid at the checkpoint's own time (offset 24), because an
     * archive outlives the certificates that have signed it. */
    struct statement statement;
    struct principal signer;
    int status = statement_make(crypto, (struct crypto_bytes){from, signed_len}, &statement);
    if (status == 0)
        status = crypto->verify(crypto, certificate, time_load(from + 24) / 1000,
                                (struct crypto_bytes){statement.bytes, sizeof statement.bytes},
                                (struct crypto_bytes){from + signed_len, signature_len}, &signer);
    if (status != 0)
        return status;

    if (signer.role != KHO_ROLE_AUDITOR)
        return KHO_ESIGNATURE;
    *ret_signer = signer;
    return 0;
}

static void checkpoint_encode(const struct checkpoint *checkpoint, const struct crypto *crypto,
                              uint8_t *to)
{
    kho_store32(to, CHECKPOINT_MAGIC);
    kho_store16(to + 4, CHECKPOINT_FORMAT);
    kho_store16(to + 6, (uint16_t)crypto->signature_size);
    memcpy(to + 8, checkpoint->cluster.bytes, 16);
    kho_store64(to + 24, checkpoint->time_ms);
    kho_store32(to + 32, checkpoint->first_volume);
    kho_store32(to + 36, checkpoint->volume);
    kho_store32(to + 40, checkpoint->length);
    kho_store32(to + 44, checkpoint->chain_count);
    memcpy(to + 48, checkpoint->volume_hash, CRYPTO_DIGEST_SIZE);
    kho_store64(to + 80, checkpoint->maps_length);
    memcpy(to + 88, checkpoint->maps_hash, CRYPTO_DIGEST_SIZE);
    kho_store64(to + 120, checkpoint->expired_ms);
    kho_store32(to + 128, checkpoint->retention_s);
    kho_store32(to + 132, (uint32_t)crypto->chain.len);

    to += CHECKPOINT_HEADER;
    for (uint32_t i = 0; i < checkpoint->chain_count; i++, to += CHAIN_SIZE)
        chain_encode(&checkpoint->chains[i], to);
    memcpy(to, crypto->chain.data, crypto->chain.len);
}

int checkpoint_sign(const struct checkpoint *checkpoint, const struct crypto *crypto,
                    uint8_t **ret_bytes, size_t *ret_len)
{
    size_t signed_len =
        CHECKPOINT_HEADER + (size_t)checkpoint->chain_count * CHAIN_SIZE + crypto->chain.len;
    size_t checked_len = signed_len + crypto->signature_size;
    uint8_t *bytes = abort_if_null(calloc(1, checked_len + CHECKSUM_SIZE));
    struct statement statement;

    checkpoint_encode(checkpoint, crypto, bytes);
    int status = statement_make(crypto, (struct crypto_bytes){bytes, signed_len}, &statement);
    if (status == 0)
        status =
            crypto->sign(crypto, (struct crypto_bytes){statement.bytes, sizeof statement.bytes},
                         bytes + signed_len);
    if (status != 0) {
        free(bytes);
        return status;
    }

    kho_store64(bytes + checked_len, XXH3_64bits(bytes, checked_len));
    *ret_bytes = bytes;
    *ret_len = checked_len + CHECKSUM_SIZE;
    return 0;
}

void checkpoint_fini(struct checkpoint *checkpoint)
{
    free(checkpoint->chains);
    *checkpoint = (struct checkpoint){0};
}

/* --- Volumes ---------------------------------------------------------------------------------- */

void item_encode(const struct item *item, uint8_t to[ITEM_HEADER])
{
    memcpy(to, item->incarnation.bytes, 16);
    kho_store16(to + 16, item->shard);
    kho_store16(to + 18, item->flaws);
    kho_store32(to + 20, 0);
    kho_store64(to + 24, item->expected);
    kho_store64(to + 32, item->previous_ms);
}

bool item_decode(struct crypto_bytes volume, size_t offset, struct item *ret_item)
{
    if (offset > volume.len || volume.len - offset < ITEM_HEADER)
        return false;
    const uint8_t *from = volume.data + offset;
    struct item item = {.shard = kho_load16(from + 16),
                        .flaws = kho_load16(from + 18),
                        .expected = kho_load64(from + 24),
                        .previous_ms = time_load(from + 32),
                        .block = from + ITEM_HEADER};
    memcpy(item.incarnation.bytes, from, 16);
    if (audit_header_decode(item.block, volume.len - offset - ITEM_HEADER, &item.header) != 0)
        return false;
    *ret_item = item;
    return true;
}

bool item_entry(const struct item *item, uint32_t offset, uint8_t kind,
                struct audit_entry *ret_entry)
{
    return offset >= AUDIT_HEADER && offset <= item->header.length - CRYPTO_NODE_SIGNATURE_SIZE &&
           audit_entry_next(item->block, &item->header, &offset, ret_entry) > 0 &&
           ret_entry->kind == kind;
}

size_t volume_part_end(struct crypto_bytes volume, uint32_t part, size_t start)
{
    struct item item;
    size_t end = part == 0 ? checkpoint_size(volume) : start;
    for (; end / VOLUME_PART <= part; end += item_size(&item))
        if (!item_decode(volume, end, &item))
            return volume.len;
    return end;
}

int volume_hash_start(const struct crypto *crypto, struct crypto_bytes checkpoint,
                      uint8_t ret_hash[CRYPTO_DIGEST_SIZE])
{
    return crypto->digest(&checkpoint, 1, ret_hash);
}

int volume_hash_add(const struct crypto *crypto, const uint8_t header[ITEM_HEADER],
                    const struct item *item, uint8_t hash[CRYPTO_DIGEST_SIZE])
{
    const uint8_t *signature = item->block + item->header.length - CRYPTO_NODE_SIGNATURE_SIZE;
    const struct crypto_bytes parts[] = {{hash, CRYPTO_DIGEST_SIZE},
                                         {header, ITEM_HEADER},
                                         {item->hash, CRYPTO_DIGEST_SIZE},
                                         {signature, CRYPTO_NODE_SIGNATURE_SIZE}};
    return crypto->digest(parts, KHO_COUNT_OF(parts), hash);
}
