/* commands.h: the commands that move records between a collection and files. */
#ifndef KHO_CLIENT_CLI_TRANSFER_COMMANDS_H
#define KHO_CLIENT_CLI_TRANSFER_COMMANDS_H

#include "client/cli/util/command.h"

extern const struct command command_import;
extern const struct command command_export;
extern const struct command command_feed;

#endif
