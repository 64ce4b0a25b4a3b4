/* promote.c: see promote.h.
 *
 * A promotion becomes the holder of each copy's state, so that a mirror that was only paused stops
 * when it wakes. The states stay, and tell a later mirror that its source is outdated.
 *
 * Failure: nothing before the change of the map prevents another attempt, or the mirror's return.
 */
#include "client/tools/ops/mirror/promote.h"

#include <errno.h>
#include <time.h>

#include <internal/base/family.h>
#include <internal/base/period.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/erasure/ledger.h"
#include "client/tools/ops/mirror/omission.h"
#include "client/tools/ops/mirror/source_check.h"
#include "client/tools/ops/policy/lock_rules.h"
#include "client/tools/ops/policy/policy.h"

/* --- Forgetting a mirror ---------------------------------------------------------------------- */

struct forgotten {
    size_t now;    /* the reports that this run has deleted */
    size_t before; /* those that were deleted earlier, and still have their tombstones */
};

/* Deletes a report, and counts it if it has existed. */
static int forget_report(struct remote *remote, const char *prefix, const char *name,
                         struct forgotten *count)
{
    char key[HEALTH_KEY_SIZE];
    const struct kho_item item = reserved_item(health_key(prefix, name, key), NULL);
    const struct kho_request get = {
        .operation = KHO_OP_GET, .collection = HEALTH_COLLECTION, .items = &item, .count = 1};
    struct kho_completion got = {0};
    int rc = remote_call(remote, get, &got);
    if (rc == KHO_ENOTFOUND && got.count == 1 && got.records[0].version.counter != 0)
        count->before++;
    kho_completions_release(&got, 1);
    if (rc == KHO_ENOTFOUND || rc == KHO_ENOCOLLECTION)
        return 0;

    count->now++;
    return remote_report(remote, prefix, name, NULL, true);
}

static int check_forgotten_names(const struct kho_policy *policy, const char *const *names,
                                 struct ops_error *error)
{
    for (; *names != NULL; names++) {
        const struct kho_collection_info *one = policy_collection(policy, *names);
        if (one == NULL)
            return ops_no_collection(error, *names);
        if (one->state == KHO_COLLECTION_MIRRORED)
            return ops_fail(error, OPS_EUSAGE,
                            "'%s' is a mirror's copy; name the source with --cluster, or drop the "
                            "copy if its mirror has ended",
                            *names);
    }
    return 0;
}

static int forget_reports(struct remote *remote, const struct kho_policy *policy,
                          const char *const *names, struct forgotten *count,
                          struct ops_error *error)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < policy->collection_count; i++) {
        const struct kho_collection_info *one = &policy->collections[i];
        if (collection_names_select(names, one->name) &&
            (names[0] != NULL || one->state == KHO_COLLECTION_LIVE))
            rc = forget_report(remote, HEALTH_PREFIX_MIRROR, one->name, count);
    }
    for (size_t i = 0; rc == 0 && names[0] == NULL && i < KHO_COUNT_OF(health_targets); i++)
        rc = forget_report(remote, HEALTH_TARGET_MIRROR, health_targets[i], count);

    if (rc == 0)
        return 0;
    return ops_fail(error, rc, "cannot forget the mirror: %s", remote_strerror(remote, rc));
}

int mirror_forget(struct remote *remote, const char *const *names, bool *ret_changed,
                  struct ops_error *error)
{
    remote_refresh(remote);
    struct kho_policy policy = policy_of_cluster(remote->connection);
    bool was_target = policy_collection(&policy, MIRROR_COLLECTION) != NULL;
    struct forgotten count = {.now = 0};

    /* All names are checked first, so that a mistyped one changes nothing. */
    int rc = check_forgotten_names(&policy, names, error);
    if (rc == 0)
        rc = forget_reports(remote, &policy, names, &count, error);
    policy_fini(&policy);
    if (rc != 0)
        return rc;

    if (count.now == 0 && was_target)
        return ops_fail(error, OPS_EUSAGE,
                        "this cluster has been a mirror's target, and has no report to forget; "
                        "name the source with --cluster");
    if (count.now == 0 && count.before == 0)
        return ops_fail(error, KHO_ENOTFOUND,
                        "this cluster has no report of such a mirror, and has not recently "
                        "forgotten one; check that --cluster names the source, whose 'kho status' "
                        "shows its mirrors");

    *ret_changed = count.now > 0;
    return 0;
}

/* --- The copies and their policy -------------------------------------------------------------- */

static int add_copy(struct promotion *promotion, const struct kho_collection_info *collection,
                    struct ops_error *error)
{
    struct promotion_copy *copy = ARRAY_PUSH(promotion->copies, promotion->copy_count);
    snprintf(copy->name, sizeof copy->name, "%s", collection->name);
    copy->claim = (struct mirror_claim){&promotion->holder, .dataset = collection->dataset};
    int rc = mirror_claim_load(&copy->claim);
    if (rc == 0 && promotion->refusal.status == 0)
        rc = mirror_claim_await(&copy->claim);
    mirror_state_adopt(&copy->claim.state, collection->id);

    /* A running mirror prevents the promotion, but not its plan. */
    if (rc == -EBUSY) {
        mirror_claim_fail(&copy->claim, rc, &promotion->refusal);
        return 0;
    }
    return rc == 0 ? 0 : mirror_claim_fail(&copy->claim, rc, error);
}

static int select_copies(struct promotion *promotion, const struct kho_policy *target,
                         struct ops_error *error)
{
    const char *const *names = promotion->options->names;
    const char *missing = NULL;
    int rc = 0;

    /* Check all names first, because add_copy() may have to wait for another holder. */
    for (size_t i = 0; names[i] != NULL; i++) {
        const struct kho_collection_info *one = policy_collection(target, names[i]);
        missing = one == NULL || one->state != KHO_COLLECTION_MIRRORED ? names[i] : missing;
    }

    for (size_t i = 0; rc == 0 && missing == NULL && i < target->collection_count; i++)
        if (target->collections[i].state == KHO_COLLECTION_MIRRORED &&
            collection_names_select(names, target->collections[i].name))
            rc = add_copy(promotion, &target->collections[i], error);
    if (rc != 0 || promotion->copy_count > 0)
        return rc;

    return ops_fail(error, KHO_ENOCOLLECTION,
                    "this cluster has no complete mirror of %s; check that --cluster names the "
                    "target, and that it is not promoted already",
                    missing != NULL ? missing : "any collection");
}

/* Chooses the newest of the maps that are stored with the copies. */
static int choose_policy(struct promotion *promotion, struct kho_policy *ret_policy,
                         struct ops_error *error)
{
    struct policy_source *maps = abort_if_null(calloc(promotion->copy_count, sizeof *maps));
    size_t chosen = 0;
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < promotion->copy_count; i++) {
        struct promotion_copy *copy = &promotion->copies[i];
        rc = mirror_load_map(&copy->claim, &maps[i]);
        if (rc != 0)
            mirror_claim_fail(&copy->claim, rc, error);
    }
    if (rc == 0)
        rc = policy_choose(promotion->holder.target->connection, maps, promotion->copy_count,
                           &chosen, ret_policy, error);

    for (size_t i = 0; rc == 0 && i < promotion->copy_count; i++) {
        const struct promotion_copy *copy = &promotion->copies[i];
        if (memcmp(copy->claim.state.source, maps[chosen].cluster, sizeof maps->cluster) != 0)
            rc = ops_fail(error, OPS_EUSAGE,
                          "%s and the newest policy come from different clusters; name the "
                          "collections of one source",
                          copy->name);
        /* An older policy could bring back a grant that was withdrawn. */
        else if (maps[i].refusal != NULL && maps[i].epoch > maps[chosen].epoch)
            rc = ops_fail(error, KHO_EUNSIGNED, "the newest policy, of %s, is refused: %s",
                          copy->name, maps[i].refusal);
    }
    if (rc == KHO_EUNSIGNED)
        ops_detail(error, "--no-rules promotes without the source's grants, limits, auditors and "
                          "revocations, for example if the source has another CA");

    /* The origin outlives the encoded maps, so it must not point to one. */
    promotion->origin = maps[chosen];
    promotion->origin.bytes = NULL;
    for (size_t i = 0; i < promotion->copy_count; i++)
        free((void *)maps[i].bytes);
    free(maps);
    return rc;
}

/* --- The plan --------------------------------------------------------------------------------- */

/* Access that only one cluster gives, and what the promotion does with it. */
enum difference { NOT_ADOPTED, REMOVED, KEPT };

/* Warns of a difference. `words` follow "kho NOUN add" or "kho NOUN rm" in the command that
 * reverses the outcome. */
static void warn_of(const struct promotion *promotion, enum difference difference, const char *noun,
                    const char *subject, const char *words)
{
    static const char *const outcomes[] = {
        [NOT_ADOPTED] = "is not adopted, because the target may have withdrawn it; to adopt it",
        [REMOVED] = "is withdrawn, because the source does not have it; to undo that afterwards",
        [KEPT] = "stays, although the source may have withdrawn it; to remove it"};
    ops_warn(promotion->options->observer, "warning: the %s's %s %s %s, run: kho %s %s %s%s",
             difference == NOT_ADOPTED ? "source" : "target", noun, subject, outcomes[difference],
             noun, difference == KEPT ? "rm" : "add", words, promotion->options->cluster_options);
}

/* Warns of a grant on the collection `name`, unless it has expired. Returns true if it has
 * warned. */
static bool warn_of_grant(const struct promotion *promotion, enum difference difference,
                          const char *name, const struct kho_grant *grant)
{
    struct small_text rights, until;
    if (grant->until_s <= (uint64_t)time(NULL))
        return false;

    const struct key_text purpose = shell_word(grant->purpose);
    char *subject = ops_format("to %s on %s", grant->service, name);
    char *words = difference == KEPT
                      ? ops_format("%s %s --purpose %s", grant->service, name, purpose.text)
                      : ops_format("%s %s %s --purpose %s --until '%s'", grant->service, name,
                                   policy_rights_text(grant->rights, &rights), purpose.text,
                                   clock_time(grant->until_s * 1000, true, &until));

    warn_of(promotion, difference, "grant", subject, words);
    free(subject);
    free(words);
    return true;
}

/* Adds the source's grants on `source_name` as grants on the target's collection `name`. Unless the
 * admin has accepted them, they give no more than the target's own. */
static void want_grants(struct promotion *promotion, const struct kho_policy *target,
                        const char *name, const struct kho_policy *source, const char *source_name)
{
    struct kho_policy *wanted = &promotion->wanted;
    size_t first = wanted->grant_count;
    policy_copy_grants(wanted, name, source, source_name);
    for (size_t i = wanted->grant_count; !promotion->options->accept_grants && i-- > first;) {
        struct kho_grant *grant = &wanted->grants[i].grant;
        const struct kho_grant *own = policy_grant(target, name, grant);
        if (!policy_grant_narrows(grant, own))
            continue;

        promotion->left_out |= warn_of_grant(promotion, NOT_ADOPTED, name, grant);
        if (!policy_grant_restrict(grant, own))
            wanted->grants[i] = wanted->grants[--wanted->grant_count];
    }
}

/* Adds a copy as a LIVE collection. If the source has dropped it, its grants went with it. */
static void want_copy(struct promotion *promotion, const struct kho_policy *target,
                      const struct kho_policy *source, const char *name)
{
    struct kho_policy *wanted = &promotion->wanted;
    struct kho_collection_info *copy =
        policy_add_collection(wanted, policy_collection(target, name));
    const struct kho_collection_info *model = policy_current(source, copy->dataset);
    const struct kho_collection_info own = *copy;
    if (model != NULL)
        *copy = mirror_settings(model, copy);
    copy->state = KHO_COLLECTION_LIVE;

    /* The mirror passes a longer lock on only after the earlier deletions (R20). */
    if (period_ms(copy->locked_for_s) > period_ms(own.locked_for_s)) {
        lock_rules_adopt(copy, &own);
        ops_incomplete(promotion->options->observer,
                       "warning: %s does not get the source's new lock, because it may lack "
                       "earlier erasures; repeat those, and then lock it with 'kho collection set "
                       "--locked-for'",
                       name);
    }

    if (promotion->options->without_rules)
        policy_copy_grants(wanted, name, target, name);
    else if (model != NULL)
        want_grants(promotion, target, name, source, model->name);
}

static void warn_of_hold(const struct promotion *promotion, const char *name)
{
    ops_incomplete(
        promotion->options->observer,
        "warning: the hold %s was not copied completely; place it again with 'kho hold add' "
        "before its records expire",
        name);
}

/* Returns true if a copy in the data set's family is promoted. */
static bool promotes_relative(const struct promotion *promotion, uint64_t dataset)
{
    for (size_t i = 0; i < promotion->copy_count; i++)
        if (family_akin(promotion->copies[i].claim.dataset, dataset))
            return true;
    return false;
}

/* Gives the holds of the promoted families their grants. If all copies are promoted, that includes
 * the holds that have outlived their collections. */
static void want_holds(struct promotion *promotion, const struct kho_policy *target,
                       const struct kho_policy *source)
{
    for (size_t i = 0; i < source->collection_count; i++) {
        const struct kho_collection_info *hold = &source->collections[i];
        const struct kho_collection_info *copy = policy_collection(target, hold->name);
        bool is_orphan =
            promotion->options->names[0] == NULL && policy_current(source, hold->dataset) == NULL;
        if (hold->kind != KHO_COLLECTION_HOLD || hold->state != KHO_COLLECTION_LIVE ||
            (!is_orphan && !promotes_relative(promotion, hold->dataset)))
            continue;

        if (copy == NULL || copy->state != KHO_COLLECTION_LIVE) {
            warn_of_hold(promotion, hold->name);
            continue;
        }

        policy_add_collection(&promotion->wanted, copy);
        want_grants(promotion, target, hold->name, source, hold->name);
    }
}

/* Returns true if the service has a grant on a collection of `policy` that is promoted, or with
 * `promoted` false on one that is LIVE already. The reserved collections do not count. */
static bool service_uses(const struct promotion *promotion, const struct kho_policy *policy,
                         const char *service, bool promoted)
{
    for (size_t i = 0; i < policy->grant_count; i++) {
        const char *name = policy->grants[i].collection;
        if (strcmp(policy->grants[i].grant.service, service) == 0 &&
            !collection_is_reserved(name) &&
            (promoted ? policy_collection(&promotion->wanted, name) != NULL
                      : policy_collection(policy, name)->state == KHO_COLLECTION_LIVE))
            return true;
    }
    return false;
}

/* Adds all limits that the cluster will have, and the source's revocations. */
static void want_cluster_wide(struct promotion *promotion, const struct kho_policy *target,
                              const struct kho_policy *source)
{
    struct kho_policy *wanted = &promotion->wanted;

    /* A limit of the target is dropped only if the source's rules are adopted, and the service uses
     * promoted collections but none that is LIVE already. */
    for (size_t i = 0; i < target->limit_count; i++) {
        const char *service = target->limits[i].service;
        if (promotion->options->without_rules || service_uses(promotion, target, service, false) ||
            !service_uses(promotion, wanted, service, true))
            *ARRAY_PUSH(wanted->limits, wanted->limit_count) = target->limits[i];
    }

    /* A later limit of a service replaces an earlier one. */
    for (size_t i = 0; i < source->limit_count; i++)
        if (!service_uses(promotion, target, source->limits[i].service, false))
            *ARRAY_PUSH(wanted->limits, wanted->limit_count) = source->limits[i];
    policy_add_revocations(wanted, source->revocations, source->revocation_count);
}

static bool has_auditor(const struct kho_policy *policy, const char *name)
{
    for (size_t i = 0; i < policy->auditor_count; i++)
        if (strcmp(policy->auditors[i].name, name) == 0)
            return true;
    return false;
}

/* Chooses the auditors. One that only the source has needs the admin's consent. One that only the
 * target has stays with `keeps_own` or `without_rules`, or if there would be none otherwise. */
static void want_auditors(struct promotion *promotion, const struct kho_policy *target,
                          const struct kho_policy *source)
{
    const struct promotion_options *options = promotion->options;
    struct kho_policy *wanted = &promotion->wanted;
    for (size_t i = 0; i < source->auditor_count; i++) {
        const char *name = source->auditors[i].name;
        if (options->accept_grants || has_auditor(target, name))
            *ARRAY_PUSH(wanted->auditors, wanted->auditor_count) = source->auditors[i];
        else
            warn_of(promotion, NOT_ADOPTED, "auditor", name, name);
    }

    /* After the removal of the last auditor, no collector could free the logs (R13). */
    bool keeps_own = promotion->keeps_own || wanted->auditor_count == 0;
    for (size_t i = 0; i < target->auditor_count; i++) {
        const char *name = target->auditors[i].name;
        if (!options->without_rules && !has_auditor(source, name))
            warn_of(promotion, keeps_own ? KEPT : REMOVED, "auditor", name, name);
        if (keeps_own || options->without_rules)
            *ARRAY_PUSH(wanted->auditors, wanted->auditor_count) = target->auditors[i];
    }
}

/* Adds the grants with which the jobs report. */
static void want_health(struct promotion *promotion, const struct kho_policy *target,
                        const struct kho_policy *source)
{
    const char *name = HEALTH_COLLECTION;
    const struct kho_collection_info *reserved = policy_collection(target, name);
    struct kho_policy *wanted = &promotion->wanted;
    if (reserved == NULL || promotion->options->without_rules)
        return;

    policy_add_collection(wanted, reserved);
    want_grants(promotion, target, name, source, name);

    /* If the source's grants give a job of the target less than it has, it keeps its grant only
     * with `keeps_own`. */
    for (size_t i = 0; i < target->grant_count; i++) {
        const struct kho_grant *own = &target->grants[i].grant;
        struct kho_grant *common = policy_grant(wanted, name, own);
        if (own->collection != reserved->id || !policy_grant_narrows(own, common))
            continue;
        if (!promotion->keeps_own) {
            warn_of_grant(promotion, REMOVED, name, own);
        } else if (common != NULL) {
            *common = *own;
        } else {
            *ARRAY_PUSH(wanted->grants, wanted->grant_count) = target->grants[i];
            warn_of_grant(promotion, KEPT, name, own);
        }
    }
}

/* Adds the source's grants on the CSV headers if the admin has accepted them, and otherwise warns
 * of them. The target's own always stay. A cluster has that collection only once it needs it, so a
 * failback would otherwise withdraw grants that the spare site could never have had. */
static void want_layouts(struct promotion *promotion, const struct kho_policy *target,
                         const struct kho_policy *source)
{
    const char *name = LAYOUT_COLLECTION;
    const struct kho_collection_info *layouts = policy_collection(target, name);
    struct kho_policy *wanted = &promotion->wanted;
    if (layouts == NULL)
        return;

    if (!promotion->options->accept_grants) {
        for (size_t i = 0; i < source->grant_count; i++) {
            const struct kho_grant *grant = &source->grants[i].grant;
            if (strcmp(source->grants[i].collection, name) == 0 &&
                policy_grant(target, name, grant) == NULL)
                warn_of_grant(promotion, NOT_ADOPTED, name, grant);
        }
        return;
    }

    policy_add_collection(wanted, layouts);
    policy_copy_grants(wanted, name, source, name);
    for (size_t i = 0; i < target->grant_count; i++) {
        const struct kho_grant *own = &target->grants[i].grant;
        if (own->collection == layouts->id && policy_grant(wanted, name, own) == NULL)
            *ARRAY_PUSH(wanted->grants, wanted->grant_count) = target->grants[i];
    }
}

/* Warns of each copy that lacks records from before its lag. */
static void warn_of_omissions(const struct promotion *promotion, const struct kho_policy *target)
{
    const struct connection *connection = promotion->holder.target->connection;
    for (size_t i = 0; i < promotion->copy_count; i++) {
        const struct promotion_copy *copy = &promotion->copies[i];
        const uint32_t id = policy_collection(target, copy->name)->id;
        if (copy->claim.state.omitting_id == id)
            ops_incomplete(promotion->options->observer,
                           "warning: the ledger has kept live records of the source out of %s; if "
                           "no receipts explain them, restore them from a backup",
                           copy->name);
        if (omission_has_loss(connection, id))
            ops_incomplete(promotion->options->observer,
                           "warning: %s lacks the records whose loss this cluster has accepted; "
                           "let the mirror fill a new copy first, or restore them from a backup",
                           copy->name);
    }
}

static void warn_of_collection(const struct promotion *promotion, const char *name)
{
    ops_incomplete(promotion->options->observer,
                   "warning: %s has no complete copy here; restore it from a backup", name);
}

/* Without the source's policy, only the target's unfinished copies show what is missing. */
static void warn_of_unfinished(struct promotion *promotion, const struct kho_policy *target)
{
    bool promotes_all = promotion->options->names[0] == NULL;
    for (size_t i = 0; i < target->collection_count; i++) {
        const struct kho_collection_info *one = &target->collections[i];
        if (one->state != KHO_COLLECTION_FILLING)
            continue;

        if (one->kind == KHO_COLLECTION_HOLD &&
            (promotes_all || promotes_relative(promotion, one->dataset)))
            warn_of_hold(promotion, one->name);

        /* A first copy has a reserved name, and only its state has that of the collection. */
        char staging[COLLECTION_NAME_SIZE];
        struct mirror_claim claim = {.holder = &promotion->holder, .dataset = one->dataset};
        if (promotes_all && policy_current(target, one->dataset) == NULL &&
            strcmp(one->name, mirror_staging_name(one->dataset, staging)) == 0) {
            bool is_named = mirror_claim_load(&claim) == 0 && claim.state.name[0] != '\0';
            warn_of_collection(promotion, is_named ? claim.state.name : one->name);
        }
    }
}

static void warn_of_uncopied(const struct promotion *promotion, const struct kho_policy *target,
                             const struct kho_policy *source)
{
    for (size_t i = 0; promotion->options->names[0] == NULL && i < source->collection_count; i++) {
        const struct kho_collection_info *one = &source->collections[i];
        if (one->state == KHO_COLLECTION_LIVE && !collection_is_reserved(one->name) &&
            policy_current(target, one->dataset) == NULL)
            warn_of_collection(promotion, one->name);
    }
}

int promotion_init(struct promotion *promotion, struct remote *remote,
                   const struct promotion_options *options, struct ops_error *error)
{
    *promotion = (struct promotion){.options = options};
    mirror_holder_init(&promotion->holder, remote);
    remote_refresh(remote);

    struct kho_policy target = policy_of_cluster(remote->connection), source = {0};
    int rc = select_copies(promotion, &target, error);
    if (rc == 0 && !options->without_rules)
        rc = choose_policy(promotion, &source, error);

    /* The connection's loop has not run since, so its map is still that of `target`. */
    for (size_t i = 0; rc == 0 && i < promotion->copy_count; i++)
        want_copy(promotion, &target, &source, promotion->copies[i].name);
    if (rc == 0 && options->without_rules)
        warn_of_unfinished(promotion, &target);
    if (rc == 0) {
        warn_of_uncopied(promotion, &target, &source);
        warn_of_omissions(promotion, &target);
        want_holds(promotion, &target, &source);
    }

    /* A promotion cannot be repeated, so a forgotten option must not lock out every service. */
    if (promotion->refusal.status == 0 && promotion->left_out && promotion->wanted.grant_count == 0)
        ops_fail(&promotion->refusal, OPS_EUSAGE,
                 "no service could use the copies, because they have none of the source's "
                 "grants; add those that should apply, or adopt all with --accept-grants");

    /* The collections that the target already serves need its auditors and its jobs. */
    promotion->keeps_own = options->accept_grants;
    for (size_t i = 0; i < target.collection_count; i++)
        promotion->keeps_own |= target.collections[i].state == KHO_COLLECTION_LIVE &&
                                !collection_is_reserved(target.collections[i].name);

    if (rc == 0) {
        want_cluster_wide(promotion, &target, &source);
        want_auditors(promotion, &target, &source);
        want_health(promotion, &target, &source);
        want_layouts(promotion, &target, &source);

        /* libuv caches the time while its loop is idle, and new timers would count from that. */
        uv_update_time(&remote->connection->loop);
        rc = policy_plan_init(&promotion->plan, remote->connection, &promotion->wanted,
                              POLICY_SET_STATES | POLICY_REPLACE_CLUSTER_WIDE | POLICY_RECOVER,
                              error);
    }

    policy_fini(&target);
    policy_fini(&source);

    if (rc == 0)
        rc = source_check(promotion, error);

    /* A running mirror may be changing what has failed, so the admin must stop that first. */
    if (rc != 0 && promotion->refusal.status == -EBUSY)
        return ops_fail(error, -EBUSY, "%s", promotion->refusal.message);
    return rc;
}

/* --- Committing ------------------------------------------------------------------------------- */

/* Stops any mirror of the copy, and finishes its erasures. */
static int secure_copy(struct promotion *promotion, struct promotion_copy *copy,
                       struct ops_error *error)
{
    struct remote *remote = promotion->holder.target;
    struct ledger ledger = {0};

    /* Without a stored state, there is no holder to stop, and no erasure is noted as unfinished. */
    if (copy->claim.version.counter == 0)
        return 0;

    /* Become the holder, so that a mirror that was only paused fails at its next save. */
    int rc = mirror_claim_save(&copy->claim);
    if (rc != 0)
        return mirror_claim_fail(&copy->claim, rc, error);
    if (!copy->claim.state.erasing)
        return 0;

    remote_refresh(remote);
    struct ledger_mark mark = copy->claim.state.applied;

    /* Without a valid mark, there may be entries that the mirror has not read from its source.
     * Their deletions may not have been copied, so they cannot replace a listing (R14.16). */
    bool deletions_copied =
        copy->claim.state.deletions_copied &&
        mark.identity == ledger_identity(remote->connection, copy->claim.dataset);

    rc = ledger_load_since(&ledger, remote->connection, copy->claim.dataset, &mark, error);
    if (rc == 0)
        rc = ledger_apply_new(&ledger, remote->connection, copy->name, deletions_copied,
                              promotion->options->observer, NULL, error);
    ledger_fini(&ledger);
    return rc;
}

/* Removes what the mirror leaves behind. The promotion stands even if that fails. */
static void clean_up(struct promotion *promotion, struct promotion_copy *copy)
{
    struct remote *remote = promotion->holder.target;
    char staging[COLLECTION_NAME_SIZE];
    int rc = remote_report(remote, HEALTH_PREFIX_MIRROR, copy->name, NULL, true);
    if ((rc == 0 || rc == KHO_ENOCOLLECTION) && copy->claim.state.staging_id != 0)
        rc = remote_drop(remote, mirror_staging_name(copy->claim.dataset, staging));
    if (copy->claim.version.counter != 0)
        (void)mirror_claim_release(&copy->claim); /* otherwise the next holder waits briefly */

    if (rc != 0 && rc != KHO_ENOCOLLECTION)
        ops_incomplete(promotion->options->observer,
                       "warning: %s is promoted, but its lag or an incomplete copy may remain: %s",
                       copy->name, remote_strerror(remote, rc));
}

int promotion_commit(struct promotion *promotion, struct ops_error *error)
{
    KHO_ASSERT(promotion->refusal.status == 0);
    struct remote *remote = promotion->holder.target;
    int rc = 0;

    /* Erased records must be gone before the copies become LIVE. */
    for (size_t i = 0; rc == 0 && i < promotion->copy_count; i++)
        rc = secure_copy(promotion, &promotion->copies[i], error);

    remote_refresh(remote);
    if (rc == 0)
        rc = policy_plan_apply(&promotion->plan, remote->connection, error);

    for (size_t i = 0; rc == 0 && i < promotion->copy_count; i++) {
        struct promotion_copy *copy = &promotion->copies[i];
        remote_log_source(remote, copy->name, copy->claim.state.source, false,
                          promotion->options->observer);
        if (copy->source_is_lost)
            remote_declare_lost(remote, copy->claim.state.source);
        clean_up(promotion, copy);
    }
    return rc;
}

void promotion_fini(struct promotion *promotion)
{
    free(promotion->copies);
    policy_plan_fini(&promotion->plan);
    policy_fini(&promotion->wanted);
}
