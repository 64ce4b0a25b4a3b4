/* write_sample.c: a two-way set-associative table. The second entry of a set is a reservoir of size
 * one (Vitter, "Random sampling with a reservoir", 1985). Nothing here can fail. */
#include "bench/load/write_sample.h"

#include <string.h>

#include <internal/base/base.h>

#include "bench/util/rng.h"

void write_sample_init(struct write_sample *sample, size_t value_bytes_max)
{
    memset(sample, 0, sizeof *sample);
    sample->set_count = WRITE_SAMPLE_SETS;
    while (sample->set_count > 1 &&
           2 * (uint64_t)sample->set_count * value_bytes_max > WRITE_SAMPLE_BYTES_MAX)
        sample->set_count /= 2;
}

static struct write_set *set_of(struct write_sample *sample, uint64_t number)
{
    return &sample->sets[rng_mix(number) & (sample->set_count - 1)];
}

static bool is_used(const struct sampled_write *entry)
{
    return entry->version.counter != 0;
}

static bool holds(const struct sampled_write *entry, uint64_t number)
{
    return is_used(entry) && entry->number == number;
}

void write_sample_add(struct write_sample *sample, const struct sampled_write *write)
{
    struct write_set *set = set_of(sample, write->number);
    KHO_ASSERT(is_used(write));

    /* Two writes of a record can be reported in either order, so the higher version stays. */
    struct sampled_write *same = write_sample_find(sample, write->number);
    if (same != NULL) {
        if (version_precedes(same->version, write->version))
            *same = *write;
        return;
    }

    /* The n-th displaced record stays with the probability 1 / n, which gives each of them the same
     * chance to be there at the end. */
    sample->count += !is_used(&set->earlier);
    if (is_used(&set->latest)) {
        set->displaced++;
        if (rng_mix(rng_mix(write->number) + set->displaced) % set->displaced == 0)
            set->earlier = set->latest;
    }
    set->latest = *write;
}

struct sampled_write *write_sample_find(struct write_sample *sample, uint64_t number)
{
    /* A load without writes is spared the cache misses. */
    if (sample->count == 0)
        return NULL;

    struct write_set *set = set_of(sample, number);
    if (holds(&set->latest, number))
        return &set->latest;
    return holds(&set->earlier, number) ? &set->earlier : NULL;
}

const struct sampled_write *write_sample_next(const struct write_sample *sample, size_t *position)
{
    while (*position < 2 * sample->set_count) {
        const struct write_set *set = &sample->sets[*position / 2];
        const struct sampled_write *entry = (*position)++ % 2 == 0 ? &set->latest : &set->earlier;
        if (is_used(entry))
            return entry;
    }
    return NULL;
}
