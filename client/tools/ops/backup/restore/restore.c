/* restore.c: see restore.h.
 *
 * A restore first verifies the files of all chains. One change of the map then commits the policy,
 * and creates the collections in the state FILLING. After they are filled, a second change makes
 * them LIVE. A single collection instead gets its name in a take-over, after its holds are LIVE.
 * The ledgers are read again before and after that switch, for the erasures that ran meanwhile.
 *
 * Failure: a bad chain is refused before anything is written. The next restore continues an
 * unfinished copy if the journal shows that it comes from the same chain, up to the same or an
 * earlier point. Otherwise it discards the copy. */
#include "client/tools/ops/backup/restore/restore.h"

#include <internal/base/family.h>

#include "client/tools/ops/backup/check/check.h"
#include "client/tools/ops/backup/create/recovery_point.h"
#include "client/tools/ops/backup/create/saved_layouts.h"
#include "client/tools/ops/backup/repository/point_check.h"
#include "client/tools/ops/backup/restore/distrust.h"
#include "client/tools/ops/backup/restore/load.h"
#include "client/tools/ops/backup/restore/repetition.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/transfer/csv_layout.h"

static bool is_whole(const struct restore_plan *plan)
{
    return plan->options->collection == NULL;
}

static int fail(const struct restore_item *item, int status, struct ops_error *error)
{
    return status == 0 ? 0
                       : ops_fail(error, status, "%s was not restored: %s", item->name,
                                  status == KHO_ECHANGED ? "another admin has changed its copy"
                                                         : ops_strerror(status));
}

/* --- Preparing -------------------------------------------------------------------------------- */

static bool proceed_cb(void *arg)
{
    const struct restore_plan *plan = arg;
    return plan->options->proceed();
}

static void unreadable_cb(void *arg, const struct catalog_entry *entry, int status)
{
    const struct restore_plan *plan = arg;

    /* A restore reads only once, and a single failed read does not show that a file is damaged. */
    if (point_check_is_final(status))
        check_notify_job(plan->options->dir, entry, status, plan->options->observer);
}

static int verify(struct restore_plan *plan, struct restore_item *item, struct ops_error *error)
{
    if (item->action != RESTORE_COPY)
        return 0;
    const struct point_check check = {.lanes = plan->remote.connection->target.lanes,
                                      .proceed = proceed_cb,
                                      .failed = unreadable_cb,
                                      .arg = plan,
                                      .observer = plan->options->observer};
    return point_check_chain(check, &item->chain, error);
}

/* Makes an unfinished copy the item's own, or discards it. The rename comes before the journal is
 * read, because it stops a restore that is still filling the copy. */
static int take_leftover(struct restore_plan *plan, struct restore_item *item,
                         const struct kho_collection_info *leftover, struct ops_error *error)
{
    struct kho_collection_info now;
    const char *name = leftover->name;
    KHO_ASSERT(restore_is_leftover(item, leftover));

    /* While the admin read the plan, another restore may have finished this collection. */
    int rc = remote_find(&plan->remote, name, &now);
    if (rc != 0 || now.id != leftover->id || now.state != KHO_COLLECTION_FILLING)
        return fail(item, rc != 0 ? rc : KHO_ECHANGED, error);

    /* The copy is useless if the item copies nothing, or has another separator. If erasures are
     * distrusted, it may lack records that only distrusted entries suppress. */
    if (item->action != RESTORE_COPY || plan->options->trusted_point != 0 ||
        now.separator != item->settings.separator)
        return fail(item, remote_drop(&plan->remote, name), error);

    /* The copy is dropped if another one already has the item's name, or if the journal does not
     * show how much of this chain it has. */
    rc = strcmp(name, item->filled) != 0 ? remote_rename(&plan->remote, name, item->filled, false)
                                         : 0;
    if (rc == KHO_ECOLLECTIONEXISTS)
        return fail(item, remote_drop(&plan->remote, name), error);
    rc = rc == 0 ? restore_journal_read(plan, item, now.id, error) : fail(item, rc, error);
    return rc == 0 && item->copied.point == NULL
               ? fail(item, remote_drop(&plan->remote, item->filled), error)
               : rc;
}

/* Takes over the unfinished copies of earlier restores, and commits the policy. */
static int commit_policy(struct restore_plan *plan, struct ops_error *error)
{
    const struct kho_policy *current = &plan->policy.current;
    struct connection *connection = plan->remote.connection;
    bool changed = false;

    if (plan->stores_options) {
        int rc = repetition_store_options(plan, error);
        if (rc != 0)
            return rc;

        /* Storing the options has changed the map if their collection had to be created. */
        changed = policy_collection(current, HEALTH_COLLECTION) == NULL;
    }

    for (size_t c = 0; c < current->collection_count; c++)
        for (size_t i = 0; i < plan->item_count; i++) {
            const struct kho_collection_info *one = &current->collections[c];
            if (!restore_is_leftover(&plan->items[i], one))
                continue;
            int rc = take_leftover(plan, &plan->items[i], one, error);
            if (rc != 0)
                return rc;
            changed = true;
        }

    /* The planned changes refer to the earlier map. If the steps above have changed it, they must
     * be planned again. */
    remote_refresh(&plan->remote);
    return changed ? policy_apply(connection, &plan->wanted, plan->policy.flags, error)
                   : policy_plan_apply(&plan->policy, connection, error);
}

static int learn_erasures(struct restore_plan *plan, struct restore_item *item,
                          struct ops_error *error)
{
    return lost_erasures_apply(&item->lost, plan->remote.connection, plan->options->observer,
                               error);
}

/* Gives the target the names that the restored families have had, from the newest cluster to the
 * oldest. A single collection that keeps its name brings that itself. */
static int carry_names(struct restore_plan *plan, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    const uint64_t dataset = is_whole(plan) ? 0 : plan->items[0].settings.dataset;
    const bool arrives = !is_whole(plan) && strcmp(options->name, options->collection) == 0;
    int rc = 0;
    for (size_t h = 1; rc == 0 && h < plan->inventory.head_count; h++) {
        const struct policy_source *saved = plan->inventory.heads[h].source;
        rc =
            names_carry(plan->remote.connection, saved->bytes, saved->len, dataset, arrives, error);
    }

    /* The map shows no merge by itself if only the backup has had the other family. */
    const bool merges = options->same_people || plan->namesakes.count > 0;
    for (size_t i = 0; rc == 0 && merges && i <= plan->namesakes.count; i++) {
        const uint64_t other =
            i > 0 ? plan->namesakes.ids[i - 1] : plan->items[0].chain.point.dataset;
        const struct name_row merged = name_row_merged(other, dataset);
        if (!family_akin(other, dataset))
            rc = names_adopt(plan->remote.connection, &merged, 1, error);
    }
    if (rc != -EXFULL)
        return rc;

    ops_incomplete(options->observer, "warning: %s, and repeat the restore", error->message);
    return 0;
}

/* Finds the id and the data set that the item's collection has got, and stores its ledger. The
 * lookup also makes the completion queue fetch the new map. */
static int adopt(struct restore_plan *plan, struct restore_item *item, struct ops_error *error)
{
    struct kho_collection_info created;
    if (restore_creates(item)) {
        int rc = remote_find(&plan->remote, item->filled, &created);
        if (rc != 0 || created.state != KHO_COLLECTION_FILLING)
            return fail(item, rc != 0 ? rc : KHO_ECHANGED, error);
        item->settings.id = created.id;
        item->settings.dataset = created.dataset;
    }

    struct connection *connection = plan->remote.connection;
    int rc = ledger_store(&item->ledger, connection, item->settings.dataset, error);
    for (size_t h = 1; rc == 0 && h < plan->inventory.head_count; h++) {
        const struct policy_source *saved = plan->inventory.heads[h].source;
        rc = ledger_adopt_markers(connection, item->settings.dataset, saved->bytes, saved->len,
                                  error);
    }
    return rc;
}

/* --- Copying ---------------------------------------------------------------------------------- */

static int copy(struct restore_plan *plan, struct restore_item *item, struct ops_error *error)
{
    if (item->action != RESTORE_COPY)
        return 0;

    /* An erasure from before the collection's creation does not wait for this restore (R14.8), so
     * the ledger is read again now that the collection exists. No erasure covers a hold that is in
     * force (R14.12). */
    int rc =
        item->settings.kind == KHO_COLLECTION_ORDINARY
            ? ledger_load(&item->ledger, plan->remote.connection, item->settings.dataset, error)
            : 0;
    if (rc != 0)
        return rc;

    /* A fresh copy skips the erased records, so the entries count as applied. A resumed one may
     * hold such records, which are erased afterwards. */
    if (item->copied.point == NULL)
        ledger_mark_applied(&item->ledger);
    rc = load_chain(plan, item, error);

    /* The journal marks the copy as complete. A single collection that was copied before its first
     * checkpoint has no journal, and needs none. */
    if (rc != 0 || (!is_whole(plan) && item->copied.point == NULL))
        return rc;

    return restore_journal_write(plan, item,
                                 (struct restore_position){item->chain.last, UINT64_MAX}, error);
}

/* Erases what has been erased since the copy began, in its own data set or in that of its source.
 */
static int apply_later_erasures(struct restore_plan *plan, struct restore_item *item,
                                const char *name, struct ops_error *error)
{
    struct connection *connection = plan->remote.connection;
    if (item->chain.last == NULL || !restore_creates(item) ||
        item->settings.kind != KHO_COLLECTION_ORDINARY)
        return 0;

    /* The former family of a copy may still have the distrusted entries. */
    remote_refresh(&plan->remote);
    uint64_t source = item->trusted != NULL
                          ? item->settings.dataset
                          : inventory_current(&plan->inventory, item->chain.point.dataset);
    int rc = ledger_load(&item->ledger, connection, source, error);

    /* A collection that takes over a name joins that name's data set, and gets its erasures. */
    const struct kho_collection_info *holder = connection_collection(connection, item->name);
    uint64_t dataset = holder != NULL ? holder->dataset : item->settings.dataset;
    if (rc == 0 && dataset != source)
        rc = ledger_load(&item->ledger, connection, dataset, error);

    bool has_new = ledger_has_new(&item->ledger);
    if (rc == 0 && has_new)
        rc = ledger_apply(&item->ledger, connection, name, plan->options->observer, &item->erased,
                          error);

    /* adopt() has stored the earlier entries in the item's data set, but the name may have
     * another. */
    if (rc == 0 && (has_new || dataset != item->settings.dataset))
        rc = ledger_store(&item->ledger, connection, dataset, error);
    return rc;
}

static void adopt_saved_layout(struct restore_plan *plan, const struct restore_item *item)
{
    const struct point *point = &item->chain.point;
    struct saved_layouts layouts = {.count = 0};
    struct ops_error failure;
    int rc = saved_layouts_read(&layouts, &plan->inventory.catalog, point->cluster, &failure);

    const struct kho_result *saved = saved_layouts_find(&layouts, point->collection_id);
    if (saved != NULL)
        csv_layout_adopt(plan->remote.connection, saved->value, saved->value_len, item->settings.id,
                         plan->options->observer);
    else if (rc != 0)
        ops_incomplete(plan->options->observer,
                       "warning: a CSV export of %s may need --columns: %s", item->name,
                       failure.message);
    saved_layouts_fini(&layouts);
}

/* Gives the collection the first CSV header that exists: that of the saved collection in the
 * cluster, the one in the backup, or that of the replaced collection. */
static void keep_layout(struct restore_plan *plan, const struct restore_item *item)
{
    const struct kho_collection_info *replaced =
        policy_collection(&plan->inventory.heads[0].policy, item->name);
    const struct point *point = &item->chain.point;
    struct connection *connection = plan->remote.connection;
    if (item->action != RESTORE_COPY && item->action != RESTORE_FINISHED)
        return;

    if (memcmp(point->cluster, plan->remote.cluster, sizeof point->cluster) == 0)
        csv_layout_inherit(connection, point->collection_id, item->settings.id,
                           plan->options->observer);
    adopt_saved_layout(plan, item);
    if (item->replaced[0] != '\0' && replaced != NULL)
        csv_layout_inherit(connection, replaced->id, item->settings.id, plan->options->observer);
}

/* The source is the last cluster that has saved the data set, because that has served after the
 * cluster of any earlier point. */
static void log_source(struct restore_plan *plan, const struct restore_item *item)
{
    const struct catalog_entry *latest = inventory_latest(&plan->inventory, item->settings.dataset);
    if (latest != NULL && restore_creates(item) && item->settings.kind == KHO_COLLECTION_ORDINARY)
        remote_log_source(&plan->remote, item->name,
                          inventory_point(&plan->inventory, latest)->header.cluster, true,
                          plan->options->observer);
}

/* The switch stands even if this fails, so the restore goes on, and is only incomplete. */
static int after_switch(struct restore_plan *plan, struct restore_item *item,
                        struct ops_error *error)
{
    struct connection *connection = plan->remote.connection;
    if (!is_whole(plan) && item->copied.point != NULL)
        (void)remote_report(&plan->remote, HEALTH_PREFIX_RESTORE, item->name, NULL, true);
    log_source(plan, item);
    int rc = apply_later_erasures(plan, item, item->name, error);

    /* The backup may know erasures that never ran in this cluster, as after a failover. */
    if (rc == 0 && restore_creates(item) && item->ledger.count > 0)
        rc = ledger_apply_to_copies(&item->ledger, connection,
                                    ledger_dataset_of(connection, item->name),
                                    plan->options->observer, error);

    if (rc != 0)
        ops_incomplete(plan->options->observer,
                       "%s is restored, but it, its trash or its copies may have erased records, "
                       "because its ledgers were not applied: %s; repeat any erasure that ran "
                       "during this command or needed --erase-again, and check with 'kho verify "
                       "--deep'",
                       item->name, error->message);

    keep_layout(plan, item);
    return 0;
}

/* --- The switch ------------------------------------------------------------------------------- */

/* Makes the restored collections that have their final names LIVE, in one change of the map. */
static int make_live(struct restore_plan *plan, struct ops_error *error)
{
    struct connection *connection = plan->remote.connection;
    struct policy_plan change = {.steps = NULL};
    int rc = 0;
    remote_refresh(&plan->remote);
    struct kho_policy policy = policy_of_cluster(connection);

    /* Another id means that somebody has replaced the copy. One under a temporary name stays as it
     * is for take_name(). */
    for (size_t i = 0; rc == 0 && i < plan->item_count; i++) {
        const struct restore_item *item = &plan->items[i];
        struct kho_collection_info *filled = policy_collection(&policy, item->filled);
        KHO_ASSERT(!restore_creates(item) || item->settings.id != 0);
        if (restore_creates(item) && (filled == NULL || filled->id != item->settings.id))
            rc = fail(item, KHO_ECHANGED, error);
        else if (restore_creates(item) && strcmp(item->filled, item->name) == 0)
            filled->state = KHO_COLLECTION_LIVE;
    }

    if (rc == 0)
        rc = policy_plan_init(&change, connection, &policy, POLICY_SET_STATES, error);
    if (rc == 0 && change.change_count > 0)
        rc = policy_plan_apply(&change, connection, error);
    policy_plan_fini(&change);
    policy_fini(&policy);
    return rc;
}

/* Backs up the collection that a restore by time is about to replace. Services may have written to
 * it during the confirmation and the copy, and the trash keeps those writes only for a limited
 * time. */
static void save_replaced(struct restore_plan *plan, const struct restore_item *item, uint32_t id)
{
    const struct restore_options *options = plan->options;
    const struct catalog_entry *last = catalog_find(&plan->inventory.catalog, item->name, 0);
    struct ops_error failure;
    if (options->at_ms == 0 || options->trust_until_ms != 0 || last == NULL)
        return;
    const struct point *point = &inventory_point(&plan->inventory, last)->header;
    if (!identity_equal(point_identity(point), identity_of(plan->remote.cluster, id)))
        return;

    if (backup_for_recovery(&plan->remote.connection->target, options->dir,
                            (const char *const[]){item->name, NULL}, &options->keyring,
                            options->observer, &failure) != 0)
        ops_incomplete(options->observer, "warning: the latest writes to %s will be only in %s: %s",
                       item->name, item->replaced, failure.message);
}

/* Gives a single collection its name. Only a take-over also makes it LIVE, so the check that the
 * name is still free is a step of its own. */
static int take_name(struct restore_plan *plan, struct restore_item *item, struct ops_error *error)
{
    struct kho_collection_info named;
    KHO_ASSERT(!is_whole(plan) && !plan->options->keys_only && item == plan->items);
    int rc = remote_find(&plan->remote, item->name, &named);
    if (rc == 0 && named.id != 0 && !plan->options->take_over)
        rc = KHO_ECOLLECTIONEXISTS;
    if (rc != 0)
        return fail(item, rc, error);

    save_replaced(plan, item, named.id);
    rc = remote_rename(&plan->remote, item->filled, item->name, true);

    /* The take-over may have been committed although the call has failed. */
    if (rc == 0 ||
        (remote_find(&plan->remote, item->name, &named) == 0 && named.id == item->settings.id))
        return 0;
    if (!kho_error_is_retryable(rc))
        return fail(item, rc, error);
    return ops_fail(error, rc,
                    "it is unknown whether the restored collection has become %s: %s; run the "
                    "command again",
                    item->name, kho_strerror(rc));
}

typedef int (*step_fn)(struct restore_plan *plan, struct restore_item *item,
                       struct ops_error *error);

static int for_each_item(struct restore_plan *plan, step_fn step, struct ops_error *error)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < plan->item_count; i++)
        rc = step(plan, &plan->items[i], error);
    return rc;
}

int restore_verify(struct restore_plan *plan, struct ops_error *error)
{
    return for_each_item(plan, verify, error);
}

int restore_run(struct restore_plan *plan, struct ops_error *error)
{
    /* A single collection is staged: it is filled under a temporary name, and renamed at the
     * end. */
    bool staged = !is_whole(plan) && !plan->options->keys_only;

    /* Damage in the backup must be found before anything is changed. */
    int rc = restore_verify(plan, error);
    if (rc != 0)
        return rc;

    /* A distrust in a copy of a copy finds the family's root among the names. */
    rc = commit_policy(plan, error);
    if (rc == 0 && restore_distrusts(plan))
        rc = carry_names(plan, error);
    if (rc == 0)
        rc = for_each_item(plan, distrust_supersede, error);
    if (rc == 0)
        rc = for_each_item(plan, learn_erasures, error);
    if (rc == 0)
        rc = for_each_item(plan, adopt, error);
    if (rc == 0)
        rc = carry_names(plan, error);
    if (rc == 0)
        rc = for_each_item(plan, repetition_store_origin, error);
    if (rc == 0)
        rc = for_each_item(plan, copy, error);

    /* The ledgers are applied both before and after the switch. Either the restore then sees a
     * concurrent erasure, or that erasure sees the restored collection (R14.12). */
    for (size_t i = 0; rc == 0 && i < plan->item_count; i++)
        rc = apply_later_erasures(plan, &plan->items[i], plan->items[i].filled, error);
    if (rc == 0)
        rc = make_live(plan, error);
    if (rc == 0 && staged)
        rc = take_name(plan, &plan->items[0], error);
    if (rc == 0)
        rc = for_each_item(plan, after_switch, error);

    /* While the journal's collection exists, the restore counts as unfinished, and backups refuse
     * the cluster. */
    if (rc == 0 && is_whole(plan) && (rc = remote_drop(&plan->remote, RESTORE_JOURNAL)) != 0)
        ops_fail(error, rc, "the collections are restored, but %s could not be removed: %s",
                 RESTORE_JOURNAL, ops_strerror(rc));

    /* After a failure, a single collection's copy is dropped, unless the restore was merely
     * interrupted and the next run can continue it. */
    if (rc != 0 && is_whole(plan))
        ops_detail(error, "run the command again to continue the restore");
    else if (staged && plan->items[0].copied.point != NULL &&
             (rc == KHO_ECANCELED || copy_is_transient(rc)))
        ops_detail(error, "run the command again to continue, or drop the incomplete copy %s",
                   plan->items[0].filled);
    else if (rc != 0 && staged && remote_drop(&plan->remote, plan->items[0].filled) != 0)
        ops_detail(error, "the incomplete copy %s may remain; the next restore of %s removes it",
                   plan->items[0].filled, plan->items[0].name);
    return rc;
}
