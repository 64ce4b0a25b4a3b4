/* run_state.h: the state of one seeded run, which the workload updates and the checks read. */
#ifndef KHO_SIM_RUN_STATE_H
#define KHO_SIM_RUN_STATE_H

#include "tests/sim/check/history.h"
#include "tests/sim/check/map_changes.h"
#include "tests/sim/cluster/call_result.h"
#include "tests/sim/cluster/cluster.h"

enum { WORKLOAD_BATCH_MAX = 80, WORKLOAD_CLIENTS_MAX = 4 };

/* What a run leaves out, to find the shortest one that still fails. Zeros: nothing. */
struct limits {
    bool without[SIM_FAULT_COUNT];
    uint32_t calls_max; /* of each round; 0: as drawn */
    uint32_t rounds_max;
    /* Skips the final check, which kills a node and all clients. For tests that use them later. */
    bool keep_running;
};

static inline bool limits_same(const struct limits *a, const struct limits *b)
{
    return memcmp(a->without, b->without, sizeof a->without) == 0 && a->calls_max == b->calls_max &&
           a->rounds_max == b->rounds_max && a->keep_running == b->keep_running;
}

struct plan {
    uint32_t rounds;
    uint32_t clients, keys, calls, depth, batch_max;
    uint32_t deadline_ms;
    uint64_t think_ns;
    uint64_t rest_ns; /* between rounds */
    uint32_t scale;   /* of the time between faults and calls */
    uint64_t value_max;
    uint32_t read_ppm, delete_ppm, append_ppm, stat_ppm; /* the rest are puts */
    uint32_t retry_ppm;                                  /* of writes in doubt, by their token */
    uint32_t list_ppm;                                   /* of calls: listings of many pages */
    uint32_t admins;                                     /* at once */
    bool full;                                           /* nodes whose memory is used up */
    bool churn;  /* large values over and over: segments die and are used again */
    bool mill;   /* and the power goes whenever one is */
    bool moving; /* machines join and leave all the time */
    bool beyond; /* two weak nodes */
};

/* A key that is in use. */
struct slot {
    uint8_t bytes[32];
    size_t len;
    uint32_t history_key;
    bool event; /* appended */
};

/* A fault's own part of a run. */
struct trouble {
    struct workload *workload;
    enum sim_fault fault;
    struct kho_random dice;
    bool on;
    uint64_t every_ns; /* on average */
    uint32_t rate_ppm; /* of one that has no moments of its own but chances */
    uint64_t times;    /* this round */
    uint64_t before;   /* the round: so many came about */
};

/* How much was checked beside the histories: X(name, what it counts). */
#define WORKLOAD_CHECKED(X)                                                                        \
    X(blocks, "blocks found on disks")                                                             \
    X(records, "records found on disks")                                                           \
    X(keys, "keys sought on disks")                                                                \
    X(digests, "digests made from disks")                                                          \
    X(deletes_dropped, "deletes that all replicas forgot")                                         \
    X(digests_older, "digests but for given-up ones")                                              \
    X(sealed, "sealed segments weighed")                                                           \
    X(accepted, "partitions' losses accepted")                                                     \
    X(votes, "votes of shards")                                                                    \
    X(lists, "listings while writes go on")                                                        \
    X(listed, "records that they told")                                                            \
    X(refused_full, "new keys refused as full")                                                    \
    X(updates_full, "updates and deletes at the bound")                                            \
    X(map_losses, "nodes lost while the nodes' maps differed")                                     \
    X(uncommitted, "uncommitted maps left alone")                                                  \
    X(window_hits, "losses excused after a crash")                                                 \
    X(excused, "operations excused with them")                                                     \
    X(memory, "looks at a shard's memory")

struct checked {
#define WORKLOAD_CHECKED_FIELD(name, text) uint64_t name;
    WORKLOAD_CHECKED(WORKLOAD_CHECKED_FIELD)
#undef WORKLOAD_CHECKED_FIELD
};

/* What a shard said when all was healed last. */
struct remembered {
    struct kho_id incarnation;
    uint64_t durable;
};

struct workload {
    struct sim *sim;
    struct cluster *cluster;
    struct history history;
    struct decisions decisions;
    struct limits limits;
    struct plan plan;
    struct trouble troubles[SIM_FAULT_COUNT];
    struct kho_random dice[WORKLOAD_CLIENTS_MAX]; /* of what each client does */
    struct kho_random admin_dice, list_dice;
    struct slot *slots;
    size_t slot_count, slot_room;
    struct kho_id *value_hashes; /* by value id */
    uint64_t value_count, value_room;
    uint32_t calls_left, calls_under_way;
    uint64_t calls_made;
    uint64_t round;         /* counts from 1 */
    bool quiet;             /* no more faults */
    bool idle;              /* all calls have ended */
    uint32_t admin_calls;   /* of admin.c under way: repairs and the like */
    uint32_t collections;   /* made so far */
    uint32_t wiped;         /* times that the weak node's folder was made anew, this round */
    bool readmit;           /* it waits to be let in */
    uint8_t rotten;         /* the file_kind for which it refuses to start, 0: none */
    uint64_t rotten_epoch;  /* the epoch that it was in */
    int32_t weak;           /* the node whose disks may be damaged */
    int32_t weaker;         /* another one; -1: none, but in a run beyond */
    int32_t clock;          /* the node whose clock may be far off */
    uint64_t trouble_count; /* of nodes, so far */
    int32_t troubled;       /* the node that is down or worse, -1: none */
    bool outage; /* it stands for a site or a zone without power: no trouble of its own begins */
    int32_t swapped[2];    /* nodes with each other's folders, -1: none */
    int32_t cloned;        /* a node on a copy of another's folder, -1: none */
    uint64_t asleep_until; /* a round lasts until a long pause is over */
    uint64_t ops_ok, ops_failed, ops_doubtful;
    uint64_t reads_damaged;       /* that ended with a typed error of damage */
    uint64_t compacted, recycled; /* segments, since the nodes' last start */
    struct checked checked;
    struct remembered remembered[VNET_NODES_MAX][NODE_SHARDS_MAX];
    uint64_t epoch;      /* the newest that a node had when all was healed */
    uint32_t weak_ever;  /* a bit a node */
    int32_t joiner;      /* the machine that may be let in this round, -1: none */
    uint32_t members;    /* those that were in a map with the folder that they have */
    uint64_t epoch_seen; /* of the newest map that told so */
    bool taken_back;     /* a round was, and partitions were told as left; or no answer came */
};

bool node_weak(const struct workload *workload, const struct node *node);
/* The newest map that some node holds. NULL: nobody has one. */
const struct map *workload_map(const struct workload *workload);
/* The key may have been deleted by what was told of it last or later, and so long ago that replicas
 * may have dropped the tombstone. */
bool workload_forgotten(const struct workload *workload, uint32_t key, struct version newest);
/* Where the machine stands in that map (NULL: in the first one), -1: it isn't in it; and the other
 * way round. */
int workload_member(const struct workload *workload, const struct map *map,
                    const struct node *machine);
struct node *workload_machine(const struct workload *workload, const struct map *map,
                              uint32_t index);
/* The machine that the newest map names as the k-th replica of the partition. */
struct node *workload_replica(const struct workload *workload, uint32_t partition, uint32_t k);

#endif
