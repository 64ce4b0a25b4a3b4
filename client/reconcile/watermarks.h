/* floors.h: the floor and the drop number of one partition, as its replicas tell them (R7). A copy
 * names the drop number that was told before its source was read. */
#ifndef KHO_CLIENT_FLOORS_H
#define KHO_CLIENT_FLOORS_H

#include "client/base/quorum.h"
#include "client/rpc/session.h"

struct floors;

struct floors_column {
    struct floors *floors;
    bool asked;
    struct request request;
    uint8_t body[WIRE_PROBE_ASK];
    uint64_t floor, drops; /* valid where `told` says so */
};

/* The end, once, unless stopped: 0, even where some didn't tell; KHO_EEPOCHOLD. */
typedef void (*floors_end_fn)(struct client *client, struct floors *floors, int status,
                              struct kho_now now);

struct floors {
    /* Filled by the owner, who zeroes it first. */
    uint32_t collection; /* any that the map has */
    uint32_t partition;
    uint8_t replicas; /* columns: those of layouts_nodes() */
    uint16_t nodes[COLUMNS_MAX];
    columns_t ask; /* columns that are asked: one or more */
    uint64_t deadline_ns;
    floors_end_fn end;
    void *owner;

    columns_t told; /* the result: of these columns */
    struct floors_column columns[COLUMNS_MAX];
};

/* 0, or -ENOMEM: nothing happened. */
int floors_start(struct client *client, struct floors *floors, struct kho_now now);
/* Forgets what is under way. Takes a zeroed one. */
void floors_stop(struct client *client, struct floors *floors);

#endif
