/* map_update.h: edits, commits and distributes one change of the cluster map. The admin calls and
 * repair are built on it. */
#ifndef KHO_CLIENT_LIB_MAP_MAP_UPDATE_H
#define KHO_CLIENT_LIB_MAP_MAP_UPDATE_H

#include "client/lib/map/etcd_cas.h"
#include "client/lib/map/map_push.h"
#include "client/lib/map/signing.h"

struct map_update;

/* An editable copy of a map. It has room for one more collection, and for the previous replicas of
 * every partition, which a rebalance records. */
struct map_update_parts {
    struct map_parts parts;   /* points into the members below */
    const struct map *before; /* the client's map, which is valid during the edit */
    uint16_t *table;
    uint32_t *since;
    uint8_t *previous;
    struct signing_entries entries; /* the editable security entries; all NULL for a non-admin */
    struct map_node nodes[KHO_MAP_NODES_MAX];
    struct map_collection collections[KHO_MAP_COLLECTIONS_MAX + 1];
    uint8_t name_rows[NAME_ROWS_MAX * NAME_ROW_SIZE];
    bool lacks_row; /* a row of names did not fit, so name_draft_record() fails */
};

/* Edits `parts`, a copy of the current map whose epoch is already raised. Returns 0, or why the
 * update is impossible. -EALREADY means that the map already contains the change, and the update
 * then only distributes that map. */
typedef int (*map_update_edit_fn)(struct client *client, struct map_update *update,
                                  struct map_update_parts *parts);
/* Runs once when the update ends, unless it was stopped. `status` is 0 if the map is committed and
 * a majority of the nodes has it. */
typedef void (*map_update_end_fn)(struct client *client, struct map_update *update, int status,
                                  struct kho_now now);

enum map_update_phase {
    MAP_UPDATE_IDLE,
    MAP_UPDATE_PAUSE,     /* waiting before the next attempt */
    MAP_UPDATE_COMMIT,    /* compare-and-swap at the authority */
    MAP_UPDATE_GATHER,    /* forced update: requesting the maps of the nodes */
    MAP_UPDATE_SPREAD,    /* forced update: pushing to all nodes but the new authority */
    MAP_UPDATE_HAND_OVER, /* forced update: pushing to the new authority */
    MAP_UPDATE_DISTRIBUTE /* pushing the committed map to all nodes */
};

/* What a node has reported about its map in the GATHER phase. */
struct map_update_node {
    struct map_update *update;
    struct request request;
    bool in_flight, responded;
    bool lost;            /* the node was reinitialised or declared lost, so it has no vote */
    uint64_t epoch, hash; /* both 0 if the node has no map */
    uint8_t *bytes;       /* the node's map, if it has our epoch but differs from ours */
    uint32_t len;
};

struct map_update {
    /* The owner zeroes the struct and sets these members. */
    map_update_edit_fn edit;
    map_update_end_fn end;
    /* Runs when `wake_ns` has changed. */
    void (*wake)(struct client *client, struct map_update *update);
    void *owner;
    uint64_t deadline_ns;
    int lost_authority;     /* index of the authority if it has lost its map, or -1 (map_force.c) */
    const char *lost_names; /* names of other permanently lost nodes, such as "b,d", or NULL */
    /* If set, the update commits in the configured etcd even if the current map names another etcd
     * cluster, or etcd has lost data (etcd_cas.h). */
    bool overwrite_etcd;
    /* A connection to the authority's new address, if the map still has the old one, or NULL. */
    struct endpoint *adhoc;
    /* Set if the new map makes nodes discard records. No node may see such a map before it is
     * committed. If the update finds two different maps of one epoch, it is therefore not forced
     * (map_force.c), and ends with KHO_EMAP instead. */
    bool discards_records;
    /* The incarnation of a node whose data has been erased, or 0. If the update removes that node,
     * the map does not list its data directory as lost. */
    struct kho_id erased;
    bool await_all;   /* wait for every reachable node to store the map, up to the deadline */
    bool unconfirmed; /* sign without checking that the nodes hold the current map (signing.h) */
    bool is_policy;   /* the edit writes a whole policy, whose plan has checked that it fits */
    size_t entries_added_max; /* set it if the edit may add several security entries of a kind */

    /* When the owner must call map_update_tick(), or CLIENT_NEVER. */
    uint64_t wake_ns;
    /* The epoch of the map last proposed. An edit can use it to see if that map was committed. */
    uint64_t proposed_epoch;
    bool in_doubt;                  /* a proposal was sent and its outcome is unknown */
    uint64_t already_applied_epoch; /* epoch at which the edit returned -EALREADY, or 0 */

    /* Private to map_update.c and map_force.c. */
    enum map_update_phase phase;
    struct request request;
    bool in_flight;
    struct etcd_cas cas;
    bool swap_in_doubt; /* an exchange for this proposal has ended in doubt (etcd_cas.h) */
    uint8_t *body;      /* the MAP_PUSH body: a header, then the map */
    uint32_t body_len;
    uint64_t hash; /* hash of the map in `body` */
    uint32_t tries;
    uint64_t started_ns;
    struct map_push push;
    bool has_majority; /* a majority has the map; the other nodes get a grace period */
    bool busy;         /* nodes were busy with another client's push, so we repeat ours */
    bool sealing; /* the proposal only raises the epoch, to confirm a forced map as committed */
    /* The authority holds a different map with our epoch, so it cannot commit the update. The
     * update must be forced (map_force.c). */
    bool map_conflict;
    /* In the GATHER phase: one entry per node of the current map. */
    struct map_update_node *nodes;
    uint32_t node_count, waiting;
    struct {
        uint64_t epoch, hash; /* identify the map that was current when GATHER began */
    } gathering;
    int cause;                  /* the latest error */
    bool authority_unreachable; /* the latest error was that the authority did not respond */
    struct kho_now now;         /* the time of the step in which the edit runs */
};

/* Returns 0 if the node is connected, else KHO_EUNAVAILABLE. */
int map_update_check_connected(struct client *client, uint32_t node, struct kho_now now);
/* An edit that changes nothing but the epoch. */
int map_update_raise_epoch(struct client *client, struct map_update *update,
                           struct map_update_parts *parts);
/* Runs the edit on a copy of the map, and discards it. Returns 0 or an error of
 * map_draft_create(). */
int map_update_preview(struct client *client, struct map_update *update, struct kho_now now);
/* Starts the update. Returns 0, or an error if nothing was started, such as -ENOMEM, the edit's
 * error, or KHO_EDENIED if the map must be signed and the client is not an admin. */
int map_update_start(struct client *client, struct map_update *update, struct kho_now now);
void map_update_tick(struct client *client, struct map_update *update, struct kho_now now);
/* Abandons the update without calling `end`, and frees its memory. A zeroed struct is allowed. */
void map_update_stop(struct client *client, struct map_update *update);

#endif
