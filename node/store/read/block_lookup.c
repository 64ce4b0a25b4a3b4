/* block_lookup.c: finds records in a decompressed block (block_lookup.h describes the format).
 *
 * One pass over the record headers, which reads only lengths and versions, fills the slots. A
 * search probes from the version's first slot and decodes the records whose hash bits match. A
 * record is validated only when a search decodes it. */
#include "node/store/read/block_lookup.h"

#include <assert.h>

static_assert(BLOCK_RAW_MAX < 0xFFFF, "an offset must fit in 16 bits and not be all ones");

static inline struct version version_at(const uint8_t *header)
{
    return (struct version){.counter = kho_load64(header + 8), .writer = kho_load32(header + 16)};
}

static inline uint64_t version_hash(struct version version)
{
    return (version.counter ^ (uint64_t)version.writer << 32) * 0x9E3779B97F4A7C15u;
}
/* Returns the first slot to probe. It uses other bits of the hash than check_bits_of() does. */
static inline uint32_t slot_of(const struct block_lookup *lookup, uint64_t hash)
{
    return (uint32_t)(hash >> 48) & lookup->mask;
}
static inline uint32_t check_bits_of(uint64_t hash)
{
    return (uint32_t)(hash >> 32) & 0xFFFF;
}

static uint32_t slots_for(uint32_t records)
{
    return records < 2 ? 4 : 2u << (32 - (uint32_t)__builtin_clz(records - 1));
}

size_t block_lookup_bytes(uint32_t records, uint32_t raw_len)
{
    KHO_ASSERT(records >= 1 && records <= raw_len / (KHO_RECORD_HEADER + 1));
    KHO_ASSERT(raw_len <= BLOCK_RAW_MAX);
    return sizeof(struct block_lookup) + slots_for(records) * sizeof(uint32_t) + raw_len;
}

struct block_lookup *block_lookup_init(void *memory, uint32_t records, uint32_t raw_len)
{
    struct block_lookup *lookup = memory;
    lookup->raw_len = raw_len;
    lookup->records = records;
    lookup->mask = slots_for(records) - 1;
    memset(lookup->slots, 0xFF, ((size_t)lookup->mask + 1) * sizeof(uint32_t));
    return lookup;
}

void block_lookup_fill(struct block_lookup *lookup)
{
    const uint8_t *raw = block_lookup_raw(lookup);
    uint32_t offset = 0, rest = lookup->raw_len, mask = lookup->mask, compressed_bytes = 0;
    for (uint32_t i = 0; i < lookup->records && rest >= KHO_RECORD_HEADER; i++) {
        const uint8_t *p = raw + offset;
        uint64_t hash = version_hash(version_at(p));
        uint32_t slot = slot_of(lookup, hash);
        while (lookup->slots[slot] != BLOCK_LOOKUP_UNUSED)
            slot = (slot + 1) & mask;
        lookup->slots[slot] = check_bits_of(hash) << 16 | offset;

        uint64_t size = record_size_from_header(p, &compressed_bytes);
        if (size > rest)
            return;
        offset += (uint32_t)size;
        rest -= (uint32_t)size;
    }
}

struct block_lookup_search block_lookup_search(const struct block_lookup *lookup,
                                               uint32_t collection, struct version version)
{
    uint64_t hash = version_hash(version);
    return (struct block_lookup_search){.collection = collection,
                                        .version = version,
                                        .slot = slot_of(lookup, hash),
                                        .slots_left = lookup->mask + 1,
                                        .check_bits = check_bits_of(hash)};
}

bool block_lookup_next(const struct block_lookup *lookup, struct block_lookup_search *search,
                       struct record *ret_record)
{
    const uint8_t *raw = block_lookup_raw(lookup);
    while (search->slots_left > 0) {
        uint32_t slot = lookup->slots[search->slot];
        if (slot == BLOCK_LOOKUP_UNUSED)
            return false;
        search->slot = (search->slot + 1) & lookup->mask;
        search->slots_left--;

        /* A slot has 16 bits of the version's hash above the record's 16-bit offset. */
        uint32_t offset = slot & 0xFFFF;
        if (slot >> 16 != search->check_bits)
            continue;

        /* The hash bits may match by chance, so compare the record's collection, which is its first
         * field, and its version. */
        const uint8_t *header = raw + offset; /* block_lookup_fill() checked that the header fits */
        if (kho_load32(header) == search->collection &&
            version_compare(version_at(header), search->version) == 0 &&
            record_decode(header, lookup->raw_len - offset, ret_record) > 0)
            return true;
    }
    return false;
}

void block_lookup_prefetch_slot(const struct block_lookup *lookup, struct version version)
{
    kho_prefetch(&lookup->slots[slot_of(lookup, version_hash(version))]);
}

void block_lookup_prefetch_record(const struct block_lookup *lookup, struct version version,
                                  uint32_t bytes)
{
    enum { LINE = 64, BYTES_MAX = 512 }; /* beyond BYTES_MAX, the hardware prefetcher takes over */
    uint64_t hash = version_hash(version);
    uint32_t slot = slot_of(lookup, hash), mask = lookup->mask;
    const uint8_t *raw = block_lookup_raw(lookup);
    for (uint32_t i = 0; i <= mask && lookup->slots[slot] != BLOCK_LOOKUP_UNUSED; i++) {
        if (lookup->slots[slot] >> 16 == check_bits_of(hash)) {
            for (uint32_t at = 0; at < kho_min(bytes, BYTES_MAX) + LINE; at += LINE)
                kho_prefetch(raw + (lookup->slots[slot] & 0xFFFF) + at);
            return;
        }
        slot = (slot + 1) & mask;
    }
}
