/* restore_plan.c: see restore_plan.h.
 *
 * The plan has one item per collection, and a policy that creates those to copy in the state
 * FILLING. The whole cluster is restored under the final names. A single collection is filled under
 * a temporary name, so that it never writes to an existing collection.
 *
 * Failure: the plan refuses what it can foresee, before anything is restored. That includes a
 * damaged ledger. The blocks of the other points are verified later. */
#include "client/tools/ops/backup/restore/restore_plan.h"

#include <errno.h>
#include <inttypes.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/family.h>
#include <internal/base/mutation.h>
#include <internal/base/period.h>

#include "client/lib/object/head.h"
#include "client/tools/ops/backup/create/recovery_point.h"
#include "client/tools/ops/backup/restore/distrust.h"
#include "client/tools/ops/backup/restore/erasures.h"
#include "client/tools/ops/backup/restore/namesake.h"
#include "client/tools/ops/backup/restore/repetition.h"
#include "client/tools/ops/backup/restore/restore_mirror.h"
#include "client/tools/ops/backup/restore/restore_room.h"
#include "client/tools/ops/backup/restore/selection.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/rules.h"
#include "client/tools/ops/cluster/unused_copy.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/policy/lock_rules.h"
#include "client/tools/ops/policy/policy.h"

static const struct inventory_head *target_head(const struct restore_plan *plan)
{
    return &plan->inventory.heads[0];
}

static const struct kho_collection_info *in_target(const struct restore_plan *plan,
                                                   const char *name)
{
    return policy_collection(&target_head(plan)->policy, name);
}

struct kho_map restore_head_map(const struct restore_plan *plan, const struct inventory_head *head)
{
    struct kho_map map = policy_map(plan->remote.connection);
    const int decoded =
        head->source != NULL ? kho_map_decode(head->source->bytes, head->source->len, &map) : 0;
    KHO_ASSERT(decoded == 0);
    return map;
}

/* --- The journal ------------------------------------------------------------------------------ */

/* "until" is the id of the chain's last point, plus the times of --at and --trust-until. "point"
 * is how far the number of the position's point is above that of the chain's full point. */
#define JOURNAL_FORMAT "collection %" PRIx32 " until %" PRIx64 " point %" PRIu32 " blocks %" PRIu64

/* Returns the field "until" for a chain of the item that ends with the point `last`. */
static uint64_t journal_until(const struct restore_plan *plan, const struct restore_item *item,
                              const struct point *last)
{
    return last->id + item->chain.before_ms + plan->options->trust_until_ms;
}

/* Gets the item's record, or puts `value` if that is not NULL. */
static int journal_call(struct restore_plan *plan, const struct restore_item *item,
                        const char *value, struct kho_completion *ret_completion)
{
    bool whole = plan->options->collection == NULL;
    char key[HEALTH_KEY_SIZE];
    const struct kho_item record =
        reserved_item(health_key(whole ? "" : HEALTH_PREFIX_RESTORE, item->name, key), value);
    const struct kho_request request = {.operation = value != NULL ? KHO_OP_PUT : KHO_OP_GET,
                                        .collection = whole ? RESTORE_JOURNAL : HEALTH_COLLECTION,
                                        .items = &record,
                                        .count = 1};
    return remote_call(&plan->remote, request, ret_completion);
}

/* Sets the item's position to the point with this number, which the chain has. Pruning may have
 * merged that point with others since, so an unfinished merged point begins again. */
static void journal_locate(struct restore_item *item, uint32_t number)
{
    const struct catalog_entry *entry = item->chain.first;
    while (entry->number < number)
        entry++;

    const bool is_finished = entry->number == number && item->copied.blocks == UINT64_MAX;
    item->copied.point = entry;
    if (entry->first_number < entry->number && !is_finished)
        item->copied.blocks = 0;
}

int restore_journal_read(struct restore_plan *plan, struct restore_item *item, uint32_t id,
                         struct ops_error *error)
{
    struct kho_completion got;
    int rc = journal_call(plan, item, NULL, &got);

    /* The parser needs a terminated text. A missing record becomes an empty one, which is
     * invalid. */
    char *text =
        ops_format("%.*s", rc == 0 ? (int)got.records->value_len : 0,
                   rc == 0 && got.records->value != NULL ? (const char *)got.records->value : "");

    uint32_t collection = 0, point = 0;
    uint64_t until = 0;
    const int fields =
        sscanf(text, JOURNAL_FORMAT, &collection, &until, &point, &item->copied.blocks);
    const bool valid = fields == 4 && collection == id;

    /* The position counts only if the earlier restore had the same times, and its chain is the
     * start of this one. */
    item->copied.point = NULL;
    for (const struct catalog_entry *end = item->chain.first; valid && end <= item->chain.last;
         end++) {
        const struct point *header = &inventory_point(&plan->inventory, end)->header;
        bool was_last = journal_until(plan, item, header) == until;
        if (was_last && point <= end->number - item->chain.first->number)
            journal_locate(item, item->chain.first->number + point);
    }

    free(text);
    kho_completions_release(&got, 1);
    if (rc == 0 || rc == KHO_ENOTFOUND || rc == KHO_ENOCOLLECTION)
        return 0;
    return ops_fail(error, rc, "cannot read how far the restore has come: %s", ops_strerror(rc));
}

int restore_journal_write(struct restore_plan *plan, struct restore_item *item,
                          struct restore_position copied, struct ops_error *error)
{
    char *text =
        ops_format(JOURNAL_FORMAT, item->settings.id, journal_until(plan, item, &item->chain.point),
                   copied.point->number - item->chain.first->number, copied.blocks);

    unsigned failures = 0;
    int rc;

    /* Before the first checkpoint of a single collection, kho.health may not exist yet. */
    if (plan->options->collection != NULL && item->copied.point == NULL)
        (void)remote_prepare(&plan->remote, HEALTH_COLLECTION); /* the put reports a failure */
    item->copied = copied;

    do {
        struct kho_completion written;
        rc = journal_call(plan, item, text, &written);
        kho_completions_release(&written, 1);
    } while (rc != 0 && copy_retry(rc, &failures));
    free(text);
    return rc == 0 ? 0
                   : ops_fail(error, rc, "cannot store how far the restore has come: %s",
                              ops_strerror(rc));
}

/* --- Items ------------------------------------------------------------------------------------ */

static struct restore_item *item_find(const struct restore_plan *plan, const char *name)
{
    for (size_t i = 0; i < plan->item_count; i++)
        if (strcmp(plan->items[i].name, name) == 0)
            return &plan->items[i];
    return NULL;
}

static struct restore_item *item_add(struct restore_plan *plan, const char *name)
{
    struct restore_item *item = ARRAY_PUSH(plan->items, plan->item_count);
    snprintf(item->name, sizeof item->name, "%s", name);
    snprintf(item->filled, sizeof item->filled, "%s", name);
    return item;
}

bool restore_is_leftover(const struct restore_item *item, const struct kho_collection_info *one)
{
    return one->state == KHO_COLLECTION_FILLING && restore_creates(item) &&
           item->action != RESTORE_FINISHED &&
           (strcmp(one->name, item->filled) == 0 || remote_is_staging_name(one->name, item->name));
}

static const struct policy_source *source_of(const struct restore_plan *plan,
                                             const struct catalog_entry *entry)
{
    return &plan->inventory.sources[inventory_point(&plan->inventory, entry)->source];
}

/* Notes what the item's chain lacks, and the settings that its collection had in the last point. */
static int item_note_chain(const struct restore_plan *plan, struct restore_item *item,
                           struct ops_error *error)
{
    const struct catalog_entry *last = item->chain.last;
    uint64_t saved_ms = kho_feed_cursor_time_ms(&item->chain.point.to);
    item->unsaved_since_ms = saved_ms < item->chain.before_ms ? saved_ms : 0;

    const struct policy_source *source = source_of(plan, last);
    struct kho_policy own = {0};
    (void)policy_from_map(source->bytes, source->len, &own); /* if it fails, `own` stays empty */
    const struct kho_collection_info *listed =
        policy_collection(&own, item->chain.point.collection);
    if (listed != NULL)
        item->saved = *listed;
    item->saved.name = NULL;
    policy_fini(&own);
    return catalog_check_encrypted(last, item->chain.encrypted, error);
}

/* Adds the item's collection to the wanted policy. Settings that no trusted admin has signed must
 * not turn the audit log off. */
static void item_want(struct restore_plan *plan, struct restore_item *item, bool trusted)
{
    const struct kho_map map = policy_map(plan->remote.connection);
    /* The keys of objects contain the separator, which a later collection may have changed. */
    if (item->saved.id != 0 && (item->saved.objects || item->settings.objects)) {
        item->settings.objects = item->saved.objects;
        item->settings.separator = item->saved.separator;
    }

    if (item->settings.replicas > map.replicas) {
        ops_warn(plan->options->observer, "warning: %s had %u replicas, but this cluster has %u",
                 item->name, item->settings.replicas, map.replicas);

        /* With 0, the collection gets the cluster's replica count. */
        item->settings.replicas = 0;
    }
    if (!trusted && rules_counts(&map).level != KHO_SECURITY_OFF)
        item->settings.unaudited = 0;

    item->settings.state = KHO_COLLECTION_FILLING;
    struct kho_collection_info wanted = item->settings;
    wanted.name = item->filled;
    policy_add_collection(&plan->wanted, &wanted);
}

static enum restore_action action_without_backup(const struct restore_plan *plan,
                                                 const struct inventory_head *head,
                                                 const struct kho_collection_info *listed)
{
    if (listed->kind == KHO_COLLECTION_HOLD)
        return RESTORE_MISSING;
    if (plan->options->allow_empty)
        return RESTORE_EMPTY;

    /* The job skips the copy from a trial restore on purpose, so its absence is no failure. Only
     * grants tell that a copy is unused, and an insecure cluster has none. */
    const struct kho_map map = restore_head_map(plan, head);
    const bool unused =
        rules_counts(&map).grant_count > 0 && unused_copy_in_map(&map, listed->dataset);
    return unused ? RESTORE_UNUSED : RESTORE_MISSING;
}

/* Returns the head of the cluster that has saved the latest point of a data set, or NULL. */
static const struct inventory_head *saver_of(const struct restore_plan *plan, uint64_t dataset)
{
    const struct inventory *inventory = &plan->inventory;
    const struct catalog_entry *latest = inventory_latest(inventory, dataset);
    for (size_t h = 0; latest != NULL && h < inventory->head_count; h++)
        if (memcmp(inventory->heads[h].cluster, inventory_point(inventory, latest)->header.cluster,
                   sizeof inventory->heads[h].cluster) == 0)
            return &inventory->heads[h];
    return NULL;
}

static bool has_newest_policy(const struct restore_plan *plan, const struct inventory_head *head)
{
    return head->source != NULL && head->source == plan->inventory.signed_by;
}

/* Gives the item's collection the grants of `listed`, which is in another cluster's policy or NULL.
 * If the target's trash has the data set, either cluster may have withdrawn access since they
 * parted. Only what both give then remains, also in the trash, because a name inherits from there.
 */
static void want_grants(struct restore_plan *plan, const struct restore_item *item,
                        const struct inventory_head *head, const struct kho_collection_info *listed)
{
    const struct kho_policy *target = &target_head(plan)->policy;
    const struct kho_map map = policy_map(plan->remote.connection);
    const bool has_rules = plan->inventory.signed_by != NULL && !plan->options->without_rules;
    const bool is_ordinary = item->settings.kind == KHO_COLLECTION_ORDINARY;
    struct kho_map_collection dropped;
    if (!is_ordinary || !identity_last_dropped(&map, item->settings.dataset, &dropped)) {
        const bool has_withdrawn = has_rules && is_ordinary &&
                                   kho_map_has_role(&map, item->settings.dataset, NAME_WITHDRAWN);
        if (!has_withdrawn && listed != NULL && collection_in_use(listed))
            policy_copy_grants(&plan->wanted, item->filled, &head->policy, listed->name);
        return;
    }

    struct kho_policy common = {0};
    for (size_t i = 0; i < target->grant_count; i++) {
        struct kho_policy_grant own = target->grants[i];
        const struct kho_grant *saved =
            listed != NULL ? policy_grant(&head->policy, listed->name, &own.grant) : NULL;
        if (strcmp(own.collection, dropped.name) == 0 &&
            (!has_rules || KHO_MUTATION(trash_grants_restored) ||
             policy_grant_restrict(&own.grant, saved)))
            *ARRAY_PUSH(common.grants, common.grant_count) = own;
    }

    policy_add_collection(&plan->wanted, policy_collection(target, dropped.name));
    policy_copy_grants(&plan->wanted, dropped.name, &common, dropped.name);
    policy_copy_grants(&plan->wanted, item->filled, &common, dropped.name);
    policy_fini(&common);
}

/* Returns true if the target, or another cluster that is newer than `head`, has released the hold.
 * Its trash may have been emptied since. */
static bool is_released(const struct restore_plan *plan, const struct inventory_head *head,
                        const char *hold)
{
    for (const struct inventory_head *newer = target_head(plan); newer < head; newer++) {
        const struct kho_map map = restore_head_map(plan, newer);
        struct kho_map_collection one = {.id = 0};
        for (uint32_t i = 0; i < map.collection_count && strcmp(one.former_name, hold) != 0; i++)
            kho_map_collection(&map, i, &one);
        if (strcmp(one.former_name, hold) == 0 ||
            kho_map_name(&map, hold).row.role == NAME_RELEASED)
            return true;
    }
    return false;
}

static bool is_original(const struct kho_collection_info *one)
{
    return one->kind == KHO_COLLECTION_ORDINARY && family_is_root(one->dataset);
}

/* Returns true if an item creates the root of the data set's family. */
static bool brings_original(const struct restore_plan *plan, uint64_t dataset)
{
    for (size_t i = 0; i < plan->item_count; i++) {
        const struct kho_collection_info *one = &plan->items[i].settings;
        if (is_original(one) && restore_creates(&plan->items[i]) &&
            family_same(one->dataset, dataset))
            return true;
    }
    return false;
}

/* Returns true if the data set may arrive under the name that it has in the backup. */
static bool may_get_name(const struct restore_plan *plan, const char *name, uint64_t dataset)
{
    const struct kho_map map = policy_map(plan->remote.connection);
    return kho_map_judge_name(&map, name, dataset, NAME_ARRIVES | NAME_PLANNED) != NAME_REFUSED;
}

/* Plans a collection or a hold of a policy in the backup, under its own name. */
static int plan_listed(struct restore_plan *plan, const struct inventory_head *head,
                       const struct kho_collection_info *listed, struct ops_error *error)
{
    const struct kho_collection_info *existing = in_target(plan, listed->name);
    bool is_hold = listed->kind == KHO_COLLECTION_HOLD;
    bool resumes = in_target(plan, RESTORE_JOURNAL) != NULL;

    /* Of two clusters that have used the name, the newer one counts if it has backed it up. The
     * admin must learn of a namesake's records that are left out. */
    struct restore_item *item = item_find(plan, listed->name);
    if (item != NULL && !restore_lacks_backup(item)) {
        if (!is_hold && inventory_latest(&plan->inventory, listed->dataset) != NULL &&
            namesake_blocks(plan, head->source, listed))
            item_add(plan, listed->name)->action = RESTORE_STRANDED;
        return 0;
    }
    if (is_hold && existing == NULL && is_released(plan, head, listed->name))
        return 0;
    item = item != NULL ? item : item_add(plan, listed->name);
    item->settings = *listed;
    item->settings.dataset = inventory_current(&plan->inventory, listed->dataset);
    item->settings.id = existing != NULL ? existing->id : 0;

    /* The backup must not lift a quarantine that the data set has in the target. */
    const struct kho_collection_info *own =
        policy_member(&target_head(plan)->policy, listed->dataset);
    item->settings.quarantined |= !is_hold && own != NULL && own->quarantined;

    /* A collection that has the name is left alone, unless it is an unfinished copy of a hold or of
     * the restore that this one continues. */
    if (existing != NULL && (collection_in_use(existing) || !(resumes || is_hold))) {
        item->action = is_hold ? RESTORE_EXISTS : RESTORE_TAKEN;
        return 0;
    }
    if (!is_hold && !may_get_name(plan, listed->name, item->settings.dataset)) {
        item->action = RESTORE_TAKEN;
        return 0;
    }

    /* The restore of a single collection has asked about the namesakes already. */
    if (plan->options->collection == NULL &&
        (is_original(listed) || !brings_original(plan, item->settings.dataset)) &&
        namesake_blocks(plan, head->source, listed)) {
        item->action = RESTORE_STRANDED;
        return 0;
    }

    int rc = selection_of_listed(&plan->inventory, head, listed, plan->options->at_ms, &item->chain,
                                 error);
    if (rc == SELECTION_ONLY_REPLACED) {
        item->action = RESTORE_SUCCESSOR;
        return 0;
    }
    if (rc != 0)
        return rc;

    const struct catalog_entry *last = item->chain.last;
    item->action = last != NULL ? RESTORE_COPY : action_without_backup(plan, head, listed);
    rc = last != NULL ? item_note_chain(plan, item, error) : 0;
    if (rc == 0 && item->action == RESTORE_COPY && existing != NULL && resumes)
        rc = restore_journal_read(plan, item, existing->id, error);

    /* The copy is finished if the journal shows that an earlier run has copied all blocks of the
     * chain's last point. */
    if (last != NULL && item->copied.point == item->chain.last && item->copied.blocks == UINT64_MAX)
        item->action = RESTORE_FINISHED;

    if (rc == 0 && restore_creates(item)) {
        item_want(plan, item, plan->inventory.signed_by != NULL);
        want_grants(plan, item, head, listed);
    }
    return rc;
}

/* Returns 1 if the saved hold has records that only the target or another family has erased, 0 if
 * not, or an error. A restore applies no ledger to a hold, so it would bring those records back.
 * `joined` is the data set that the hold gets. */
static int hold_revives(struct restore_plan *plan, const struct inventory_head *head,
                        const struct kho_collection_info *hold, uint64_t joined,
                        struct ops_error *error)
{
    const struct inventory *inventory = &plan->inventory;
    struct connection *connection = plan->remote.connection;
    const uint64_t dataset = inventory_current(inventory, hold->dataset);
    struct point_chain chain;
    int rc = selection_of_listed(inventory, head, hold, 0, &chain, error);
    if (rc != 0 || chain.last == NULL ||
        (joined == dataset && plan->namesakes.count == 0 &&
         ledger_find(connection, dataset, 0) == NULL))
        return rc;

    struct ledger ledger = {.count = 0};
    uint64_t saved = 0, all = 0;
    rc = inventory_load_ledger(inventory, dataset, &ledger, error);
    if (rc == 0)
        rc = inventory_count_suppressed(inventory, &chain, &ledger, hold->objects,
                                        connection->target.lanes, &saved, error);
    for (size_t i = 0; rc == 0 && i <= plan->namesakes.count; i++) {
        const uint64_t other = i < plan->namesakes.count ? plan->namesakes.ids[i] : joined;
        rc = other != dataset ? inventory_load_ledger(inventory, other, &ledger, error) : 0;
        if (rc == 0)
            rc = ledger_load(&ledger, connection, other, error);
    }
    if (rc == 0)
        rc = inventory_count_suppressed(inventory, &chain, &ledger, hold->objects,
                                        connection->target.lanes, &all, error);
    ledger_fini(&ledger);
    return rc != 0 ? rc : all > saved;
}

/* Plans a hold that the target lacks, and gives it the data set `joined`. A stored map may have no
 * trace of its release. */
static int plan_missed_hold(struct restore_plan *plan, const struct inventory_head *head,
                            const struct kho_collection_info *hold, uint64_t joined,
                            struct ops_error *error)
{
    struct kho_collection_info moved = *hold;
    moved.dataset = joined;
    const int rc =
        item_find(plan, hold->name) == NULL ? hold_revives(plan, head, hold, joined, error) : 0;
    if (rc <= 0)
        return rc < 0 ? rc : plan_listed(plan, head, &moved, error);

    struct restore_item *item = item_add(plan, hold->name);
    item->settings = *hold;
    item->action = RESTORE_ERASED;
    return 0;
}

/* Plans the holds that a head's policy has on the data set's family, except for the known and the
 * released ones. If the records move to the family of `joined`, the holds follow them. */
static int plan_holds(struct restore_plan *plan, const struct inventory_head *head,
                      uint64_t dataset, uint64_t joined, struct ops_error *error)
{
    const struct inventory *inventory = &plan->inventory;
    const bool has_had = inventory_decider(inventory, dataset) == target_head(plan);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < head->policy.collection_count; i++) {
        const struct kho_collection_info *one = &head->policy.collections[i];
        if (!family_akin(one->dataset, dataset) || one->kind != KHO_COLLECTION_HOLD ||
            !collection_in_use(one))
            continue;

        const struct kho_collection_info *own = in_target(plan, one->name);
        const bool is_known =
            own != NULL ? collection_in_use(own) : is_released(plan, head, one->name);
        const uint64_t held = family_akin(joined, dataset) ? one->dataset : joined;
        if (!is_known && !(has_had && KHO_MUTATION(missed_holds_omitted)))
            rc = plan_missed_hold(plan, head, one, inventory_current(inventory, held), error);
    }
    return rc;
}

/* --- The cluster-wide part -------------------------------------------------------------------- */

/* Wants the limits, the auditors, and the reserved collections with their grants, unless the target
 * has already had a data set of the backup. Its own policy is then the newer one. */
static void want_cluster_wide(struct restore_plan *plan)
{
    const struct inventory *inventory = &plan->inventory;
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *point = &inventory->points[i].header;

        /* Consecutive points mostly share their data set, whose decider need not be sought
         * again. */
        bool repeats = i > 0 && point->dataset == inventory->points[i - 1].header.dataset;
        if (memcmp(point->cluster, target_head(plan)->cluster, sizeof point->cluster) == 0 ||
            (!repeats && inventory_decider(inventory, point->dataset) == target_head(plan)))
            return;
    }

    /* heads[0] is the target, so heads[1] is the newest cluster in the backup. */
    if (inventory->head_count < 2)
        return;

    const struct kho_policy *newest = &inventory->heads[1].policy;
    for (size_t i = 0; i < newest->limit_count; i++)
        *ARRAY_PUSH(plan->wanted.limits, plan->wanted.limit_count) = newest->limits[i];
    for (size_t i = 0; i < newest->auditor_count; i++)
        *ARRAY_PUSH(plan->wanted.auditors, plan->wanted.auditor_count) = newest->auditors[i];

    /* The reserved collections are wanted for their grants, which need a verified signature. */
    for (size_t i = 0; inventory->signed_by != NULL && i < newest->collection_count; i++) {
        struct kho_collection_info reserved = newest->collections[i];
        if (!collection_is_reserved(reserved.name) || reserved.kind != KHO_COLLECTION_ORDINARY ||
            reserved.state != KHO_COLLECTION_LIVE || plan->options->without_rules)
            continue;

        /* Their records are not restored, so each begins a new data set. */
        reserved.dataset = 0;
        policy_add_collection(&plan->wanted, &reserved);
        policy_copy_grants(&plan->wanted, reserved.name, newest, reserved.name);
    }
}

/* --- The whole cluster ------------------------------------------------------------------------ */

static bool is_users_collection(const struct kho_collection_info *one)
{
    return one->kind == KHO_COLLECTION_ORDINARY && collection_in_use(one) &&
           !collection_is_reserved(one->name);
}

/* Returns true if an item stands for the data set. */
static bool has_item(const struct restore_plan *plan, uint64_t dataset)
{
    for (size_t i = 0; i < plan->item_count; i++)
        if (plan->items[i].settings.kind == KHO_COLLECTION_ORDINARY &&
            family_same_line(plan->items[i].settings.dataset, dataset))
            return true;
    return false;
}

/* Returns true if the target has dropped a collection that has points, and has created another
 * under its name. That continues the data set, but has none of the saved records. */
static bool is_created_again(const struct restore_plan *plan, const struct kho_map *map,
                             const struct kho_collection_info *listed)
{
    const struct inventory *inventory = &plan->inventory;
    const struct catalog_entry *latest = inventory_latest(inventory, listed->dataset);
    const struct kho_collection_info *own = in_target(plan, listed->name);
    if (own == NULL || own->dataset != listed->dataset || latest == NULL ||
        inventory_point(inventory, latest)->header.collection_id != listed->id)
        return false;

    for (size_t i = 0; i < inventory->catalog.count; i++)
        if (identity_equal(point_identity(&inventory->points[i].header),
                           identity_of(map->cluster, own->id)))
            return false;

    return !identity_entry(map, own->id).inherited;
}

/* Plans what the target lacks of the backup's newest policy, although it has had those data sets.
 * If that policy is its own, it has dropped them on purpose. Otherwise it may have missed changes,
 * as a spare site has. */
static int plan_missed(struct restore_plan *plan, struct ops_error *error)
{
    const struct inventory *inventory = &plan->inventory;
    const bool is_verified = inventory->newest.collection_count > 0 || inventory->head_count < 2;
    const struct kho_policy *newest =
        is_verified ? &inventory->newest : &inventory->heads[1].policy;

    int rc = 0;
    for (size_t i = 0; rc == 0 && i < newest->collection_count; i++) {
        const struct kho_collection_info *one = &newest->collections[i];
        const bool is_trial =
            !family_is_root(one->dataset) && inventory_latest(inventory, one->dataset) == NULL;
        if (!is_users_collection(one) || is_trial)
            continue;

        const struct inventory_head *saver = saver_of(plan, one->dataset);
        const bool is_foreign = saver != NULL && has_newest_policy(plan, saver);
        if (is_foreign && inventory_decider(inventory, one->dataset) == target_head(plan))
            rc = plan_holds(plan, saver, one->dataset, one->dataset, error);

        /* The check of a hold may replace the client's map. */
        const struct kho_map map = policy_map(plan->remote.connection);
        const bool is_taken = is_created_again(plan, &map, one);
        const uint64_t present = timeline_last_successor(&inventory->timeline, one->dataset);
        const bool is_in_use = policy_current(&target_head(plan)->policy, present) != NULL;
        if (rc != 0 || ((is_in_use || has_item(plan, one->dataset)) && !is_taken))
            continue;

        /* If the two clusters disagree on the name, the admin must choose one. */
        struct kho_map_collection dropped;
        const bool is_renamed = identity_last_dropped(&map, one->dataset, &dropped) &&
                                strcmp(dropped.former_name, one->name) != 0;
        if (is_foreign && !is_renamed && !is_taken && item_find(plan, one->name) == NULL) {
            rc = plan_listed(plan, saver, one, error);
            continue;
        }

        struct restore_item *item = item_add(plan, one->name);
        item->settings.dataset = inventory_current(inventory, one->dataset);
        item->action = is_taken ? RESTORE_TAKEN : RESTORE_OMITTED;
    }
    return rc;
}

/* Returns the action for a collection that the target keeps. If another cluster has it in service
 * instead, it may be outdated, and no service can write to it. */
static enum restore_action action_of_kept(const struct restore_plan *plan, const char *saved_name,
                                          const struct kho_collection_info *own, uint64_t dataset)
{
    if (strcmp(own->name, saved_name) != 0)
        ops_warn(plan->options->observer, "warning: this cluster has %s under the name %s",
                 saved_name, own->name);

    const struct inventory_head *saver = saver_of(plan, dataset);
    const bool is_foreign = saver != NULL && saver != target_head(plan) &&
                            policy_current(&saver->policy, dataset) != NULL;
    return is_foreign && (own->fenced || own->state == KHO_COLLECTION_MIRRORED) ? RESTORE_INACTIVE
                                                                                : RESTORE_EXISTS;
}

/* Adds an item for each remaining collection of the directory, which the restore leaves out. */
static void plan_unlisted(struct restore_plan *plan)
{
    const struct inventory *inventory = &plan->inventory;
    const struct kho_policy *target = &target_head(plan)->policy;
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *point = &inventory->points[i].header;
        const struct catalog_entry *entry = &inventory->catalog.entries[i];

        /* Only the latest point of a data set stands for it, and only if no item has its name or
         * its records. A point with the collection id 0 has only a policy. */
        bool covered = point->collection_id == 0 || item_find(plan, point->collection) != NULL ||
                       entry != catalog_find(&inventory->catalog, point->collection, 0) ||
                       entry != inventory_latest(inventory, point->dataset);
        for (size_t k = 0; !covered && k < plan->item_count; k++)
            covered = plan->items[k].settings.kind == KHO_COLLECTION_ORDINARY &&
                      family_same_line(plan->items[k].chain.point.dataset, point->dataset);
        if (covered)
            continue;

        struct restore_item *item = item_add(plan, point->collection);
        item->settings.dataset = inventory_current(inventory, point->dataset);
        const struct kho_collection_info *own = policy_current(target, point->dataset);
        if (collection_is_reserved(point->collection))
            item->action = RESTORE_RESERVED;
        else if (own != NULL)
            item->action = action_of_kept(plan, point->collection, own, point->dataset);
        else
            item->action = RESTORE_DROPPED;
    }
}

/* Adds an item for each ledger that no other item brings, because its collection has no backup. */
static void plan_ledgers(struct restore_plan *plan)
{
    const struct inventory *inventory = &plan->inventory;
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *point = &inventory->points[i].header;
        const struct catalog_entry *entry = &inventory->catalog.entries[i];
        if (point->kind != KHO_COLLECTION_LEDGER ||
            entry != catalog_find(&inventory->catalog, point->collection, 0) ||
            has_item(plan, point->dataset) || inventory_latest(inventory, point->dataset) != NULL)
            continue;
        struct restore_item *item = item_add(plan, point->collection);
        item->settings.dataset = inventory_current(inventory, point->dataset);
        item->action = RESTORE_LEDGER;
    }
}

/* Plans the originals on which a head decides, or the copies and holds that depend on them. */
static int plan_head(struct restore_plan *plan, const struct inventory_head *head, bool originals,
                     struct ops_error *error)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < head->policy.collection_count; i++) {
        const struct kho_collection_info *one = &head->policy.collections[i];
        const struct inventory_head *decider = inventory_decider(&plan->inventory, one->dataset);
        if (is_original(one) == originals && collection_in_use(one) &&
            (decider == head || decider == NULL) &&
            (one->kind == KHO_COLLECTION_HOLD || !collection_is_reserved(one->name)))
            rc = plan_listed(plan, head, one, error);
    }
    return rc;
}

static int plan_cluster(struct restore_plan *plan, struct ops_error *error)
{
    const struct inventory *inventory = &plan->inventory;
    int rc = 0;

    /* heads[0] is the target. Each data set is planned by the newest cluster that has had it, so an
     * older policy cannot bring back what a later cluster has dropped. */
    for (size_t h = 1; rc == 0 && h < inventory->head_count; h++) {
        rc = plan_head(plan, &inventory->heads[h], true, error);
        if (rc == 0)
            rc = plan_head(plan, &inventory->heads[h], false, error);
    }

    if (rc == 0)
        rc = plan_missed(plan, error);

    /* The journal is created with the copies, and marks the restore as unfinished until it is
     * dropped. */
    if (plan->wanted.collection_count > 0)
        policy_add_collection(&plan->wanted,
                              &(struct kho_collection_info){.name = RESTORE_JOURNAL,
                                                            .separator = -1,
                                                            .state = KHO_COLLECTION_FILLING});

    plan_unlisted(plan);
    plan_ledgers(plan);
    want_cluster_wide(plan);
    return rc;
}

/* --- One collection --------------------------------------------------------------------------- */

static int find_chain(struct restore_plan *plan, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    struct restore_item *item = item_add(plan, options->name);
    const struct point *point = &item->chain.point;
    int rc = selection_of_name(&plan->inventory, options->collection, options->point,
                               options->at_ms, &item->chain, error);
    if (rc == 0)
        rc = item_note_chain(plan, item, error);

    if (rc == 0 && (point->kind != KHO_COLLECTION_ORDINARY || point->collection_id == 0))
        return ops_fail(error, OPS_EUSAGE,
                        "%s is restored only with its collection or the whole cluster; name the "
                        "collection, or none",
                        options->collection);
    return rc;
}

/* Returns the data set to which the records of the single collection belong today. */
static uint64_t dataset_meant(const struct restore_plan *plan)
{
    return selection_dataset(&plan->inventory, &plan->items[0].chain, plan->options->collection,
                             plan->options->name);
}

/* Returns the data set in whose family the single collection is restored. An original that keeps
 * its name takes its namesakes into its own family instead. */
static uint64_t family_meant(const struct restore_plan *plan)
{
    const uint64_t dataset = dataset_meant(plan);
    const bool stays =
        plan->namesakes.count == 0 ||
        (family_is_root(dataset) && strcmp(plan->options->name, plan->options->collection) == 0);
    return stays ? dataset : plan->namesakes.ids[0];
}

/* Fails if the name is of another family, or if the collection has been renamed since the point. */
static int check_family(struct restore_plan *plan, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    struct connection *connection = plan->remote.connection;
    const uint64_t dataset = dataset_meant(plan);
    const struct kho_collection_info *current = policy_current(&target_head(plan)->policy, dataset);
    const struct kho_collection_info *existing = in_target(plan, options->name);
    const bool keeps_name = strcmp(options->name, options->collection) == 0;
    if (keeps_name && current != NULL &&
        (existing == NULL || !family_akin(existing->dataset, dataset)))
        return ops_fail(error, OPS_EUSAGE,
                        "nothing was restored, because %s was renamed to %s; add '--as %s%s', or "
                        "give the name of a copy with --as",
                        options->name, current->name, current->name,
                        options->keys_only || options->take_over ? "" : " --take-over");
    if (namesake_settle(plan, dataset, error) != 0)
        return error->status;

    const struct kho_map map = policy_map(connection);
    const uint64_t family = family_meant(plan);
    const bool arrives = keeps_name && family == dataset;
    if (!kho_map_has_room_for(&map, options->name, arrives ? dataset : family_copy_id(family, 0)))
        return ops_fail(error, -EXFULL, "nothing was restored, because %s", ops_strerror(-EXFULL));
    if (!arrives)
        return names_check(connection, options->name, family, options->collection, error);
    if (may_get_name(plan, options->name, dataset))
        return 0;

    return ops_fail(
        error, OPS_EUSAGE,
        "nothing was restored, because in this cluster the name %s belongs to another "
        "collection than the saved one; choose another name with --as, or %sfree the name with "
        "'kho trash forget %s%s'",
        options->name, existing != NULL ? "rename that one, and " : "", shell_dashes(options->name),
        options->name);
}

/* Checks that the name can be given to the restored collection, or can take single records. */
static int check_name(struct restore_plan *plan, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    const struct kho_collection_info *existing = in_target(plan, options->name);
    if (existing != NULL && existing->state != KHO_COLLECTION_LIVE)
        return ops_fail(error, KHO_ECOLLECTIONEXISTS,
                        "another restore or a mirror is writing to %s, so nothing was restored; "
                        "finish that, or choose another name with --as",
                        options->name);

    if (check_family(plan, error) != 0)
        return error->status;

    /* Objects cannot go into a collection of records, or the reverse. */
    const struct kho_collection_info *saved = &plan->items[0].saved;
    if (existing != NULL && saved->id != 0 && existing->objects != saved->objects)
        return ops_fail(error, -EMEDIUMTYPE, "%s: %s", options->name, ops_strerror(-EMEDIUMTYPE));

    if (options->keys_only)
        return existing != NULL ? 0 : ops_no_collection(error, options->name);
    if (options->take_over &&
        lock_rules_check_name(plan->remote.connection, existing, error) != 0) {
        ops_detail(error, "to bring back lost records, restore with --as COPY instead, save the "
                          "output of 'kho ls COPY --keys' in FILE, and then restore with "
                          "--keys-from FILE --escaped");
        return KHO_ELOCKED;
    }
    if (existing != NULL && !options->take_over)
        return ops_fail(error, KHO_ECOLLECTIONEXISTS,
                        "a collection named %s already exists, so nothing was restored; choose "
                        "another name with --as, or add --take-over to move it to the trash",
                        options->name);
    return 0;
}

/* Returns true if the map of the item's point shows that an entry was already in the trash. */
static bool was_dropped_before(const struct restore_plan *plan, const struct restore_item *item,
                               const uint8_t cluster[16], const struct kho_map_collection *dropped)
{
    const struct policy_source *source = source_of(plan, item->chain.last);
    struct kho_map map;
    return kho_map_decode(source->bytes, source->len, &map) == 0 &&
           memcmp(map.cluster, cluster, sizeof map.cluster) == 0 &&
           identity_entry(&map, dropped->id).trashed_s == dropped->trashed_s;
}

/* Returns the collection that has a data set's latest settings in a head's policy. Returns NULL if
 * there is none, or if the first item's point has later ones. */
static const struct kho_collection_info *
ruler_of(const struct restore_plan *plan, const struct inventory_head *head, uint64_t dataset)
{
    const struct kho_collection_info *current = policy_current(&head->policy, dataset);
    const struct kho_map map = restore_head_map(plan, head);
    struct kho_map_collection dropped;
    if (current != NULL)
        return current;

    /* After a permanent drop of the saved collection, the trash may still have an older one. */
    if (!identity_last_dropped(&map, dataset, &dropped) ||
        was_dropped_before(plan, plan->items, head->cluster, &dropped))
        return NULL;
    return policy_collection(&head->policy, dropped.name);
}

/* Warns if the latest point is of a collection that `listed` has replaced in the head's cluster. */
static void warn_of_replaced(const struct restore_plan *plan, const struct inventory_head *head,
                             const struct kho_collection_info *listed)
{
    const struct point *point = &plan->items[0].chain.point;
    bool is_latest = plan->options->at_ms == 0 && plan->options->point == 0;
    if (is_latest && collection_in_use(listed) && point->collection_id != listed->id &&
        memcmp(point->cluster, head->cluster, sizeof point->cluster) == 0)
        ops_incomplete(
            plan->options->observer,
            "warning: %s has had no backup since it replaced the collection of point %u; if "
            "that one was damaged, choose an earlier state with --at or --point",
            listed->name, point->number);
}

/* Plans the grants, the holds and the cluster-wide rules that a single collection brings along.
 * A copy brings only the holds. */
static int plan_rules(struct restore_plan *plan, uint64_t dataset, bool is_copy,
                      struct ops_error *error)
{
    const struct restore_item *item = &plan->items[0];
    const struct inventory_head *decider = inventory_decider(&plan->inventory, dataset);
    const bool has_had = decider == target_head(plan);
    const struct inventory_head *head = has_had ? saver_of(plan, dataset) : decider;
    if (head == NULL || head == target_head(plan))
        return 0;
    if (is_copy)
        return plan_holds(plan, head, dataset, family_meant(plan), error);

    /* If the target has had the collection, only its trash can show what it has withdrawn. Without
     * that, the other cluster's grants count only if the target has saved no later policy. */
    const bool is_in_use = policy_current(&target_head(plan)->policy, dataset) != NULL;
    const bool is_free = in_target(plan, item->name) == NULL && !is_in_use;
    if (is_free && (!has_had || has_newest_policy(plan, head) ||
                    policy_trashed(&target_head(plan)->policy, dataset) != NULL))
        want_grants(plan, item, head, ruler_of(plan, head, dataset));
    else if (!is_free && plan->inventory.signed_by != NULL)
        ops_warn(plan->options->observer,
                 "warning: %s keeps the grants that it has in this cluster; check them, because "
                 "the backup's cluster may have withdrawn some",
                 item->name);

    if (!has_had)
        want_cluster_wide(plan);
    return plan_holds(plan, head, dataset, dataset, error);
}

/* These settings belong to the name, so they stay as they are in a take-over. Only a longer lock
 * comes with the records (R20). */
static int keep_settings_of_name(struct restore_item *item,
                                 const struct kho_collection_info *existing,
                                 struct ops_error *error)
{
    struct kho_collection_info *settings = &item->settings;
    if (period_ms(existing->locked_for_s) > period_ms(settings->locked_for_s))
        lock_rules_adopt(settings, existing);
    settings->retention_s = existing->retention_s;
    settings->expiry = existing->expiry;

    if (settings->retention_s == 0 ||
        period_ms(settings->retention_s) >= period_ms(settings->locked_for_s))
        return 0;
    return ops_fail(error, KHO_ELOCKED,
                    "the retention of '%s' is shorter than the lock of the saved records; lengthen "
                    "it with 'kho collection set', or turn it off",
                    item->name);
}

/* Plans the restore of a single collection, whose chain find_chain() has put into the first
 * item. */
static int plan_collection(struct restore_plan *plan, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    const struct inventory *inventory = &plan->inventory;
    const struct kho_collection_info *existing = in_target(plan, options->name);
    struct restore_item *item = &plan->items[0];
    if (options->keys_only) {
        item->action = RESTORE_EXISTS;
        item->settings = *existing;
        return 0;
    }

    uint64_t dataset = dataset_meant(plan);
    const struct inventory_head *decider = inventory_decider(inventory, dataset);
    const struct inventory_head *saver = saver_of(plan, dataset);
    const struct kho_collection_info *current =
        decider != NULL ? policy_current(&decider->policy, dataset) : NULL;

    /* A cluster's trash does not show what another cluster has done with the collection since. */
    const struct inventory_head *head =
        current == NULL && saver != NULL && !KHO_MUTATION(trash_settings_restored) ? saver
                                                                                   : decider;
    const struct kho_collection_info *listed = head != NULL ? ruler_of(plan, head, dataset) : NULL;

    /* Under the name that it has today, a renamed collection is no copy of itself. */
    bool is_renamed = current != NULL && strcmp(current->name, options->collection) != 0;
    bool has_present_name = is_renamed && strcmp(current->name, options->name) == 0;
    const uint64_t original = family_meant(plan);
    const bool is_copy = original != dataset ||
                         (strcmp(options->name, options->collection) != 0 && !has_present_name);

    remote_staging_name(options->name, item->filled);
    if (existing != NULL)
        snprintf(item->replaced, sizeof item->replaced, KHO_TRASH_PREFIX "%u", existing->id);

    /* If no policy lists the collection any more, the map of its own point has its settings. */
    const bool is_trusted = listed != NULL
                                ? head == target_head(plan) || inventory->signed_by != NULL
                                : source_of(plan, item->chain.last)->refusal == NULL;
    item->settings = listed != NULL ? *listed : item->saved;
    if (listed == NULL && item->saved.id == 0)
        return ops_fail(error, KHO_ECHECKSUM,
                        "the map in %s lacks its collection; restore another point",
                        item->chain.last->path);

    /* The settings must not lift a quarantine that the data set has now. */
    const struct kho_collection_info *member =
        decider != NULL ? policy_member(&decider->policy, dataset) : NULL;
    if (current == NULL && member != NULL)
        item->settings.quarantined |= member->quarantined;

    /* A copy stays in its original's family, and continues the data set of its name if it can. */
    const uint64_t named = ledger_dataset_for(plan->remote.connection, options->name, original);
    item->settings.dataset = !is_copy     ? dataset
                             : named != 0 ? named
                                          : family_copy_id(original, remote_random_id());

    item_want(plan, item, is_trusted);
    int rc = existing != NULL ? keep_settings_of_name(item, existing, error) : 0;
    if (listed != NULL)
        warn_of_replaced(plan, head, listed);
    if (rc == 0 && decider != NULL)
        rc = plan_rules(plan, dataset, is_copy, error);

    /* If the records move to a successor, their holds must protect them there. */
    const uint64_t former = inventory_current(inventory, plan->items[0].chain.point.dataset);
    const struct inventory_head *holder = saver_of(plan, former);
    if (rc == 0 && holder != NULL && !family_akin(former, dataset))
        rc = plan_holds(plan, holder, former, original, error);
    return rc;
}

/* --- The plan --------------------------------------------------------------------------------- */

/* Reads the directory and the target's policy. For one collection, it also finds the chain. */
static int plan_open(struct restore_plan *plan, const struct target *target,
                     const struct restore_options *options, struct ops_error *error)
{
    bool whole = options->collection == NULL;
    *plan = (struct restore_plan){.options = options};
    int rc = inventory_init_until(&plan->inventory, options->dir, &options->keyring, whole,
                                  options->trust_until_ms, options->observer, error);
    if (rc == 0)
        rc = remote_init(&plan->remote, target, error);
    if (rc != 0)
        return rc;

    connection_refresh(plan->remote.connection);
    plan->date_ms = connection_date_ms(plan->remote.connection);
    plan->inventory.accepts_lost_files = options->accept_lost_files;
    rc = inventory_judge(&plan->inventory, plan->remote.connection, options->without_rules, error);
    if (rc == 0 && !whole)
        rc = find_chain(plan, error);
    if (rc == 0 && !whole)
        rc = check_name(plan, error);
    return rc;
}

/* Returns the collection in use whose unsaved writes from before the restore's time would be
 * discarded, or NULL. A copy under a new name discards nothing. */
static const struct kho_collection_info *unsaved_source(const struct restore_plan *plan)
{
    const struct restore_options *options = plan->options;
    const struct inventory_head *target = target_head(plan);
    if (options->collection == NULL || plan->items[0].unsaved_since_ms == 0 ||
        options->trust_until_ms != 0 || in_target(plan, options->name) == NULL)
        return NULL;

    const struct identity saved = point_identity(&plan->items[0].chain.point);
    for (size_t i = 0; i < target->policy.collection_count; i++) {
        const struct kho_collection_info *one = &target->policy.collections[i];
        if (identity_equal(identity_of(target->cluster, one->id), saved) && collection_in_use(one))
            return one;
    }
    return NULL;
}

/* Returns true if another point can add the unsaved writes to the chain. */
static bool needs_point(const struct restore_plan *plan)
{
    const struct kho_collection_info *source = unsaved_source(plan);
    return source != NULL &&
           plan->items[0].chain.last == catalog_find(&plan->inventory.catalog, source->name, 0);
}

/* Fails if there are unsaved writes, but the next point would begin a chain under another name. */
static int check_unsaved(const struct restore_plan *plan, struct ops_error *error)
{
    const struct kho_collection_info *source = unsaved_source(plan);
    struct small_text time;
    if (source == NULL || strcmp(source->name, plan->items[0].chain.point.collection) == 0)
        return 0;

    const struct point *last = &plan->items[0].chain.point;
    ops_fail(error, OPS_EUSAGE,
             "nothing was restored, because %s was renamed to %s, and no point has its writes "
             "since %s",
             last->collection, source->name, zoned_time(plan->items[0].unsaved_since_ms, &time));
    ops_detail(error, "to restore without those writes, restore '%s --point %u --as %s'",
               last->collection, last->number, plan->options->name);
    return OPS_EUSAGE;
}

/* Takes a point of the collection, and opens the plan again with it. */
static int take_point(struct restore_plan *plan, const struct target *target,
                      struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    const char *const names[] = {plan->items[0].chain.point.collection, NULL};
    struct small_text time;
    int rc = backup_for_recovery(target, options->dir, names, &options->keyring, options->observer,
                                 error);
    if (rc != 0) {
        ops_detail(error,
                   "nothing was restored, because no point has the writes since %s; to restore "
                   "without them, replace --at with --point %u",
                   zoned_time(plan->items[0].unsaved_since_ms, &time),
                   plan->items[0].chain.point.number);
        return rc;
    }

    restore_plan_fini(plan);
    rc = plan_open(plan, target, options, error);
    if (rc == 0) /* the point has all earlier writes, even if its cursor lags behind (R9.1) */
        plan->items[0].unsaved_since_ms = 0;
    return rc;
}

static void warn_of_unsaved(const struct restore_plan *plan, const struct restore_item *item)
{
    const struct point_chain *chain = &item->chain;
    struct small_text time;

    /* A full point has no start cursor if the previous chain could not be continued up to it. No
     * point then has the deletions from the time in between, which matter if it is before --at. */
    for (const struct catalog_entry *entry = chain->first; entry != chain->last; entry++)
        if (kho_feed_cursor_time_ms(&inventory_point(&plan->inventory, entry + 1)->header.from) ==
                0 &&
            kho_feed_cursor_time_ms(&inventory_point(&plan->inventory, entry)->header.to) <
                chain->before_ms)
            ops_incomplete(
                plan->options->observer,
                "warning: no point of %s has the deletions between the points %u and %u, so "
                "those records return",
                entry->collection, entry->number, entry[1].number);
    if (item->unsaved_since_ms == 0)
        return;

    const char *name = chain->point.collection, *end = zoned_time(item->unsaved_since_ms, &time);
    if (needs_point(plan))
        ops_warn(plan->options->observer,
                 "warning: the points of %s end at %s, which is before --at; the restore first "
                 "takes another point, which can change this plan",
                 name, end);
    else
        ops_incomplete(plan->options->observer,
                       "warning: the points of %s end at %s, which is before --at; any writes in "
                       "between are not restored, unless you can still back them up first",
                       name, end);
}

/* Names each saved grant that a restored collection does not get in full. A copy is meant to have
 * none, and a cluster that has both the collection and its latest point knows its grants best. */
static void warn_of_grants(const struct restore_plan *plan, const struct restore_item *item)
{
    const uint64_t dataset = item->settings.dataset;
    const struct kho_policy *target = &target_head(plan)->policy;
    const struct inventory_head *saver = saver_of(plan, dataset);
    const bool has_own =
        policy_current(target, dataset) != NULL || policy_trashed(target, dataset) != NULL;
    if (!restore_creates(item) || item->settings.kind != KHO_COLLECTION_ORDINARY || saver == NULL ||
        plan->options->without_rules || (saver == target_head(plan) && has_own))
        return;

    /* If the saver has dropped the collection since, its latest point has the last grants. */
    const struct policy_source *source =
        policy_current(&saver->policy, dataset) != NULL
            ? saver->source
            : source_of(plan, inventory_latest(&plan->inventory, dataset));
    struct kho_policy saved = {0};
    (void)policy_from_map(source->bytes, source->len, &saved);
    const struct kho_collection_info *listed = policy_current(&saved, dataset);
    for (size_t i = 0; listed != NULL && i < saved.grant_count; i++) {
        const struct kho_grant *grant = &saved.grants[i].grant;
        if (strcmp(saved.grants[i].collection, listed->name) == 0 &&
            grant->until_s > wall_clock_ms() / 1000 &&
            policy_grant_narrows(grant, policy_grant(&plan->wanted, item->filled, grant)) &&
            policy_grant_narrows(grant, policy_grant(target, item->name, grant)))
            ops_incomplete(plan->options->observer,
                           "warning: %s does not get the saved grant to %s for '%s', which may "
                           "have been withdrawn; if it still applies, run 'kho grant add'",
                           item->name, grant->service, grant->purpose);
    }
    policy_fini(&saved);
}

/* Returns true if the restore brings back what the cluster lacks, and so adds no second copy. */
static bool is_recovery(const struct restore_plan *plan)
{
    const struct restore_options *options = plan->options;
    return options->collection == NULL || (strcmp(options->name, options->collection) == 0 &&
                                           in_target(plan, options->name) == NULL);
}

/* An erased key is never named, and an object has the name of its head. */
static bool may_name_cb(const void *arg, const struct kho_result *record)
{
    const struct restore_item *item = arg;
    return (!item->settings.objects || object_key_is_head(record->key, record->key_len)) &&
           !ledger_suppresses(&item->ledger, record->key, record->key_len,
                              record->deleted ? (struct kho_version){0} : record->version);
}

static int find_undated(struct restore_plan *plan, struct ops_error *error)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < plan->item_count; i++) {
        struct restore_item *item = &plan->items[i];
        if (restore_creates(item))
            rc = undated_keys_find(&item->undated, &item->chain, &plan->inventory,
                                   plan->remote.connection, may_name_cb, item, error);
    }
    return rc;
}

int restore_plan_init(struct restore_plan *plan, const struct target *target,
                      const struct restore_options *options, struct ops_error *error)
{
    int rc = plan_open(plan, target, options, error);
    if (rc == 0)
        rc = check_unsaved(plan, error);
    if (rc == 0 && needs_point(plan))
        rc = options->plan_only ? backup_plan_recovery(options->dir, error)
                                : take_point(plan, target, error);
    if (rc != 0)
        return rc;

    plan->is_provisional = options->plan_only && needs_point(plan);
    rc = options->collection == NULL ? plan_cluster(plan, error) : plan_collection(plan, error);
    if (rc == 0)
        rc = repetition_check(plan, error);
    if (rc == 0)
        rc = restore_room_check(plan, error);
    for (size_t i = 0; rc == 0 && i < plan->item_count; i++) {
        warn_of_unsaved(plan, &plan->items[i]);
        warn_of_grants(plan, &plan->items[i]);
    }

    /* The trusted points decide which entries are loaded, and the review needs those entries. */
    if (rc == 0 && restore_distrusts(plan))
        rc = distrust_plan(plan, error);
    if (rc == 0 && !restore_distrusts(plan))
        rc = erasures_plan_lost(plan, error);
    if (rc == 0 && !options->keys_only)
        rc = erasures_plan(plan, error);
    if (rc == 0)
        rc = erasures_check_consent(plan, error);
    if (rc == 0 && restore_distrusts(plan))
        distrust_review(plan);
    if (rc == 0 && !options->keys_only)
        rc = find_undated(plan, error);

    /* Revocations are adopted even if the target's own policy is newer. */
    policy_add_revocations(&plan->wanted, plan->inventory.newest.revocations,
                           plan->inventory.newest.revocation_count);

    /* A recovery may use the map's reserved space, because the lost cluster may have used it. */
    const unsigned flags = POLICY_SET_TRASH_GRANTS | (is_recovery(plan) ? POLICY_RECOVER : 0);
    if (rc == 0)
        rc = policy_plan_init(&plan->policy, plan->remote.connection, &plan->wanted, flags, error);
    if (rc == 0)
        rc = restore_mirror_check(plan, error);

    /* The subjects after POLICY_SETTING are the grants, auditors, limits and revocations. */
    for (size_t i = 0; i < plan->policy.change_count; i++)
        plan->adopts_rules |= plan->policy.steps[i].entry.subject > POLICY_SETTING;
    return rc;
}

void restore_plan_fini(struct restore_plan *plan)
{
    for (size_t i = 0; i < plan->item_count; i++) {
        ledger_fini(&plan->items[i].ledger);
        ledger_fini(&plan->items[i].lost.entries);
        undated_keys_fini(&plan->items[i].undated);
    }
    free(plan->items);
    free(plan->namesakes.ids);
    policy_plan_fini(&plan->policy);
    policy_fini(&plan->wanted);
    policy_fini(&plan->later);
    remote_fini(&plan->remote);
    inventory_fini(&plan->inventory);
}
