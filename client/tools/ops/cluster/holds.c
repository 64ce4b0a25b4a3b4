/* holds.c: see holds.h. A hold's source is the collection of its data set that services use. */
#include "client/tools/ops/cluster/holds.h"

#include <stdio.h>
#include <string.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/identity/identity.h"

struct hold *holds_list(const struct kho_cluster_info *info, const char *case_id, size_t *ret_count)
{
    struct hold *holds = NULL;
    size_t count = 0;
    for (size_t i = 0; i < info->collection_count; i++) {
        const struct kho_collection_info *one = &info->collections[i];
        char id[HOLD_NAME_SIZE];
        kho_hold_case(one->name, id);

        /* A released hold is in the trash (R14.7). */
        if (one->kind != KHO_COLLECTION_HOLD || one->state == KHO_COLLECTION_TRASHED ||
            (case_id != NULL && strcmp(id, case_id) != 0))
            continue;

        const struct kho_collection_info *source =
            identity_current(info->collections, info->collection_count, one->dataset);
        struct hold *hold = ARRAY_PUSH(holds, count);
        snprintf(hold->case_id, sizeof hold->case_id, "%s", id);
        snprintf(hold->copy, sizeof hold->copy, "%s", one->name);
        snprintf(hold->source, sizeof hold->source, "%s", source != NULL ? source->name : "");
        hold->dataset = one->dataset;
        hold->complete = one->state == KHO_COLLECTION_LIVE;
    }

    *ret_count = count;
    return holds;
}
