/* census_file.c: see census_file.h. */
#include "client/tools/ops/backup/check/census_file.h"

#include <stdlib.h>

#include <internal/base/hash.h>

#include "client/tools/ops/backup/repository/cache_file.h"
#include "client/tools/ops/base/memory.h"

#define KIND "census"
enum { FORMAT = 3 }; /* the seed of the header's checksum; raise it if a stored struct changes */

struct header {
    struct census_position position;
    struct census_totals totals;
    uint32_t count, shift;
    uint64_t entries_checksum, checksum;
};

static uint64_t header_checksum(const struct header *header)
{
    return XXH3_64bits_withSeed(header, offsetof(struct header, checksum), FORMAT);
}

/* Where a read stores its results. */
struct reading {
    struct census_position *position;
    struct census *census;
};

static bool parse_cb(struct cache_reader *reader, void *arg)
{
    const struct reading *reading = arg;
    struct header header;
    bool intact = cache_reader_take(reader, &header, sizeof header) &&
                  header.checksum == header_checksum(&header) && header.count <= CENSUS_MAX &&
                  header.shift < 64 && header.position.collection[COLLECTION_NAME_SIZE - 1] == '\0';

    if (intact && reading->census != NULL) {
        /* The extra entry avoids calloc(0), which may return NULL. */
        struct census_entry *entries = abort_if_null(calloc(header.count + 1, sizeof *entries));
        size_t len = header.count * sizeof *entries;
        intact = cache_reader_take(reader, entries, len) &&
                 header.entries_checksum == XXH3_64bits(entries, len);
        if (intact)
            *reading->census =
                (struct census){header.totals, {entries, header.count, header.shift}};
        else
            free(entries);
    }

    if (intact)
        *reading->position = header.position;
    return intact;
}

int census_file_read(const struct catalog *catalog, const char *name,
                     struct census_position *ret_position, struct census *ret_census,
                     struct ops_error *error)
{
    struct reading reading = {ret_position, ret_census};
    return cache_file_read(catalog, KIND, name, parse_cb, &reading, error);
}

int census_file_write(const struct catalog *catalog, const char *name,
                      const struct census_position *position, const struct census *census)
{
    const struct census_sample *sample = &census->sample;
    size_t len = sample->count * sizeof *sample->entries;
    struct header header = {.position = *position,
                            .totals = census->totals,
                            .count = (uint32_t)sample->count,
                            .shift = sample->shift,
                            .entries_checksum = XXH3_64bits(sample->entries, len)};
    header.checksum = header_checksum(&header);
    return cache_file_write(catalog, KIND, name, &header, sizeof header, sample->entries, len);
}

void census_file_remove(const struct catalog *catalog, const char *name)
{
    cache_file_remove(catalog, KIND, name);
}
