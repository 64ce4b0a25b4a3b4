/* packer.c: counts the blocks that did not compress (packer.h). Nothing here can fail. */
#include "node/store/log/packer.h"

#include <internal/base/mutation.h>

/* A smaller block often fails only for its size, and the attempt is cheap. */
enum { TELLING_BYTES_MIN = BLOCK_RAW_MAX / 4 };

uint32_t packer_pack(struct packer *packer, uint32_t collection, const uint8_t *raw,
                     uint32_t raw_len, uint8_t *to, uint8_t *ret_codec)
{
    if (raw_len < TELLING_BYTES_MIN || raw_len > BLOCK_RAW_MAX)
        return block_pack(NULL, raw, raw_len, to, ret_codec);

    if (KHO_MUTATION(collections_share_run))
        collection = 0;
    struct packer_run *run = &packer->runs[collection % PACKER_COLLECTIONS];
    if (run->collection != collection)
        *run = (struct packer_run){.collection = collection};

    bool is_sample =
        run->raw_blocks % PACKER_SAMPLE_INTERVAL == 0 && !KHO_MUTATION(compression_given_up);
    if (run->raw_blocks >= PACKER_SAMPLE_INTERVAL && !is_sample) {
        run->raw_blocks++;
        memcpy(to, raw, raw_len);
        *ret_codec = KHO_CODEC_NONE;
        return raw_len;
    }

    uint32_t stored = block_pack(NULL, raw, raw_len, to, ret_codec);
    run->raw_blocks = *ret_codec == KHO_CODEC_NONE ? run->raw_blocks + 1 : 0;
    return stored;
}
