/* commands.h: the commands `kho audit`. */
#ifndef KHO_CLIENT_CLI_AUDIT_COMMANDS_H
#define KHO_CLIENT_CLI_AUDIT_COMMANDS_H

#include "client/cli/util/command.h"

extern const struct command command_audit_collect;
extern const struct command command_audit_verify;
extern const struct command command_audit_who;
extern const struct command command_audit_events;

#endif
