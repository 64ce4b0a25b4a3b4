/* commands.h: the commands for backups, mirrors and files of master keys. */
#ifndef KHO_CLIENT_CLI_BACKUP_COMMANDS_H
#define KHO_CLIENT_CLI_BACKUP_COMMANDS_H

#include "client/cli/util/command.h"

extern const struct command command_backup;
extern const struct command command_restore;
extern const struct command command_mirror;
extern const struct command command_key_add;
extern const struct command command_key_ls;
extern const struct command command_key_rm;

#endif
