/* rename.c: see rename.h.
 *
 * Old contents must not bring an erased record back. The ledgers are therefore applied before the
 * switch, and once more after it, for the erasures that ran meanwhile.
 *
 * Failure: a rename is refused before any change if it would erase records that no erasure has
 * deleted, or would take records out of the protection of a legal hold (R14.13). */
#include "client/ops/collection/rename.h"

#include <errno.h>
#include <inttypes.h>

#include <internal/base/family.h>

#include "client/ops/base/memory.h"
#include "client/ops/cluster/reserved.h"
#include "client/ops/cluster/topology.h"
#include "client/ops/cluster/trash.h"
#include "client/ops/collection/revival.h"
#include "client/ops/erasure/ledger.h"
#include "client/ops/identity/former_names.h"
#include "client/ops/policy/document.h"
#include "client/ops/transfer/csv_layout.h"

enum { COLLECTIONS_MAX = 1024 };
/* The indexes of `datasets`: the collection's data set, and that of its new name or else 0. */
enum { FROM, TO };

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

/* --- Earlier names ---------------------------------------------------------------------------- */

/* The map does not keep a collection's earlier names. So that an interrupted command can be
 * repeated, each rename first stores the collection's id and its old name under the new name. This
 * suffix says that services may still expect the collection under the old name. */
#define NOTE_MOVED_ASIDE " aside"

struct note_query {
    struct waited_status waited;
    char *text; /* NULL if there is no note */
};

static void note_cb(struct kho *client, const struct kho_result *record, size_t count, void *arg)
{
    struct note_query *query = arg;
    (void)count;
    if (record->status == 0 && record->value_len > 0)
        query->text = ops_format("%.*s", (int)record->value_len, (const char *)record->value);
    waited_status_cb(client, record->status, &query->waited);
}

/* Reads the note about a name into *ret_text, which the caller frees. That is NULL if there is no
 * note, and after a failure. Returns 0 or an error of the get. */
static int note_load(struct connection *connection, const char *prefix, const char *name,
                     char **ret_text)
{
    *ret_text = NULL;
    if (connection_collection(connection, HEALTH_COLLECTION) == NULL)
        return 0;

    char key[HEALTH_KEY_SIZE];
    const struct kho_item item = reserved_item(health_key(prefix, name, key), NULL);
    struct note_query query = {.text = NULL};
    int rc = kho_get(connection->client, HEALTH_COLLECTION, &item, 1, connection->deadline_ms,
                     note_cb, &query, NULL);
    rc = connection_await(connection, rc, &query.waited);
    *ret_text = query.text;
    return rc == KHO_ENOTFOUND || rc == KHO_ENOCOLLECTION ? 0 : rc;
}

/* Returns true if the collection `id` has got the name `to` by a rename from `from`, whose note has
 * the suffix. An unreadable note does not match, because no erasure depends on these notes. */
static bool note_matches(struct connection *connection, uint32_t id, const char *from,
                         const char *to, const char *suffix)
{
    char *text;
    (void)note_load(connection, HEALTH_PREFIX_RENAMED, to, &text);
    char *expected = ops_format("%u %s%s", id, from, suffix);
    bool matches = text != NULL && strcmp(text, expected) == 0;
    free(text);
    free(expected);
    return matches;
}

/* Returns true if the collection with this id has got the name `to` by a rename from `from`. */
static bool was_renamed(struct connection *connection, uint32_t id, const char *from,
                        const char *to)
{
    return note_matches(connection, id, from, to, "") ||
           note_matches(connection, id, from, to, NOTE_MOVED_ASIDE);
}

/* Returns true if services may still expect the collection under its old name. One that succeeds
 * another, or returns to its name, gives up only a temporary one. */
static bool moves_aside(struct connection *connection, uint32_t id, const struct rename *rename)
{
    return ledger_dataset_of(connection, rename->to) == 0 &&
           !note_matches(connection, id, rename->to, rename->from, NOTE_MOVED_ASIDE);
}

/* If this fails, a repetition of the command is refused. */
static void note_store(struct connection *connection, uint32_t id, bool is_aside,
                       const struct rename *rename)
{
    if (connection_create_collection(connection, HEALTH_COLLECTION) != 0)
        return;

    char key[HEALTH_KEY_SIZE];
    char *text = ops_format("%u %s%s", id, rename->from, is_aside ? NOTE_MOVED_ASIDE : "");
    (void)reserved_store(connection, health_key(HEALTH_PREFIX_RENAMED, rename->to, key), text);
    free(text);
}

/* Notes under the old name which data set has given it up. A failure only causes a warning, so that
 * a cluster with full disks can still rename its collections. */
static void vacancy_store(struct connection *connection, struct rename_vacancy vacancy,
                          const struct rename *rename)
{
    /* A take-over gives up only a temporary name, which keeps the note of its earlier holder. */
    if (connection_collection(connection, rename->to) != NULL)
        return;

    char key[HEALTH_KEY_SIZE];
    char *text =
        ops_format("%" PRIx64 "%s", vacancy.dataset, vacancy.moved_aside ? NOTE_MOVED_ASIDE : "");
    int rc = reserved_store(connection, health_key(HEALTH_PREFIX_VACATED, rename->from, key), text);
    free(text);
    if (rc != 0)
        ops_warn(rename->observer,
                 "warning: do not import this collection's old files under the name '%s', because "
                 "their erased records would return; the rename cannot be recorded in %s: %s",
                 rename->from, HEALTH_COLLECTION,
                 rc == KHO_ENOCOLLECTION ? "that collection cannot be created" : ops_strerror(rc));
}

int rename_find_vacancy(struct connection *connection, const char *name,
                        struct rename_vacancy *ret_vacancy, struct ops_error *error)
{
    char *text;
    *ret_vacancy = (struct rename_vacancy){0};
    int rc = note_load(connection, HEALTH_PREFIX_VACATED, name, &text);
    if (rc != 0)
        return ops_fail(
            error, rc, "cannot read from %s whether a renamed collection has had the name '%s': %s",
            HEALTH_COLLECTION, name, ops_strerror(rc));

    if (text != NULL) {
        ret_vacancy->dataset = strtoull(text, NULL, 16);
        ret_vacancy->moved_aside = strstr(text, NOTE_MOVED_ASIDE) != NULL;
    }
    free(text);
    return 0;
}

int rename_check_copy_name(struct connection *connection, uint64_t dataset, uint32_t id,
                           const char *name, bool had_name, struct ops_error *error)
{
    /* The note under the old name outlasts further renames and take-overs of the original. If it is
     * unreadable, the copy may get the name, because a restore must not depend on that note. */
    struct rename_vacancy vacancy;
    (void)rename_find_vacancy(connection, name, &vacancy, NULL);

    struct kho_policy policy = policy_of_cluster(connection);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < policy.collection_count; i++) {
        const struct kho_collection_info *one = &policy.collections[i];
        if (one->id == id || one->kind != KHO_COLLECTION_ORDINARY || !collection_in_use(one) ||
            !family_reaches(one->dataset, dataset))
            continue;

        if (had_name || (vacancy.moved_aside && vacancy.dataset == one->dataset) ||
            note_matches(connection, one->id, name, one->name, NOTE_MOVED_ASIDE))
            rc = ops_fail(error, OPS_EUSAGE,
                          "a copy cannot get the name '%s' while its original is in use as '%s'; "
                          "choose another name, or rename '%s' back and add --take-over",
                          name, one->name, one->name);
    }
    policy_fini(&policy);
    return rc;
}

/* --- Checks ----------------------------------------------------------------------------------- */

/* Explains that the collection to rename is missing. Returns -EALREADY if this is the repetition of
 * a command whose switch had succeeded, and otherwise an error. */
static int describe_missing(struct connection *connection, const struct rename *rename,
                            struct ops_error *error)
{
    int status = connection_final_status(connection, KHO_ENOCOLLECTION);
    const struct kho_collection_info *holder = connection_collection(connection, rename->to);
    bool may_be_done = status == KHO_ENOCOLLECTION && holder != NULL;
    if (may_be_done && was_renamed(connection, holder->id, rename->from, rename->to))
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
    return family_is_root(from->dataset) ? ledger_dataset_of(connection, name)
                                         : ledger_dataset_for(connection, name, from->dataset);
}

/* Fails if the collection would leave a family that has a legal hold. Its records could then be
 * erased although the hold preserves them, and so could those of a relative that stays. */
static int check_leaves_no_hold(const struct connection *connection,
                                const struct kho_collection_info *from, const char *to,
                                struct ops_error *error)
{
    const uint64_t joined = dataset_joined(connection, from, to);
    struct kho_cluster_info info = {0};
    if (joined == 0 || family_same(joined, from->dataset))
        return 0;

    /* The data set moves with its copies, unless another of its collections stays in use. */
    (void)kho_cluster(connection->client, &info);
    const struct kho_collection_info *hold = NULL;
    const struct kho_collection_info *current =
        identity_current(info.collections, info.collection_count, from->dataset);
    bool splits = current != NULL && current->id != from->id;
    for (size_t i = 0; i < info.collection_count; i++) {
        const struct kho_collection_info *one = &info.collections[i];
        if (one->kind == KHO_COLLECTION_LEDGER || !family_same(one->dataset, from->dataset))
            continue;

        splits |= !family_reaches(from->dataset, one->dataset);
        if (one->kind == KHO_COLLECTION_HOLD && one->state != KHO_COLLECTION_TRASHED)
            hold = one;
    }
    if (hold == NULL || !splits)
        return 0;

    char id[KHO_NAME_MAX + 1];
    kho_hold_case(hold->name, id);
    return ops_fail(error, KHO_EHELD,
                    "'%s' cannot become part of the unrelated collection '%s', because the legal "
                    "hold of case '%s' protects it and its relatives together; choose another "
                    "name, or wait until the hold is released",
                    from->name, to, id);
}

/* Fails without consent if an original would join the family of a dropped copy by getting its name.
 * A copy often has a name such as "trial", which says nothing about the people in it. */
static int check_joins_no_copy(const struct connection *connection,
                               const struct kho_collection_info *from, const struct rename *rename,
                               struct ops_error *error)
{
    const uint64_t joined = ledger_dataset_of(connection, rename->to);
    if (joined == 0 || family_is_root(joined) || family_same(joined, from->dataset) ||
        rename->accept_erasures)
        return 0;

    return ops_fail(error, OPS_EUSAGE,
                    "a dropped copy has had the name '%s', so the erasures of '%s' and of that "
                    "copy's family would reach each other for ever; choose another name, or add "
                    "--accept-erasures if the records are of the same people",
                    rename->to, rename->from);
}

/* Fails if a mirror's copy would join another data set. It would get that one's erasures, and the
 * mirror would never notice that records are missing. */
static int check_mirrored_stays(const struct connection *connection,
                                const struct kho_collection_info *from, const char *to,
                                struct ops_error *error)
{
    const uint64_t joined = dataset_joined(connection, from, to);
    if (from->state != KHO_COLLECTION_MIRRORED || joined == 0 || joined == from->dataset)
        return 0;

    return ops_fail(error, KHO_EDENIED,
                    "'%s' is a mirror's read-only copy, so it cannot succeed the collection '%s'; "
                    "choose a name that no collection has had, or promote the copy first",
                    from->name, to);
}

/* Works like rename_check_copy_name() for a copy, or for an entry of the trash. */
static int check_free_name(struct connection *connection, const struct kho_collection_info *from,
                           const char *to, struct ops_error *error)
{
    struct kho_map_collection entry;
    bool returns = from->state == KHO_COLLECTION_TRASHED &&
                   trash_find(connection, from->name, &entry) && strcmp(entry.former_name, to) == 0;

    /* An entry that returns under its own name becomes a new copy only beside its successor. */
    struct kho_cluster_info info = {0};
    (void)kho_cluster(connection->client, &info);
    if (returns && identity_current(info.collections, info.collection_count, from->dataset) == NULL)
        return 0;
    return rename_check_copy_name(connection, from->dataset, from->id, to, returns, error);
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

    if (holder != NULL && !rename->take_over)
        return ops_fail(error, KHO_ECOLLECTIONEXISTS,
                        "a collection named %s already exists; choose another name, or add "
                        "--take-over to move that one to the trash",
                        rename->to);
    if (holder != NULL && holder->objects != from->objects)
        return ops_fail(error, -EMEDIUMTYPE, "%s: %s", rename->to, ops_strerror(-EMEDIUMTYPE));
    if (holder != NULL && (rc = check_movable(holder, error)) != 0)
        return rc;

    rc = check_mirrored_stays(connection, from, rename->to, error);
    if (rc == 0)
        rc = check_leaves_no_hold(connection, from, rename->to, error);
    if (rc == 0 && holder == NULL && family_is_root(from->dataset))
        rc = check_joins_no_copy(connection, from, rename, error);
    if (rc != 0 || (from->state != KHO_COLLECTION_TRASHED && family_is_root(from->dataset)))
        return rc;

    /* The look-up of the notes may replace the map, and with it `from`. */
    const uint64_t dataset = from->dataset;
    if (holder == NULL)
        rc = check_free_name(connection, from, rename->to, error);

    /* Under its new name, a copy must stay within reach of the erasures of its data set. */
    return rc != 0 ? rc
                   : ledger_check_name(connection, dataset, rename->to, rename->observer, error);
}

/* --- Erasures --------------------------------------------------------------------------------- */

/* Loads the ledgers of the copies that have had the new name before. */
static int load_former_holders(struct ledger *ledger, struct connection *connection,
                               uint64_t dataset, const char *name, struct ops_error *error)
{
    struct kho_map map;
    if (!topology_map(connection->client, &map))
        return 0;

    struct datasets holders = identity_former_holders(&map, dataset, name);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < holders.count; i++)
        rc = ledger_load(ledger, connection, holders.ids[i], error);
    free(holders.ids);
    return rc;
}

/* Runs revival_check() against the data set that services know under the new name. If two renames
 * replace a collection, that one has given the name up already. */
static int check_revival(struct ledger *ledger, struct connection *connection, bool is_trashed,
                         const uint64_t datasets[2], const struct rename *rename,
                         struct ops_error *error)
{
    int rc = revival_check(connection, rename, datasets[TO], ledger, error);
    if (rc != 0 || is_trashed || family_is_root(datasets[TO]) ||
        connection_collection(connection, rename->to) != NULL)
        return rc;

    /* A dropped copy may keep the name although another collection has had it since. */
    struct rename_vacancy vacancy;
    rc = rename_find_vacancy(connection, rename->to, &vacancy, error);
    return rc != 0 ? rc : revival_check(connection, rename, vacancy.dataset, ledger, error);
}

/* Fails if the ledger suppresses a record that a legal hold of either family preserves. */
static int check_erases_no_held(const struct ledger *ledger, struct connection *connection,
                                const uint64_t datasets[2], struct ops_error *error)
{
    struct kho_policy policy = policy_of_cluster(connection);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < policy.collection_count; i++) {
        const struct kho_collection_info *hold = &policy.collections[i];
        uint64_t count = 0;
        char id[KHO_NAME_MAX + 1];
        if (hold->kind != KHO_COLLECTION_HOLD || hold->state == KHO_COLLECTION_TRASHED ||
            !(family_same(hold->dataset, datasets[FROM]) ||
              family_same(hold->dataset, datasets[TO])))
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

/* Checks a rename in which the erasures of several data sets meet. `ledger` has those of the name's
 * former holders and of revival_check(), and gets the others. */
static int check_merge(struct ledger *ledger, struct connection *connection,
                       const uint64_t datasets[2], const struct rename *rename,
                       struct ops_error *error)
{
    /* If a collection takes its own name back from a relative, the erasures under that name were
     * meant for it. Those of any other relative may have been a trial. */
    bool is_related = datasets[TO] != 0 && family_same(datasets[FROM], datasets[TO]);
    bool takes_name_back =
        is_related && connection_has_collection(connection, rename->to) &&
        was_renamed(connection, connection_collection_id(connection, rename->from), rename->to,
                    rename->from);

    const bool has_former_holders = ledger->count > 0;
    struct ledger own = {.count = 0};
    uint64_t at_stake = 0;
    int rc = ledger_load(ledger, connection, datasets[TO], error);
    if (rc == 0 && !takes_name_back && !rename->accept_erasures)
        rc = ledger_count_at_stake(ledger, connection, datasets[FROM], &at_stake, error);

    /* A hold may have records of its own data set's erasures, so only new entries count. */
    if (rc == 0)
        rc = ledger_load(&own, connection, datasets[FROM], error);
    const size_t gained = ledger_count_beyond(ledger, &own);
    bool adds = gained > 0 || (datasets[TO] != 0 && ledger_count_beyond(&own, ledger) > 0);
    ledger_add_all(ledger, &own);
    ledger_fini(&own);
    if (rc == 0 && adds)
        rc = check_erases_no_held(ledger, connection, datasets, error);
    if (rc != 0 || takes_name_back || rename->accept_erasures)
        return rc;

    /* The erasures in a copy alone would also reach the records that only the backups still have.
     */
    struct small_text count;
    if (at_stake == 0 && gained > 0 && (is_related || has_former_holders))
        return ops_fail(error, OPS_EUSAGE,
                        "%s key%s erased only in a copy with the name '%s', and the restores of "
                        "'%s' would lose "
                        "those records too; choose another name, or add --accept-erasures",
                        human_count(gained, &count), gained == 1 ? " was" : "s were", rename->to,
                        rename->from);
    if (at_stake == 0)
        return 0;

    return ops_fail(error, OPS_EUSAGE,
                    "'%s' and its copies have %s record%s whose key%s erased under the name '%s', "
                    "and would lose %s permanently; check the names, and add --accept-erasures if "
                    "those are the same people",
                    rename->from, human_count(at_stake, &count), plural(at_stake),
                    at_stake == 1 ? " was" : "s were", rename->to, at_stake == 1 ? "it" : "them");
}

/* Fails if the switch would erase records that no erasure has deleted: those of the first data set
 * under its own ledgers, or those of the second under the ledgers of both. */
static int check_erasures(struct ledger *ledger, struct connection *connection,
                          const uint64_t datasets[2], const struct rename *rename,
                          struct ops_error *error)
{
    size_t distinct = datasets[TO] != 0 && datasets[TO] != datasets[FROM] ? 2 : 1;
    uint64_t at_stake = 0;
    struct small_text count;
    for (size_t i = 0; i < distinct && !rename->accept_erasures; i++) {
        int rc = ledger_load(ledger, connection, datasets[i], error);
        if (rc == 0)
            rc = ledger_count_at_stake(ledger, connection, datasets[i], &at_stake, error);
        if (rc != 0)
            return rc;

        if (at_stake > 0)
            return ops_fail(
                error, OPS_EUSAGE,
                "the ledger would permanently erase %s record%s of '%s' or its trash, which no "
                "erasure has deleted, so this needs --accept-erasures; " LEDGER_ADVICE,
                human_count(at_stake, &count), plural(at_stake),
                i == FROM ? rename->from : rename->to);
    }
    return 0;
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

static int switch_name(struct connection *connection, const uint64_t datasets[2],
                       const struct rename *rename, struct ops_error *error)
{
    const struct kho_collection_info *from = connection_collection(connection, rename->from);
    if (from != NULL && from->state != KHO_COLLECTION_TRASHED) {
        const uint32_t id = from->id; /* the calls below may replace the map */
        const struct rename_vacancy vacancy = {.dataset = datasets[TO] != 0 ? datasets[TO]
                                                                            : datasets[FROM],
                                               .moved_aside = moves_aside(connection, id, rename)};
        note_store(connection, id, vacancy.moved_aside, rename);
        vacancy_store(connection, vacancy, rename);
    }

    struct waited_status waited = {.done = false};
    int rc = kho_collection_rename(connection->client, rename->from, rename->to, rename->take_over,
                                   connection->deadline_ms, waited_status_cb, &waited);
    rc = connection_final_status(connection, connection_await(connection, rc, &waited));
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

/* Warns if an entry of the trash returns to the name that it had before a take-over. The admin may
 * think that this takes back the take-over of a wrong name. */
static void warn_of_relation(struct connection *connection, uint32_t id,
                             const struct rename *rename)
{
    struct kho_map_collection entry;
    char taken[KHO_NAME_MAX + 1];
    if (!trash_find(connection, rename->from, &entry))
        return;

    snprintf(taken, sizeof taken, "%s", entry.former_name);
    if (was_renamed(connection, id, rename->to, taken))
        ops_warn(rename->observer,
                 "warning: '%s' stays a relative of '%s', so an erasure there also erases its "
                 "records; if the two are unrelated, export '%s', import it into a new collection, "
                 "and back that up",
                 rename->to, taken, rename->to);
}

static bool map_is_full(const struct connection *connection)
{
    struct kho_cluster_info info;
    return kho_cluster(connection->client, &info) == 0 && info.collection_count >= COLLECTIONS_MAX;
}

/* Returns true if the collection would bring erasures to a data set that has no ledger. */
static bool needs_new_ledger(const struct connection *connection, const uint64_t datasets[2])
{
    return datasets[TO] != datasets[FROM] && ledger_find(connection, datasets[FROM], 0) != NULL &&
           ledger_find(connection, datasets[TO], 0) == NULL;
}

int rename_run(struct connection *connection, const struct rename *rename, struct ops_error *error)
{
    const struct kho_collection_info *from = connection_collection(connection, rename->from);
    if (from == NULL)
        return ops_no_collection(error, rename->from);

    /* Check the room for a new ledger now, because no failure takes the switch back. */
    const uint64_t datasets[2] = {from->dataset, dataset_joined(connection, from, rename->to)};
    const bool is_trashed = from->state == KHO_COLLECTION_TRASHED;
    if (is_trashed && map_is_full(connection) && needs_new_ledger(connection, datasets))
        return ops_fail(
            error, KHO_ETOOLARGE,
            "the copy needs its own ledger of erasures, but the cluster cannot have "
            "more than 1,024 collections; first delete one with 'kho trash empty ENTRY'");

    /* The calls below may replace the map, and with it `from`. */
    const uint32_t id = from->id, replaced_id = connection_collection_id(connection, rename->to);
    if (is_trashed && replaced_id == 0)
        warn_of_relation(connection, id, rename);

    struct ledger ledger = {.count = 0}, merged = {.count = 0};
    int rc = load_former_holders(&merged, connection, datasets[FROM], rename->to, error);
    if (rc == 0)
        rc = check_revival(&merged, connection, is_trashed, datasets, rename, error);

    /* The ledgers matter only if the collection comes from the trash or succeeds another. */
    const bool merges = merged.count > 0 || (datasets[TO] != 0 && datasets[TO] != datasets[FROM]);
    if (rc == 0 && !merges && !is_trashed && datasets[TO] == 0) {
        ledger_fini(&merged);
        return switch_name(connection, datasets, rename, error);
    }

    if (rc == 0)
        rc = check_erasures(&ledger, connection, datasets, rename, error);
    if (rc == 0 && merges)
        rc = check_merge(&merged, connection, datasets, rename, error);
    ledger_add_all(&ledger, &merged);
    ledger_fini(&merged);

    /* Apply the ledgers before and after the switch. Either a concurrent erasure then sees the
     * switch, or the second pass sees its entries (R14.12). */
    if (rc == 0)
        rc = apply_ledgers(&ledger, connection, datasets, rename->from, rename->observer, error);
    if (rc == 0)
        rc = switch_name(connection, datasets, rename, error);

    const bool has_switched = rc == 0;
    if (has_switched)
        rc = finish_switch(&ledger, connection, datasets, merges, rename, error);
    if (has_switched && replaced_id != 0)
        csv_layout_inherit(connection, replaced_id, id, rename->observer);

    ledger_fini(&ledger);
    return rc;
}
