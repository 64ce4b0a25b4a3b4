/* members.c: see members.h. The map is decoded anew each time: what the client lends is gone with
 * the next call. Without a map there are no nodes. */
#include "members.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <kho/map.h>

#include "print.h"

static bool take_map(struct kho *client, struct map *ret_map)
{
    const void *bytes;
    size_t len;
    return kho_map_export(client, &bytes, &len) == 0 && map_decode(bytes, len, ret_map) == 0;
}

char *members_addresses(struct kho *client)
{
    struct map map;
    struct map_node node;
    uint32_t count = take_map(client, &map) ? map.node_count : 0;
    size_t room = 1 + count * (sizeof node.address + sizeof "[]:65535,"), at = 0;
    char *list = must(calloc(1, room));
    for (uint32_t i = 0; i < count; i++) {
        map_node(&map, i, &node);
        bool colons = strchr(node.address, ':') != NULL; /* IPv6 */
        at += (size_t)snprintf(list + at, room - at, colons ? "%s[%s]:%u" : "%s%s:%u",
                               i > 0 ? "," : "", node.address, node.port);
    }
    return list;
}

bool members_have(struct kho *client, const char *name)
{
    struct map map;
    struct map_node node;
    uint32_t count = take_map(client, &map) ? map.node_count : 0;
    for (uint32_t i = 0; i < count; i++) {
        map_node(&map, i, &node);
        if (strcmp(node.name, name) == 0)
            return true;
    }
    return false;
}

static bool list_has(const char *list, const char *one, size_t len)
{
    for (const char *at = list; *at != '\0'; at += *at == ',') {
        size_t there = strcspn(at, ",");
        if (there == len && memcmp(at, one, len) == 0)
            return true;
        at += there;
    }
    return false;
}

bool members_lost(const char *wanted, const char *before, const char *after)
{
    for (const char *at = wanted; *at != '\0'; at += *at == ',') {
        size_t len = strcspn(at, ",");
        if (list_has(before, at, len) && !list_has(after, at, len))
            return true;
        at += len;
    }
    return false;
}

unsigned members_zones(struct kho *client)
{
    struct map map;
    struct map_node node, other;
    uint32_t count = take_map(client, &map) ? map.node_count : 0;
    unsigned zones = 0;
    for (uint32_t i = 0; i < count; i++) {
        map_node(&map, i, &node);
        bool first = node.state == MAP_NODE_UP || node.state == MAP_NODE_JOINING;
        for (uint32_t k = 0; k < i && first; k++) {
            map_node(&map, k, &other);
            bool takes = other.state == MAP_NODE_UP || other.state == MAP_NODE_JOINING;
            first = !takes || node.zone[0] == '\0' || strcmp(other.zone, node.zone) != 0;
        }
        zones += first;
    }
    return zones;
}

static bool shares_zone(const struct map *map, uint32_t partition)
{
    struct map_node nodes[KHO_MAP_REPLICAS_MAX];
    for (uint32_t k = 0; k < map->width; k++) {
        map_node(map, map_replica(map, partition, k), &nodes[k]);
        for (uint32_t j = 0; j < k && nodes[k].zone[0] != '\0'; j++)
            if (strcmp(nodes[j].zone, nodes[k].zone) == 0)
                return true;
    }
    return false;
}

unsigned members_sharing_zone(struct kho *client)
{
    struct map map;
    uint32_t partitions = take_map(client, &map) ? map.partitions : 0;
    unsigned sharing = 0;
    for (uint32_t partition = 0; partition < partitions; partition++)
        sharing += shares_zone(&map, partition);
    return sharing;
}
