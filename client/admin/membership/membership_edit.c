/* member_edit.c: the map that a change of the nodes leads to (member.h).
 *
 * The map holds what shall be (nodes, weights, zones, states) and what is (the table). A change of
 * the first is decided together with a round of the second: rows of the table that differ from what
 * the nodes' weights call for get their new replicas, with the old ones behind the table as the
 * previous layout. So nothing has to be remembered between rounds: whoever comes later computes
 * what is left from the map alone (placement.h).
 *
 * While a layout changes no other change begins (KHO_EMOVING): repair ends it. Three go all the
 * same, or who dies meanwhile would hold it up for good:
 *   - another node becomes the home, or one answers at another address;
 *   - the change is taken back, by letting the node stay that drains or removing the one that
 *     joins: whatever was acknowledged meanwhile has its majority among the old replicas, too, so
 *     they can stand alone again at once (tests/model/mapchange.c);
 *   - a node that doesn't answer is replaced: as the old replicas have everything all the time, the
 *     new ones may become others (likewise).
 *
 * A node that drains or is replaced stays until it holds nothing, and is removed by a change of its
 * own: until then it is one of those that are copied from. The home goes to another node with the
 * change that drains or replaces it. */
#include "client/admin/membership/membership_edit.h"

#include <stdio.h>

#include "client/admin/membership/membership_address.h"
#include "client/base/quorum.h"
#include "client/placement/placement.h"

/* --- What shall be ---------------------------------------------------------------------------- */

static int parts_node(const struct change_parts *parts, const char *name)
{
    for (uint32_t i = 0; i < parts->parts.node_count; i++)
        if (strcmp(parts->nodes[i].name, name) == 0)
            return (int)i;
    return -1;
}

static int member_set(const struct member *member, struct map_node *node)
{
    if (member->weight != 0)
        node->weight = member->weight;
    if (member->has_zone)
        memcpy(node->zone, member->zone, sizeof node->zone);
    return 0;
}

/* Puts the visited node into the map. 0, also where it is there; who was drained takes its share
 * again. -EEXIST; KHO_ETOOLARGE. */
static int member_come(const struct member *member, struct change_parts *parts, const char *name,
                       uint32_t weight, const char *zone)
{
    uint32_t count = parts->parts.node_count;
    int there = parts_node(parts, name);
    for (uint32_t i = 0; i < count; i++) {
        if (!kho_id_equal(&parts->nodes[i].incarnation, &member->hello.incarnation))
            continue;
        if ((int)i != there)
            return -EEXIST;
        if (parts->nodes[i].state != MAP_NODE_DRAINING)
            return 0;
        parts->nodes[i].state = MAP_NODE_JOINING;
        parts->nodes[i].port = member->port;
        parts->nodes[i].shards = (uint16_t)member->hello.shard_count;
        memcpy(parts->nodes[i].address, member->address, sizeof parts->nodes[i].address);
        return member_set(member, &parts->nodes[i]);
    }
    if (there >= 0)
        return -EEXIST;
    if (count == KHO_MAP_NODES_MAX)
        return KHO_ETOOLARGE;
    struct map_node *node = &parts->nodes[count];
    *node = (struct map_node){.incarnation = member->hello.incarnation,
                              .port = member->port,
                              .shards = (uint16_t)member->hello.shard_count,
                              .weight = weight,
                              .state = MAP_NODE_JOINING,
                              .since = parts->parts.epoch};
    snprintf(node->name, sizeof node->name, "%s", name);
    snprintf(node->address, sizeof node->address, "%s", member->address);
    snprintf(node->zone, sizeof node->zone, "%s", zone);
    parts->parts.node_count++;
    return 0;
}

/* The visited node is the one of that name: with its folder, or with one that was made anew. */
static int member_moved(const struct member *member, struct change_parts *parts, uint32_t index)
{
    const struct wire_hello_node *hello = &member->hello;
    struct map_node *node = &parts->nodes[index];
    for (uint32_t i = 0; i < parts->parts.node_count; i++)
        if (i != index && kho_id_equal(&parts->nodes[i].incarnation, &hello->incarnation))
            return -EEXIST;
    if (!kho_id_equal(&node->incarnation, &hello->incarnation)) {
        if (!kho_id_is_zero(&hello->cluster))
            return KHO_EINCARNATION; /* it has held something else */
        node->incarnation = hello->incarnation;
        node->readmitted = parts->parts.epoch;
    }
    node->port = member->port;
    node->shards = (uint16_t)hello->shard_count;
    memcpy(node->address, member->address, sizeof node->address);
    return 0;
}

/* Takes a node that no row names out of the map: the indices behind it move up. */
static int member_go(struct change_parts *parts, uint32_t index)
{
    size_t cells = (size_t)parts->parts.partitions * parts->parts.width;
    for (size_t i = 0; i < cells; i++)
        if (parts->table[i] == index)
            return -EBUSY;
    for (size_t i = 0; i < cells; i++)
        parts->table[i] -= parts->table[i] > index;
    parts->parts.home -= parts->parts.home > index;
    parts->parts.node_count--;
    memmove(&parts->nodes[index], &parts->nodes[index + 1],
            (parts->parts.node_count - index) * sizeof parts->nodes[0]);
    return 0;
}

/* Somebody else who is up and answers, to be the home; -1: nobody, as far as is known. */
static int member_new_home(struct client *client, const struct change_parts *parts,
                           struct kho_now now)
{
    for (uint32_t i = 0; i < parts->parts.node_count; i++) {
        int index = map_node_by_name(&client->map, parts->nodes[i].name); /* some may have left */
        struct session *session =
            index >= 0 ? route_session(client, (uint32_t)index, 0, now) : NULL;
        if (i != parts->parts.home && parts->nodes[i].state == MAP_NODE_UP && session != NULL &&
            session->state == SESSION_UP && session_out_since(session) == CLIENT_NEVER)
            return (int)i;
    }
    return -1;
}

/* What the verb says of the nodes. 0, also where the map says it already. */
static int member_edit_nodes(struct member *member, struct change_parts *parts)
{
    int index = member->name[0] != '\0' ? parts_node(parts, member->name) : -1;
    struct map_node *node = index >= 0 ? &parts->nodes[index] : NULL;
    if (member->verb == KHO_NODE_ADD)
        return member_come(member, parts, member->name, member->weight != 0 ? member->weight : 100,
                           member->zone);
    if (member->verb == KHO_NODE_BALANCE)
        return 0;
    if (node == NULL)
        return -ENOENT;
    switch (member->verb) {
    case KHO_NODE_DRAIN:
        node->state = MAP_NODE_DRAINING;
        return 0;
    case KHO_NODE_UNDRAIN:
        node->state = node->state == MAP_NODE_DRAINING ? MAP_NODE_UP : node->state;
        return 0;
    case KHO_NODE_REPLACE:
        if (strcmp(member->name, member->by) == 0)
            return -EEXIST;
        node->state = MAP_NODE_DRAINING;
        return member_come(member, parts, member->by,
                           member->weight != 0 ? member->weight : node->weight,
                           member->has_zone ? member->zone : node->zone);
    case KHO_NODE_REMOVE:
        return member_go(parts, (uint32_t)index);
    case KHO_NODE_MOVE:
        return member_moved(member, parts, (uint32_t)index);
    case KHO_NODE_HOME:
        if (node->state != MAP_NODE_UP)
            return -EINVAL;
        parts->parts.home = (uint16_t)index;
        return 0;
    default:
        return member_set(member, node);
    }
}

/* --- What is ---------------------------------------------------------------------------------- */

/* Returns true if the change starts to replace a node that was already drained, fully or in part.
 * The new node then joins like any other, because the old one has too little to hand over. */
static bool member_replaces_drained(const struct map *map, const struct member *member)
{
    struct map_node old, by = {.state = MAP_NODE_DRAINING};
    int old_index = map_node_by_name(map, member->name),
        by_index = map_node_by_name(map, member->by);
    KHO_ASSERT(old_index >= 0);
    map_node(map, (uint32_t)old_index, &old);
    if (by_index >= 0)
        map_node(map, (uint32_t)by_index, &by);
    return map->previous_count == 0 && old.state == MAP_NODE_DRAINING &&
           by.state == MAP_NODE_DRAINING;
}

/* The table that the nodes call for. Replacing leaves all others where they are. */
static int member_target(const struct client *client, const struct member *member,
                         const struct change_parts *parts, uint16_t *ret_table)
{
    const struct map_parts *p = &parts->parts;
    if (member->verb != KHO_NODE_REPLACE || member_replaces_drained(&client->map, member))
        return placement_balance(parts->nodes, p->node_count, p->partitions, p->width, parts->table,
                                 ret_table);
    int from = parts_node(parts, member->name), to = parts_node(parts, member->by);
    KHO_ASSERT(from >= 0 && to >= 0);
    size_t cells = (size_t)p->partitions * p->width;
    for (size_t i = 0; i < cells; i++)
        ret_table[i] = parts->table[i] == (uint16_t)from ? (uint16_t)to : parts->table[i];
    return 0;
}

/* Who has the partition's records: while its replicas change, the old ones. */
static uint32_t holder(const struct map *map, uint32_t partition, uint32_t k)
{
    const uint8_t *previous = map_previous(map, partition);
    return previous != NULL ? map_row_replica(previous, k) : map_replica(map, partition, k);
}

/* What the new replicas of a partition have to be sent, as the digests say. */
static void member_weigh(const struct client *client, struct member *member, uint32_t partition,
                         uint32_t replicas_new)
{
    const struct map *map = &client->map;
    for (uint32_t c = 0; member->surveyed && c < map->collection_count; c++) {
        struct map_collection collection;
        uint64_t records = 0, bytes = 0;
        map_collection(map, c, &collection);
        for (uint32_t k = 0; k < collection.replicas; k++) {
            const struct wire_digest_entry *entry =
                survey_find(&member->survey, holder(map, partition, k), collection.id, partition);
            records = kho_max(records, entry != NULL ? entry->count : 0);
            bytes = kho_max(bytes, entry != NULL ? entry->bytes : 0);
        }
        member->result.records += records * replicas_new;
        member->result.bytes += bytes * replicas_new;
    }
    bool risk = false;
    for (uint32_t k = 0; member->surveyed && k < map->width; k++)
        risk |= member->survey.nodes[holder(map, partition, k)].status != 0;
    member->result.replicas_at_risk += risk;
}

/* How many of the row's nodes are not in the other row. */
static uint32_t row_new(const uint16_t *row, const uint16_t *other, uint32_t width)
{
    uint32_t count = 0;
    for (uint32_t k = 0; k < width; k++) {
        bool found = false;
        for (uint32_t j = 0; j < width; j++)
            found |= other[j] == row[k];
        count += !found;
    }
    return count;
}

/* The row of the table becomes `row`; the old one stands among the previous, or the one that does
 * so already: `kept`, else NULL. Who was a replica before stays one since then. */
static void parts_row(struct change_parts *parts, uint32_t partition, const uint16_t *row,
                      const uint8_t *kept)
{
    uint32_t width = parts->parts.width;
    uint16_t *table = parts->table + (size_t)partition * width;
    uint32_t *since = parts->since + (size_t)partition * width;
    uint32_t since_now[KHO_MAP_REPLICAS_MAX];
    uint8_t *to = parts->previous + parts->parts.previous_count++ * map_row_size(width);
    kho_store32(to, partition);
    for (uint32_t k = 0; k < width; k++) {
        kho_store16(to + 4 + (size_t)k * 2, table[k]);
        kho_store32(to + 4 + (size_t)width * 2 + (size_t)k * 4, since[k]);
    }
    if (kept != NULL)
        memcpy(to, kept, map_row_size(width));
    for (uint32_t k = 0; k < width; k++) {
        since_now[k] = (uint32_t)parts->parts.epoch;
        for (uint32_t j = 0; j < width; j++) {
            if (table[j] == row[k])
                since_now[k] = since[j];
            if (map_row_replica(to, j) == row[k])
                since_now[k] = kho_load32(to + 4 + (size_t)width * 2 + (size_t)j * 4);
        }
    }
    memcpy(table, row, width * sizeof *row);
    memcpy(since, since_now, width * sizeof *since);
}

/* What a round leaves free of the largest map: some nodes and collections may come, or take the
 * place of others, before it has ended. */
#define MEMBER_SPARE_BYTES 2048u

/* One round: as many rows as are wanted and fit, but at least one, become those of the target. */
static int member_round(struct client *client, struct member *member, struct change_parts *parts,
                        const uint16_t *target)
{
    struct map_parts *p = &parts->parts;
    size_t size = map_size(p), row = map_row_size(p->width);
    uint64_t room = size < KHO_MAP_SIZE_MAX ? (KHO_MAP_SIZE_MAX - size) / row : 0;
    uint64_t spare = MEMBER_SPARE_BYTES / row;
    room = room > spare ? room - spare : kho_min(room, 1u);
    uint64_t rows = member->rows_max != 0 ? member->rows_max : UINT64_MAX;
    p->previous = parts->previous;
    p->previous_count = 0;
    for (uint32_t partition = 0; partition < p->partitions; partition++) {
        const uint16_t *from = parts->table + (size_t)partition * p->width;
        const uint16_t *to = target + (size_t)partition * p->width;
        const uint8_t *kept = map_previous(&client->map, partition);
        if (memcmp(from, to, p->width * sizeof *to) == 0) {
            if (kept != NULL)
                memcpy(parts->previous + p->previous_count++ * row, kept, row);
            continue;
        }
        uint32_t fresh = row_new(to, from, p->width);
        member->result.replicas += fresh;
        member_weigh(client, member, partition, fresh);
        /* A row that changes already has its place in the map. */
        if (member->result.partitions == rows || (kept == NULL && room == 0)) {
            member->result.partitions_left++;
            if (kept != NULL)
                memcpy(parts->previous + p->previous_count++ * row, kept, row);
            continue;
        }
        room -= kept == NULL;
        parts_row(parts, partition, to, kept);
        member->result.partitions++;
    }
    return member->result.partitions == 0 && member->result.partitions_left > 0 ? KHO_ETOOLARGE : 0;
}

static void member_fullest(struct member *member, const struct change_parts *parts,
                           const uint16_t *target)
{
    const struct map_parts *p = &parts->parts;
    member->result.fullest =
        placement_fullest(parts->nodes, p->node_count, p->partitions, p->width, parts->table);
    member->result.fullest_after =
        placement_fullest(parts->nodes, p->node_count, p->partitions, p->width, target);
}

static int member_edit_layout(struct client *client, struct member *member,
                              struct change_parts *parts)
{
    struct map_parts *p = &parts->parts;
    size_t cells = (size_t)p->partitions * p->width;
    uint16_t *target = client_allocate(client, cells * sizeof *target);
    if (target == NULL)
        return -ENOMEM;
    int rc = member_target(client, member, parts, target);
    if (rc == 0) {
        member_fullest(member, parts, target);
        rc = member_round(client, member, parts, target);
    }
    client_release(client, target);
    /* With nothing to be copied nobody waits to have it. */
    for (uint32_t i = 0; rc == 0 && p->previous_count == 0 && i < p->node_count; i++)
        if (parts->nodes[i].state == MAP_NODE_JOINING)
            parts->nodes[i].state = MAP_NODE_UP;
    return rc;
}

static bool row_names(const uint16_t *row, uint32_t width, int index)
{
    bool names = false;
    for (uint32_t k = 0; k < width; k++)
        names |= row[k] == index;
    return names;
}

/* Is the change of the layout about this node: does it drain, and give partitions away by it, or
 * join and get some? */
static bool member_is_moved(const struct member *member, const struct change_parts *parts)
{
    const struct map_parts *p = &parts->parts;
    int index = member->name[0] != '\0' ? parts_node(parts, member->name) : -1;
    uint8_t state = index >= 0 ? parts->nodes[index].state : MAP_NODE_UP;
    bool drains = member->verb == KHO_NODE_UNDRAIN && state == MAP_NODE_DRAINING;
    bool joins = member->verb == KHO_NODE_REMOVE && state == MAP_NODE_JOINING;
    for (uint32_t i = 0; (drains || joins) && i < p->previous_count; i++) {
        const uint8_t *row = p->previous + i * map_row_size(p->width);
        bool had = false;
        for (uint32_t k = 0; k < p->width; k++)
            had |= map_row_replica(row, k) == index;
        bool has = row_names(parts->table + (size_t)kho_load32(row) * p->width, p->width, index);
        if (had != has && has == joins)
            return true;
    }
    return false;
}

/* Takes the change of the layout back: the rows become what they were. */
static void parts_back(struct change_parts *parts)
{
    struct map_parts *p = &parts->parts;
    for (uint32_t i = 0; i < p->previous_count; i++) {
        const uint8_t *row = p->previous + i * map_row_size(p->width);
        size_t first = (size_t)kho_load32(row) * p->width;
        for (uint32_t k = 0; k < p->width; k++) {
            parts->table[first + k] = map_row_replica(row, k);
            parts->since[first + k] = kho_load32(row + 4 + (size_t)p->width * 2 + (size_t)k * 4);
        }
    }
    p->previous = NULL;
    p->previous_count = 0;
}

/* The rows that were taken back may have served an earlier change, too, which waited for the same
 * node: what the nodes still call for is told as left. No round begins, since who takes a change
 * back wants the old replicas to stand alone. */
static int member_count_left(struct client *client, struct member *member,
                             const struct change_parts *parts)
{
    const struct map_parts *p = &parts->parts;
    size_t cells = (size_t)p->partitions * p->width;
    uint16_t *target = client_allocate(client, cells * sizeof *target);
    if (target == NULL)
        return -ENOMEM;
    int rc = member_target(client, member, parts, target);
    if (rc == 0)
        member_fullest(member, parts, target);
    for (size_t at = 0; rc == 0 && at < cells; at += p->width) {
        uint32_t fresh = row_new(target + at, parts->table + at, p->width);
        member->result.partitions_left += fresh > 0;
        member->result.replicas += fresh;
        if (fresh > 0)
            member_weigh(client, member, (uint32_t)(at / p->width), fresh);
    }
    client_release(client, target);
    return rc == -EINVAL ? 0 : rc; /* too few nodes for any other table */
}

/* 0: the node of the map in force doesn't answer; `alive`: it does; KHO_EUNAVAILABLE: that isn't
 * known yet. */
static int member_dead(struct client *client, uint32_t index, int alive, struct kho_now now)
{
    const struct session *session = route_session(client, index, 0, now);
    if (session == NULL)
        return -ENOMEM;
    if (session_unavailable(client, session, now))
        return 0;
    return session->state == SESSION_UP ? alive : KHO_EUNAVAILABLE;
}

/* While a layout changes: may a node be replaced, or drained? 0: it doesn't answer, and partitions
 * are to be its or to stay so, for which the change would wait; KHO_EMOVING; KHO_EUNAVAILABLE:
 * whether it answers isn't known yet. */
static int member_replaces_dead(struct client *client, const struct member *member,
                                const struct change_parts *parts, struct kho_now now)
{
    const struct map_parts *p = &parts->parts;
    bool leaves = member->verb == KHO_NODE_REPLACE || member->verb == KHO_NODE_DRAIN;
    int index = leaves ? parts_node(parts, member->name) : -1;
    if (index < 0 || !row_names(parts->table, p->partitions * p->width, index))
        return KHO_EMOVING;
    return member_dead(client, (uint32_t)index, KHO_EMOVING, now);
}

/* An empty folder takes the name of a node that is lost, not of one that has its records. */
static int member_moves_dead(struct client *client, const struct member *member, struct kho_now now)
{
    struct map_node node;
    int index = map_node_by_name(&client->map, member->name);
    KHO_ASSERT(index >= 0);
    map_node(&client->map, (uint32_t)index, &node);
    if (kho_id_equal(&node.incarnation, &member->hello.incarnation))
        return 0;
    return member_dead(client, (uint32_t)index, -EBUSY, now);
}

/* A home that drains hands its office on. */
static int member_edit_home(struct client *client, struct member *member,
                            struct change_parts *parts, struct kho_now now)
{
    member->change.lost_home = -1;
    bool goes = member->verb == KHO_NODE_HOME && parts->parts.home != client->map.home;
    if (goes && change_may_take_office(client, parts->parts.home, now) != 0)
        return KHO_EUNAVAILABLE;
    if (goes && member->force) {
        /* The admin's word is about the home that he saw: another one may be named meanwhile, who
         * is alive. */
        struct map_node home;
        const struct session *session = route_session(client, client->map.home, 0, now);
        map_node(&client->map, client->map.home, &home);
        if (kho_id_is_zero(&member->passed))
            member->passed = home.incarnation;
        if (kho_id_equal(&member->passed, &home.incarnation) ||
            (session != NULL && session_unavailable(client, session, now)))
            member->change.lost_home = client->map.home;
    }
    if (parts->nodes[parts->parts.home].state == MAP_NODE_UP)
        return 0;
    int home = member_new_home(client, parts, now);
    bool others = false;
    for (uint32_t i = 0; i < parts->parts.node_count; i++)
        others |= parts->nodes[i].state == MAP_NODE_UP;
    if (home < 0 && !others)
        return 0; /* it stays in office until who takes its place has joined */
    if (home < 0)
        return KHO_EUNAVAILABLE;
    parts->parts.home = (uint16_t)home;
    return 0;
}

/* Are nodes, home and table as in the map in force? */
static bool member_same(const struct client *client, const struct change_parts *parts)
{
    const struct map *map = &client->map;
    if (parts->parts.node_count != map->node_count || parts->parts.home != map->home ||
        parts->parts.previous_count != map->previous_count)
        return false;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        const struct map_node *made = &parts->nodes[i];
        map_node(map, i, &node);
        if (node.state != made->state || node.weight != made->weight ||
            strcmp(node.zone, made->zone) != 0 || strcmp(node.address, made->address) != 0 ||
            node.port != made->port || !kho_id_equal(&node.incarnation, &made->incarnation))
            return false;
    }
    for (uint32_t p = 0; p < map->partitions; p++)
        for (uint32_t k = 0; k < map->width; k++)
            if (parts->table[(size_t)p * map->width + k] != map_replica(map, p, k))
                return false;
    return true;
}

/* The node is gone by our own change, whose answer was lost. */
static bool member_removed(const struct member *member, const struct change_parts *parts)
{
    return member->verb == KHO_NODE_REMOVE && member->change.in_doubt &&
           parts_node(parts, member->name) < 0;
}

int member_edit(struct client *client, struct change *change, struct change_parts *parts)
{
    struct member *member = change->owner;
    if (member_removed(member, parts))
        return -EALREADY;
    member->result = (struct kho_node_change_result){0}; /* of a try on another map */
    bool moving = client->map.previous_count > 0;
    bool back = moving && member_is_moved(member, parts);
    bool told = member->verb == KHO_NODE_HOME || member->verb == KHO_NODE_MOVE;
    int dead = moving && !back && !told
                   ? member_replaces_dead(client, member, parts, member->change.now)
                   : 0;
    if (dead != 0)
        return dead;
    if (back)
        parts_back(parts);
    bool last = member->verb == KHO_NODE_REMOVE && parts->parts.node_count == 1;
    int rc = last ? -EINVAL : member_edit_nodes(member, parts);
    if (rc == 0 && member->verb == KHO_NODE_MOVE)
        rc = member_moves_dead(client, member, member->change.now);
    if (rc == 0 && member->met)
        rc = member_address_check(client, member, member->change.now);
    if (rc == 0 && !back && !told && member->verb != KHO_NODE_REMOVE)
        rc = member_edit_layout(client, member, parts);
    if (rc == 0 && back)
        rc = member_count_left(client, member, parts);
    if (rc == 0)
        rc = member_edit_home(client, member, parts, member->change.now);
    return rc == 0 && member_same(client, parts) ? -EALREADY : rc;
}
