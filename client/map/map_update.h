/* change.h: a change of the cluster map: what collection
 * create, readmit, map push and repair stand on. */
#ifndef KHO_CLIENT_CHANGE_H
#define KHO_CLIENT_CHANGE_H

#include "client/map/etcd_cas.h"
#include "client/map/map_push.h"
#include "client/rpc/session.h"

struct change;

/* Room for the parts of a map that a change may edit: one more collection than there are, a row of
 * the previous layout for every partition. */
struct change_parts {
    struct map_parts parts; /* points to what follows, and to these: */
    uint16_t *table;
    uint32_t *since;
    uint8_t *previous;
    struct map_node nodes[KHO_MAP_NODES_MAX];
    struct map_collection collections[KHO_MAP_COLLECTIONS_MAX + 1];
};

/* Makes the next map from the one in force: `parts` is a copy of it, epoch raised already. 0, or
 * why the change can't be made (-EALREADY: it is made already, and the change ends with 0). */
typedef int (*change_edit_fn)(struct client *client, struct change *change,
                              struct change_parts *parts);
/* The end, once, unless stopped: 0 when the change is decided and a majority of the nodes has it.
 */
typedef void (*change_end_fn)(struct client *client, struct change *change, int status,
                              struct kho_now now);

enum change_phase {
    CHANGE_IDLE,
    CHANGE_PAUSE,
    CHANGE_DECIDE,
    CHANGE_GATHER,
    CHANGE_SPREAD,
    CHANGE_SEAT,
    CHANGE_BRING
};

/* What a node told of its map. */
struct change_node {
    struct change *change;
    struct request request;
    bool asked, heard;
    bool gone;            /* it has no say (change_gone) */
    uint64_t epoch, hash; /* 0, 0: it has none */
    uint8_t *bytes;       /* of a map of our epoch that isn't ours */
    uint32_t len;
};

struct change {
    /* Filled by the owner, who zeroes it first. */
    change_edit_fn edit;
    change_end_fn end;
    /* wake_ns has changed. */
    void (*wake)(struct client *client, struct change *change);
    void *owner;
    uint64_t deadline_ns;
    int lost_home;    /* the node that was the home and has no map any more, or -1 (change.c) */
    const char *lost; /* names of further nodes that are lost for good, "b,d", or NULL */
    bool seize; /* the etcd at hand decides, whatever the map in force says of it (keeper.h) */
    /* NULL, or a visit (route.h) to the map's home, which the map has at another address. */
    struct remote *visit;
    /* Nodes lose records by it: none may hear of it before it is decided. Where no home can decide,
     * it ends with KHO_EMAP. */
    bool discards;

    /* When change_tick() is wanted; CLIENT_NEVER: not at all. */
    uint64_t wake_ns;
    /* The map that was proposed last: an edit may look whether it came into force. */
    uint64_t proposed_epoch;
    bool in_doubt;        /* a proposal was sent whose end is not known */
    uint64_t found_epoch; /* of the map in which the edit found all done already; 0: in none */

    /* The change's own. */
    enum change_phase phase;
    struct request request;
    bool asked;
    struct keeper keeper;
    uint8_t *body; /* of MAP_PUSH: its head, then the map */
    uint32_t body_len;
    uint64_t hash; /* of the map in `body` */
    uint32_t tries;
    struct push push;
    bool majority; /* has it; the others get a moment more */
    bool busy;     /* nodes were storing another client's push: they are asked again */
    bool sealing;  /* the proposal only raises the epoch above a forced map (change.c) */
    bool forked;   /* the home holds another map of our epoch: nobody can decide alone */
    /* While gathering, by the nodes' indices in the map in force. */
    struct change_node *nodes;
    uint32_t node_count, waiting;
    struct {
        uint64_t epoch, hash; /* of the map in force then */
    } gathering;
    int cause;          /* of the last failure, */
    bool home_away;     /* which was that the home doesn't answer */
    struct kho_now now; /* of the step in which the edit runs */
};

/* Who gets the office must be there to take it: 0, or KHO_EUNAVAILABLE. */
int change_may_take_office(struct client *client, uint32_t node, struct kho_now now);
/* An edit that changes nothing but the epoch. */
int change_raise(struct client *client, struct change *change, struct change_parts *parts);
/* Runs the edit on the map in force and forgets what it made: 0, -ENOMEM, or what edit says. */
int change_preview(struct client *client, struct change *change, struct kho_now now);
/* 0, or -ENOMEM, or what edit says: nothing happened. */
int change_start(struct client *client, struct change *change, struct kho_now now);
void change_tick(struct client *client, struct change *change, struct kho_now now);
/* Takes a zeroed one. */
void change_stop(struct client *client, struct change *change);

#endif
