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

/* Tells the source's status and its audit log. The target's state is out of reach, so the mirror's
 * earlier report dates the promotion. The new report keeps that time for a repetition. */
static void report_promotion(struct remote *source, const struct kho_collection_info *one)
{
    struct mirror_record record = {
        .promoted = true, .updated_at_ms = wall_clock_ms(), .dataset = one->dataset};
    if (remote_read_mirrored_ms(source, one->name, &record.copied_until_ms) != 0)
        record.copied_until_ms = 0;

    (void)remote_log_absence(source, one->name, PROMOTED_KEY, kho_max(record.copied_until_ms, 1));
    (void)remote_report(source, HEALTH_PREFIX_MIRROR, one->name, mirror_record_encode(&record),
                        true);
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
        if (collection_names_select(mirror->options->names, one->name) && is_promoted(&target, one))
            report_promotion(&mirror->source.remote, one);
    }

    policy_fini(&target);
    connection_close(connection);
}
