/* admin.h: the part of libkho that inspects, repairs and changes a cluster.
 *
 * These calls take a client that kho_open created, and the rules at the top of kho.h apply to them.
 * A service that only stores and reads records does not need this header. */
#ifndef KHO_ADMIN_H
#define KHO_ADMIN_H

#include <kho/kho.h>

#ifdef __cplusplus
extern "C" {
#endif

/* --- The cluster map -------------------------------------------------------------------------- */

/* The largest size of an encoded map in bytes. A map must fit in one frame with its headers. */
#define KHO_MAP_SIZE_MAX ((256u << 10) - 64u - 24u)

/* The client's map as bytes, lent until the next callback or call: what kho_cluster_init handed
 * over, as changes have made it since. A copy is for people to keep and look at: the nodes keep the
 * map themselves, and nothing ever takes one back from a file, since an older one would undo what
 * was decided after it. KHO_ENOMAP before `opened`. */
KHO_API int kho_map_export(struct kho *client, const void **ret_map, size_t *ret_len);

/* The largest number of nodes that hold one partition in one placement. */
#define KHO_REPLICAS_MAX 7

/* A read-only view of an encoded map. The view borrows the encoded bytes, so it is valid only as
 * long as they are. It owns no memory and may be copied. */
struct kho_map {
    uint8_t cluster[16]; /* the cluster's id */
    uint64_t epoch;
    uint64_t changed_ms; /* when this map was made, in milliseconds since 1970 */
    uint32_t partitions;
    uint32_t partitions_rebalancing; /* partitions that also have a previous placement */
    unsigned replicas, write_quorum, read_quorum;
    uint32_t node_count;
    uint32_t collection_count;
    uint32_t authority;  /* index of the node that commits map changes, unless in_etcd is set */
    int in_etcd;         /* 1 if etcd commits map changes */
    uint64_t opaque[32]; /* private to the library */
};

enum kho_node_state {
    KHO_STATE_JOINING = 1, /* the node is receiving its first partitions */
    KHO_STATE_UP,          /* the node is a full member, whether or not it is reachable */
    KHO_STATE_DRAINING,    /* the node is handing its partitions to other nodes */
    KHO_STATE_OUT          /* the node is assigned no partitions */
};

struct kho_map_node {
    char name[33];
    char zone[33];                  /* empty if the node is in a zone of its own */
    char address[KHO_HOST_MAX + 1]; /* host name or IP address, without brackets */
    uint16_t port;
    uint16_t shards;
    uint32_t weight;
    enum kho_node_state state;
    uint8_t incarnation[16]; /* the id of the node's data directory */
    uint64_t since;          /* the epoch in which the node was added */
    uint64_t readmitted;     /* the epoch in which its incarnation last changed, or 0 */
};

struct kho_map_collection {
    char name[65];
    uint32_t id;
    unsigned replicas;
    int separator;  /* the byte that ends the placement key, or -1 for none */
    uint64_t since; /* the epoch in which the collection was created */
};

/* The nodes that hold one partition, as indexes for kho_map_node. A collection with R replicas uses
 * the first R entries of each array. */
struct kho_map_partition {
    unsigned count;          /* entries in `nodes` */
    unsigned previous_count; /* entries in `previous`; 0 unless the partition is rebalancing */
    uint32_t nodes[KHO_REPLICAS_MAX];    /* the placement that remains after rebalancing */
    uint32_t previous[KHO_REPLICAS_MAX]; /* the placement before rebalancing began */
};

/* Validates an encoded map, such as one from kho_map_export or kho_cluster_init, and creates a view
 * of it. Returns 0, KHO_EMALFORMED (not a map, or truncated), KHO_ECHECKSUM, KHO_EVERSION (the
 * format is newer than this library) or KHO_EMAP (a field is invalid). */
KHO_API int kho_map_decode(const void *bytes, size_t len, struct kho_map *ret_map);

/* Each of these copies one entry of the map. The index must be less than map->node_count,
 * map->collection_count or map->partitions respectively; otherwise the process aborts. */
KHO_API void kho_map_node(const struct kho_map *map, uint32_t index, struct kho_map_node *ret_node);
KHO_API void kho_map_collection(const struct kho_map *map, uint32_t index,
                                struct kho_map_collection *ret_collection);
KHO_API void kho_map_partition(const struct kho_map *map, uint32_t index,
                               struct kho_map_partition *ret_partition);

/* Reads the cluster's id from the start of an encoded map of any format, without validating the
 * rest. Returns 0, or KHO_EMALFORMED if the bytes do not start a map or are fewer than
 * KHO_MAP_PREFIX_SIZE. */
#define KHO_MAP_PREFIX_SIZE 24
KHO_API int kho_map_cluster_id(const void *bytes, size_t len, uint8_t ret_id[16]);

/* Fetches the latest committed map from the map authority: the home node, or etcd. Other calls
 * check names and states against the client's map, which may be outdated, so an admin tool calls
 * this first. Ends with 0 when the client's map is current, or when the home node has lost its data
 * directory and no other node has a newer map. Otherwise the client has the newest map of the
 * reachable nodes, and the status says why the authority could not confirm it: KHO_EHOMEAWAY,
 * KHO_EETCDAWAY, KHO_EETCD (options.etcd is NULL), or another error of kho_cluster_move. */
KHO_API int kho_map_refresh(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* Brings the client's map to the nodes that hold an older one or none. Ends with the first error,
 * or KHO_EUNAVAILABLE where a node couldn't be reached. A node answers when all its shards have the
 * map, or a second after the first one: a slow shard follows by itself. */
KHO_API int kho_map_push(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* --- Node status ------------------------------------------------------------------------------ */

/* Finds nodes whose addresses have changed. It connects to every address in the map and in the list
 * `addresses` (copied), and recognises the nodes by their incarnations. If a node does not respond
 * at its address in the map but responds at another, this client uses the other from then on, and
 * kho_peer_errors reports it. The map is unchanged until KHO_NODE_MOVE records the address.
 * Addresses that are still silent at the deadline count as failed. The callback receives 0,
 * KHO_ECANCELED or -ENOMEM. Errors of the call: KHO_ENOMAP before `opened`, -EINVAL for an invalid
 * address, KHO_ECLOSED, -ENOMEM. */
KHO_API int kho_locate(struct kho *client, const char *addresses, uint32_t deadline_ms,
                       kho_done_cb cb, void *arg);

/* What one node says of itself. */
struct kho_node_status {
    const char *name;
    const char *address;
    uint16_t port;
    const char *zone;
    int status; /* 0, or why it couldn't be asked */
    uint8_t incarnation[16];
    uint64_t epoch;   /* of the map it holds */
    const char *role; /* in our map: "member", "joining", "draining" or "out" */
    int forked;       /* it holds another map of the epoch in force: 'kho repair' ends that */
    size_t stat_count;
    const char *const *stat_names; /* kho_stat_sentence() says what each means */
    const uint64_t *stats;
};
typedef void (*kho_status_cb)(struct kho *client, int status, const struct kho_node_status *nodes,
                              size_t count, void *arg);
KHO_API int kho_status(struct kho *client, uint32_t deadline_ms, kho_status_cb cb, void *arg);
/* What a number of that name means, or NULL. */
KHO_API const char *kho_stat_sentence(const char *name);

/* --- Verification and repair ------------------------------------------------------------------ */

/* The digest of one collection on one node: equal digests, equal (key hash, version) sets.
 * `records` counts tombstones too. */
struct kho_digest {
    const char *collection;
    const char *node;
    int status; /* 0, or why it couldn't be asked */
    uint64_t records;
    uint64_t bytes;
    uint8_t sum[16];
    uint64_t episodes; /* partitions in which a damage episode is open */
};
typedef void (*kho_digests_cb)(struct kho *client, int status, const struct kho_digest *digests,
                               size_t count, void *arg);
/* collection NULL: all. */
KHO_API int kho_digests(struct kho *client, const char *collection, uint32_t deadline_ms,
                        kho_digests_cb cb, void *arg);

/* Comparison of all replicas of one collection, partition by partition. */
struct kho_verify_result {
    const char *collection;
    uint64_t records; /* the largest count among the replicas, summed */
    uint64_t bytes;
    uint32_t partitions; /* that hold records */
    uint32_t partitions_differing;
    uint32_t partitions_unreached; /* some replica couldn't be asked */
    uint32_t partitions_damaged;   /* some replica has an open episode */
};
typedef void (*kho_verify_cb)(struct kho *client, int status,
                              const struct kho_verify_result *results, size_t count, void *arg);
KHO_API int kho_verify(struct kho *client, const char *collection, uint32_t deadline_ms,
                       kho_verify_cb cb, void *arg);

/* A partition of a collection of which so many copies are damaged, or were made anew, that nobody
 * can say whether all that was acknowledged is still there. */
struct kho_loss {
    char collection[65];
    uint32_t partition;
    unsigned replicas;
    unsigned replicas_damaged;
    uint64_t records;                         /* that are known; they stay */
    uint64_t records_lost;                    /* others, whose newest value no replica can give, */
    struct kho_version lost_first, lost_last; /* and the oldest and newest of those */
};

/* Progress and result of a repair. */
struct kho_repair_result {
    uint32_t partitions; /* to look at */
    uint32_t partitions_done;
    uint32_t partitions_differing;
    uint64_t records_compared;
    uint64_t records_copied;
    uint64_t bytes_copied;
    uint64_t records_lost; /* no replica could give the newest value */
    /* Of puts that were never acknowledged and left a version whose value no replica has: given
     * up, for the version before. */
    uint64_t records_dropped;
    uint64_t episodes_found; /* partitions with an open episode, replica by replica */
    uint64_t episodes_closed;
    uint64_t nodes_unreached;
    uint64_t epoch;
    uint32_t partitions_moving; /* whose replica sets change still */
    uint32_t partitions_moved;  /* of them, those whose new replicas have everything */
    uint64_t layouts_finished;  /* changes of the layout that this repair brought to their end */
    /* At the end: what it couldn't mend for want of copies; lent for the callback. */
    const struct kho_loss *losses;
    size_t loss_count;
    /* With accept_loss: of the episodes closed, those that were by the caller's word alone; and
     * versions, replica by replica, that were given up though they may have been acknowledged. */
    uint64_t episodes_accepted;
    uint64_t records_accepted;
    uint64_t deletes_dropped; /* so old that no replica has to remember them any longer */
    uint64_t records_filled;  /* of those copied, what came in whole blocks */
};
typedef void (*kho_repair_cb)(struct kho *client, int status,
                              const struct kho_repair_result *result, int done, void *arg);
/* As fast as nodes and disks allow. */
#define KHO_PACE_NONE UINT64_MAX
struct kho_repair_options {
    size_t struct_size;
    const char *collection; /* NULL: all */
    /* What it copies at most; 0: 64 MiB. It copies less while services put or get records and nodes
     * answer later than they do at best: down to a 64th, or to 1 MiB. KHO_PACE_NONE: all that goes,
     * whoever waits. */
    uint64_t bytes_per_second;
    /* For who repairs all the time, under writes: what is on its way to the last replica differs
     * for a moment and needs no repair. Only partitions that differ in four looks, so far apart
     * each, are worked on. 0: one look is enough. */
    uint32_t settle_ms;
    /* Goes on where so many copies are damaged that acknowledged records may be lost, which else
     * ends it with KHO_EOVERLAP or KHO_EDAMAGED: what the replicas have left is from then on what
     * there is, an older value in place of a lost one. Only where all replicas of a partition
     * answer. It can't be undone: tell a person the losses of a repair without it first, and ask.
     * The nodes' logs keep it. -EOPNOTSUPP: some node is too old for it. */
    int accept_loss;
};
/* `options` NULL: all collections at the default pace. Makes the replicas of a collection equal:
 * brings the map to nodes that are behind, raises the epoch where episodes are open, compares,
 * copies what differs, closes episodes. A repair of all collections also brings a change of the
 * layout to its end (kho_node_add and what follows it): copies the partitions that change to their
 * new replicas, and decides the map in which the new layout stands alone once a majority of it has
 * everything; and where it found all equal, it has the replicas forget old deletes, for
 * which it raises the epoch once more. `cb` runs with done 0 when there is something to do and as
 * it goes on (about twice a second), and once with done 1. Ends with 0; KHO_EUNAVAILABLE: some
 * replica was out of reach, the rest is done; KHO_EOVERLAP: episodes overlap; KHO_EDAMAGED:
 * records_lost; KHO_EMOVING: the layout still changes, since some new replica lacks something. */
KHO_API int kho_repair(struct kho *client, const struct kho_repair_options *options,
                       kho_repair_cb cb, void *arg, kho_call_id *ret_call);

/* Who repairs, of several programs that could: each copy is harmless however many make it, but one
 * at work is enough. */
#define KHO_LEASE_NAME 40
struct kho_lease {
    int held;         /* by this client */
    uint32_t left_ms; /* how long the lease lasts unless its holder renews it: 60 s at most */
    const char *name; /* whose it is: the name that the holder gave; lent for the callback */
};
typedef void (*kho_lease_cb)(struct kho *client, int status, const struct kho_lease *lease,
                             void *arg);
/* Takes the cluster's lease of repairs for ttl_ms, or renews it, unless another client holds it.
 * ttl_ms 0: gives it back. `name`: for people, up to 40 bytes of it are kept; may be NULL. It is
 * advice: a node keeps it in memory, the home or the first after it that answers, and two clients
 * that reach different nodes may both have one. KHO_EUNAVAILABLE: no node answers; -EOPNOTSUPP:
 * those that do are too old to know leases. */
KHO_API int kho_lease(struct kho *client, const char *name, uint32_t ttl_ms, uint32_t deadline_ms,
                      kho_lease_cb cb, void *arg);

/* --- Collections ------------------------------------------------------------------------------ */

/* Drops a collection with all its records, for good. Ends when a majority of the nodes has the new
 * map: from then on nobody reads or writes there, whoever still does is told KHO_ENOCOLLECTION. A
 * node discards the records when it gets the map, one that slept when it wakes up, and compaction
 * gives back what they take of the disk. One made later under the same name is another one.
 * KHO_ENOCOLLECTION: there is none of that name. KHO_EUNAVAILABLE, KHO_EDEADLINE, KHO_EHOMEAWAY and
 * KHO_EETCDAWAY are no refusal: call it again. */
KHO_API int kho_collection_drop(struct kho *client, const char *name, uint32_t deadline_ms,
                                kho_done_cb cb, void *arg);

/* Gives a collection another name, in one step: whoever reads `to` finds the old records until then
 * and the new ones from then on. With take_over, one that has that name already is called
 * "<to>.<id>" instead; else that is KHO_ECOLLECTIONEXISTS. Writes under way to a name that goes to
 * another one end with KHO_ECOLLECTIONGONE and may be made again. KHO_ENOCOLLECTION: there is none
 * of the old name, which is also what a second call says. */
KHO_API int kho_collection_rename(struct kho *client, const char *name, const char *to,
                                  int take_over, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* --- Changes of the nodes --------------------------------------------------------------------- */

/* Takes a node back whose data folder was made anew: puts its present incarnation into the map,
 * every partition of it as an open episode, for kho_repair to close. -ENOENT: no node of that
 * name; -EALREADY: the map names its present incarnation, and it has a map (where it has none, that
 * of an interrupted call is brought to all); -EEXIST: another node of the map answers there. */
KHO_API int kho_node_readmit(struct kho *client, const char *name, uint32_t deadline_ms,
                             kho_done_cb cb, void *arg);

/* A change of the nodes says what shall be: who is there, with which weight, in which zone. What
 * that moves is done in rounds. A round is one decided map in which some partitions have their old
 * replicas and their new ones, so that every operation needs a majority of both; kho_repair
 * copies them and decides the map in which the new ones stand alone; KHO_NODE_BALANCE begins the
 * next round, until none is left. Each step may be interrupted at any point and run again, by
 * whomever.
 *
 * UNDRAIN of a node that gives partitions away, and REMOVE of one that gets some, take the whole
 * round under way back and begin none. What weights and zones still call for then is told in
 * `partitions_left`, for KHO_NODE_BALANCE. */
enum kho_node_verb {
    KHO_NODE_ADD = 1, /* `name` at `address`, a running node that belongs to no cluster */
    KHO_NODE_DRAIN,   /* `name` gives all it holds to the others; reads and writes go on there */
    KHO_NODE_UNDRAIN, /* `name` takes its share again */
    KHO_NODE_REPLACE, /* `by` at `address` takes the place of `name`, which may be lost for good */
    KHO_NODE_REMOVE,  /* `name`, which holds nothing any more, leaves the map */
    KHO_NODE_SET,     /* `weight` and `zone` of `name` */
    KHO_NODE_HOME,    /* `name` decides the changes from now on */
    KHO_NODE_BALANCE, /* nothing but the next round */
    KHO_NODE_MOVE /* `name` answers at `address` from now on; with a new folder it is readmitted */
};
struct kho_node_change {
    size_t struct_size;
    enum kho_node_verb verb;
    const char *name; /* [a-z0-9-], up to 32 characters */
    const char *by;
    const char *address; /* "HOST:PORT" */
    const char *zone;    /* NULL: ADD: a zone of its own; REPLACE, SET: as it was */
    unsigned weight;     /* 0: ADD: 100; REPLACE, SET: as it was */
    /* HOME: the present home is lost for good. The other nodes are told at once, without its word.
     * It must be true: where it still runs somewhere, two sides may decide different maps. */
    int force;
    int plan;                /* nothing is changed: what it would take is told */
    uint32_t partitions_max; /* of one round; 0: as many as a map can hold */
    /* HOME with force: names of all nodes that are lost for good, the old home's, too: "a,b". The
     * others than it else have a say in what is decided. NULL: only the home is lost. */
    const char *lost;
};
struct kho_node_change_result {
    uint64_t epoch;            /* of the map that was decided, or is in force */
    uint32_t partitions;       /* whose replica sets change in this round */
    uint32_t partitions_left;  /* and in rounds after it */
    uint64_t replicas;         /* to be filled, in all rounds */
    uint64_t replicas_at_risk; /* plan: partitions of which a present replica is out of reach now */
    uint64_t records, bytes;   /* plan: what those replicas have to be sent, uncompressed */
    uint32_t fullest, fullest_after; /* the fullest node over its share, in thousandths */
    int unchanged; /* 1: the map already contained the result, so no new map was committed */
};
/* `result` is lent for the call. */
typedef void (*kho_node_change_cb)(struct kho *client, int status,
                                   const struct kho_node_change_result *result, void *arg);
/* Ends when a majority of the nodes has the new map; a change that is in force already ends with 0.
 * -ENOENT: no node of that name; -EEXIST: a node of that name, or that node, is in the map;
 * -EINVAL: a name, an address, a zone or a weight is no good, HOME of a node that joins or drains,
 * or fewer nodes would take records than each has replicas;
 * -EBUSY: REMOVE, and it holds partitions still, or MOVE to a new folder, and the node answers
 * where it was; KHO_EMOVING: another change's round is under way, run kho_repair; a cause
 * from struct kho_peer_error: no node responds at the address; KHO_EADDRESS: the address cannot
 * work from other machines; -EADDRINUSE: another node of the map has it; -EOPNOTSUPP: the host name
 * has more than 64 characters and a node is too old for that; KHO_ECLUSTER: the one there belongs
 * to another cluster; KHO_EINCARNATION: MOVE, and it has held something else; KHO_EHOMEAWAY: the
 * home, which decides, doesn't answer; KHO_ETOOLARGE. */
KHO_API int kho_node_change(struct kho *client, const struct kho_node_change *change,
                            uint32_t deadline_ms, kho_node_change_cb cb, void *arg);

/* --- Where changes are decided ---------------------------------------------------------------- */

struct kho_cluster_move {
    size_t struct_size;
    /* NULL: etcd (options.etcd) decides from now on. A name: that node does, in its place. */
    const char *home;
    /* Etcd decides, but what it held is lost for good, or shall be left: the one named here takes
     * its place. A node decides, and etcd holds a map of before it did: that is replaced. It must
     * be true: where the other still decides, two sides may decide different maps. */
    int force;
    int reserved; /* 0 */
};
/* Safe to interrupt at any point, and to call again. Ends when the new decider holds the map and a
 * majority of the nodes has it; 0 also where it was so already. KHO_EETCD: options.etcd is NULL;
 * KHO_EETCDAWAY: no member answers; KHO_EETCDMAP: this etcd isn't the one that the map names, or
 * has lost what it held; KHO_EDENIED: its user or password is refused; KHO_ENOTHOME: `home` names
 * another node than the one that decides, and etcd doesn't (KHO_NODE_HOME is for that); -ENOENT: no
 * node of that name; -EINVAL: it joins or drains; KHO_EUNAVAILABLE: it doesn't answer, or too few
 * do; and what kho_node_change may end with. */
KHO_API int kho_cluster_move(struct kho *client, const struct kho_cluster_move *move,
                             uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* What a change of the layout has still to do. */
enum kho_moving_cause {
    KHO_MOVING_GOES = 0,    /* nothing holds it up: it needs a repair at work */
    KHO_MOVING_SOURCE_AWAY, /* `node` doesn't answer, and of the partition's old replicas fewer are
                               left than must be copied from (the read quorum) */
    KHO_MOVING_SOURCE_DAMAGED, /* `node` has an episode open there: kho_repair closes it */
    KHO_MOVING_TARGET_AWAY, /* `node` doesn't answer, and of the new replicas no write quorum does
                             */
    KHO_MOVING_RECORD_LOST  /* `node` has `version` of a record of `collection`, and nobody in reach
                               can give its value */
};
struct kho_moving {
    uint64_t epoch;
    uint32_t partitions; /* whose replica sets change; 0: none */
    uint32_t
        partitions_whole;     /* of them, whose new replicas have as many records as the old ones */
    uint32_t partitions_held; /* of them, held up; the first of them is told */
    /* To be sent in this round, and of that still; uncompressed, replica by replica. Under writes
     * they are off by what is in flight. */
    uint64_t records, bytes;
    uint64_t records_left, bytes_left;
    enum kho_moving_cause cause;
    /* Of the cause; without one, of the first new replica that lacks something: where it takes
     * nothing, kho_status tells why. `node` is NULL where nothing is lacking. */
    uint32_t partition;
    const char *node, *collection; /* lent for the callback */
    struct kho_version version;
};
typedef void (*kho_moving_cb)(struct kho *client, int status, const struct kho_moving *moving,
                              void *arg);
/* How far the change under way has come, as the nodes' digests tell it. */
KHO_API int kho_moving(struct kho *client, uint32_t deadline_ms, kho_moving_cb cb, void *arg);

/* --- Creating a cluster ----------------------------------------------------------------------- */

/* How a new cluster is made from running nodes that have no map yet. */
struct kho_cluster_plan {
    size_t struct_size;
    const char *addresses; /* "HOST:PORT,…": the nodes; the first is the map's home */
    const char *names;     /* "a,b,c": one a node, or NULL: a, b, c, … */
    const char *zones;     /* one a node, or NULL: each its own */
    uint32_t partitions;   /* 0: 4,096 */
    unsigned replicas;     /* 0: 3, or the number of nodes if that is less */
    unsigned write_quorum; /* 0: a majority of replicas */
    unsigned read_quorum;  /* 0: the fewest that overlap with the write quorum */
};
typedef void (*kho_init_cb)(int status, const char *message, const void *map, size_t map_len,
                            void *arg);
/* Asks each node for incarnation and shard count, computes the map and pushes it. `message` names
 * the node and the cause of a failure. `map` is lent: write it to a file for safe keeping. With a
 * failure it is NULL, unless the cluster exists by then and only some nodes lack the map: a repair
 * brings it. Refused with -EEXIST where a node has a map already, and with KHO_EADDRESS if an
 * address cannot work from other machines. */
KHO_API int kho_cluster_init(struct uv_loop_s *loop, const struct kho_cluster_plan *plan,
                             uint32_t deadline_ms, kho_init_cb cb, void *arg);

#ifdef __cplusplus
}
#endif

#endif
