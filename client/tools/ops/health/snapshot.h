/* snapshot.h: the state of a cluster at one time, and the conclusions from it. The text and the
 * JSON of `kho status`, the metrics and the status page are all rendered from this struct, so they
 * cannot disagree.
 *
 * snapshot_take.h takes a snapshot. Members named *_at_ms are milliseconds since 1970. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_SNAPSHOT_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_SNAPSHOT_H

#include <internal/proto/wire_metrics.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/holds.h"
#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/cluster/stranded.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/health/finding.h"
#include "client/tools/ops/health/protection.h"

enum { SNAPSHOT_NAME_SIZE = 65 }; /* fits the name of a node, a zone or a collection */

/* A growable list. Growing moves its elements, so take pointers only after the last push. */
#define LIST_OF(type)                                                                              \
    struct {                                                                                       \
        type *items;                                                                               \
        size_t count;                                                                              \
    }
#define LIST_PUSH(list) ARRAY_PUSH((list).items, (list).count)
#define LIST_EACH(element, list)                                                                   \
    for (__typeof__(&*(list).items) element = (list).items;                                        \
         (element) != NULL && (element) < (list).items + (list).count; (element)++)

struct snapshot_node {
    char name[SNAPSHOT_NAME_SIZE], zone[SNAPSHOT_NAME_SIZE], address[KHO_ADDRESS_SIZE];
    uint16_t port;
    const char *role;          /* static; see struct kho_node_status */
    bool local;                /* it is a process of the local cluster in snapshot.local_dir */
    struct kho_map_node entry; /* in the map */
    struct kho_node_health health;
    int status; /* 0 if the node responded */
    /* These are zero if the node responded. */
    int cause;                         /* the connection's error, such as -ECONNREFUSED */
    uint16_t series;                   /* as in struct kho_peer_error */
    char moved_to[KHO_ADDRESS_SIZE];   /* where the node was found instead, or "" */
    const struct snapshot_node *owner; /* the other node on whose directory it runs, or NULL */
    uint64_t down_since_at_ms;         /* 0 if it is unknown; see downtime.h */
    /* These are zero if the node did not respond. */
    char incarnation[33];
    char key_id[9]; /* the start of its master key's id in hex, or "" */
    uint64_t epoch;
    bool map_conflict;
    bool disk_slow; /* see slow_disk.h */
    uint64_t stats[STAT_COUNT];
    bool has_metrics;
    struct wire_metrics metrics;
    char warnings[WIRE_WARNINGS_MAX + 1]; /* one per line */
};

/* A collection's largest partition by some measure. */
struct snapshot_partition {
    uint64_t amount, total; /* of this partition, and of the whole collection */
    unsigned replicas;
    uint32_t nodes[KHO_REPLICAS_MAX]; /* the indexes of its replicas in snapshot.nodes */
};

struct snapshot_collection {
    char name[SNAPSHOT_NAME_SIZE];
    uint64_t dataset;
    unsigned replicas;
    uint8_t state; /* enum kho_collection_state */
    bool unaudited, fenced, quarantined;
    bool is_trial;                /* it is an unused copy (unused_copy.h) that is being filled */
    bool expires;                 /* it has a retention, or allows expiry times */
    uint64_t quota_bytes;         /* 0 for none */
    uint64_t locked_for_s;        /* 0 for no lock */
    uint64_t shard_quota_percent; /* 0 unless a node reports this collection as its fullest */
    uint64_t tombstones_percent;  /* the same, for a shard's allowance for tombstones alone */
    struct collection_contents {
        uint64_t records, bytes, partitions_differing;
    } contents; /* zero unless snapshot.has_contents is set */
    /* These count only the reachable replicas, and so are known even while full nodes make the
     * cluster unavailable. */
    struct snapshot_partition most_records, most_bytes;
    uint32_t partitions_crowded; /* see topology_crowded_partitions() */
};

struct snapshot_rebalance {
    bool measured; /* a rebalance is in progress, and the other members describe it */
    struct kho_rebalance_status status; /* its string pointers are NULL */
    double measured_s;                  /* seconds_now() when `status` was measured */
    /* The next three compare this measurement with an earlier one, and are zero without one. */
    bool idle; /* nothing was copied */
    double seconds_left;
    uint64_t bytes_per_second;
    const struct snapshot_node *blocked_node; /* NULL unless the rebalance is blocked */
    char why[256]; /* why `blocked_node` blocks the rebalance; printed after "node NAME " */
};

struct probe_result {
    /* PROBE_UNTESTED: the probe did not run, or its error says nothing about the cluster. */
    enum { PROBE_UNTESTED, PROBE_PASSED, PROBE_FAILED } outcome;
    int status;               /* the error of the probe; 0 if it passed or was not requested */
    double write_ms, read_ms; /* 0 unless that step succeeded */
};

struct snapshot_principal {
    struct kho_principal who;
    uint64_t begins_at_ms, ends_at_ms; /* both 0 unless its certificate is in use */
    bool is_job;                       /* a job has reported this certificate */
};

/* A lasting overload of a resource, with the service that has the largest part in it. */
struct snapshot_overload {
    enum kho_resource resource;
    char service[KHO_PRINCIPAL_NAME_MAX + 1]; /* "" in an insecure cluster */
    struct kho_overload extent;
};

struct snapshot_directory {
    char node[KHO_PRINCIPAL_NAME_MAX + 1], incarnation[33];
    uint64_t since_at_ms;
};

struct snapshot_security {
    bool enforced;
    LIST_OF(struct snapshot_principal) principals; /* empty if they could not be listed */
    /* The monitor shows a snapshot to anybody, so it has nothing else about the grants. */
    uint64_t grant_ends_at_ms; /* the earliest end of a grant in effect, or 0 */
    LIST_OF(struct kho_limit) limits;
    LIST_OF(struct { char name[KHO_PRINCIPAL_NAME_MAX + 1]; }) auditors;
    LIST_OF(struct snapshot_directory) lost_directories;
    LIST_OF(struct hold) holds; /* the monitor must only count these */
};

/* A backup or a mirror of one collection. */
struct snapshot_copy {
    const char *collection;
    uint64_t age_s; /* the copy may lack the writes of the last `age_s` seconds */
    bool stale;     /* the mirror has stopped reporting */
    union {
        struct run_record backup;
        struct mirror_record mirror;
    };
};

struct snapshot {
    enum kho_verdict verdict;
    uint64_t taken_at_ms, map_changed_at_ms, witnessed_at_ms;
    LIST_OF(struct finding) problems; /* the findings that affect the verdict; lapses come last */
    LIST_OF(struct finding) warnings;
    const struct finding *next; /* the finding whose advice to follow first, or NULL */
    struct finding rebalancing; /* `next` points here if a rebalance is the next thing to finish */
    struct finding_reader reader; /* borrowed, and valid only while the findings are added */

    bool has_map; /* if no seed has returned the map, all further members are zero */
    char cluster[33];
    char *local_dir; /* the directory of a local cluster, or NULL */
    uint64_t epoch;
    const struct snapshot_node *authority;        /* NULL if etcd is the map authority */
    LIST_OF(struct kho_peer_error) etcd_failures; /* empty unless the client knows etcd */
    int etcd_status; /* of reading the map from etcd; KHO_EETCD if this client could not tell */
    unsigned partitions, replicas, zones, partitions_sharing_zone, partitions_rebalancing;
    unsigned fewest_shards; /* of any node */
    struct topology_warning topology;
    struct kho_health_report availability; /* its list of nodes is not kept */
    /* The zones with a node that is not safe to stop. A node without a zone is listed by name. */
    LIST_OF(const char *) critical_zones;
    LIST_OF(struct snapshot_node) nodes;
    LIST_OF(struct snapshot_collection) collections; /* without the reserved ones */
    struct {
        uint64_t collections;
        uint64_t bytes; /* before compression; zero unless has_contents is set */
    } trash;
    uint64_t reserved_differing; /* the partitions that differ in holds, ledgers and the trash */
    bool has_contents;
    double contents_s; /* seconds_now() when the contents were measured */
    struct snapshot_rebalance rebalance;
    struct stranded stranded;
    struct probe_result probe;
    struct snapshot_security security;
    LIST_OF(struct snapshot_overload) overloads; /* ordered by resource */
    bool restoring;                              /* a restore is running, or was interrupted */
    bool has_reports; /* the jobs' reports have been read, or are known not to exist */
    LIST_OF(struct protection) protections;
    bool has_repair, repair_stale; /* a repair job has written `repair`; that record is stale */
    struct repair_record repair;
    LIST_OF(struct snapshot_copy) backups, mirrors; /* the oldest first */
    /* At most this many records were written and read to take the snapshot. That happens after the
     * nodes are queried, so the counters in the next snapshot include them. */
    unsigned own_writes, own_reads;
};

extern const char *const verdict_names[KHO_UNAVAILABLE + 1];
extern const char *const overload_resource_names[KHO_RESOURCES];
extern const char *const request_result_names[KHO_REQUEST_RESULTS];

/* NULL is allowed. */
void snapshot_destroy(struct snapshot *snapshot);

/* These add a backup or mirror to the snapshot, unless its timestamp is 0. They set `age_s`. */
void snapshot_add_backup(struct snapshot *snapshot, struct snapshot_copy copy);
void snapshot_add_mirror(struct snapshot *snapshot, struct snapshot_copy copy);

/* These return NULL if there is none of that name, or if `snapshot` is NULL. */
struct snapshot_node *snapshot_node(const struct snapshot *snapshot, const char *name);
struct snapshot_collection *snapshot_collection(const struct snapshot *snapshot, const char *name);

/* Returns how much of its quota a collection uses. Each shard enforces its own share of it. */
static inline unsigned snapshot_quota_percent(const struct snapshot_collection *collection)
{
    uint64_t percent = stat_percent(collection->contents.bytes, collection->quota_bytes);
    return (unsigned)kho_max(collection->shard_quota_percent, percent);
}
/* Returns the name of the map authority, or "etcd". */
const char *snapshot_authority_name(const struct snapshot *snapshot);
size_t snapshot_nodes_responding(const struct snapshot *snapshot);
/* These return the sum and the maximum of a statistic over the nodes that responded. */
uint64_t snapshot_sum(const struct snapshot *snapshot, enum wire_stat stat);
uint64_t snapshot_max(const struct snapshot *snapshot, enum wire_stat stat);
/* Returns the total number of corrupt blocks on those nodes that still need a repair. */
uint64_t snapshot_corrupt_blocks(const struct snapshot *snapshot);
/* Counts a partition once for each collection in which its replicas differ. */
uint64_t snapshot_partitions_differing(const struct snapshot *snapshot);
/* Returns true during a rebalance, even if its progress could not be measured. */
bool snapshot_is_rebalancing(const struct snapshot *snapshot);
/* Returns true if no node responds, and one has said that it belongs to another cluster. */
bool snapshot_finds_other_cluster(const struct snapshot *snapshot);

/* Converts a node to the struct that the functions of node_conditions.h take. */
struct kho_node_status snapshot_node_status(const struct snapshot_node *node);
bool snapshot_node_has(const struct snapshot_node *node, const struct node_condition *condition);
/* Returns the label of node_state(), or "moved" if the node was found at another address. */
const char *snapshot_node_state(const struct snapshot_node *node);
/* Returns the version of kho-node, or "unknown". */
const char *snapshot_node_version(const struct snapshot_node *node);
/* Returns true if nothing answered at the node's address, and it was not found at another. */
bool snapshot_node_is_down(const struct snapshot_node *node);
/* Returns true if a node that responded in two snapshots has restarted between them. */
bool snapshot_node_restarted(const struct snapshot_node *before, const struct snapshot_node *after);

#endif
