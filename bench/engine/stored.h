/* stored.h: the data set for the rows that measure stored data. It holds the first `records`
 * citizens, in a data directory that was not shut down cleanly. */
#ifndef KHO_BENCH_ENGINE_STORED_H
#define KHO_BENCH_ENGINE_STORED_H

#include "bench/engine/baseline_disk.h"
#include "bench/engine/engine.h"
#include "bench/engine/shard_rig.h"

#include <internal/proto/wire_codec.h>

struct stored {
    struct engine *engine;
    char path[ENGINE_PATH_MAX];
    uint64_t records;
    uint64_t memory; /* the node's memory limit, in bytes */
    /* Encoded READ requests for the first records, of STORED_REQUEST_SIZE bytes each. */
    uint8_t *read_requests;
    uint64_t request_count;
    /* The data may fit in the cache, so each round reopens the node to empty the cache. */
    bool fits_in_cache;
    struct baseline *baseline; /* the file for measuring raw disk reads */
    struct shard_rig node;
};

enum { STORED_REQUEST_SIZE = WIRE_READ_REQUEST + RECORD_SET_KEY };

/* Measurements taken while the data set is written. */
struct stored_figures {
    double memory_bytes;       /* resident bytes per record, beyond those of an empty node */
    double block_bytes;        /* bytes of blocks, commit headers and padding per record */
    double footer_bytes;       /* bytes of footers per record */
    double lz4_bytes;          /* bytes per record of the same entries in plain LZ4 blocks */
    double records_per_second; /* records written per second */
};

/* Writes the data set in a child process, which exits without stopping the node. */
int stored_preload(struct engine *engine, const char *path, uint64_t records, uint64_t memory,
                   struct stored_figures *ret_figures);

/* Measures reads of the data set from the store. */
int engine_read(struct stored *stored);

#endif
