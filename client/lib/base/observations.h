/* observations.h: what a client has observed about its calls and its nodes.
 *
 * The modules of the core only update these structs, and never base a decision on them.
 * client/lib/observe derives the counters and the log events from them. They start out zeroed. */
#ifndef KHO_CLIENT_LIB_BASE_OBSERVATIONS_H
#define KHO_CLIENT_LIB_BASE_OBSERVATIONS_H

#include "client/lib/base/latency.h"
#include "client/lib/base/result.h"

/* Counts a problem that can recur with every record, such as a refused write. */
struct incident {
    uint64_t count;
    uint64_t seen;           /* the value of `count` at the last check by events.c */
    uint64_t quiet_until_ns; /* an occurrence before this time causes no event */
};

/* Tracks whether a node or etcd has been reported as down. */
struct outage {
    bool reported;           /* the latest event said that the peer is down */
    uint64_t quiet_until_ns; /* the next outage is not reported before this time */
};

enum node_incident {
    NODE_FULL,
    NODE_NO_SPACE,
    NODE_READ_ONLY,
    NODE_DAMAGED,
    NODE_NO_AUDIT,
    NODE_INCIDENTS
};

struct node_observations {
    uint64_t reconnects;
    struct latency_window read_latency;
    struct incident incidents[NODE_INCIDENTS];
    struct outage outage;
};

/* The outcome of reading one record. The counters of writes use enum kho_outcome instead. */
enum read_outcome { READ_FOUND, READ_NOT_FOUND, READ_FAILED, RECORD_OUTCOMES };

struct verb_observations {
    uint64_t calls;
    uint64_t records[RECORD_OUTCOMES];
    uint64_t latency_sum_us;
    struct latency_window latency;
};

struct feed_observations {
    uint64_t rounds;
    uint64_t changes; /* records that the feed's pages have returned */
    uint64_t settled; /* listed keys that had to be read from a quorum */
    uint64_t failed_pages;
};

struct client_observations {
    struct kho_now now;                          /* when the latest step ended */
    struct verb_observations verbs[CLIENT_STAT]; /* indexed by the verb minus CLIENT_PUT */
    uint64_t hedges;
    uint64_t held;          /* records that had to wait for room in the congestion windows */
    uint64_t shed;          /* requests for one record that a replica has shed */
    uint64_t cas_conflicts; /* writes whose condition was false */
    uint64_t cas_retries;   /* ballots that were abandoned and retried */
    uint64_t cas_rewrites;  /* records that were proposed again under a new ballot */
    struct feed_observations feed;
    struct incident in_doubt;
    /* Counts the applied writes that some replica lacks. Unlike client->writes_abandoned, it omits
     * writes in doubt. `lagging_node` names a node that lacks the latest such write, or is "". */
    struct incident abandoned;
    char lagging_node[33];
    uint64_t nodes_check_ns; /* no event about a node is due before this time */
    uint64_t reported_epoch; /* the epoch of the latest map that an event has reported */
    int etcd_error;          /* the status of the latest GET of the etcd watch */
    int etcd_reported_error; /* the error of the latest event which said that etcd is down */
    struct outage etcd_outage;
};

/* Counts an error that a node has reported for one record, if it is about the node's health. */
static inline void node_observe_error(struct client_observations *observed,
                                      struct node_observations *node, int error)
{
    switch (error) {
    case KHO_EFULL:
        node->incidents[NODE_FULL].count++;
        break;
    case KHO_ENOSPACE:
        node->incidents[NODE_NO_SPACE].count++;
        break;
    case KHO_EREADONLY:
        node->incidents[NODE_READ_ONLY].count++;
        break;
    case KHO_EAUDIT:
        node->incidents[NODE_NO_AUDIT].count++;
        break;
    case KHO_EDAMAGED:
    case KHO_EUNKNOWN:
    case KHO_ECHECKSUM:
        node->incidents[NODE_DAMAGED].count++;
        break;
    default:
        return;
    }

    observed->nodes_check_ns = 0;
}

#endif
