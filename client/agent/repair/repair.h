/* daemon.h: the repair daemon (`kho repair --watch`), which keeps the replicas in sync. */
#ifndef KHO_CLIENT_AGENT_REPAIR_REPAIR_H
#define KHO_CLIENT_AGENT_REPAIR_REPAIR_H

#include <internal/program/args.h>

/* Runs the daemon until SIGTERM or SIGINT. Returns an exit code. */
int repaird_run(const struct args *command_line);

#endif
