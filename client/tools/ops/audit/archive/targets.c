/* targets.c: see targets.h. It uses the archive's head and maps, and the collections of unseen.h.
 *
 * The witnesses (access.h) derive from the hash of the archive, which depends on the nodes'
 * signatures, so a service cannot aim at them. */
#include "client/tools/ops/audit/archive/targets.h"

#include <ctype.h>
#include <errno.h>

#include <internal/api/admin.h>

#include "client/tools/ops/audit/archive/unseen.h"
#include "client/tools/ops/base/memory.h"

static struct search_target target_make(const struct known_collection *known,
                                        struct crypto_bytes key, bool group)
{
    const struct key_scheme *scheme = &known->scheme;
    struct key_hash hash;
    struct search_target target = {.collection = scheme->collection,
                                   .partition =
                                       (uint16_t)key_locate(scheme, key.data, key.len, &hash),
                                   .is_group = group};
    target.tag = audit_group_tag(scheme, hash);
    target.from = target.to = key_fingerprint(hash);

    /* The keys of a group share the bits of KHO_GROUP_MASK, and so do an object and its chunks. */
    if (group || known->objects) {
        target.from = (struct key_fingerprint){hash.high & KHO_GROUP_MASK, 0};
        target.to = (struct key_fingerprint){hash.high | ~KHO_GROUP_MASK, UINT8_MAX};
    }
    target.first = group ? target.from : key_fingerprint(hash);
    target.last = group ? target.to : key_fingerprint(hash);
    return target;
}

static void witnesses_choose(struct search *search, uint32_t partitions)
{
    for (size_t i = 0; i < ACCESS_WITNESSES; i++) {
        XXH128_hash_t hash =
            XXH3_128bits_withSeed(search->head.volume_hash, sizeof search->head.volume_hash, i);
        search->witnesses[i] = (struct audit_key){.partition = (uint16_t)(hash.low64 % partitions),
                                                  .fingerprint.high = hash.high64};
        search->wanted[search->witnesses[i].partition] = true;
    }
}

/* Returns true if a collection had left the map before the part of the period that is archived. */
static bool was_gone(const struct search *search, const struct known_collection *known)
{
    return known->gone_ms != 0 &&
           known->gone_ms < kho_max(search->period.from_ms, search->head.expired_ms);
}

/* The collections that have had a name. */
struct holders {
    const char *name;
    struct holder {
        const struct sighting *named;
        const struct sighting *renamed; /* NULL unless it has passed the name on to another */
        struct datasets datasets;
    } *list;
    size_t count;
};

static struct holders holders_find(const struct timeline *timeline, const char *name)
{
    struct holders holders = {.name = name};
    for (size_t i = 0; i < timeline->count; i++) {
        const struct sighting *named = &timeline->sightings[i];
        if (strcmp(named->name, name) != 0)
            continue;

        struct holder holder = {.named = named,
                                .datasets = timeline_datasets_of(timeline, named->collection)};
        if (named->kind == KHO_COLLECTION_ORDINARY)
            holder.renamed = timeline_displaced(timeline, named->dataset, name);
        *ARRAY_PUSH(holders.list, holders.count) = holder;
    }
    return holders;
}

static void holders_fini(struct holders *holders)
{
    for (size_t i = 0; i < holders->count; i++)
        free(holders->list[i].datasets.ids);
    free(holders->list);
}

static enum relation relation_to(const struct holder *holder, const struct sighting *other)
{
    enum relation closest = other == holder->named ? RELATION_MEMBER : RELATION_NONE;
    for (size_t i = 0; closest != RELATION_MEMBER && i < holder->datasets.count; i++) {
        enum relation relation = identity_relation(holder->datasets.ids[i], other);
        closest = relation != RELATION_NONE ? relation : closest;
    }
    return closest;
}

/* Returns the name through which the search for the holders' name covers the known collection at
 * `index`, or NULL if it does not. A copy, and a data set that has passed the name on to another,
 * keep their own names, so that their accesses are not attributed to the collection that has the
 * name now. */
static const char *covered_as(const struct search *search, const struct holders *holders,
                              size_t index)
{
    const struct sighting *other = &search->timeline.sightings[index];
    const char *covered = NULL;
    bool is_copy = false;
    for (size_t i = 0; i < holders->count; i++) {
        const struct holder *one = &holders->list[i];
        enum relation relation = relation_to(one, other);
        if (relation == RELATION_MEMBER && one->renamed == NULL)
            return holders->name;
        if (relation == RELATION_MEMBER)
            covered = one->renamed->name;
        is_copy |= relation == RELATION_COPY;
    }

    /* Each trial restore leaves a copy in the maps, which matters only while it exists. */
    if (covered != NULL || !is_copy || was_gone(search, &search->maps.collections[index]))
        return covered;

    const struct sighting *own = timeline_last_of(&search->timeline, other->dataset);
    return own != NULL ? own->name : holders->name;
}

/* Adds a name to search->names, and returns that copy of it. A map must have the name. */
static const char *name_add(struct search *search, const char *name)
{
    const struct known_collection *known = search->maps.collections;
    for (size_t i = 0; i < search->name_count; i++)
        if (strcmp(search->names[i], name) == 0)
            return search->names[i];
    while (strcmp(known->name, name) != 0)
        known++;
    *ARRAY_PUSH(search->names, search->name_count) = known->name;
    return known->name;
}

/* Returns the separator that defines the groups of a name: that of the last collection that has had
 * the name and any groups. Returns KHO_NO_SEPARATOR if there is none. */
static uint16_t separator_of(const struct maps *maps, const char *name)
{
    for (size_t i = maps->collection_count; i-- > 0;)
        if (maps->collections[i].has_groups && strcmp(maps->collections[i].name, name) == 0)
            return maps->collections[i].scheme.separator;
    return KHO_NO_SEPARATOR;
}

int search_add_stray(struct search *search, const char *collection, struct crypto_bytes key)
{
    const size_t first = search->target_count;
    int status = search_add(search, collection, key, false);
    for (size_t i = first; i < search->target_count; i++)
        search->targets[i].tag = 0; /* no listing of a group has this tag */
    return status;
}

int search_separator(const struct search *search, const char *collection)
{
    uint16_t separator = separator_of(&search->maps, collection);
    return separator != KHO_NO_SEPARATOR ? separator : -1;
}

/* Notes a collection whose keys of a group the search cannot find, because the log has only their
 * hashes. */
static void ungrouped_add(struct search *search, const struct known_collection *known,
                          const char *name)
{
    if (was_gone(search, known))
        return;

    for (size_t i = 0; i < search->ungrouped_count; i++)
        if (search->ungrouped[i].known->scheme.collection == known->scheme.collection)
            return;
    *ARRAY_PUSH(search->ungrouped, search->ungrouped_count) =
        (struct ungrouped){.known = known, .given_name = name_add(search, name)};
}

/* Returns true if the name of the key's group, which ends at `separator`, contains `other`. */
static bool group_contains(struct crypto_bytes key, uint16_t separator, uint16_t other)
{
    const uint8_t *end = memchr(key.data, separator, key.len);
    return memchr(key.data, other, end != NULL ? (size_t)(end - key.data) : key.len) != NULL;
}

/* Completes the known collections, which depends on the period, and makes their timeline. */
static void collections_prepare(struct search *search)
{
    search->is_prepared = true;
    unseen_find(search);

    /* An archive has one cluster, so the epochs order its sightings, and they need no times. */
    for (size_t i = 0; i < search->maps.collection_count; i++) {
        const struct known_collection *known = &search->maps.collections[i];
        struct sighting sighting = {
            .collection = identity_of(search->head.cluster.bytes, known->scheme.collection),
            .kind = known->kind,
            .state = known->state,
            .dataset = known->dataset,
            .epoch = known->epoch};
        memcpy(sighting.name, known->name, sizeof sighting.name);
        timeline_add(&search->timeline, &sighting);
    }
}

int search_add(struct search *search, const char *collection, struct crypto_bytes key, bool group)
{
    if (!search->is_prepared)
        collections_prepare(search);

    const uint16_t separator = separator_of(&search->maps, collection);
    int status = KHO_ENOCOLLECTION;
    size_t first = search->target_count;
    struct holders holders = holders_find(&search->timeline, collection);
    for (size_t i = 0; i < search->maps.collection_count; i++) {
        const struct known_collection *known = &search->maps.collections[i];
        const char *name = covered_as(search, &holders, i);
        if (name == NULL)
            continue;

        /* A citizen's page lists the names, and a copy may be named after a case. */
        if (name != collection && search_reveals_case(search, name))
            name = collection;

        bool differs = separator != KHO_NO_SEPARATOR && known->scheme.separator != separator;
        if (group && (!known->has_groups || differs))
            ungrouped_add(search, known, name);
        if (group && !known->has_groups) {
            /* The lack of groups is an error only if no related collection has any. */
            status = status == 0 ? 0 : -EINVAL;
            continue;
        }

        /* With the other separator, the start of the name would select other people's keys. */
        if (group && differs && group_contains(key, separator, known->scheme.separator))
            continue;

        if (!group && known->has_groups &&
            memchr(key.data, known->scheme.separator, key.len) == NULL)
            search->key_names_group = true;

        /* The maps list a collection once per name and data set, but it gets only one target. */
        size_t at = first;
        while (at < search->target_count &&
               search->targets[at].collection != known->scheme.collection)
            at++;
        if (at == search->target_count)
            *ARRAY_PUSH(search->targets, search->target_count) = target_make(known, key, group);
        struct search_target *target = &search->targets[at];

        /* Prefer the name through which it is searched, and otherwise the latest one. */
        if (target->known == NULL || strcmp(target->known->name, name) != 0)
            target->known = known;
        target->given_name = name_add(search, name);
        target->is_named |= strcmp(known->name, collection) == 0;

        /* A range that includes the key may be listed under its partition, or may span several. */
        search->wanted[target->partition] = search->wanted[BUCKET_WIDE] = true;
        witnesses_choose(search, known->scheme.partitions);
        status = 0;
    }

    holders_fini(&holders);
    return status;
}

const struct known_collection *search_collection(const struct search *search, uint32_t id)
{
    for (size_t i = 0; i < search->target_count; i++)
        if (search->targets[i].collection == id)
            return search->targets[i].known;
    return NULL;
}

const char *search_given_name(const struct search *search, uint32_t id)
{
    for (size_t i = 0; i < search->target_count; i++)
        if (search->targets[i].collection == id)
            return search->targets[i].given_name;
    return NULL;
}

/* An admin can sign a map that calls any collection a hold. That does not count for one that the
 * user has named, or that has been of another kind. */
static bool is_hold(const struct search *search, uint32_t id)
{
    const char *given_name = search_given_name(search, id);
    for (size_t i = 0; given_name != NULL && i < search->maps.collection_count; i++) {
        const struct known_collection *known = &search->maps.collections[i];
        if (known->scheme.collection == id &&
            (known->kind != KHO_COLLECTION_HOLD || strcmp(known->name, given_name) == 0))
            return false;
    }
    return given_name != NULL;
}

void search_omit_holds(struct search *search)
{
    struct access *fills = NULL;
    size_t fill_count = 0, kept = 0;
    for (size_t i = 0; i < search->access_count; i++) {
        const struct access *access = &search->accesses[i];
        if ((access->verbs & 1u << VERB_WROTE) != 0 && is_hold(search, access->collection))
            *ARRAY_PUSH(fills, fill_count) = *access;
    }

    for (size_t i = 0; i < search->access_count; i++) {
        struct access access = search->accesses[i];
        bool omitted = is_hold(search, access.collection);
        for (size_t k = 0; k < fill_count && !omitted; k++)
            omitted = access_is_read_for(&access, &fills[k]);
        if (omitted)
            continue;

        if (access.actor != NULL && search_reveals_case(search, access_sender(&access).actor.text))
            access.actor = NULL;
        search->accesses[kept++] = access;
    }
    search->access_count = kept;
    free(fills);

    kept = 0;
    for (size_t i = 0; i < search->ungrouped_count; i++)
        if (search->ungrouped[i].known->kind != KHO_COLLECTION_HOLD)
            search->ungrouped[kept++] = search->ungrouped[i];
    search->ungrouped_count = kept;
}

/* Returns true if both bytes are digits, or both are parts of letters. */
static bool same_word(char a, char b)
{
    uint8_t x = (uint8_t)a, y = (uint8_t)b;
    return isdigit(x) ? isdigit(y) : (isalpha(x) || x >= 0x80) && (isalpha(y) || y >= 0x80);
}

bool search_reveals_case(const struct search *search, const char *text)
{
    for (size_t i = 0; i < search->maps.collection_count; i++) {
        const struct known_collection *known = &search->maps.collections[i];
        char id[KHO_NAME_MAX + 1];
        kho_hold_case(known->name, id);
        size_t len = known->kind == KHO_COLLECTION_HOLD ? strlen(id) : 0;
        for (const char *at = text; len > 0 && (at = strcasestr(at, id)) != NULL; at++)
            if ((at == text || !same_word(at[-1], *at)) && !same_word(at[len - 1], at[len]))
                return true;
    }
    return search->next != NULL && search_reveals_case(search->next, text);
}
