/* layout.c: see layout.h. The record is copied as it is, under the id of the copy.
 *
 * Failure: a mirror needs no grant on the layouts. Without one, the copy has no header, and an
 * export in the target says so. An error therefore makes the mirror incomplete, but never stops the
 * records. */
#include "client/tools/ops/mirror/layout.h"

#include <internal/base/hash.h>

#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/transfer/csv_layout.h"

/* Each read is audited. A layout mostly appears soon after its collection and then stays, so the
 * interval doubles with each read. */
enum { INTERVAL_MIN_S = 10, INTERVAL_MAX_S = 3600 };

static int call(struct side *side, int operation, const struct kho_item *item,
                struct kho_completion *ret_completion)
{
    const struct kho_request request = {
        .operation = operation, .collection = LAYOUT_COLLECTION, .items = item, .count = 1};
    return remote_call(&side->remote, request, ret_completion);
}

/* Stores the source's record for the copy, unless this process has done so already. */
static int store(struct track *track, const struct kho_result *layout)
{
    struct side *target = &track->mirror->target;
    uint64_t digest = XXH3_64bits_withSeed(layout->value, layout->value_len, track->records.to_id);
    if (digest == track->layout_digest)
        return 0;

    char key[CSV_LAYOUT_KEY_SIZE];
    struct kho_item item = csv_layout_item(track->records.to_id, key);
    item.value = layout->value;
    item.value_len = layout->value_len;

    struct kho_completion written = {0};
    int rc = remote_prepare(&target->remote, LAYOUT_COLLECTION);
    if (rc == 0)
        rc = call(target, KHO_OP_PUT, &item, &written);
    kho_completions_release(&written, 1);

    if (rc == 0)
        track->layout_digest = digest;
    return rc;
}

/* The grant covers the headers of all collections, so one warning suffices. */
static void note_denial(struct track *track)
{
    struct mirror *mirror = track->mirror;
    if (policy_collection(&mirror->source.policy, LAYOUT_COLLECTION) == NULL)
        return;

    track->layout_flaw = CSV_LAYOUT_DENIED;
    if (mirror->layout_denial_told)
        return;
    mirror->layout_denial_told = true;
    ops_incomplete(mirror->options->observer,
                   "warning: the CSV headers in " LAYOUT_COLLECTION
                   " are not copied: access is denied; ask an admin to grant read on it");
}

void layout_copy(struct track *track)
{
    struct mirror *mirror = track->mirror;
    if (track->records.from_id == 0 || copy_now_s() < track->layout_due_s)
        return;

    track->layout_due_s = copy_now_s() + INTERVAL_MIN_S;
    track->layout_flaw = NULL;
    if (!csv_layout_is_readable(mirror->source.target, &mirror->source.policy)) {
        note_denial(track);
        return;
    }

    char key[CSV_LAYOUT_KEY_SIZE];
    const struct kho_item item = csv_layout_item(track->records.from_id, key);
    struct kho_completion got;
    struct side *side = &mirror->source;
    int status = call(side, KHO_OP_GET, &item, &got);
    if (status == 0) {
        side = &mirror->target;
        status = store(track, got.records);
    }
    kho_completions_release(&got, 1);

    if (status == KHO_EDENIED && side == &mirror->source) {
        note_denial(track);
    } else if (status != 0 && status != KHO_ENOTFOUND) {
        track->layout_flaw = "the CSV header could not be copied";
        ops_incomplete(mirror->options->observer,
                       "warning: the CSV header of %s was not copied; in the %s cluster: %s",
                       track->records.to, side->role, remote_strerror(&side->remote, status));
        return;
    }

    track->layout_interval_s =
        kho_min(kho_max(2 * track->layout_interval_s, INTERVAL_MIN_S), INTERVAL_MAX_S);
    track->layout_due_s = copy_now_s() + (double)track->layout_interval_s;
}
