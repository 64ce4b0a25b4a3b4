/* revoked.c: see revoked.h. */
#include "client/tools/ops/mirror/revoked.h"

#include <internal/base/clock.h>

#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/copy/copy.h"

enum { PAUSE_S = 10 };

static bool is_promoted(const struct kho_policy *target, const struct kho_collection_info *source)
{
    const struct kho_collection_info *copy = policy_current(target, source->dataset);
    return source->kind == KHO_COLLECTION_ORDINARY && source->state == KHO_COLLECTION_LIVE &&
           copy != NULL && copy->state == KHO_COLLECTION_LIVE && !copy->fenced;
}

void revoked_report_promotions(struct mirror *mirror)
{
    struct target as_service = mirror->options->target;
    struct connection *connection;
    if (mirror->source.remote.connection == NULL || copy_now_s() < mirror->revoked_due_s)
        return;
    mirror->revoked_due_s = copy_now_s() + PAUSE_S;

    as_service.certs = target_certs(&mirror->options->source);
    if (connection_create(&as_service, &connection, &(struct ops_error){0}) != 0)
        return;

    struct kho_policy target = policy_of_cluster(connection);
    struct kho_cluster_info info;
    /* A mistaken --to may name the source, which refuses the key too. */
    bool is_other = kho_cluster(connection->client, &info) == 0 &&
                    memcmp(info.cluster, mirror->source.remote.cluster, sizeof info.cluster) != 0;
    for (size_t i = 0; is_other && i < mirror->source.policy.collection_count; i++) {
        const struct kho_collection_info *one = &mirror->source.policy.collections[i];
        const struct mirror_record record = {
            .promoted = true, .updated_at_ms = wall_clock_ms(), .dataset = one->dataset};
        if (collection_names_select(mirror->options->names, one->name) && is_promoted(&target, one))
            (void)remote_report(&mirror->source.remote, HEALTH_PREFIX_MIRROR, one->name,
                                mirror_record_encode(&record), true);
    }

    policy_fini(&target);
    connection_close(connection);
}
