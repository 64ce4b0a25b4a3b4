/* liveness.c: matches the records of a block with their index entries (see liveness.h). */
#include "node/store/read/liveness.h"

#include "node/store/format/block.h"

static void fill_copy_info(const struct store_state *shared, struct record_liveness *found)
{
    const struct record *record = &found->record;
    struct key_hash hash;
    uint32_t partition = state_locate(shared, record, &hash);
    found->copy = (struct record_copy){.partition = partition,
                                       .fingerprint = key_fingerprint(hash),
                                       .version = record->version,
                                       .value_bytes = record->raw_len,
                                       .tombstone = record_is_tombstone(record)};
}

uint32_t liveness_decode(const struct store_state *shared, const uint8_t *raw, uint32_t raw_len,
                         uint32_t offset, struct record_liveness *ret_found)
{
    uint32_t count = 0;
    while (count < LIVENESS_BATCH_MAX &&
           block_next(raw, raw_len, &offset, &ret_found[count].record) == 1) {
        fill_copy_info(shared, &ret_found[count]);
        ret_found[count++].end = offset;
    }
    return count;
}

void liveness_lookup(const struct store_state *shared, struct record_liveness *found,
                     uint32_t count)
{
    struct index_key keys[LIVENESS_BATCH_MAX];
    struct index_entry entries[LIVENESS_BATCH_MAX];
    KHO_ASSERT(count <= LIVENESS_BATCH_MAX);
    for (uint32_t i = 0; i < count; i++)
        keys[i] = (struct index_key){found[i].record.collection, found[i].copy.partition,
                                     found[i].copy.fingerprint};
    uint32_t found_mask = count > 0 ? index_get_group(shared->index, keys, count, entries) : 0;
    for (uint32_t i = 0; i < count; i++) {
        found[i].current = (found_mask >> i & 1) != 0 &&
                           version_compare(entries[i].version, found[i].copy.version) == 0;
        found[i].copy.old_location = found[i].current ? entries[i].location : LOCATION_UNKNOWN;
    }
}
