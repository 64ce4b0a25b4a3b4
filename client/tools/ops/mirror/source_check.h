/* source_check.h: makes sure that a promotion does not leave two sites that both take writes.
 *
 * The map that the mirror has stored in the target has the addresses of the source's nodes. The
 * check asks those for their map, with the admin's own certificate. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_SOURCE_CHECK_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_SOURCE_CHECK_H

#include "client/tools/ops/mirror/promote.h"

/* Sets promotion->refusal, unless each copy's original is out of service in its source, because it
 * is fenced, dropped or itself a copy. If a source does not show its map, the stored one decides,
 * and the option `source_is_lost` overrides that. It also sets each copy's `source_is_lost`.
 * Returns 0 or an error of the target. */
int source_check(struct promotion *promotion, struct ops_error *error);

#endif
