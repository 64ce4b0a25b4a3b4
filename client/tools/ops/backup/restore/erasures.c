/* erasures.c: see erasures.h.
 *
 * An item gets the ledgers of its records' data sets, from the backup and from the target. Entries
 * are unsigned, so the plan also counts the live records that they would erase.
 *
 * Failure: a damaged ledger stops the restore, because erased records would return without it. */
#include "client/tools/ops/backup/restore/erasures.h"

#include <inttypes.h>

#include <internal/base/base.h>
#include <internal/base/family.h>

#include "client/tools/ops/backup/restore/distrust.h"
#include "client/tools/ops/base/consent.h"
#include "client/tools/ops/erasure/forgery.h"
#include "client/tools/ops/identity/former_names.h"
#include "client/tools/ops/identity/sightings.h"

/* Notes the present ids of the data sets in `more`, and frees that. */
static void note_all(const struct inventory *inventory, struct datasets more,
                     struct datasets *datasets)
{
    for (size_t i = 0; i < more.count; i++)
        dataset_note(datasets, inventory_current(inventory, more.ids[i]));
    free(more.ids);
}

/* Notes the data sets whose erasures concern the records of an item's point. */
static void note_successors(const struct restore_plan *plan, const struct restore_item *item,
                            struct datasets *datasets)
{
    const struct inventory *inventory = &plan->inventory;
    const struct timeline *timeline = &inventory->timeline;
    const struct sighting saved = inventory_sighting(inventory, item->chain.last);
    note_all(inventory, timeline_successors(timeline, &saved), datasets);

    /* If only a relative has distrusted erasures, the root's ledgers may have stayed behind. */
    const uint64_t current = inventory_current(inventory, saved.dataset);
    if (family_supersedes(current, inventory_last_of_line(inventory, saved.dataset)))
        dataset_note(datasets, saved.dataset);

    const char *asked = restore_asked_name(plan, item);
    if (timeline_former_holders_apply(timeline, saved.dataset, asked, item->name))
        note_all(inventory, timeline_former_holders(timeline, saved.dataset), datasets);
}

/* Returns the data set that the item's name has for it in the target, or 0. */
static uint64_t dataset_joined(const struct restore_plan *plan, const struct restore_item *item)
{
    return ledger_dataset_for(plan->remote.connection, item->name, item->settings.dataset);
}

/* Adds the data set's records to item->at_stake, if the restore adds or applies any entry. */
static int count_at_stake(struct restore_plan *plan, struct restore_item *item, uint64_t dataset,
                          struct ops_error *error)
{
    struct connection *connection = plan->remote.connection;
    int adds = ledger_adds_to(&item->ledger, connection, dataset, error);
    if (adds < 0 || (adds == 0 && !restore_creates(item)))
        return adds;

    item->ledger.lister = plan->options->observer;
    const int rc =
        ledger_count_at_stake(&item->ledger, connection, dataset, &item->at_stake, error);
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
    uint64_t named = restore_creates(item) ? dataset_joined(plan, item) : 0;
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
    const struct kho_collection_info *original =
        policy_current(&plan->inventory.heads[0].policy, source);
    if (original == NULL && item->at_stake == 0)
        item->at_stake = inventory_count_at_stake(inventory, source, item->settings.objects,
                                                  connection->target.lanes);

    /* A copy beside its original destroys nothing, so a warning is enough. */
    if (original != NULL && source != own && source != named) {
        struct forgery_search search = {.connection = connection};
        int checked;

        /* The entries that the target has missed erase the original's records too. */
        if (item->lost.older > 0)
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
        ops_incomplete(plan->options->observer,
                       "warning: the ledger keeps %" PRIu64
                       " live record%s out of the copy; " LEDGER_ADVICE,
                       left_out, plural(left_out));

    /* The backup knows a later data set of this line, which an admin has begun by distrusting
     * erasures (R14.15). The target still has the earlier one. */
    if (item->trusted == NULL && inventory_last_of_line(inventory, source) != source)
        ops_incomplete(
            plan->options->observer,
            "warning: an admin has distrusted erasures of %s that this cluster still applies; "
            "see --distrust-erasures-after",
            item->name);
    return 0;
}

int erasures_load(struct restore_plan *plan, struct restore_item *item, struct ledger *ledger,
                  struct ops_error *error)
{
    const struct inventory *inventory = &plan->inventory;
    struct connection *connection = plan->remote.connection;
    struct datasets datasets = {.count = 0};
    uint64_t named = dataset_joined(plan, item);

    /* Ledgers grow for ever, so single keys are looked up in the collection's own instead. */
    const bool omits_own =
        plan->options->keys_only && (named == 0 || named == item->settings.dataset);

    dataset_note(&datasets, item->settings.dataset);
    if (item->chain.last != NULL) {
        dataset_note(&datasets, named);
        note_successors(plan, item, &datasets);
    }
    for (size_t i = 0; i < plan->namesakes.count; i++)
        dataset_note(&datasets, plan->namesakes.ids[i]);

    int rc = 0;
    ledger->date_ms = plan->date_ms;
    for (size_t i = 0; rc == 0 && i < datasets.count; i++) {
        /* If erasures are distrusted, the target's ledgers may have the thief's entries. For the
         * item's family of data sets, only the saved ones count then. */
        bool distrusted =
            item->trusted != NULL && family_akin(datasets.ids[i], item->settings.dataset);
        if (!distrusted && !(omits_own && family_reaches(datasets.ids[i], item->settings.dataset)))
            rc = ledger_load(ledger, connection, datasets.ids[i], error);
        if (rc == 0 && item->trusted != NULL)
            rc = distrust_load_ledger(plan, item, datasets.ids[i], ledger, error);
        else if (rc == 0)
            rc = inventory_load_ledger(inventory, datasets.ids[i], ledger, error);
    }

    /* No collection is created for these, so only its ledger can show the name of a copy. */
    if (item->action == RESTORE_DROPPED || item->action == RESTORE_OMITTED ||
        item->action == RESTORE_LEDGER || restore_lacks_backup(item))
        inventory_name_ledger(inventory, item->settings.dataset, ledger);
    if (ledger->refused > 0)
        ops_incomplete(
            plan->options->observer,
            "warning: %zu entries in the ledger of %s are invalid or dated in the future, and "
            "are ignored; check the clocks",
            ledger->refused, item->name);
    free(datasets.ids);
    return rc;
}

/* Returns true if the target or a saved ledger is of another cluster than this one. */
static bool meets_other_cluster(const struct inventory *inventory, const uint8_t cluster[16])
{
    bool meets = memcmp(inventory->heads[0].cluster, cluster, 16) != 0;
    for (size_t i = 0; i < inventory->catalog.count; i++)
        meets |= inventory->points[i].header.kind == KHO_COLLECTION_LEDGER &&
                 memcmp(inventory->points[i].header.cluster, cluster, 16) != 0;
    return meets;
}

/* Counts the keys that the point's cluster has stored again without knowing of their erasure, as
 * after a failover that has lost that. The record may then be the erased one (R14.19). */
static int count_unproven(struct restore_plan *plan, struct restore_item *item,
                          struct ops_error *error)
{
    const struct inventory *inventory = &plan->inventory;
    const struct point *point = &item->chain.point;
    struct connection *connection = plan->remote.connection;
    if (item->action != RESTORE_COPY || item->ledger.count == 0 ||
        !meets_other_cluster(inventory, point->cluster))
        return 0;

    struct ledger known = {.date_ms = item->ledger.date_ms};
    int rc = 0;
    inventory_load_known(inventory, point->cluster, &known);
    if (memcmp(inventory->heads[0].cluster, point->cluster, sizeof point->cluster) == 0)
        rc = ledger_load(&known, connection, inventory_current(inventory, point->dataset), error);
    if (rc == 0 && ledger_count_beyond(&item->ledger, &known) > 0)
        rc = inventory_find_unproven(inventory, &item->chain, &item->ledger, &known,
                                     item->settings.objects, connection->target.lanes,
                                     &item->unproven, error);
    ledger_fini(&known);
    return rc;
}

int erasures_plan(struct restore_plan *plan, struct ops_error *error)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < plan->item_count; i++) {
        struct restore_item *item = &plan->items[i];
        if (item->settings.kind != KHO_COLLECTION_ORDINARY)
            continue;

        /* A missing ledger must not stop the whole restore if its collection gets no records. */
        plan->inventory.accepts_lost_files =
            plan->options->accept_lost_files || !restore_creates(item);
        rc = erasures_load(plan, item, &item->ledger, error);
        plan->inventory.accepts_lost_files = plan->options->accept_lost_files;

        if (rc == 0)
            rc = count_unproven(plan, item, error);
        if (rc == 0)
            rc = judge_ledger(plan, item, error);
        item->at_stake = kho_max(item->at_stake, item->lost.older);
    }
    return rc;
}

int erasures_check_consent(const struct restore_plan *plan, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    const struct small_text listed = consent_option(options->observer);
    const bool is_decided = options->erase_again || options->reinstate;
    for (const struct restore_item *item = plan->items; item < plan->items + plan->item_count;
         item++) {
        if (item->lost.newer > 0 && !is_decided)
            return ops_fail(
                error, OPS_EUSAGE,
                "nothing was restored, because the backup has erasures of %s that this cluster has "
                "missed, and it has stored %" PRIu64 " record%s under their keys since; add "
                "--erase-again%s to erase all listed keys, or add %s--reinstate%s to keep the "
                "newer records as new registrations",
                restore_asked_name(plan, item), item->lost.newer, plural(item->lost.newer),
                listed.text, item->lost.older > 0 ? "both that and " : "", listed.text);
        if (item->unproven > 0 && !options->reinstate)
            return ops_fail(error, OPS_EUSAGE,
                            "nothing was restored, because point %u of %s has %" PRIu64
                            " erased key%s that its cluster has stored again without knowing of "
                            "the erasure; restore an earlier point, or add --reinstate%s, and then "
                            "erase each person who has not registered again",
                            item->chain.point.number, item->chain.point.collection, item->unproven,
                            plural(item->unproven), listed.text);
    }
    return is_decided ? consent_check(options->observer, options->listed, error) : 0;
}

int erasures_plan_lost(struct restore_plan *plan, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    int rc = 0;

    /* The plan of the item's own ledger refuses a missing one, if that matters. */
    plan->inventory.accepts_lost_files = true;
    for (struct restore_item *item = plan->items; rc == 0 && item < plan->items + plan->item_count;
         item++) {
        const uint64_t dataset = item->settings.dataset;
        bool is_first = item->settings.kind == KHO_COLLECTION_ORDINARY && dataset != 0;
        for (const struct restore_item *earlier = plan->items; earlier < item; earlier++)
            is_first &= !family_same(earlier->lost.dataset, dataset);
        if (!is_first)
            continue;

        uint64_t restored = options->keys_only ? 0 : dataset;
        for (const struct restore_item *other = item; other < plan->items + plan->item_count;
             other++)
            if (family_is_root(other->settings.dataset) &&
                family_is_copy(dataset, other->settings.dataset))
                restored = other->settings.dataset;

        const uint64_t named = restore_creates(item) ? dataset_joined(plan, item) : 0;
        item->lost.namesake = family_akin(named, dataset) ? 0 : named;
        const uint64_t saved = inventory_current(&plan->inventory, item->chain.point.dataset);
        if (named == dataset && family_is_root(dataset) && item->chain.last != NULL &&
            !family_akin(saved, dataset))
            item->lost.predecessor = saved;

        /* The same holds for a copy that joins a namesake. */
        if (item->action == RESTORE_COPY && !family_is_root(dataset) &&
            !family_akin(saved, dataset))
            item->lost.predecessor = lost_erasures_root_of(&plan->inventory, saved);

        rc = lost_erasures_find(&item->lost, &plan->inventory, plan->remote.connection, dataset,
                                restored, options->reinstate, error);
        if (options->keys_only)
            item->at_stake = item->lost.older;
    }
    plan->inventory.accepts_lost_files = options->accept_lost_files;
    return rc;
}
