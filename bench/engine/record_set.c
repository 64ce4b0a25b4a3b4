/* record_set.c: generates records and their hashes. The records are contiguous in memory and in the
 * order of use, as they would be in a request frame. */
#include "bench/engine/record_set.h"

#include <errno.h>

enum { CITIZEN_BYTES = RECORD_SET_KEY + CITIZEN_RECORD_MAX };

static int records_make(struct record_set *record_set, size_t capacity, size_t bytes)
{
    record_set->capacity = capacity;
    kho_random_init(&record_set->random, bytes);
    record_set->records = calloc(capacity, sizeof *record_set->records);
    record_set->bytes = malloc(bytes);
    return record_set->records != NULL && record_set->bytes != NULL ? 0 : -ENOMEM;
}

int record_set_init_citizens(struct record_set *record_set, uint64_t seed, size_t capacity)
{
    *record_set = (struct record_set){0};
    int error = census_init(&record_set->census, seed, RECORD_SET_SCALE);
    if (error == 0)
        error = records_make(record_set, capacity, capacity * CITIZEN_BYTES);
    if (error != 0)
        record_set_fini(record_set);
    return error;
}

int record_set_init_random(struct record_set *record_set, uint64_t seed, uint32_t value_bytes,
                           size_t distinct, size_t capacity)
{
    struct kho_random random;
    uint32_t bytes = (uint32_t)kho_round_up(value_bytes, sizeof(uint64_t));
    *record_set = (struct record_set){.value_bytes = value_bytes, .distinct = distinct};
    int error = records_make(record_set, capacity, distinct * bytes + capacity * RECORD_SET_KEY);
    if (error == 0)
        record_set->hashes = calloc(distinct, sizeof *record_set->hashes);
    if (error != 0 || record_set->hashes == NULL) {
        record_set_fini(record_set);
        return -ENOMEM;
    }
    kho_random_init(&random, seed);
    for (size_t i = 0; i < distinct; i++) {
        uint8_t *value = record_set->bytes + i * bytes;
        for (uint32_t k = 0; k < bytes; k += sizeof(uint64_t))
            kho_store64(value + k, kho_random_next(&random));
        record_set->hashes[i] = content_hash(value, value_bytes);
    }
    return 0;
}

void record_set_fini(struct record_set *record_set)
{
    census_fini(&record_set->census);
    free(record_set->records);
    free(record_set->bytes);
    free(record_set->hashes);
    *record_set = (struct record_set){0};
}

/* Writes a 12-digit key. The multiplication makes the keys of consecutive numbers look unrelated.
 * The factor is coprime to 10, so numbers below 10^12 get distinct keys. */
static void key_write(uint64_t number, uint8_t *to)
{
    uint64_t digits = (uint64_t)((unsigned __int128)number * 618033988749u % 1000000000000u);
    for (int i = RECORD_SET_KEY; i-- > 0; digits /= 10)
        to[i] = (uint8_t)('0' + digits % 10);
}

static uint8_t *random_fill(const struct record_set *record_set, uint8_t *at, struct record *record)
{
    size_t index = record_set->next % record_set->distinct;
    size_t bytes = kho_round_up(record_set->value_bytes, sizeof(uint64_t));
    key_write(record_set->next, at);
    record->key = at;
    record->raw_len = record_set->value_bytes;
    record->value = record_set->bytes + index * bytes;
    record->hash = record_set->hashes[index];
    return at + RECORD_SET_KEY;
}

static uint8_t *citizen_fill(const struct record_set *record_set, uint64_t index, uint8_t *at,
                             struct record *record)
{
    KHO_ASSERT(index < record_set->census.citizens);
    citizen_number(&record_set->census, index, (char *)at);
    record->key = at;
    record->value = at + RECORD_SET_KEY;
    record->raw_len =
        (uint32_t)citizen_record(&record_set->census, index, 0, (char *)at + RECORD_SET_KEY);
    record->hash = content_hash(record->value, record->raw_len);
    return at + RECORD_SET_KEY + record->raw_len;
}

static struct record record_begin(struct record_set *record_set, uint64_t wall_ms)
{
    uint64_t random_offset =
        kho_random_below(&record_set->random, (uint64_t)1 << KHO_COUNTER_TIME_BITS);
    return (struct record){
        .collection = RECORD_SET_COLLECTION,
        .key_len = RECORD_SET_KEY,
        .version = {.counter = version_counter_at(wall_ms) + random_offset, .writer = 1}};
}

void record_set_fill(struct record_set *record_set, size_t count, uint64_t wall_ms)
{
    uint8_t *at = record_set->bytes;
    KHO_ASSERT(count <= record_set->capacity);
    if (record_set->hashes != NULL)
        at += record_set->distinct * kho_round_up(record_set->value_bytes, sizeof(uint64_t));
    for (size_t i = 0; i < count; i++, record_set->next++) {
        struct record record = record_begin(record_set, wall_ms);
        at = record_set->hashes != NULL ? random_fill(record_set, at, &record)
                                        : citizen_fill(record_set, record_set->next, at, &record);
        record.stored_len = record.raw_len;
        record_set->records[i] = record;
    }
    record_set->count = count;
}

void record_set_fill_overwrites(struct record_set *record_set, size_t count, uint64_t citizen_count,
                                uint64_t wall_ms)
{
    uint8_t *at = record_set->bytes;
    KHO_ASSERT(count <= record_set->capacity && record_set->hashes == NULL);
    for (size_t i = 0; i < count; i++) {
        struct record record = record_begin(record_set, wall_ms);
        at = citizen_fill(record_set, kho_random_below(&record_set->random, citizen_count), at,
                          &record);
        record.stored_len = record.raw_len;
        record_set->records[i] = record;
    }
    record_set->count = count;
}
