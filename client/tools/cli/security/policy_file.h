/* policy_file.h: writes and reads a policy as an INI file.
 *
 *   [cluster]           the auditors, limits and revocations
 *   [collection NAME]   the settings of a collection, and the grants on it
 *   [hold NAME]         the grants on a legal hold
 *   [trash NAME]        the grants that a dropped collection has taken into the trash
 *   [end]               the last line. Without it, a truncated file would remove grants
 *
 * Every other line is empty, a comment, or an entry of ops/policy/entries.h. */
#ifndef KHO_CLIENT_TOOLS_CLI_SECURITY_POLICY_FILE_H
#define KHO_CLIENT_TOOLS_CLI_SECURITY_POLICY_FILE_H

#include <stdio.h>

#include "client/tools/ops/policy/entries.h"

struct policy_file {
    struct kho_policy policy;
    void *lines; /* a tree of tsearch() with the line of each entry */
};

/* Writes a policy in a stable order. It omits what no admin has decided: ledgers, collections that
 * are still being filled, and kho's own collections unless they have grants. */
void policy_file_write(FILE *out, const struct kho_policy *policy);
/* Reads a whole file, which the errors call `path`. The caller calls policy_file_fini() even after
 * an error. Returns 0 or OPS_EUSAGE. */
int policy_file_read(struct policy_file *file, FILE *in, const char *path, struct ops_error *error);
void policy_file_fini(struct policy_file *file);
/* Returns the line of an entry, else that of its collection, else 0. */
int policy_file_line(const struct policy_file *file, const struct policy_entry *entry);

#endif
