/* baseline_cpu.c: hashes, copies and compresses records in a loop. The results are summed so that
 * the compiler cannot remove the work. */
#include "bench/engine/baseline_cpu.h"

#include <internal/base/clock.h>
#include <internal/proto/block_codec.h>

enum { BLOCK_BYTES = 16 << 10 };

struct pack {
    uint8_t raw[BLOCK_BYTES + CITIZEN_RECORD_MAX];
    uint8_t packed[LZ4_COMPRESSBOUND(BLOCK_BYTES)];
    uint32_t used;
    uint64_t sum;
};

static void block_close(struct pack *pack, struct pack_figures *figures)
{
    uint32_t stored = compress_block(pack->raw, pack->used, pack->packed, sizeof pack->packed);
    struct kho_id hash = content_hash(pack->packed, stored);
    pack->sum += hash.bytes[0];
    figures->packed_bytes += stored;
    pack->used = 0;
}

bool baseline_cpu_run(const struct record_set *record_set, struct pack_figures *ret_figures)
{
    static struct pack pack;
    struct pack_figures figures = {0};
    bool same = true;
    uint64_t began_ns = clock_ns();
    for (size_t i = 0; i < record_set->count; i++) {
        const struct record *record = &record_set->records[i];
        struct key_hash hash = key_hash(record->collection, record->key, record->key_len, 7);
        pack.sum += hash.high;
        same &= record_value_matches(record);
        if (pack.used + record_size(record) > BLOCK_BYTES)
            block_close(&pack, &figures);
        pack.used += (uint32_t)record_encode(record, pack.raw + pack.used);
    }
    if (pack.used > 0)
        block_close(&pack, &figures);
    figures.seconds = (double)(clock_ns() - began_ns) / 1e9;
    *ret_figures = figures;
    return same;
}
