/* packer.h: compresses blocks with LZ4, and saves most attempts on data that does not compress
 * (compression_runs.h). */
#ifndef KHO_NODE_STORE_LOG_PACKER_H
#define KHO_NODE_STORE_LOG_PACKER_H

#include <internal/proto/compression_runs.h>

#include "node/store/format/block.h"

/* A zeroed struct is ready for use. */
struct packer {
    struct compression_runs runs;
};

/* Like block_pack() with LZ4, for records of one collection. */
uint32_t packer_pack(struct packer *packer, uint32_t collection, const uint8_t *raw,
                     uint32_t raw_len, uint8_t *to, uint8_t *ret_codec);

#endif
