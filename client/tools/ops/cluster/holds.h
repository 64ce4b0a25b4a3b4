/* holds.h: lists the legal holds that the cluster map has. ops/hold/ adds and releases them. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_HOLDS_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_HOLDS_H

#include <stdbool.h>

#include <internal/api/admin.h>

enum { HOLD_NAME_SIZE = 65 };

/* One preserved copy. Each `kho hold add` makes one, so a case can have several. */
struct hold {
    char case_id[HOLD_NAME_SIZE];
    char copy[HOLD_NAME_SIZE];   /* the collection that has the preserved records */
    char source[HOLD_NAME_SIZE]; /* the present name of its source; empty if that was dropped */
    uint64_t dataset;
    bool complete; /* the copy is sealed; only then does the hold count */
};

/* Returns the holds that have not been released, the oldest first. If `case_id` is not NULL, it
 * returns only those of that case. The caller frees the array, which is NULL if it is empty. */
struct hold *holds_list(const struct kho_cluster_info *info, const char *case_id,
                        size_t *ret_count);

#endif
