/* cli.h: what the commands of `kho` share: how a command describes itself, and the exit codes. */
#ifndef KHO_CLI_CLI_H
#define KHO_CLI_CLI_H

#include "client/cli/util/args.h"

/* What the program exits with; `kho help` prints them. */
enum exit_code {
    EXIT_DONE = 0,
    EXIT_NOT_FOUND = 1,
    EXIT_USAGE = 2,
    EXIT_UNAVAILABLE = 3,
    EXIT_IN_DOUBT = 4,
    EXIT_DAMAGE = 5,
    EXIT_OTHER = 6 /* another failure: a file, a full disk, a refusal */
};

struct command {
    const char *words;                   /* "put", "collection create" */
    const char *arguments;               /* "COLLECTION KEY" */
    const char *summary;                 /* a line of the list of commands */
    const char *details;                 /* paragraphs of its own help, or NULL */
    const struct option_spec *options;   /* of its own, ended by a zeroed one; or NULL */
    int words_min;                       /* arguments wanted */
    int words_max;                       /* -1: any number */
    int (*run)(const struct args *args); /* returns an enum exit_code; has printed what is wrong */
};

extern const struct command command_put;
extern const struct command command_get;
extern const struct command command_stat;
extern const struct command command_del;
extern const struct command command_append;
extern const struct command command_ls;
extern const struct command command_import;
extern const struct command command_export;
extern const struct command command_collection_create;
extern const struct command command_collection_drop;
extern const struct command command_collection_ls;
extern const struct command command_collection_set;
extern const struct command command_status;
extern const struct command command_verify;
extern const struct command command_repair;
extern const struct command command_cluster_init;
extern const struct command command_cluster_map;
extern const struct command command_cluster_move;
extern const struct command command_node_readmit;
extern const struct command command_node_add;
extern const struct command command_node_balance;
extern const struct command command_node_drain;
extern const struct command command_node_home;
extern const struct command command_node_move;
extern const struct command command_node_remove;
extern const struct command command_node_undrain;
extern const struct command command_node_replace;
extern const struct command command_node_reweight;
extern const struct command command_node_zone;
extern const struct command command_local_up;
extern const struct command command_local_down;
extern const struct command command_local_status;
extern const struct command command_local_stop;
extern const struct command command_local_kill;
extern const struct command command_local_start;

/* Shared by `ls` without a collection. */
int collection_ls_run(const struct args *args);

/* --- What several commands take --------------------------------------------------------------- */

/* Parses --delimiter of import and export; 0 if it is not given. Returns false after printing an
 * error. */
bool take_delimiter(const struct args *args, uint8_t *ret_delimiter);

/* "--pace 20M" or "--pace none", of a repair: bytes a second as kho_repair_options has them. False:
 * neither, said to stderr. */
bool take_pace(const struct args *args, uint64_t *ret_bytes_per_second);
#define PACE_OPTION                                                                                \
    {                                                                                              \
        "pace", "SIZE",                                                                            \
            "what may be copied a second, like 20M; none: as fast as it goes "                     \
            "(default 64M, and less while nodes answer late)"                                      \
    }

#endif
