/* resident.c: records of a block and their entries in the index (resident.h). */
#include "node/store/read/liveness.h"

#include "node/store/format/block.h"

static void fill(const struct depot *depot, struct resident *found)
{
    const struct record *record = &found->record;
    struct key_hash hash =
        key_hash(record->collection, record->key, record->key_len, depot->map.seed);
    found->copy = (struct log_copy){.partition = depot_partition(depot, record, hash),
                                    .tag = key_tag(hash),
                                    .version = record->version,
                                    .value_bytes = record->raw_len,
                                    .tombstone = record_is_tombstone(record)};
}

uint32_t residents_read(const struct depot *depot, const uint8_t *raw, uint32_t raw_len,
                        uint32_t offset, struct resident *ret_found)
{
    uint32_t count = 0;
    while (count < RESIDENTS_MAX &&
           block_next(raw, raw_len, &offset, &ret_found[count].record) == 1) {
        fill(depot, &ret_found[count]);
        ret_found[count++].end = offset;
    }
    return count;
}

void residents_look(const struct depot *depot, struct resident *found, uint32_t count)
{
    struct index_key keys[RESIDENTS_MAX];
    struct index_entry entries[RESIDENTS_MAX];
    for (uint32_t i = 0; i < count; i++)
        keys[i] = (struct index_key){found[i].record.collection, found[i].copy.partition,
                                     found[i].copy.tag};
    uint32_t there = count > 0 ? index_get_group(depot->index, keys, count, entries) : 0;
    for (uint32_t i = 0; i < count; i++) {
        found[i].named = (there >> i & 1) != 0 &&
                         version_compare(entries[i].version, found[i].copy.version) == 0;
        found[i].copy.from = found[i].named ? entries[i].place : PLACE_UNKNOWN;
    }
}
