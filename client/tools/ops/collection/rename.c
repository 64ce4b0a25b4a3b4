/* rename.c: see rename.h.
 *
 * Old contents must not bring an erased record back. The ledgers are therefore applied before the
 * switch, and once more after it, for the erasures that ran meanwhile.
 *
 * Failure: a rename is refused before any change if it would erase records that no erasure has
 * deleted, or would take a name out of its family (R14.13). */
#include "client/tools/ops/collection/rename.h"

#include <errno.h>

#include <internal/base/family.h>

#include "client/tools/ops/base/consent.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/collection/revival.h"
#include "client/tools/ops/erasure/ledger.h"
#include "client/tools/ops/identity/former_names.h"
#include "client/tools/ops/policy/document.h"
#include "client/tools/ops/policy/lock_rules.h"
#include "client/tools/ops/policy/policy.h"
#include "client/tools/ops/transfer/csv_layout.h"

/* The indexes of `datasets`: the collection's data set, and that of its new name or else 0. */
enum { FROM, TO };

/* --- Checks ----------------------------------------------------------------------------------- */

static int check_movable(const struct kho_collection_info *collection, struct ops_error *error)
{
    if (collection->kind != KHO_COLLECTION_ORDINARY)
        return ops_fail(error, OPS_EUSAGE,
                        "%s belongs to a legal hold or an erasure ledger, so it cannot be renamed, "
                        "replaced or brought back",
                        collection->name);
    if (collection->state == KHO_COLLECTION_FILLING)
        return ops_fail(error, OPS_EUSAGE,
                        "%s is incomplete; finish the restore or the mirror that is filling it, or "
                        "drop it",
                        collection->name);
    return 0;
}

/* Explains that the collection to rename is missing. Returns -EALREADY if this is the repetition of
 * a command whose switch had succeeded, and otherwise an error. */
static int describe_missing(struct connection *connection, const struct rename *rename,
                            struct ops_error *error)
{
    int status = connection_final_status(connection, KHO_ENOCOLLECTION);
    const struct kho_collection_info *holder = connection_collection(connection, rename->to);
    bool may_be_done = status == KHO_ENOCOLLECTION && holder != NULL;
    const struct kho_map map = policy_map(connection);
    if (may_be_done && kho_map_name(&map, rename->from).row.renamed == holder->id)
        return ops_fail(error, -EALREADY, "collection '%s' was already renamed to '%s'",
                        rename->from, rename->to);

    ops_fail(error, status, "%s: %s", rename->from, ops_strerror(status));
    if (may_be_done)
        ops_detail(error,
                   "'%s' exists, but is not known to have had that name; give the old name first",
                   rename->to);
    return status;
}

/* Returns the data set that the collection would join under the name, or 0. */
static uint64_t dataset_joined(const struct connection *connection,
                               const struct kho_collection_info *from, const char *name)
{
    const bool is_original = family_is_root(from->dataset) && collection_in_use(from);
    return is_original ? 0 : ledger_dataset_of(connection, name);
}

/* Fails if a mirror's copy would join another data set. It would get that one's erasures, and the
 * mirror would never notice that records are missing. */
static int check_mirrored_stays(const struct connection *connection,
                                const struct kho_collection_info *from, const char *to,
                                struct ops_error *error)
{
    const uint64_t joined = dataset_joined(connection, from, to);
    if (from->state != KHO_COLLECTION_MIRRORED || joined == from->dataset ||
        !family_akin(joined, from->dataset))
        return 0;

    return ops_fail(error, KHO_EDENIED,
                    "'%s' is a mirror's read-only copy, so it cannot succeed the collection '%s'; "
                    "choose a name that no collection has had, or promote the copy first",
                    from->name, to);
}

int rename_check(struct connection *connection, const struct rename *rename,
                 struct ops_error *error)
{
    const struct kho_collection_info *from = connection_collection(connection, rename->from);
    const struct kho_collection_info *holder = connection_collection(connection, rename->to);
    if (from == NULL)
        return describe_missing(connection, rename, error);

    int rc = check_movable(from, error);
    if (rc != 0 || holder == from)
        return rc;
    if (lock_rules_check_name(connection, from, error) != 0 ||
        lock_rules_check_name(connection, holder, error) != 0)
        return KHO_ELOCKED;

    if (holder != NULL && !rename->take_over)
        return ops_fail(error, KHO_ECOLLECTIONEXISTS,
                        "a collection named %s already exists; choose another name, or add "
                        "--take-over to move that one to the trash",
                        rename->to);
    if (holder != NULL && holder->objects != from->objects)
        return ops_fail(error, -EMEDIUMTYPE, "%s: %s", rename->to, ops_strerror(-EMEDIUMTYPE));
    if (holder != NULL && (rc = check_movable(holder, error)) != 0)
        return rc;

    /* The check of the name may replace the map, and with it `from` and `holder`. */
    const bool replaces_copy = holder != NULL && dataset_joined(connection, from, rename->to) == 0;
    rc = check_mirrored_stays(connection, from, rename->to, error);
    if (rc == 0)
        rc = names_check(connection, rename->to, from->dataset, rename->from, error);
    if (rc != 0 || !replaces_copy)
        return rc;

    return ops_fail(
        error, OPS_EUSAGE,
        "'%s' is the original of '%s', and replaces none of its copies; check the order "
        "of the names, and if it is right, drop '%s' first",
        rename->from, rename->to, rename->to);
}

/* --- Erasures --------------------------------------------------------------------------------- */

/* Loads the ledgers of the copies that have had the new name before. */
static int load_former_holders(struct ledger *ledger, struct connection *connection,
                               uint64_t dataset, const char *name, struct ops_error *error)
{
    const struct kho_map map = policy_map(connection);
    struct datasets holders = identity_former_holders(&map, dataset, name);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < holders.count; i++)
        rc = ledger_load(ledger, connection, holders.ids[i], error);
    free(holders.ids);
    return rc;
}

/* Runs revival_check() for a copy that users have filled, if services know a relative under the new
 * name. If two renames replace a collection, that one has given the name up already. */
static int check_revival(struct ledger *ledger, struct connection *connection, uint32_t id,
                         const struct rename *rename, struct ops_error *question,
                         struct ops_error *error)
{
    const struct kho_map map = policy_map(connection);
    const struct name_owner owner = kho_map_name(&map, rename->to);
    const struct kho_map_collection from = identity_entry(&map, id);

    const bool is_self_made =
        !family_is_root(from.dataset) && !from.inherited && from.state == KHO_COLLECTION_LIVE;
    const bool is_known_to_services =
        owner.is_known && (owner.in_use || owner.is_vacant || owner.row.role == NAME_FORMER);
    return is_self_made && is_known_to_services
               ? revival_check(connection, rename, owner.row.dataset, ledger, question, error)
               : 0;
}

/* Fails if the ledger suppresses a record that a legal hold of the family preserves. */
static int check_erases_no_held(const struct ledger *ledger, struct connection *connection,
                                uint64_t dataset, struct ops_error *error)
{
    struct kho_policy policy = policy_of_cluster(connection);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < policy.collection_count; i++) {
        const struct kho_collection_info *hold = &policy.collections[i];
        uint64_t count = 0;
        char id[KHO_NAME_MAX + 1];
        if (hold->kind != KHO_COLLECTION_HOLD || hold->state == KHO_COLLECTION_TRASHED ||
            !family_same(hold->dataset, dataset))
            continue;

        rc = ledger_count_suppressed(ledger, connection, hold->name, &count, error);
        kho_hold_case(hold->name, id);
        if (rc == 0 && count > 0)
            rc = ops_fail(error, KHO_EHELD,
                          "the new name would apply an erasure to records that the legal hold of "
                          "case '%s' preserves; choose another name, or wait until the hold is "
                          "released",
                          id);
    }
    policy_fini(&policy);
    return rc;
}

/* Describes in `question` what the switch would erase although no erasure has deleted it. `gained`
 * counts the entries that are new to the collection. */
static void ask_about_erasures(const struct rename *rename, uint64_t at_stake, size_t gained,
                               struct ops_error *question)
{
    struct small_text count;
    if (at_stake > 0 && gained > 0)
        ops_fail(question, OPS_EUSAGE,
                 "'%s' and its copies have %s record%s whose key%s erased under the name '%s', and "
                 "would lose %s permanently; check that those are the same people",
                 rename->from, human_count(at_stake, &count), plural(at_stake),
                 at_stake == 1 ? " was" : "s were", rename->to, at_stake == 1 ? "it" : "them");
    else if (at_stake > 0)
        ops_fail(question, OPS_EUSAGE,
                 "the ledger would permanently erase %s record%s of '%s' or its relatives, which "
                 "no erasure has deleted; " LEDGER_ADVICE,
                 human_count(at_stake, &count), plural(at_stake), rename->from);
    else if (gained > 0)
        ops_fail(question, OPS_EUSAGE,
                 "%s key%s erased only in a copy with the name '%s', and the restores of '%s' "
                 "would lose those records too; another name avoids that",
                 human_count(gained, &count), gained == 1 ? " was" : "s were", rename->to,
                 rename->from);
}

/* Lists the records that the switch would erase. `ledger` has the entries of the name's former
 * holders and of revival_check(), and gets those of both data sets. */
static int check_erasures(struct ledger *ledger, struct connection *connection,
                          const uint64_t datasets[2], const struct rename *rename,
                          struct ops_error *question, struct ops_error *error)
{
    const bool joins = datasets[TO] != 0 && datasets[TO] != datasets[FROM];
    struct ledger own = {.count = 0};
    int rc = joins ? ledger_load(ledger, connection, datasets[TO], error) : 0;
    if (rc == 0)
        rc = ledger_load(&own, connection, datasets[FROM], error);

    /* A hold may have records of its own data set's erasures, so only new entries count. */
    const size_t gained = ledger_count_beyond(ledger, &own);
    const bool adds = gained > 0 || (joins && ledger_count_beyond(&own, ledger) > 0);
    ledger_add_all(ledger, &own);
    ledger_fini(&own);
    if (rc == 0 && adds)
        rc = check_erases_no_held(ledger, connection, datasets[FROM], error);

    uint64_t at_stake = 0;
    ledger->lister = rename->observer;
    if (rc == 0)
        rc = ledger_count_at_stake(ledger, connection, datasets[FROM], &at_stake, error);
    if (rc == 0 && joins)
        rc = ledger_count_at_stake(ledger, connection, datasets[TO], &at_stake, error);
    if (rc != 0 || question->status != 0)
        return rc;

    /* An entry has only a hash, so the keys that are only in backups cannot be named. Ledgers only
     * grow, so the number of the entries stands for those keys in the digest. */
    if (gained > 0)
        ops_list(rename->observer, "'%s' would get %zu erasure%s from the name '%s'", rename->from,
                 gained, plural(gained), rename->to);
    ask_about_erasures(rename, at_stake, gained, question);
    return 0;
}

/* Fails with the question, unless the admin has answered it. */
static int check_consent(const struct rename *rename, const struct ops_error *question,
                         struct ops_error *error)
{
    if (rename->erase_again)
        return consent_check(rename->observer, rename->listed, error);

    *error = *question;
    ops_detail(error, "to erase those records, add --erase-again%s",
               consent_option(rename->observer).text);
    return error->status;
}

/* Adds the entries of both data sets to the ledger, and applies it to the collection `name`. */
static int apply_ledgers(struct ledger *ledger, struct connection *connection,
                         const uint64_t datasets[2], const char *name,
                         const struct ops_observer *observer, struct ops_error *error)
{
    uint64_t erased = 0;
    struct small_text count;
    int rc = ledger_load(ledger, connection, datasets[FROM], error);
    if (rc == 0 && datasets[TO] != 0 && datasets[TO] != datasets[FROM])
        rc = ledger_load(ledger, connection, datasets[TO], error);
    if (rc == 0)
        rc = ledger_apply(ledger, connection, name, observer, &erased, error);

    if (erased > 0)
        ops_warn(observer, "removed %s record%s that had been erased", human_count(erased, &count),
                 plural(erased));
    return rc;
}

/* --- The switch ------------------------------------------------------------------------------- */

static int switch_name(struct connection *connection, const struct rename *rename,
                       struct ops_error *error)
{
    struct waited_status waited = {.done = false};
    int rc = kho_collection_rename(connection->client, rename->from, rename->to, rename->take_over,
                                   connection->deadline_ms, waited_status_cb, &waited);
    rc = connection_final_status(connection, connection_await(connection, rc, &waited));
    if (rc == KHO_ETOOLARGE)
        return ops_fail(error, rc,
                        "%s: the cluster map has no room for the former name, or for the ledger "
                        "that a copy needs; first delete a collection with 'kho trash empty ENTRY'",
                        rename->to);
    return rc == 0
               ? 0
               : ops_fail(error, rc, "%s: %s", rc == KHO_ENOCOLLECTION ? rename->from : rename->to,
                          ops_strerror(rc));
}

/* Applies the ledgers again. If the collection has joined another data set, or has got the erasures
 * of others, its data set gets the entries. Returns 0 or OPS_EUNHEALTHY, because the switch stands
 * even after a failure. */
static int finish_switch(struct ledger *ledger, struct connection *connection,
                         const uint64_t datasets[2], bool merges, const struct rename *rename,
                         struct ops_error *error)
{
    struct ops_error failure;
    int rc = apply_ledgers(ledger, connection, datasets, rename->to, rename->observer, &failure);
    const uint64_t joined = ledger_dataset_of(connection, rename->to);
    if (rc == 0 && ledger->count > 0 && joined != 0 && (merges || joined != datasets[FROM]))
        rc = ledger_store(ledger, connection, joined, &failure);
    if (rc == 0 && ledger->count > 0 && merges)
        rc = ledger_apply_to_copies(ledger, connection, joined, rename->observer, &failure);
    if (rc == 0)
        return 0;

    return ops_fail(error, OPS_EUNHEALTHY,
                    "'%s' is in use, but repeat any erasure that ran during this command: %s",
                    rename->to, failure.message);
}

int rename_run(struct connection *connection, const struct rename *rename, struct ops_error *error)
{
    const struct kho_collection_info *from = connection_collection(connection, rename->from);
    if (from == NULL)
        return ops_no_collection(error, rename->from);

    /* The calls below may replace the map, and with it `from`. */
    const uint64_t datasets[2] = {from->dataset, dataset_joined(connection, from, rename->to)};
    const bool is_trashed = from->state == KHO_COLLECTION_TRASHED;
    const uint32_t id = from->id, replaced_id = connection_collection_id(connection, rename->to);

    struct ledger ledger = {.count = 0};
    struct ops_error question = {.status = 0};
    int rc = load_former_holders(&ledger, connection, datasets[FROM], rename->to, error);
    if (rc == 0)
        rc = check_revival(&ledger, connection, id, rename, &question, error);

    /* The ledgers matter only if the collection comes from the trash or succeeds another. */
    const bool merges = ledger.count > 0 || (datasets[TO] != 0 && datasets[TO] != datasets[FROM]);
    if (rc == 0 && !merges && !is_trashed && datasets[TO] == 0) {
        ledger_fini(&ledger);
        return switch_name(connection, rename, error);
    }

    if (rc == 0)
        rc = check_erasures(&ledger, connection, datasets, rename, &question, error);
    if (rc == 0 && question.status != 0)
        rc = check_consent(rename, &question, error);

    /* Apply the ledgers before and after the switch. Either a concurrent erasure then sees the
     * switch, or the second pass sees its entries (R14.12). */
    if (rc == 0)
        rc = apply_ledgers(&ledger, connection, datasets, rename->from, rename->observer, error);
    if (rc == 0)
        rc = switch_name(connection, rename, error);

    const bool has_switched = rc == 0;
    if (has_switched)
        rc = finish_switch(&ledger, connection, datasets, merges, rename, error);
    if (has_switched && replaced_id != 0)
        csv_layout_inherit(connection, replaced_id, id, rename->observer);

    ledger_fini(&ledger);
    return rc;
}
