/* load_options.h: the options of kho-bench put, append, get and mixed. */
#ifndef KHO_BENCH_LOAD_LOAD_OPTIONS_H
#define KHO_BENCH_LOAD_LOAD_OPTIONS_H

#include <stdbool.h>
#include <stdint.h>

#include <kho/kho.h>

#include "bench/data/ycsb.h"
#include "bench/driver/driver_options.h"
#include "bench/util/rate_search.h"

/* overhead_measure() prepares up to this many records at a time, or one batch if that is more. */
enum { LOAD_GROUP_RECORDS = 256 };

/* --conditional remembers 24 bytes per overwritten key. This keeps all clients below 1 GB. */
enum { LOAD_CONDITIONAL_RECORDS_MAX = 40000000 };

/* Each client keeps a whole object in memory. */
enum { LOAD_OBJECT_BYTES_MAX = 256 << 20 };

enum load_command { LOAD_PUT, LOAD_APPEND, LOAD_GET, LOAD_MIXED, LOAD_COMMANDS };

/* The interface through which the measured calls go. */
enum load_interface { INTERFACE_LIBUV, INTERFACE_BLOCKING, INTERFACE_RELAY };

struct load_options {
    enum load_command command;
    struct driver_options driver;
    double seconds, warmup; /* lengths of the measurement and the warm-up, in seconds */
    double interval;        /* seconds between two points of the time series */
    const char *collection;
    bool zstd;        /* the collection uses Zstandard instead of LZ4 */
    uint64_t clients; /* number of client processes */
    enum load_interface interface;
    uint64_t connect; /* new clients that connect at once during the measurement, or 0 */
    /* Records per call, and calls in flight per client. */
    uint64_t batch, inflight;
    double rate;    /* total records per second in an open loop; 0 selects a closed loop */
    double percent; /* if not 0, the rate is this percentage of the measured capacity */
    struct latency_target target; /* the target of --find-rate; without one, its name is NULL */
    bool fixed_intervals; /* an open loop uses equal intervals instead of Poisson arrivals */
    /* For put, the number of keys to overwrite repeatedly, or 0 to always write new keys. For get
     * and mixed, the number of records to preload. */
    uint64_t records;
    uint64_t first_key; /* For put without `records`, the number of the first key. */
    /* An earlier run with the same seed and values has loaded the records. */
    bool loaded;
    bool shared; /* Other runs update the same records at the same time. */
    /* Each put requires the version that the key's previous put wrote, or else an absent key. */
    bool conditional;
    bool kill; /* Kill a local node when the measurement begins. */
    enum key_choice_kind distribution;
    const struct ycsb_mix *mix;    /* the YCSB workload; only mixed uses it */
    uint64_t value_min, value_max; /* range of value sizes, in bytes */
    uint64_t pack;                 /* events per value (value.h), or 0 for plain values */
    bool objects; /* Each record is an object (kho/object.h), and each call has one. */
    bool incompressible;
    uint64_t seed;
    uint64_t run_id;       /* a random number that tells this run from others; the caller sets it */
    bool rows;             /* Print every row of the report before the summary. */
    const char *histogram; /* path of the latency distribution, or NULL */
};

extern const struct program load_program; /* has the options that the four commands share */
extern const struct command load_commands[LOAD_COMMANDS];

static inline bool load_reads_records(const struct load_options *o)
{
    return o->command == LOAD_GET || o->command == LOAD_MIXED;
}

/* Returns how many calls each client keeps in flight to saturate a cluster. That is as many batches
 * as hold 1,024 records, but at least 16. */
uint64_t load_capacity_calls(uint64_t batch);

/* Reads the options of one of `load_commands`. The strings in the result are borrowed from the
 * command line or from the environment. Returns false after args_fail(). */
bool load_options_read(const struct args *args, struct load_options *ret_options);

#endif
