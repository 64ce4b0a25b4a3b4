/* maps.c: collects the node keys, and the collections' names and audit settings, from an archive's
 * maps (maps.h). It does no I/O. An unsigned map adds nothing, and neither does one whose signature
 * is checked and is invalid. */
#include "client/tools/ops/audit/archive/maps.h"

#include <internal/base/family.h>
#include <internal/proto/map_signature.h>

#include "client/tools/ops/base/memory.h"

bool maps_have_key(const struct maps *maps, const struct kho_id *incarnation,
                   const struct kho_id *key_id)
{
    for (size_t i = 0; i < maps->key_count; i++)
        if (kho_id_equal(&maps->keys[i].incarnation, incarnation) &&
            kho_id_equal(&maps->keys[i].key_id, key_id))
            return true;
    return false;
}

/* Returns true if the collection's latest entry has its present name and data set. The end of its
 * filling needs a new entry too, because a timeline ignores incomplete collections (identity.h). */
static bool maps_have_collection(const struct maps *maps, const struct map_collection *collection)
{
    for (size_t i = maps->collection_count; i-- > 0;) {
        const struct known_collection *known = &maps->collections[i];
        if (known->scheme.collection != collection->id)
            continue;

        bool has_filled =
            known->state == KHO_COLLECTION_FILLING && collection->state != KHO_COLLECTION_FILLING;
        return !has_filled && known->dataset == collection->dataset &&
               strcmp(known->name, collection->name) == 0;
    }
    return false;
}

/* Notes the collections that have left the map. That alone is no reason to archive it. */
static void departures_add(struct maps *maps, const struct map *map)
{
    for (size_t i = 0; i < maps->collection_count; i++) {
        struct known_collection *known = &maps->collections[i];
        if (known->gone_ms != 0 || map->epoch <= known->epoch ||
            map_collection_by_id(map, known->scheme.collection) >= 0)
            continue;

        known->gone_ms = kho_max(kho_min(map->changed_ms, ARCHIVE_TIME_MAX_MS), 1);
    }
}

static bool maps_have_id(const struct maps *maps, uint32_t id)
{
    for (size_t i = 0; i < maps->collection_count; i++)
        if (maps->collections[i].scheme.collection == id)
            return true;
    return false;
}

/* Records when the collection's auditing was turned off or on. Returns true if that has added or
 * changed a period. */
static bool setting_add(struct maps *maps, const struct map_collection *collection,
                        uint64_t time_ms)
{
    /* If auditing is off so far, the collection has an open period, which this map may end. */
    for (size_t i = 0; i < maps->unaudited_count; i++) {
        struct unaudited_period *period = &maps->unaudited[i];
        if (period->collection != collection->id || period->until_ms != UINT64_MAX)
            continue;
        bool misdated = time_ms < period->from_ms;
        if (misdated)
            period->from_ms = 0; /* one of the two maps has a wrong time, so the start is unknown */
        if (!collection->unaudited)
            period->until_ms = time_ms;
        return misdated || !collection->unaudited;
    }

    if (!collection->unaudited)
        return false;

    /* If no earlier map has the collection, nothing shows that it was ever audited, so the period
     * begins at 0. */
    *ARRAY_PUSH(maps->unaudited, maps->unaudited_count) =
        (struct unaudited_period){.collection = collection->id,
                                  .from_ms = maps_have_id(maps, collection->id) ? time_ms : 0,
                                  .until_ms = UINT64_MAX};
    return true;
}

void maps_add_collection(struct maps *maps, struct map_collection collection, uint64_t epoch,
                         uint64_t gone_ms)
{
    /* An entry of the trash is searched for under the name that it had in use. */
    if (collection.former_name[0] != '\0')
        memcpy(collection.name, collection.former_name, sizeof collection.name);
    if (maps_have_collection(maps, &collection))
        return;

    /* Objects need a separator for their chunks' keys even without groups, and then use 0. */
    struct known_collection known = {
        .scheme = {maps->scheme.seed, collection.id, maps->scheme.partitions, collection.separator},
        .dataset = collection.dataset,
        .epoch = epoch,
        .gone_ms = gone_ms,
        .kind = collection.kind,
        .state = collection.state,
        .has_groups = collection.separator != KHO_NO_SEPARATOR &&
                      !(collection.objects && collection.separator == 0),
        .objects = collection.objects};
    memcpy(known.name, collection.name, sizeof known.name);

    /* One that is gone already belongs before the entries of later maps. */
    struct known_collection *at = ARRAY_PUSH(maps->collections, maps->collection_count);
    for (; gone_ms != 0 && at > maps->collections && at[-1].epoch > epoch; at--)
        *at = at[-1];
    *at = known;
}

/* Notes the ids that were issued since the previous map, unless this one has them all. Returns true
 * if it has noted any. A new id is at least the epoch of its map. */
static bool unseen_add(struct maps *maps, const struct map *map)
{
    const struct unseen_stretch stretch = {maps->last_id + 1, map->last_id, maps->changed_ms,
                                           kho_min(map->changed_ms, ARCHIVE_TIME_MAX_MS)};
    uint32_t missing = map->last_id - kho_min(map->last_id, maps->last_id);
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection one;
        map_collection(map, i, &one);
        missing -= stretch.first_id <= one.id && one.id <= stretch.last_id;
    }

    if (missing > 0)
        *ARRAY_PUSH(maps->unseen, maps->unseen_count) = stretch;
    maps->last_id = (uint32_t)kho_max(kho_max(maps->last_id, map->last_id), map->epoch);
    maps->changed_ms = stretch.until_ms;
    return missing > 0;
}

/* Returns true if the map has an older collection of the data set, as after a take-over. */
static bool has_predecessor(const struct map *map, const struct map_collection *collection)
{
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection one;
        map_collection(map, i, &one);
        if (one.id < collection->id && one.kind == KHO_COLLECTION_ORDINARY && !one.inherited &&
            family_same_line(one.dataset, collection->dataset))
            return true;
    }
    return false;
}

/* Adds a turn if the collection is in use, and differs from its data set's latest turn. */
static void turn_add(struct maps *maps, const struct map *map, const struct map_collection *one)
{
    const bool is_mirrored = one->state == KHO_COLLECTION_MIRRORED;
    if (one->kind != KHO_COLLECTION_ORDINARY || (one->state != KHO_COLLECTION_LIVE && !is_mirrored))
        return;

    struct turn *last = NULL;
    for (size_t i = maps->turn_count; last == NULL && i-- > 0;)
        if (maps->turns[i].dataset == family_line(one->dataset))
            last = &maps->turns[i];

    const bool is_away = one->fenced || is_mirrored;
    if (last == NULL || last->collection != one->id || last->is_away != is_away) {
        const struct turn turn = {.dataset = family_line(one->dataset),
                                  .collection = one->id,
                                  .is_away = is_away,
                                  .has_arrived = last == NULL && one->inherited &&
                                                 family_is_root(one->dataset) &&
                                                 !has_predecessor(map, one),
                                  .epoch = map->epoch,
                                  .at_ms = kho_min(map->changed_ms, ARCHIVE_TIME_MAX_MS),
                                  .after_epoch = maps->epoch,
                                  .after_ms = maps->changed_ms};
        *(last = ARRAY_PUSH(maps->turns, maps->turn_count)) = turn;
    }
    memcpy(last->name, one->name, sizeof last->name);
}

bool maps_add(struct maps *maps, const struct map *map)
{
    size_t before = maps->key_count + maps->collection_count + maps->turn_count;
    maps->scheme = map_key_scheme(map, 0);
    bool changed = map->feature_level > maps->feature_level;
    maps->feature_level = (uint16_t)kho_max(maps->feature_level, map->feature_level);

    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        map_node(map, i, &node);
        if (maps_have_key(maps, &node.incarnation, &node.key_id))
            continue;
        *ARRAY_PUSH(maps->keys, maps->key_count) =
            (struct known_key){node.incarnation, node.key_id};
    }

    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection collection;
        map_collection(map, i, &collection);
        changed |= setting_add(maps, &collection, kho_min(map->changed_ms, ARCHIVE_TIME_MAX_MS));
        maps_add_collection(maps, collection, map->epoch, 0);
        turn_add(maps, map, &collection);
    }

    departures_add(maps, map);
    changed |= unseen_add(maps, map);
    maps->epoch = map->epoch;
    return changed || maps->key_count + maps->collection_count + maps->turn_count > before;
}

int maps_hash_add(const struct crypto *crypto, const struct map *map,
                  uint8_t hash[CRYPTO_DIGEST_SIZE])
{
    const struct crypto_bytes parts[] = {{hash, CRYPTO_DIGEST_SIZE}, {map->bytes, map->length}};
    return crypto->digest(parts, KHO_COUNT_OF(parts), hash);
}

static int map_check_signature(const struct crypto *crypto, const struct map *map,
                               const struct kho_id *cluster)
{
    struct map_judgement judgement;
    if (!map_is_signed(map) || !kho_id_equal(&map->cluster, cluster))
        return KHO_EUNSIGNED;
    return crypto != NULL ? map_may_follow(crypto, NULL, map, MAP_NO_CLOCK, &judgement) : 0;
}

int maps_load(struct maps *maps, struct crypto_bytes file, const struct checkpoint *head,
              const struct crypto *crypto)
{
    uint8_t hash[CRYPTO_DIGEST_SIZE] = {0};
    size_t end = kho_min(file.len, head->maps_length);
    struct map map;
    int refusal = 0;
    for (size_t at = 0; at < end; at += map.length) {
        /* The maps follow each other, and each has its length at offset 76 (proto/map.h). */
        size_t length = end - at >= KHO_MAP_HEADER ? kho_load32(file.data + at + 76) : SIZE_MAX;
        int status = length <= end - at ? map_decode(file.data + at, length, &map) : KHO_EMALFORMED;
        if (status != 0)
            return status == KHO_EFEATURE ? status : KHO_ECHECKSUM;

        status = map_check_signature(crypto, &map, &head->cluster);
        if (status == -ENOMEM || (crypto != NULL && maps_hash_add(crypto, &map, hash) != 0))
            return -ENOMEM;

        /* A refused map is only skipped, because the others still supply keys and names. */
        if (status == 0)
            maps_add(maps, &map);
        else
            refusal = status;
    }

    bool changed = crypto != NULL && memcmp(hash, head->maps_hash, sizeof hash) != 0;
    return changed || end < head->maps_length ? KHO_ECHECKSUM : refusal;
}

void maps_fini(struct maps *maps)
{
    free(maps->keys);
    free(maps->collections);
    free(maps->unaudited);
    free(maps->unseen);
    free(maps->turns);
    *maps = (struct maps){0};
}
