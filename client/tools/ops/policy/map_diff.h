/* map_diff.h: describes how two cluster maps differ, with the same wording as a node's log. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_MAP_DIFF_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_MAP_DIFF_H

#include <stddef.h>

/* Returns the changes as one line, such as "node d removed; rebalancing ended", for the caller to
 * free. Changes that do not fit are counted at the end. Both maps are encoded, and must be valid.
 */
char *map_diff(const void *before, size_t before_len, const void *after, size_t after_len);

#endif
