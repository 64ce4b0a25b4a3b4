/* key.h: the commands that manage a file of master keys. They contact no cluster. */
#ifndef KHO_CLIENT_CLI_BACKUP_KEY_H
#define KHO_CLIENT_CLI_BACKUP_KEY_H

#include "client/cli/util/command.h"

extern const struct command command_key_add;
extern const struct command command_key_ls;
extern const struct command command_key_rm;

#endif
