/* load.h: an open-loop load. Its calls arrive at random times, whether or not the earlier ones have
 * ended, as those of a portal do. Each goes to a random client. A load can also have *workers*,
 * which begin a call whenever their previous one has ended, as those of a bulk job do.
 *
 * The measure is the *goodput*: the rate of the calls that succeed within their deadline. */
#ifndef KHO_TESTS_SIM_LOAD_LOAD_H
#define KHO_TESTS_SIM_LOAD_LOAD_H

#include "tests/sim/cluster/call_result.h"

enum load_kind {
    LOAD_GET,
    LOAD_PUT,
    LOAD_UPDATE, /* a get, and then a put on condition of its version, within one deadline */
    LOAD_LIST,   /* a listing of one group, with its values */
    LOAD_APPEND,
    LOAD_KINDS
};

enum {
    LOAD_KEYS = 2048, /* of load_fill() */
    LOAD_GROUP_KEYS = 4,
    LOAD_KEY_SIZE = 24
};

struct load_options {
    enum load_kind kind;
    uint32_t first_client, clients;
    uint32_t deadline_ms;
    uint32_t cancel_ms; /* unless this is 0, the caller cancels a call after that time */
    uint32_t batch;     /* the records in a call of puts, appends or gets; 0 stands for 1 */
    uint32_t value_len; /* of writes */
    uint32_t keys;      /* unless this is 0, the puts overwrite that many keys in turn */
    uint32_t first_key; /* is added to the keys of puts, to keep them apart from another load's */
    bool flushes;       /* a flush follows each call, so that the puts of a key form no runs */
    /* Unless this is 0, an arrival is dropped if that many calls are in flight, as in a service
     * with a fixed number of threads. */
    uint32_t calls_max;
    /* Receives the result of each put, with the number of its key. NULL is allowed. */
    void (*on_put)(void *arg, uint32_t key, const struct kho_result *result);
    void *arg;
};

/* The calls that have ended. A call is good if all of its records have succeeded. */
struct load_counts {
    uint64_t good, failed;
    uint64_t good_ns; /* the total duration of the good calls */
};

struct load {
    struct cluster *cluster;
    struct load_options options;
    struct load_counts counts; /* the owner may reset them */
    uint32_t in_flight;
    /* Private. */
    struct kho_random rng;
    uint32_t per_s, next_key;
    bool has_workers;
    uint64_t schedule; /* counts the changes of the rate, so that stale arrivals are ignored */
};

/* Writes key `number` of "records". Consecutive LOAD_GROUP_KEYS keys form a group. */
void load_key(uint32_t number, char ret_key[LOAD_KEY_SIZE]);
/* Stores the first LOAD_KEYS keys, which all but puts need. Each gets a block of its own. */
void load_fill(struct sim_client *sim_client);

/* Sets up a load without arrivals. It must not move, and must outlive the cluster. The numbers of
 * the keys of its puts start at LOAD_KEYS. */
void load_init(struct load *load, struct cluster *cluster, const struct load_options *options);
/* Sets the mean number of arrivals per second. */
void load_set_rate(struct load *load, uint32_t per_s);
/* Lets `count` calls arrive at once. */
void load_burst(struct load *load, uint32_t count);
/* Starts this many workers on each client. With 0, all workers stop after their present calls. */
void load_set_workers(struct load *load, uint32_t per_client);
/* Runs the simulation for `ns` at this rate, and returns the calls that have ended meanwhile. */
struct load_counts load_run(struct load *load, uint32_t per_s, uint64_t ns);

#endif
