/* kho_conf.h: supplies the global options that the command line omits, from the environment and the
 * configuration files. client/doc/cli.md states the rules for users. */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_KHO_CONF_H
#define KHO_CLIENT_TOOLS_PROGRAM_KHO_CONF_H

#include <internal/program/args.h>

/* The options that every command of kho and every job accepts. */
extern const struct option_spec args_globals[];

/* Reads the environment and the files, and adds their values to `args` with args_add_default().
 * The command line must have been parsed. It adds "cluster" or "dir" but never both, and neither if
 * ./kho-local is to be used. The code that uses a value checks it, and names args_source() if it is
 * invalid. Returns false after args_fail(). */
bool config_load(struct args *args);

#endif
