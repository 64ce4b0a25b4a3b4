/* word_table.h: a hash table from 64-bit words to tags, and a search for its words in any bytes.
 *
 * The search knows no format, so it also finds what is in a corrupt block or a stray file. */
#ifndef KHO_TESTS_SIM_PRIVACY_WORD_TABLE_H
#define KHO_TESTS_SIM_PRIVACY_WORD_TABLE_H

#include "tests/sim/sim.h"

enum { WORD_FILTER_BITS = 18 };

/* A zeroed struct is an empty table. */
struct word_table {
    struct word_slot *slots;
    size_t count, capacity;
    uint64_t filter[(1 << WORD_FILTER_BITS) / 64]; /* rejects most absent words cheaply */
};

void word_table_fini(struct word_table *table);
/* Adds a word with a tag above 0, and returns true. Returns false if the table has the word. */
bool word_table_add(struct word_table *table, uint64_t word, uint32_t tag);
/* Returns the word's tag, or 0. */
uint32_t word_table_find(const struct word_table *table, uint64_t word);
/* Looks up the little-endian words at `*at` and at every `stride` bytes after it. Returns the tag
 * of the first that the table has, and sets `*at` to its offset. Returns 0 if there is none. */
uint32_t word_table_search(const struct word_table *table, const uint8_t *bytes, size_t len,
                           size_t stride, size_t *at);

/* Returns an array with room for more than `count` elements of `size` bytes. It may have moved. */
void *array_reserve(void *array, size_t count, size_t *capacity, size_t size);

#endif
