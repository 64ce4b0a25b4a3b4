/* vacancies.c: see vacancies.h. */
#include "client/tools/ops/collection/vacancies.h"

#include <internal/base/family.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/copy/collection_name.h"
#include "client/tools/ops/erasure/walk.h"
#include "client/tools/ops/identity/former_names.h"
#include "client/tools/ops/policy/policy.h"

struct note {
    char name[COLLECTION_NAME_SIZE];
    uint64_t dataset; /* the one that has given the name up, or 0 */
};

struct notes {
    struct note *all; /* their names are distinct */
    size_t count;
};

static void notes_add(struct notes *notes, const char *name, size_t len)
{
    struct note note = {.dataset = 0};
    snprintf(note.name, sizeof note.name, "%.*s", (int)len, name);
    for (size_t i = 0; i < notes->count; i++)
        if (strcmp(notes->all[i].name, note.name) == 0)
            return;
    *ARRAY_PUSH(notes->all, notes->count) = note;
}

static void note_visit(void *notes, const struct kho_result *record)
{
    const size_t start = strlen(HEALTH_PREFIX_VACATED);
    const char *key = record->key;
    if (record->key_len > start && memcmp(key, HEALTH_PREFIX_VACATED, start) == 0 &&
        collection_name_valid(key + start, record->key_len - start))
        notes_add(notes, key + start, record->key_len - start);
}

static int notes_load(struct notes *notes, struct connection *connection, struct ops_error *error)
{
    struct walk walk = {.visit = note_visit, .arg = notes};
    if (connection_collection(connection, HEALTH_COLLECTION) == NULL)
        return 0;

    int rc = walk_list(&walk, connection, HEALTH_COLLECTION);
    if (rc != 0)
        ops_fail(error, rc, "cannot list the notes on renames in %s: %s", HEALTH_COLLECTION,
                 ops_strerror(rc));
    for (size_t i = 0; rc == 0 && i < notes->count; i++)
        rc = names_find_vacancy(connection, notes->all[i].name, &notes->all[i].dataset, error);
    return rc;
}

/* Returns true if the note, the trash or a ledger shows that another family has had the name. */
static bool is_shared(const struct kho_map *map, const struct note *note)
{
    const struct name_owner owner = kho_map_name(map, note->name);
    bool shared = note->dataset != 0 && !family_akin(owner.row.dataset, note->dataset);
    for (uint32_t i = 0; !shared && i < map->collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(map, i, &one);
        shared = !family_akin(owner.row.dataset, one.dataset) &&
                 (strcmp(one.former_name, note->name) == 0 ||
                  identity_is_named_after(one.name, note->name));
    }
    return shared && owner.is_known;
}

/* Warns of the shared names among `notes`, to which it adds those of the map's collections. */
static void warn_of_shared(const struct connection *connection, struct notes *notes,
                           const struct ops_observer *observer)
{
    const struct kho_map map = policy_map(connection);
    for (uint32_t i = 0; i < map.collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(&map, i, &one);
        const char *name = one.former_name[0] != '\0' ? one.former_name : one.name;
        if (!name_is_internal(name))
            notes_add(notes, name, strlen(name));
    }

    for (size_t i = 0; i < notes->count; i++)
        if (is_shared(&map, &notes->all[i]))
            ops_warn(observer,
                     "two unrelated collections have had the name '%s', and the erasures of one do "
                     "not reach the other; if they are of the same people, erase in both, and do "
                     "not import the earlier one's files under that name",
                     notes->all[i].name);
}

int vacancies_adopt(struct connection *connection, const struct ops_observer *observer,
                    struct ops_error *error)
{
    struct notes notes = {.count = 0};
    int rc = notes_load(&notes, connection, error);
    if (rc == 0)
        warn_of_shared(connection, &notes, observer);

    struct name_row *rows = NULL;
    size_t count = 0;
    for (size_t i = 0; i < notes.count; i++) {
        const struct note *note = &notes.all[i];
        const enum name_role role = family_is_root(note->dataset) ? NAME_FORMER : NAME_OWN;
        if (note->dataset != 0)
            *ARRAY_PUSH(rows, count) =
                (struct name_row){name_hash(note->name), note->dataset, 0, (uint8_t)role, 0};
    }

    if (rc == 0)
        rc = names_adopt(connection, rows, count, error);
    free(rows);
    free(notes.all);
    return rc;
}
