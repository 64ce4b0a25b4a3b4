/* options.h: the options of kho-node, from the command line and from a configuration file.
 *
 * The command line overrides the file, and the file overrides the defaults. Both use the same
 * option names. The error for an invalid value names the option and what it allows. */
#ifndef KHO_NODE_DAEMON_OPTIONS_H
#define KHO_NODE_DAEMON_OPTIONS_H

#include <internal/program/args.h>
#include <kho/kho.h>

#include "node/base/shard_options.h"
#include "node/io/engine/io_engine.h"

enum { OPTIONS_PATH_MAX = 4096, OPTIONS_NAME_MAX = 256, OPTIONS_ERROR_MAX = ARGS_ERROR_MAX };

struct options {
    char data[OPTIONS_PATH_MAX];
    /* Options of `run` and `check`. */
    char config[OPTIONS_PATH_MAX];
    char listen[KHO_ADDRESS_SIZE];
    char certs[OPTIONS_PATH_MAX];   /* the certificate directory; empty if not given */
    char machine[OPTIONS_NAME_MAX]; /* empty if not given */
    uint64_t insecure;
    uint64_t recluster_rate;
    uint64_t memory_bytes; /* 0 if not given; see options_memory() */
    uint64_t init;         /* create the data directory if it does not exist */
    uint64_t connections;  /* the limit on clients; 0 if not given */
    uint64_t reserve_bytes;
    uint64_t compact_rate;
    uint64_t scrub_days;
    uint64_t audit_bytes_max;
    uint64_t erasure_period_ms;
    uint64_t io_engine; /* enum io_engine_kind */
    uint64_t busy_poll_us;
    uint64_t log_level;  /* enum log_level */
    uint64_t log_format; /* enum logger_format */
    /* Options of `check`. */
    uint64_t config_only;
    char data_in_file[OPTIONS_PATH_MAX]; /* the file's `data`, if the command line overrides it */
    /* Options of `init`. */
    uint64_t segment_bytes; /* 0 selects a size that fits the volume */
    /* Options of several commands. */
    /* The source of the master keys (key_source.h); each is empty if not given. */
    char key_file[OPTIONS_PATH_MAX], key_credential[OPTIONS_NAME_MAX],
        key_command[OPTIONS_PATH_MAX];
    uint64_t json;
    uint64_t shards; /* for `run`, the expected number of shards; 0 accepts any */
    uint64_t help;
};

enum node_command { COMMAND_CHECK, COMMAND_INIT, COMMAND_RUN };

/* Lists a command's own options on stdout. `check` also accepts those of `run`. */
void options_print_help(enum node_command command);

/* These parse the arguments that follow the command name. They return 0, or -1 with the reason in
 * `error`. If `help` is set in the result, the other options have not been fully validated. */
int options_read_run(int argc, char **argv, struct options *ret_options, char *error);
int options_read_init(int argc, char **argv, struct options *ret_options, char *error);
/* Like options_read_run(), but it does not fail for an invalid configuration file. The result is
 * then 0, with the reason in `error` and with the file's valid lines applied. Otherwise `error` is
 * empty. */
int options_read_check(int argc, char **argv, struct options *ret_options, char *error);

/* Copies the options that can change at run time from `wanted` to `options`. It lists those that
 * changed in `ret_applied`, and the others that differ in `ret_deferred`, in the form "name from
 * OLD to NEW, ...". Both have OPTIONS_ERROR_MAX bytes. */
void options_update(struct options *options, const struct options *wanted, char *ret_applied,
                    char *ret_deferred);

/* Returns true if the node may listen on an address that other machines can reach. */
bool options_allow_remote(const struct options *options);
/* Returns true if a source of master keys is given. */
bool options_encrypted(const struct options *options);
/* Returns --memory, or its default for a node with `shards` shards. */
uint64_t options_memory(const struct options *options, uint32_t shards);
/* Checks the options against a data directory with `shards` shards. Returns 0, or -1 with the
 * reason in `error` if --shards differs or --memory is too small. */
int options_shards_check(const struct options *options, uint32_t shards, char *error);
/* Returns the options that a running shard can change, for a node with `shards` shards. */
struct shard_tuning options_tuning(const struct options *options, uint32_t shards);
/* Fills in the options of each of `shards` shards, except those that the data directory sets. If
 * the limit of open files is too low for the wanted clients and the segments, it writes a warning
 * to `ret_warning`, which has CAPACITY_TEXT_MAX bytes. Otherwise that is empty. */
void options_shard(const struct options *options, uint32_t shards, struct shard_options *ret_shard,
                   char *ret_warning);
/* Returns the options of the I/O engine for a shard that options_shard() has described. */
struct io_engine_options options_engine(const struct options *options,
                                        const struct shard_options *shard);

#endif
