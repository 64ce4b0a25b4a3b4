/* config.h: supplies the global options that the command line omits, from the environment and the
 * configuration files. client/doc/configuration.md states the rules for users. */
#ifndef KHO_CLIENT_CLI_UTIL_CONFIG_H
#define KHO_CLIENT_CLI_UTIL_CONFIG_H

#include <stdbool.h>

struct args;

/* The directory of the local cluster, unless --dir names another one. */
#define LOCAL_DIR "kho-local"

/* Reads the environment and the files, and adds their values to `args` with args_add_default().
 * The command line must have been parsed. It adds "cluster" or "dir" but never both, and neither if
 * ./kho-local is to be used. The code that uses a value checks it, and names args_source() if it is
 * invalid. Returns false after printing an error. */
bool config_load(struct args *args);

#endif
