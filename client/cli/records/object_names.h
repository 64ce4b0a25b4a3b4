/* object_names.h: finds the names of the objects that `kho ls` lists. */
#ifndef KHO_CLIENT_CLI_RECORDS_OBJECT_NAMES_H
#define KHO_CLIENT_CLI_RECORDS_OBJECT_NAMES_H

#include "client/cli/common/input.h"
#include "client/ops/cluster/connection.h"

/* Each item has only a key, which the struct owns. */
struct object_names {
    struct kho_item *items;
    size_t count;
};

/* Fills the zeroed `names` with those of `group`, or with all if group->bytes is NULL. They are
 * distinct, and follow `range`, whose `after` is ignored. It may stop once it has found `enough`.
 * Returns 0 or an error code, and the caller calls object_names_fini() in either case. */
int object_names_find(struct object_names *names, struct connection *connection,
                      const char *collection, const struct input *group,
                      const struct kho_range *range, uint64_t enough);
void object_names_fini(struct object_names *names);

#endif
