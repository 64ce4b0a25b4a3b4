/* rename.c: see rename.h.
 *
 * Old contents must not bring an erased record back. The ledgers are therefore applied before the
 * switch, and once more after it, for the erasures that ran meanwhile. */
#include "client/ops/collection/rename.h"

#include <errno.h>

#include <internal/base/lineage.h>

#include "client/ops/base/memory.h"
#include "client/ops/cluster/reserved.h"
#include "client/ops/cluster/topology.h"
#include "client/ops/cluster/trash.h"
#include "client/ops/collection/revival.h"
#include "client/ops/erasure/ledger.h"
#include "client/ops/identity/identity.h"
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

/* The map does not keep a collection's earlier names. So that an interrupted command can be
 * repeated, each rename first stores the collection's id and its old name under the new name. */
static char *note_text(uint32_t id, const struct rename *rename)
{
    return ops_format("%u %s", id, rename->from);
}

/* If this fails, only a repetition of the command is refused. */
static void note_store(struct connection *connection, uint32_t id, const struct rename *rename)
{
    char key[HEALTH_KEY_SIZE], *text = note_text(id, rename);
    if (connection_create_collection(connection, HEALTH_COLLECTION) == 0)
        (void)reserved_store(connection, health_key(HEALTH_PREFIX_RENAMED, rename->to, key), text);
    free(text);
}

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

/* Returns true if the collection with this id has got its name by this very rename. */
static bool was_renamed(struct connection *connection, uint32_t id, const struct rename *rename)
{
    char key[HEALTH_KEY_SIZE];
    const struct kho_item item =
        reserved_item(health_key(HEALTH_PREFIX_RENAMED, rename->to, key), NULL);
    struct note_query query = {.text = NULL};
    int rc = kho_get(connection->client, HEALTH_COLLECTION, &item, 1, connection->deadline_ms,
                     note_cb, &query, NULL);
    (void)connection_await(connection, rc, &query.waited);

    char *expected = note_text(id, rename);
    bool matches = query.text != NULL && strcmp(query.text, expected) == 0;
    free(query.text);
    free(expected);
    return matches;
}

/* Explains that the collection to rename is missing. Returns -EALREADY if this is the repetition of
 * a command whose switch had succeeded, and otherwise an error. */
static int describe_missing(struct connection *connection, const struct rename *rename,
                            struct ops_error *error)
{
    int status = connection_final_status(connection, KHO_ENOCOLLECTION);
    const struct kho_collection_info *holder = connection_collection(connection, rename->to);
    bool may_be_done = status == KHO_ENOCOLLECTION && holder != NULL;
    if (may_be_done && was_renamed(connection, holder->id, rename))
        return ops_fail(error, -EALREADY, "collection '%s' was already renamed to '%s'",
                        rename->from, rename->to);

    ops_fail(error, status, "%s: %s", rename->from, ops_strerror(status));
    if (may_be_done)
        ops_detail(error,
                   "'%s' exists, but is not known to have had that name; give the old name first",
                   rename->to);
    return status;
}

/* A copy's erasures never reach a relative that stays in use, because they may have been a drill.
 * Only the admin knows whether they should hold under the name that the relative now gets. */
static void warn_of_former_holder(const struct connection *connection, uint64_t dataset,
                                  const struct rename *rename)
{
    struct kho_map map;
    if (topology_map(connection->client, &map) &&
        identity_leaves_erasures_behind(&map, dataset, rename->to))
        ops_warn(rename->observer,
                 "warning: a restored copy has had the name '%s', and the records that were erased "
                 "in it may still be in this collection; unless you have already done so, "
                 "repeat the erasures of its receipts",
                 rename->to);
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

    warn_of_former_holder(connection, from->dataset, rename);

    /* Under its new name, a copy must stay within reach of the erasures of its data set. */
    if (from->state != KHO_COLLECTION_TRASHED && lineage_is_root(from->dataset))
        return 0;
    return ledger_check_name(connection, from->dataset, rename->to, rename->observer, error);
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

static int switch_name(struct connection *connection, const struct rename *rename,
                       struct ops_error *error)
{
    const struct kho_collection_info *from = connection_collection(connection, rename->from);
    if (from != NULL && from->state != KHO_COLLECTION_TRASHED)
        note_store(connection, from->id, rename);

    struct waited_status waited = {.done = false};
    int rc = kho_collection_rename(connection->client, rename->from, rename->to, rename->take_over,
                                   connection->deadline_ms, waited_status_cb, &waited);
    rc = connection_final_status(connection, connection_await(connection, rc, &waited));

    if (rc == KHO_ETOOLARGE)
        return ops_fail(error, rc,
                        "the cluster map has no room to record the former name of the copy '%s'; "
                        "first delete a collection with 'kho trash empty ENTRY'",
                        rename->from);
    return rc == 0
               ? 0
               : ops_fail(error, rc, "%s: %s", rc == KHO_ENOCOLLECTION ? rename->from : rename->to,
                          ops_strerror(rc));
}

/* Applies the ledgers again. If the collection has joined another data set, that gets the entries.
 * Returns 0 or OPS_EUNHEALTHY, because the switch stands even after a failure. */
static int finish_switch(struct ledger *ledger, struct connection *connection,
                         const uint64_t datasets[2], const struct rename *rename,
                         struct ops_error *error)
{
    struct ops_error failure;
    int rc = apply_ledgers(ledger, connection, datasets, rename->to, rename->observer, &failure);
    const struct kho_collection_info *renamed = connection_collection(connection, rename->to);
    if (rc == 0 && ledger->count > 0 && renamed != NULL && renamed->dataset != datasets[FROM])
        rc = ledger_store(ledger, connection, renamed->dataset, &failure);
    if (rc == 0)
        return 0;

    return ops_fail(error, OPS_EUNHEALTHY,
                    "'%s' is in use, but repeat any erasure that ran during this command: %s",
                    rename->to, failure.message);
}

static bool lacks_room_for(const struct connection *connection, unsigned collections)
{
    struct kho_cluster_info info;
    return kho_cluster(connection->client, &info) == 0 &&
           info.collection_count + collections > COLLECTIONS_MAX;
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

    /* The ledgers matter only if the collection comes from the trash or succeeds another. */
    const uint64_t datasets[2] = {from->dataset, ledger_dataset_of(connection, rename->to)};
    if (from->state != KHO_COLLECTION_TRASHED && datasets[TO] == 0)
        return switch_name(connection, rename, error);

    /* Check the room for a new ledger now, because no failure takes the switch back. A copy may
     * get a name marker first. */
    const unsigned added = lineage_is_root(datasets[FROM]) ? 1 : 2;
    if (lacks_room_for(connection, added) && from->state == KHO_COLLECTION_TRASHED &&
        needs_new_ledger(connection, datasets))
        return ops_fail(
            error, KHO_ETOOLARGE,
            "the copy needs its own ledger of erasures, but the cluster cannot have "
            "more than 1,024 collections; first delete one with 'kho trash empty ENTRY'");

    /* The calls below may replace the map, and with it `from`. */
    const uint32_t id = from->id, replaced_id = connection_collection_id(connection, rename->to);
    struct ledger ledger = {.count = 0};
    int rc = check_erasures(&ledger, connection, datasets, rename, error);
    if (rc == 0)
        rc = revival_check(connection, rename, &ledger, error);

    /* Apply the ledgers before and after the switch. Either a concurrent erasure then sees the
     * switch, or the second pass sees its entries (R14.12). */
    if (rc == 0)
        rc = apply_ledgers(&ledger, connection, datasets, rename->from, rename->observer, error);
    if (rc == 0)
        rc = switch_name(connection, rename, error);

    const bool has_switched = rc == 0;
    if (has_switched)
        rc = finish_switch(&ledger, connection, datasets, rename, error);
    if (has_switched && replaced_id != 0)
        csv_layout_inherit(connection, replaced_id, id, rename->observer);

    ledger_fini(&ledger);
    return rc;
}
