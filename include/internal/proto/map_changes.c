/* map_changes.c: compares two cluster maps (map_changes.h).
 *
 * Nodes are matched by name and collections by id, because their indexes change from map to map.
 * The maps need not have consecutive epochs, since a node that was down misses some.
 *
 * The common changes have sentences of their own. Tables divide the header and the entries into
 * fields without gaps, and name any other field that differs. Only a comparison of the bytes calls
 * a map unchanged. */
#include <internal/proto/map_changes.h>

#include <stdarg.h>

#include <internal/base/address.h>
#include <internal/base/family.h>
#include <internal/proto/audit_collection.h>
#include <internal/proto/audit_directory.h>

/* The room that is kept for "; and N more changes". */
enum { TAIL_SIZE = 40 };

struct changes {
    const struct map *before, *after;
    char *text;
    size_t len;
    uint32_t omitted;
    map_changes_part_cb cb; /* receives `text` each time that buffer is full; may be NULL */
    void *arg;
};

__attribute__((format(printf, 2, 3))) static void add(struct changes *changes, const char *format,
                                                      ...)
{
    char item[MAP_CHANGES_TEXT_SIZE];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(item, sizeof item, format, arguments);
    va_end(arguments);

    /* The item needs 2 more bytes for its separator. If the text is full, pass it on as a part, or
     * else only count the item. */
    if (changes->len + strlen(item) + 2 >= MAP_CHANGES_TEXT_SIZE - TAIL_SIZE) {
        if (changes->cb == NULL) {
            changes->omitted++;
            return;
        }
        changes->cb(changes->arg, changes->text);
        changes->len = 0;
    }

    changes->len +=
        (size_t)snprintf(changes->text + changes->len, MAP_CHANGES_TEXT_SIZE - changes->len, "%s%s",
                         changes->len > 0 ? "; " : "", item);
}

static const char *plural(uint32_t count)
{
    return count == 1 ? "" : "s";
}

/* A field of map.h, which begins where the previous one ends. A table of them ends with a zero. */
struct field {
    uint8_t end;
    const char *name; /* NULL if the field has a sentence of its own, or if every map changes it */
};

/* clang-format off */
static const struct field header_fields[] = {
    {8, NULL}, {24, "cluster id"}, {48, NULL}, {56, "hash seed"}, {60, "partition count"},
    {61, NULL}, {62, "previous width"}, {63, "reserved byte"}, {64, "width"}, {68, NULL},
    {70, "authority index"}, {72, "flags"}, {76, "last collection id"}, {92, NULL},
    {100, "etcd id"}, {108, "etcd epoch"}, {124, NULL}, {128, "term"}, {KHO_MAP_HEADER, NULL},
    {0, NULL}};
static const struct field node_fields[] = {
    {50, NULL}, {52, "shard count"}, {89, NULL}, {90, "reserved byte"}, {96, NULL},
    {100, "first epoch"}, {112, NULL}, {KHO_MAP_NODE, "key"}, {0, NULL}};
static const struct field collection_fields[] = {
    {64, "stored name"}, {68, NULL}, {69, "replica count"}, {70, "object flag"}, {72, "separator"},
    {80, "first epoch"}, {84, "retention in seconds"}, {88, "keep-deletes in seconds"},
    {92, "epoch of accepted loss"}, {93, "expiry flag"}, {94, "unaudited flag"},
    {95, "withdrawn flag"}, {96, "zstd flag"}, {104, "quota in bytes"}, {112, "data set"},
    {120, "time of the drop"}, {121, "kind"}, {122, NULL}, {123, "inherited flag"},
    {124, "mirrored flag"}, {125, "fenced flag"}, {126, "quarantined flag"},
    {KHO_MAP_COLLECTION, "reserved bytes"}, {0, NULL}};
static const struct field security_fields[] = {
    {1, "level"}, {2, "reserved byte"}, {MAP_SECURITY_HEADER, NULL}, {0, NULL}};
/* clang-format on */

static unsigned long long number_load(const uint8_t *bytes, size_t len)
{
    uint8_t padded[8] = {0};
    memcpy(padded, bytes, len);
    return kho_load64(padded);
}

/* Reports the named fields that differ between two encodings of the `noun` called `name`. */
static void fields_compare(struct changes *changes, const struct field *field, const uint8_t *old,
                           const uint8_t *next, const char *noun, const char *name)
{
    for (size_t at = 0; field->end != 0; at = field->end, field++) {
        size_t len = field->end - at;
        if (field->name == NULL || memcmp(old + at, next + at, len) == 0)
            continue;
        if (len > sizeof(uint64_t))
            add(changes, "%s of %s %s changed", field->name, noun, name);
        else
            add(changes, "%s of %s %s set to %llu (was %llu)", field->name, noun, name,
                number_load(next + at, len), number_load(old + at, len));
    }
}

static const uint8_t *node_entry(const struct map *map, uint32_t index)
{
    return map->nodes + (size_t)index * KHO_MAP_NODE;
}

static const char *state_name(uint8_t state)
{
    return state == MAP_NODE_JOINING    ? "joining"
           : state == MAP_NODE_UP       ? "up"
           : state == MAP_NODE_DRAINING ? "draining"
                                        : "out";
}

static void node_compare(struct changes *changes, const struct map_node *old,
                         const struct map_node *node)
{
    struct address_text from, to;

    /* A readmission that keeps the data directory means that an admin has accepted its rollback
     * (R16.2). */
    if (!kho_id_equal(&old->incarnation, &node->incarnation))
        add(changes, "node %s has a new data directory", node->name);
    else if (old->readmitted != node->readmitted)
        add(changes, "node %s is salvaged after a rollback", node->name);
    if (old->state != node->state)
        add(changes, "node %s is now %s (was %s)", node->name, state_name(node->state),
            state_name(old->state));
    if (strcmp(old->address, node->address) != 0 || old->port != node->port)
        add(changes, "node %s moved from %s to %s", node->name,
            address_format(old->address, old->port, &from),
            address_format(node->address, node->port, &to));
    if (strcmp(old->zone, node->zone) != 0)
        add(changes, "node %s moved from zone '%s' to '%s'", node->name, old->zone, node->zone);
    if (old->machine != node->machine)
        add(changes, "node %s is on another machine", node->name);
    if (old->weight != node->weight)
        add(changes, "node %s has weight %u (was %u)", node->name, node->weight, old->weight);
}

static void nodes_compare(struct changes *changes)
{
    struct map_node old, node;
    struct address_text address;
    for (uint32_t i = 0; i < changes->after->node_count; i++) {
        map_node(changes->after, i, &node);
        int index = map_node_by_name(changes->before, node.name);
        if (index < 0) {
            add(changes, "node %s added at %s in zone '%s' (%s)", node.name,
                address_format(node.address, node.port, &address), node.zone,
                state_name(node.state));
            continue;
        }

        map_node(changes->before, (uint32_t)index, &old);
        node_compare(changes, &old, &node);
    }

    for (uint32_t i = 0; i < changes->before->node_count; i++) {
        map_node(changes->before, i, &old);
        if (map_node_by_name(changes->after, old.name) < 0)
            add(changes, "node %s removed", old.name);
    }
}

static const char *collection_state_name(const struct map_collection *collection)
{
    return collection->state == KHO_COLLECTION_LIVE      ? "live"
           : collection->state == KHO_COLLECTION_FILLING ? "filling"
           : collection->state == KHO_COLLECTION_TRASHED ? "trashed"
                                                         : "mirrored";
}

static void collections_compare(struct changes *changes)
{
    struct map_collection old, collection;
    for (uint32_t i = 0; i < changes->before->collection_count; i++) {
        map_collection(changes->before, i, &old);
        if (map_collection_by_id(changes->after, old.id) < 0)
            add(changes, "collection '%s' deleted", old.name);
    }

    for (uint32_t i = 0; i < changes->after->collection_count; i++) {
        map_collection(changes->after, i, &collection);
        if (!map_find_collection(changes->before, collection.id, &old)) {
            add(changes, "collection '%s' created", collection.name);
            continue;
        }
        if (collection.kind == KHO_COLLECTION_HOLD && old.state != collection.state)
            continue; /* privacy_compare() reports this */

        if (old.fenced != collection.fenced)
            add(changes, "collection '%s' is %s fenced", collection.name,
                collection.fenced ? "now" : "no longer");

        /* Distrusting erasures moves the collection to a new data set and quarantines it in one map
         * (R14.15), so one sentence covers both. */
        if (collection.quarantined && family_supersedes(collection.dataset, old.dataset))
            add(changes, "erasures of '%s' distrusted", collection.name);
        else if (old.quarantined != collection.quarantined)
            add(changes, "collection '%s' %s", collection.name,
                collection.quarantined ? "quarantined" : "reopened");
        if (old.zstd != collection.zstd)
            add(changes, "compression of '%s' set to %s", collection.name,
                collection.zstd ? "zstd" : "lz4");

        if (old.state != collection.state && collection.state == KHO_COLLECTION_TRASHED)
            add(changes, "collection '%s' dropped", old.name);
        else if (strcmp(old.name, collection.name) != 0)
            add(changes, "collection '%s' renamed to '%s'", old.name, collection.name);
        else if (old.state != collection.state)
            add(changes, "collection '%s' is now %s", collection.name,
                collection_state_name(&collection));

        if (old.retention_s != collection.retention_s || old.expiry != collection.expiry ||
            old.keep_deletes_s != collection.keep_deletes_s ||
            old.quota_bytes != collection.quota_bytes)
            add(changes, "settings of collection '%s' changed", collection.name);
        if (old.locked_for_s != collection.locked_for_s ||
            !lock_history_equal(old.lock_history, collection.lock_history))
            add(changes, "collection '%s' locked for %u s", collection.name,
                collection.locked_for_s);
    }
}

struct authority_name {
    char text[40];
};

static struct authority_name authority_name(const struct map *map)
{
    struct authority_name name = {"etcd"};
    struct map_node node;
    if (!map_in_etcd(map)) {
        map_node(map, map->authority, &node);
        snprintf(name.text, sizeof name.text, "node %s", node.name);
    }
    return name;
}

static void authority_compare(struct changes *changes)
{
    struct authority_name old = authority_name(changes->before),
                          name = authority_name(changes->after);
    if (strcmp(old.text, name.text) != 0)
        add(changes, "the map authority is now %s (was %s)%s", name.text, old.text,
            changes->after->term > changes->before->epoch ? ", by force" : "");
    else if (changes->before->etcd_id != changes->after->etcd_id)
        add(changes, "the map authority is now another etcd cluster");
}

static void rebalancing_compare(struct changes *changes)
{
    uint32_t old = changes->before->partitions_rebalancing,
             left = changes->after->partitions_rebalancing;
    if (changes->before->replicas != changes->after->replicas)
        add(changes, "the replica count is now %u (was %u)", changes->after->replicas,
            changes->before->replicas);
    if (old == 0 && left > 0)
        add(changes, "rebalancing of %u partition%s started", left, plural(left));
    else if (old > 0 && left == 0)
        add(changes, "rebalancing ended");
    else if (old != left)
        add(changes, "rebalancing continues with %u partition%s", left, plural(left));
}

/* Some partitions, in ascending order. */
struct partitions {
    uint32_t count, first, last;
};

static void partitions_add(struct partitions *partitions, uint32_t partition)
{
    if (partitions->count > 0 && partitions->last == partition)
        return;
    if (partitions->count++ == 0)
        partitions->first = partition;
    partitions->last = partition;
}

static void partitions_describe(struct changes *changes, struct partitions partitions,
                                const char *what)
{
    if (partitions.count > 0)
        add(changes, "%s in %u partition%s from %u to %u", what, partitions.count,
            plural(partitions.count), partitions.first, partitions.last);
}

struct placement_changes {
    struct partitions renewed, backdated; /* the `since` of a replica has risen, or fallen */
    struct partitions evicted;            /* a replica is in neither placement any more */
    struct partitions moved, previous;    /* the row differs, or the previous row */
};

/* `indexes` has the new index of each old node, or -1. */
static struct placement_changes placement_compare(const struct map *before, const struct map *after,
                                                  const int16_t *indexes)
{
    struct placement_changes found = {0};
    for (uint32_t p = 0; p < kho_min(before->partitions, after->partitions); p++) {
        const uint8_t *old_row = map_previous(before, p), *row = map_previous(after, p);
        for (uint32_t k = 0; k < before->width; k++) {
            /* For a removed node, -1 matches no replica of the new map, so `stays` is false. */
            int node = indexes[map_replica(before, p, k)];
            uint64_t since = map_node_replica_since(after, p, (uint32_t)node);
            bool stays = map_is_replica_in_any_placement(after, p, after->width, (uint32_t)node);

            /* A replica discards what it stored before its epoch `since` (R5), so that epoch
             * matters even if the node stays. */
            if (stays && since != map_replica_since(before, p, k))
                partitions_add(
                    since > map_replica_since(before, p, k) ? &found.renewed : &found.backdated, p);

            /* A replica normally leaves only through a rebalance. Report an exception only for
             * consecutive maps, because a whole rebalance may lie between others. */
            if (!stays && after->epoch == before->epoch + 1 && !map_is_rebalancing(before, p))
                partitions_add(&found.evicted, p);

            if (before->width != after->width || node != map_replica(after, p, k))
                partitions_add(&found.moved, p);

            /* Only a partition that is being rebalanced has a row in the previous placement. */
            if (old_row == NULL && row == NULL)
                continue;
            if (old_row == NULL || row == NULL || before->width != after->width ||
                indexes[map_row_replica(old_row, k)] != map_row_replica(row, k) ||
                map_row_since(before, old_row, k) != map_row_since(after, row, k))
                partitions_add(&found.previous, p);
        }
    }
    return found;
}

/* Returns the first entry that starts with the `key_size` bytes of `key`, or NULL. */
static const uint8_t *entry_find(const uint8_t *entries, uint32_t count, size_t size,
                                 const uint8_t *key, size_t key_size)
{
    for (uint32_t i = 0; i < count; i++)
        if (memcmp(entries + i * size, key, key_size) == 0)
            return entries + i * size;
    return NULL;
}

static void grant_describe(struct changes *changes, const struct map *map, uint32_t index,
                           const char *verb)
{
    struct kho_grant grant;
    struct map_collection collection = {.name = "?"};
    map_grant(&map->security, index, &grant);
    /* In a take-over, the old name belongs to another collection, so prefer the new one. */
    if (!map_find_collection(changes->after, grant.collection, &collection))
        map_find_collection(map, grant.collection, &collection);
    add(changes, "grant of %s on '%s' for '%s' %s", grant.service, collection.name, grant.purpose,
        verb);
}

static void grants_compare(struct changes *changes)
{
    const struct map_security *old = &changes->before->security, *s = &changes->after->security;
    /* The search below takes quadratic time, and most maps change no grant. */
    if (kho_bytes_equal(old->grants, (size_t)old->grant_count * MAP_GRANT, s->grants,
                        (size_t)s->grant_count * MAP_GRANT))
        return;

    for (uint32_t i = 0; i < s->grant_count; i++) {
        const uint8_t *grant = s->grants + (size_t)i * MAP_GRANT;
        const uint8_t *same =
            entry_find(old->grants, old->grant_count, MAP_GRANT, grant, MAP_GRANT_KEY);
        if (same == NULL || memcmp(same, grant, MAP_GRANT) != 0)
            grant_describe(changes, changes->after, i, same == NULL ? "added" : "changed");
    }

    for (uint32_t i = 0; i < old->grant_count; i++)
        if (entry_find(s->grants, s->grant_count, MAP_GRANT, old->grants + (size_t)i * MAP_GRANT,
                       MAP_GRANT_KEY) == NULL)
            grant_describe(changes, changes->before, i, "removed");
}

/* Reports each rate limit in `s` that `other` lacks. Two encoded limits count as equal if their
 * first `key_size` bytes are. */
static void limits_compare(struct changes *changes, const struct map_security *s,
                           const struct map_security *other, size_t key_size, const char *verb)
{
    for (uint32_t i = 0; i < s->limit_count; i++) {
        struct kho_limit limit;
        map_limit(s, i, &limit);
        if (entry_find(other->limits, other->limit_count, MAP_LIMIT,
                       s->limits + (size_t)i * MAP_LIMIT, key_size) == NULL)
            add(changes, "limit of %s %s", limit.service, verb);
    }
}

static void security_compare(struct changes *changes)
{
    const struct map_security *old = &changes->before->security, *s = &changes->after->security;
    for (uint32_t i = 0; i < s->revocation_count; i++) {
        const uint8_t *key = s->revocations + (size_t)i * MAP_REVOCATION;
        if (entry_find(old->revocations, old->revocation_count, MAP_REVOCATION, key,
                       KHO_FINGERPRINT_SIZE) == NULL)
            add(changes, "key %02x%02x%02x%02x%02x%02x%02x%02x revoked", key[0], key[1], key[2],
                key[3], key[4], key[5], key[6], key[7]);
    }

    grants_compare(changes);

    /* Comparing whole entries finds new and changed limits. Comparing only the keys then keeps a
     * changed limit from being reported as removed too. */
    limits_compare(changes, s, old, MAP_LIMIT, "set");
    limits_compare(changes, old, s, MAP_LIMIT_KEY, "removed");

    if (old->chain_len > 0 && !crypto_bytes_equal((struct crypto_bytes){old->chain, old->chain_len},
                                                  (struct crypto_bytes){s->chain, s->chain_len}))
        add(changes, "another certificate has signed the map");
}

/* Reports the auditors of `s` that `other` lacks. */
static void auditors_compare(struct changes *changes, const struct map_security *s,
                             const struct map_security *other, const char *verb)
{
    for (uint32_t i = 0; i < s->auditor_count; i++) {
        char name[KHO_PRINCIPAL_NAME_MAX + 1];
        map_auditor(s, i, name);
        if (entry_find(other->auditors, other->auditor_count, MAP_AUDITOR,
                       s->auditors + (size_t)i * MAP_AUDITOR, MAP_AUDITOR) == NULL)
            add(changes, "auditor %s %s", name, verb);
    }
}

/* Reports the lost data directories of `map` that `other` does not list as lost. */
static void lost_compare(struct changes *changes, const struct map *map, const struct map *other,
                         const char *verb)
{
    for (uint32_t i = 0; i < map->security.lost_count; i++) {
        struct kho_lost_directory lost;
        struct kho_id id;
        map_lost_directory(&map->security, i, &lost);
        memcpy(id.bytes, lost.incarnation, sizeof id.bytes);
        if (entry_find(other->security.lost, other->security.lost_count, MAP_LOST, id.bytes,
                       sizeof id.bytes) == NULL)
            add(changes, "data directory %02x%02x%02x%02x of node %s %s", id.bytes[0], id.bytes[1],
                id.bytes[2], id.bytes[3], lost.node,
                map_node_by_incarnation(changes->after, &id) >= 0 ? "has returned" : verb);
    }
}

/* Reports the changes that an audit or an erasure depends on. They come early in the text, so that
 * many other changes in the same map cannot displace them. */
static void privacy_compare(struct changes *changes)
{
    const struct map *before = changes->before, *after = changes->after;
    auditors_compare(changes, &before->security, &after->security, "removed");

    for (uint32_t i = 0; i < after->collection_count; i++) {
        /* For a new collection, `old` stays zeroed, which means audited and not sealed. */
        struct map_collection old = {0}, collection;
        map_collection(after, i, &collection);
        map_find_collection(before, collection.id, &old);
        if (old.unaudited != collection.unaudited)
            add(changes, "auditing of '%s' turned %s", collection.name,
                collection.unaudited ? "off" : "on");
        if (map_collection_is_sealed(&collection) && !map_collection_is_sealed(&old))
            add(changes, "legal hold '%s' placed", collection.name);
    }

    for (uint32_t i = 0; i < before->collection_count; i++) {
        struct map_collection old, collection = {0};
        map_collection(before, i, &old);
        map_find_collection(after, old.id, &collection);
        if (map_collection_is_sealed(&old) && !map_collection_is_sealed(&collection))
            add(changes, "legal hold '%s' released", old.name);
    }

    lost_compare(changes, before, after, "declared destroyed");
    lost_compare(changes, after, before, "listed as lost");
    auditors_compare(changes, &after->security, &before->security, "added");
}

/* Returns the size of the additions without the rows of names and locks. */
static size_t features_own_size(const struct map *map)
{
    return kho_load16(map->bytes + 6) - features_size(0, map->names) -
           features_locks_size(map->locks.count);
}

static void features_compare(struct changes *changes)
{
    const struct map *before = changes->before, *after = changes->after;
    if (before->feature_level != after->feature_level ||
        features_own_size(before) != features_own_size(after))
        add(changes, "features changed to the level %u", after->feature_level);
}

/* Reports the remaining fields of the nodes. `indexes` is as in placement_compare(). */
static void node_details_compare(struct changes *changes, const int16_t *indexes)
{
    uint32_t witnessed = 0;
    bool reordered = false;
    for (uint32_t i = 0, previous = 0; i < changes->before->node_count; i++) {
        struct map_node old;
        if (indexes[i] < 0)
            continue;
        uint32_t index = (uint32_t)indexes[i];
        map_node(changes->before, i, &old);
        fields_compare(changes, node_fields, node_entry(changes->before, i),
                       node_entry(changes->after, index), "node", old.name);

        /* Repairs raise the witnesses routinely, so one sentence covers all nodes. A lower witness
         * could hide a rollback (R16), so its node is named. */
        witnessed += map_node_witness(changes->after, index) > old.witness;
        if (map_node_witness(changes->after, index) < old.witness)
            add(changes, "the witness of node %s fell", old.name);
        reordered |= index < previous;
        previous = index;
    }

    if (reordered)
        add(changes, "the nodes have another order");
    if (witnessed > 0)
        add(changes, "the nodes have new witnesses, which reveal a later rollback");
    else if (changes->before->witnessed_ms != changes->after->witnessed_ms)
        add(changes, "the time of the witnesses changed");
}

static void list_compare(struct changes *changes, const char *name, size_t size, const uint8_t *old,
                         uint32_t old_count, const uint8_t *entries, uint32_t count)
{
    if (!kho_bytes_equal(old, old_count * size, entries, count * size))
        add(changes, "%s changed (%u before, %u now)", name, old_count, count);
}

/* Reports the differences in the tables' named fields, the collections' states and the security
 * lists, whether or not a sentence has covered them. */
static void details_compare(struct changes *changes, const int16_t *indexes)
{
    const struct map *before = changes->before, *after = changes->after;
    const struct map_security *old = &before->security, *s = &after->security;
    fields_compare(changes, header_fields, before->bytes, after->bytes, "the", "map");
    node_details_compare(changes, indexes);

    for (size_t i = 0; i < before->collection_count; i++) {
        struct map_collection collection, next;
        map_collection(before, (uint32_t)i, &collection);
        int index = map_collection_by_id(after, collection.id);
        if (index < 0)
            continue;
        map_collection(after, (uint32_t)index, &next);
        if (collection.state != next.state)
            add(changes, "state of collection %s set to %s (was %s)", collection.name,
                collection_state_name(&next), collection_state_name(&collection));
        fields_compare(changes, collection_fields, before->collections + i * KHO_MAP_COLLECTION,
                       after->collections + (size_t)index * KHO_MAP_COLLECTION, "collection",
                       collection.name);
    }

    /* The encoded header of the security section directly precedes the grants. */
    if (old->level != KHO_SECURITY_OFF && s->level != KHO_SECURITY_OFF)
        fields_compare(changes, security_fields, old->grants - MAP_SECURITY_HEADER,
                       s->grants - MAP_SECURITY_HEADER, "the", "policy");

    list_compare(changes, "former names", NAME_ROW_SIZE, before->names.bytes, before->names.count,
                 after->names.bytes, after->names.count);
    list_compare(changes, "grants", MAP_GRANT, old->grants, old->grant_count, s->grants,
                 s->grant_count);
    list_compare(changes, "limits", MAP_LIMIT, old->limits, old->limit_count, s->limits,
                 s->limit_count);
    list_compare(changes, "revocations", MAP_REVOCATION, old->revocations, old->revocation_count,
                 s->revocations, s->revocation_count);
    list_compare(changes, "auditors", MAP_AUDITOR, old->auditors, old->auditor_count, s->auditors,
                 s->auditor_count);
    list_compare(changes, "lost directories", MAP_LOST, old->lost, old->lost_count, s->lost,
                 s->lost_count);
}

/* Returns true if the maps have the same bytes, apart from what every change renews: the epoch, the
 * hash, changed_ms, change_id, configured_ms and the signature. */
static bool same_bytes(const struct map *a, const struct map *b)
{
    const uint32_t ranges[][2] = {{0, 24},
                                  {48, 80},
                                  {88, 108},
                                  {116, 136},
                                  {KHO_MAP_HEADER, a->length - a->security.signature_len}};
    bool same = a->length == b->length;
    for (size_t i = 0; same && i < KHO_COUNT_OF(ranges); i++)
        same = memcmp(a->bytes + ranges[i][0], b->bytes + ranges[i][0],
                      ranges[i][1] - ranges[i][0]) == 0;
    return same;
}

static void maps_compare(struct changes *changes)
{
    const struct map *before = changes->before, *after = changes->after;
    int16_t indexes[KHO_MAP_NODES_MAX] = {0};
    for (uint32_t i = 0; i < before->node_count; i++) {
        struct map_node node;
        map_node(before, i, &node);
        indexes[i] = (int16_t)map_node_by_name(after, node.name);
    }

    /* The changes that make replicas lose records come first, so that others cannot displace them
     * from a short text. */
    const struct placement_changes placement = placement_compare(before, after, indexes);
    partitions_describe(changes, placement.renewed,
                        "replicas count as new and discard their records");
    partitions_describe(changes, placement.evicted, "replicas are removed without rebalancing");

    privacy_compare(changes);
    features_compare(changes);
    nodes_compare(changes);
    authority_compare(changes);
    rebalancing_compare(changes);
    collections_compare(changes);
    security_compare(changes);
    if (after->watermark != before->watermark)
        add(changes, "the purge watermark %s",
            after->watermark > before->watermark ? "rose" : "fell");

    /* The audit log gets every detail. The short form has them only if it would otherwise be
     * empty. */
    if (changes->cb != NULL || changes->len == 0) {
        partitions_describe(changes, placement.backdated, "replicas count as older");
        partitions_describe(changes, placement.moved, "the placement changed");
        partitions_describe(changes, placement.previous, "the previous placement changed");
        details_compare(changes, indexes);
    }

    /* Some maps only raise the epoch, as when a repair must clear a damage marker of the current
     * epoch (R2). */
    if (changes->len == 0)
        add(changes, "%s",
            same_bytes(before, after) ? "nodes and collections are unchanged"
                                      : "other bytes of the map changed");
}

void map_changes_describe(const struct map *before, const struct map *after, char *ret_text)
{
    struct changes changes = {.before = before, .after = after, .text = ret_text};
    if (before == NULL) {
        add(&changes, "this node's first map, with %u node%s and %u collection%s",
            after->node_count, plural(after->node_count), after->collection_count,
            plural(after->collection_count));
        return;
    }
    maps_compare(&changes);
    if (changes.omitted > 0)
        snprintf(ret_text + changes.len, TAIL_SIZE, "; and %u more change%s", changes.omitted,
                 plural(changes.omitted));
}

/* Lists the unaudited collections. A crash may have lost the entry that turned their audit off. */
static void unaudited_list(struct changes *changes)
{
    add(changes, "the map in use, without a previous one to compare with");
    for (uint32_t i = 0; i < changes->after->collection_count; i++) {
        struct map_collection collection;
        map_collection(changes->after, i, &collection);
        if (collection.unaudited)
            add(changes, "'%s' is not audited", collection.name);
    }
}

/* Lists the data directories that are new in the map. An auditor that never sees this map thus
 * still learns that they have audit logs. */
static void directories_list(struct changes *changes)
{
    for (uint32_t i = 0; i < changes->after->node_count; i++) {
        struct map_node node;
        struct audit_directory_text text;
        map_node(changes->after, i, &node);
        if (changes->before == NULL ||
            map_node_by_incarnation(changes->before, &node.incarnation) < 0)
            add(changes, "%s", audit_directory_format(node.name, &node.incarnation, &text));
    }
}

/* Describes the collections for an auditor that never sees this map (audit_collection.h). */
static void collections_list(struct changes *changes)
{
    for (uint32_t i = 0; i < changes->after->collection_count; i++) {
        struct map_collection old, one;
        struct audit_collection_text text;
        map_collection(changes->after, i, &one);
        const bool is_described = map_find_collection(changes->before, one.id, &old) &&
                                  (one.state == KHO_COLLECTION_TRASHED ||
                                   (old.dataset == one.dataset && old.state == one.state &&
                                    strcmp(old.name, one.name) == 0));
        if (!is_described && one.kind != KHO_COLLECTION_LEDGER)
            add(changes, "%s", audit_collection_format(&one, &text));
    }
}

void map_changes_describe_all(const struct map *before, const struct map *after,
                              map_changes_part_cb cb, void *arg)
{
    char text[MAP_CHANGES_TEXT_SIZE];
    struct changes changes = {.before = before, .after = after, .text = text, .cb = cb, .arg = arg};
    if (before != NULL)
        maps_compare(&changes);
    else
        unaudited_list(&changes);
    directories_list(&changes);
    if (before != NULL)
        collections_list(&changes);
    cb(arg, text);
}
