/* audit_frame.h: how a block of the audit log (proto/audit.h) is stored in an audit file.
 *
 * A file is a series of frames without a header of its own; the state file describes it
 * (audit_state.h). A frame starts at a multiple of 512 bytes, and zeros fill the gaps, so a reader
 * can find the frames that follow a damaged one.
 *
 *   off len field
 *     0   8 checksum     XXH3-64 of the rest of the frame, with audit_frame_seed()
 *     8   4 magic "khoL"
 *    12   4 length       of the block
 *    16   8 sequence     of the block
 *    24   4 flags        AUDIT_FRAME_FIRST
 *    28   4 reserved
 *    32  16 tag
 *    48   … the block
 *   -32  32 its hash     so that recovery need not compute it
 *
 * The block and its hash are encrypted with the file's data key. Bytes 8 to
 * 31 are the associated data, and the nonce is the sequence. A data key is never used for writing
 * after a restart, so no nonce repeats even if a crash has lost a block. */
#ifndef KHO_NODE_AUDIT_AUDIT_FRAME_H
#define KHO_NODE_AUDIT_AUDIT_FRAME_H

#include "node/base/shard_options.h"

#include <internal/proto/audit.h>

enum {
    AUDIT_FRAME_ALIGNMENT = 512,
    AUDIT_FRAME_HEADER = 48,
    AUDIT_FRAME_OVERHEAD = AUDIT_FRAME_HEADER + CRYPTO_DIGEST_SIZE
};

/* This frame is the first of a disk write, so all earlier frames were already durable. */
#define AUDIT_FRAME_FIRST 1u
/* Higher sequences and file ids are invalid, so that incrementing them cannot overflow. */
#define AUDIT_NUMBER_MAX (UINT64_C(1) << 62)

struct audit_frame {
    uint8_t *bytes; /* where the frame starts */
    uint32_t length, flags;
    uint64_t sequence;
};

static inline uint64_t audit_frame_seed(const struct shard_options *options)
{
    return kho_load64(options->incarnation.bytes) + options->shard;
}

/* Returns the distance from a frame with a block of this length to the next frame. */
static inline uint32_t audit_frame_span(uint32_t length)
{
    return (uint32_t)kho_round_up(AUDIT_FRAME_OVERHEAD + length, AUDIT_FRAME_ALIGNMENT);
}

/* Encrypts a frame in place, and writes its header and checksum. The caller has stored the block,
 * followed by its hash, at offset AUDIT_FRAME_HEADER of frame->bytes. */
void audit_frame_encode(const struct shard_options *options, const struct cipher_key *key,
                        const struct audit_frame *frame);
/* Decodes AUDIT_FRAME_HEADER bytes. Returns false if they cannot start a frame. */
bool audit_frame_decode(uint8_t *bytes, struct audit_frame *ret_frame);
/* Returns true if the checksum of a whole frame matches. */
bool audit_frame_intact(const struct shard_options *options, const struct audit_frame *frame);
/* Decrypts an intact frame, and writes its block and the block's hash to `ret_block`. Returns 0,
 * KHO_ECHECKSUM, or KHO_EMALFORMED if the block's header does not match the frame's. */
int audit_frame_open(const struct shard_options *options, const struct cipher_key *key,
                     const struct audit_frame *frame, uint8_t *ret_block);

#endif
