/* cluster.h: a simulated cluster that runs the real node and client cores in virtual time.
 *
 * A node consists of what survives a restart (disks, incarnation, clock) and, while it is up, of
 * its shards. The shards step together and pass maps to each other. A client consists of its core.
 * Like the real drivers, the cluster performs the operations that the cores queue, delivers their
 * completions and runs the steps. */
#ifndef KHO_TESTS_SIM_CLUSTER_CLUSTER_H
#define KHO_TESTS_SIM_CLUSTER_CLUSTER_H

#include "client/admin/calls.h"
#include "node/shard.h"
#include "tests/lib/fake_cipher.h"
#include "tests/sim/cluster/etcd.h"
#include "tests/sim/disk/disk.h"
#include "tests/sim/net/net.h"
#include "tests/sim/sim.h"

/* The workload's two collections are "records" (id 1) and "events" (id 2). Some runs also have
 * "persons", whose records are erased and are not in the history, and its predecessor in the trash.
 * Some of those have "documents" too. */
enum {
    CLUSTER_COLLECTIONS = 2,
    CLUSTER_PERSONS = 3,
    CLUSTER_PERSONS_TRASHED = 4,
    CLUSTER_DOCUMENTS = 5,
    CLUSTER_BALLAST_MAX = 256,
    NODE_SHARDS_MAX = 3
};

#define CLUSTER_SEPARATOR      '/'
#define CLUSTER_SERVICE        "app"
#define CLUSTER_SERVICE_RIGHTS (KHO_RIGHT_READ | KHO_RIGHT_LIST | KHO_RIGHT_WRITE)

struct node;
struct node_shard;
struct sim_client;

/* Callbacks that see all that passes between the nodes and their surroundings. They change nothing.
 * Each gets cluster_options.observer_arg, and may be NULL. */
struct cluster_observer {
    void (*starting)(void *arg, const struct node *node);
    void (*ending)(void *arg, const struct node *node);
    void (*pausing)(void *arg, const struct node *node); /* a pause begins, or ends early */
    void (*wiping)(void *arg, const struct node *node);
    /* `peer` is NULL for a plaintext connection. */
    void (*accepted)(void *arg, const struct node_shard *shard, int32_t conn,
                     const struct principal *peer, const struct wire_hello_client *hello);
    void (*received)(void *arg, const struct node_shard *shard, int32_t conn, const uint8_t *bytes,
                     size_t len);
    void (*submitted)(void *arg, const struct node_shard *shard, const struct op *op);
    void (*completed)(void *arg, const struct node_shard *shard, const struct op *op);
    void (*encrypting)(void *arg, const struct cipher_text *text);
};

struct cluster_options {
    uint32_t nodes, clients;
    /* Number of nodes, taken from the end of the list, that are not in the first map. */
    uint32_t standbys;
    /* If set, `replicas` machines run all nodes, and the zones may be missing or contradict them.
     */
    bool machines;
    uint32_t zones;  /* equal to `replicas`, or 0 to give each node its own zone */
    uint32_t shards; /* per node, 1 to NODE_SHARDS_MAX */
    uint32_t partitions;
    uint64_t map_seed; /* the seed of the key hash; 0 for a random one */
    /* Number of collections "ballast-<i>" in the first map. They only serve to use up the nodes'
     * memory (memory.c). */
    uint32_t filler_collections;
    bool has_separator;      /* "records" has the separator CLUSTER_SEPARATOR */
    uint32_t keep_deletes_s; /* of "records" */
    /* Adds the collection "persons", with the separator. It cannot be combined with filler
     * collections. */
    bool has_persons;
    bool has_documents; /* adds "documents", with the separator; it needs `has_persons` */
    bool events_unaudited;
    bool zstd; /* all collections of the first map, except fillers, are compressed with zstd */
    uint8_t replicas;
    uint32_t alignment;
    uint32_t clients_max; /* per shard, as in shard_options */
    uint32_t commits_max;
    uint32_t footer_entries;
    uint32_t empty_commit_ms;
    uint64_t segment_bytes, compact_rate, scrub_ms, tombstone_ms, memory_max, reserve_bytes;
    uint64_t cache_bytes_max; /* as in shard_options */
    uint32_t compact_dead_percent;
    bool compacts_late;
    uint32_t deadline_ms; /* the clients' default deadline */
    uint32_t hedge_ms;
    uint64_t inflight_bytes_max, retained_bytes_max;
    struct vnet_options net;
    uint32_t service_rights; /* in the first map, instead of CLUSTER_SERVICE_RIGHTS; or 0 */
    bool has_features;   /* the first map has all features of this release, like a new cluster */
    bool push_first_map; /* push a first map to the nodes at creation */
    /* In a secured cluster, each node has a certificate and a master key of its own. Clients and
     * raw connections start with the admin's certificate. */
    enum kho_security level;
    /* Clients start as the service CLUSTER_SERVICE instead, to which the first map grants
     * CLUSTER_SERVICE_RIGHTS on "records" and "events". The cluster must be secured. */
    bool has_service;
    /* Changes the options with which a client starts. NULL is allowed. */
    void (*configure_client)(const struct sim_client *sim_client, struct client_options *options);
    /* As in shard_options; 0 keeps the default. */
    uint64_t audit_bytes_max, erasure_period_ms;
    const struct cluster_observer *observer; /* NULL is allowed */
    void *observer_arg;
    /* Simulates an etcd. Its address is given to every client except those whose bit is set in
     * `clients_without_etcd`. */
    bool etcd;
    uint64_t clients_without_etcd;
    /* Set by a test that makes disk operations fail by its own means. A node may then fail to start
     * although its simulated disks are undamaged. */
    bool external_io_failures;
};

struct cluster;

struct node_shard {
    struct node *node;
    uint32_t number;
    struct vdisk *disk;
    struct shard *shard;        /* NULL while the node is down */
    struct queue completed_ops; /* completed operations to deliver */
    struct fake_cipher cipher;
    uint64_t steps;
    uint64_t step_ns;         /* the work of the step that a real shard would be in */
    uint64_t busy_until_ns;   /* when its CPU has done the work that it has begun */
    uint64_t turn_generation; /* the node's generation, if the next turn is scheduled in it */
    uint64_t map_hash;        /* of the map that cluster.on_map received last */
    int32_t zeroing_file;     /* 1 + the handle of a file that is zeroed but not synced, or 0 */
    /* FILE_MANIFEST or FILE_MAP if that file is damaged, so that the shard must refuse to start.
     * Otherwise 0. */
    uint8_t corrupt_file;
    char failure[320];      /* the last error that the shard logged */
    bool damage_logged;     /* the shard has logged new damage since it started */
    uint64_t stray_segment; /* the last one that the shard has named since it started, or 0 */
};

/* What identifies a data directory, and moves with it. */
struct datadir_identity {
    struct keyring keyring;
    struct kho_id incarnation;
    uint8_t node_key[CRYPTO_NODE_KEY_SIZE];
};

/* A copy of a data directory. A zeroed struct is none. */
struct datadir_copy {
    struct vdisk *disks[NODE_SHARDS_MAX];
    struct datadir_identity identity;
};

struct node {
    struct cluster *cluster;
    uint32_t index;
    char name[16];
    struct kho_id incarnation;
    struct fake_crypto credentials;
    const struct crypto *crypto; /* used from the next start on; NULL for no certificate */
    struct keyring keyring;      /* likewise */
    /* If not NULL, the next start uses these master keys instead. It must fail without changing a
     * file, and the node is then started again with its own keys. */
    const struct keyring *wrong_keyring;
    struct node_shard shards[NODE_SHARDS_MAX];
    uint32_t shard_count;
    struct vdisk *disk;               /* the first shard's disk */
    uint8_t shard_of[VNET_CONNS_MAX]; /* indexed by connection handle */
    bool up;
    bool map_propagation_scheduled; /* propagation of the newest map to lagging shards is scheduled
                                     */
    /* While some shards lag behind the node's newest map: the time from which a map push is
     * acknowledged without waiting for them. Otherwise 0. */
    uint64_t map_ack_deadline_ns;
    /* Increases at every start and stop, so that stale events are ignored. */
    uint64_t generation;
    uint64_t memory_max; /* per shard, as configured at the last start */
    bool powered_off;    /* down without power, so that it does not even refuse connections */
    bool stopping;
    uint32_t crash_after_ops; /* crash after this many more operations; 0 disables the crash */
    uint8_t crash_op_kind;    /* count only operations of this kind; 0 counts all */
    bool crash_is_power_cut;  /* the crash is a power cut rather than a kill */
    bool crash_due;
    /* Cuts the power between the zeroing of a file and its sync, if cluster.may_crash allows it. */
    bool crash_on_zeroing;
    /* The CPU time that a shard needs per entry of a request. With 0, it is infinitely fast. */
    uint64_t entry_ns;
    uint64_t paused_until; /* the process is suspended until this time */
    bool accepts_paused;   /* its machine accepts connections while the process is suspended */
    int64_t skew_ms;
    uint64_t slow_ns;       /* when the workload last saw that the clock was far behind, or 0 */
    uint64_t clock_changes; /* how often node_set_skew() has changed `skew_ms` */
    bool step_scheduled;
    uint64_t tick_at;
    char failure[320];      /* why the node cannot start, or else its last error */
    uint64_t failed_starts; /* number of starts that failed */
    struct kho_random rng;
    /* These fields are set while the node runs on a copy of another node's data directory. */
    bool cloned;
    struct vdisk *own_disks[NODE_SHARDS_MAX];
    struct datadir_identity own_identity;
};

struct sim_client {
    struct cluster *cluster;
    uint32_t index;
    struct client *client; /* NULL while the client is down */
    /* These are used from the next start on. `crypto` is NULL for a client without a certificate.
     */
    const struct crypto *crypto;
    const char *purpose;
    const char *actor; /* of its calls on records; NULL for one that varies */
    uint64_t map_hash; /* of the map that cluster.on_map received last */
    uint64_t generation;
    int64_t skew_ms;
    uint64_t slow_ns; /* as in struct node */
    bool step_scheduled;
    uint64_t tick_at;
    struct queue completed_ops;
    struct queue calls; /* calls in flight */
    /* The records delivered since the client started, by verb and outcome (cluster_client.c). */
    uint64_t delivered[CLIENT_STAT + 1][3];
    uint64_t delivering_steps;
    struct kho_random rng;
};

struct cluster {
    struct sim *sim;
    struct cluster_options options;
    struct kho_random random; /* generates the cluster id and the first incarnations */
    uint64_t wall_ms;         /* wall clock at virtual time 0 */
    struct vnet *net;
    struct vetcd *etcd; /* NULL if the cluster has no etcd */
    struct node nodes[VNET_NODES_MAX];
    struct sim_client clients[VNET_CLIENTS_MAX];
    uint32_t client_count;
    struct fake_crypto admin;        /* signs the first map */
    struct fake_crypto service;      /* CLUSTER_SERVICE */
    const struct crypto *raw_crypto; /* that of new raw connections; NULL for plaintext */
    /* Returns true if a planned crash of the node may happen now; the node then goes down. If the
     * callback is NULL, planned crashes never happen. */
    bool (*may_crash)(void *owner, struct node *node);
    /* Receives every log line of every node; NULL is allowed. */
    void (*on_event)(const struct node *node, const struct event *event);
    /* Receives every event of every client; NULL is allowed. */
    void (*on_client_event)(const struct sim_client *sim_client, const struct kho_event *event);
    /* Receives each map that a shard of `node` adopts, or a client if `node` is NULL. NULL is
     * allowed. */
    void (*on_map)(void *owner, const struct map *map, const struct node *node);
    /* Reports a loss that kho permits: commits of this shard turned to zeros within the window of
     * undetected loss after a crash (ledger.h). The shard may have forgotten whatever it
     * acknowledged from `since_ns` to `until_ns`. NULL is allowed. */
    void (*on_loss_in_window)(void *owner, const struct node_shard *shard, uint64_t since_ns,
                              uint64_t until_ns);
    uint64_t window_hits;
    uint64_t memory_checks; /* number of checks that a shard is within its memory limit */
    void *owner;
    struct vdisk **unused_disks; /* unused disk clones, kept because events may refer to them */
    size_t unused_disk_count;
    struct kho_id id;
    uint64_t map_seed;
    uint8_t *map; /* the map of the new cluster (the "first map"), encoded */
    size_t map_len;
    char seeds[256];
};

void cluster_options_init(struct cluster_options *options);
/* Creates a cluster and starts its nodes. With options->push_first_map, it runs until all members
 * hold the first map. */
struct cluster *cluster_create(struct sim *sim, const struct cluster_options *options);
void cluster_destroy(struct cluster *cluster);
/* Returns true if the collection has the separator CLUSTER_SEPARATOR. */
bool cluster_has_separator(const struct cluster_options *options, uint32_t collection);
/* Returns the epoch of the first map. Collection ids are derived from epochs, so a first map with
 * many collections needs a higher epoch. */
uint64_t cluster_first_epoch(const struct cluster_options *options);
/* Encodes a map of this cluster with the nodes' current incarnations. The caller frees it. */
uint8_t *cluster_map_make(struct cluster *cluster, uint64_t epoch, size_t *ret_len);
/* cluster_zone() returns the zone name for node or client number `n`. It is empty if the cluster
 * has no zones. */
struct cluster_zone {
    char name[8];
};
struct cluster_zone cluster_zone(const struct cluster_options *options, uint64_t n);
/* Returns the machine id that node number `n` reports, or 0 if each node has its own machine. */
uint64_t cluster_machine(const struct cluster_options *options, uint32_t n);
/* Returns the node that cluster_map_make() assigns as replica `k` of the partition. */
uint32_t cluster_map_replica(const struct cluster_options *options, uint32_t partition, uint32_t k);

/* --- Nodes ------------------------------------------------------------------------------------ */

/* These end the process abruptly, by SIGKILL or by a power cut. */
void node_kill(struct node *node);
void node_power_cut(struct node *node);
/* Requests a clean stop, as SIGTERM does. The node is down once the stop has finished. */
void node_stop(struct node *node);
/* Starts the node with the current contents of its disks. */
void node_start(struct node *node);
/* Reinitialises the data directory: empty disks and a new incarnation. The node must be down. */
void node_wipe(struct node *node);
/* Swaps the data directories of two nodes. Both must be down. */
void node_dirs_swap(struct node *a, struct node *b);
/* node_dir_clone() gives a node a copy of another node's current data directory. node_dir_restore()
 * gives it its own directory back. The node must be down for both. */
void node_dir_clone(struct node *node, const struct node *from);
void node_dir_restore(struct node *node);
/* Copies a node's current data directory. node_dir_replace() consumes the copy, and otherwise works
 * like node_dir_clone(). datadir_copy_fini() frees an unused one. */
void datadir_copy_take(const struct node *node, struct datadir_copy *ret_copy);
void node_dir_replace(struct node *node, struct datadir_copy *copy);
void datadir_copy_fini(struct datadir_copy *copy);
/* Passes node->keys to the shards, as SIGHUP does. The node must be serving. */
void node_reload_keys(struct node *node);
void node_pause(struct node *node, uint64_t ns);
bool node_serving(const struct node *node);
/* Runs until the node serves, for at most `ns`. Returns true if it serves. */
bool node_wait_serving(struct node *node, uint64_t ns);
struct kho_now node_now(const struct node *node);
/* Sets how far the node's wall clock is ahead. Workloads must use it, so that the checks notice a
 * clock that changes and returns during one request. */
void node_set_skew(struct node *node, int64_t skew_ms);
/* Returns the sum of a statistic over the node's shards. */
uint64_t node_stat(const struct node *node, enum wire_stat stat);

/* --- Clients ---------------------------------------------------------------------------------- */

/* Adds and starts a client. Returns its index. */
uint32_t cluster_client_add(struct cluster *cluster);
void sim_client_start(struct sim_client *sim_client);
/* Restarts the client with another certificate, or with none if `crypto` is NULL. */
void sim_client_restart_as(struct sim_client *sim_client, const struct crypto *crypto);
/* Ends the client abruptly, together with all its calls. */
void sim_client_crash(struct sim_client *sim_client);
struct kho_now sim_client_now(const struct sim_client *sim_client);
/* Schedules a step of the client. This is required after a call has been submitted. */
void sim_client_step_soon(struct sim_client *sim_client);

void cluster_run(struct cluster *cluster, uint64_t ns);

#endif
