/* name_draft.c: see name_draft.h. */
#include "client/lib/map/name_draft.h"

#include <internal/base/family.h>
#include <internal/proto/erasure.h>
#include <internal/proto/map_grants.h>

#include "client/lib/map/names.h"

static struct map_collection *draft_find(struct map_update_parts *parts, uint32_t id)
{
    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        if (parts->collections[i].id == id)
            return &parts->collections[i];
    return NULL;
}

/* --- The rows --------------------------------------------------------------------------------- */

enum importance { IMPORTANCE_COPY, IMPORTANCE_PAST, IMPORTANCE_PRESENT, IMPORTANCES };

static enum importance importance_of(const struct map_update_parts *parts, struct name_row row)
{
    if (row.role == NAME_RELEASED || row.role == NAME_WITHDRAWN)
        return IMPORTANCE_PAST;
    if (!family_is_root(row.dataset))
        return IMPORTANCE_COPY;

    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        if (family_akin(parts->collections[i].dataset, row.dataset))
            return IMPORTANCE_PRESENT;
    return IMPORTANCE_PAST;
}

static void row_remove_at(struct map_update_parts *parts, size_t index)
{
    uint8_t *row = parts->name_rows + index * NAME_ROW_SIZE;
    if (index < parts->parts.names.count)
        memmove(row, row + NAME_ROW_SIZE, (--parts->parts.names.count - index) * NAME_ROW_SIZE);
}

static void row_remove(struct map_update_parts *parts, uint64_t hash)
{
    row_remove_at(parts, name_rows_find(parts->parts.names, hash));
}

/* Appends a row, which may displace one whose importance is below `limit`. Returns false if there
 * is no room. */
static bool row_append(struct map_update_parts *parts, struct name_row row, unsigned limit)
{
    struct name_rows *rows = &parts->parts.names;
    for (unsigned importance = 0; importance < limit; importance++)
        for (size_t i = 0; rows->count == NAME_ROWS_MAX && i < rows->count; i++)
            if (importance_of(parts, name_row_at(*rows, i)) == importance)
                row_remove_at(parts, i);

    if (rows->count == NAME_ROWS_MAX)
        return false;
    name_row_encode(row, parts->name_rows + (size_t)rows->count++ * NAME_ROW_SIZE);
    return true;
}

static void row_put(struct map_update_parts *parts, struct name_row row)
{
    row_remove(parts, row.hash);
    (void)row_append(parts, row, importance_of(parts, row) + 1u);
}

bool name_draft_forget_copy(struct map_update_parts *parts)
{
    for (size_t i = 0; i < parts->parts.names.count; i++) {
        if (importance_of(parts, name_row_at(parts->parts.names, i)) == IMPORTANCE_COPY) {
            row_remove_at(parts, i);
            return true;
        }
    }
    return false;
}

void name_draft_relabel(struct map_update_parts *parts, uint64_t from, uint64_t to)
{
    for (size_t i = 0; i < parts->parts.names.count; i++) {
        struct name_row row = name_row_at(parts->parts.names, i);
        row.dataset = family_relabel(row.dataset, from, to);
        name_row_encode(row, parts->name_rows + i * NAME_ROW_SIZE);
    }
}

void name_draft_keep_orphan(struct map_update_parts *parts, const char *ledger)
{
    const uint64_t hash = ledger_orphan_hash(ledger);
    const struct name_owner owner = names_owner(parts->before, hash);
    if (hash != 0 && owner.is_known && !owner.in_use)
        row_put(parts, owner.row);
}

int name_draft_adopt(struct map_update_parts *parts, const struct name_row *rows, size_t count)
{
    /* The rows leave some room, so that no adoption has to forget what another has added. */
    const size_t size_max = signing_size_max(&parts->parts) - MAP_HEADROOM_BYTES_MIN;
    int status = -EALREADY;
    for (const struct name_row *row = rows; row < rows + count; row++)
        if (map_size(&parts->parts) < size_max &&
            name_rows_find(parts->parts.names, row->hash) == parts->parts.names.count &&
            !names_owner(parts->before, row->hash).is_known &&
            row_append(parts, *row, importance_of(parts, *row)))
            status = 0;
    return status;
}

/* --- What an edit has changed ----------------------------------------------------------------- */

/* Returns true if the name would mean the same without its row. Another cluster derives another
 * data set from the name, so whatever remains of the family needs one. */
static bool row_is_implied(const struct map_update_parts *parts, struct name_row row)
{
    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        if (name_hash(parts->collections[i].former_name) == row.hash ||
            family_akin(parts->collections[i].dataset, row.dataset))
            return false;
    return row.role == NAME_OWN &&
           row.dataset == name_default_dataset(parts->parts.cluster.bytes, row.hash);
}

/* Records the name that an ordinary collection had. `now` is NULL if it has left the map. */
static void name_record(struct map_update_parts *parts, const struct map_collection *old,
                        const struct map_collection *now)
{
    const struct name_owner owner = names_owner(parts->before, name_hash(names_name_of(old)));
    struct name_row row = owner.row;
    if (old->state == KHO_COLLECTION_TRASHED && owner.in_use)
        return;

    if (old->state != KHO_COLLECTION_TRASHED && now != NULL) {
        row.renamed = old->id;
        row.role = family_is_root(old->dataset) ? NAME_FORMER : NAME_OWN;
    }
    if (row_is_implied(parts, row))
        row_remove(parts, row.hash);
    else
        row_put(parts, row);
}

void name_draft_record(struct map_update_parts *parts)
{
    for (uint32_t i = 0; i < parts->before->collection_count; i++) {
        struct map_collection old;
        map_collection(parts->before, i, &old);
        const struct map_collection *now = draft_find(parts, old.id);
        const char *name = names_name_of(&old);
        if (old.state == KHO_COLLECTION_FILLING ||
            (now != NULL && strcmp(names_name_of(now), name) == 0))
            continue;

        if (old.kind == KHO_COLLECTION_HOLD)
            row_put(parts, (struct name_row){name_hash(name), old.dataset, 0, NAME_RELEASED});
        else if (old.kind == KHO_COLLECTION_ORDINARY && !name_is_internal(name))
            name_record(parts, &old, now);
        if (old.withdrawn && now == NULL)
            row_put(parts,
                    (struct name_row){family_line(old.dataset), old.dataset, 0, NAME_WITHDRAWN});
    }

    for (uint32_t i = 0; parts->parts.names.count > 0 && i < parts->parts.collection_count; i++)
        if (map_collection_is_current(&parts->collections[i]) ||
            map_collection_is_sealed(&parts->collections[i]))
            row_remove(parts, name_hash(parts->collections[i].name));
}

static bool grant_is_kept(const struct map_security *security, const uint8_t *encoded,
                          const struct kho_grant *old)
{
    for (uint32_t i = 0; i < security->grant_count; i++) {
        if (memcmp(security->grants + (size_t)i * MAP_GRANT, encoded, MAP_GRANT_KEY) != 0)
            continue;

        struct kho_grant now;
        map_grant(security, i, &now);
        return (old->rights & ~now.rights) == 0 && now.until_s >= old->until_s;
    }
    return false;
}

void name_draft_note_withdrawals(struct map_update_parts *parts)
{
    const struct map_security *before = &parts->before->security;
    for (uint32_t i = 0; i < before->grant_count; i++) {
        struct kho_grant old;
        map_grant(before, i, &old);
        if (grant_is_kept(&parts->parts.security, before->grants + (size_t)i * MAP_GRANT, &old))
            continue;

        struct map_collection *collection = draft_find(parts, old.collection);
        if (collection != NULL && collection->kind == KHO_COLLECTION_ORDINARY)
            collection->withdrawn = true;
    }
}
