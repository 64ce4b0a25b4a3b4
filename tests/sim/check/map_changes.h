/* map_changes.h: records the map changes that admins requested, and checks committed maps against
 * them. Each epoch must be committed only once, and no acknowledged change may be missing later.
 *
 * The check treats a map as a set of registers, called fields: whether a collection exists, whether
 * a node exists, a node's weight, and so on. An admin call writes one or more fields. It may take
 * effect at any time between its start and its end, or at any later time if it did not succeed. A
 * committed map reads all fields. */
#ifndef KHO_TESTS_SIM_CHECK_MAP_CHANGES_H
#define KHO_TESTS_SIM_CHECK_MAP_CHANGES_H

#include "tests/sim/sim.h"
#include <internal/proto/map.h>

enum map_field {
    MAP_FIELD_COLLECTION, /* 1 if the named collection exists */
    MAP_FIELD_NODE,       /* 1 if the named node exists */
    MAP_FIELD_DRAINS,     /* 1 if the named node is draining */
    MAP_FIELD_WEIGHT,     /* the weight of the named node */
    MAP_FIELD_ETCD        /* 1 if etcd is the map authority, 0 if a node is */
};

struct map_change {
    enum map_field field;
    char name[24];
    uint32_t value;
    uint64_t call;               /* the call that requested the change */
    uint64_t begun_ns, ended_ns; /* ended_ns is UINT64_MAX while it may still take effect */
};

struct committed_map {
    uint64_t epoch, hash;
};

struct map_changes {
    struct sim *sim;
    struct map_change *list;
    size_t count, capacity;
    struct committed_map *maps;
    size_t map_count, map_capacity;
    uint64_t calls;
};

void map_changes_init(struct map_changes *map_changes, struct sim *sim);
void map_changes_fini(struct map_changes *map_changes);
/* Records that a call begins, and returns its id. */
uint64_t map_changes_begin(struct map_changes *map_changes);
/* Records that the call from the latest map_changes_begin() sets a field to `value`. `name` is the
 * field's collection or node, or NULL for MAP_FIELD_ETCD. */
void map_changes_add(struct map_changes *map_changes, enum map_field field, const char *name,
                     uint32_t value);
/* Records that the call has succeeded. */
void map_changes_succeeded(struct map_changes *map_changes, uint64_t call);
/* Returns true if no other call can have written any of this call's fields since it began. */
bool map_changes_is_sole_writer(const struct map_changes *map_changes, uint64_t call);
/* Checks a committed map: no other map may have its epoch. If `newest` is set, the map must also
 * contain every change that has succeeded so far. */
void map_changes_check(struct map_changes *map_changes, const struct map *map, bool newest);

#endif
