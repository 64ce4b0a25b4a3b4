/* command.h: the descriptor of a command, and the exit codes. */
#ifndef KHO_CLIENT_CLI_UTIL_COMMAND_H
#define KHO_CLIENT_CLI_UTIL_COMMAND_H

#include <internal/program/args.h>

#include "client/agent/common/exit_code.h"

#endif
