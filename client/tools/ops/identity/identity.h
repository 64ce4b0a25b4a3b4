/* identity.h: decides which collection a name means, and how collections are related. It does no
 * I/O.
 *
 * A name can pass from one collection to another, so it identifies neither. The *identity* of a
 * collection is its cluster and its id. Its data set (base/family.h) links it to its predecessors,
 * successors and copies, and changes only within its family, or if it meets a namesake
 * (api/names.h).
 *
 * A map says what is true now. What was true earlier is known only from *sightings*: the entries of
 * saved maps, and the headers of backup points. A *timeline* collects those. It has gaps, so a
 * question about a time can have two answers, and the caller must then refuse to guess. */
#ifndef KHO_CLIENT_TOOLS_OPS_IDENTITY_IDENTITY_H
#define KHO_CLIENT_TOOLS_OPS_IDENTITY_IDENTITY_H

#include <stdbool.h>

#include <internal/api/names.h>

struct identity {
    uint8_t cluster[16];
    uint32_t id;
};

struct identity identity_of(const uint8_t cluster[16], uint32_t id);
bool identity_equal(struct identity a, struct identity b);

/* --- One map ---------------------------------------------------------------------------------- */

/* Returns a data set's ordinary collection that is in use, or NULL if none of the `count`
 * collections is that. */
const struct kho_collection_info *identity_current(const struct kho_collection_info *collections,
                                                   size_t count, uint64_t dataset);
/* Gets the ordinary collection of the data set's line that has gone to the trash last. It has the
 * latest settings and grants of a dropped data set. Returns false if the trash has none. */
bool identity_last_dropped(const struct kho_map *map, uint64_t dataset,
                           struct kho_map_collection *ret_entry);
/* Returns the map's entry with this id, or a zeroed one. */
struct kho_map_collection identity_entry(const struct kho_map *map, uint32_t id);
/* Returns the data set that has the name, or that a relative would continue under it, or 0. */
uint64_t identity_dataset_of(const struct kho_map *map, const char *name);

struct datasets {
    uint64_t *ids; /* distinct; the caller frees them */
    size_t count;
};

/* --- Several maps and points ------------------------------------------------------------------ */

enum { IDENTITY_NAME_SIZE = 65 };

struct sighting {
    struct identity collection;
    char name[IDENTITY_NAME_SIZE]; /* in the trash, the name that it had before */
    uint8_t kind, state;           /* as in struct kho_collection_info */
    bool saved;                    /* the sighting is a backup point of the collection */
    bool was_renamed;              /* its map shows that its data set has had another main name */
    uint64_t dataset;
    /* When it was seen. Epochs order the sightings of one cluster, and times all others. */
    uint64_t epoch, seen_ms;
    /* It was in use during this period. In the trash, both are the second in which it got there. */
    uint64_t from_ms, until_ms;
    uint64_t trashed_s; /* as in the map; it tells two drops of one collection apart */
};

/* A zeroed struct is empty. An addition invalidates all pointers to its sightings. */
struct timeline {
    struct sighting *sightings; /* in the order of their addition */
    size_t count;
};

void timeline_add(struct timeline *timeline, const struct sighting *sighting);
/* Adds a map's ordinary collections, name markers and ledgers of copies. `in_force` says that its
 * cluster has this map now. */
void timeline_add_map(struct timeline *timeline, const struct kho_map *map, bool in_force);
void timeline_fini(struct timeline *timeline);

/* Unless they say otherwise, the following functions consider only the ordinary collections that
 * are completely filled. They return a sighting of the timeline, or NULL if there is none. */

/* Returns the latest sighting under this name. */
const struct sighting *timeline_last_named(const struct timeline *timeline, const char *name);
/* Returns the latest sighting of the data set's line, which has the data set's latest name. */
const struct sighting *timeline_last_of(const struct timeline *timeline, uint64_t dataset);

/* Returns the data set that directly continues `dataset`, or 0. */
uint64_t timeline_successor(const struct timeline *timeline, uint64_t dataset);
/* Returns `dataset`, and then each one that continues the previous one. */
struct datasets timeline_lineage(const struct timeline *timeline, uint64_t dataset);
/* Returns the data set that continues `dataset` today, which is usually that one itself. A data set
 * is continued by one into which a take-over has merged it. If it has vanished, it is continued by
 * the next one that its own cluster has created or backed up under its last name. A rename passes
 * nothing on, and neither does a name that another cluster has used too. */
uint64_t timeline_last_successor(const struct timeline *timeline, uint64_t dataset);

/* Returns the data sets whose erasures concern the records that a collection had when it was
 * sighted: the collection's own from then on, and those that continue the first of them. The
 * originals of a copy are not listed, because its id names them (family_reaches()). */
struct datasets timeline_successors(const struct timeline *timeline,
                                    const struct sighting *sighting);

/* If a collection has taken over the data set of `point`, which is that data set's latest point,
 * and has points only from before that, this returns a sighting of that collection. */
const struct sighting *timeline_replacement(const struct timeline *timeline,
                                            const struct sighting *point);

/* If the data set has been renamed, and `name` has since been given to another one, this returns
 * the latest sighting of the renamed data set. */
const struct sighting *timeline_displaced(const struct timeline *timeline, uint64_t dataset,
                                          const char *name);

enum timeline_role { TIMELINE_DATASET, TIMELINE_NAME };
/* Returns another collection that may have served the data set, or had the name, of `point` at a
 * time. `point` is the sighting of a backup point from before that time. The result is NULL if all
 * evidence says that its own collection still did so, or was the last that had. */
const struct sighting *timeline_alternative(const struct timeline *timeline,
                                            const struct sighting *point, enum timeline_role role,
                                            uint64_t time_ms);

enum relation {
    RELATION_NONE,
    RELATION_MEMBER, /* the collection, a predecessor, a successor, or a hold of one of them */
    RELATION_COPY    /* a copy of one of those, or a hold of such a copy */
};
/* Says what the collection in `other` is to a data set. It considers collections of all kinds and
 * states, but a ledger is nobody's relative. */
enum relation identity_relation(uint64_t dataset, const struct sighting *other);
/* Returns all data sets that a collection of any kind has had. */
struct datasets timeline_datasets_of(const struct timeline *timeline, struct identity collection);

#endif
