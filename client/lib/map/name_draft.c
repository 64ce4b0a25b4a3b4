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

/* Appends a row in place of the one with its hash. */
static void row_put(struct map_update_parts *parts, struct name_row row)
{
    struct name_rows *rows = &parts->parts.names;
    row_remove(parts, row.hash);
    if (row.added_s == 0)
        row.added_s = (uint32_t)(parts->parts.changed_ms / 1000);

    if (rows->count < NAME_ROWS_MAX)
        name_row_encode(row, parts->name_rows + (size_t)rows->count++ * NAME_ROW_SIZE);
    else
        parts->lacks_row = true;
}

int name_draft_forget(struct map_update_parts *parts, uint32_t until_s)
{
    struct name_rows *rows = &parts->parts.names;
    const size_t count = rows->count;
    for (size_t i = count; i-- > 0;)
        if (names_is_outdated(parts->before, name_row_at(*rows, i), until_s))
            row_remove_at(parts, i);
    return rows->count < count ? 0 : -EALREADY;
}

/* Returns the row of a forgotten name. Its data set is unrelated to `former`, and differs from the
 * name's default in this cluster only in its family. */
static struct name_row row_forgotten(const struct map_update_parts *parts, uint64_t hash,
                                     uint64_t former)
{
    const uint8_t *cluster = parts->parts.cluster.bytes;
    const uint64_t derived = name_default_dataset(cluster, hash);
    uint64_t dataset = derived;
    for (uint64_t seed = hash + parts->parts.epoch;
         family_akin(dataset, derived) || family_akin(dataset, former); seed++)
        dataset = (name_default_dataset(cluster, seed) >> 32 << 32) | (uint32_t)derived;
    return (struct name_row){hash, dataset, NAME_FORGOTTEN, NAME_OWN, 0};
}

int name_draft_forget_one(struct map_update_parts *parts, const char *name)
{
    const struct name_owner owner = names_find(parts->before, name);
    if (owner.in_use)
        return KHO_ECOLLECTIONEXISTS;
    if (!owner.is_known || name_is_internal(name))
        return -EALREADY;

    row_put(parts, row_forgotten(parts, name_hash(name), owner.row.dataset));
    return 0;
}

void name_draft_relabel(struct map_update_parts *parts, uint64_t from, uint64_t to)
{
    for (size_t i = 0; i < parts->parts.names.count; i++) {
        struct name_row row = name_row_at(parts->parts.names, i);
        row.dataset = family_relabel(row.dataset, from, to);
        name_row_encode(row, parts->name_rows + i * NAME_ROW_SIZE);
    }

    if (!family_akin(from, to))
        row_put(parts, name_row_merged(from, to));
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
    /* The rows leave some room, because a restore or a mirror is about to add a collection. */
    const size_t size_max = signing_size_max(&parts->parts) - MAP_HEADROOM_BYTES_MIN;
    const size_t room = names_room(parts->before);
    size_t added = 0;
    for (const struct name_row *row = rows; row < rows + count; row++) {
        if (added + NAMES_ROWS_PER_COLLECTION >= room || map_size(&parts->parts) >= size_max)
            break;
        if (name_rows_find(parts->parts.names, row->hash) == parts->parts.names.count &&
            !names_owner(parts->before, row->hash).is_known) {
            /* Each cluster's next collection with a forgotten name begins its own family. */
            const bool is_forgotten = row->renamed == NAME_FORGOTTEN;
            row_put(parts, is_forgotten ? row_forgotten(parts, row->hash, row->dataset) : *row);
            added++;
        }
    }
    return added > 0 ? 0 : -EALREADY;
}

/* --- What an edit has changed ----------------------------------------------------------------- */

static bool is_crowded(const struct map_update_parts *parts)
{
    return names_room(parts->before) < NAME_ROWS_MAX / 2 ||
           parts->before->length + MAP_HEADROOM_BYTES > signing_size_max(&parts->parts);
}

/* Returns the hash under which a copy's name is stored. That is its pattern's if the family has
 * that pattern, or if nobody has it and the table or the map is crowded. A name that leads to a
 * root keeps its own. */
static uint64_t copy_hash_choose(const struct map_update_parts *parts, const char *name,
                                 uint64_t dataset)
{
    const uint64_t pattern = names_pattern_hash(name);
    const size_t index = name_rows_find(parts->parts.names, pattern);
    const bool shares = index < parts->parts.names.count
                            ? family_akin(name_row_at(parts->parts.names, index).dataset, dataset)
                            : is_crowded(parts);
    const uint64_t hash = name_hash(name);
    return pattern != 0 && shares && !names_leads_to_root(parts->before, hash, dataset) ? pattern
                                                                                        : hash;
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
    if (!family_is_root(row.dataset))
        row.hash = copy_hash_choose(parts, names_name_of(old), row.dataset);

    row.added_s = 0; /* an earlier row of the name is outdated */
    row_put(parts, row);
}

/* Returns the room that the collections and holds need to which the edit has given a name. */
static size_t rows_needed(const struct map_update_parts *parts)
{
    size_t count = 0;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        const struct map_collection *one = &parts->collections[i];
        const bool is_named = one->kind == KHO_COLLECTION_HOLD
                                  ? one->state != KHO_COLLECTION_TRASHED
                                  : map_collection_is_current(one) && !name_is_internal(one->name);
        if (is_named && map_collection_by_name(parts->before, one->name) < 0)
            count += names_rows_needed(parts->before, one->name, one->dataset);
    }
    return count;
}

int name_draft_record(struct map_update_parts *parts)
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
            row_put(parts, (struct name_row){name_hash(name), old.dataset, 0, NAME_RELEASED, 0});
        else if (old.kind == KHO_COLLECTION_ORDINARY && !name_is_internal(name))
            name_record(parts, &old, now);
        if (old.withdrawn && now == NULL)
            row_put(parts,
                    (struct name_row){family_line(old.dataset), old.dataset, 0, NAME_WITHDRAWN, 0});
    }

    for (uint32_t i = 0; parts->parts.names.count > 0 && i < parts->parts.collection_count; i++)
        if (map_collection_is_current(&parts->collections[i]) ||
            map_collection_is_sealed(&parts->collections[i]))
            row_remove(parts, name_hash(parts->collections[i].name));

    const size_t needed = rows_needed(parts);
    return parts->lacks_row || (needed > 0 && needed > names_room(parts->before)) ? -EXFULL : 0;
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
