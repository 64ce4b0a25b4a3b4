/* admin.h: inspects, repairs and changes a cluster. An ordinary service does not need it.
 * It includes repair.h, which has the calls that verify and repair replicas.
 *
 * These calls take a client that kho_open created, and the rules at the top of kho.h apply to them.
 */
#ifndef KHO_INTERNAL_API_ADMIN_H
#define KHO_INTERNAL_API_ADMIN_H

#include <internal/api/client.h>
#include <internal/api/repair.h>
#include <internal/api/security.h>
#include <internal/base/feature.h>
#include <internal/base/release.h>

/* --- The cluster map -------------------------------------------------------------------------- */

/* The largest size of an encoded map in bytes. A map must fit in one frame with its headers. */
#define KHO_MAP_SIZE_MAX ((256u << 10) - 64u - 24u)

/* Returns the client's current map in encoded form. The bytes are valid until the next callback or
 * call on this client. A saved copy is only for inspection. The nodes store the map themselves, and
 * kho never loads one from a file, because an older map would undo later changes. Returns 0,
 * KHO_ENOMAP (the client has no map yet) or KHO_ECLOSED. */
KHO_API int kho_map_export(struct kho *client, const void **ret_map, size_t *ret_len);

/* The largest number of nodes that hold one partition in one placement. */
#define KHO_REPLICAS_MAX 7

/* A read-only view of an encoded map. The view borrows the encoded bytes, so it is valid only as
 * long as they are. It owns no memory and may be copied. */
struct kho_map {
    uint8_t cluster[16]; /* the cluster's id */
    uint64_t epoch;
    uint64_t changed_ms;    /* when this map was created, in milliseconds since 1970 */
    uint64_t configured_ms; /* the same for the latest change that was not periodic */
    uint64_t witnessed_ms;  /* when a repair last advanced the witnesses (kho_repair), or 0 */
    uint32_t partitions;
    uint32_t partitions_rebalancing; /* partitions that also have a previous placement */
    unsigned replicas;
    uint32_t node_count;
    uint32_t collection_count;
    uint32_t authority;  /* index of the node that commits map changes, unless in_etcd is set */
    int in_etcd;         /* 1 if etcd commits map changes */
    uint64_t opaque[48]; /* private to the library */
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
    uint64_t readmitted;     /* the epoch of its latest readmission or salvage, or 0 */
    uint64_t witness;        /* a rollback to a state before this epoch is detected */
    uint64_t machine;        /* the 48-bit id of the machine that it has reported, or 0 */
};

struct kho_map_collection {
    char name[65];
    uint8_t unaudited; /* as in struct kho_collection_info */
    uint32_t id;
    unsigned replicas;
    /* Keys that are equal up to the first occurrence of this byte value share a partition. -1 means
     * no separator. */
    int separator;
    uint64_t since;      /* the epoch in which the collection was created */
    uint8_t kind, state; /* as in struct kho_collection_info */
    uint64_t dataset;
    uint64_t trashed_s;   /* when it was moved to the trash, in seconds since 1970; otherwise 0 */
    char former_name[65]; /* the name that it had before it was moved to the trash, or "" */
    /* 1 if a restore or a mirror has filled it, or if it has taken over a name. 0 if it began empty
     * under its name, so that it does not continue the backups of a predecessor. */
    uint8_t inherited;
    uint8_t objects;       /* as in struct kho_collection_info */
    uint8_t lossy;         /* 1 if an admin has ever accepted a loss of its data */
    uint8_t pinned;        /* 1 if its lock forbids a drop, a rename and a take-over */
    uint32_t locked_for_s; /* as in struct kho_collection_info */
};

/* The nodes that hold one partition, as indexes for kho_map_node. A collection with R replicas uses
 * the first R entries of each array, or all if there are fewer. */
struct kho_map_partition {
    unsigned count;          /* entries in `nodes` */
    unsigned previous_count; /* entries in `previous`; 0 unless the partition is rebalancing */
    uint32_t nodes[KHO_REPLICAS_MAX];    /* the placement that remains after rebalancing */
    uint32_t previous[KHO_REPLICAS_MAX]; /* the placement before rebalancing began */
};

/* Validates an encoded map, such as one from kho_map_export or kho_cluster_init, and creates a view
 * of it. Returns 0, KHO_EMALFORMED (not a map, or truncated), KHO_ECHECKSUM, KHO_EVERSION (another
 * format) or KHO_EMAP (a field is invalid). */
KHO_API int kho_map_decode(const void *bytes, size_t len, struct kho_map *ret_map);
/* Views the client's current map, which was checked when it arrived, so this takes constant time.
 * The view is valid as long as the bytes of kho_map_export(), and the call fails like that. */
KHO_API int kho_map_current(struct kho *client, struct kho_map *ret_map);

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

/* Fetches the latest committed map from the map authority, which is the node or the etcd cluster
 * that commits map changes. Other calls check names and states against the client's map, which may
 * be outdated, so an admin tool calls this first.
 *
 * Ends with 0 when the client's map is current, or when the authority node has lost its data
 * directory and no other node has a newer map. Otherwise the client has the newest map of the
 * reachable nodes, and the status says why the authority could not confirm it:
 * KHO_EAUTHORITYUNREACHABLE, KHO_EETCDUNREACHABLE, KHO_EETCD (the option etcd is not set), or
 * another error of kho_set_authority. */
KHO_API int kho_map_refresh(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* Sends the client's map to the nodes that have an older map or no map. Ends with 0, with the first
 * error that a node reports, or with KHO_EUNAVAILABLE if a node is unreachable. A node responds
 * when all its shards have the map, or one second after the first shard has it. A slower shard
 * installs the map later by itself. */
KHO_API int kho_map_push(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* --- Node status ------------------------------------------------------------------------------ */

/* Finds nodes whose addresses have changed. The client connects to every address in the map and in
 * the list `addresses` (copied), and recognises the nodes by their incarnations. If a node does not
 * respond at its address in the map but responds at another, this client uses the other from then
 * on, and kho_peer_errors reports it. The map is unchanged until KHO_NODE_SET_ADDRESS records the
 * address. Addresses that are still silent at the deadline count as failed. The callback receives
 * 0, KHO_ECANCELED or -ENOMEM. Errors of the call: KHO_ENOMAP if the client has no map yet, -EINVAL
 * for an invalid address, KHO_ECLOSED, -ENOMEM. */
KHO_API int kho_locate(struct kho *client, const char *addresses, uint32_t deadline_ms,
                       kho_done_cb cb, void *arg);

/* A histogram of durations since the node started. Bucket i counts the durations that are at most
 * kho_latency_bound_us(i) and above the previous bound. The last bucket has no upper bound. */
#define KHO_LATENCY_BUCKETS 20
struct kho_latency {
    uint64_t sum_us;
    uint64_t buckets[KHO_LATENCY_BUCKETS];
};
/* Returns the upper bound of a bucket in microseconds: 32, 64, 128 and so on up to about 8.4 s. */
static inline uint64_t kho_latency_bound_us(unsigned bucket)
{
    return bucket + 1 < KHO_LATENCY_BUCKETS ? UINT64_C(32) << bucket : UINT64_MAX;
}

enum kho_request_result {
    KHO_REQUEST_OK,      /* the request was served; this includes "not found" */
    KHO_REQUEST_REFUSED, /* the node declined it, for example for an old epoch or a full disk */
    KHO_REQUEST_FAILED,  /* the node could not serve it, because of damage or an I/O error */
    KHO_REQUEST_RESULTS
};
/* The requests of one kind that a node has finished since it started. */
struct kho_operation_stats {
    const char *name; /* static: "write", "read", "probe", "list", "stream" or "admin" */
    uint64_t requests[KHO_REQUEST_RESULTS]; /* each request counts under its worst result */
    uint64_t entries;                       /* the records or keys in those requests */
    struct kho_latency latency;             /* from receiving a request to its last response */
};

/* The status that one node reports. */
struct kho_node_status {
    const char *name;
    const char *address;
    uint16_t port;
    const char *zone;
    int status; /* 0, or the reason why the node could not be queried */
    uint8_t incarnation[16];
    uint64_t epoch; /* the epoch of the node's map */
    /* The node's state in the client's map: "member", "joining", "draining" or "out". */
    const char *role;
    /* 1 if the node has a different map with the current epoch; 'kho repair' resolves this. */
    int map_conflict;
    size_t stat_count;
    /* `stat_count` names, parallel to `stats`; see kho_stat_description. */
    const char *const *stat_names;
    const uint64_t *stats;
    /* The version of kho-node, such as "0.1.0". It is NULL if the node did not respond or sent
     * invalid metrics; `commit_latency` is then NULL too, and `operation_count` is 0. */
    const char *version;
    const struct kho_latency
        *commit_latency; /* from starting a commit's write until it is durable */
    size_t operation_count;
    const struct kho_operation_stats *operations;
    /* What the node has warned of since its start, such as an unsuitable file system, or NULL. Each
     * warning is a line of printable ASCII. */
    const char *warnings;
};
typedef void (*kho_status_cb)(struct kho *client, int status, const struct kho_node_status *nodes,
                              size_t count, void *arg);
/* Queries every node of the map. The callback receives one entry per node, and an unreachable node
 * is reported in the status of its entry. */
KHO_API int kho_status(struct kho *client, uint32_t deadline_ms, kho_status_cb cb, void *arg);
/* A node's audit_percent and audit_backlog_bytes count only durable entries, so they may lack those
 * of this many milliseconds (R13). */
#define KHO_AUDIT_LAG_MS 100u
/* Like kho_status, but needs no right. A service gets only the statistics audit_limit_bytes,
 * audit_percent and audit_backlog_bytes. All others are 0. */
KHO_API int kho_audit_status(struct kho *client, uint32_t deadline_ms, kho_status_cb cb, void *arg);
/* Like kho_status, but needs no right, and fetches no statistics. A node's status is
 * KHO_EROLLEDBACK if it is refused as a snapshot, and KHO_ENOTDELETED if it was one and has not yet
 * removed the erased values again (R16). */
KHO_API int kho_rollback_status(struct kho *client, uint32_t deadline_ms, kho_status_cb cb,
                                void *arg);
/* Returns the static description of the statistic with this name, or NULL if it is unknown. */
KHO_API const char *kho_stat_description(const char *name);

/* --- Health ----------------------------------------------------------------------------------- */

enum kho_verdict {
    KHO_HEALTHY = 0, /* every node responds and has no health condition */
    KHO_DEGRADED,    /* a node has a problem, but every partition can be read and written */
    KHO_UNAVAILABLE  /* some partition cannot be read or cannot be written */
};

/* What one node contributes to the cluster's availability. */
struct kho_node_health {
    int can_read;  /* 1 if the node can vote and supply values in all its partitions */
    int can_write; /* 1 if the node acknowledges new records in all its partitions */
    /* 1 if every partition of this node can be read and written, both now and without the node. For
     * a node that is already down, it is 1 unless one of its partitions is unavailable. It is 0
     * for a node that has lost files, because that node could not start again. */
    int safe_to_stop;
    uint32_t partitions; /* partitions of which the node is a replica, in either placement */
    int shares_machine;  /* 1 if another node of its machine holds one of its partitions */
};

/* The cluster's health, computed from the shards' reports by the quorum rules (R2 to R5). A
 * partition is readable if a get of an existing record succeeds, and writable if a put of a new key
 * does. That must be true for every collection, and for a future one with the default replica
 * count. A partition is also unreadable if every replica that could supply its values is damaged,
 * because some of its records may then have no intact copy. */
struct kho_health_report {
    enum kho_verdict verdict;
    uint64_t epoch;
    uint32_t partitions;
    uint32_t partitions_unreadable;
    uint32_t partitions_unwritable;
    uint32_t partitions_unavailable; /* unreadable, unwritable or both */
    /* Partitions with a replica that is unreachable, damaged or unable to write. */
    uint32_t partitions_short;
    /* `copies_min` is the lowest number of working replicas among `partitions_short`, and
     * `copies_wanted` is the number that this worst partition should have. If `partitions_short` is
     * 0, both are the cluster's number of replicas. */
    unsigned copies_min, copies_wanted;
    /* How many more nodes, machines or whole zones can fail in the worst case before a partition
     * becomes unavailable. All are 0 if one already is. */
    unsigned node_failures_tolerated, machine_failures_tolerated, zone_failures_tolerated;
    unsigned machines, zones; /* those with a node that is up or joining */
    /* Partitions with two replicas on one machine, or in one zone, after the current round of
     * rebalancing. The former make the cluster degraded, unless `one_machine` is set. */
    uint32_t partitions_sharing_machine, partitions_sharing_zone;
    /* 1 if all nodes run on one machine. Unless their addresses are loopback addresses, as in a
     * trial cluster, no zone may then fail. */
    int one_machine;
    /* Partitions that have a replica among the nodes in options.stopping, and that are unavailable
     * now or would be without those nodes. It is safe to stop the nodes together if this is 0, and
     * each has safe_to_stop. */
    uint32_t partitions_lost_if_stopped;
    /* Partitions that would have only one intact copy if the nodes in options.stopping stopped. */
    uint32_t partitions_single_if_stopped;
    /* Partitions that have a quorum, but are unreadable because they lack an intact replica. */
    uint32_t partitions_damaged;
    /* Partitions that should have `copies_wanted` working replicas, but have only `copies_min`. */
    uint32_t partitions_worst;
    size_t node_count;
    const struct kho_node_status *nodes;       /* as kho_status reports them */
    const struct kho_node_health *node_health; /* parallel to `nodes` */
    /* Bit p % 8 of byte p / 8 is set if partition p is among `partitions_unavailable`. */
    const uint8_t *unavailable;
};

struct kho_health_options {
    const char *stopping; /* names of nodes that the caller intends to stop, as "a,b", or NULL */
    /* Once the nodes that have responded are enough to serve every partition, the call waits only
     * this long for the others, and then reports them with KHO_EDEADLINE. If it is 0, the call
     * waits for every node as kho_status does. */
    uint32_t patience_ms;
};
/* Receives kho_health's `report`, which is valid during the callback, and NULL after an error. */
typedef void (*kho_health_cb)(struct kho *client, int status,
                              const struct kho_health_report *report, void *arg);
/* Queries every node, and determines which partitions can be read and written. It changes nothing.
 * `options` is copied; NULL is allowed. An unavailable cluster is a result, not an error. Ends with
 * -ENOENT if `stopping` names a node that is not in the map, and otherwise like kho_status. */
KHO_API int kho_health(struct kho *client, const struct kho_health_options *options,
                       uint32_t deadline_ms, kho_health_cb cb, void *arg);

/* --- Collections ------------------------------------------------------------------------------ */

/* Moves a collection to the trash, together with its grants. There it is named KHO_TRASH_PREFIX and
 * its id, and kho_collection_rename brings it back. A collection that is FILLING or already in the
 * trash is deleted instead, as by kho_collection_delete. The call ends when a majority of the nodes
 * has the new map. From then on, reads and writes of the name fail with KHO_ENOCOLLECTION. A
 * collection that is created later with the same name continues the data set, but has no grants.
 * Under the name of a copy, only a relative can be created (names.h).
 *
 * Ends with KHO_ENOCOLLECTION if no collection has this name, with KHO_ELOCKED if it is pinned
 * (proto/map_lock.h), and with -EPERM if it is a hold or a
 * ledger that is not FILLING. After KHO_EUNAVAILABLE, KHO_EDEADLINE, KHO_EAUTHORITYUNREACHABLE or
 * KHO_EETCDUNREACHABLE, the change may have been committed; repeat the call. */
KHO_API int kho_collection_drop(struct kho *client, const char *name, uint32_t deadline_ms,
                                kho_done_cb cb, void *arg);

/* Like kho_collection_drop, but permanently deletes the collection, whatever its kind. Each node
 * discards the records when it receives the map, even if it was down during the call. Compaction
 * then frees the disk space. */
KHO_API int kho_collection_delete(struct kho *client, const char *name, uint32_t deadline_ms,
                                  kho_done_cb cb, void *arg);

/* Renames the collection `name` to `to` atomically. It keeps its grants. If it is in the trash, it
 * becomes LIVE, or MIRRORED if it was that under the same name. The caller must then have applied
 * the erasure ledgers to it.
 *
 * The call ends with -ENOTUNIQ if `to` belongs to another family (names.h), or if an original in
 * use would replace its copy.
 *
 * If a collection named `to` exists, the call ends with KHO_ECOLLECTIONEXISTS, unless take_over is
 * set. With take_over, the existing collection is dropped in the same change, so readers of `to`
 * switch from the old records to the new ones at one instant. The name keeps its grants, its
 * settings other than `replicas` and `separator`, its data set, and the state MIRRORED. The
 * incoming collection loses its own grants, and its holds, ledgers and predecessors join the name's
 * data set. With take_over, a FILLING collection also becomes LIVE, whether or not `to` exists.
 * The joined data set then has its id. That also holds for a MIRRORED collection that gets a free
 * name. A take-over ends with -EMEDIUMTYPE if only one of the two collections holds objects.
 *
 * If `to` is vacant (names.h), the collection continues that name's data set, unless it is an
 * original in use. If it was FILLING or in the trash and has no grants, it also gets the dropped
 * name's grants. A collection begins a new data set, as a copy of its own, if it comes into use
 * beside the current one of that, or if it leaves the trash under a new name.
 *
 * Writes in flight to a name that passes to another collection end with KHO_ECOLLECTIONGONE, and
 * may be retried. Those that a replica may have stored end in doubt instead. The call can fail like
 * kho_collection_drop, for either name. KHO_ENOCOLLECTION is also the result of repeating a
 * successful call. */
KHO_API int kho_collection_rename(struct kho *client, const char *name, const char *to,
                                  int take_over, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* A legal hold is a collection of the kind KHO_COLLECTION_HOLD in the data set of its source. It is
 * created as FILLING, and KHO_SET_STATE then seals it (LIVE) and finally releases it (TRASHED).
 * Every other change of a sealed hold or of its records ends with KHO_EHELD. Its name is the
 * prefix, the id of the case, a dot and a unique tag. Creating one more than KHO_HOLDS_MAX ends
 * with KHO_ETOOLARGE; released holds do not count. */
#define KHO_HOLD_PREFIX   "kho.hold."
#define KHO_HOLD_CASE_MAX 32
#define KHO_HOLDS_MAX     256
/* A service that may list a collection for one of these purposes may also list its holds. */
#define KHO_PURPOSE_BACKUP "backup"
#define KHO_PURPOSE_MIRROR "mirror"
/* A service that may write kho.health for this purpose may ask for the progress of any erasure. */
#define KHO_PURPOSE_RECEIPTS "receipts"
/* Gets the id of the case from a hold's name. A name of another form counts as the id itself. */
KHO_API void kho_hold_case(const char *name, char ret_case[65]);

enum kho_collection_setting {
    KHO_SET_RETENTION = 1,    /* retention_s */
    KHO_SET_KEEP_DELETES = 2, /* keep_deletes_s */
    KHO_SET_EXPIRY = 4,       /* expiry */
    KHO_SET_QUOTA = 8,        /* quota_bytes */
    KHO_SET_AUDIT = 16,       /* unaudited */
    KHO_SET_COMPRESSION = 32, /* compression */
    KHO_SET_STATE = 64,       /* state, which can be KHO_COLLECTION_TRASHED only for a hold */
    KHO_SET_DATASET = 128,    /* dataset; only of a hold or the trash, and without another flag */
    KHO_SET_FENCED = 256,     /* fenced; only of a collection in use, and without another flag */
    /* These two change the collection's whole data set, and allow no other flag. */
    KHO_SET_QUARANTINED = 512, /* quarantined */
    /* dataset, which must supersede the present one. This deletes the present ledgers, and
     * quarantines the collections (R14.15). */
    KHO_SET_SUCCESSOR = 1024,
    KHO_SET_LOCK = 2048, /* locked_for_s */
    /* Moves a pinned collection to the trash, and sets `fenced`; it allows no other flag. The
     * caller must have fenced it, and must then have found no record whose lock is running (R20).
     */
    KHO_SET_LOCKS_ENDED = 4096
};

/* Changes the collection named settings->name. `which` is a bitwise OR of KHO_SET_* flags, and
 * selects the members of `settings` to apply. The other settings keep their values. The
 * call ends when a majority of the nodes has the new map, and may be repeated.
 *
 * It can fail like kho_collection_delete. KHO_SET_STATE ends with -EPERM if the collection is in
 * the trash, and with KHO_ECOLLECTIONEXISTS if its data set would have two collections in use. */
KHO_API int kho_collection_set(struct kho *client, const struct kho_collection_info *settings,
                               unsigned which, uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* Gets the latest time, in milliseconds since 1970, that both the caller's clock and the clocks of
 * a majority of the nodes have reached. Records expire by this time. The call does no I/O: it uses
 * the nodes' responses of the last minute, so call kho_status first to get one from every node.
 * Returns 0, KHO_EUNAVAILABLE if too few nodes have responded, or KHO_ECLOSED. */
KHO_API int kho_cluster_time(struct kho *client, uint64_t *ret_ms);
/* Works like kho_cluster_time, but the caller's clock only stands in for the nodes that have not
 * responded. With three or more nodes, one wrong clock makes this time neither early nor late. */
KHO_API int kho_cluster_date(struct kho *client, uint64_t *ret_ms);

/* --- Membership changes ----------------------------------------------------------------------- */

/* Readmits a node whose data directory was reinitialised. The call records the node's new
 * incarnation in the map. All of the node's partitions get a damage marker, which kho_repair clears
 * (R2). Errors:
 * - -ENOENT: no node has this name.
 * - -EALREADY: the map already names this incarnation, and the node has a map. If the node has
 *   none, an earlier call was interrupted, and this call pushes the map to all nodes.
 * - -EEXIST: another node of the map responds at the node's address. */
KHO_API int kho_node_readmit(struct kho *client, const char *name, uint32_t deadline_ms,
                             kho_done_cb cb, void *arg);

/* A membership change sets the desired state: the nodes, their weights and their zones. The
 * resulting rebalancing is done in rounds. A round is one committed map in which some partitions
 * have both old and new replicas, so that every operation needs a quorum of both (R5). kho_repair
 * copies those partitions and commits a map with only the new replicas. KHO_NODE_REBALANCE then
 * begins the next round, until none remains. Each step may be interrupted at any point, and any
 * client may repeat it.
 *
 * Two kinds of change cancel the whole current round and do not begin another: KHO_NODE_UNDRAIN of
 * a node that is handing over partitions, and KHO_NODE_REMOVE of a node that is receiving some. The
 * result's `partitions_left` then counts the partitions that must still move to match the weights
 * and zones. KHO_NODE_REBALANCE starts moving them. */
enum kho_node_verb {
    KHO_NODE_ADD = 1, /* add the running node at `address`, which is in no cluster, as `name` */
    KHO_NODE_DRAIN,   /* move all partitions off `name`, which keeps serving meanwhile */
    KHO_NODE_UNDRAIN, /* assign partitions to `name` again */
    /* Replace `name`, which may be permanently lost, with the new node `replacement` at
     * `address`.
     *
     * If both names are equal, no partition moves, and `zone` and `weight` must not be set. The
     * change records the address and readmits the node; run kho_repair next to fill it. The old
     * data directory is refused from then on. The result counts the partitions that the node still
     * lacks. Such a partition is at risk if too few other replicas are intact to restore it. If the
     * node was the map authority and keeps its address, another node becomes the authority. */
    KHO_NODE_REPLACE,
    KHO_NODE_REMOVE,        /* remove `name`, which holds no partitions, from the map */
    KHO_NODE_SET,           /* set the `weight` and `zone` of `name` */
    KHO_NODE_SET_AUTHORITY, /* make `name` the map authority */
    KHO_NODE_REBALANCE,     /* record the nodes' machines, and begin the next round */
    /* Set the `address` of `name`, and readmit it if its data directory is new. */
    KHO_NODE_SET_ADDRESS,
    /* Raise the cluster's replica count to `replicas`, in one round. The collections that have the
     * old count follow. While that round is in progress, a request for the old count cancels it. */
    KHO_NODE_SET_REPLICAS
};
struct kho_node_change {
    enum kho_node_verb verb;
    const char *name;        /* up to 32 of a-z, 0-9 and '-' */
    const char *replacement; /* for REPLACE: the name of the new node */
    const char *address;     /* "HOST:PORT" */
    /* If NULL, ADD puts the node in a zone of its own, and REPLACE and SET keep the zone. */
    const char *zone;
    unsigned weight; /* if 0, ADD uses 100, and REPLACE and SET keep the weight */
    /* For SET_AUTHORITY: declares that the current authority is permanently lost. The new map is
     * sent directly to the other nodes, without being committed by that authority. If the old
     * authority is in fact still running, the two may commit conflicting maps.
     * For DRAIN and REMOVE: until this client is closed, a draining node that is unreachable does
     * not count towards the majority that must accept a map. The authority must still commit. */
    int force;
    int plan; /* if set, only report what the change would do */
    /* The most partitions to move in one round; 0 selects as many as fit in a map. */
    uint32_t partitions_max;
    /* For SET_AUTHORITY with force: the names of all permanently lost nodes, including the old
     * authority, as "a,b". The listed nodes do not count towards the majority that must accept the
     * map. NULL means that only the authority is lost. */
    const char *lost;
    /* The incarnation of a drained data directory that the caller has erased, or all zero. Any
     * other data directory that is removed from a signed map is listed in that map as lost (struct
     * kho_lost_directory). */
    uint8_t erased[16];
    /* For REMOVE: leaves the node in the map as a drained node, so that it can be erased and its
     * audit log can be collected. The checks and the cancellation of a round are the same. */
    int stays_drained;
    unsigned replicas; /* for SET_REPLICAS: 1 to KHO_REPLICAS_MAX */
    /* For ADD, DRAIN and UNDRAIN: a further node to change in the same map, or NULL. Only its
     * `name`, `address`, `zone`, `weight` and `next` are used. */
    const struct kho_node_change *next;
};
struct kho_node_change_result {
    uint64_t epoch;           /* the epoch of the client's map when the call ended */
    uint32_t partitions;      /* partitions whose replica sets change in this round */
    uint32_t partitions_left; /* partitions whose replica sets change in later rounds */
    uint64_t replicas;        /* new replicas to fill, in this and all later rounds */
    /* With `plan`: partitions with a current replica that is unreachable. */
    uint64_t partitions_at_risk;
    uint64_t records, bytes; /* with `plan`: the uncompressed data that the new replicas need */
    /* The highest load of any node, before and after the change. The load is the number of replicas
     * that a node holds, in thousandths of the number that it should hold given its weight, so
     * 1,000 is a perfect balance. */
    uint32_t max_load, max_load_after;
    int unchanged; /* 1: the map already contained the result, so no new map was committed */
    /* The name in the certificate of the node at the given address, or empty. A signed map can list
     * the node only under this name; the error is KHO_ENODENAME otherwise. */
    char certified_name[KHO_PRINCIPAL_NAME_MAX + 1];
    uint32_t subject; /* the node that an error is about: how many `next` links lead to it */
};
/* Receives the outcome of kho_node_change. `result` is valid during the callback. */
typedef void (*kho_node_change_cb)(struct kho *client, int status,
                                   const struct kho_node_change_result *result, void *arg);
/* Applies a membership change; `change` is copied. Ends with 0 when a majority of the nodes has the
 * new map, or if the map already contains the change. Errors:
 * - -ENOENT: no node has this name.
 * - -EEXIST: the name, or the node itself, is already in the map.
 * - -EINVAL: a name, address, zone or weight is invalid; SET_AUTHORITY names a joining or draining
 *   node; or fewer nodes would remain than a record has replicas.
 * - -EBUSY: REMOVE names a node that still holds partitions, or SET_ADDRESS names a new data
 *   directory while the node still responds at its old address. The errors of SET_ADDRESS also
 *   apply to a REPLACE that keeps the name.
 * - -ERANGE: SET_REPLICAS would lower the count.
 * - KHO_EOVERLAP: a REPLACE keeps the name and changes the address, but partitions are at risk.
 * - KHO_EREBALANCING: the round of another change is in progress; run kho_repair.
 * - A `cause` of struct kho_peer_error: no node responds at the address.
 * - KHO_EADDRESS: the address cannot work from other machines.
 * - -EADDRINUSE: another node of the map has the address.
 * - KHO_ECLUSTER: the node at the address belongs to another cluster.
 * - KHO_EINCARNATION: for SET_ADDRESS, the data directory at the address has held other data.
 * - KHO_EAUTHORITYUNREACHABLE: the authority node does not respond.
 * - KHO_ETOOLARGE: the new map would exceed KHO_MAP_SIZE_MAX. */
KHO_API int kho_node_change(struct kho *client, const struct kho_node_change *change,
                            uint32_t deadline_ms, kho_node_change_cb cb, void *arg);

/* --- Security --------------------------------------------------------------------------------- */

/* What a map says about access. The counts are 0 if the level is KHO_SECURITY_OFF. */
struct kho_map_security {
    enum kho_security level;
    uint32_t grant_count, limit_count, revocation_count;
};
KHO_API void kho_map_security(const struct kho_map *map, struct kho_map_security *ret_security);
/* These return the numbers of auditors and of lost data directories that the map lists. */
KHO_API uint32_t kho_map_auditor_count(const struct kho_map *map);
KHO_API uint32_t kho_map_lost_directory_count(const struct kho_map *map);
/* Each of these copies one entry. The index must be less than its count, or the process aborts. */
KHO_API void kho_map_grant(const struct kho_map *map, uint32_t index, struct kho_grant *ret_grant);
KHO_API void kho_map_limit(const struct kho_map *map, uint32_t index, struct kho_limit *ret_limit);
KHO_API void kho_map_revocation(const struct kho_map *map, uint32_t index,
                                struct kho_revocation *ret_revocation);
KHO_API void kho_map_auditor(const struct kho_map *map, uint32_t index,
                             char ret_name[KHO_PRINCIPAL_NAME_MAX + 1]);
KHO_API void kho_map_lost_directory(const struct kho_map *map, uint32_t index,
                                    struct kho_lost_directory *ret_lost);

/* A grant whose collection may not exist yet. `grant.collection` is ignored. */
struct kho_policy_grant {
    char collection[65];
    struct kho_grant grant;
};
struct kho_auditor {
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
};
/* The policy is all that admins have decided, apart from the nodes. No array has duplicates. */
struct kho_policy {
    /* Each is created. If its name exists, it is changed as by kho_collection_set with all flags.
     * The map's other collections stay as they are. */
    struct kho_collection_info *collections;
    /* These replace the map's lists. The revocations must include those of the map. */
    struct kho_policy_grant *grants;
    struct kho_limit *limits;
    struct kho_auditor *auditors;
    struct kho_revocation *revocations;
    size_t collection_count, grant_count, limit_count, auditor_count, revocation_count;
};

enum kho_security_action {
    /* Adds the connected nodes' key ids to the map, and signs it with this client's key. */
    KHO_SECURITY_SIGN = 1,
    KHO_SECURITY_GRANT,        /* adds `grant`, or replaces its rights and its end time */
    KHO_SECURITY_REMOVE_GRANT, /* removes `grant`; an empty purpose matches every purpose */
    KHO_SECURITY_LIMIT,        /* sets `limit`; removes it if both of its rates are 0 */
    KHO_SECURITY_REVOKE,       /* adds `revocation` */
    /* Signs the map again if one of these holds: the signer's certificate is invalid; that
     * certificate is in the last third of its validity and expires before this client's; this
     * client's certificate has been renewed; or the map is dated over a day ahead. Otherwise, or if
     * the map is unsigned, the call sends nothing and ends with -EALREADY. */
    KHO_SECURITY_RENEW,
    /* Adds `auditor` to the map. Nodes then keep their audit logs until it has collected them. */
    KHO_SECURITY_ADD_AUDITOR,
    KHO_SECURITY_REMOVE_AUDITOR,
    /* Declares that the lost data directory `incarnation` has been destroyed, and removes its
     * entry. kho cannot check that, and receipts of erasures rely on it. */
    KHO_SECURITY_DESTROYED,
    /* Commits `policy` if the current map still has the hash `map_hash` (kho_cluster). Otherwise
     * the call ends with KHO_ECHANGED, possibly after its own change was committed, and the caller
     * compares the policy with the new map. It can also fail like kho_collection_create and
     * kho_collection_set. An insecure cluster accepts a policy that has only collections. */
    KHO_SECURITY_POLICY
};
struct kho_security_change {
    enum kho_security_action action;
    struct kho_grant grant;
    struct kho_limit limit;
    struct kho_revocation revocation;
    /* If the certificate that signed the current map has expired, that map could be forged. A
     * change therefore requires that a majority of the nodes holds that map. With `force` 1,
     * KHO_SECURITY_SIGN skips that check. `force` must be 0 for the other actions. */
    int force;
    int reserved;                             /* must be 0 */
    char auditor[KHO_PRINCIPAL_NAME_MAX + 1]; /* the name in an auditor's certificate */
    uint8_t incarnation[16];
    const struct kho_policy *policy; /* borrowed, with its arrays, until the call ends */
    uint64_t map_hash;
};
/* Commits one change of the map; `change` is copied. It ends with 0 when a majority of the nodes
 * has the new map, or if the map already contains the change. KHO_SECURITY_SIGN and
 * KHO_SECURITY_POLICY always commit a new epoch.
 *
 * The call returns -EINVAL if a name, a purpose or the rights are invalid. It can end
 * with the errors of kho_collection_drop(), and with these:
 * - KHO_EDENIED: the client has no admin's certificate. Nothing was sent.
 * - KHO_ECERTEXPIRED, KHO_ECERTREVOKED: the nodes would refuse this admin's signature.
 * - KHO_EUNSIGNED: the cluster is insecure, or too few nodes hold the map (see `force`).
 * - KHO_ENOCOLLECTION: the grant's collection does not exist.
 * - KHO_ETOOLARGE: grants and limits would exceed their room (proto/map_grants.h), the map already
 *   lists KHO_AUDITORS_MAX auditors, or it is full.
 * - -EPERM: the revocation names this client's own key.
 *
 * The errors about this client's certificate apply to every call that changes a signed map. */
KHO_API int kho_security_change(struct kho *client, const struct kho_security_change *change,
                                uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* A lasting overload of a resource, in which one party has the largest part. */
struct kho_overload {
    uint32_t shards;  /* how many shards report it; without any, the rest is zero */
    uint32_t seconds; /* the longest time for which one of them has had it */
    char node[KHO_PRINCIPAL_NAME_MAX + 1]; /* the node of that shard */
};

/* A party whose certificate is in use. Its counters are totals over all nodes that respond. */
struct kho_principal {
    enum kho_role role; /* one entry with KHO_ROLE_NONE covers all plaintext connections */
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
    int is_signer; /* 1 if this entry describes the certificate that signed the client's map */
    /* The validity of its certificate, in seconds since 1970. If the party uses several
     * certificates, this describes the one that expires first. A CA that expires earlier shortens
     * the period. */
    uint64_t not_before_s, not_after_s;
    uint64_t connections;
    uint64_t denials;
    uint64_t throttled_ms; /* how long nodes have paused this party to enforce its rate limit */
    /* 1 for an auditor that the map no longer lists, but for which a shard keeps entries that take
     * a quarter of its audit log (R13). */
    int fills_audit_log;
    /* The oldest library among its connections (base/release.h), or 0 without any. */
    uint32_t release;
    struct kho_overload overloads[KHO_RESOURCES];
};
typedef void (*kho_principals_cb)(struct kho *client, int status,
                                  const struct kho_principal *principals, size_t count, void *arg);
/* Lists the signer of the map, the nodes, and the clients that are connected or were recently
 * denied something. Unreachable nodes are skipped. The client must be an admin, a monitor or an
 * auditor. The entries are valid during the callback. */
KHO_API int kho_principals(struct kho *client, uint32_t deadline_ms, kho_principals_cb cb,
                           void *arg);

/* --- The map authority ------------------------------------------------------------------------ */

struct kho_set_authority {
    /* The name of the node that takes over from etcd. If it is NULL, the authority becomes the etcd
     * cluster that the client option `etcd` names. */
    const char *node;
    /* The meaning depends on the current authority:
     *
     * - If it is etcd, `force` declares that etcd's data is permanently lost or abandoned. The
     *   authority that `node` selects then replaces it.
     * - If it is a node, `force` overwrites any old map of this cluster in etcd.
     *
     * If the old authority is in fact still in use, the two may commit conflicting maps. */
    int force;
    int reserved; /* must be 0 */
};
/* Transfers the map authority to or from etcd; `request` is copied. The call may be interrupted at
 * any point and repeated. It ends with 0 when the new authority and a majority of the nodes have
 * the map, or if nothing had to change. It can end with the errors of kho_node_change, and with:
 * - KHO_EETCD: the client's option etcd is not set.
 * - KHO_EETCDUNREACHABLE: no etcd member responds.
 * - KHO_EETCDMAP: this is not the etcd cluster that the map names, or it has lost its data.
 * - KHO_EDENIED: etcd rejected the user or password.
 * - KHO_ENOTAUTHORITY: the authority is a node other than `node`. Use KHO_NODE_SET_AUTHORITY to
 *   transfer it between nodes.
 * - -ENOENT: no node has this name.
 * - -EINVAL: the node is joining or draining.
 * - KHO_EUNAVAILABLE: the node does not respond, or too few nodes do. */
KHO_API int kho_set_authority(struct kho *client, const struct kho_set_authority *request,
                              uint32_t deadline_ms, kho_done_cb cb, void *arg);
/* Asks every etcd member whether it is healthy. The call ends with 0 within three seconds, and
 * kho_peer_errors then lists those that are not. Do not close the client before that. Returns
 * KHO_EETCD if the option etcd is not set, and -EBUSY during another check. */
KHO_API int kho_etcd_check(struct kho *client, kho_done_cb cb, void *arg);

/* The reason why rebalancing is blocked. The fields named here are those of struct
 * kho_rebalance_status. */
enum kho_rebalance_cause {
    KHO_REBALANCE_NOT_BLOCKED = 0, /* rebalancing only needs a repair to run */
    /* `node` does not respond, and fewer than a quorum of the old replicas remain. */
    KHO_REBALANCE_SOURCE_UNREACHABLE,
    /* `node` has a damage marker in the partition. kho_repair clears it. */
    KHO_REBALANCE_SOURCE_DAMAGED,
    /* `node` does not respond, and fewer than a quorum of the new replicas remain. */
    KHO_REBALANCE_TARGET_UNREACHABLE,
    /* `node` has `version` of a record in `collection`, but no reachable node has its value. */
    KHO_REBALANCE_RECORD_LOST
};
struct kho_rebalance_status {
    uint64_t epoch;
    uint32_t partitions; /* partitions that are rebalancing; 0 if no round is in progress */
    /* Partitions whose new replicas have as many records as the old ones. */
    uint32_t partitions_complete;
    uint32_t partitions_blocked; /* blocked partitions; `cause` describes the first */
    /* The data to copy in this round, and the part that remains. It is uncompressed and counted
     * once per replica. Writes in flight make these numbers approximate. */
    uint64_t records, bytes;
    uint64_t records_left, bytes_left;
    enum kho_rebalance_cause cause;
    /* The partition, node and record to which `cause` refers. If nothing is blocked, they describe
     * the first new replica that lacks records; if it makes no progress, kho_status shows why.
     * `node` is NULL if no replica lacks records. */
    uint32_t partition;
    const char *node, *collection; /* valid during the callback */
    struct kho_version version;
};
typedef void (*kho_rebalance_status_cb)(struct kho *client, int status,
                                        const struct kho_rebalance_status *progress, void *arg);
/* Reports the progress of the current rebalancing round, computed from the nodes' digests. It
 * changes nothing. The result is valid during the callback. */
KHO_API int kho_rebalance_status(struct kho *client, uint32_t deadline_ms,
                                 kho_rebalance_status_cb cb, void *arg);

/* --- Creating a cluster ----------------------------------------------------------------------- */

/* Describes a new cluster, which is built from running nodes that have no map yet. */
struct kho_cluster_plan {
    const char *addresses; /* "HOST:PORT,..."; the first node becomes the map authority */
    const char *names;     /* one name per node, as "a,b,c"; NULL selects a, b, c and so on */
    const char *zones;     /* one zone per node; NULL puts each node in a zone of its own */
    uint32_t partitions;   /* a power of two up to 8,192; 0 selects 4,096 */
    unsigned replicas;     /* 0 selects 3, or the number of nodes if that is smaller */
    int check_only;        /* kho_cluster_init() checks the nodes, but gives them no map */
    /* Client options, or NULL. Only `certs` is used. It must name an admin's certificate if the
     * nodes have certificates. */
    const struct kho_options *options;
};
typedef void (*kho_init_cb)(int status, const char *message, const void *map, size_t map_len,
                            void *arg);
/* Creates a cluster. It queries each node for its incarnation and shard count, computes the first
 * map, and pushes it. `plan` is copied. This call needs no client.
 *
 * After a failure, `message` names the node and the cause. `message` and `map` are valid during the
 * callback; save the map to a file for reference. After a failure `map` is NULL, unless the cluster
 * was created and only some nodes lack the map. A repair then pushes it to them. Ends with -EEXIST
 * if a node already has a map, and with KHO_EADDRESS if an address cannot work from other
 * machines. */
KHO_API int kho_cluster_init(struct uv_loop_s *loop, const struct kho_cluster_plan *plan,
                             uint32_t deadline_ms, kho_init_cb cb, void *arg);
/* Computes the first map that kho_cluster_init would create, without contacting any node. Its
 * settings are exact, and it tells machines apart by their addresses. Its ids, time and shard
 * counts are placeholders, so it is only for kho_map_decode. `ret_map` must have room for
 * KHO_MAP_SIZE_MAX bytes.
 *
 * Returns the map's length. Otherwise returns -EINVAL, KHO_EADDRESS, KHO_ETOOLARGE, -ENOMEM,
 * KHO_EDENIED (the certificate is not an admin's) or the first error of the plan's options. It then
 * writes the cause to `ret_message`, a buffer of `message_size` bytes. */
KHO_API int kho_cluster_preview(const struct kho_cluster_plan *plan, void *ret_map,
                                char *ret_message, size_t message_size);
/* Computes the share of all records, from 0 to 1, that each of `count` nodes holds once the cluster
 * is balanced. Only a node's zone, machine, address, weight and state matter, and the nodes need
 * not be those of a map. Returns 0, -ENOMEM, or -EINVAL if `replicas` is invalid or exceeds the
 * number of nodes that accept records. */
KHO_API int kho_node_shares(const struct kho_map_node *nodes, uint32_t count, unsigned replicas,
                            double *ret_shares);

#endif
