/* peer.h: the common part of the load generators for peers, the other storage systems that kho is
 * compared with. It provides kho-bench's records, the measurement window and the report. Each
 * generator uses the fastest method that is still safe: a record counts only when the system has
 * acknowledged it, and a sample is read back and checked afterwards. */
#ifndef KHO_BENCH_PEERS_PEER_H
#define KHO_BENCH_PEERS_PEER_H

#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "bench/data/value.h"
#include "bench/util/histogram.h"
#include "bench/util/rng.h"

enum {
    PEER_SERVERS_MAX = 8,
    PEER_VALUE_BYTES = 300,
    PEER_READ_BACK = 10000, /* records to read back */
};

enum peer_phase {
    PEER_LOAD,     /* writes the records for a read benchmark; not measured */
    PEER_RUN,      /* warm-up and measurement; reads if records were loaded, else writes */
    PEER_READBACK, /* reads a sample of the records written in PEER_RUN */
};

struct peer {
    /* Options. */
    const char *name;
    const char *at; /* the server's address, as HOST:PORT */
    double seconds, warmup;
    uint64_t conns;    /* the number of connections */
    uint64_t flight;   /* requests in flight per connection */
    uint64_t batch;    /* records per request */
    uint64_t replicas; /* Redis replicas that must confirm a write */
    uint64_t records;  /* records to load and then read; 0 selects a write benchmark */
    const char *json;
    /* Processes whose CPU and memory are measured. */
    pid_t servers[PEER_SERVERS_MAX];
    size_t server_count;
    /* State of the run. */
    struct values values;
    struct rng rng;
    enum peer_phase phase;
    uint64_t drawn; /* records issued in this phase */
    uint64_t begin_ns, end_ns;
    uint64_t next; /* the number of the next record to write; all lower ones have been issued */
    uint64_t done; /* records whose request completed in the window */
    uint64_t read_back, wrong;
    struct histogram latency; /* nanoseconds per request */
    pthread_t sampler;
    double servers_cpu, client_cpu, rss; /* CPU seconds in the window; resident bytes at its end */
};

/* A batch of records that are written or read together. */
struct peer_request {
    bool writes;
    uint64_t *numbers; /* peer->batch record numbers, allocated by the caller */
    uint64_t began_ns;
};

/* Parses the options, and exits if they are invalid. */
void peer_init(struct peer *peer, const char *name, int argc, char **argv);
/* Starts a phase. PEER_RUN sets the window, and samples CPU time and memory at both ends of it. */
void peer_start_phase(struct peer *peer, enum peer_phase phase);
/* Chooses the records of the next request. Returns false if the phase is complete. */
bool peer_next_request(struct peer *peer, struct peer_request *request, uint64_t now_ns);
/* Records that a request has completed. */
void peer_complete(struct peer *peer, const struct peer_request *request, uint64_t now_ns);
/* Checks a value read for record `number`, and counts it as wrong if it differs. `value` is NULL if
 * the record was not found. */
void peer_check(struct peer *peer, uint64_t number, const void *value, size_t len);
/* Writes the report. Returns the exit code, which is 1 if a record was wrong or nothing was
 * measured. */
int peer_report(struct peer *peer);
/* Prints a message and exits, because the results of a run with errors are meaningless. */
void peer_die(const struct peer *peer, const char *what) __attribute__((noreturn));
/* Like calloc(), but exits if memory runs out. */
void *peer_alloc(const struct peer *peer, size_t count, size_t size);

#endif
