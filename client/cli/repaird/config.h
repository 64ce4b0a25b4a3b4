/* config.h: the repair daemon's options, from its command line and from the file of --config. */
#ifndef KHO_CLIENT_CLI_REPAIRD_CONFIG_H
#define KHO_CLIENT_CLI_REPAIRD_CONFIG_H

#include "client/cli/util/args.h"

struct repaird_config {
    struct args args; /* the file's options, overridden by those of the command line */
    char *text;       /* the file's contents, which `args` points into */
};

/* Reads the file, if --config names one. `command_line` must outlive the result. Returns false
 * after printing an error. In both cases, call config_fini() afterwards. */
bool config_read(const struct args *command_line, struct repaird_config *ret_config);
void config_fini(struct repaird_config *config);

/* Lists the options that differ, as "--name from OLD to NEW, ...". If `reloadable` is set, it lists
 * those that a reload applies, and otherwise the rest. The caller frees the result. */
char *config_changes(const struct args *before, const struct args *after, bool reloadable);

#endif
