/* repetition.c: see repetition.h.
 *
 * The options are a JSON object with "trust_until_ms", "at_ms" and "no_rules". Each origin is one
 * with "origin", under its collection's id. Only an admin can write these records.
 *
 * Failure: if a record cannot be read, the restore fails. If it is missing or malformed, no
 * restore of the cluster can use --trust-until where data of the backup already exists. */
#include "client/tools/ops/backup/restore/repetition.h"

#include <jansson.h>

#include <internal/base/family.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/reserved.h"

#define OPTIONS_NAME "options:" /* follows HEALTH_PREFIX_RESTORE, and is no collection's name */
#define NEW_CLUSTER_ADVICE                                                                         \
    "restore into a new cluster with empty data directories; see 'Restore after a theft' in "      \
    "restore.md"

/* --- The records ------------------------------------------------------------------------------ */

/* Sets *ret_json to a new reference, or to NULL if the record is missing or malformed. */
static int read_record(struct restore_plan *plan, const char *name, json_t **ret_json,
                       struct ops_error *error)
{
    struct kho_completion got;
    struct kho_result stored;
    const int rc = remote_read_health(&plan->remote, HEALTH_PREFIX_RESTORE, name, &got, &stored);
    *ret_json = json_loadb(stored.value, stored.value_len, 0, NULL);
    kho_completions_release(&got, 1);

    if (rc != 0)
        return ops_fail(error, rc, "cannot read the options of an earlier restore from %s: %s",
                        HEALTH_COLLECTION, ops_strerror(rc));
    return 0;
}

/* Stores `json`, and releases it. */
static int write_record(struct restore_plan *plan, const char *name, json_t *json,
                        struct ops_error *error)
{
    int rc = remote_prepare(&plan->remote, HEALTH_COLLECTION);
    if (rc == 0)
        rc = remote_report(&plan->remote, HEALTH_PREFIX_RESTORE, name,
                           abort_if_null(json_dumps(json, JSON_COMPACT)), true);
    json_decref(json);

    if (rc != 0)
        return ops_fail(error, rc, "cannot store the options of the restore in %s: %s",
                        HEALTH_COLLECTION, ops_strerror(rc));
    return 0;
}

/* Sets the three remembered members of *ret_options, and zeroes the others. */
static int read_options(struct restore_plan *plan, struct restore_options *ret_options,
                        struct ops_error *error)
{
    json_t *json;
    int rc = read_record(plan, OPTIONS_NAME, &json, error);
    if (rc != 0)
        return rc;

    *ret_options = (struct restore_options){
        .trust_until_ms = (uint64_t)json_integer_value(json_object_get(json, "trust_until_ms")),
        .at_ms = (uint64_t)json_integer_value(json_object_get(json, "at_ms")),
        .without_rules = json_is_true(json_object_get(json, "no_rules"))};
    json_decref(json);
    return 0;
}

/* Returns true if `without_rules` leaves out rules that the cluster could have adopted. */
static bool declines_rules(const struct restore_plan *plan)
{
    return plan->options->without_rules && plan->inventory.signed_by != NULL;
}

int repetition_store_options(struct restore_plan *plan, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    json_t *json = abort_if_null(
        json_pack("{s:I, s:I, s:b}", "trust_until_ms", (json_int_t)options->trust_until_ms, "at_ms",
                  (json_int_t)options->at_ms, "no_rules", declines_rules(plan)));
    return write_record(plan, OPTIONS_NAME, json, error);
}

static struct small_text origin_name(uint32_t collection_id)
{
    struct small_text name;
    snprintf(name.text, sizeof name.text, "origin:%u", collection_id);
    return name;
}

/* Adds up the time, and the ids of the last trusted points of the policy and of the data set, with
 * its ledgers and holds. */
static json_int_t origin_of(const struct restore_plan *plan, uint64_t dataset)
{
    const struct inventory *inventory = &plan->inventory;
    uint64_t sum = plan->options->trust_until_ms;
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct catalog_entry *entry = &inventory->catalog.entries[i];
        const struct point *point = &inventory->points[i].header;
        bool concerned = family_same_line(point->dataset, dataset) ||
                         strcmp(entry->collection, POLICY_POINTS) == 0;
        if (concerned && entry == catalog_find(&inventory->catalog, entry->collection, 0))
            sum += point->id;
    }
    return (json_int_t)(sum & INT64_MAX);
}

int repetition_store_origin(struct restore_plan *plan, struct restore_item *item,
                            struct ops_error *error)
{
    if (plan->options->trust_until_ms == 0 || item->trusted == NULL)
        return 0;

    const struct small_text name = origin_name(item->settings.id);
    json_t *json = json_pack("{s:I}", "origin", origin_of(plan, item->settings.dataset));
    return write_record(plan, name.text, abort_if_null(json), error);
}

/* --- What an earlier run has left ------------------------------------------------------------- */

static bool is_unfinished(const struct restore_plan *plan)
{
    return policy_collection(&plan->inventory.heads[0].policy, RESTORE_JOURNAL) != NULL;
}

/* Returns true if the target has a collection, a hold or a ledger from the trusted points. */
static bool has_saved_data(const struct restore_plan *plan)
{
    const struct inventory *inventory = &plan->inventory;
    const struct kho_policy *target = &inventory->heads[0].policy;
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        uint64_t dataset = inventory->points[i].header.dataset;
        for (size_t c = 0; dataset != 0 && c < target->collection_count; c++)
            if (family_same_line(target->collections[c].dataset, dataset))
                return true;
    }
    return false;
}

static bool creates_collection(const struct restore_plan *plan)
{
    for (const struct restore_item *item = plan->items; item < plan->items + plan->item_count;
         item++)
        if (restore_creates(item) && item->settings.kind == KHO_COLLECTION_ORDINARY)
            return true;
    return false;
}

/* --- Refusals --------------------------------------------------------------------------------- */

static int refuse_trust(const struct restore_plan *plan, uint64_t earlier_ms,
                        struct ops_error *error)
{
    struct small_text time;
    if (earlier_ms != 0)
        ops_fail(error, OPS_EUSAGE,
                 "nothing was restored, because an earlier restore with --trust-until '%s' has "
                 "given this cluster its policy and erasures",
                 zoned_time(earlier_ms, &time));
    else
        ops_fail(error, OPS_EUSAGE,
                 "nothing was restored, because this cluster already has data of the backup, and "
                 "would keep the thief's changes");

    ops_detail(error, "to apply another time, " NEW_CLUSTER_ADVICE);
    if (is_unfinished(plan))
        ops_detail(error, "to continue the unfinished restore instead, repeat its options");
    else
        ops_detail(error, "if only an eraser's key was stolen, name one collection, and use "
                          "--take-over with --distrust-erasures-after");
    return error->status;
}

static int refuse_time(uint64_t earlier_ms, struct ops_error *error)
{
    struct small_text time;
    ops_fail(error, OPS_EUSAGE,
             "nothing was restored, because the backup has no collection from that time that the "
             "cluster lacks; to replace one, name it and add --take-over");
    if (earlier_ms != 0)
        ops_detail(error, "the earlier restore had --at '%s'", zoned_time(earlier_ms, &time));
    return error->status;
}

static int refuse_rules(bool were_declined, struct ops_error *error)
{
    if (were_declined)
        return ops_fail(error, OPS_EUSAGE,
                        "nothing was restored, because the cluster keeps the rules that it has "
                        "had since a restore with --no-rules; to get the saved ones, run 'kho "
                        "policy export --from DIR' and 'kho policy apply'");
    return ops_fail(error, OPS_EUSAGE,
                    "nothing was restored, because --no-rules cannot remove the rules that the "
                    "cluster already has; omit it, and remove them with 'kho policy apply'");
}

/* Omitting the option would be accepted, so the advice must not lead there. */
static int refuse_unrecorded(const struct restore_plan *plan, struct ops_error *error)
{
    ops_fail(error, OPS_EUSAGE,
             "nothing was restored, because the cluster has no record that its unfinished restore "
             "began with %s",
             plan->options->trust_until_ms != 0 ? "--trust-until" : "--no-rules");
    ops_detail(error,
               "to apply the option, restore into a new cluster with empty data directories");
    return error->status;
}

/* --- Checking --------------------------------------------------------------------------------- */

static bool is_kept(const struct restore_item *item)
{
    return item->action == RESTORE_EXISTS || item->action == RESTORE_INACTIVE;
}

/* The options apply to the missing collections, so those that exist are no reason to refuse. */
static void warn_of_kept(const struct restore_plan *plan)
{
    for (size_t i = 0; i < plan->item_count; i++) {
        const struct restore_item *item = &plan->items[i];
        if (is_kept(item) && item->settings.kind == KHO_COLLECTION_ORDINARY)
            ops_incomplete(
                plan->options->observer,
                "warning: the options do not apply to %s, which the cluster already has; to "
                "replace its records, name it and add --take-over",
                item->name);
    }
}

/* Fails if the cluster has the item's collection from another origin. */
static int check_origin(struct restore_plan *plan, const struct restore_item *item,
                        struct ops_error *error)
{
    const struct kho_policy *target = &plan->inventory.heads[0].policy;
    const struct kho_collection_info *existing = NULL;

    /* A collection that is kept may have been renamed, so it is found by its data set. An
     * unfinished copy has the item's name. */
    if (is_kept(item))
        existing = policy_current(target, item->settings.dataset);
    else if (restore_creates(item))
        existing = policy_collection(target, item->name);
    if (existing == NULL || item->settings.kind != KHO_COLLECTION_ORDINARY)
        return 0;

    const struct small_text name = origin_name(existing->id);
    json_t *json;
    int rc = read_record(plan, name.text, &json, error);
    if (rc != 0)
        return rc;

    /* An interrupted run may have created the collection, but not yet stored its origin. */
    json_int_t stored = json_integer_value(json_object_get(json, "origin"));
    json_decref(json);
    if (stored == origin_of(plan, item->settings.dataset) || (stored == 0 && restore_creates(item)))
        return 0;

    ops_fail(error, OPS_EUSAGE,
             "nothing was restored, because this cluster has %s from another time or from other "
             "points, and would keep the thief's changes",
             existing->name);
    ops_detail(error, NEW_CLUSTER_ADVICE);
    return error->status;
}

/* Refuses a restore of the whole cluster whose options could not take effect after the earlier
 * run. */
static int check_cluster(struct restore_plan *plan, const struct restore_options *earlier,
                         struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    bool other_trust = options->trust_until_ms != earlier->trust_until_ms;
    bool other_time = options->at_ms != earlier->at_ms;
    bool other_rules = declines_rules(plan) != earlier->without_rules;

    /* A run that has recorded no options looks like one with the defaults. */
    bool is_recorded =
        earlier->trust_until_ms != 0 || earlier->at_ms != 0 || earlier->without_rules;
    if (!is_recorded && is_unfinished(plan) && (other_trust || other_rules))
        return refuse_unrecorded(plan, error);

    /* Another trusted time cannot take back the policy and the ledgers of an earlier run. Those are
     * stored before any record is copied, so even an interrupted run may have left them. */
    bool is_used = earlier->trust_until_ms != 0 || has_saved_data(plan);
    if (other_trust && (is_unfinished(plan) || (options->trust_until_ms != 0 && is_used)))
        return refuse_trust(plan, earlier->trust_until_ms, error);

    /* Likewise, it is too late to decline the rules that the interrupted run has committed. */
    if (other_rules && is_unfinished(plan) && !earlier->without_rules)
        return refuse_rules(false, error);

    for (size_t i = 0; options->trust_until_ms != 0 && i < plan->item_count; i++) {
        int rc = check_origin(plan, &plan->items[i], error);
        if (rc != 0)
            return rc;
    }

    /* The options still take effect if a collection is left to create. If the time has changed, the
     * journal makes each unfinished copy start again. A cluster that has nothing of the backup yet
     * has no earlier trust or rules to contradict. */
    if (creates_collection(plan) || (!is_used && !other_time)) {
        plan->stores_options = other_trust || other_time || other_rules;
        if (plan->stores_options)
            warn_of_kept(plan);
        return 0;
    }

    /* No collection is left to create, so a changed option would be silently ignored. */
    if (other_trust)
        return refuse_trust(plan, earlier->trust_until_ms, error);
    if (other_time)
        return refuse_time(earlier->at_ms, error);
    return other_rules ? refuse_rules(earlier->without_rules, error) : 0;
}

/* A take-over replaces the records and the ledger, but keeps the grants, settings and holds. */
static int check_collection(struct restore_plan *plan, const struct restore_options *earlier,
                            struct ops_error *error)
{
    const struct inventory *inventory = &plan->inventory;
    if (plan->options->trust_until_ms < earlier->trust_until_ms)
        return refuse_trust(plan, earlier->trust_until_ms, error);

    /* The record must not vouch for data that has arrived without --trust-until. */
    bool adopts = inventory_decider(inventory, plan->items[0].settings.dataset) != inventory->heads;
    plan->stores_options = adopts && (earlier->trust_until_ms != 0 || !has_saved_data(plan));
    if (adopts && !plan->stores_options)
        ops_warn(plan->options->observer,
                 "warning: this cluster keeps the data and rules of the backup that it has got "
                 "without --trust-until; if an admin's key was stolen, " NEW_CLUSTER_ADVICE);
    return 0;
}

int repetition_check(struct restore_plan *plan, struct ops_error *error)
{
    bool whole = plan->options->collection == NULL;
    if (!whole && plan->options->trust_until_ms == 0)
        return 0;

    struct restore_options earlier = {0};
    int rc = read_options(plan, &earlier, error);
    if (rc != 0)
        return rc;

    return whole ? check_cluster(plan, &earlier, error) : check_collection(plan, &earlier, error);
}
