/* value.c: generates one text at startup and takes the values from it. Consecutive records use
 * consecutive slices, as they would in a file of real records. */
#include "bench/data/value.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "bench/data/citizen.h"
#include "bench/util/rng.h"

enum {
    TEXT_BYTES = 6 << 20, /* larger than the private caches of a CPU core */
    NUMBER_OFFSET = 6,
    NUMBER_DIGITS = 12,
    REVISION_OFFSET = 25,
    REVISION_DIGITS = 8,
    REVISION_DISTANCE = 7919 /* how many slices apart two consecutive revisions are */
};
#define CENSUS_SCALE 0.01 /* 60,188 citizens, which is more than the text needs */

static const char prefix[VALUE_PREFIX + 1] = "{\"n\":\"............\",\"r\":\"........\",";

static void digits_write(char *to, int count, uint64_t number)
{
    for (int i = count; i-- > 0; number /= 10)
        to[i] = (char)('0' + number % 10);
}

static bool digits_read(const char *from, int count, uint64_t *ret)
{
    uint64_t number = 0;
    for (int i = 0; i < count; i++) {
        if (from[i] < '0' || from[i] > '9')
            return false;
        number = number * 10 + (uint64_t)(from[i] - '0');
    }
    *ret = number;
    return true;
}

/* Adds the offset `at` in the text to those at which a value may start, unless that value would
 * overlap the previous one. Overlapping values would compress unrealistically well. */
static void slice_add(struct values *values, size_t at)
{
    size_t count = values->start_count;
    if (count == 0 || at - values->starts[count - 1] >= values->max - VALUE_PREFIX)
        values->starts[values->start_count++] = (uint32_t)at;
}

/* Fills the text with alternating citizen records and identity records. A value may start at any of
 * them. */
static int text_fill_citizens(struct values *values, size_t bytes, uint64_t seed)
{
    struct census census;
    int error = census_init(&census, seed, CENSUS_SCALE);
    if (error != 0)
        return error;
    size_t at = 0, capacity = bytes + values->max;
    for (uint64_t i = 0; at < capacity; i++) {
        char record[CITIZEN_RECORD_MAX];
        uint64_t citizen = i / 2;
        size_t len = i % 2 == 0 ? citizen_record(&census, citizen % census.citizens, 0, record)
                                : eid_record(&census, citizen % census.eids, record);
        if (at < bytes)
            slice_add(values, at);
        if (len > capacity - at)
            len = capacity - at;
        memcpy(values->text + at, record, len);
        at += len;
    }
    census_fini(&census);
    return 0;
}

static void text_fill_random(struct values *values, size_t bytes, uint64_t seed)
{
    struct rng rng = rng_from_seed(seed);
    for (size_t at = 0; at < bytes + values->max; at += sizeof(uint64_t)) {
        uint64_t word = rng_next(&rng);
        memcpy(values->text + at, &word, sizeof word);
    }
    for (size_t at = 0; at < bytes; at += sizeof(uint64_t))
        slice_add(values, at);
}

int values_init(struct values *values, size_t min, size_t max, bool compressible, uint64_t seed)
{
    *values = (struct values){.min = min, .max = max};
    if (min < VALUE_MIN || max < min)
        return -EINVAL;
    values->text = malloc(TEXT_BYTES + max + sizeof(uint64_t));
    values->starts = malloc((TEXT_BYTES / (VALUE_MIN - VALUE_PREFIX) + 1) * sizeof *values->starts);
    int error = values->text == NULL || values->starts == NULL ? -ENOMEM : 0;
    if (error == 0 && compressible)
        error = text_fill_citizens(values, TEXT_BYTES, seed);
    else if (error == 0)
        text_fill_random(values, TEXT_BYTES, seed);
    if (error != 0)
        values_fini(values);
    return error;
}

int values_init_packs(struct values *values, size_t events, size_t bytes, bool compressible,
                      uint64_t seed)
{
    if (events == 0 || bytes % events != 0 || bytes / events < VALUE_KEY)
        return -EINVAL;

    size_t value_bytes = bytes / events - VALUE_KEY;
    int error = values_init(values, value_bytes, value_bytes, compressible, seed);
    if (error != 0)
        return error;

    values->pack = events;
    values->min = values->max = bytes;
    return 0;
}

void values_fini(struct values *values)
{
    free(values->text);
    free(values->starts);
    *values = (struct values){.text = NULL};
}

void value_key(uint64_t number, char *to)
{
    memcpy(to, "rec:", 4);
    digits_write(to + 4, NUMBER_DIGITS, number);
}

bool value_number(const void *key, size_t len, uint64_t *ret_number)
{
    return len == VALUE_KEY && memcmp(key, "rec:", 4) == 0 &&
           digits_read((const char *)key + 4, NUMBER_DIGITS, ret_number);
}

static size_t value_length(const struct values *values, uint64_t number, uint32_t revision)
{
    size_t size_range = values->max - values->min;
    return size_range == 0
               ? values->min
               : values->min +
                     (size_t)(rng_mix(number * VALUE_REVISIONS + revision + 1) % (size_range + 1));
}

/* Returns the bytes that follow the prefix in a value. */
static const char *value_slice(const struct values *values, uint64_t number, uint32_t revision)
{
    uint64_t slice = number + (uint64_t)revision * REVISION_DISTANCE;
    return values->text + values->starts[slice % values->start_count];
}

/* Writes a plain value of `len` bytes. */
static void plain_generate(const struct values *values, uint64_t number, uint32_t revision,
                           size_t len, char *to)
{
    memcpy(to, prefix, VALUE_PREFIX);
    digits_write(to + NUMBER_OFFSET, NUMBER_DIGITS, number);
    digits_write(to + REVISION_OFFSET, REVISION_DIGITS, revision);
    memcpy(to + VALUE_PREFIX, value_slice(values, number, revision), len - VALUE_PREFIX);
}

static bool plain_matches(const struct values *values, uint64_t number, uint32_t revision,
                          const char *bytes, size_t len)
{
    char expected[VALUE_PREFIX];
    plain_generate(values, number, revision, VALUE_PREFIX, expected);
    return memcmp(bytes, expected, VALUE_PREFIX) == 0 &&
           memcmp(bytes + VALUE_PREFIX, value_slice(values, number, revision),
                  len - VALUE_PREFIX) == 0;
}

static void pack_generate(const struct values *values, uint64_t number, uint32_t revision, char *to)
{
    const size_t event_bytes = values->max / values->pack;
    for (size_t i = 0; i < values->pack; i++, to += event_bytes) {
        uint64_t event = number * values->pack + i;
        value_key(event, to);
        plain_generate(values, event, revision, event_bytes - VALUE_KEY, to + VALUE_KEY);
    }
}

static bool pack_matches(const struct values *values, uint64_t number, uint32_t revision,
                         const char *bytes)
{
    const size_t event_bytes = values->max / values->pack;
    for (size_t i = 0; i < values->pack; i++, bytes += event_bytes) {
        uint64_t event = number * values->pack + i;
        char key[VALUE_KEY];
        value_key(event, key);
        if (memcmp(bytes, key, VALUE_KEY) != 0 ||
            !plain_matches(values, event, revision, bytes + VALUE_KEY, event_bytes - VALUE_KEY))
            return false;
    }
    return true;
}

size_t value_generate(const struct values *values, uint64_t number, uint32_t revision, char *to)
{
    size_t len = value_length(values, number, revision);
    if (values->pack > 0)
        pack_generate(values, number, revision, to);
    else
        plain_generate(values, number, revision, len, to);
    return len;
}

bool value_check(const struct values *values, uint64_t number, const void *value, size_t len,
                 uint32_t *ret_revision)
{
    /* The first prefix names the revision, which determines everything else. */
    const char *bytes = value;
    const size_t prefix_at = values->pack > 0 ? VALUE_KEY : 0;
    uint64_t digits;
    if (len < prefix_at + VALUE_MIN ||
        !digits_read(bytes + prefix_at + REVISION_OFFSET, REVISION_DIGITS, &digits))
        return false;

    const uint32_t revision = (uint32_t)digits;
    if (len != value_length(values, number, revision))
        return false;
    if (values->pack > 0 ? !pack_matches(values, number, revision, bytes)
                         : !plain_matches(values, number, revision, bytes, len))
        return false;

    *ret_revision = revision;
    return true;
}
