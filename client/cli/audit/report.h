/* report.h: the output that the commands `kho audit` share. */
#ifndef KHO_CLIENT_CLI_AUDIT_REPORT_H
#define KHO_CLIENT_CLI_AUDIT_REPORT_H

#include <jansson.h>

#include "client/ops/audit/archive/chain.h"

/* Adds to a JSON object which period the archive covers, and these gaps. */
void coverage_json(json_t *json, const struct checkpoint *head, const struct gap *gaps,
                   size_t gap_count);
/* Prints the same as text, with at most `shown_max` gaps. */
void coverage_print(const struct checkpoint *head, const struct gap *gaps, size_t gap_count,
                    size_t shown_max);
/* Prints why the head or the maps cannot be read, and returns the exit code. */
int report_unreadable_archive(const char *dir, int status);

#endif
