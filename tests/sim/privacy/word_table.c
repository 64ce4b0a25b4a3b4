/* word_table.c: open addressing with linear probing, behind a filter of one bit per hash value. */
#include "tests/sim/privacy/word_table.h"

struct word_slot {
    uint64_t word;
    uint32_t tag; /* 0 if the slot is free */
};

static uint64_t hash_of(uint64_t word)
{
    return word * UINT64_C(0x9E3779B97F4A7C15);
}

/* Returns the word's slot, or the free one in which it belongs. */
static struct word_slot *slot_of(const struct word_table *table, uint64_t word)
{
    size_t at = (size_t)(hash_of(word) >> 32) & (table->capacity - 1);
    while (table->slots[at].tag != 0 && table->slots[at].word != word)
        at = (at + 1) & (table->capacity - 1);
    return &table->slots[at];
}

static void grow(struct word_table *table)
{
    struct word_slot *old = table->slots;
    size_t old_capacity = table->capacity;
    table->capacity = kho_max(4 * old_capacity, 1024);
    table->slots = calloc(table->capacity, sizeof *table->slots);
    KHO_ASSERT(table->slots != NULL);
    for (size_t i = 0; i < old_capacity; i++)
        if (old[i].tag != 0)
            *slot_of(table, old[i].word) = old[i];
    free(old);
}

void word_table_fini(struct word_table *table)
{
    free(table->slots);
}

bool word_table_add(struct word_table *table, uint64_t word, uint32_t tag)
{
    uint64_t bit = hash_of(word) >> (64 - WORD_FILTER_BITS);
    KHO_ASSERT(tag > 0);
    if (2 * table->count >= table->capacity)
        grow(table);
    struct word_slot *slot = slot_of(table, word);
    if (slot->tag != 0)
        return false;
    *slot = (struct word_slot){word, tag};
    table->filter[bit / 64] |= UINT64_C(1) << bit % 64;
    table->count++;
    return true;
}

uint32_t word_table_find(const struct word_table *table, uint64_t word)
{
    return table->count > 0 ? slot_of(table, word)->tag : 0;
}

uint32_t word_table_search(const struct word_table *table, const uint8_t *bytes, size_t len,
                           size_t stride, size_t *at)
{
    for (size_t offset = *at; offset + 8 <= len; offset += stride) {
        uint64_t word = kho_load64(bytes + offset);
        uint64_t bit = hash_of(word) >> (64 - WORD_FILTER_BITS);
        if ((table->filter[bit / 64] >> bit % 64 & 1) == 0)
            continue;
        uint32_t tag = slot_of(table, word)->tag;
        if (tag != 0) {
            *at = offset;
            return tag;
        }
    }
    return 0;
}

void *array_reserve(void *array, size_t count, size_t *capacity, size_t size)
{
    if (count < *capacity)
        return array;
    *capacity = 2 * count + 16;
    array = realloc(array, *capacity * size);
    KHO_ASSERT(array != NULL);
    return array;
}
