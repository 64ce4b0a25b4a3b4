/* trial.h: a secured cluster of three nodes with one bottleneck, under the load of one service.
 *
 * The bottleneck is narrow, so that an overload takes few calls to simulate. Rates are given in
 * percent of the *capacity*, which is the rate of calls that the bottleneck allows if no work is
 * wasted. */
#ifndef KHO_TESTS_SIM_LOAD_TRIAL_H
#define KHO_TESTS_SIM_LOAD_TRIAL_H

#include "tests/sim/load/load.h"

enum bottleneck {
    BOTTLENECK_LIMIT, /* the service's rate limit */
    BOTTLENECK_DISK,  /* the disks' rate of reads, or their bandwidth for writes */
    BOTTLENECK_CPU,   /* the shards' CPUs */
    BOTTLENECK_LINK,  /* the link that the clients share, for writes only */
    BOTTLENECKS
};

struct trial_options {
    enum bottleneck bottleneck;
    enum load_kind kind;
    uint32_t clients, deadline_ms;
    uint32_t capacity; /* in calls per second */
    uint64_t seed;
};

/* What the calls of a trial look like. In a zeroed struct, each has one record, a put has a new
 * key, and the value's length suits the bottleneck. See struct load_options for the members. */
struct trial_shape {
    uint32_t batch, value_len, keys, cancel_ms;
    bool flushes;
};

struct trial {
    struct sim sim;
    struct cluster *cluster;
    struct sim_client *admin;
    struct load load;
    uint32_t capacity;
    /* Set by trial_add_bystander(). */
    struct fake_crypto bystander;
    struct load bystander_gets, bystander_puts;
    /* Set by trial_add_consumer(). */
    struct trial_consumer {
        struct sim_client *sim_client;
        struct kho_feed *feed;
        struct call_result page;
        uint64_t records; /* that the feed has delivered */
    } consumer;
};

/* Creates the cluster, fills it, and connects the clients. If that fails, `sim.failed` is set. */
struct trial *trial_create(const struct trial_options *options);
struct trial *trial_create_shaped(const struct trial_options *options, struct trial_shape shape);
void trial_destroy(struct trial *trial);

/* Limits the service to this many operations per second on each node. A put takes two. */
void trial_set_limit(struct trial *trial, uint64_t operations);
/* Adds a second service, whose one client makes a get and a put per second, with a deadline of one
 * second. In a trial of puts, there is nothing to get, so it only puts. */
void trial_add_bystander(struct trial *trial);
/* Adds an admin's client that follows the feed of the records. It reads only their headers, so it
 * takes little of the capacity. */
void trial_add_consumer(struct trial *trial);

/* Offers `percent` of the capacity for `seconds`. Returns the goodput, in percent of the capacity.
 * `load.counts` then has the calls of that period. */
uint32_t trial_offer(struct trial *trial, uint32_t percent, uint32_t seconds);
/* Offers 60 % of the capacity until the service is back to normal, and returns how many seconds
 * that took, up to `seconds_max`. It is normal once no call has failed for five seconds, and the
 * calls have taken less than a quarter of a second on average in each of them. Large calls may take
 * four times as long as the bottleneck needs for one. */
uint32_t trial_recover(struct trial *trial, uint32_t seconds_max);

#endif
