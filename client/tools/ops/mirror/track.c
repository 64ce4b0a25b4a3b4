/* track.c: owns the copy of one data set's collection (track.h).
 *
 * Whenever either map changes, the track compares the two, and changes the target's until it
 * matches. It then writes the pages of the source's feed to the copy. The cursor advances when a
 * page has been acknowledged, and the heartbeat stores it.
 *
 * The first copy is filled under a reserved name, and takes the collection's name when the first
 * round is complete. The same happens if the source's collection is replaced or its cursor is
 * refused, so a MIRRORED collection is always complete.
 *
 * Failure: each change of the map is chosen from the two maps and the stored state alone, and pages
 * may be repeated, so the mirror can be killed at any time. */
#include "client/tools/ops/mirror/track.h"

#include <errno.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/family.h>
#include <internal/base/period.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/erasure/walk.h"
#include "client/tools/ops/identity/identity.h"
#include "client/tools/ops/mirror/displaced.h"
#include "client/tools/ops/mirror/first_copy.h"
#include "client/tools/ops/mirror/layout.h"
#include "client/tools/ops/mirror/omission.h"
#include "client/tools/ops/mirror/protection.h"
#include "client/tools/ops/mirror/revocations.h"
#include "client/tools/ops/mirror/unshared.h"
#include "client/tools/ops/policy/lock_rules.h"
#include "client/tools/ops/policy/policy.h"

/* The intervals at which the ledgers are read and applied. Applying them may list all keys. */
enum { LEDGER_READ_S = 1, ERASE_S = 60 };
/* While a node is away, the mirror repeats at most this many entries. It leaves the recompaction
 * for more to the repair daemon (ledger_catch_up()). */
enum { REPEATED_MAX = 16384 };

/* The collections that concern a track. Each may be NULL. */
struct view {
    const struct kho_collection_info *source;  /* the data set's current one in the source */
    const struct kho_collection_info *current; /* the same in the target */
    const struct kho_collection_info *named;   /* the target's one with the name of `source` */
    const struct kho_collection_info *staging; /* the new copy */
    char staging_name[COLLECTION_NAME_SIZE];
    bool owned; /* `current` is this mirror's copy */
};

static bool follows_source(const struct track *track)
{
    return memcmp(track->claim.state.source, track->mirror->source.remote.cluster, 16) == 0;
}

static struct view view_take(struct track *track)
{
    const struct kho_policy *target = &track->mirror->target.policy;
    uint64_t dataset = track->claim.dataset;
    struct view view = {.source = policy_current(&track->mirror->source.policy, dataset),
                        .current = policy_current(target, dataset)};
    view.staging = policy_collection(target, mirror_staging_name(dataset, view.staging_name));
    if (view.source != NULL) {
        view.named = policy_collection(target, view.source->name);
        snprintf(track->name, sizeof track->name, "%s", view.source->name);
    }

    if (view.current != NULL)
        mirror_state_adopt(&track->claim.state, view.current->id);
    view.owned = view.current != NULL && view.current->state == KHO_COLLECTION_MIRRORED &&
                 view.current->id == track->claim.state.copy_id && follows_source(track);
    return view;
}

/* --- Whose collection it is ------------------------------------------------------------------- */

/* Returns true if the source has dropped a collection that the target has fenced, as in a failback.
 * It is not the mirror's copy, so it stays in place, but it gets the erasures. */
static bool is_left_fenced(const struct view *view)
{
    return view->source == NULL && view->current != NULL && !view->owned && view->current->fenced;
}

/* Returns true if the source's entries would erase records that the target has recovered. */
static bool source_is_superseded(const struct track *track)
{
    const struct kho_collection_info *model =
        policy_member(&track->mirror->source.policy, track->claim.dataset);
    const struct kho_collection_info *own =
        policy_member(&track->mirror->target.policy, track->claim.dataset);
    return model != NULL && own != NULL && own->kind != KHO_COLLECTION_LEDGER &&
           family_supersedes(own->dataset, model->dataset);
}

static void ignore_record(void *arg, const struct kho_result *record)
{
    (void)arg, (void)record;
}

/* After a promotion, both clusters have a live collection, so only a fence shows which one is out
 * of service. The trash would keep the replaced records, but not those that the source has erased.
 */
int track_check_replaced(struct mirror *mirror, uint64_t dataset,
                         const struct kho_collection_info *replaced)
{
    if (replaced->state != KHO_COLLECTION_LIVE || replaced->fenced)
        return 0;

    /* An unrelated collection loses nothing if it is empty, as when a policy has created it. */
    if (!family_same_line(replaced->dataset, dataset)) {
        struct walk walk = {.visit = ignore_record, .records_max = 1};
        int rc = walk_list(&walk, session_target(mirror), replaced->name);
        if (rc != 0 || walk.records == 0)
            return session_fail(mirror, &mirror->target, rc);
    }

    const struct kho_collection_info *source = policy_current(&mirror->source.policy, dataset);
    if (source != NULL && source->fenced)
        return ops_fail(mirror->error, KHO_ECOLLECTIONEXISTS,
                        "the source is fenced and the target's %s is not, so this source is "
                        "outdated; check --cluster and --to",
                        replaced->name);
    return ops_fail(mirror->error, KHO_ECOLLECTIONEXISTS,
                    "the target's collection is not fenced, so it may be in service; check "
                    "--cluster and --to, and if the source does have the latest writes, first run "
                    "'kho cluster fence %s%s' on the target",
                    shell_dashes(replaced->name), replaced->name);
}

/* Returns a restored copy of the data set that the target may have in service, or NULL. The copies
 * of a `namesake` that a take-over replaces count too, because they join the data set's family. */
static const struct kho_collection_info *
find_restored_copy(const struct track *track, const struct kho_collection_info *namesake)
{
    const struct kho_policy *target = &track->mirror->target.policy;
    const struct kho_collection_info *found = NULL;
    for (size_t i = 0; i < target->collection_count; i++) {
        const struct kho_collection_info *one = &target->collections[i];
        const bool is_reached =
            protection_reaches(track, one->dataset) ||
            (namesake != NULL && family_is_copy(one->dataset, namesake->dataset));
        if (one->kind == KHO_COLLECTION_ORDINARY && one->state == KHO_COLLECTION_LIVE &&
            !one->fenced && one != namesake && is_reached &&
            (found == NULL || family_is_copy(track->claim.dataset, one->dataset)))
            found = one;
    }
    return found;
}

/* Fails if the first erasures from this source would reach a restored copy that may be in service.
 * That copy can have replaced its original, in which case no other check sees swapped clusters. */
static int check_restored_copies(const struct track *track, const struct view *view,
                                 const struct kho_collection_info *namesake)
{
    const bool has_followed = follows_source(track) && track->claim.state.copy_id == 0;
    const struct kho_collection_info *copy = find_restored_copy(track, namesake);
    if (track->holding || has_followed || copy == NULL)
        return 0;

    /* If two clusters mirror to each other, a dropped collection's entries may all be the target's
     * own. One that is in use can get further entries at any time. */
    int rc = view->source == NULL ? protection_source_adds_erasures(track) : 1;
    if (rc <= 0)
        return rc;
    return ops_fail(track->mirror->error, KHO_ECOLLECTIONEXISTS,
                    "the source's erasures would reach the target's %s %s, which may be "
                    "in service; check --cluster and --to, and if they are right, first drop or "
                    "fence it",
                    family_is_root(copy->dataset) ? "collection" : "restored copy", copy->name);
}

/* Fails if a source that has never had a record would replace records, as after a restore with
 * --accept-empty. The target may then have the only copy. */
static int check_not_emptied(const struct track *track, const struct kho_collection_info *replaced)
{
    struct mirror *mirror = track->mirror;
    const struct collection_size source =
        collection_measure(mirror->source.remote.connection, track->name);
    if (source.records > 0 || source.partial)
        return 0;

    struct walk walk = {.visit = ignore_record, .records_max = 1};
    const int rc = walk_list(&walk, session_target(mirror), replaced->name);
    if (rc != 0 || walk.records == 0)
        return session_fail(mirror, &mirror->target, rc);
    return ops_fail(
        mirror->error, KHO_ECOLLECTIONEXISTS,
        "the source's collection is empty, and would replace the target's records; check "
        "--cluster and --to, and if they are right, first drop %s in the target",
        replaced->name);
}

/* Only a later state of itself replaces a locked collection, as in a failback (map_lock.h). */
static int check_lock_continues(const struct track *track, const struct view *view,
                                const struct kho_collection_info *replaced)
{
    struct kho_map_collection entry;
    if (!lock_rules_find_pinned(session_target(track->mirror), replaced->name, &entry))
        return 0;
    if (replaced->dataset != view->source->dataset)
        return ops_fail(track->mirror->error, KHO_ELOCKED,
                        "the target has another collection with this name, which is locked and "
                        "cannot be replaced; mirror only the other collections");
    if (period_ms(view->source->locked_for_s) < period_ms(replaced->locked_for_s))
        return ops_fail(track->mirror->error, KHO_ELOCKED,
                        "the target's collection has a longer lock; give the source's the same one "
                        "with 'kho collection set --locked-for'");
    return 0;
}

/* An empty namesake needs no fence, so it does not show that the target is out of service. */
static int check_take_over(const struct track *track, const struct view *view,
                           const struct kho_collection_info *replaced)
{
    int rc = check_lock_continues(track, view, replaced);
    if (rc == 0)
        rc = check_not_emptied(track, replaced);
    if (rc == 0)
        rc = track_check_replaced(track->mirror, track->claim.dataset, replaced);
    const bool is_unfenced = replaced->state == KHO_COLLECTION_LIVE && !replaced->fenced;
    return rc == 0 && is_unfenced ? check_restored_copies(track, view, replaced) : rc;
}

/* Fails because `found` is in the way. A collection of the track's data set is so under any name,
 * and only a live one can be fenced. */
static int refuse_foreign(const struct track *track, const struct kho_collection_info *found)
{
    return ops_fail(track->mirror->error, KHO_ECOLLECTIONEXISTS,
                    "the target's collection is not a mirror of this cluster; %s%sreplace it with "
                    "'kho mirror sync --take-over'",
                    family_same_line(found->dataset, track->claim.dataset) ? "" : "rename it, or ",
                    found->state == KHO_COLLECTION_LIVE ? "fence it and " : "");
}

/* Fails if the target's family of `namesake` has records or erasures, because it would become part
 * of the source's. Only an admin knows whether both are about the same people. */
static int check_namesake(const struct track *track, const struct view *view, uint64_t namesake)
{
    struct mirror *mirror = track->mirror;
    if (mirror->options->same_people)
        return 0;
    const struct collection_size own = names_measure_family(session_target(mirror), namesake);
    if (own.records == 0 && !own.partial)
        return 0;

    const struct collection_size source =
        collection_measure(mirror->source.remote.connection, track->name);
    const bool is_dropped = view->named == NULL;
    const char *dashes = shell_dashes(track->name);
    struct small_text ours, theirs;
    return ops_fail(mirror->error, KHO_ECOLLECTIONEXISTS,
                    "the source's collection (%s record%s) is unrelated to the target's %swith "
                    "this name (%s record%s); "
                    "if they are about different people, run 'kho %s %s%s%s' on the target; "
                    "otherwise %srun 'kho mirror sync --take-over --same-people %s%s'",
                    human_count(source.records, &theirs), plural(source.records),
                    is_dropped ? "dropped one " : "", human_count(own.records, &ours),
                    plural(own.records), is_dropped ? "trash forget" : "collection rename", dashes,
                    track->name, is_dropped ? "" : " NEW",
                    !is_dropped && view->named->state == KHO_COLLECTION_LIVE ? "fence it, and "
                                                                             : "",
                    dashes, track->name);
}

/* Fails if the copy could not get its name in the target (R14.13). `is_new` is false if it has had
 * another name there. A rename in the target always frees the name, whereas a drop may not. */
static int check_family(const struct track *track, const struct view *view, bool is_new)
{
    const uint64_t dataset = view->source->dataset;
    const struct kho_map target = policy_map(session_target(track->mirror));
    const struct kho_map source = policy_map(track->mirror->source.remote.connection);
    const unsigned reasons =
        (is_new ? NAME_ARRIVES : 0u) | (view->named == NULL ? NAME_FOLLOWS : 0u);
    const enum name_verdict verdict = kho_map_judge_name(&target, track->name, dataset, reasons);

    /* The target may not show yet that the source has renamed the collection. */
    if (view->named != NULL &&
        (verdict == NAME_REFUSED ||
         (verdict == NAME_NAMESAKE && kho_map_has_role(&source, dataset, NAME_FORMER))))
        return ops_fail(track->mirror->error, KHO_ECOLLECTIONEXISTS,
                        "the target's collection with this name is unrelated to the source's, so "
                        "not even a take-over replaces it; rename it in the target");
    if (verdict == NAME_NAMESAKE)
        return check_namesake(track, view, kho_map_name(&target, track->name).row.dataset);
    if (verdict != NAME_REFUSED)
        return 0;

    return ops_fail(track->mirror->error, KHO_ECOLLECTIONEXISTS,
                    "in the target, this name keeps the erasures of an unrelated, dropped "
                    "collection; to free it, run 'kho trash forget %s%s' there",
                    shell_dashes(track->name), track->name);
}

/* Fails unless the mirror may write to or replace the target's collections in `view`. If the
 * copy was promoted, it tells the source, which cannot find that out by itself. */
static int check_rights(struct track *track, const struct view *view)
{
    const struct mirror_state *state = &track->claim.state;
    const char *cause;

    /* The copy counts as promoted if this mirror has completed it from the source's present
     * collection, and it is now LIVE instead of MIRRORED. */
    const bool was_known = track->promoted;
    track->promoted = view->source != NULL && view->current != NULL &&
                      view->current->state == KHO_COLLECTION_LIVE && state->copy_id != 0 &&
                      follows_source(track) && state->source_id == view->source->id;
    if (track->promoted)
        session_report(track, true);
    if (track->promoted && !was_known)
        (void)remote_log_absence(&track->mirror->source.remote, track->name, PROMOTED_KEY,
                                 kho_max(state->copied_until_ms, 1));

    if (!track->promoted && source_is_superseded(track))
        return ops_fail(track->mirror->error, KHO_ECOLLECTIONEXISTS,
                        "the target has distrusted erasures that the source still applies; run "
                        "'kho restore --distrust-erasures-after' in the source too");
    if (view->owned)
        return 0;
    if ((view->current == NULL && view->named == NULL) || is_left_fenced(view))
        return check_restored_copies(track, view, NULL);

    /* Not even a take-over may merge two data sets that the source keeps apart. */
    const struct kho_collection_info *renamed =
        view->current == NULL ? policy_current(&track->mirror->source.policy, view->named->dataset)
                              : NULL;
    if (renamed != NULL && renamed != view->source)
        return ops_fail(track->mirror->error, KHO_ECOLLECTIONEXISTS,
                        "the target's collection with this name is the one that the source has "
                        "renamed to %s; mirror that too, or rename it in the target",
                        renamed->name);
    if (view->current == NULL && check_family(track, view, true) != 0)
        return KHO_ECOLLECTIONEXISTS;

    /* The collection is not this mirror's copy. Only a take-over may replace it, and only from a
     * source that is in service. */
    const struct kho_collection_info *replaced =
        view->current != NULL ? view->current : view->named;
    if (view->source == NULL && replaced->state == KHO_COLLECTION_MIRRORED)
        cause = "the source has dropped it, but the target has a copy that this mirror does not "
                "maintain, as after an undrop; drop or promote that copy";
    else if (view->source == NULL || track->promoted)
        cause = "its copy was promoted, so this source is outdated; run 'kho cluster fence' on it "
                "and fail back as the runbook describes, also after a drill";
    else if (!track->mirror->options->take_over)
        return refuse_foreign(track, replaced);
    else if (view->source->state != KHO_COLLECTION_LIVE)
        cause = "the source is itself a mirror's copy; check --cluster and --to, or promote it";
    else if (view->source->fenced)
        cause = "the source is fenced, so it may be outdated; check --cluster and --to, and if it "
                "does have the latest writes, run 'kho cluster unfence' on it";
    else
        return check_take_over(track, view, replaced);
    return ops_fail(track->mirror->error, KHO_ECOLLECTIONEXISTS, "%s", cause);
}

/* Becomes the holder of the state, unless the mirror has no right to the target's collections.
 * Returns SESSION_AGAIN or an error. */
static int claim(struct track *track)
{
    struct mirror *mirror = track->mirror;
    struct mirror_state *state = &track->claim.state;
    int rc = mirror_claim_load(&track->claim);
    if (rc == 0)
        rc = mirror_claim_await(&track->claim);

    /* Another holder, a request to stop or an unreadable state ends the whole mirror, and not only
     * this track. */
    if (rc == -EBUSY || rc == KHO_ECANCELED || rc == KHO_EMALFORMED)
        mirror->stopped = rc;
    if (rc != 0)
        return mirror_claim_fail(&track->claim, rc, mirror->error);

    struct view view = view_take(track);
    rc = check_rights(track, &view);
    if (rc == 0 && follows_source(track))
        rc = protection_repair_copies(track);
    if (rc == 0 && follows_source(track) && state->predates_marks)
        rc = revocations_spare_stored(track);
    if (rc != 0)
        return rc;

    /* The ids and cursors that a mirror of another cluster has stored mean nothing for this
     * source. */
    if (!follows_source(track))
        *state = (struct mirror_state){.copy_id = 0};
    memcpy(state->source, mirror->source.remote.cluster, sizeof state->source);

    /* The next run selects its copies by the stored name. After a rename in the source, the old
     * name therefore stays unless the new one is selected too. */
    if (state->name[0] == '\0' || collection_names_select(mirror->options->names, track->name))
        memcpy(state->name, track->name, sizeof state->name);

    /* The original's track may have stored entries that this copy has yet to apply. */
    if (view.owned && !family_is_root(track->claim.dataset)) {
        state->erasing = 1;
        state->applied = (struct ledger_mark){0};
    }

    /* An earlier run may have left the original's entries to the original's track, which then
     * failed. This run may have no such track, so the copy's reads all entries again. */
    if (!family_is_root(track->claim.dataset))
        state->stored = (struct ledger_mark){0};

    /* The earlier process may have stopped just after a switch, so assume that its unapplied
     * entries also concern a replaced collection. */
    track->trash_unerased = state->erasing;
    rc = state->erasing ? protection_load_unapplied(track) : 0;
    if (rc != 0)
        return rc;

    /* Ignore failures: reports are optional, and `kho status` also creates kho.health. */
    (void)remote_prepare(&mirror->source.remote, HEALTH_COLLECTION);
    (void)remote_prepare(&mirror->target.remote, HEALTH_COLLECTION);
    rc = session_save(track);
    return rc == 0 ? SESSION_AGAIN : rc;
}

/* --- Matching the source's map ---------------------------------------------------------------- */

static int rename_to(struct mirror *mirror, const char *name, const char *to, bool take_over)
{
    return session_changed(mirror, remote_rename(&mirror->target.remote, name, to, take_over));
}

/* If the source's collection has taken over another name, its old copies must join that name's data
 * set, so that later erasures reach them. */
static int match_trash(struct track *track)
{
    struct mirror *mirror = track->mirror;
    const struct kho_collection_info *old =
        policy_trashed(&mirror->target.policy, track->claim.dataset);
    for (size_t i = 0; old != NULL && i < mirror->source.policy.collection_count; i++) {
        const struct kho_collection_info *successor = &mirror->source.policy.collections[i];
        if (successor->id == track->claim.state.source_id && successor->dataset != old->dataset)
            return session_set_dataset(mirror, old->name, successor->dataset);
    }
    return 0;
}

/* Returns a name that no collection of the source has. */
static const char *aside_name(const struct track *track, char ret_name[COLLECTION_NAME_SIZE])
{
    snprintf(ret_name, COLLECTION_NAME_SIZE, "renamed-%016llx",
             (unsigned long long)track->claim.dataset);
    return ret_name;
}

/* Chooses the name under which the copy goes to the trash. The next collection with that name will
 * continue its data set, and get its erasures. So a rename that the mirror has missed before the
 * drop must be repeated first. */
static void name_for_trash(const struct track *track, const char *present,
                           char ret_name[COLLECTION_NAME_SIZE])
{
    const struct side *source = &track->mirror->source;
    const uint64_t dataset = track->claim.dataset;
    struct kho_map map;
    struct kho_map_collection dropped;
    snprintf(ret_name, COLLECTION_NAME_SIZE, "%s", present);
    if (kho_map_decode(source->map, source->map_len, &map) != 0)
        return;

    if (identity_last_dropped(&map, dataset, &dropped)) {
        const struct kho_map target = policy_map(session_target(track->mirror));
        const char *last = dropped.former_name;
        bool is_free = strcmp(last, present) == 0 ||
                       (policy_collection(&track->mirror->target.policy, last) == NULL &&
                        kho_map_judge_name(&target, last, dataset, NAME_FOLLOWS) != NAME_REFUSED);
        if (is_free)
            snprintf(ret_name, COLLECTION_NAME_SIZE, "%s", dropped.former_name);
        else
            aside_name(track, ret_name);
        return;
    }

    /* Once the collection has left the source's trash, only a ledger shows whether it had this
     * name at the end. */
    const struct kho_collection_info *member = policy_member(&source->policy, dataset);
    if (member != NULL && family_is_root(dataset) &&
        ledger_find(source->remote.connection, member->dataset, 0) != NULL &&
        identity_dataset_of(&map, present) != member->dataset)
        aside_name(track, ret_name);
}

/* Repeats a drop in the source. */
static int match_drop(struct track *track, const struct view *view)
{
    KHO_ASSERT(view->source == NULL || view->owned);
    struct mirror *mirror = track->mirror;
    first_copy_stop(track);
    stream_close(&track->records);

    /* Without this id, session_report() stops reporting a lag under the dropped name. */
    track->records.to_id = 0;

    /* Each call makes at most one change of the map. An unfinished copy is deleted first, and the
     * complete one then goes to the trash. */
    if (view->staging != NULL)
        return session_delete(mirror, view->staging_name);
    if (view->current == NULL || is_left_fenced(view))
        return match_trash(track);

    char name[COLLECTION_NAME_SIZE];
    name_for_trash(track, view->current->name, name);
    if (view->source == NULL && strcmp(name, view->current->name) != 0)
        return rename_to(mirror, view->current->name, name, false);

    int rc = session_changed(
        mirror, collection_drop(session_target(mirror), view->current->name, false, NULL));
    if (rc == SESSION_AGAIN)
        session_announce(track, MIRROR_TRASHED);
    return rc;
}

/* Fails if the copy's new name would give it erasures that only the target has. Those are of a
 * collection that was dropped there. A new copy has passed this check before it began. */
static int check_free_name(struct track *track, const struct view *view)
{
    char staging[COLLECTION_NAME_SIZE];
    const uint64_t own = track->claim.dataset;
    const uint64_t named = ledger_dataset_for(session_target(track->mirror), track->name, own);
    if (named == 0 || family_same_line(named, own) ||
        strcmp(view->current->name, mirror_staging_name(own, staging)) == 0)
        return 0;

    /* A recent result without records may be for the old name. */
    if (!unshared_forbids_copy(track))
        track->unshared.until_s = 0;
    int rc = unshared_check(track, view->source);
    return rc == 0 && unshared_forbids_copy(track) ? unshared_refuse(track) : rc;
}

/* Repeats a rename in the source. */
static int match_name(struct track *track, const struct view *view)
{
    char aside[COLLECTION_NAME_SIZE];
    if (view->named == NULL) {
        int rc = check_family(track, view, name_is_internal(view->current->name));
        if (rc == 0)
            rc = check_free_name(track, view);
        return rc != 0 ? rc : rename_to(track->mirror, view->current->name, track->name, false);
    }

    /* If two copies have swapped their names, one must step aside first. */
    aside_name(track, aside);
    if (view->named->state == KHO_COLLECTION_MIRRORED && strcmp(view->current->name, aside) != 0)
        return rename_to(track->mirror, view->current->name, aside, false);
    return ops_fail(track->mirror->error, KHO_ECOLLECTIONEXISTS,
                    "its copy %s cannot take this name, because another collection in the target "
                    "has it; rename that one",
                    view->current->name);
}

/* Gives the complete new copy its name. The collection that it replaces becomes MIRRORED first,
 * because the name passes that state on, and so no service can ever write to the new copy. */
static int publish(struct track *track, const struct view *view)
{
    struct mirror *mirror = track->mirror;
    const struct kho_collection_info *holder = view->named != NULL ? view->named : view->staging;

    /* Apply the ledgers before the switch, and note that they must be applied again after it
     * (R14.12). */
    int rc = protection_load_ledgers(track, holder->dataset);
    if (rc == 0)
        rc = protection_erase(track, view->staging_name);
    if (rc != 0)
        return rc;
    track->claim.state.erasing = 1;
    track->claim.state.applied = (struct ledger_mark){0};
    rc = session_save(track);
    if (rc != 0)
        return rc;

    if (view->named != NULL && holder->state != KHO_COLLECTION_MIRRORED)
        return session_set_state(mirror, holder->name, KHO_COLLECTION_MIRRORED);

    /* The report comes first, so that a kill can only repeat it. */
    rc = view->named != NULL ? displaced_report(mirror, track->name, view->staging_name) : 0;
    if (rc != 0)
        return rc;

    /* If the name is unused, the new copy only becomes MIRRORED here. match_name() renames it in
     * the next comparison of the maps. */
    rc = view->named != NULL ? rename_to(mirror, view->staging_name, track->name, true)
                             : session_set_state(mirror, holder->name, KHO_COLLECTION_MIRRORED);
    track->trash_unerased = true;

    if (rc == SESSION_AGAIN)
        session_announce(track, MIRROR_FILLED);
    if (rc == SESSION_AGAIN && view->named != NULL)
        session_announce(track, MIRROR_TRASHED);
    return rc;
}

/* Begins a new copy, unless that would be incomplete. The first round of a feed omits old
 * deletions, so it needs an empty one. */
static int restart(struct track *track, const struct view *view)
{
    KHO_ASSERT(view->source != NULL);
    struct mirror *mirror = track->mirror;
    struct mirror_state *state = &track->claim.state;

    first_copy_stop(track);
    if (view->staging != NULL)
        return session_delete(mirror, view->staging_name);

    int rc = check_family(track, view, true);
    if (rc == 0)
        rc = unshared_check(track, view->source);
    if (rc != 0)
        return rc;
    track->incomplete = unshared_forbids_copy(track);
    if (track->incomplete) {
        /* The source counts the lag from the last complete copy, or else from the first refusal. */
        if (state->copy_id == 0 && state->copied_until_ms == 0)
            state->copied_until_ms = wall_clock_ms();
        stream_close(&track->records);
        return 0;
    }

    rc = session_create_collection(mirror, view->staging_name, *view->source);
    if (rc != SESSION_AGAIN)
        return rc;

    track->unshared = (struct unshared){0};
    if (view->owned && track->failure.status == 0)
        session_announce(track, MIRROR_RESTARTED);
    /* During a failure, announce nothing, so that the failure remains the latest event. */
    if (track->failure.status == 0)
        session_announce(track, MIRROR_FILLING);

    state->staging_id =
        connection_collection_id(mirror->target.remote.connection, view->staging_name);
    state->source_id = view->source->id;
    state->dataset = view->source->dataset;
    state->cursor = (struct kho_feed_cursor){{0}};
    state->lane_count = 0;
    track->staging_new = true;
    track->cursor_lost = track->staging_full = track->in_round = false;
    return SESSION_AGAIN;
}

/* Returns true if the feed of `source` can bring the existing copy up to date. */
static bool can_continue(const struct track *track, const struct kho_collection_info *source)
{
    static const struct kho_feed_cursor start;
    const struct mirror_state *state = &track->claim.state;
    if (track->cursor_lost || state->source_id != source->id)
        return false;

    /* The copy of a superseded data set lacks what the distrusted entries have suppressed. */
    if (state->dataset != source->dataset)
        return false;

    /* A feed from the start omits old deletions, so it suits only a copy that is still empty. */
    return track->staging_new || memcmp(&state->cursor, &start, sizeof start) != 0;
}

/* Opens track->records for the complete copy or for a new one, or sets track->incomplete. */
static int match_copy(struct track *track, const struct view *view)
{
    struct mirror_state *state = &track->claim.state;
    const struct kho_collection_info *to = view->owned ? view->current : NULL;
    if (view->current != NULL && view->named != view->current)
        return match_name(track, view);

    /* The source can have changed its kind only by a drop, which the mirror may have missed. */
    if (view->named != NULL && view->named->objects != view->source->objects)
        return view->owned ? match_drop(track, view)
                           : ops_fail(track->mirror->error, -EMEDIUMTYPE,
                                      "in the target cluster: %s", ops_strerror(-EMEDIUMTYPE));

    /* While a new copy is being filled, the records go there instead of to the complete one. */
    bool filling = state->staging_id != 0;
    if (filling)
        to = view->staging != NULL && view->staging->id == state->staging_id ? view->staging : NULL;
    if (to == NULL || !can_continue(track, view->source) ||
        omission_has_loss(track->mirror->target.remote.connection, to->id))
        return restart(track, view);

    /* session_report() counts the lag of a first copy from this time. */
    if (!filling)
        track->filling_since_ms = 0;
    else if (track->filling_since_ms == 0)
        track->filling_since_ms = wall_clock_ms();

    if (filling && track->staging_full)
        return publish(track, view);
    stream_open(track, &track->records, view->source, to, &state->cursor);
    return 0;
}

/* Brings the target's map one step closer to the source's. Returns 0 if the maps match,
 * SESSION_AGAIN if they must be compared again, or an error. */
static int match_once(struct track *track)
{
    struct mirror *mirror = track->mirror;
    struct mirror_state *state = &track->claim.state;
    /* An outdated map would look as if the source had dropped what it has created since. */
    if (mirror->source.epoch < state->source_epoch)
        return session_fail(mirror, &mirror->source, KHO_EAUTHORITYUNREACHABLE);
    state->source_epoch = mirror->source.epoch;
    track->incomplete = false;

    struct view view = view_take(track);
    int rc = check_rights(track, &view);
    if (rc == 0)
        rc = protection_match_dataset(track);
    if (rc != 0)
        return rc;

    /* Forget a copy that is no longer this mirror's, so that the reports do not count it as
     * complete. */
    if (!view.owned)
        state->copy_id = 0;
    rc = protection_match_names(track);
    if (rc == 0)
        rc = protection_match_policy(track);
    if (rc == 0)
        rc = view.source != NULL ? match_copy(track, &view) : match_drop(track, &view);
    return rc == 0 ? protection_match_holds(track) : rc;
}

static int match(struct track *track)
{
    struct mirror *mirror = track->mirror;
    int rc = SESSION_AGAIN;
    while (rc == SESSION_AGAIN) {
        rc = session_heartbeat(mirror);
        if (rc == 0)
            rc = session_refresh(mirror);
        if (rc == 0 && track->maps_serial != mirror->maps_serial)
            rc = track->holding ? match_once(track) : claim(track);
    }

    if (rc == 0)
        track->maps_serial = mirror->maps_serial;
    return rc;
}

/* --- Following the feed ----------------------------------------------------------------------- */

static int write_page(struct track *track, const struct page *page)
{
    const struct kho_completion *read = &page->completion;
    struct mirror_state *state = &track->claim.state;
    track->staging_new &= read->count == 0;
    int rc = protection_write_page(track, page);
    if (rc != 0)
        return rc;

    if (read->count == 0 && pages_cursor_is_due(&state->cursor, read->feed_cursor))
        track->mirror->saved_s = 0; /* the heartbeat then stores it before the next write */
    state->cursor = *read->feed_cursor;
    if (state->staging_id == 0)
        mirror_state_date(state);
    return 0;
}

/* Copies the ledgers before a round, if that is due. */
static int copy_ledgers(struct track *track)
{
    if (!track->mirror->options->once && copy_now_s() - track->ledger_read_s < LEDGER_READ_S)
        return 0;
    int rc = protection_copy_ledgers(track);
    if (rc == 0)
        track->ledger_read_s = copy_now_s();
    return rc;
}

/* Applies the ledger to the collection `name` at the end of a round, if that is due. Returns 1 or
 * an error. */
static int erase(struct track *track, const char *name)
{
    /* Applying a ledger may list all keys, so it normally happens only once per ERASE_S. `erased_s`
     * is 0 if no entries were applied last time. */
    bool urgent = track->trash_unerased || track->mirror->options->once || track->erased_s == 0;

    /* If the mirror stops before it applies the entries, this tells a promotion whether the copied
     * deletions can locate their records (R14.16). */
    track->claim.state.deletions_copied =
        track->records.from_id != 0 && !track->ledger_whole && !track->trash_unerased;
    if (!track->claim.state.erasing || (!urgent && copy_now_s() - track->erased_s < ERASE_S))
        return 1;

    /* A replaced collection may have got further entries just before the switch. */
    int rc = track->trash_unerased ? protection_load_unapplied(track) : 0;
    /* After a failback, the trash of a dropped collection may never have had the older entries. */
    if (rc == 0 && track->records.from_id == 0)
        rc = protection_load_ledgers(track, track->claim.dataset);
    if (rc == 0)
        rc = protection_erase(track, name);
    if (rc != 0)
        return rc;

    /* Entries that are still unapplied, as when a node is away, are repeated later, unless there
     * are too many (see REPEATED_MAX). */
    track->erased_s = track->ledger.count > 0 ? copy_now_s() : 0;
    track->claim.state.erasing =
        ledger_has_new(&track->ledger) && track->ledger.count <= REPEATED_MAX;
    if (!track->claim.state.erasing)
        protection_forget_ledgers(track);
    return 1;
}

static uint64_t lock_in(const struct track *track, const struct side *side)
{
    const struct kho_collection_info *one = policy_current(&side->policy, track->claim.dataset);
    return one != NULL ? one->locked_for_s : 0;
}

/* Returns like track_step(). */
static int follow(struct track *track)
{
    const struct mirror *mirror = track->mirror;
    if (!track->in_round)
        track->round_lock_s = lock_in(track, &mirror->source);

    /* The ledgers come before a round's records, so that erased ones are not copied. A new copy
     * needs all entries. */
    int rc = track->in_round ? 0 : copy_ledgers(track);
    if (rc == 0 && track->claim.state.staging_id != 0 && !track->ledger_whole)
        rc = protection_load_ledgers(track, track->claim.dataset);
    if (rc != 0)
        return rc;

    rc = first_copy_needs_lanes(track) ? first_copy_step(track)
                                       : stream_read(track, &track->records, write_page);
    track->in_round = rc <= 0;
    track->cursor_lost |= rc == KHO_ECURSOR;
    if (rc <= 0)
        return rc;

    /* The new copy is complete. Force a comparison of the maps, which publishes it. */
    if (track->claim.state.staging_id != 0) {
        track->staging_full = true;
        track->maps_serial = 0;
        track->layout_due_s = 0;
        track->layout_interval_s = 0;
        return 0;
    }

    /* A longer lock follows the earlier deletions. It precedes the entries, which may be forged. */
    const uint64_t lock_s = lock_in(track, &mirror->source);
    if (lock_s != track->ripe_lock_s &&
        period_ms(lock_s) > period_ms(lock_in(track, &mirror->target))) {
        track->ripe_lock_s = track->round_lock_s;
        track->maps_serial = 0;
        return 0;
    }

    rc = erase(track, track->records.to);
    if (rc < 0)
        return rc;

    layout_copy(track);
    rc = omission_check(track);
    return rc == 0 ? 1 : rc;
}

/* For a collection that the source has dropped, or whose new copy is refused. Copies its ledgers,
 * and repeats the erasures in the target's old copies. Returns like track_step(). */
static int follow_erasures(struct track *track)
{
    struct mirror *mirror = track->mirror;
    char name[COLLECTION_NAME_SIZE];
    const struct kho_policy *target = &mirror->target.policy;
    const struct kho_collection_info *old = policy_current(target, track->claim.dataset);
    if (old == NULL)
        old = policy_trashed(target, track->claim.dataset);

    /* The target may have only copies of the data set. */
    for (size_t i = 0; old == NULL && i < target->collection_count; i++) {
        const struct kho_collection_info *one = &target->collections[i];
        if (one->kind == KHO_COLLECTION_ORDINARY && one->state != KHO_COLLECTION_FILLING &&
            family_reaches(track->claim.dataset, one->dataset))
            old = one;
    }

    /* The grants are in the map, so a denied request is repeated only after a map has changed. */
    if (track->denied_serial == mirror->maps_serial)
        return 1;

    snprintf(name, sizeof name, "%s", old != NULL ? old->name : "");
    int rc = copy_ledgers(track);
    /* The mirror may never have had a grant, or that has left the trash with the collection. */
    if (rc == KHO_EDENIED) {
        track->denied_serial = mirror->maps_serial;
        return 1;
    }
    if (rc != 0)
        return rc;
    return name[0] != '\0' ? erase(track, name) : 1;
}

/* Works like follow(). If the source denies the records, the grant on a relative may still cover
 * the ledgers, so the complete copy goes on getting the erasures. */
static int follow_or_erase(struct track *track)
{
    int rc = follow(track);
    if (rc != KHO_EDENIED || track->claim.state.copy_id == 0)
        return rc;

    const struct ops_error denial = *track->mirror->error;
    first_copy_stop(track);
    stream_close(&track->records);
    (void)follow_erasures(track); /* the next step repeats it */
    *track->mirror->error = denial;
    return rc;
}

int track_step(struct track *track)
{
    int rc = match(track);
    if (rc == 0)
        rc = track->records.from_id != 0 ? follow_or_erase(track) : follow_erasures(track);

    /* The quarantine follows the source only once the copy has caught up. */
    int matched = rc > 0 && !track->incomplete ? protection_match_quarantine(track) : 0;
    if (matched != 0)
        rc = matched == SESSION_AGAIN ? 0 : matched;

    /* The track has not caught up while it copies a hold. Even after that, another hold may
     * follow. */
    if (rc >= 0 && track->hold.from_id != 0 && (rc = protection_copy_hold(track)) > 0)
        rc = 0;

    /* The refusal of a new copy comes last, so that it delays no erasure and no hold. The report
     * replaces any earlier one, which may still say that the copy was promoted. */
    if (rc > 0 && track->incomplete) {
        session_report(track, true);
        rc = unshared_refuse(track);
    }

    /* After an error, streams may be closed, and the next comparison of the maps reopens them. */
    if (rc < 0)
        track->maps_serial = 0;

    /* The lanes retry a temporary failure themselves, so they keep running after one. */
    if (rc < 0 && !copy_is_transient(rc))
        first_copy_stop(track);

    if (rc == KHO_EDENIED &&
        policy_current(&track->mirror->source.policy, track->claim.dataset) != NULL)
        ops_fail(track->mirror->error, rc,
                 "%s; or drop %s if it is a temporary copy, or name only the other collections",
                 track->mirror->error->message, track->name);

    /* These are not failures: the next step begins a new copy, follows the name, or reads the page
     * again. */
    return rc == KHO_ECURSOR || rc == KHO_ECOLLECTIONGONE || rc == -ETIME ? 0 : rc;
}

void track_destroy(struct track *track)
{
    stream_close(&track->records);
    stream_close(&track->hold);
    ledger_fini(&track->ledger);
    ledger_view_fini(&track->erased);
    free(track);
}
