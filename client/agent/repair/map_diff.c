/* map_diff.c: see map_diff.h. Nodes are matched by name, and collections by id. */
#include "client/agent/repair/map_diff.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <internal/base/address.h>

#include "client/ops/base/escape.h"
#include "client/ops/base/memory.h"
#include "client/ops/base/text.h"
#include "client/ops/cluster/rules.h"

__attribute__((format(printf, 2, 3))) static void add(FILE *line, const char *format, ...)
{
    va_list list;
    if (ftell(line) > 0)
        fputs("; ", line);
    va_start(list, format);
    vfprintf(line, format, list);
    va_end(list);
}

static bool find_node(const struct kho_map *map, const char *name, struct kho_map_node *ret_node)
{
    for (uint32_t i = 0; i < map->node_count; i++) {
        kho_map_node(map, i, ret_node);
        if (strcmp(ret_node->name, name) == 0)
            return true;
    }
    return false;
}

static bool find_collection(const struct kho_map *map, uint32_t id,
                            struct kho_map_collection *ret_collection)
{
    for (uint32_t i = 0; i < map->collection_count; i++) {
        kho_map_collection(map, i, ret_collection);
        if (ret_collection->id == id)
            return true;
    }
    return false;
}

static void diff_node(FILE *line, const struct kho_map_node *old, const struct kho_map_node *node)
{
    static const char *const states[] = {[KHO_STATE_JOINING] = "joining",
                                         [KHO_STATE_UP] = "a member",
                                         [KHO_STATE_DRAINING] = "draining",
                                         [KHO_STATE_OUT] = "out"};
    struct address_text address;
    if (node->state != old->state)
        add(line, "node %s is now %s", node->name, states[node->state]);
    if (node->port != old->port || strcmp(node->address, old->address) != 0)
        add(line, "node %s moved to %s", node->name,
            address_format(node->address, node->port, &address));
    if (memcmp(node->incarnation, old->incarnation, sizeof node->incarnation) != 0)
        add(line, "node %s has a new data directory", node->name);
    if (strcmp(node->zone, old->zone) != 0)
        add(line, "node %s is now in zone '%s'", node->name, node->zone);
    if (node->weight != old->weight)
        add(line, "node %s now has weight %u", node->name, (unsigned)node->weight);
}

static void diff_nodes(FILE *line, const struct kho_map *before, const struct kho_map *after)
{
    struct kho_map_node old, node;
    struct address_text address;
    for (uint32_t i = 0; i < after->node_count; i++) {
        kho_map_node(after, i, &node);
        if (find_node(before, node.name, &old))
            diff_node(line, &old, &node);
        else
            add(line, "node %s added at %s", node.name,
                address_format(node.address, node.port, &address));
    }
    for (uint32_t i = 0; i < before->node_count; i++) {
        kho_map_node(before, i, &old);
        if (!find_node(after, old.name, &node))
            add(line, "node %s removed", old.name);
    }
}

static void diff_collections(FILE *line, const struct kho_map *before, const struct kho_map *after)
{
    struct kho_map_collection old, collection;
    for (uint32_t i = 0; i < before->collection_count; i++) {
        kho_map_collection(before, i, &old);
        if (!find_collection(after, old.id, &collection))
            add(line, "collection '%s' dropped", old.name);
        else if (strcmp(collection.name, old.name) != 0)
            add(line, "collection '%s' renamed to '%s'", old.name, collection.name);
    }
    for (uint32_t i = 0; i < after->collection_count; i++) {
        kho_map_collection(after, i, &collection);
        if (!find_collection(before, collection.id, &old)) {
            add(line, "collection '%s' created", collection.name);
            old = (struct kho_map_collection){0};
        }
        if (collection.unaudited != old.unaudited)
            add(line, "auditing of '%s' turned %s", collection.name,
                collection.unaudited ? "off" : "on");
        if (collection.held != old.held)
            add(line, "legal hold on '%s' %s", collection.name,
                collection.held ? "placed" : "lifted");
    }
}

static void diff_authority(FILE *line, const struct kho_map *before, const struct kho_map *after)
{
    struct kho_map_node old, node;
    kho_map_node(before, before->authority, &old);
    kho_map_node(after, after->authority, &node);
    if (after->in_etcd && !before->in_etcd)
        add(line, "etcd is now the map authority");
    else if (!after->in_etcd && (before->in_etcd || strcmp(node.name, old.name) != 0))
        add(line, "node %s is now the map authority", node.name);
}

/* Reports the grants of `map` that `other` lacks, and with `changes` those that differ in it. */
static void diff_grants(FILE *line, const struct kho_map *map, const struct kho_map *other,
                        const char *verb, bool changes)
{
    for (uint32_t i = 0; i < rules_counts(map).grant_count; i++) {
        struct kho_grant grant, same;
        struct kho_map_collection collection;
        kho_map_grant(map, i, &grant);
        bool found = rules_find_grant(other, &grant, &same);
        if (!found || (changes && (same.rights != grant.rights || same.until_s != grant.until_s)))
            add(line, "grant of %s on '%s' for '%s' %s", grant.service,
                rules_collection_name(map, grant.collection, &collection), grant.purpose,
                found ? "changed" : verb);
    }
}

static void diff_limits(FILE *line, const struct kho_map *before, const struct kho_map *after)
{
    struct kho_limit limit;
    for (uint32_t i = 0; i < rules_counts(after).limit_count; i++) {
        kho_map_limit(after, i, &limit);
        struct kho_limit old = rules_limit_of(before, limit.service);
        if (old.operations != limit.operations || old.bytes != limit.bytes)
            add(line, "limit of %s set", limit.service);
    }
    for (uint32_t i = 0; i < rules_counts(before).limit_count; i++) {
        kho_map_limit(before, i, &limit);
        limit = rules_limit_of(after, limit.service);
        if (limit.operations == 0 && limit.bytes == 0)
            add(line, "limit of %s removed", limit.service);
    }
}

static void diff_revocations(FILE *line, const struct kho_map *before, const struct kho_map *after)
{
    for (uint32_t i = 0; i < rules_counts(after).revocation_count; i++) {
        struct kho_revocation revocation, old;
        char prefix[2 * 8 + 1];
        bool known = false;
        kho_map_revocation(after, i, &revocation);
        for (uint32_t k = 0; !known && k < rules_counts(before).revocation_count; k++) {
            kho_map_revocation(before, k, &old);
            known = memcmp(old.fingerprint, revocation.fingerprint, KHO_FINGERPRINT_SIZE) == 0;
        }
        hex_encode(revocation.fingerprint, 8, prefix);
        if (!known)
            add(line, "key %s revoked", prefix);
    }
}

/* Reports the auditors of `map` that `other` lacks. */
static void diff_auditors(FILE *line, const struct kho_map *map, const struct kho_map *other,
                          const char *verb)
{
    for (uint32_t i = 0; i < kho_map_auditor_count(map); i++) {
        char name[KHO_PRINCIPAL_NAME_MAX + 1];
        kho_map_auditor(map, i, name);
        if (!rules_has_auditor(other, name))
            add(line, "auditor %s %s", name, verb);
    }
}

/* Reports the lost data directories of `map` that `other` does not list. */
static void diff_lost(FILE *line, const struct kho_map *map, const struct kho_map *other,
                      const char *verb)
{
    for (uint32_t i = 0; i < kho_map_lost_directory_count(map); i++) {
        struct kho_lost_directory lost, same;
        char prefix[2 * 4 + 1];
        bool known = false;
        kho_map_lost_directory(map, i, &lost);
        for (uint32_t k = 0; !known && k < kho_map_lost_directory_count(other); k++) {
            kho_map_lost_directory(other, k, &same);
            known = memcmp(same.incarnation, lost.incarnation, sizeof lost.incarnation) == 0;
        }
        hex_encode(lost.incarnation, 4, prefix);
        if (!known)
            add(line, "data directory %s of node %s %s", prefix, lost.node, verb);
    }
}

char *map_diff(const struct kho_map *before, const struct kho_map *after)
{
    char *text = NULL;
    size_t len;
    struct small_text count;
    FILE *line = abort_if_null(open_memstream(&text, &len));
    diff_nodes(line, before, after);
    diff_collections(line, before, after);
    diff_authority(line, before, after);
    diff_revocations(line, before, after);
    diff_grants(line, after, before, "added", true);
    diff_grants(line, before, after, "removed", false);
    diff_limits(line, before, after);
    diff_auditors(line, after, before, "added");
    diff_auditors(line, before, after, "removed");
    diff_lost(line, after, before, "listed as lost");
    diff_lost(line, before, after, "no longer listed as lost");
    if (after->partitions_rebalancing == 0 && before->partitions_rebalancing > 0)
        add(line, "the round of rebalancing has ended");
    else if (after->partitions_rebalancing != before->partitions_rebalancing)
        add(line, "rebalancing %s partition%s", human_count(after->partitions_rebalancing, &count),
            after->partitions_rebalancing == 1 ? "" : "s");
    fclose(line);
    return abort_if_null(text);
}
