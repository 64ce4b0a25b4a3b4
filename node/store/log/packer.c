/* packer.c: counts the blocks that did not compress (packer.h). Nothing here can fail. */
#include "node/store/log/packer.h"

uint32_t packer_pack(struct packer *packer, uint32_t collection, const uint8_t *raw,
                     uint32_t raw_len, uint8_t *to, uint8_t *ret_codec)
{
    /* A large record is never compressed here, so it tells nothing about its collection. */
    if (raw_len > BLOCK_RAW_MAX)
        return block_pack(NULL, raw, raw_len, to, ret_codec);

    struct compression_run *run = compression_run_of(&packer->runs, collection, raw_len);
    uint32_t stored = raw_len;
    if (compression_run_tries(run)) {
        stored = block_pack(NULL, raw, raw_len, to, ret_codec);
    } else {
        memcpy(to, raw, raw_len);
        *ret_codec = KHO_CODEC_NONE;
    }
    compression_run_note(run, *ret_codec != KHO_CODEC_NONE);
    return stored;
}
