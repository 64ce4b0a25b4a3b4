/* restore_print.h: shows the plan and the result of `kho restore`. */
#ifndef KHO_CLIENT_TOOLS_CLI_BACKUP_RESTORE_PRINT_H
#define KHO_CLIENT_TOOLS_CLI_BACKUP_RESTORE_PRINT_H

#include <jansson.h>

#include "client/tools/ops/backup/restore/restore_keys.h"

/* In all functions, `keys` has no keys unless single records are restored. */

/* Prints the policy's signer and changes, and what will happen to each collection or key. */
void restore_print_plan(FILE *out, const struct restore_plan *plan,
                        const struct restore_keys *keys);
/* Prints what was restored. */
void restore_print_result(const struct restore_plan *plan, const struct restore_keys *keys);
/* Returns the plan, with the results so far. */
json_t *restore_json(const struct restore_plan *plan, const struct restore_keys *keys);
/* Prints an error for each collection or key that is not restored, or would not be, and for each
 * collection with undated keys. Returns the exit code. */
int restore_report_gaps(const struct restore_plan *plan, const struct restore_keys *keys);

#endif
