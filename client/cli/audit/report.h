/* report.h: the output that the commands `kho audit` share. */
#ifndef KHO_CLIENT_CLI_AUDIT_REPORT_H
#define KHO_CLIENT_CLI_AUDIT_REPORT_H

#include <jansson.h>

#include "client/ops/audit/archive/chain.h"

/* Returns the chain that was collected least recently, or NULL. Ignores nodes that have left. */
const struct chain *slowest_chain(const struct checkpoint *head);
/* Adds the period that the archive covers, and the list `gaps`, to the object `json`. */
void coverage_json(json_t *json, const struct checkpoint *head, const struct gap *gaps,
                   size_t gap_count);
/* Prints the period that the archive covers, and at most `shown_max` of the gaps. */
void coverage_print(const struct checkpoint *head, const struct gap *gaps, size_t gap_count,
                    size_t shown_max);
/* Prints why the archive's file `head` or `maps` cannot be read, and returns the exit code. */
int report_unreadable_archive(const char *dir, int status);

#endif
