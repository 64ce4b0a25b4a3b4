/* backup.h: the commands that this directory implements. node/doc/backup.md is their guide. */
#ifndef KHO_CLIENT_CLI_BACKUP_BACKUP_H
#define KHO_CLIENT_CLI_BACKUP_BACKUP_H

#include "client/cli/util/command.h"

extern const struct command command_backup;
extern const struct command command_restore;
extern const struct command command_mirror;

#endif
