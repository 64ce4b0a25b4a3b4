/* load_options.h: the options of kho-bench put, append, get and mixed. */
#ifndef KHO_BENCH_LOAD_LOAD_OPTIONS_H
#define KHO_BENCH_LOAD_LOAD_OPTIONS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <kho/kho.h>

#include "bench/data/ycsb.h"
#include "bench/util/args.h"
#include "bench/util/rate_search.h"
#include "bench/util/security.h"

/* The load generator measures itself with up to this many records chosen ahead, or one batch. */
enum { LOAD_GROUP_RECORDS = 256 };

enum load_command { LOAD_PUT, LOAD_APPEND, LOAD_GET, LOAD_MIXED, LOAD_COMMANDS };

struct load_options {
    enum load_command command;
    double seconds, warmup; /* lengths of the measurement and the warm-up, in seconds */
    double interval;        /* seconds between two points of the time series */
    uint64_t local;         /* number of local nodes to start, or 0 */
    uint64_t shards;        /* shards per local node */
    const char *cluster;    /* addresses of a running cluster, or NULL */
    const char *collection; /* the collection to use */
    bool zstd;              /* its compression */
    const char *dir;        /* the parent of the local nodes' directory, or NULL */
    const char *memory;     /* limit per local node; NULL derives it from the record count */
    uint64_t clients;       /* number of client processes */
    uint64_t connect;       /* new clients that connect at once during the measurement, or 0 */
    struct security_options security;
    /* Records per call, and calls in flight per client. */
    uint64_t batch, inflight;
    double rate;    /* total records per second in an open loop; 0 selects a closed loop */
    double percent; /* if not 0, the rate is this percentage of the measured capacity */
    struct latency_target target; /* the target of --find-rate, if it has a name */
    bool fixed_intervals; /* an open loop uses equal intervals instead of Poisson arrivals */
    /* For put, the number of keys to overwrite repeatedly, or 0 to always write new keys. For get
     * and mixed, the number of records to preload. */
    uint64_t records;
    uint64_t first_key; /* For put without `records`, the number of the first key. */
    /* An earlier run with the same seed and values has loaded the records. */
    bool loaded;
    /* Each put is conditional on the version of the previous one, or on the absence of the key. */
    bool conditional;
    enum key_choice_kind distribution; /* distribution of the keys */
    const struct ycsb_mix *mix;        /* the YCSB workload; only mixed uses it */
    uint64_t value_min, value_max;     /* range of value sizes, in bytes */
    bool incompressible;
    bool no_compression; /* the client does not compress values */
    bool keep; /* The collection, or the data of local nodes, is not removed at the end. */
    uint64_t seed;
    const char *json;      /* path of the JSON report, or NULL */
    const char *html;      /* path of the page with the charts, or NULL */
    bool rows;             /* All rows are printed too. */
    const char *histogram; /* path of the latency distribution, or NULL */
};

extern const struct args_command load_commands[LOAD_COMMANDS];

/* Returns the command's name, such as "put". */
const char *load_command_name(enum load_command command);

/* Returns the calls in flight per client that saturate a cluster: 16, or more to have 1,024
 * records. */
uint64_t load_capacity_calls(uint64_t batch);

/* Parses the options that follow the command. Returns 0, or -1 with a message in `why`. The strings
 * in the result are borrowed from `words` or from the environment. */
int load_options_parse(enum load_command command, int count, char *const *words,
                       struct load_options *ret_options, char *why, size_t why_size);

#endif
