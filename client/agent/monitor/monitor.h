/* monitor.h: the main loop of `kho monitor`. */
#ifndef KHO_CLIENT_CLI_MONITOR_MONITOR_H
#define KHO_CLIENT_CLI_MONITOR_MONITOR_H

#include <internal/program/args.h>

/* Takes snapshots of the cluster and serves them over HTTP, until SIGTERM or SIGINT. SIGHUP reloads
 * the configuration. Returns an exit code. Only invalid options and an unusable --listen address
 * are errors. */
int monitor_run(const struct args *command_line);

#endif
