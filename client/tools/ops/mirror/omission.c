/* omission.c: see omission.h.
 *
 * Failure: `omitting_id` is stored with the cursor that has passed the record, so every later
 * process counts again, until the source has erased or rewritten the record. */
#include "client/tools/ops/mirror/omission.h"

#include <inttypes.h>

#include "client/tools/ops/base/text.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/policy/policy.h"

/* A count lasts this many seconds, plus this multiple of the time that it has taken. */
enum { RESULT_S = 10, RESULT_FACTOR = 20 };

/* Adds to *count the records of the source that the target's ledger suppresses. */
static int omission_count(struct track *track, uint64_t *count)
{
    struct mirror *mirror = track->mirror;
    struct connection *source = mirror->source.remote.connection;
    struct ledger ledger = {.proceed = session_proceeds, .arg = mirror};
    int rc = ledger_load(&ledger, session_target(mirror), track->claim.dataset, mirror->error);

    /* libuv caches the time while its loop is idle, and new timers would count from that. */
    uv_update_time(&source->loop);
    if (rc == 0)
        rc = ledger_count_suppressed(&ledger, source, track->name, count, mirror->error);
    ledger_fini(&ledger);
    return rc;
}

int omission_check(struct track *track)
{
    struct mirror_state *state = &track->claim.state;
    const double began_s = copy_now_s();
    uint64_t count = 0;
    if (state->omitting_id != track->records.to_id)
        track->omitted = 0;
    if (state->omitting_id != track->records.to_id || began_s < track->omitted_due_s)
        return 0;

    const int rc = omission_count(track, &count);
    if (rc != 0)
        return rc;

    if (count > 0 && count != track->omitted)
        ops_incomplete(
            track->mirror->options->observer,
            "warning: the ledger keeps %" PRIu64 " record%s of %s out of the copy, although no "
            "deletion has arrived; run 'kho verify' in the source, and if the erasure was "
            "made only in the target, follow 'If a new copy is refused' in the mirror's guide",
            count, plural(count), track->name);
    track->omitted = count;
    state->omitting_id = count > 0 ? state->omitting_id : 0;
    track->omitted_due_s = copy_now_s() + RESULT_S + RESULT_FACTOR * (copy_now_s() - began_s);
    return 0;
}

bool omission_has_loss(const struct connection *connection, uint32_t id)
{
    const struct kho_map map = policy_map(connection);
    for (uint32_t i = 0; i < map.collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(&map, i, &one);
        if (one.id == id)
            return one.lossy;
    }
    return false;
}
