/* protection.c: see protection.h.
 *
 * The target may have grants and holds of its own on the copy, so the absence of one in the source
 * proves nothing. The mirror removes only what the source's previous map had, or what its trash
 * shows as released. The previous map is the stored one, and is replaced last. */
#include "client/ops/mirror/protection.h"

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/ops/base/memory.h"
#include "client/ops/copy/copy.h"
#include "client/ops/policy/plan.h"
#include "client/ops/policy/trust.h"

/* --- The policy ------------------------------------------------------------------------------- */

/* Reads the policy of the stored map. It stays empty unless that is an earlier map of the source.
 */
static int load_previous(struct track *track, struct kho_policy *ret_policy)
{
    struct mirror *mirror = track->mirror;
    struct side *source = &mirror->source;
    struct policy_source stored = {.len = 0};
    void *map;
    size_t chosen;
    int rc = mirror_map_load(&track->claim, &map, &stored.len);
    stored.bytes = map;
    if (policy_choose(source->remote.connection, &stored, 1, &chosen, ret_policy, NULL) == 0 &&
        (memcmp(stored.cluster, source->remote.cluster, sizeof stored.cluster) != 0 ||
         stored.epoch > source->epoch))
        policy_fini(ret_policy);
    free(map);
    return session_fail(mirror, &mirror->target, rc);
}

/* Returns the grant with the service and purpose of `model` on a data set's collection, or NULL. */
static const struct kho_grant *find_grant(const struct kho_policy *policy, uint64_t dataset,
                                          const struct kho_grant *model)
{
    const struct kho_collection_info *current = policy_current(policy, dataset);
    return current != NULL ? policy_grant(policy, current->name, model) : NULL;
}

/* Returns true if the source has removed, narrowed or shortened its counterpart of a grant. */
static bool is_withdrawn(const struct track *track, const struct kho_policy *previous,
                         const struct kho_grant *grant)
{
    uint64_t dataset = track->claim.dataset;
    const struct kho_grant *before = find_grant(previous, dataset, grant);
    const struct kho_grant *now = find_grant(&track->mirror->source.policy, dataset, grant);
    return before != NULL && (now == NULL || policy_grant_narrows(before, now));
}

static int match_rules(struct track *track, const struct kho_policy *previous)
{
    struct mirror *mirror = track->mirror;
    const struct kho_policy *target = &mirror->target.policy;
    const struct kho_collection_info *copy = policy_current(target, track->claim.dataset);
    const struct kho_collection_info *model =
        policy_current(&mirror->source.policy, track->claim.dataset);
    struct kho_policy wanted = {0};
    struct policy_plan plan;
    if (copy == NULL || model == NULL || copy->id != track->claim.state.copy_id)
        return 0;
    policy_add_collection(&wanted, copy);
    struct kho_collection_info *settings = &wanted.collections[0];
    *settings = mirror_settings(model, settings);
    for (size_t i = 0; i < target->grant_count; i++)
        if (target->grants[i].grant.collection == copy->id &&
            !is_withdrawn(track, previous, &target->grants[i].grant))
            *ARRAY_PUSH(wanted.grants, wanted.grant_count) = target->grants[i];
    struct connection *connection = mirror->target.remote.connection;
    int rc = policy_plan_init(&plan, connection, &wanted, 0, mirror->error);
    if (rc == 0 && plan.change_count > 0) {
        /* The plan must come from the map from which `wanted` has its grants. */
        bool current = policy_equal(&plan.current, target);
        mirror->target.epoch = 0;
        rc = current ? policy_plan_apply(&plan, session_target(mirror), mirror->error) : 0;
        rc = rc == 0 || rc == KHO_ECHANGED ? SESSION_AGAIN : rc;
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

static bool is_released(const struct side *source, const struct kho_policy *previous,
                        const char *hold)
{
    struct kho_map map;
    struct kho_map_collection one;
    bool was_held = is_sealed(policy_collection(previous, hold));
    if (policy_collection(&source->policy, hold) != NULL ||
        kho_map_decode(source->map, source->map_len, &map) != 0)
        return false;
    for (uint32_t i = 0; !was_held && i < map.collection_count; i++) {
        kho_map_collection(&map, i, &one);
        was_held = strcmp(one.former_name, hold) == 0;
    }
    return was_held;
}

static int match_releases(struct track *track, const struct kho_policy *previous)
{
    struct mirror *mirror = track->mirror;
    for (size_t i = 0; i < mirror->target.policy.collection_count; i++) {
        const struct kho_collection_info *hold = &mirror->target.policy.collections[i];
        if (hold->kind != KHO_COLLECTION_HOLD || hold->dataset != track->claim.dataset ||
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

int protection_match_policy(struct track *track)
{
    struct mirror *mirror = track->mirror;
    const struct side *source = &mirror->source;
    struct kho_policy previous = {0};
    bool changed = track->policy_serial != source->policy_serial;
    int rc = changed ? load_previous(track, &previous) : 0;
    if (rc == 0)
        rc = match_rules(track, &previous);
    if (rc == 0)
        rc = match_releases(track, &previous);
    policy_fini(&previous);
    if (rc == 0 && changed)
        rc = session_fail(mirror, &mirror->target,
                          mirror_map_store(&track->claim, source->map, source->map_len));
    if (rc == 0)
        track->policy_serial = source->policy_serial;
    return rc;
}

/* --- Holds ------------------------------------------------------------------------------------ */

int protection_match_holds(struct track *track)
{
    struct mirror *mirror = track->mirror;
    for (size_t i = 0; i < mirror->source.policy.collection_count; i++) {
        const struct kho_collection_info *hold = &mirror->source.policy.collections[i];
        if (!is_sealed(hold) || hold->dataset != track->claim.dataset)
            continue;
        const struct kho_collection_info *copy =
            policy_collection(&mirror->target.policy, hold->name);
        /* A take-over in the source moves the incoming collection's holds to this data set. */
        if (copy != NULL && copy->dataset != hold->dataset)
            return session_set_dataset(mirror, hold->name, hold->dataset);
        if (is_sealed(copy))
            continue;
        if (track->hold_since_ms == 0)
            track->hold_since_ms = wall_clock_ms();
        if (copy == NULL)
            return session_create(mirror, hold->name, *hold);
        /* A hold never changes, so an interrupted copy simply gets all records again. */
        stream_open(mirror, &track->hold, hold, copy, &(struct kho_feed_cursor){{0}});
        return 0;
    }
    stream_close(&track->hold);
    track->hold_since_ms = 0;
    return 0;
}

static int write_hold_page(struct track *track, const struct page *page)
{
    static const struct ledger none; /* an erasure never touches a hold */
    return stream_write(track->mirror, &track->hold, page, &none);
}

int protection_copy_hold(struct track *track)
{
    struct ops_error *error = track->mirror->error;
    int rc = stream_read(track, &track->hold, write_hold_page);
    if (rc == KHO_EDENIED)
        return ops_fail(error, rc,
                        "cannot read the hold %s; the mirror's grant of 'list' needs the purpose "
                        "'mirror'",
                        track->hold.from);
    if (rc <= 0)
        return rc;
    stream_close(&track->hold);
    rc = session_set_state(track->mirror, track->hold.to, KHO_COLLECTION_LIVE);
    if (rc == SESSION_AGAIN)
        session_announce(track, MIRROR_HELD);
    return rc;
}

/* --- Erasures --------------------------------------------------------------------------------- */

int protection_load_ledgers(struct track *track, uint64_t dataset)
{
    return ledger_load(&track->ledger, session_target(track->mirror), dataset,
                       track->mirror->error);
}

static int add_entries(struct track *track, const struct page *page)
{
    size_t refused = track->ledger.refused;
    for (size_t i = 0; i < page->completion.count; i++) {
        const struct kho_result *entry = &page->completion.records[i];
        track->ledger_unstored |= ledger_add(&track->ledger, entry->key, entry->key_len);
    }
    if (track->ledger.refused == refused)
        return 0;
    return ops_fail(track->mirror->error, KHO_ETOOFAR,
                    "an erasure in the source is dated in the future; check this machine's clock");
}

/* Reads a ledger of the source up to the end of a round. */
static int read_ledger(struct track *track, const struct kho_collection_info *ledger,
                       struct kho_feed_cursor *cursor)
{
    struct stream stream = {.from_id = 0};
    int rc = 0;
    stream_open(track->mirror, &stream, ledger, NULL, cursor);
    while (rc == 0)
        rc = stream_read(track, &stream, add_entries);
    if (rc > 0)
        *cursor = stream.pages.cursor;
    stream_close(&stream);
    if (rc != KHO_ECURSOR)
        return rc < 0 ? rc : 0;
    *cursor = (struct kho_feed_cursor){{0}};
    return SESSION_AGAIN;
}

int protection_copy_ledgers(struct track *track)
{
    struct mirror *mirror = track->mirror;
    const struct kho_collection_info *ledger;
    int rc = 0;
    for (size_t i = 0; rc == 0 && (ledger = ledger_find(mirror->source.remote.connection,
                                                        track->claim.dataset, i)) != NULL;
         i++) {
        if (i == track->ledger_count)
            (void)ARRAY_PUSH(track->ledger_cursors, track->ledger_count);
        rc = read_ledger(track, ledger, &track->ledger_cursors[i]);
    }
    if (rc != 0 || !track->ledger_unstored)
        return rc;
    track->claim.state.erasing = 1;
    rc = session_save(track);
    if (rc == 0)
        rc = ledger_store(&track->ledger, session_target(mirror), track->claim.dataset,
                          mirror->error);
    track->ledger_unstored = rc != 0;
    return rc;
}

static void heartbeat_cb(void *mirror, const struct ops_progress *progress)
{
    (void)progress;
    (void)session_heartbeat(mirror); /* the next step notices a failure too */
}

int protection_erase(struct track *track, const char *name)
{
    struct mirror *mirror = track->mirror;
    const struct ops_observer observer = {.progress = heartbeat_cb, .arg = mirror};
    struct connection *connection = session_target(mirror);
    int rc = ledger_apply_new(&track->ledger, connection, name, &observer, NULL, mirror->error);
    /* A replaced collection can have erased keys that the copy never had. */
    if (rc == 0)
        rc = ledger_apply_to_trash(&track->ledger, connection, track->claim.dataset, &observer,
                                   mirror->error);
    track->trash_unerased &= rc != 0;
    return rc;
}
