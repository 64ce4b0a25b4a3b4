/* protection.c: see protection.h.
 *
 * The target may have grants and holds of its own on the copy, so the absence of one in the source
 * proves nothing. The mirror removes only what the source's previous map had, or what its trash
 * shows as released. The previous map is the stored one, and is replaced last. A take-over from
 * a secured source is an exception, because the grants are then as outdated as the records. So is
 * the trash, from which an undrop or a restore could bring grants back. */
#include "client/tools/ops/mirror/protection.h"

#include <errno.h>

#include <internal/base/clock.h>
#include <internal/base/family.h>
#include <internal/base/name_marker.h>
#include <internal/base/period.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/trash.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/identity/identity.h"
#include "client/tools/ops/mirror/first_copy.h"
#include "client/tools/ops/policy/lock_rules.h"
#include "client/tools/ops/policy/plan.h"
#include "client/tools/ops/policy/policy.h"

/* --- The policy ------------------------------------------------------------------------------- */

/* Reads the stored map and its policy, which stays empty unless that is an earlier map of the
 * source. The caller frees both. Sets *ret_trusted if a valid admin has signed the map. */
static int load_previous(struct track *track, struct side *ret_side, bool *ret_trusted)
{
    struct mirror *mirror = track->mirror;
    struct side *source = &mirror->source;
    struct policy_source stored;
    size_t chosen;
    int rc = mirror_load_map(&track->claim, &stored);

    *ret_trusted =
        policy_choose(source->remote.connection, &stored, 1, &chosen, &ret_side->policy, NULL) == 0;
    if (!*ret_trusted)
        (void)policy_from_map(stored.bytes, stored.len, &ret_side->policy);
    if (memcmp(stored.cluster, source->remote.cluster, sizeof stored.cluster) != 0 ||
        stored.epoch > source->epoch)
        policy_fini(&ret_side->policy);

    ret_side->map = (void *)stored.bytes;
    ret_side->map_len = stored.len;
    return session_fail(mirror, &mirror->target, rc);
}

/* Returns the collection of a source's policy that `copy` mirrors, or NULL. */
static const struct kho_collection_info *find_model(const struct kho_policy *policy,
                                                    const struct kho_collection_info *copy)
{
    return copy->kind == KHO_COLLECTION_HOLD ? policy_collection(policy, copy->name)
                                             : policy_current(policy, copy->dataset);
}

static bool is_dropped(const struct kho_collection_info *one)
{
    return one->kind == KHO_COLLECTION_ORDINARY && one->state == KHO_COLLECTION_TRASHED;
}

/* Returns the grant that corresponds to `grant`, which is on the collection `of`, or NULL. If the
 * side has dropped that collection, the entry that has gone to the trash last counts. */
static const struct kho_grant *find_grant(const struct side *side,
                                          const struct kho_collection_info *of,
                                          const struct kho_grant *grant)
{
    const struct kho_collection_info *model = find_model(&side->policy, of);
    struct kho_map map;
    struct kho_map_collection dropped;
    if (model != NULL || of->kind == KHO_COLLECTION_HOLD ||
        kho_map_decode(side->map, side->map_len, &map) != 0)
        return model != NULL ? policy_grant(&side->policy, model->name, grant) : NULL;

    return identity_last_dropped(&map, of->dataset, &dropped)
               ? policy_grant(&side->policy, dropped.name, grant)
               : NULL;
}

/* Matches the settings and the withdrawals of the complete copy, or of a hold. In a take-over and
 * in the trash, `previous` is the target, and the collection keeps its settings. A dropped
 * collection loses all grants once it has a successor, so that no undrop revives outdated ones. */
static int match_rules(struct track *track, const struct side *previous,
                       const struct kho_collection_info *copy)
{
    struct mirror *mirror = track->mirror;
    const struct side *source = &mirror->source, *target = &mirror->target;
    const struct kho_collection_info *model = find_model(&source->policy, copy);
    struct kho_policy wanted = {0};
    struct policy_plan plan = {0};
    if (model == NULL && !is_dropped(copy))
        return 0;

    struct kho_collection_info settings = previous == target ? *copy : mirror_settings(model, copy);

    /* A value whose deletion has yet to arrive would be locked by a failover (R20). */
    if (period_ms(settings.locked_for_s) > period_ms(copy->locked_for_s) &&
        settings.locked_for_s != track->ripe_lock_s)
        lock_rules_adopt(&settings, copy);
    policy_add_collection(&wanted, &settings);
    if (!is_dropped(copy) || find_model(&target->policy, copy) == NULL)
        policy_copy_grants(&wanted, copy->name, &target->policy, copy->name);

    /* Narrow only what the source has withdrawn since `previous`, because the target may have
     * grants of its own. */
    for (size_t i = wanted.grant_count; i-- > 0;) {
        struct kho_grant *own = &wanted.grants[i].grant;
        const struct kho_grant *now = find_grant(source, copy, own);
        bool withdrawn =
            previous == target || policy_grant_narrows(find_grant(previous, copy, own), now);
        if (withdrawn && policy_grant_narrows(own, now)) {
            const char *effect = policy_grant_restrict(own, now) ? "narrowed" : "removed";
            ops_warn(mirror->options->observer,
                     "the target's grant to %s on %s for '%s' is %s to match the source",
                     own->service, copy->name, own->purpose, effect);
        }

        /* A grant without rights is removed. The loop runs backwards, so it has already seen the
         * last grant, which takes its place. */
        if (own->rights == 0)
            wanted.grants[i] = wanted.grants[--wanted.grant_count];
    }

    int rc = policy_plan_init(&plan, mirror->target.remote.connection, &wanted,
                              POLICY_SET_TRASH_GRANTS, mirror->error);
    if (rc == 0 && plan.change_count > 0) {
        /* The plan must come from the map from which `wanted` has its grants. If that map has been
         * replaced, SESSION_AGAIN makes the caller compare the maps again. */
        if (policy_equal(&plan.current, &target->policy))
            rc = policy_plan_apply(&plan, session_target(mirror), mirror->error);
        rc = session_changed(mirror, rc == KHO_ECHANGED ? 0 : rc);
    }

    policy_plan_fini(&plan);
    policy_fini(&wanted);
    return rc;
}

static bool is_sealed(const struct kho_collection_info *collection)
{
    return collection != NULL && collection->kind == KHO_COLLECTION_HOLD &&
           collection->state == KHO_COLLECTION_LIVE;
}

/* Returns true if the track maintains the holds of this data set. The first track of a family has
 * those of the relatives that are not mirrored, because they forbid its erasures too (R14.7). */
static bool keeps_holds_of(const struct track *track, uint64_t dataset)
{
    const struct mirror *mirror = track->mirror;
    if (!family_same(dataset, track->claim.dataset) || session_find_track(mirror, dataset) != NULL)
        return dataset == track->claim.dataset;

    size_t first = 0;
    while (!family_same(mirror->tracks[first]->claim.dataset, dataset))
        first++;
    return mirror->tracks[first] == track;
}

static bool is_released(const struct side *side, const struct kho_policy *previous,
                        const char *hold)
{
    const struct kho_map map = policy_map(side->remote.connection);
    struct kho_map_collection entry;
    return policy_collection(&side->policy, hold) == NULL &&
           (is_sealed(policy_collection(previous, hold)) ||
            kho_map_name(&map, hold).row.role == NAME_RELEASED ||
            trash_find(side->remote.connection, hold, &entry));
}

static int match_releases(struct track *track, const struct kho_policy *previous)
{
    struct mirror *mirror = track->mirror;
    for (size_t i = 0; i < mirror->target.policy.collection_count; i++) {
        const struct kho_collection_info *hold = &mirror->target.policy.collections[i];
        if (hold->kind != KHO_COLLECTION_HOLD || !keeps_holds_of(track, hold->dataset) ||
            !is_released(&mirror->source, previous, hold->name))
            continue;

        int rc = is_sealed(hold) ? session_set_state(mirror, hold->name, KHO_COLLECTION_TRASHED)
                                 : session_delete(mirror, hold->name);
        if (rc == SESSION_AGAIN)
            session_announce(track, MIRROR_RELEASED);
        return rc;
    }
    return 0;
}

int protection_match_names(struct track *track)
{
    struct mirror *mirror = track->mirror;
    struct connection *target = session_target(mirror);
    const uint64_t epoch = policy_map(target).epoch;
    struct ops_error failure;
    int rc = names_carry(target, mirror->source.map, mirror->source.map_len, track->claim.dataset,
                         true, &failure);
    if (rc == -EXFULL && !track->omits_names)
        ops_incomplete(mirror->options->observer, "warning: the target %s", failure.message);

    track->omits_names = rc == -EXFULL;
    if (track->omits_names)
        rc = 0;
    else if (rc != 0)
        *mirror->error = failure;
    return rc != 0 || policy_map(target).epoch != epoch ? session_changed(mirror, rc) : 0;
}

int protection_match_policy(struct track *track)
{
    struct mirror *mirror = track->mirror;
    const struct side *source = &mirror->source;
    struct side previous = {0};
    bool changed = track->policy_serial != source->policy_serial, trusted = false;
    int rc = changed ? load_previous(track, &previous, &trusted) : 0;

    /* In a take-over from a secured source, the target's grants are as outdated as its records. */
    const struct kho_policy *target = &mirror->target.policy;
    const struct kho_collection_info *copy = policy_current(target, track->claim.dataset);
    bool outdated = copy != NULL && copy->state == KHO_COLLECTION_MIRRORED &&
                    copy->id != track->claim.state.copy_id && target_certs(source->target) != NULL;

    /* The previous signer may be revoked by now. That must not hide a withdrawal, but a map that
     * could be forged must not release a hold. */
    for (size_t i = 0; rc == 0 && i < target->collection_count; i++) {
        const struct kho_collection_info *one = &target->collections[i];

        /* If `source_id` is 0, the mirror has never copied this data set from the source, so it
         * leaves the grants in the target's trash alone. */
        bool dropped = is_dropped(one) && track->claim.state.source_id != 0;
        if (is_sealed(one) ? keeps_holds_of(track, one->dataset)
                           : one->dataset == track->claim.dataset &&
                                 (dropped || one->state == KHO_COLLECTION_MIRRORED))
            rc = match_rules(track, outdated || dropped ? &mirror->target : &previous, one);
    }
    if (rc == 0)
        rc = match_releases(track, trusted ? &previous.policy : &(struct kho_policy){0});
    policy_fini(&previous.policy);
    free(previous.map);

    /* Store the map last. After an interruption, the previous one still shows what was
     * withdrawn. */
    if (rc == 0 && changed)
        rc = session_fail(mirror, &mirror->target,
                          mirror_store_map(&track->claim, source->map, source->map_len));
    if (rc == 0)
        track->policy_serial = source->policy_serial;
    return rc;
}

/* --- Holds ------------------------------------------------------------------------------------ */

/* Returns true if a hold must not be copied, because the target has released it. No two holds have
 * the same name, so a failover or a restore has lost that release. A new copy would undo it, and
 * would also bring back the records that the target has erased since. */
static bool hold_is_omitted(const struct track *track, const char *hold)
{
    const struct mirror *mirror = track->mirror;
    if (!is_released(&mirror->target, &(struct kho_policy){0}, hold))
        return false;

    if (!track->omits_hold)
        ops_incomplete(
            mirror->options->observer,
            "warning: the target has released the hold %s, so it is not copied; release "
            "it in the source too, and if its case is still open, first add a new hold there",
            hold);
    return true;
}

int protection_match_holds(struct track *track)
{
    struct mirror *mirror = track->mirror;
    bool omits = false;
    for (size_t i = 0; i < mirror->source.policy.collection_count; i++) {
        const struct kho_collection_info *hold = &mirror->source.policy.collections[i];
        if (!is_sealed(hold) || !keeps_holds_of(track, hold->dataset))
            continue;

        const struct kho_collection_info *copy =
            policy_collection(&mirror->target.policy, hold->name);
        /* A take-over in the source moves the incoming collection's holds to this data set. */
        if (copy != NULL && copy->dataset != hold->dataset)
            return session_set_dataset(mirror, hold->name, hold->dataset);
        if (is_sealed(copy))
            continue;

        if (hold_is_omitted(track, hold->name)) {
            omits = true;
            continue;
        }
        track->omits_hold |= omits;

        /* Until all holds are copied, session_report() counts the lag from this time. */
        if (track->hold_since_ms == 0)
            track->hold_since_ms = wall_clock_ms();
        if (copy == NULL)
            return session_create_collection(mirror, hold->name, *hold);

        /* Continue from the stored cursor only if it belongs to this copy of the hold. */
        struct mirror_state *state = &track->claim.state;
        if (state->hold_id != copy->id)
            state->hold_cursor = (struct kho_feed_cursor){{0}};
        state->hold_id = copy->id;
        stream_open(track, &track->hold, hold, copy, &state->hold_cursor);
        return 0;
    }

    stream_close(&track->hold);
    track->hold_since_ms = 0;
    track->omits_hold = omits;
    return 0;
}

static int write_hold_page(struct track *track, const struct page *page)
{
    static const struct ledger none; /* an erasure never touches a hold */
    int rc = stream_write(track->mirror, &track->hold, page, &none);
    if (rc == 0)
        track->claim.state.hold_cursor = *page->completion.feed_cursor;
    return rc;
}

int protection_copy_hold(struct track *track)
{
    struct ops_error *error = track->mirror->error;
    int rc = stream_read(track, &track->hold, write_hold_page);
    if (rc == KHO_ECURSOR)
        track->claim.state.hold_id =
            0; /* a hold never changes, so it simply gets all records again */
    if (rc == KHO_EDENIED)
        return ops_fail(error, rc,
                        "cannot read the hold %s; the mirror's grant of 'list' needs the purpose "
                        "'mirror'",
                        track->hold.from);
    if (rc <= 0)
        return rc;

    stream_close(&track->hold);

    /* A hold is sealed by making it LIVE. */
    rc = session_set_state(track->mirror, track->hold.to, KHO_COLLECTION_LIVE);
    if (rc == SESSION_AGAIN)
        session_announce(track, MIRROR_HELD);
    return rc;
}

/* --- Erasures --------------------------------------------------------------------------------- */

/* Gives the target's collection `own` the data set or the quarantine of the source's `model`, as
 * `which` selects. */
static int set_like(struct mirror *mirror, const struct kho_collection_info *own,
                    const struct kho_collection_info *model, unsigned which)
{
    const struct kho_collection_info settings = {
        .name = own->name, .dataset = model->dataset, .quarantined = model->quarantined};
    return session_changed(mirror, collection_set(session_target(mirror), &settings, which, NULL));
}

/* Repeats a distrust. The trusted entries are stored first, so that a failover never lacks them. */
static int supersede(struct mirror *mirror, const struct kho_collection_info *own,
                     const struct kho_collection_info *model)
{
    struct ledger trusted = {0};
    bool dropped = policy_current(&mirror->source.policy, model->dataset) == NULL;
    int rc = ledger_load(&trusted, mirror->source.remote.connection, model->dataset, mirror->error);
    if (dropped)
        ledger_name_after(&trusted, mirror->source.map, mirror->source.map_len, model->dataset);
    if (rc == 0 || (rc == KHO_EDENIED && dropped))
        rc = ledger_store(&trusted, session_target(mirror), model->dataset, mirror->error);
    ledger_fini(&trusted);
    return rc == 0 ? set_like(mirror, own, model, KHO_SET_SUCCESSOR) : rc;
}

/* Repeats a distrust, first for the mirrored copies of the data set and then for itself. The
 * copies' ledgers in the target may have got the original's forged entries, and would outlast its
 * distrust. */
static int supersede_family(struct track *track, const struct kho_collection_info *own,
                            const struct kho_collection_info *model)
{
    struct mirror *mirror = track->mirror;
    track->claim.state.erasing = 1;
    track->claim.state.applied = (struct ledger_mark){0};
    int rc = session_save(track);

    for (size_t i = 0; rc == 0 && i < mirror->target.policy.collection_count; i++) {
        const struct kho_collection_info *copy = &mirror->target.policy.collections[i];
        const struct kho_collection_info *its =
            policy_current(&mirror->source.policy, copy->dataset);
        if (its != NULL && copy->state == KHO_COLLECTION_MIRRORED &&
            family_is_copy(copy->dataset, own->dataset) &&
            family_supersedes(its->dataset, copy->dataset))
            rc = supersede(mirror, copy, its);
        rc = rc == KHO_EDENIED ? 0 : rc; /* this mirror does not cover that copy */
    }
    return rc == 0 ? supersede(mirror, own, model) : rc;
}

int protection_match_dataset(struct track *track)
{
    struct mirror *mirror = track->mirror;
    const struct kho_collection_info *model =
        policy_member(&mirror->source.policy, track->claim.dataset);
    const struct kho_collection_info *own =
        policy_member(&mirror->target.policy, track->claim.dataset);
    if (model == NULL)
        return 0;

    /* The source has distrusted erasures, and the target has yet to repeat that. */
    if (own != NULL && family_supersedes(model->dataset, own->dataset))
        return supersede_family(track, own, model);
    if (model->dataset == track->claim.dataset)
        return 0;

    /* The track now moves to the source's new data set. The entries that it has loaded belong to
     * the old one. The lanes use them, so they stop first. */
    first_copy_stop(track);
    track->claim.dataset = model->dataset;
    protection_forget_ledgers(track);
    ledger_view_fini(&track->erased);
    track->erased_current = false;
    track->ledger_read_s = 0;
    return protection_load_ledgers(track, model->dataset);
}

int protection_match_quarantine(struct track *track)
{
    struct mirror *mirror = track->mirror;
    const struct kho_collection_info *model =
        policy_member(&mirror->source.policy, track->claim.dataset);
    const struct kho_collection_info *own =
        policy_member(&mirror->target.policy, track->claim.dataset);
    bool differs = model != NULL && own != NULL && model->dataset == own->dataset &&
                   model->kind == own->kind && model->quarantined != own->quarantined;
    return differs ? set_like(mirror, own, model, KHO_SET_QUARANTINED) : 0;
}

/* Keeps the heartbeat going during long work on a ledger. Returns `ledger`. */
static struct ledger *with_heartbeat(struct ledger *ledger, struct mirror *mirror)
{
    ledger->proceed = session_proceeds;
    ledger->arg = mirror;
    return ledger;
}

int protection_source_adds_erasures(const struct track *track)
{
    struct mirror *mirror = track->mirror;
    const uint64_t dataset = track->claim.dataset;
    struct ledger entries = {0};

    int rc = ledger_load(with_heartbeat(&entries, mirror), mirror->source.remote.connection,
                         dataset, mirror->error);
    if (rc == 0)
        rc = ledger_adds_to(&entries, session_target(mirror), dataset, mirror->error);
    else if (rc == KHO_EDENIED)
        rc = 0; /* The mirror cannot copy these entries either. */

    ledger_fini(&entries);
    return rc;
}

int protection_load_ledgers(struct track *track, uint64_t dataset)
{
    struct mirror *mirror = track->mirror;
    int rc = ledger_load(with_heartbeat(&track->ledger, mirror), session_target(mirror), dataset,
                         mirror->error);
    track->ledger_whole |= rc == 0 && dataset == track->claim.dataset;
    return rc;
}

int protection_load_unapplied(struct track *track)
{
    struct mirror *mirror = track->mirror;
    struct ledger_mark mark = track->claim.state.applied;
    return ledger_load_since(with_heartbeat(&track->ledger, mirror), session_target(mirror),
                             track->claim.dataset, &mark, mirror->error);
}

void protection_forget_ledgers(struct track *track)
{
    ledger_fini(&track->ledger);
    track->ledger_whole = false;
}

static int update_view(struct track *track)
{
    struct mirror *mirror = track->mirror;
    track->erased.lasting = true;
    track->erased.observer = mirror->options->observer;
    with_heartbeat(&track->erased.found, mirror);
    int rc = ledger_view_update(&track->erased, session_target(mirror), track->claim.dataset,
                                mirror->error);
    track->erased_current = rc == 0;
    return rc;
}

int protection_write_page(struct track *track, const struct page *page)
{
    const struct kho_result *records = page->completion.records;
    bool has_value = false; /* deletions revive nothing, so they need no index */
    for (size_t i = 0; i < page->completion.count; i++)
        has_value |= !records[i].deleted;
    if (track->ledger_whole || !has_value)
        return stream_write(track->mirror, &track->records, page, &track->ledger);

    /* If a look-up in the view fails, an entry may have been missed, so all look-ups are
     * repeated. */
    do {
        int rc = track->erased_current ? 0 : update_view(track);
        if (rc != 0)
            return rc;

        for (size_t i = 0; i < page->completion.count; i++)
            if (!records[i].deleted) /* this adds the record's entries to `found` */
                (void)ledger_view_suppresses(&track->erased, records[i].key, records[i].key_len,
                                             records[i].version);
        track->erased_current = !ledger_view_has_failed(&track->erased);
    } while (!track->erased_current);

    return stream_write(track->mirror, &track->records, page, &track->erased.found);
}

static void entry_visit(void *ledger, const struct kho_result *entry)
{
    (void)ledger_add(ledger, entry->key, entry->key_len);
}

/* Stores entries of the source in the target, after the state says that they must be applied. */
static int store_entries(struct track *track, struct ledger *entries)
{
    struct mirror *mirror = track->mirror;
    struct mirror_state *state = &track->claim.state;
    uint64_t dataset = track->claim.dataset;

    /* A feed repeats its latest entries, so there is nothing to do if the target has them all. That
     * does not hold for a copy of another data set (R14.13): the original's track may have stored
     * them without applying them to the copy. */
    int rc = family_is_root(dataset)
                 ? ledger_adds_to(entries, session_target(mirror), dataset, mirror->error)
                 : 1;
    if (rc <= 0)
        return rc;

    /* Note up to where the entries are applied, so that a restart need only load the later ones.
     * The copy of another data set gets no mark, for the reason above. */
    if (!state->erasing) {
        rc = update_view(track);
        if (rc != 0)
            return rc;
        state->applied = family_is_root(dataset) ? track->erased.mark : (struct ledger_mark){0};
    }

    if (policy_current(&mirror->source.policy, dataset) == NULL)
        ledger_name_after(entries, mirror->source.map, mirror->source.map_len, dataset);
    ledger_add_all(&track->ledger, entries);
    track->erased_current = false;

    /* Save first. Otherwise a crash could leave entries in the target that nobody applies. The
     * deletions behind the new entries may only arrive with the next round. */
    state->erasing = 1;
    state->deletions_copied = false;
    rc = session_save(track);
    return rc == 0 ? ledger_store(entries, session_target(mirror), dataset, mirror->error) : rc;
}

/* Returns true if the track applies the erasures of the data set `erased` to the target's
 * collection, apart from its own copy. A mirrored relative gets them even if it has a track,
 * because that track may be refused or denied. */
static bool is_reached(const struct track *track, const struct kho_collection_info *one,
                       uint64_t erased)
{
    if (one->kind != KHO_COLLECTION_ORDINARY || one->state == KHO_COLLECTION_FILLING ||
        !family_reaches(erased, one->dataset))
        return false;

    /* The track's own trash gets an original's entries later, as part of track->ledger. */
    if (one->dataset == track->claim.dataset)
        return erased == one->dataset && one->state == KHO_COLLECTION_TRASHED;

    /* An original's entries spare a live collection whose own track decides whether the clusters
     * are swapped (protection_reaches()). */
    return erased == track->claim.dataset || one->state != KHO_COLLECTION_LIVE ||
           session_find_track(track->mirror, one->dataset) == NULL;
}

/* Erases what the entries of the data set `erased` suppress in the track's relatives. */
static int erase_in_relatives(const struct track *track, struct ledger *entries, uint64_t erased)
{
    struct mirror *mirror = track->mirror;
    struct connection *connection = session_target(mirror);
    struct kho_policy policy = policy_of_cluster(connection);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < policy.collection_count; i++) {
        const struct kho_collection_info *one = &policy.collections[i];
        if (is_reached(track, one, erased) && connection_has_collection(connection, one->name))
            rc = ledger_apply(entries, connection, one->name, NULL, NULL, mirror->error);
    }
    policy_fini(&policy);
    return rc;
}

/* Stores the entries that `original` has got in the source since `since_ms` for that same data set
 * in the target, and applies them to the track's relatives. */
static int copy_original_ledger(const struct track *track, uint64_t original, uint64_t since_ms)
{
    struct mirror *mirror = track->mirror;
    struct connection *source = mirror->source.remote.connection;
    struct ledger_mark mark = {.identity = ledger_identity(source, original), .until_ms = since_ms};
    struct ledger entries = {0};
    const struct walk walk = {
        .visit = entry_visit, .arg = &entries, .proceed = session_proceeds, .proceed_arg = mirror};

    uv_update_time(&source->loop);
    int rc = ledger_walk_since(walk, source, original, &mark, NULL);
    session_fail(mirror, &mirror->source, rc);

    if (policy_current(&mirror->source.policy, original) == NULL)
        ledger_name_after(&entries, mirror->source.map, mirror->source.map_len, original);
    if (rc == 0 && entries.count > 0)
        rc = ledger_store(with_heartbeat(&entries, mirror), session_target(mirror), original,
                          mirror->error);
    if (rc == 0 && entries.count > 0)
        rc = erase_in_relatives(track, &entries, original);

    ledger_fini(&entries);
    return rc;
}

/* Returns true if the source's ledger is that of an original without a track. The track of the copy
 * then passes its entries on, because they also concern the relatives in the target (R14.13). */
static bool passes_on(const struct track *track, const struct kho_collection_info *ledger)
{
    return family_is_copy(track->claim.dataset, ledger->dataset) && !name_marker_is(ledger->name) &&
           session_find_track(track->mirror, ledger->dataset) == NULL;
}

bool protection_reaches(const struct track *track, uint64_t dataset)
{
    const struct connection *source = track->mirror->source.remote.connection;
    const struct kho_collection_info *ledger;
    for (size_t i = 0; (ledger = ledger_find(source, track->claim.dataset, i)) != NULL; i++)
        if (passes_on(track, ledger) && family_reaches(ledger->dataset, dataset) &&
            session_find_track(track->mirror, dataset) == NULL)
            return true;

    /* The first erasure in the source can create such a ledger at any time. */
    if (family_is_copy(track->claim.dataset, dataset) &&
        session_find_track(track->mirror, dataset) == NULL)
        return true;
    return family_reaches(track->claim.dataset, dataset);
}

/* `since` is the track's mark in the source. It advances only afterwards, so an interrupted call is
 * repeated. */
static int copy_inherited_ledgers(struct track *track, struct ledger_mark since)
{
    const struct connection *source = track->mirror->source.remote.connection;
    const uint64_t dataset = track->claim.dataset;
    const uint64_t since_ms =
        since.identity == ledger_identity(source, dataset) ? since.until_ms : 0;
    const struct kho_collection_info *ledger;
    int rc = 0;

    for (size_t i = 0; rc == 0 && (ledger = ledger_find(source, dataset, i)) != NULL; i++)
        if (passes_on(track, ledger))
            rc = copy_original_ledger(track, ledger->dataset, since_ms);
    return rc;
}

int protection_copy_ledgers(struct track *track)
{
    struct mirror *mirror = track->mirror;
    struct mirror_state *state = &track->claim.state;
    struct ledger entries = {0};
    const struct walk walk = {
        .visit = entry_visit, .arg = &entries, .proceed = session_proceeds, .proceed_arg = mirror};

    /* The mark is void if the target's ledgers are no longer those that got the entries
     * (R14.16). */
    uint64_t identity = ledger_identity(mirror->target.remote.connection, track->claim.dataset);
    struct ledger_mark mark =
        state->stored_in == identity ? state->stored : (struct ledger_mark){0};
    const struct ledger_mark since = mark;

    /* libuv caches the time while its loop is idle, and new timers would count from that. */
    uv_update_time(&mirror->source.remote.connection->loop);
    int rc = ledger_walk_since(walk, mirror->source.remote.connection, track->claim.dataset, &mark,
                               NULL);
    session_fail(mirror, &mirror->source, rc);

    if (rc == 0 && entries.refused > 0)
        rc =
            ops_fail(mirror->error, KHO_ETOOFAR,
                     "an erasure in the source is dated in the future; check this machine's clock");
    if (rc == 0 && entries.count > 0)
        rc = store_entries(track, with_heartbeat(&entries, mirror));
    if (rc == 0 && entries.count > 0)
        rc = copy_inherited_ledgers(track, since);

    /* The entries may have been made under a name that the mirror has never seen. */
    if (rc == 0 && entries.count > 0)
        rc = ledger_adopt_markers(session_target(mirror), track->claim.dataset, mirror->source.map,
                                  mirror->source.map_len, mirror->error);
    ledger_fini(&entries);
    if (rc != 0)
        return rc;

    /* If the target had no ledger before, storing the entries may just have created one. */
    state->stored = mark;
    state->stored_in =
        identity != 0 ? identity
                      : ledger_identity(mirror->target.remote.connection, track->claim.dataset);
    return 0;
}

int protection_erase(struct track *track, const char *name)
{
    struct mirror *mirror = track->mirror;
    struct connection *connection = session_target(mirror);
    uint64_t undeleted = 0;

    /* Copied deletions locate the erased records without a listing (R14.16). A new copy lacks the
     * old deletions, and a replaced collection gets none. */
    bool deletions_copied = !track->ledger_whole && !track->trash_unerased;
    int rc = ledger_apply_new(with_heartbeat(&track->ledger, mirror), connection, name,
                              deletions_copied, NULL, &undeleted, mirror->error);

    /* A record that was still live points to an erasure without a deletion in the source. That
     * means nothing if the stream is closed, because a copy in the trash gets no deletions. */
    if (track->records.from_id != 0 && undeleted > 0)
        track->claim.state.omitting_id = track->records.to_id;

    /* A replaced collection can have erased keys that the copy never had. */
    if (rc == 0)
        rc = erase_in_relatives(track, &track->ledger, track->claim.dataset);
    track->trash_unerased &= rc != 0;
    return rc;
}

int protection_repair_copies(const struct track *track)
{
    struct mirror *mirror = track->mirror;
    struct connection *connection = session_target(mirror);
    struct kho_policy policy = policy_of_cluster(connection);
    struct ledger entries = {0};
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < policy.collection_count; i++) {
        const struct kho_collection_info *one = &policy.collections[i];
        if (!is_reached(track, one, track->claim.dataset) || one->dataset == track->claim.dataset ||
            one->state == KHO_COLLECTION_LIVE)
            continue;

        if (entries.count == 0)
            rc = ledger_load(with_heartbeat(&entries, mirror), connection, track->claim.dataset,
                             mirror->error);
        if (rc == 0 && connection_has_collection(connection, one->name))
            rc = ledger_apply(&entries, connection, one->name, NULL, NULL, mirror->error);
    }

    ledger_fini(&entries);
    policy_fini(&policy);
    return rc;
}
