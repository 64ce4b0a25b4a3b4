/* check_mark.h: the empty file `checked` in the backup directory, whose time is that of the last
 * check. An admin deletes it to ask for a check.
 *
 * The functions return 0, or -errno with `error` filled in. */
#ifndef KHO_CLIENT_TOOLS_AGENT_BACKUP_CHECK_MARK_H
#define KHO_CLIENT_TOOLS_AGENT_BACKUP_CHECK_MARK_H

#include <stdint.h>

#include "client/tools/ops/base/error.h"

/* Reads the time since the last check, or UINT64_MAX if there has been no complete one. */
int check_mark_read(const char *dir, uint64_t *ret_age_ms, struct ops_error *error);
/* Notes that a check has just been completed. */
int check_mark_write(const char *dir, struct ops_error *error);

#endif
