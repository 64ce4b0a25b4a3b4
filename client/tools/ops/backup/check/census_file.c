/* census_file.c: see census_file.h. */
#include "client/tools/ops/backup/check/census_file.h"

#include <stdlib.h>

#include <internal/base/hash.h>

#include "client/tools/ops/backup/repository/cache_file.h"
#include "client/tools/ops/base/memory.h"

#define KIND        "census"
#define KIND_UPDATE "census-update"
enum { FORMAT = 3 }; /* the seed of the header's checksum; raise it if a stored struct changes */

struct header {
    struct census_position position;
    struct census_totals totals;
    uint32_t count, shift;
    uint64_t entries_checksum, checksum;
};

/* The seed of an update is the checksum of the census's own header, so it fits no other census. */
static uint64_t header_checksum(const struct header *header, uint64_t seed)
{
    return XXH3_64bits_withSeed(header, offsetof(struct header, checksum), seed);
}

struct reading {
    uint64_t seed;
    bool wants_entries;
    struct header header;         /* set only if the file is intact */
    struct census_entry *entries; /* the same */
};

static bool parse_cb(struct cache_reader *reader, void *arg)
{
    struct reading *reading = arg;
    struct header header;
    if (!cache_reader_take(reader, &header, sizeof header) ||
        header.checksum != header_checksum(&header, reading->seed) || header.count > CENSUS_MAX ||
        header.shift >= 64 || header.position.collection[COLLECTION_NAME_SIZE - 1] != '\0')
        return false;

    if (reading->wants_entries) {
        /* The extra entry avoids calloc(0), which may return NULL. */
        struct census_entry *entries = abort_if_null(calloc(header.count + 1, sizeof *entries));
        size_t len = header.count * sizeof *entries;
        if (!cache_reader_take(reader, entries, len) ||
            header.entries_checksum != XXH3_64bits(entries, len)) {
            free(entries);
            return false;
        }
        reading->entries = entries;
    }

    reading->header = header;
    return true;
}

int census_file_read(const struct catalog *catalog, const char *name,
                     struct census_position *ret_position, struct census *ret_census,
                     struct ops_error *error)
{
    struct reading base = {.seed = FORMAT, .wants_entries = ret_census != NULL};
    int rc = cache_file_read(catalog, KIND, name, parse_cb, &base, error);
    if (rc <= 0)
        return rc;

    struct reading update = {.seed = base.header.checksum, .header = base.header};
    rc = cache_file_read(catalog, KIND_UPDATE, name, parse_cb, &update, error);
    if (rc < 0) {
        free(base.entries);
        return rc;
    }

    *ret_position = update.header.position;
    if (ret_census != NULL)
        *ret_census = (struct census){update.header.totals,
                                      {base.entries, base.header.count, base.header.shift}};
    return 1;
}

/* A new chain gets a new file, so that the census needs no older key than the latest chain does. */
static bool can_update(const struct header *base, const struct header *next)
{
    return next->count > 0 && next->count == base->count && next->shift == base->shift &&
           next->entries_checksum == base->entries_checksum &&
           next->position.full_number == base->position.full_number;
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

    struct reading base = {.seed = FORMAT};
    struct ops_error ignored;
    if (cache_file_read(catalog, KIND, name, parse_cb, &base, &ignored) > 0 &&
        can_update(&base.header, &header)) {
        header.checksum = header_checksum(&header, base.header.checksum);
        return cache_file_write(catalog, KIND_UPDATE, name, &header, sizeof header, NULL, 0);
    }

    header.checksum = header_checksum(&header, FORMAT);
    int rc = cache_file_write(catalog, KIND, name, &header, sizeof header, sample->entries, len);
    if (rc == 0)
        cache_file_remove(catalog, KIND_UPDATE, name);
    return rc;
}

void census_file_remove(const struct catalog *catalog, const char *name)
{
    cache_file_remove(catalog, KIND, name);
    cache_file_remove(catalog, KIND_UPDATE, name);
}
