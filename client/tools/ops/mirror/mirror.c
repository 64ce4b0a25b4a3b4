/* mirror.c: the main loop of a mirror (see mirror.h).
 *
 * The loop selects a track for each data set (track.h), and steps the tracks in turn. A track that
 * has failed pauses, while the others continue. The mirror waits for a cluster that is down. It
 * ends if another process takes over one of its copies, or if it may write to none of them. */
#include "client/tools/ops/mirror/mirror.h"

#include <errno.h>

#include <internal/base/base.h>
#include <internal/base/family.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/unused_copy.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/mirror/first_copy.h"
#include "client/tools/ops/mirror/revocations.h"
#include "client/tools/ops/mirror/revoked.h"
#include "client/tools/ops/mirror/track.h"
#include "client/tools/ops/policy/policy.h"

enum { IDLE_MS = 100, PAUSE_MS = 250, PAUSES_MAX = 12, ONCE_PATIENCE_S = 30 };

/* --- Selecting the data sets ------------------------------------------------------------------ */

static void track_add(struct mirror *mirror, struct mirror_claim claim, const char *name)
{
    struct track *track = abort_if_null(calloc(1, sizeof *track));
    *track = (struct track){.mirror = mirror, .claim = claim};
    snprintf(track->name, sizeof track->name, "%s", name);
    *ARRAY_PUSH(mirror->tracks, mirror->track_count) = track;
}

/* Selects what an earlier run has copied, which the source may have renamed or dropped since. */
static int select_copies(struct mirror *mirror)
{
    const struct kho_policy *target = &mirror->target.policy;
    for (size_t i = 0; i < target->collection_count; i++) {
        const struct kho_collection_info *one = &target->collections[i];
        const struct kho_collection_info *current = policy_current(target, one->dataset);
        struct mirror_claim claim = {.holder = &mirror->holder, .dataset = one->dataset};

        /* A data set that is LIVE in the target is the target's own, or has been promoted. */
        if (one->kind == KHO_COLLECTION_LEDGER ||
            (current != NULL && current->state == KHO_COLLECTION_LIVE) ||
            session_find_track(mirror, one->dataset) != NULL)
            continue;

        int rc = mirror_claim_load(&claim);
        if (rc != 0)
            return mirror_claim_fail(&claim, rc, mirror->error);
        if (memcmp(claim.state.source, mirror->source.remote.cluster, 16) == 0 &&
            collection_names_select(mirror->options->names, claim.state.name))
            track_add(mirror, claim, claim.state.name);
    }
    return 0;
}

/* Returns true if the source's collection selects a data set that has no track yet. */
static bool needs_track(const struct mirror *mirror, const struct kho_collection_info *one)
{
    const char *const *names = mirror->options->names;
    const struct kho_collection_info *current =
        policy_current(&mirror->source.policy, one->dataset);

    /* Holds and ledgers outlive their collection, and then stand for its data set, unless the
     * target has that in service. */
    const struct kho_collection_info *kept = policy_current(&mirror->target.policy, one->dataset);
    bool is_orphan =
        one->kind != KHO_COLLECTION_ORDINARY && current == NULL && (kept == NULL || kept->fenced);
    bool stands_for_dataset = is_orphan || (one == current && !collection_is_reserved(one->name));
    if (!stands_for_dataset || !collection_names_select(names, one->name) ||
        session_find_track(mirror, one->dataset) != NULL)
        return false;
    if (names[0] != NULL)
        return true;

    /* A mirror of everything omits what is not in service, and trial copies that it cannot read. */
    return one->state == KHO_COLLECTION_LIVE &&
           !unused_copy_is_denied(mirror->source.remote.connection, one->dataset);
}

/* Selects the source's collections. Fails if a name selects nothing. */
static int select_sources(struct mirror *mirror)
{
    const char *const *names = mirror->options->names;
    const struct kho_policy *source = &mirror->source.policy;
    for (size_t i = 0; i < source->collection_count; i++) {
        const struct kho_collection_info *one = &source->collections[i];
        if (needs_track(mirror, one))
            track_add(mirror, (struct mirror_claim){&mirror->holder, .dataset = one->dataset},
                      one->name);
    }

    /* The source may have renamed a collection, so the name by which it was last selected counts
     * too. */
    for (; *names != NULL; names++) {
        const struct kho_collection_info *named = policy_collection(source, *names);
        bool found = named != NULL && named == policy_current(source, named->dataset) &&
                     session_find_track(mirror, named->dataset) != NULL;
        for (size_t i = 0; i < mirror->track_count; i++)
            found |= strcmp(mirror->tracks[i]->name, *names) == 0 ||
                     strcmp(mirror->tracks[i]->claim.state.name, *names) == 0;
        if (!found)
            return ops_fail(mirror->error, KHO_ENOCOLLECTION, "in the source cluster: %s: %s",
                            *names, ops_strerror(KHO_ENOCOLLECTION));
    }
    return 0;
}

/* Returns a collection of `side` that is a copy of one that `other` has in service or fenced, or
 * NULL. It prefers one whose original is fenced, and stores whether it has found such a one. */
static const struct kho_collection_info *find_copy(const struct side *side,
                                                   const struct side *other, bool *ret_fenced)
{
    const struct kho_collection_info *found = NULL;
    *ret_fenced = false;
    for (size_t i = 0; i < side->policy.collection_count && !*ret_fenced; i++) {
        const struct kho_collection_info *copy = &side->policy.collections[i];
        if (copy->state != KHO_COLLECTION_MIRRORED)
            continue;

        const struct kho_collection_info *original = policy_current(&other->policy, copy->dataset);
        if (original != NULL && original->state == KHO_COLLECTION_LIVE) {
            found = copy;
            *ret_fenced = original->fenced;
        }
    }
    return found;
}

/* Fails if a mirror of everything would omit the collections that the user probably means. It
 * skips the source's copies, so it would seem to catch up if the clusters were swapped. */
static int check_direction(struct mirror *mirror)
{
    bool once = mirror->options->once, target_fenced, source_fenced;
    const struct kho_collection_info *omitted =
        find_copy(&mirror->source, &mirror->target, &target_fenced);

    /* Two clusters may mirror to each other. A single run assumes that only if both directions are
     * established, and if no failover away from the target is under way. */
    bool is_mutual =
        find_copy(&mirror->target, &mirror->source, &source_fenced) != NULL && !target_fenced;
    if (omitted != NULL && (mirror->track_count == 0 || (once && !is_mutual)))
        return ops_fail(mirror->error, OPS_EUSAGE,
                        "the source has only a copy of the target's collection %s, so --cluster "
                        "and --to may be swapped; if they are right, name the collections",
                        omitted->name);

    /* A daemon also follows future collections, so it may start before there are any. */
    if (once && mirror->track_count == 0)
        return ops_fail(mirror->error, KHO_ENOCOLLECTION,
                        "the source has no live collection; check --cluster");

    /* Each track checks this too, but by then others may have copied the wrong site's erasures. */
    int rc = 0;
    for (size_t i = 0; rc == 0 && mirror->options->take_over && i < mirror->track_count; i++) {
        const uint64_t dataset = mirror->tracks[i]->claim.dataset;
        const struct kho_collection_info *current = policy_current(&mirror->target.policy, dataset);
        if (current != NULL)
            rc = track_check_replaced(mirror, dataset, current);
    }
    return rc;
}

static bool is_secured(const struct side *side)
{
    const struct kho_map map = policy_map(side->remote.connection);
    return rules_counts(&map).level != KHO_SECURITY_OFF;
}

/* `copies_selected` is set once select_copies() has succeeded. */
static int select_tracks(struct mirror *mirror, bool *copies_selected)
{
    int rc = session_refresh(mirror);
    if (rc == 0 && memcmp(mirror->source.remote.cluster, mirror->target.remote.cluster, 16) == 0)
        return mirror->stopped = ops_fail(mirror->error, OPS_EUSAGE,
                                          "--to must name another cluster than the source");
    if (rc == 0 && is_secured(&mirror->source) && !is_secured(&mirror->target))
        return mirror->stopped = ops_fail(mirror->error, OPS_EUSAGE,
                                          "the source is secured but the target is not, so anybody "
                                          "could read the copies, and erased values would stay on "
                                          "its disks; create the target with certificates");

    if (rc == 0 && !*copies_selected && !mirror->options->once)
        mirror->stopped = rc = revocations_check_confined(mirror);

    if (rc == 0 && !*copies_selected)
        *copies_selected = (rc = select_copies(mirror)) == 0;
    if (rc == KHO_EMALFORMED)
        mirror->stopped = rc;
    if (rc == 0)
        rc = select_sources(mirror);

    /* A named collection needs no such check, because its own track refuses the wrong direction. */
    if (rc == 0 && mirror->options->names[0] == NULL && !mirror->direction_checked) {
        mirror->direction_checked = true;
        mirror->stopped = rc = check_direction(mirror);
    }
    return rc;
}

/* --- The loop --------------------------------------------------------------------------------- */

/* Notes the result of a step for the collection `name`, or for all if that is NULL. It announces a
 * failure unless that equals the previous one. Returns true if the failure is not worth waiting
 * for. With `once` a user is waiting, so that is the case sooner. */
static bool note_result(struct mirror *mirror, struct failure *failure, const char *name,
                        int status)
{
    const struct mirror_options *options = mirror->options;
    struct mirror_event event = {status < 0 ? MIRROR_WAITING : MIRROR_RESUMED, name, mirror->error};
    if (mirror->stopped != 0)
        return false;

    if (status >= 0 && failure->status != 0)
        options->event(options->arg, &event);
    if (status >= 0 || failure->status == 0)
        *failure = (struct failure){.since_s = copy_now_s()};
    if (status >= 0)
        return false;

    /* A promotion adopts the source's revocations, which may include the mirror's key for the
     * target. The source must still learn of the promotion. */
    if (status == KHO_ECERTREVOKED)
        revoked_report_promotions(mirror);

    /* A name can be taken by a copy that another track is about to move. KHO_ECOLLECTIONEXISTS is
     * therefore final only if it occurs twice in a row. */
    bool final = failure->status == status;
    if (status != KHO_ECOLLECTIONEXISTS)
        final = options->once &&
                (!copy_is_transient(status) || copy_now_s() - failure->since_s > ONCE_PATIENCE_S);

    ops_progress(options->observer, NULL);
    if (status != failure->status && !final)
        options->event(options->arg, &event);

    /* The pause grows with each consecutive failure, up to a limit. */
    failure->status = status;
    failure->count += failure->count < PAUSES_MAX;
    failure->retry_s = copy_now_s() + failure->count * PAUSE_MS / 1000.0;
    return final;
}

/* Steps each track once, and adds the final failures to `result`. Returns true if all tracks have
 * ended. In a daemon, only a refusal ends a track, and only until its next step. */
static bool step_tracks(struct mirror *mirror, struct ops_error *result)
{
    bool once = mirror->options->once, ended = once || mirror->track_count > 0, idle = true;
    for (size_t i = 0; i < mirror->track_count && mirror->stopped == 0; i++) {
        struct track *track = mirror->tracks[i];
        if (!(once && track->ended) && copy_now_s() >= track->failure.retry_s) {
            int rc = track_step(track);

            /* A refused track still copies holds, and has not resumed by doing so. */
            bool failed = (rc != 0 || !track->incomplete) &&
                          note_result(mirror, &track->failure, track->name, rc);

            /* With `once`, each track fails only once, so the result lists all failures. A daemon
             * keeps only the latest. */
            if (failed && result->status != 0 && once)
                ops_detail(result, "%s: %s", track->name, mirror->error->message);
            else if (failed)
                ops_fail(result, rc, "%s: %s", track->name, mirror->error->message);

            track->ended = failed || (once && rc > 0);
            if (track->ended)
                first_copy_stop(track);

            /* Only the result 0 means that the track has more to do at once. */
            idle &= rc != 0;
        }
        ended &= track->ended;
    }

    if (idle && !ended)
        uv_sleep(IDLE_MS);
    return ended;
}

/* Reports the largest lag of a complete copy, and any lasting failure. */
static void report_target(struct mirror *mirror)
{
    int status = 0;
    uint64_t until_ms = UINT64_MAX;
    for (size_t i = 0; i < mirror->track_count; i++) {
        const struct track *track = mirror->tracks[i];

        /* A failure counts as lasting once its pause has reached the limit. */
        if (track->failure.count == PAUSES_MAX)
            status = track->failure.status;
        else if (track->claim.state.copy_id != 0 && track->claim.state.staging_id == 0)
            until_ms = kho_min(until_ms, track->claim.state.copied_until_ms);
    }

    /* The status takes the report's start as the time up to which the target is current. */
    struct run_record record = run_record_of(status, HEALTH_JOB_SILENT_MS);
    record.started_at_ms = kho_min(record.started_at_ms, until_ms);

    char target[2 * sizeof mirror->target.remote.cluster + 1] = "";
    hex_encode(mirror->target.remote.cluster, sizeof mirror->target.remote.cluster, target);
    remote_report_target(&mirror->source.remote, HEALTH_TARGET_MIRROR, target, record);
    mirror->target_due_s = copy_now_s() + HEALTH_JOB_REFRESH_MS / 1000.0;
}

/* Returns 0 once a mirror with `once` has caught up, or the error that ends the mirror. */
static int follow(struct mirror *mirror)
{
    struct failure failure = {0};
    struct ops_error result = {0};
    bool copies_selected = false, ended = false;
    while (!ended && mirror->stopped == 0) {
        int rc = session_heartbeat(mirror);
        if (rc == 0)
            rc = select_tracks(mirror, &copies_selected);
        if (note_result(mirror, &failure, NULL, rc))
            return rc;
        if (rc != 0)
            uv_sleep(PAUSE_MS);

        /* A name that the source lacks must not hold up the other collections. */
        if (rc == 0 || rc == KHO_ENOCOLLECTION) {
            ended = step_tracks(mirror, &result);
            revocations_copy(mirror);
        }
        if (rc == 0 && !mirror->options->once && copy_now_s() >= mirror->target_due_s)
            report_target(mirror);
    }

    if (mirror->stopped != 0)
        return mirror->stopped;
    *mirror->error = result;
    return result.status;
}

/* Releases the states after the mirror has ended with `status`. Returns like mirror_run(). */
static int finish(struct mirror *mirror, int status)
{
    bool reachable = true;
    ops_progress(mirror->options->observer, NULL);
    for (size_t i = 0; i < mirror->track_count; i++) {
        struct track *track = mirror->tracks[i];
        first_copy_stop(track);

        /* After one release has failed to reach the target, the others would only wait for their
         * deadlines. */
        if (track->holding && reachable) {
            int rc = mirror_claim_release(&track->claim);

            /* -EBUSY comes from a target that has responded: another process has taken the
             * state. */
            reachable = rc == 0 || rc == -EBUSY;
            if (status == 0 && rc != 0)
                status = mirror_claim_fail(&track->claim, rc, mirror->error);

            /* The last report is awaited only if the track's latest step has worked, because a
             * cluster may otherwise be down. */
            if (rc == 0)
                session_report(track, track->failure.status == 0);
        }
        track_destroy(track);
    }

    /* A request to stop is the normal end of a daemon, but leaves a run with `once` unfinished. */
    if (status == KHO_ECANCELED && mirror->options->once)
        ops_fail(mirror->error, status, "it was interrupted; run it again to continue");
    else if (status == 0 || status == KHO_ECANCELED)
        return 0;

    /* ops_fail() clears the details, which list the other collections that have failed. */
    char details[OPS_MESSAGE_MAX];
    memcpy(details, mirror->error->details, sizeof details);
    ops_fail(mirror->error, status, "cannot mirror to %s: %s", mirror->options->target.seeds,
             mirror->error->message);
    memcpy(mirror->error->details, details, sizeof details);
    return status;
}

int mirror_run(const struct mirror_options *options, uint64_t *ret_records, struct ops_error *error)
{
    struct mirror mirror = {.options = options,
                            .error = error,
                            .source = {.role = "source", .target = &options->source},
                            .target = {.role = "target", .target = &options->target},
                            .progress = {.what = "mirror"}};
    mirror_holder_init(&mirror.holder, &mirror.target.remote);
    mirror.holder.proceed = options->proceed;
    mirror.holder.arg = options->arg;

    int rc = finish(&mirror, follow(&mirror));
    if (rc == 0)
        *ret_records = mirror.progress.records;

    free(mirror.tracks);
    session_close(&mirror);
    return rc;
}
