/* sightings.h: comparisons of sightings, and sets of data sets. */
#ifndef KHO_CLIENT_TOOLS_OPS_IDENTITY_SIGHTINGS_H
#define KHO_CLIENT_TOOLS_OPS_IDENTITY_SIGHTINGS_H

#include <string.h>

#include <internal/base/quantities.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/identity/identity.h"

#define SIGHTING_FOREACH(one, timeline)                                                            \
    for (const struct sighting *one = (timeline)->sightings;                                       \
         (one) != NULL && (one) < (timeline)->sightings + (timeline)->count; (one)++)

static inline bool same_cluster(struct identity a, struct identity b)
{
    return memcmp(a.cluster, b.cluster, sizeof a.cluster) == 0;
}

static inline bool is_complete(uint8_t kind, uint8_t state)
{
    return kind == KHO_COLLECTION_ORDINARY && state != KHO_COLLECTION_FILLING;
}

static inline bool counts(const struct sighting *sighting)
{
    return is_complete(sighting->kind, sighting->state);
}

static inline bool is_trashed(const struct sighting *sighting)
{
    return sighting->state == KHO_COLLECTION_TRASHED;
}

static inline bool seen_later(const struct sighting *a, const struct sighting *b)
{
    return same_cluster(a->collection, b->collection) ? a->epoch > b->epoch
                                                      : a->seen_ms > b->seen_ms;
}

/* Returns true if the collection in `one` was still in use after the sighting `earlier`. An entry
 * of the trash is seen long after its use has ended. */
static inline bool used_after(const struct sighting *one, const struct sighting *earlier)
{
    return seen_later(one, earlier) &&
           (!is_trashed(one) || one->until_ms + SECOND_MS > earlier->from_ms);
}

/* Adds a data set and returns true, unless it is known already, or 0. */
static inline bool dataset_note(struct datasets *datasets, uint64_t dataset)
{
    for (size_t i = 0; i < datasets->count; i++)
        if (datasets->ids[i] == dataset)
            return false;
    if (dataset != 0)
        *ARRAY_PUSH(datasets->ids, datasets->count) = dataset;
    return dataset != 0;
}

#endif
