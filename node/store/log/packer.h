/* packer.h: compresses blocks with LZ4, and saves most attempts on data that does not compress,
 * such as images or encrypted values.
 *
 * After a run of a collection's blocks has not compressed, only every PACKER_SAMPLE_INTERVAL-th
 * block is tried. One success ends that, so fewer than that many compressible blocks stay raw. Each
 * collection has a run of its own: one must neither cost another its compression, nor learn
 * anything about its values. */
#ifndef KHO_NODE_STORE_LOG_PACKER_H
#define KHO_NODE_STORE_LOG_PACKER_H

#include "node/store/format/block.h"

enum { PACKER_SAMPLE_INTERVAL = 16, PACKER_COLLECTIONS = 32 };

/* A zeroed struct is ready for use. */
struct packer {
    struct packer_run {
        uint32_t collection;
        uint32_t raw_blocks; /* consecutive blocks that were stored raw */
    } runs[PACKER_COLLECTIONS];
};

/* Like block_pack() with LZ4, for records of one collection. */
uint32_t packer_pack(struct packer *packer, uint32_t collection, const uint8_t *raw,
                     uint32_t raw_len, uint8_t *to, uint8_t *ret_codec);

#endif
