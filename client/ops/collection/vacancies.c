/* vacancies.c: see vacancies.h. */
#include "client/ops/collection/vacancies.h"

#include <internal/base/family.h>

#include "client/ops/base/memory.h"
#include "client/ops/cluster/names.h"
#include "client/ops/cluster/reserved.h"
#include "client/ops/cluster/topology.h"
#include "client/ops/copy/collection_name.h"
#include "client/ops/erasure/walk.h"

struct noted {
    char (*names)[COLLECTION_NAME_SIZE];
    size_t count;
};

static void note_visit(void *arg, const struct kho_result *record)
{
    struct noted *noted = arg;
    const size_t start = strlen(HEALTH_PREFIX_VACATED);
    const char *key = record->key;
    if (record->key_len > start && memcmp(key, HEALTH_PREFIX_VACATED, start) == 0 &&
        collection_name_valid(key + start, record->key_len - start))
        snprintf(*ARRAY_PUSH(noted->names, noted->count), sizeof *noted->names, "%.*s",
                 (int)(record->key_len - start), key + start);
}

int vacancies_adopt(struct connection *connection, const struct ops_observer *observer,
                    struct ops_error *error)
{
    struct noted noted = {.count = 0};
    struct walk walk = {.visit = note_visit, .arg = &noted};
    if (connection_collection(connection, HEALTH_COLLECTION) == NULL)
        return 0;

    int rc = walk_list(&walk, connection, HEALTH_COLLECTION);
    if (rc != 0)
        ops_fail(error, rc, "cannot list the notes on renames in %s: %s", HEALTH_COLLECTION,
                 ops_strerror(rc));

    struct name_row *rows = NULL;
    size_t count = 0;
    for (size_t i = 0; rc == 0 && i < noted.count; i++) {
        const char *name = noted.names[i];
        uint64_t dataset = 0;
        struct kho_map map;
        rc = names_find_vacancy(connection, name, &dataset, error);
        if (dataset == 0 || !topology_map(connection->client, &map))
            continue;

        const struct name_owner owner = kho_map_name(&map, name);
        if (owner.is_known && !family_akin(owner.row.dataset, dataset))
            ops_warn(observer,
                     "two unrelated collections have had the name '%s', and the erasures of one do "
                     "not reach the other; if they are of the same people, erase in both, and let "
                     "only an admin import old files under that name",
                     name);
        *ARRAY_PUSH(rows, count) = (struct name_row){
            name_hash(name), dataset, 0, family_is_root(dataset) ? NAME_FORMER : NAME_OWN};
    }

    if (rc == 0)
        rc = names_adopt(connection, rows, count, error);
    free(rows);
    free(noted.names);
    return rc;
}
