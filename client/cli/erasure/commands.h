/* commands.h: the commands that erase records and check receipts. */
#ifndef KHO_CLIENT_CLI_ERASURE_COMMANDS_H
#define KHO_CLIENT_CLI_ERASURE_COMMANDS_H

#include "client/cli/util/command.h"

extern const struct command command_erase;
extern const struct command command_receipt_check;

#endif
