/* options.h: the options of kho-node, from the command line and from a configuration file.
 *
 * The command line overrides the file, and the file overrides the defaults. Both use the same
 * option names. Every error names the option, the value and the allowed values. */
#ifndef KHO_NODE_DAEMON_OPTIONS_H
#define KHO_NODE_DAEMON_OPTIONS_H

#include <base/base.h>
#include <kho/kho.h>

enum { OPTIONS_PATH_MAX = 4096, OPTIONS_ERROR_MAX = 1024 };

struct options {
    char data[OPTIONS_PATH_MAX];
    /* Options of `run`. */
    char config[OPTIONS_PATH_MAX];
    char listen[KHO_ADDRESS_SIZE];
    uint64_t insecure;
    uint64_t recluster_rate;
    uint64_t memory_bytes;
    uint64_t connections; /* 0 if not given */
    uint64_t reserve_bytes;
    uint64_t compact_rate;
    uint64_t scrub_days;
    uint64_t empty_commit_ms;
    uint64_t commits;
    uint64_t busy_poll_us;
    uint64_t log_level; /* enum event_level */
    /* Options of `init`. */
    uint64_t segment_bytes; /* 0 selects a size that fits the volume */
    uint64_t json;
    /* Options of both commands. */
    uint64_t shards; /* for `run`, the expected number of shards; 0 accepts any */
    uint64_t help;
};

/* These parse the arguments that follow the command name. They return 0, or -1 with the reason in
 * `error`. If `help` is set in the result, the other options have not been fully validated. */
int options_read_run(int argc, char **argv, struct options *ret_options, char *error);
int options_read_init(int argc, char **argv, struct options *ret_options, char *error);

/* Checks the options against a data directory with `shards` shards. Returns 0, or -1 with the
 * reason in `error` if --shards differs or --memory is too small. */
int options_shards_check(const struct options *options, uint32_t shards, char *error);
/* Returns the memory budget of one shard's core: its part of `memory_bytes`, less an allowance for
 * the allocator's overhead and the driver. */
uint64_t options_shard_memory(const struct options *options, uint32_t shards);

#endif
