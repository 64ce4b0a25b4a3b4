/* restore_plan.c: see restore_plan.h.
 *
 * The plan has one item per collection, and a policy that creates those to copy in the state
 * FILLING. The whole cluster is restored under the final names. A single collection is filled under
 * a temporary name, so that it never writes to an existing collection.
 *
 * Failure: the plan refuses what it can foresee, before anything is restored. That includes a
 * damaged ledger. The blocks of the other points are verified later. */
#include "client/ops/backup/restore/restore_plan.h"

#include <errno.h>
#include <inttypes.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/lineage.h>

#include "client/ops/backup/create/backup.h"
#include "client/ops/backup/restore/distrust.h"
#include "client/ops/backup/restore/repetition.h"
#include "client/ops/backup/restore/restore_room.h"
#include "client/ops/base/escape.h"
#include "client/ops/base/memory.h"
#include "client/ops/base/text.h"
#include "client/ops/cluster/reserved.h"
#include "client/ops/cluster/rules.h"
#include "client/ops/cluster/unused_copy.h"
#include "client/ops/copy/copy.h"
#include "client/ops/erasure/forgery.h"
#include "client/ops/policy/policy.h"

static const struct inventory_head *target_head(const struct restore_plan *plan)
{
    return &plan->inventory.heads[0];
}

static const struct kho_collection_info *in_target(const struct restore_plan *plan,
                                                   const char *name)
{
    return policy_collection(&target_head(plan)->policy, name);
}

/* --- The journal ------------------------------------------------------------------------------ */

/* "until" is the id of the chain's last point, plus the times of --at and --trust-until. */
#define JOURNAL_FORMAT "collection %" PRIx32 " until %" PRIx64 " point %" PRIu32 " blocks %" PRIu64

/* Returns the field "until" for a chain of the item that ends with the point `last`. */
static uint64_t journal_until(const struct restore_plan *plan, const struct restore_item *item,
                              const struct point *last)
{
    return last->id + item->chain.before_ms + plan->options->trust_until_ms;
}

/* Parses `label` and the number after it, and moves `*text` past both. */
static bool journal_field(char **text, const char *label, int base, uint64_t *ret_number)
{
    if (strncmp(*text, label, strlen(label)) != 0)
        return false;
    char *digits = *text + strlen(label);
    errno = 0;
    *ret_number = strtoull(digits, text, base);
    return *text > digits && errno == 0;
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

    char *at = text;
    uint64_t collection, until, point;
    bool valid = journal_field(&at, "collection ", 16, &collection) && collection == id &&
                 journal_field(&at, " until ", 16, &until) &&
                 journal_field(&at, " point ", 10, &point) &&
                 journal_field(&at, " blocks ", 10, &item->copied.blocks);

    /* The position counts only if the earlier restore had the same times, and its chain is the
     * start of this one. */
    item->copied.point = NULL;
    for (const struct catalog_entry *end = item->chain.first; valid && end <= item->chain.last;
         end++) {
        const struct point *header = &inventory_point(&plan->inventory, end)->header;
        bool was_last = journal_until(plan, item, header) == until;
        if (was_last && point <= (uint64_t)(end - item->chain.first))
            item->copied.point = item->chain.first + point;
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
                   (uint32_t)(copied.point - item->chain.first), copied.blocks);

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

/* Finds the item's chain, and the settings that its collection had in the last point of that. A
 * hold is always restored in its newest state. */
static int item_set_chain(const struct restore_plan *plan, struct restore_item *item,
                          const struct catalog_entry *last, struct ops_error *error)
{
    const struct catalog *catalog = &plan->inventory.catalog;
    uint64_t at_ms = item->settings.kind == KHO_COLLECTION_HOLD ? 0 : plan->options->at_ms;
    int rc = at_ms != 0 ? catalog_chain_at(catalog, last->collection, at_ms, &item->chain, error)
                        : catalog_chain(catalog, last, &item->chain, error);
    if (rc != 0)
        return rc;

    uint64_t saved_ms = kho_feed_cursor_time_ms(&item->chain.point.to);
    item->unsaved_since_ms = saved_ms < at_ms ? saved_ms : 0;

    /* In a restore by time, the chain may end before the point that the caller has given. */
    last = item->chain.last;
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

static bool lacks_backup(const struct restore_item *item)
{
    return item->action == RESTORE_MISSING || item->action == RESTORE_UNUSED;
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
    struct kho_map map;
    bool unused = head->source != NULL &&
                  kho_map_decode(head->source->bytes, head->source->len, &map) == 0 &&
                  rules_counts(&map).grant_count > 0 && unused_copy_in_map(&map, listed->dataset);
    return unused ? RESTORE_UNUSED : RESTORE_MISSING;
}

/* Plans a collection or a hold of a policy in the backup, under its own name. */
static int plan_listed(struct restore_plan *plan, const struct inventory_head *head,
                       const struct kho_collection_info *listed, struct ops_error *error)
{
    const struct kho_collection_info *existing = in_target(plan, listed->name);
    bool is_hold = listed->kind == KHO_COLLECTION_HOLD;
    bool resumes = in_target(plan, RESTORE_JOURNAL) != NULL;
    const struct catalog_entry *last =
        is_hold ? catalog_find(&plan->inventory.catalog, listed->name, 0)
                : inventory_latest_before(&plan->inventory, listed->dataset, plan->options->at_ms);

    /* Of two clusters that have used the name, the newer one counts if it has backed it up. */
    struct restore_item *item = item_find(plan, listed->name);
    if (item != NULL && !lacks_backup(item))
        return 0;
    item = item != NULL ? item : item_add(plan, listed->name);
    item->settings = *listed;
    item->settings.dataset = inventory_current(&plan->inventory, listed->dataset);
    item->settings.id = existing != NULL ? existing->id : 0;

    /* A collection that has the name is left alone, unless it is an unfinished copy of a hold or of
     * the restore that this one continues. */
    if (existing != NULL && (collection_in_use(existing) || !(resumes || is_hold)))
        item->action = is_hold ? RESTORE_EXISTS : RESTORE_TAKEN;
    else if (last == NULL)
        item->action = action_without_backup(plan, head, listed);
    else
        item->action = RESTORE_COPY;

    int rc = item->action == RESTORE_COPY ? item_set_chain(plan, item, last, error) : 0;
    if (rc == 0 && item->action == RESTORE_COPY && existing != NULL && resumes)
        rc = restore_journal_read(plan, item, existing->id, error);

    /* The copy is finished if the journal shows that an earlier run has copied all blocks of the
     * chain's last point. */
    if (last != NULL && item->copied.point == item->chain.last && item->copied.blocks == UINT64_MAX)
        item->action = RESTORE_FINISHED;

    if (rc == 0 && restore_creates(item)) {
        item_want(plan, item, plan->inventory.signed_by != NULL);
        policy_copy_grants(&plan->wanted, item->filled, &head->policy, listed->name);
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
                      lineage_same_line(plan->items[k].chain.point.dataset, point->dataset);
        if (covered)
            continue;

        struct restore_item *item = item_add(plan, point->collection);
        item->settings.dataset = inventory_current(inventory, point->dataset);
        item->action =
            policy_current(target, point->dataset) != NULL ? RESTORE_EXISTS : RESTORE_DROPPED;
    }
}

/* Adds an item for each ledger that no other item brings, because its collection has no backup. */
static void plan_ledgers(struct restore_plan *plan)
{
    const struct inventory *inventory = &plan->inventory;
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *point = &inventory->points[i].header;
        bool covered = point->kind != KHO_COLLECTION_LEDGER ||
                       &inventory->catalog.entries[i] !=
                           catalog_find(&inventory->catalog, point->collection, 0);
        for (size_t k = 0; !covered && k < plan->item_count; k++)
            covered = plan->items[k].settings.kind == KHO_COLLECTION_ORDINARY &&
                      lineage_same_line(plan->items[k].settings.dataset, point->dataset);
        if (covered || inventory_latest(inventory, point->dataset) != NULL)
            continue;
        struct restore_item *item = item_add(plan, point->collection);
        item->settings.dataset = inventory_current(inventory, point->dataset);
        item->action = RESTORE_LEDGER;
    }
}

static int plan_cluster(struct restore_plan *plan, struct ops_error *error)
{
    const struct inventory *inventory = &plan->inventory;
    int rc = 0;

    /* heads[0] is the target. Each data set is planned by the newest cluster that has had it, so an
     * older policy cannot bring back what a later cluster has dropped. */
    for (size_t h = 1; h < inventory->head_count; h++) {
        const struct inventory_head *head = &inventory->heads[h];
        for (size_t i = 0; rc == 0 && i < head->policy.collection_count; i++) {
            const struct kho_collection_info *one = &head->policy.collections[i];
            const struct inventory_head *decider = inventory_decider(inventory, one->dataset);
            if (collection_in_use(one) && (decider == head || decider == NULL) &&
                (one->kind == KHO_COLLECTION_HOLD || !collection_is_reserved(one->name)))
                rc = plan_listed(plan, head, one, error);
        }
    }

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
    const struct catalog_entry *last =
        catalog_find(&plan->inventory.catalog, options->collection, options->point);
    if (last == NULL)
        return ops_fail(error, KHO_ENOCOLLECTION,
                        "%s holds no %s of %s; 'kho backup ls %s' lists its points", options->dir,
                        options->trust_until_ms != 0 ? "such trusted point"
                        : options->point != 0        ? "such point"
                                                     : "backup",
                        options->collection, shell_word(options->dir).text);

    int rc = item_set_chain(plan, item_add(plan, options->name), last, error);
    const struct point *point = &plan->items[0].chain.point;
    if (rc == 0 && (point->kind != KHO_COLLECTION_ORDINARY || point->collection_id == 0))
        return ops_fail(error, OPS_EUSAGE,
                        "%s is restored only with its collection or the whole cluster; name the "
                        "collection, or none",
                        options->collection);
    return rc;
}

/* Checks that the name can be given to the restored collection, or can take single records. */
static int check_name(const struct restore_plan *plan, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    const struct kho_collection_info *existing = in_target(plan, options->name);
    if (existing != NULL && existing->state != KHO_COLLECTION_LIVE)
        return ops_fail(error, KHO_ECOLLECTIONEXISTS,
                        "another restore or a mirror is writing to %s, so nothing was restored; "
                        "finish that, or choose another name with --as",
                        options->name);

    /* Objects cannot go into a collection of records, or the reverse. */
    const struct kho_collection_info *saved = &plan->items[0].saved;
    if (existing != NULL && saved->id != 0 && existing->objects != saved->objects)
        return ops_fail(error, -EMEDIUMTYPE, "%s: %s", options->name, ops_strerror(-EMEDIUMTYPE));

    /* Under another name, the records may escape their original's erasures. For a take-over,
     * ledger_check_name() only warns and returns 1. That is enough, because the admin confirms
     * every take-over. */
    if (strcmp(options->name, options->collection) != 0 && !options->keys_only &&
        (existing == NULL || options->take_over) &&
        ledger_check_name(plan->remote.connection,
                          inventory_current(&plan->inventory, plan->items[0].chain.point.dataset),
                          options->name, options->observer, error) < 0)
        return error->status;

    if (options->keys_only)
        return existing != NULL ? 0 : ops_no_collection(error, options->name);
    if (existing != NULL && !options->take_over)
        return ops_fail(error, KHO_ECOLLECTIONEXISTS,
                        "a collection named %s already exists, so nothing was restored; choose "
                        "another name with --as, or add --take-over to move it to the trash",
                        options->name);
    return 0;
}

/* Takes the settings of a collection that no policy has any more from the map of its own point. */
static int plan_dropped(struct restore_plan *plan, struct restore_item *item,
                        struct ops_error *error)
{
    uint64_t dataset = item->settings.dataset;
    if (item->saved.id == 0)
        return ops_fail(error, KHO_ECHECKSUM,
                        "the map in %s lacks its collection; restore another point",
                        item->chain.last->path);
    item->settings = item->saved;
    item->settings.dataset = dataset;
    item_want(plan, item, source_of(plan, item->chain.last)->refusal == NULL);
    return 0;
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

    /* The name's rules are those of the data set that has had the name last. */
    const struct catalog_entry *last = catalog_find(&inventory->catalog, options->collection, 0);
    uint64_t dataset = inventory_point(inventory, last)->header.dataset;

    /* If the latest point names no data set, the restored point supplies it. */
    dataset = inventory_current(inventory, dataset != 0 ? dataset : item->chain.point.dataset);
    const struct inventory_head *head = inventory_decider(inventory, dataset);
    const struct kho_collection_info *listed = NULL;
    if (head != NULL && (listed = policy_current(&head->policy, dataset)) == NULL)
        listed = policy_trashed(&head->policy, dataset);

    bool is_copy = strcmp(options->name, options->collection) != 0;
    bool adopts = !is_copy && head != NULL && head != target_head(plan);
    int rc = 0;
    remote_staging_name(options->name, item->filled);
    if (existing != NULL)
        snprintf(item->replaced, sizeof item->replaced, KHO_TRASH_PREFIX "%u", existing->id);

    /* If no policy lists the collection, plan_dropped() uses its saved settings. Those must not
     * lift a quarantine that its data set has now. */
    if (listed != NULL)
        item->settings = *listed;
    else if (head != NULL && policy_member(&head->policy, dataset) != NULL)
        item->saved.quarantined |= policy_member(&head->policy, dataset)->quarantined;
    item->settings.dataset = is_copy ? 0 : dataset;
    /* A copy stays within reach of its original's erasures, unless its name has a data set. */
    if (is_copy && ledger_dataset_of(plan->remote.connection, options->name) == 0)
        item->settings.dataset = lineage_copy_id(dataset, remote_random_id());

    if (listed != NULL)
        item_want(plan, item, head == target_head(plan) || inventory->signed_by != NULL);
    else
        rc = plan_dropped(plan, item, error);

    /* These settings belong to the name, so they stay as they are in a take-over. */
    if (existing != NULL) {
        item->settings.retention_s = existing->retention_s;
        item->settings.expiry = existing->expiry;
    }

    if (listed != NULL && collection_in_use(listed) &&
        strcmp(listed->name, options->collection) != 0)
        ops_warn(options->observer, "warning: %s was renamed to %s, which may have later points",
                 options->collection, listed->name);
    if (adopts && existing != NULL && inventory->signed_by != NULL)
        ops_warn(options->observer,
                 "warning: %s keeps the grants that it has in this cluster; to get those of the "
                 "backup, drop it before the restore",
                 options->name);

    /* The backup's grants, holds and cluster-wide rules are adopted only if its policy is the
     * newest one that knows the data set. */
    if (adopts && existing == NULL && listed != NULL && collection_in_use(listed))
        policy_copy_grants(&plan->wanted, item->filled, &head->policy, listed->name);
    for (size_t i = 0; adopts && rc == 0 && i < head->policy.collection_count; i++) {
        const struct kho_collection_info *one = &head->policy.collections[i];
        if (lineage_same_line(one->dataset, dataset) && one->kind == KHO_COLLECTION_HOLD &&
            collection_in_use(one))
            rc = plan_listed(plan, head, one, error);
    }
    if (adopts)
        want_cluster_wide(plan);
    return rc;
}

/* --- Ledgers ---------------------------------------------------------------------------------- */

static void note_dataset(uint64_t **datasets, size_t *count, uint64_t dataset)
{
    bool known = dataset == 0;
    for (size_t i = 0; i < *count; i++)
        known |= (*datasets)[i] == dataset;
    if (!known)
        *ARRAY_PUSH(*datasets, *count) = dataset;
}

/* Notes the data sets of the name and of the collection that `point` is from. A collection that
 * takes over another name joins that name's data set, and its later erasures are recorded there. */
static void note_related(const struct inventory *inventory, const struct point *point,
                         uint64_t **datasets, size_t *count)
{
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *other = &inventory->points[i].header;
        if (strcmp(other->collection, point->collection) == 0 ||
            point_same_collection(other, point))
            note_dataset(datasets, count, inventory_current(inventory, other->dataset));
    }
    for (size_t h = 0; h < inventory->head_count; h++) {
        const struct inventory_head *head = &inventory->heads[h];
        for (size_t i = 0; i < head->policy.collection_count; i++)
            if (head->policy.collections[i].id == point->collection_id &&
                memcmp(head->cluster, point->cluster, sizeof head->cluster) == 0)
                note_dataset(datasets, count, head->policy.collections[i].dataset);
    }
}

/* Returns true if the item's ledger omits those that the target has for this data set. */
static bool omits(const struct restore_item *item, uint64_t dataset)
{
    return item->ledger_partial && lineage_reaches(dataset, item->settings.dataset);
}

static int load_saved(struct restore_plan *plan, struct restore_item *item, uint64_t dataset,
                      struct ledger *ledger, struct ops_error *error)
{
    return item->trusted != NULL ? distrust_load_ledger(plan, item, dataset, ledger, error)
                                 : inventory_load_ledger(&plan->inventory, dataset, ledger, error);
}

/* Works like ledger_count_at_stake() for the target's own entries, without loading the old ones. */
static int count_forged(const struct restore_plan *plan, uint64_t dataset, uint64_t *count,
                        struct ops_error *error)
{
    const struct kho_policy *target = &target_head(plan)->policy;
    struct forgery_search search = {.connection = plan->remote.connection,
                                    .observer = plan->options->observer};
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < target->collection_count; i++) {
        const struct kho_collection_info *one = &target->collections[i];
        if (lineage_reaches(dataset, one->dataset) && one->kind == KHO_COLLECTION_ORDINARY &&
            one->state != KHO_COLLECTION_FILLING)
            rc = forgery_check(&search, one, error);
    }
    *count += search.suppressed;
    return rc;
}

/* Adds the data set's records to item->at_stake, if the restore adds or applies any entry. */
static int count_at_stake(struct restore_plan *plan, struct restore_item *item, uint64_t dataset,
                          struct ops_error *error)
{
    struct connection *connection = plan->remote.connection;
    int adds = ledger_adds_to(&item->ledger, connection, dataset, error);
    if (adds < 0 || (adds == 0 && !restore_creates(item)))
        return adds;

    /* If the backup adds entries, the count needs the whole union. Otherwise, the cheaper check of
     * the target's recent entries is enough. */
    int rc = item->ledger_partial && adds > 0
                 ? ledger_load(&item->ledger, connection, dataset, error)
                 : 0;
    item->ledger_partial &= adds == 0;
    if (item->ledger_partial)
        rc = count_forged(plan, dataset, &item->at_stake, error);
    else if (rc == 0)
        rc = ledger_count_at_stake(&item->ledger, connection, dataset, &item->at_stake, error);
    if (rc == 0 || adds > 0)
        return rc;

    /* The damage that prevents a listing may be the reason for the restore. A failed count is
     * therefore only a warning, unless the backup adds entries, which could erase live records. */
    ops_warn(plan->options->observer, "warning: forged erasures may go unnoticed: %s",
             error->message);
    return 0;
}

/* Entries are unsigned, so the admin must know what they would do to live records. */
static int judge_ledger(struct restore_plan *plan, struct restore_item *item,
                        struct ops_error *error)
{
    const struct inventory *inventory = &plan->inventory;
    struct connection *connection = plan->remote.connection;
    uint64_t own = item->settings.dataset, left_out = 0;

    /* The restored collection joins the data set that its name has in the target. If that is
     * another one, the ledger can erase its records too. */
    uint64_t named = restore_creates(item) ? ledger_dataset_of(connection, item->name) : 0;
    int rc = own != 0 ? count_at_stake(plan, item, own, error) : 0;
    if (rc == 0 && named != 0 && named != own)
        rc = count_at_stake(plan, item, named, error);

    /* The remaining checks are about what the ledger keeps out of a copy. With a trusted point, the
     * admin has already chosen which entries count. */
    if (rc != 0 || item->action != RESTORE_COPY || plan->options->trusted_point != 0)
        return rc;

    /* If the target lacks the collection, only the backup's own records can reveal a forged
     * entry. */
    uint64_t source = inventory_current(inventory, item->chain.point.dataset);
    const struct kho_collection_info *original = policy_current(&target_head(plan)->policy, source);
    if (original == NULL && item->at_stake == 0)
        item->at_stake = inventory_count_at_stake(inventory, source, item->settings.objects,
                                                  connection->target.lanes);

    /* A copy beside its original destroys nothing, so a warning is enough. */
    if (original != NULL && source != own && source != named) {
        struct forgery_search search = {.connection = connection};
        int checked;
        if (item->ledger_partial)
            checked = forgery_check(&search, original, error);
        else
            checked = ledger_count_suppressed(&item->ledger, connection, original->name,
                                              &search.suppressed, error);
        if (checked < 0)
            ops_warn(plan->options->observer,
                     "warning: the ledger was not checked for forged entries: %s", error->message);
        left_out = search.suppressed;
    }

    if (left_out > 0)
        ops_warn(plan->options->observer,
                 "warning: the ledger keeps %" PRIu64
                 " live record%s out of the copy; " LEDGER_ADVICE,
                 left_out, plural(left_out));

    /* The backup knows a later data set of this line, which an admin has begun by distrusting
     * erasures (R14.15). The target still has the earlier one. */
    if (item->trusted == NULL && inventory_last_of_line(inventory, source) != source)
        ops_warn(plan->options->observer,
                 "warning: an admin has distrusted erasures of %s that this cluster still applies; "
                 "see --distrust-erasures-after",
                 item->name);
    return 0;
}

/* Loads the ledgers of each data set that the item's records or its name have belonged to. */
static int load_ledgers(struct restore_plan *plan, struct restore_item *item, struct ledger *ledger,
                        struct ops_error *error)
{
    const struct inventory *inventory = &plan->inventory;
    struct connection *connection = plan->remote.connection;
    uint64_t *datasets = NULL;
    size_t count = 0;
    uint64_t named = ledger_dataset_of(connection, item->name);

    /* Ledgers grow for ever, so those in the target are left out if no collection will be filled,
     * unless erasures are distrusted or the name has another data set. */
    item->ledger_partial = (plan->options->plan_only || plan->options->keys_only) &&
                           item->trusted == NULL && (named == 0 || named == item->settings.dataset);

    note_dataset(&datasets, &count, item->settings.dataset);
    if (item->chain.last != NULL) {
        note_dataset(&datasets, &count, named);
        note_related(inventory, &item->chain.point, &datasets, &count);
    }

    int rc = 0;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        /* If erasures are distrusted, the target's ledgers may have the thief's entries. For the
         * item's family of data sets, only the saved ones count then. */
        bool distrusted =
            item->trusted != NULL && lineage_same_family(datasets[i], item->settings.dataset);
        if (!distrusted && !omits(item, datasets[i]))
            rc = ledger_load(ledger, connection, datasets[i], error);
        if (rc == 0)
            rc = load_saved(plan, item, datasets[i], ledger, error);

        /* Entries may have been refused because they are ahead of this machine's clock. That clock
         * may be slow, so they are loaded once more with the cluster's time as the limit. */
        if (rc == 0 && ledger->refused > 0 && ledger->date_ms == 0) {
            ledger->date_ms = kho_max(connection_date_ms(connection), wall_clock_ms());
            ledger->refused = 0;
            rc = load_saved(plan, item, datasets[i], ledger, error);
        }
    }

    /* No collection is created for these. The ledger's name lets it pass to the next collection
     * that gets the old name. */
    if (item->action == RESTORE_DROPPED || item->action == RESTORE_LEDGER || lacks_backup(item))
        inventory_name_ledger(inventory, item->settings.dataset, ledger);
    if (ledger->refused > 0)
        ops_warn(plan->options->observer,
                 "warning: %zu entries in the ledger of %s are invalid or dated in the future, and "
                 "are ignored; check the clocks",
                 ledger->refused, item->name);
    free(datasets);
    return rc;
}

/* Loads and judges the ledgers that the restore will store in the cluster. */
static int plan_erasures(struct restore_plan *plan, struct ops_error *error)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < plan->item_count; i++) {
        struct restore_item *item = &plan->items[i];
        if (item->settings.kind != KHO_COLLECTION_ORDINARY)
            continue;

        rc = load_ledgers(plan, item, &item->ledger, error);
        if (rc == 0)
            rc = judge_ledger(plan, item, error);
    }
    return rc;
}

int restore_plan_load_erasures(struct restore_plan *plan, struct ledger *ledger,
                               struct ops_error *error)
{
    KHO_ASSERT(plan->options->keys_only);
    return load_ledgers(plan, &plan->items[0], ledger, error);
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
    if (rc == 0 && !whole)
        rc = find_chain(plan, error);
    if (rc == 0)
        rc = remote_init(&plan->remote, target, error);
    if (rc != 0)
        return rc;

    connection_refresh(plan->remote.connection);
    rc = inventory_judge(&plan->inventory, plan->remote.connection, options->without_rules, error);
    if (rc == 0 && !whole)
        rc = check_name(plan, error);
    return rc;
}

/* Returns true if the restore would discard writes from before its time that a point can save. A
 * copy under a new name discards nothing, and so leaves the directory as it is. */
static bool needs_point(const struct restore_plan *plan)
{
    const struct restore_options *options = plan->options;
    if (options->collection == NULL || plan->items[0].unsaved_since_ms == 0 ||
        options->trust_until_ms != 0 || in_target(plan, options->name) == NULL)
        return false;
    const struct kho_collection_info *source = in_target(plan, options->collection);
    const struct point_chain *chain = &plan->items[0].chain;
    return source != NULL && source->id == chain->point.collection_id &&
           memcmp(chain->point.cluster, target_head(plan)->cluster, sizeof chain->point.cluster) ==
               0 &&
           chain->last == catalog_find(&plan->inventory.catalog, options->collection, 0);
}

/* Takes a point of the collection, and opens the plan again with it. */
static int take_point(struct restore_plan *plan, const struct target *target,
                      struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    const char *const names[] = {options->collection, NULL};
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
     * point then has the deletions from the time in between. */
    for (const struct catalog_entry *entry = chain->first; entry != chain->last; entry++)
        if (kho_feed_cursor_time_ms(&inventory_point(&plan->inventory, entry + 1)->header.from) ==
            0)
            ops_warn(plan->options->observer,
                     "warning: no point of %s has the deletions between the points %u and %u, so "
                     "those records return",
                     entry->collection, entry->number, entry[1].number);
    if (item->unsaved_since_ms != 0)
        ops_warn(plan->options->observer,
                 "warning: the points of %s end at %s, which is before --at; %s",
                 item->chain.point.collection, zoned_time(item->unsaved_since_ms, &time),
                 needs_point(plan)
                     ? "the restore first takes another point, which can change this plan"
                     : "any writes in between are not restored, unless you can still back them up "
                       "first");
}

/* Returns true if the restore brings back what the cluster lacks, and so adds no second copy. */
static bool is_recovery(const struct restore_plan *plan)
{
    const struct restore_options *options = plan->options;
    return options->collection == NULL || (strcmp(options->name, options->collection) == 0 &&
                                           in_target(plan, options->name) == NULL);
}

int restore_plan_init(struct restore_plan *plan, const struct target *target,
                      const struct restore_options *options, struct ops_error *error)
{
    int rc = plan_open(plan, target, options, error);
    if (rc == 0 && !options->plan_only && needs_point(plan))
        rc = take_point(plan, target, error);
    if (rc != 0)
        return rc;

    rc = options->collection == NULL ? plan_cluster(plan, error) : plan_collection(plan, error);
    if (rc == 0)
        rc = repetition_check(plan, error);
    if (rc == 0)
        rc = restore_room_check(plan, error);
    for (size_t i = 0; rc == 0 && i < plan->item_count; i++)
        warn_of_unsaved(plan, &plan->items[i]);

    /* The trusted points decide which entries are loaded, and the review needs those entries. */
    if (rc == 0 && restore_distrusts(plan))
        rc = distrust_plan(plan, error);
    if (rc == 0 && !options->keys_only)
        rc = plan_erasures(plan, error);
    if (rc == 0 && restore_distrusts(plan))
        distrust_review(plan);

    /* Revocations are adopted even if the target's own policy is newer. */
    policy_add_revocations(&plan->wanted, plan->inventory.newest.revocations,
                           plan->inventory.newest.revocation_count);

    /* A recovery may use the map's reserved space, because the lost cluster may have used it. */
    if (rc == 0)
        rc = policy_plan_init(&plan->policy, plan->remote.connection, &plan->wanted,
                              is_recovery(plan) ? POLICY_RECOVER : 0, error);

    /* The subjects after POLICY_SETTING are the grants, auditors, limits and revocations. */
    for (size_t i = 0; i < plan->policy.change_count; i++)
        plan->adopts_rules |= plan->policy.steps[i].entry.subject > POLICY_SETTING;
    return rc;
}

void restore_plan_fini(struct restore_plan *plan)
{
    for (size_t i = 0; i < plan->item_count; i++)
        ledger_fini(&plan->items[i].ledger);
    free(plan->items);
    policy_plan_fini(&plan->policy);
    policy_fini(&plan->wanted);
    policy_fini(&plan->later);
    remote_fini(&plan->remote);
    inventory_fini(&plan->inventory);
}
