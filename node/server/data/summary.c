/* summary.c: see summary.h. A writer can store any bytes under any key, so only the collection's
 * setting and the key decide what is a head. Any other record gets no summary. */
#include "node/server/data/summary.h"

#include "node/rpc/access.h"

#include <internal/base/object_summary.h>
#include <internal/proto/value_codec.h>

/* More than a third of a run is random, so runs cannot be compressed further than this. */
enum { RUNS_COMPRESSION_MAX = 3 };

uint32_t summary_len_max(uint32_t stored_len)
{
    return (uint32_t)kho_min(SUMMARY_WITHOUT_RUNS_MAX + (uint64_t)RUNS_COMPRESSION_MAX * stored_len,
                             SUMMARY_MAX);
}

/* Returns up to KHO_CHUNK_MAX uncompressed bytes from the start of a value that was verified. */
static const uint8_t *value_start(const struct server *server, const struct record *record)
{
    struct value_chunk chunk;
    if (record->codec == KHO_CODEC_NONE)
        return record->value;
    bool valid =
        value_chunk_decode(record->value, record->stored_len, record->raw_len, &chunk) > 0 &&
        value_chunk_unpack(&chunk, server->chunk_buffer) == 0;
    KHO_ASSERT(valid);
    return server->chunk_buffer;
}

bool summary_needs_value(const struct record *record)
{
    return object_key_name_len(record->key, record->key_len) == record->key_len &&
           record->raw_len <= SUMMARY_MAX;
}

int summary_measure(const struct server *server, const struct record *record)
{
    struct access_policy policy = {0};
    if (access_policy_load(server, &policy, record->collection) != 0 || !policy.objects ||
        !summary_needs_value(record))
        return 0;

    /* The client gets only a part of the value, so it cannot verify the content hash itself
     * (R13.10). */
    if (!value_matches(record, server->chunk_buffer))
        return KHO_EDAMAGED;

    uint32_t len = object_summary_len(value_start(server, record), record->raw_len);
    /* A head has either runs or data. */
    uint32_t len_max =
        len == record->raw_len ? summary_len_max(record->stored_len) : SUMMARY_WITHOUT_RUNS_MAX;
    return len <= len_max ? (int)len : 0;
}

void summary_write(const struct server *server, const struct record *record, uint32_t len,
                   uint8_t *to)
{
    if (len < record->raw_len) {
        memcpy(to, value_start(server, record), len);
        return;
    }
    int status = value_unpack(record, to);
    KHO_ASSERT(status == 0);
}
