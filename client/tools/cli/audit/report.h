/* report.h: the output that the commands `kho audit` share. */
#ifndef KHO_CLIENT_TOOLS_CLI_AUDIT_REPORT_H
#define KHO_CLIENT_TOOLS_CLI_AUDIT_REPORT_H

#include <jansson.h>

#include "client/tools/ops/audit/archive/search.h"

/* Returns the chain that was collected least recently, or NULL. Ignores nodes that have left. */
const struct chain *slowest_chain(const struct checkpoint *head);
/* Returns the part of the search's period for which the archive has the logs of all nodes. It ends
 * before it begins if there is none. If a log has never been collected, it ends with the archive.
 */
struct period searched_period(const struct search *search);
/* Returns true if a node has left the cluster, and may have logged more in the search's period than
 * the archive has of this chain. A chain without any block is among the gaps instead. */
bool lacks_end_of(const struct search *search, const struct chain *chain);
/* Returns true if the archive and the linked ones are known to have all accesses of
 * searched_period(). */
bool search_is_complete(const struct search *search);
/* Adds the period that the archive covers, and the list `gaps`, to the object `json`. */
void coverage_json(json_t *json, const struct checkpoint *head, const struct gap *gaps,
                   size_t gap_count);
/* Prints the period that the archive covers, and at most `shown_max` of the gaps. */
void coverage_print(const struct checkpoint *head, const struct gap *gaps, size_t gap_count,
                    size_t shown_max);
/* Prints why the archive's file `head` or `maps` cannot be read, and returns the exit code. */
int report_unreadable_archive(const char *dir, int status);

#endif
