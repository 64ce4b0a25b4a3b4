/* audit_frame.c: encodes, checks and decrypts the frames of an audit file (audit_frame.h). */
#include "node/audit/audit_frame.h"

#define FRAME_MAGIC 0x4C6F686Bu /* "khoL" */

enum { CHECKSUM_SIZE = 8, TAG_OFFSET = 32 };

static uint64_t frame_checksum(const struct shard_options *options, const struct audit_frame *frame)
{
    return XXH3_64bits_withSeed(frame->bytes + CHECKSUM_SIZE,
                                AUDIT_FRAME_OVERHEAD - CHECKSUM_SIZE + frame->length,
                                audit_frame_seed(options));
}

static struct cipher_text frame_text(const struct cipher_key *key, const struct audit_frame *frame,
                                     uint8_t *to)
{
    struct cipher_text text = {
        .key = key,
        .associated = {frame->bytes + CHECKSUM_SIZE, TAG_OFFSET - CHECKSUM_SIZE},
        .from = frame->bytes + AUDIT_FRAME_HEADER,
        .len = frame->length + CRYPTO_DIGEST_SIZE};
    text.to = to;
    kho_store64(text.nonce, frame->sequence);
    return text;
}

void audit_frame_encode(const struct shard_options *options, const struct cipher_key *key,
                        const struct audit_frame *frame)
{
    uint8_t *to = frame->bytes;
    memset(to, 0, AUDIT_FRAME_HEADER);
    kho_store32(to + 8, FRAME_MAGIC);
    kho_store32(to + 12, frame->length);
    kho_store64(to + 16, frame->sequence);
    kho_store32(to + 24, frame->flags);
    struct cipher_text text = frame_text(key, frame, to + AUDIT_FRAME_HEADER);
    options->cipher->encrypt(options->cipher, &text, to + TAG_OFFSET);
    kho_store64(to, frame_checksum(options, frame));
}

bool audit_frame_decode(uint8_t *bytes, struct audit_frame *ret_frame)
{
    uint32_t length = kho_load32(bytes + 12);
    uint64_t sequence = kho_load64(bytes + 16);
    if (kho_load32(bytes + 8) != FRAME_MAGIC || length < AUDIT_BLOCK_MIN ||
        length > AUDIT_BLOCK_MAX || sequence >= AUDIT_NUMBER_MAX)
        return false;
    *ret_frame = (struct audit_frame){
        .bytes = bytes, .length = length, .flags = kho_load32(bytes + 24), .sequence = sequence};
    return true;
}

bool audit_frame_intact(const struct shard_options *options, const struct audit_frame *frame)
{
    return kho_load64(frame->bytes) == frame_checksum(options, frame);
}

int audit_frame_open(const struct shard_options *options, const struct cipher_key *key,
                     const struct audit_frame *frame, uint8_t *ret_block)
{
    struct cipher_text text = frame_text(key, frame, ret_block);
    struct audit_header header;
    if (options->cipher->decrypt(options->cipher, &text, frame->bytes + TAG_OFFSET) != 0)
        return KHO_ECHECKSUM;
    return audit_header_decode(ret_block, frame->length, &header) == 0 &&
                   header.length == frame->length && header.sequence == frame->sequence
               ? 0
               : KHO_EMALFORMED;
}
