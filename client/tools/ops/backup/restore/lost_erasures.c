/* lost_erasures.c: see lost_erasures.h.
 *
 * The saved entries are compared with this machine's index of the target's ledger, so only the lost
 * ones take memory. Normally there are none.
 *
 * Failure: the records are erased before the entries are stored, so the repetition of an
 * interrupted restore finds the same work. */
#include "client/tools/ops/backup/restore/lost_erasures.h"

#include <internal/base/family.h>

#include "client/tools/ops/erasure/ledger_view.h"
#include "client/tools/ops/policy/document.h"

uint64_t lost_erasures_root_of(const struct inventory *inventory, uint64_t dataset)
{
    uint64_t root = family_default_root(dataset);
    for (size_t h = 0; h < inventory->head_count && root == family_default_root(dataset); h++)
        root = ledger_root_of(&inventory->heads[h].policy, dataset);
    return root;
}

static bool has_relative(const struct kho_policy *policy, uint64_t dataset)
{
    for (size_t i = 0; i < policy->collection_count; i++)
        if (family_same(policy->collections[i].dataset, dataset))
            return true;
    return false;
}

static int find_entries(struct lost_erasures *lost, const struct inventory *inventory,
                        struct connection *connection, uint64_t root, struct ops_error *error)
{
    struct ledger_view known = {.lasting = true, .observer = inventory->observer};
    int rc;
    do {
        ledger_fini(&lost->entries);
        lost->entries.is_known = ledger_view_implies;
        lost->entries.known_arg = &known;
        lost->entries.date_ms = connection_date_ms(connection);
        rc = ledger_view_update(&known, connection,
                                lost->namesake != 0 ? lost->namesake : lost->dataset, error);
        if (rc == 0)
            rc = inventory_load_ledger(inventory, root, &lost->entries, error);
        if (rc == 0 && lost->predecessor != 0)
            rc = inventory_load_ledger(inventory, lost->predecessor, &lost->entries, error);
    } while (rc == 0 && ledger_view_has_failed(&known));

    lost->entries.is_known = NULL;
    lost->entries.known_arg = NULL;
    ledger_view_fini(&known);
    return rc;
}

struct search {
    struct lost_erasures *lost;
    const struct ops_observer *observer;
    const char *name;    /* of the collection that is being listed */
    struct ledger above; /* entries that suppress the newer records */
    bool objects;        /* that holds objects */
};

static bool has_entry(const void *arg, const struct kho_result *record)
{
    const struct search *search = arg;
    return ledger_has_key(&search->lost->entries, record, search->objects);
}

static void record_visit(void *arg, const struct kho_result *record)
{
    struct search *search = arg;
    struct lost_erasures *lost = search->lost;
    const bool is_older =
        ledger_suppresses(&lost->entries, record->key, record->key_len, record->version);
    if (is_older) {
        lost->older++;
    } else {
        lost->newer++;
        ledger_add_above(&search->above, record->key, record->key_len, record->version,
                         search->objects);
    }

    struct key_text text;
    ops_list(search->observer, "erased key%s: %s in %s; only the backup has its erasure",
             is_older ? "" : ", stored again", key_escape(record->key, record->key_len, &text),
             search->name);
}

static bool is_reached(const struct lost_erasures *lost, const struct kho_collection_info *one)
{
    return one->kind == KHO_COLLECTION_ORDINARY && one->state != KHO_COLLECTION_FILLING &&
           (family_same(one->dataset, lost->dataset) ||
            (lost->namesake != 0 && family_same(one->dataset, lost->namesake)));
}

int lost_erasures_find(struct lost_erasures *lost, const struct inventory *inventory,
                       struct connection *connection, uint64_t dataset, uint64_t restored,
                       bool keeps_newer, struct ops_error *error)
{
    /* An original that comes alone brings its whole ledger anyway. */
    const struct kho_policy *target = &inventory->heads[0].policy;
    const uint64_t root = lost_erasures_root_of(inventory, dataset);
    if (restored == root && lost->namesake == 0 && !has_relative(target, root))
        return 0;

    /* A ledger of the root would make a later restore think that the target has dropped that. */
    const bool has_root = restored == root || policy_member(target, root) != NULL;
    lost->dataset = has_root ? root : family_default_root(root);

    struct search search = {.lost = lost, .observer = inventory->observer};
    const struct walk walk = {.visit = record_visit,
                              .arg = &search,
                              .selects = has_entry,
                              .selects_arg = &search,
                              .observer = inventory->observer};
    int rc = find_entries(lost, inventory, connection, root, error);
    for (size_t i = 0; rc == 0 && lost->entries.count > 0 && i < target->collection_count; i++) {
        const struct kho_collection_info *one = &target->collections[i];
        search.name = one->name;
        search.objects = one->objects;
        if (is_reached(lost, one) && (rc = walk_list_in_lanes(walk, connection, one->name)) != 0)
            ops_fail(error, rc, "cannot list '%s': %s", one->name, ops_strerror(rc));
    }

    if (!keeps_newer)
        ledger_add_all(&lost->entries, &search.above);
    ledger_fini(&search.above);
    return rc;
}

static int erase_in_family(struct lost_erasures *lost, struct connection *connection,
                           const struct ops_observer *observer, struct ops_error *error)
{
    struct kho_policy policy = policy_of_cluster(connection);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < policy.collection_count; i++)
        if (is_reached(lost, &policy.collections[i]))
            rc = ledger_apply(&lost->entries, connection, policy.collections[i].name, observer,
                              NULL, error);
    policy_fini(&policy);
    return rc;
}

int lost_erasures_apply(struct lost_erasures *lost, struct connection *connection,
                        const struct ops_observer *observer, struct ops_error *error)
{
    const bool has_records = lost->older + lost->newer > 0;
    const int rc = has_records ? erase_in_family(lost, connection, observer, error) : 0;
    return rc != 0 ? rc : ledger_store(&lost->entries, connection, lost->dataset, error);
}
