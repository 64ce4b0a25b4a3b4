/* run_state.h: the state of one seeded run, which the workload updates and the checks read.
 *
 * A run consists of rounds. In each round, faults are injected, then all faults end (the cluster is
 * "healed"), and then the cluster is checked. Only the disks of one node, the weak node, may be
 * damaged. workload.h has the details. */
#ifndef KHO_TESTS_SIM_CHECK_RUN_STATE_H
#define KHO_TESTS_SIM_CHECK_RUN_STATE_H

#include "tests/sim/check/exemptions.h"
#include "tests/sim/check/history.h"
#include "tests/sim/check/map_changes.h"
#include "tests/sim/cluster/call_result.h"
#include "tests/sim/cluster/cluster.h"

enum { WORKLOAD_BATCH_MAX = 80, WORKLOAD_CLIENTS_MAX = 4 };

/* Whether the cluster of a run is secured. */
enum run_security {
    RUN_SECURITY_OF_SEED, /* only in `limits` */
    RUN_SECURITY_OFF,
    RUN_SECURITY_ON,
    RUN_SECURITY_COUNT
};

/* Restrictions on a run, used to find the shortest run that still fails. A zeroed struct restricts
 * nothing. */
struct limits {
    bool fault_disabled[SIM_FAULT_COUNT];
    uint32_t calls_max; /* per round; 0 keeps the planned number */
    uint32_t rounds_max;
    enum run_security security;
    /* Skips the final check (map_loss.h), which kills a node and all clients. Set by tests that use
     * the cluster after the run. */
    bool keep_running;
};

static inline bool limits_same(const struct limits *a, const struct limits *b)
{
    return memcmp(a->fault_disabled, b->fault_disabled, sizeof a->fault_disabled) == 0 &&
           a->calls_max == b->calls_max && a->rounds_max == b->rounds_max &&
           a->security == b->security && a->keep_running == b->keep_running;
}

/* The parameters of a run, which are derived from its seed. */
struct plan {
    enum run_security security;
    uint32_t rounds;
    uint32_t clients, keys;
    uint32_t writers; /* the first clients; the others may only read */
    /* The clients that make admin calls. In a secured run, they follow the other clients. */
    uint32_t first_admin, admins;
    uint32_t calls;            /* per round */
    uint32_t calls_per_client; /* concurrent calls per client */
    uint32_t batch_max;        /* keys per call */
    uint32_t deadline_ms;
    uint64_t think_ns;       /* average pause between a call and the next one */
    uint64_t round_pause_ns; /* pause between rounds */
    uint32_t time_scale;     /* multiplies the intervals between faults and between calls */
    uint64_t value_max;
    /* Shares of gets, deletes, appends and stats among the calls, in parts per million. The other
     * calls are puts. */
    uint32_t read_ppm, delete_ppm, append_ppm, stat_ppm;
    /* Chance that a write in doubt is retried with its token. */
    uint32_t retry_ppm;
    /* The chance that a put or a delete has conditions, and the chance that all clients then race
     * to make the same call. */
    uint32_t condition_ppm, race_ppm;
    /* Chance that a call lists a whole collection (listing.h). */
    uint32_t list_ppm;
    /* Maximum number of concurrent admin calls. */
    uint32_t admin_calls_max;
    bool copying;         /* all writes to "records" use KHO_IF_NEWER */
    bool at_memory_limit; /* the nodes reach their memory limit */
    bool churn;           /* large values are overwritten, so segments are reclaimed and reused */
    bool power_cut_on_reuse; /* a node loses power whenever it reuses a segment */
    bool tight_disks;        /* the disks have little more free space than their reserve */
    bool rebalancing;        /* nodes join and leave all the time */
    uint8_t replicas_goal;   /* the count to which admins raise the replicas, or 0 */
    bool lists_auditor;      /* the map lists the auditor, so that the nodes keep blocks for it */
    bool has_archive;        /* the cluster has a locked collection */
    /* Two nodes are weak, so the damage may exceed what replication can survive. */
    bool unsurvivable;
};

/* Returns true if the run begins with one replica, which survives no damage. */
static inline bool plan_has_single_replica(const struct plan *plan)
{
    return plan->replicas_goal == 3;
}

/* A key that the workload uses and the history tracks. */
struct tracked_key {
    uint8_t bytes[32];
    size_t len;
    uint32_t history_key;
    bool in_events;   /* in the collection "events" (appends), not in "records" */
    bool in_persons;  /* in "persons" instead; the history does not track such a key */
    uint32_t archive; /* the id of the locked collection, if it is in that one instead */
};

static inline uint32_t tracked_collection(const struct tracked_key *key)
{
    if (key->archive != 0)
        return key->archive;
    return key->in_persons ? CLUSTER_PERSONS : key->in_events ? 2 : 1;
}

/* The state of one class of fault in a run: whether it is enabled, and when it fires. */
struct injector {
    struct workload *workload;
    enum sim_fault fault;
    struct kho_random rng;
    bool enabled;
    uint64_t interval_ns; /* average interval */
    /* For a fault without an interval: its chance per operation, in parts per million. */
    uint32_t rate_ppm;
    uint64_t attempts;           /* attempts in this round */
    uint64_t count_before_round; /* occurrences before this round */
};

/* Counters of the checks other than the history check: X(name, description). The names are also
 * keys in kho-sim's JSON output. */
#define WORKLOAD_CHECKED(X)                                                                        \
    X(blocks, "blocks found on disks")                                                             \
    X(records, "records found on disks")                                                           \
    X(keys, "keys checked on disks")                                                               \
    X(digests, "digests checked on disks")                                                         \
    X(tombstones_purged, "tombstones purged")                                                      \
    X(digests_older, "digest differences excused")                                                 \
    X(sealed, "sealed segments measured")                                                          \
    X(accepted, "partition losses accepted")                                                       \
    X(votes, "shard votes checked")                                                                \
    X(lists, "listings during writes")                                                             \
    X(trash_denials, "reads of the trash denied")                                                  \
    X(groups, "groups listed")                                                                     \
    X(listed, "records listed")                                                                    \
    X(conditions_met, "conditional writes applied")                                                \
    X(conditions_false, "conditional writes refused")                                              \
    X(copies, "KHO_IF_NEWER writes applied")                                                       \
    X(ages_kept, "KHO_IF_VERSION_KEEP_AGE writes applied")                                         \
    X(verdicts, "verdicts given for tokens")                                                       \
    X(undecidable, "writes permanently in doubt")                                                  \
    X(changes, "changes delivered by feeds")                                                       \
    X(feed_rounds, "feed rounds checked")                                                          \
    X(resumes, "feeds resumed")                                                                    \
    X(cursors_expired, "feed cursors expired")                                                     \
    X(cursors_lost, "feed cursors refused after a loss")                                           \
    X(cursors_kept, "feed cursors valid after a loss")                                             \
    X(refused_full, "new keys refused as full")                                                    \
    X(updates_full, "writes at the memory limit")                                                  \
    X(full_clusters, "clusters filled by puts")                                                    \
    X(full_replacements, "nodes replaced in full clusters")                                        \
    X(map_losses, "nodes lost while the nodes' maps differed")                                     \
    X(uncommitted, "uncommitted maps not relayed")                                                 \
    X(secured, "secured runs")                                                                     \
    X(signed_maps, "signed maps checked")                                                          \
    X(access_changes, "grants, limits and revocations changed")                                    \
    X(reader_records, "records read by read-only clients")                                         \
    X(denials, "justified denials of honest clients")                                              \
    X(attacks, "hostile requests sent")                                                            \
    X(attacks_mutated, "hostile requests mutated")                                                 \
    X(attacks_served, "hostile reads served under a grant")                                        \
    X(attacks_denied, "hostile reads and admin requests refused")                                  \
    X(peers_refused, "hostile connections refused")                                                \
    X(bytes_searched, "bytes searched for secrets")                                                \
    X(promises_signed, "hostile PREPAREs signed")                                                  \
    X(rewrites_valid, "valid hostile rewrites stored")                                             \
    X(forged_records, "forged writes refused")                                                     \
    X(locked_calls, "honest calls on locked records")                                              \
    X(locked_attacks, "hostile writes of locked records refused")                                  \
    X(forged_maps, "forged maps refused")                                                          \
    X(replayed_maps, "maps replayed")                                                              \
    X(unaided, "rounds after which services worked unaided")                                       \
    X(encrypted, "encrypted runs")                                                                 \
    X(nonces, "nonces checked")                                                                    \
    X(images, "images of encrypted nodes searched")                                                \
    X(keys_removed, "old master keys removed")                                                     \
    X(audit_blocks, "audit blocks verified")                                                       \
    X(audited, "responses found in audit logs")                                                    \
    X(superseded, "superseded puts that a replica has answered")                                   \
    X(audit_refusals, "responses with KHO_EAUDIT")                                                 \
    X(audit_lost, "responses excused by a declared gap")                                           \
    X(audit_dropped, "responses in dropped or damaged audit blocks")                               \
    X(audit_uncollected, "responses on disks that were lost before a collection")                  \
    X(receipts, "receipts completed")                                                              \
    X(receipts_in_faults, "receipts completed during faults")                                      \
    X(erased, "erased values searched for")                                                        \
    X(segments_skipped, "segments that outlived an erasure")                                       \
    X(destroyed, "data directories declared destroyed")                                            \
    X(window_hits, "losses excused after a crash")                                                 \
    X(excused, "operations excused")                                                               \
    X(memory, "memory limit checks")

struct checked {
#define WORKLOAD_CHECKED_FIELD(name, text) uint64_t name;
    WORKLOAD_CHECKED(WORKLOAD_CHECKED_FIELD)
#undef WORKLOAD_CHECKED_FIELD
};

/* What a shard reported at the end of the previous round. */
struct shard_report {
    struct kho_id incarnation;
    uint64_t durable;
};

struct workload {
    struct sim *sim;
    struct cluster *cluster;
    struct history history;
    struct map_changes map_changes;
    struct limits limits;
    struct plan plan;
    struct injector injectors[SIM_FAULT_COUNT];
    struct kho_random rng[WORKLOAD_CLIENTS_MAX]; /* chooses each client's calls */
    struct kho_random admin_rng, list_rng, condition_rng;
    struct consumers *consumers; /* consumers.h */
    /* These are NULL if the plan has no security. */
    struct access_check *access; /* access_check.h */
    struct grants *grants;       /* grants.h */
    struct hostile *hostile;     /* hostile.h */
    struct audit_check *audit;   /* audit_check.h */
    struct auditor *auditor;     /* auditor.h */
    uint64_t auditor_back_ns;    /* when a killed auditor returns */
    struct archive *archive;     /* archive.h; also NULL if the plan has none */
    /* These are NULL if the plan has no encryption. */
    struct encryption_check *encryption; /* encryption_check.h */
    struct master_keys *master_keys;     /* master_keys.h */
    /* These are NULL if the cluster lacks the collection "persons". */
    struct erasure_check *erasure; /* erasure_check.h */
    struct eraser *eraser;         /* eraser.h */
    struct tracked_key *tracked_keys;
    size_t tracked_count, tracked_capacity;
    struct kho_id *value_hashes; /* indexed by value id */
    uint64_t value_count, value_capacity;
    uint32_t calls_left, calls_in_flight;
    uint64_t calls_made;
    uint64_t round;              /* counts from 1 */
    bool faults_stopped;         /* no more faults are injected in this round */
    bool calls_completed;        /* all calls have completed */
    uint32_t admin_calls;        /* admin calls in flight (admin.c) */
    uint32_t collection_changes; /* steps of admin_create_or_drop_collection() so far */
    /* How often the weak node was wiped, or its manifest or map damaged, in this round. */
    uint32_t wipe_count;
    bool readmit_pending;        /* the weak node is waiting to be readmitted */
    uint8_t corrupt_file;        /* the file_kind that keeps the weak node from starting, or 0 */
    uint64_t corrupt_epoch;      /* The cluster's newest epoch when that file was damaged. */
    int32_t weak_node;           /* the weak node: the one whose disks may be damaged */
    int32_t second_weak_node;    /* a second weak node in an unsurvivable run, otherwise -1 */
    int32_t skewed_node;         /* the node whose clock may be far off */
    uint64_t skew_max_ms;        /* the furthest that a node's clock has been ahead */
    uint64_t client_skew_max_ms; /* the same for a client */
    uint64_t lone_skew_max_ms;   /* the same for a client of only one replica */
    uint64_t jump_max_ms;        /* the furthest that all nodes' clocks have been ahead together */
    uint64_t jump_until_ns;      /* no other clock fault begins before this time */
    bool buggy_fence; /* a buggy client has asked a node for a fence as late as its clock */
    uint64_t node_fault_count; /* node faults so far */
    int32_t faulty_node;       /* the node that is down, unreachable or failing, or -1 */
    bool outage;               /* a site or zone has no power, so no other node fault may begin */
    int32_t swapped_nodes[2];  /* the nodes whose data directories are swapped, or -1 */
    int32_t cloned_node;       /* the node that runs on a copy of another's directory, or -1 */
    struct datadir_copy snapshot; /* an earlier state of the weak node, or none */
    uint64_t snapshot_epoch;      /* the newest epoch at that time */
    /* A snapshot of the weak node that is newer than its witness (faults_snapshot.c). */
    struct recent_snapshot {
        struct datadir_copy copy;
        uint64_t sequences[NODE_SHARDS_MAX], epochs[NODE_SHARDS_MAX];
        struct sim_client *daemon; /* NULL unless the node runs on the snapshot */
        uint64_t until_ns;
    } recent;
    /* The end of the latest long pause of a node; the round lasts at least until then. */
    uint64_t paused_until;
    uint64_t ops_ok, ops_failed, ops_in_doubt;
    uint64_t reads_damaged; /* reads that failed with KHO_EDAMAGED */
    /* Segments that were compacted and reused, counted since each node's last start. */
    uint64_t compacted, recycled;
    struct checked checked;
    bool exempted[EXEMPTION_COUNT];
    struct shard_report last_reports[VNET_NODES_MAX][NODE_SHARDS_MAX];
    uint64_t epoch;          /* the newest epoch of any node at the end of the last round */
    uint32_t ever_weak_mask; /* a bit per node that has been the weak node */
    int32_t joining_node;    /* the node that may be added in this round, or -1 */
    /* A bit per node that has been in a map since it was last reinitialised. */
    uint32_t member_mask;
    uint64_t member_mask_epoch; /* epoch of the newest map that `member_mask` reflects */
    bool rolled_back; /* a rebalance may have been rolled back with partitions left to move */
};

/* These convert to and from the values of the option --security. */
const char *run_security_name(enum run_security security);
enum run_security run_security_by_name(const char *name);
/* Returns `applies`. If it is true, the run counts as having used the exemption. */
bool workload_exempts(struct workload *workload, enum exemption exemption, bool applies);
/* Returns roughly how long the calls of a round take if they are fast. */
uint64_t workload_round_ns(const struct workload *workload);
/* Returns the tracked key with these bytes, or NULL. */
const struct tracked_key *workload_tracked_key(const struct workload *workload, const void *key,
                                               size_t len);
/* Returns true if the disks of the node may be damaged in this round. */
bool node_is_weak(const struct workload *workload, const struct node *node);
/* Returns the newest map that a running node holds, or NULL if there is none. That node owns the
 * map, so the map is valid only until a node is killed or the simulation advances. */
const struct map *workload_newest_map(const struct workload *workload);
/* Returns true if the key may have been deleted at version `newest` or later, with a counter at or
 * below the map's purge watermark. Replicas may have purged such a tombstone. */
bool workload_maybe_purged(const struct workload *workload, uint32_t key, struct version newest);
/* workload_map_index() returns the index in the map of the simulated node `machine`, or -1 if the
 * map does not contain it. A NULL map stands for the cluster's first map. workload_node_at() is the
 * inverse: it returns the simulated node with that index in the map. */
int workload_map_index(const struct workload *workload, const struct map *map,
                       const struct node *machine);
struct node *workload_node_at(const struct workload *workload, const struct map *map,
                              uint32_t index);
/* Returns the node that the newest map names as replica `k` of the partition. */
struct node *workload_replica(const struct workload *workload, uint32_t partition, uint32_t k);
/* Returns the replica count in the newest map. */
uint32_t workload_replica_count(const struct workload *workload);

#endif
