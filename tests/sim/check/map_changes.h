/* decisions.h: what admins asked of the map and were told of it, and the maps that were decided:
 * each epoch once, and nothing that an admin was told is done is missing later.
 *
 * A map is looked at as a few registers: is there a collection of that name, a node; what weight
 * has it. A call writes one or more of them. It may have been carried out at any moment from its
 * begin to its end, and one that didn't end well at any later one. A decided map reads them all. */
#ifndef KHO_SIM_DECISIONS_H
#define KHO_SIM_DECISIONS_H

#include "tests/sim/sim.h"
#include <proto/map.h>

enum decision_of {
    DECISION_COLLECTION, /* by name: 1, it is there */
    DECISION_NODE,       /* by name: 1, it is there */
    DECISION_DRAINS,     /* by node: 1, it does */
    DECISION_WEIGHT,     /* by node */
    DECISION_ETCD        /* 1: etcd decides; 0: a home */
};

struct decision {
    enum decision_of of;
    char name[24];
    uint32_t value;
    uint64_t call;               /* whose it is */
    uint64_t begun_ns, ended_ns; /* UINT64_MAX: it may still come */
};

struct decided {
    uint64_t epoch, hash;
};

struct decisions {
    struct sim *sim;
    struct decision *list;
    size_t count, room;
    struct decided *maps;
    size_t map_count, map_room;
    uint64_t calls;
};

void decisions_init(struct decisions *decisions, struct sim *sim);
void decisions_fini(struct decisions *decisions);
/* A call begins; returns what it is known by. */
uint64_t decisions_begin(struct decisions *decisions);
/* What it wants; `name` may be NULL. */
void decisions_want(struct decisions *decisions, enum decision_of of, const char *name,
                    uint32_t value);
/* The admin was told that it is done. */
void decisions_done(struct decisions *decisions, uint64_t call);
/* Did nobody else want anything for the same places from its begin on, or may still get it? */
bool decisions_alone(const struct decisions *decisions, uint64_t call);
/* This map is decided, now or before: whatever was done by now must be in it with `newest`. */
void decisions_map(struct decisions *decisions, const struct map *map, bool newest);

#endif
