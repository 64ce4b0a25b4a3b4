/* names.c: see names.h. */
#include "client/tools/ops/cluster/names.h"

#include <errno.h>
#include <limits.h>

#include <internal/base/family.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/identity/sightings.h"

/* --- Vacancies -------------------------------------------------------------------------------- */

int names_find_vacancy(struct connection *connection, const char *name, uint64_t *ret_dataset,
                       struct ops_error *error)
{
    char key[HEALTH_KEY_SIZE], *note;
    const int rc = reserved_load(connection, health_key(HEALTH_PREFIX_VACATED, name, key), &note);
    *ret_dataset = strtoull(note, NULL, 16);
    free(note);

    if (rc != 0 && rc != KHO_ENOTFOUND)
        return ops_fail(
            error, rc, "cannot read from %s whether a renamed collection has had the name '%s': %s",
            HEALTH_COLLECTION, name, ops_strerror(rc));
    return 0;
}

/* --- Checks ----------------------------------------------------------------------------------- */

/* Finds the owner of a name in the map, or else in its vacancy. */
static int owner_find(struct connection *connection, const char *name, struct name_owner *ret_owner,
                      struct ops_error *error)
{
    struct kho_map map;
    uint64_t vacated = 0;
    *ret_owner = (struct name_owner){.is_known = false};
    if (!topology_map(connection->client, &map))
        return ops_fail(error, KHO_ENOMAP, "%s: %s", name, ops_strerror(KHO_ENOMAP));

    *ret_owner = kho_map_name(&map, name);
    const bool may_have_note = !ret_owner->is_known && ret_owner->row.renamed != NAME_FORGOTTEN &&
                               strlen(HEALTH_PREFIX_VACATED) + strlen(name) < HEALTH_KEY_SIZE;
    const int rc = may_have_note ? names_find_vacancy(connection, name, &vacated, error) : 0;
    if (vacated != 0)
        *ret_owner =
            (struct name_owner){.row = {.dataset = vacated, .role = NAME_FORMER}, .is_known = true};
    return rc;
}

/* Returns the collection in use that stands for the data set's family, or NULL. */
static const struct kho_collection_info *family_head(const struct connection *connection,
                                                     uint64_t dataset)
{
    const struct kho_collection_info *head = NULL;
    struct kho_cluster_info info = {0};
    (void)kho_cluster(connection->client, &info);
    for (size_t i = 0; i < info.collection_count; i++) {
        const struct kho_collection_info *one = &info.collections[i];
        if (one->kind == KHO_COLLECTION_ORDINARY && !name_is_internal(one->name) &&
            one->state != KHO_COLLECTION_FILLING && family_akin(one->dataset, dataset) &&
            (head == NULL || family_is_root(one->dataset)))
            head = one;
    }
    return head;
}

static void advise_forgetting(const char *name, struct ops_error *error)
{
    ops_detail(error, "to free the name for unrelated records, run 'kho trash forget %s%s'",
               shell_dashes(name), name);
}

static int refuse_owner(const struct connection *connection, const char *name,
                        const struct name_owner *owner, const char *subject,
                        struct ops_error *error)
{
    const struct kho_collection_info *head = family_head(connection, owner->row.dataset);
    if (owner->in_use)
        ops_fail(
            error, OPS_EUSAGE,
            "'%s' is unrelated to '%s', so it cannot get that name, or an erasure in one would "
            "delete the other's records; check the names",
            subject, name);
    else
        ops_fail(
            error, OPS_EUSAGE,
            "'%s' cannot get the name '%s', which keeps the erasures of %s%s%s; choose another "
            "name",
            subject, name, head != NULL ? "the unrelated '" : "an unrelated, dropped collection",
            head != NULL ? head->name : "", head != NULL ? "'" : "");

    ops_detail(error,
               "if the records are of the same people, run 'kho collection create NEW --copy-of "
               "%s', import them into NEW, and rename that",
               name);
    if (!owner->in_use)
        advise_forgetting(name, error);
    return OPS_EUSAGE;
}

int names_check(struct connection *connection, const char *name, uint64_t dataset,
                const char *subject, struct ops_error *error)
{
    struct name_owner owner;
    const int rc = owner_find(connection, name, &owner, error);
    if (rc != 0 || !owner.is_known || family_akin(owner.row.dataset, dataset))
        return rc;
    return refuse_owner(connection, name, &owner, subject, error);
}

int names_refuse_creation(const struct connection *connection, const char *name,
                          const struct name_owner *owner, struct ops_error *error)
{
    const struct kho_collection_info *head = family_head(connection, owner->row.dataset);
    ops_fail(error, -ENOTUNIQ,
             "the name '%s' keeps the erasures of %s that has had it%s; choose another name "
             "for unrelated records, or, for the same people, run 'kho collection create %s "
             "--copy-of %s'",
             name, owner->row.role == NAME_FORMER ? "a renamed collection" : "a copy",
             owner->row.hash != name_hash(name) ? " with these or other numbers" : "", name,
             head != NULL ? head->name : name);
    advise_forgetting(name, error);
    return -ENOTUNIQ;
}

bool names_find_relative(const struct kho_map *map, const char *name,
                         struct kho_map_collection *ret_relative)
{
    const struct name_owner owner = kho_map_name(map, name);
    unsigned best = 0;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(map, i, &one);
        if (one.kind != KHO_COLLECTION_ORDINARY || !family_akin(one.dataset, owner.row.dataset))
            continue;

        const unsigned rank = strcmp(one.name, name) == 0 ? UINT_MAX
                                                          : 1u + family_is_root(one.dataset) +
                                                                2u * !name_is_internal(one.name);
        if (rank >= best) {
            best = rank;
            *ret_relative = one;
        }
    }
    return best > 0;
}

/* Returns an id for a new copy that no collection of the map has. */
static uint64_t copy_id_choose(const struct kho_map *map, uint64_t original)
{
    for (uint64_t seed = map->epoch;; seed++) {
        const uint64_t id = family_copy_id(original, name_default_dataset(map->cluster, seed));
        struct kho_map_collection one = {.dataset = 0};
        for (uint32_t i = 0; i < map->collection_count && one.dataset != id; i++)
            kho_map_collection(map, i, &one);
        if (one.dataset != id)
            return id;
    }
}

int names_choose_dataset(struct connection *connection, const char *name, const char *original,
                         uint64_t *ret_dataset, struct ops_error *error)
{
    struct name_owner owner, family = {.is_known = true};
    struct kho_map map;
    int rc = owner_find(connection, name, &owner, error);
    if (rc == 0 && original != NULL)
        rc = owner_find(connection, original, &family, error);
    if (rc != 0)
        return rc;

    if (!family.is_known)
        return ops_no_collection(error, original);
    if (original != NULL && owner.is_known && !family_akin(owner.row.dataset, family.row.dataset))
        return owner.in_use ? ops_fail(error, KHO_ECOLLECTIONEXISTS,
                                       "'%s' exists, and is unrelated to '%s'; choose another name",
                                       name, original)
                            : refuse_owner(connection, name, &owner, original, error);

    const bool is_main = owner.is_vacant && family_is_root(owner.row.dataset);
    if (original == NULL && !is_main && !owner.in_use)
        return names_refuse_creation(connection, name, &owner, error);

    const bool is_copy =
        original != NULL && !(is_main && owner.is_known) && topology_map(connection->client, &map);
    *ret_dataset = is_copy ? copy_id_choose(&map, family.row.dataset) : 0;
    return 0;
}

void names_note_copy(const struct connection *connection, const char *name,
                     const struct ops_observer *observer)
{
    const struct kho_collection_info *own = connection_collection(connection, name);
    const struct kho_collection_info *head =
        own != NULL ? family_head(connection, own->dataset) : NULL;
    if (head != NULL && family_is_copy(own->dataset, head->dataset))
        ops_warn(observer, "'%s' is a copy of '%s', so erase there, which reaches both", name,
                 head->name);
}

struct collection_size names_measure_family(struct connection *connection, uint64_t dataset)
{
    /* A measurement may replace the map, so the names are copied first. */
    struct kho_cluster_info info = {0};
    struct kho_map_collection *members = NULL;
    size_t count = 0;
    (void)kho_cluster(connection->client, &info);
    for (size_t i = 0; i < info.collection_count; i++)
        if (family_akin(info.collections[i].dataset, dataset))
            snprintf(ARRAY_PUSH(members, count)->name, sizeof members->name, "%s",
                     info.collections[i].name);

    struct collection_size total = {.records = 0};
    for (size_t i = 0; i < count; i++) {
        const struct collection_size size = collection_measure(connection, members[i].name);
        total.records += size.records;
        total.bytes += size.bytes;
        total.partial |= size.partial;
    }
    free(members);
    return total;
}

static void list_cb(struct name_row row, bool in_use, void *arg)
{
    struct name_list *list = arg;
    if (!in_use || row.dataset != list->arriving)
        *ARRAY_PUSH(list->rows, list->count) = row;
}

struct name_list names_list(const struct kho_map *map, uint64_t dataset, uint64_t arriving)
{
    struct name_list list = {.arriving = arriving};
    kho_map_names(map, dataset, list_cb, &list);
    return list;
}

struct datasets names_follow_dataset(const struct connection *connection, uint64_t dataset)
{
    struct kho_map map;
    struct datasets found = {};
    if (!topology_map(connection->client, &map))
        return found;

    /* An heir may have been merged in its turn, so the list grows while it is read. */
    const struct name_list names = names_list(&map, 0, 0);
    bool is_known = false;
    dataset_note(&found, dataset);
    for (size_t i = 0; i < found.count; i++)
        for (size_t k = 0; k < names.count; k++) {
            const struct name_row *row = &names.rows[k];
            const bool is_heir = row->role == NAME_MERGED && family_akin(~row->hash, found.ids[i]);
            is_known |= is_heir || family_akin(row->dataset, found.ids[i]);
            if (is_heir)
                dataset_note(&found, row->dataset);
        }
    free(names.rows);

    /* A distrust may have given each family other ids (R14.15). */
    for (uint32_t i = 0; i < map.collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(&map, i, &one);
        is_known |= family_akin(dataset, one.dataset);
        for (size_t k = 0; k < found.count; k++)
            found.ids[k] = family_follow(found.ids[k], one.dataset);
    }

    if (!is_known)
        found.count = 0;
    return found;
}

/* --- Other clusters --------------------------------------------------------------------------- */

static bool lacks_any(const struct connection *connection, const struct name_row *rows,
                      size_t count)
{
    struct kho_map map;
    bool lacks = false;
    for (size_t i = 0; !lacks && i < count && topology_map(connection->client, &map); i++)
        lacks = kho_map_lacks_name(&map, rows[i].hash);
    return lacks;
}

int names_adopt(struct connection *connection, const struct name_row *rows, size_t count,
                struct ops_error *error)
{
    if (!lacks_any(connection, rows, count))
        return 0;

    struct waited_status waited = {.done = false};
    int rc = kho_names_adopt(connection->client, rows, count, connection->deadline_ms,
                             waited_status_cb, &waited);
    rc = connection_await(connection, rc, &waited);
    if (rc == KHO_ETOOLARGE || (rc == 0 && lacks_any(connection, rows, count)))
        rc = -EXFULL;
    return rc == 0 ? 0
                   : ops_fail(error, rc, "cannot store the former names of the collections: %s",
                              ops_strerror(rc));
}

int names_forget(struct connection *connection, const char *name, uint32_t until_s,
                 struct ops_error *error)
{
    struct waited_status waited = {.done = false};
    int rc = kho_names_forget(connection->client, name, until_s, connection->deadline_ms,
                              waited_status_cb, &waited);
    rc = connection_await(connection, rc, &waited);
    return rc == 0 ? 0 : ops_fail(error, rc, "cannot forget the names: %s", ops_strerror(rc));
}

int names_carry(struct connection *connection, const void *map, size_t len, uint64_t dataset,
                bool arrives, struct ops_error *error)
{
    struct kho_map view;
    if (kho_map_decode(map, len, &view) != 0)
        return 0;

    const struct name_list carried = names_list(&view, dataset, arrives ? dataset : 0);
    const int rc = names_adopt(connection, carried.rows, carried.count, error);
    free(carried.rows);
    return rc;
}
