/* accept_loss.h: `kho cluster accept-loss`, with which an admin accepts the loss of data that no
 * repair can restore. */
#ifndef KHO_CLIENT_TOOLS_CLI_REPAIR_ACCEPT_LOSS_H
#define KHO_CLIENT_TOOLS_CLI_REPAIR_ACCEPT_LOSS_H

#include <internal/api/admin.h>
#include <internal/program/args.h>

/* Runs the command and returns its exit code. */
int accept_loss_run(const struct args *args, const struct kho_repair_options *options);

#endif
