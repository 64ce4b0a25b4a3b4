/* membership_edit.c: computes the cluster map that results from a change of membership.
 *
 * The map holds the desired state (nodes, weights, zones and node states) and the actual assignment
 * (the table, with one row of replicas per partition). A change of the desired state is committed
 * together with one round of rebalancing. In a round, rows that differ from what the weights
 * require get their new replicas, and the old replicas are stored after the table as the previous
 * placement. No other state is kept between rounds: any client can compute the remaining work from
 * the map alone (placement.h).
 *
 * During a rebalance, other changes fail with KHO_EREBALANCING until a repair has finished it.
 * There are three exceptions, without which a node failure would block the rebalance permanently:
 * - The map authority or the address of a node changes.
 * - The rebalance is rolled back, by cancelling a drain or by removing the joining node. Every
 *   write acknowledged during the rebalance also has a majority among the old replicas, so these
 *   can serve alone again at once (tests/model/mapchange.c).
 * - An unreachable node is replaced or drained. The old replicas always have all data, so the set
 *   of new replicas may change (same model).
 *
 * A rise of the replica count is a round too. It appends nodes to all rows at once, and needs no
 * previous rows (map.h). Only a request for the old count rolls it back.
 *
 * A node that is drained or replaced stays in the map until it holds nothing, because it is a
 * source of the copying. A separate change then removes it. If it is the map authority, the change
 * that drains or replaces it also selects a new authority, provided that another node is up. */
#include "client/admin/membership/membership_edit.h"

#include <stdio.h>

#include "client/admin/membership/membership_address.h"
#include "client/admin/membership/membership_intake.h"
#include "client/admin/membership/membership_rebuild.h"
#include "client/admin/placement/placement.h"

/* --- The desired state: nodes ----------------------------------------------------------------- */

static int parts_find_node(const struct map_update_parts *parts, const char *name)
{
    for (uint32_t i = 0; i < parts->parts.node_count; i++)
        if (strcmp(parts->nodes[i].name, name) == 0)
            return (int)i;
    return -1;
}

static int member_set_weight_and_zone(const struct member *member, struct map_node *node)
{
    if (member->subject->weight != 0)
        node->weight = member->subject->weight;
    if (member->subject->has_zone)
        memcpy(node->zone, member->subject->zone, sizeof node->zone);
    return 0;
}

/* Copies the new address, and what the node there has reported, into a node's entry. */
static void subject_record(const struct member_subject *subject, struct map_node *node)
{
    node->incarnation = subject->hello.incarnation;
    node->key_id = subject->hello.key_id;
    node->machine = subject->hello.machine;
    node->shards = (uint16_t)subject->hello.shard_count;
    node->port = subject->port;
    memcpy(node->address, subject->address, sizeof node->address);
}

/* Adds the contacted node to the map. If the map already has it under this name, this succeeds, and
 * changes the node only if it is draining: it then becomes a joining node again. Returns 0, -EEXIST
 * or KHO_ETOOLARGE. */
static int member_add(const struct member *member, struct map_update_parts *parts, const char *name,
                      uint32_t weight, const char *zone)
{
    uint32_t count = parts->parts.node_count;
    int existing = parts_find_node(parts, name);

    /* One data directory must not have two names, and one name must not have two directories. */
    for (uint32_t i = 0; i < count; i++) {
        if (!kho_id_equal(&parts->nodes[i].incarnation, &member->subject->hello.incarnation))
            continue;
        if ((int)i != existing)
            return -EEXIST;
        if (parts->nodes[i].state != MAP_NODE_DRAINING)
            return 0;
        parts->nodes[i].state = MAP_NODE_JOINING;
        subject_record(member->subject, &parts->nodes[i]);
        return member_set_weight_and_zone(member, &parts->nodes[i]);
    }

    if (existing >= 0)
        return -EEXIST;
    if (count == KHO_MAP_NODES_MAX)
        return KHO_ETOOLARGE;

    struct map_node *node = &parts->nodes[count];
    *node =
        (struct map_node){.weight = weight, .state = MAP_NODE_JOINING, .since = parts->parts.epoch};
    subject_record(member->subject, node);
    snprintf(node->name, sizeof node->name, "%s", name);
    snprintf(node->zone, sizeof node->zone, "%s", zone);
    parts->parts.node_count++;
    return 0;
}

/* Records the new address of the node at `index`. The node that responded at that address must have
 * the data directory that the map names, or a reinitialised one. In the second case it is also
 * readmitted. */
static int member_set_address(const struct member *member, struct map_update_parts *parts,
                              uint32_t index)
{
    const struct wire_hello_node *hello = &member->subject->hello;
    struct map_node *node = &parts->nodes[index];
    for (uint32_t i = 0; i < parts->parts.node_count; i++)
        if (i != index && kho_id_equal(&parts->nodes[i].incarnation, &hello->incarnation))
            return -EEXIST;
    if (!kho_id_equal(&node->incarnation, &hello->incarnation)) {
        if (!kho_id_is_zero(&hello->cluster))
            /* The directory is not new: it has already belonged to a cluster. */
            return KHO_EINCARNATION;
        node->readmitted = parts->parts.epoch;
    }
    subject_record(member->subject, node);
    return 0;
}

/* Removes a node from the map, and decrements the indices of the nodes after it. Returns -EBUSY if
 * a row still names the node. */
static int member_remove(const struct member *member, struct map_update_parts *parts,
                         uint32_t index)
{
    size_t table_len = (size_t)parts->parts.partitions * parts->parts.width;
    for (size_t i = 0; i < table_len; i++)
        if (parts->table[i] == index)
            return -EBUSY;

    /* The caller still needs the node, and will remove it with a second change. */
    if (member->stays_drained) {
        parts->nodes[index].state = MAP_NODE_DRAINING;
        return 0;
    }

    for (size_t i = 0; i < table_len; i++)
        parts->table[i] -= parts->table[i] > index;
    parts->parts.authority -= parts->parts.authority > index;
    parts->parts.node_count--;
    memmove(&parts->nodes[index], &parts->nodes[index + 1],
            (parts->parts.node_count - index) * sizeof parts->nodes[0]);
    return 0;
}

/* Returns the index of another node that is up and connected, and so can become the map authority.
 * Returns -1 if none is known. */
static int member_new_authority(struct client *client, const struct map_update_parts *parts,
                                struct kho_now now)
{
    for (uint32_t i = 0; i < parts->parts.node_count; i++) {
        /* The node's index in the current map differs from `i` if the edit has removed a node. */
        int index = map_node_by_name(&client->map, parts->nodes[i].name);
        struct session *session =
            index >= 0 ? routing_session(client, (uint32_t)index, 0, now) : NULL;
        if (i != parts->parts.authority && parts->nodes[i].state == MAP_NODE_UP &&
            session != NULL && session->state == SESSION_UP &&
            session_not_serving_since(session) == CLIENT_NEVER)
            return (int)i;
    }
    return -1;
}

/* Applies the requested operation to the list of nodes. Returns 0, also if the map already contains
 * the change, or the reason for a refusal. A node that is not in the map gives -ENOENT, even for a
 * removal. */
static int member_edit_nodes(struct member *member, struct map_update_parts *parts)
{
    int index =
        member->subject->name[0] != '\0' ? parts_find_node(parts, member->subject->name) : -1;
    struct map_node *node = index >= 0 ? &parts->nodes[index] : NULL;

    /* 100 is the default weight. */
    if (member->verb == KHO_NODE_ADD)
        return member_add(member, parts, member->subject->name,
                          member->subject->weight != 0 ? member->subject->weight : 100,
                          member->subject->zone);
    if (member->verb == KHO_NODE_REBALANCE || member->verb == KHO_NODE_SET_REPLICAS)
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
        /* The old node stays as a source of the copying. By default, the new one gets its weight
         * and its zone. */
        node->state = MAP_NODE_DRAINING;
        return member_add(member, parts, member->replacement,
                          member->subject->weight != 0 ? member->subject->weight : node->weight,
                          member->subject->has_zone ? member->subject->zone : node->zone);
    case KHO_NODE_REMOVE:
        return member_remove(member, parts, (uint32_t)index);
    case KHO_NODE_SET_ADDRESS:
        return member_set_address(member, parts, (uint32_t)index);
    case KHO_NODE_SET_AUTHORITY:
        if (node->state != MAP_NODE_UP)
            return -EINVAL;
        parts->parts.authority = (uint16_t)index;
        return 0;
    default:
        return member_set_weight_and_zone(member, node);
    }
}

/* --- The actual assignment: the table --------------------------------------------------------- */

/* Returns true if the change begins to replace a node that is already partly or fully drained. The
 * old node then has too few partitions to hand over, so the replacement is treated as an added
 * node. */
static bool member_replaces_drained(const struct map *map, const struct member *member)
{
    struct map_node old, replacement = {.state = MAP_NODE_DRAINING};
    int old_index = map_node_by_name(map, member->subject->name),
        by_index = map_node_by_name(map, member->replacement);
    KHO_ASSERT(old_index >= 0);
    map_node(map, (uint32_t)old_index, &old);
    if (by_index >= 0)
        map_node(map, (uint32_t)by_index, &replacement);
    return map->partitions_rebalancing == 0 && old.state == MAP_NODE_DRAINING &&
           replacement.state == MAP_NODE_DRAINING;
}

/* Returns true if some collection uses one of the two columns, but not the other. */
static bool columns_differ(const struct map *map, uint32_t a, uint32_t b)
{
    for (uint32_t c = 0; c < map->collection_count; c++) {
        struct map_collection collection;
        map_collection(map, c, &collection);
        if ((a < collection.replicas) != (b < collection.replicas))
            return true;
    }
    return false;
}

/* A drain during a round may choose a node that is just leaving the row. That node keeps the
 * partition (R5), so in another column it could keep the records of a collection that it has left,
 * where no erasure reaches them. Such a row gets its previous replicas back, and moves in a later
 * round. A rise of the replica count has no complete previous row to return to. */
static void target_keep_columns(const struct map *map, uint16_t *target)
{
    for (uint32_t partition = 0; partition < map->partitions && !map_is_widening(map);
         partition++) {
        const uint8_t *previous = map_previous(map, partition);
        uint16_t *row = target + (size_t)partition * map->width;
        bool crosses = false;
        for (uint32_t k = 0; previous != NULL && k < map->width; k++)
            for (uint32_t j = 0; j < map->width; j++)
                crosses |= j != k && row[j] == map_row_replica(previous, k) &&
                           row[j] != map_replica(map, partition, j) && columns_differ(map, j, k);
        for (uint32_t k = 0; crosses && k < map->width; k++)
            row[k] = (uint16_t)map_row_replica(previous, k);
    }
}

/* Computes the table that the edited list of nodes should have once all rounds are done. For a
 * replacement, the new node gets exactly the entries of the old one, unless that has already been
 * drained (member_replaces_drained()). */
static int member_target_table(const struct client *client, const struct member *member,
                               const struct map_update_parts *parts, uint16_t *ret_table)
{
    const struct map_parts *p = &parts->parts;
    if (member->verb != KHO_NODE_REPLACE || member_replaces_drained(&client->map, member))
        return placement_balance(parts->nodes, p->node_count, p->partitions, p->width, parts->table,
                                 ret_table);
    int from = parts_find_node(parts, member->subject->name),
        to = parts_find_node(parts, member->replacement);
    KHO_ASSERT(from >= 0 && to >= 0);
    size_t table_len = (size_t)p->partitions * p->width;
    for (size_t i = 0; i < table_len; i++)
        ret_table[i] = parts->table[i] == (uint16_t)from ? (uint16_t)to : parts->table[i];
    return 0;
}

/* Returns how many nodes of `row` are not in `other`. */
static uint32_t row_count_new_nodes(const uint16_t *row, const uint16_t *other, uint32_t width)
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

/* Adds to the result the records and bytes that must be copied if the partition's row changes from
 * `from` to `to`, which have `width` nodes. The amounts come from the digests. The partition also
 * counts as at risk if one of its present replicas did not respond. */
static void member_count_transfer(const struct client *client, struct member *member,
                                  uint32_t partition, const uint16_t *from, const uint16_t *to,
                                  uint32_t width)
{
    const struct map *map = &client->map;
    for (uint32_t c = 0; member->has_digests && c < map->collection_count; c++) {
        struct map_collection collection;
        uint64_t records = 0, bytes = 0;
        map_collection(map, c, &collection);

        /* A collection with its own, lower count uses only the start of the row. */
        uint32_t used =
            collection.replicas < map->replicas ? kho_min(collection.replicas, width) : width;
        uint32_t replicas_new = row_count_new_nodes(to, from, used);

        /* The fullest present replica shows how much each new one must receive. */
        struct map_placement old = map_previous_placement(map, partition, collection.replicas);
        for (uint32_t k = 0; k < old.count; k++) {
            const struct wire_digest_entry *entry = digest_set_find(
                &member->digest_set, map_placement_node(old, k), collection.id, partition);
            records = kho_max(records, entry != NULL ? entry->count : 0);
            bytes = kho_max(bytes, digest_copy_bytes(entry));
        }
        member->result.records += records * replicas_new;
        member->result.bytes += bytes * replicas_new;
    }

    bool at_risk = false;
    struct map_placement holders = map_previous_placement(map, partition, map->width);
    for (uint32_t k = 0; member->has_digests && k < holders.count; k++)
        at_risk |= member->digest_set.nodes[map_placement_node(holders, k)].status != 0;
    member->result.partitions_at_risk += at_risk;
}

/* Sets the partition's replicas to `row`, and appends a row for the partition to the previous
 * placement. Normally the appended row is the one that `row` replaces, and `previous_row` is NULL.
 * If the partition is already being rebalanced, `previous_row` is its row in the existing previous
 * placement, and is appended unchanged. A node that was already a replica keeps its `since`, the
 * epoch in which it became one. */
static void parts_set_row(struct map_update_parts *parts, uint32_t partition, const uint16_t *row,
                          const uint8_t *previous_row)
{
    uint32_t width = parts->parts.width;
    KHO_ASSERT(partition < parts->parts.partitions && width <= KHO_MAP_REPLICAS_MAX);
    uint16_t *table = parts->table + (size_t)partition * width;
    uint32_t *since = parts->since + (size_t)partition * width;
    uint32_t old_width = parts->parts.previous_width != 0 ? parts->parts.previous_width : width;
    uint32_t new_since[KHO_MAP_REPLICAS_MAX];

    /* A previous row consists of the partition, then the nodes, and then their `since` (map.h). */
    uint8_t *to = parts->previous + parts->parts.previous_count++ * map_row_size(width);
    kho_store32(to, partition);
    for (uint32_t k = 0; k < width; k++) {
        kho_store16(to + 4 + (size_t)k * 2, table[k]);
        kho_store32(to + 4 + (size_t)width * 2 + (size_t)k * 4, since[k]);
    }
    if (previous_row != NULL)
        memcpy(to, previous_row, map_row_size(width));

    /* A node discards its data from before `since` (R5), so a replica in either placement must keep
     * its value. The columns from `old_width` on are not part of the previous placement. */
    for (uint32_t k = 0; k < width; k++) {
        new_since[k] = (uint32_t)parts->parts.epoch;
        for (uint32_t j = 0; j < width; j++) {
            if (table[j] == row[k])
                new_since[k] = since[j];
            if (j < old_width && map_row_replica(to, j) == row[k])
                new_since[k] = kho_load32(to + 4 + (size_t)width * 2 + (size_t)j * 4);
        }
    }

    memcpy(table, row, width * sizeof *row);
    memcpy(since, new_since, width * sizeof *since);
}

/* A round of rebalancing keeps the map this many bytes below its maximum size, so that some nodes
 * and collections can be added or replaced before the round ends. */
#define MEMBER_RESERVE_BYTES 2048u

/* Starts one round of rebalancing: copies rows from `target` into the table, within the limits of
 * `partitions_max` and the map's size. Returns KHO_ETOOLARGE if rows must change but none fits. */
static int member_start_round(struct client *client, struct member *member,
                              struct map_update_parts *parts, const uint16_t *target)
{
    struct map_parts *p = &parts->parts;
    size_t size = map_size(p), row = map_row_size(p->width);
    uint64_t capacity = size < signing_size_max(p) ? (signing_size_max(p) - size) / row : 0;

    /* If the map has room for a row only in the reserve, one partition still moves per round, so
     * that the rebalance makes progress. */
    uint64_t reserve = MEMBER_RESERVE_BYTES / row;
    capacity = capacity > reserve ? capacity - reserve : kho_min(capacity, 1u);
    uint64_t rows = member->partitions_max != 0 ? member->partitions_max : UINT64_MAX;

    /* The previous rows are rebuilt in partition order. A partition that is already moving keeps
     * its previous row on every path, because those replicas have its data. */
    p->previous = parts->previous;
    p->previous_count = 0;
    for (uint32_t partition = 0; partition < p->partitions; partition++) {
        const uint16_t *from = parts->table + (size_t)partition * p->width;
        const uint16_t *to = target + (size_t)partition * p->width;
        const uint8_t *previous_row = map_previous(&client->map, partition);
        if (memcmp(from, to, p->width * sizeof *to) == 0) {
            if (previous_row != NULL)
                memcpy(parts->previous + p->previous_count++ * row, previous_row, row);
            continue;
        }

        /* The estimate covers all rounds, so it includes the rows that are deferred below. */
        uint32_t new_replicas = row_count_new_nodes(to, from, p->width);
        member->result.replicas += new_replicas;
        member_count_transfer(client, member, partition, from, to, p->width);

        /* Defer the row if the round is at its limit, or if the map has no space for it. A row that
         * already has a previous row needs no more space. Nor does one in which only the nodes
         * change that a rise of the replica count has appended. */
        bool needs_space =
            previous_row == NULL && memcmp(from, to, client->map.previous_width * sizeof *to) != 0;
        if (member->result.partitions == rows || (needs_space && capacity == 0)) {
            member->result.partitions_left++;
            if (previous_row != NULL)
                memcpy(parts->previous + p->previous_count++ * row, previous_row, row);
            continue;
        }

        /* parts_set_row() always appends a previous row, so take that back if the partition needs
         * none. */
        capacity -= needs_space;
        parts_set_row(parts, partition, to, previous_row);
        p->previous_count -= previous_row == NULL && !needs_space;
        member->result.partitions++;
    }

    return member->result.partitions == 0 && member->result.partitions_left > 0 ? KHO_ETOOLARGE : 0;
}

static void member_report_imbalance(struct member *member, const struct map_update_parts *parts,
                                    const uint16_t *target)
{
    const struct map_parts *p = &parts->parts;
    member->result.max_load =
        placement_fullest(parts->nodes, p->node_count, p->partitions, p->width, parts->table);
    member->result.max_load_after =
        placement_fullest(parts->nodes, p->node_count, p->partitions, p->width, target);
}

static int member_edit_placement(struct client *client, struct member *member,
                                 struct map_update_parts *parts)
{
    struct map_parts *p = &parts->parts;
    size_t table_len = (size_t)p->partitions * p->width;
    uint16_t *target = client_allocate(client, table_len * sizeof *target);
    if (target == NULL)
        return -ENOMEM;

    /* The placement keeps replicas on different machines, so it needs those that the nodes report
     * now. */
    for (uint32_t i = 0; i < p->node_count; i++)
        routing_update_machine(client, &parts->nodes[i]);
    int rc = member_target_table(client, member, parts, target);
    if (rc == 0) {
        member_report_imbalance(member, parts, target);
        member_report_intake(client, member, parts, target);
        target_keep_columns(&client->map, target);
        rc = member_start_round(client, member, parts, target);
    }
    client_release(client, target);

    /* If there is nothing to copy, joining nodes are up at once. */
    bool copies = p->previous_count > 0 || p->previous_width > 0;
    for (uint32_t i = 0; rc == 0 && !copies && i < p->node_count; i++)
        if (parts->nodes[i].state == MAP_NODE_JOINING)
            parts->nodes[i].state = MAP_NODE_UP;
    return rc;
}

static bool row_contains(const uint16_t *row, uint32_t width, int index)
{
    bool found = false;
    for (uint32_t k = 0; k < width; k++)
        found |= row[k] == index;
    return found;
}

/* Returns true if the operation rolls back the current rebalance. That is so if it undrains a node
 * that is giving up partitions, or removes a joining node that is receiving partitions. */
static bool member_rolls_back(const struct member *member, const struct map_update_parts *parts)
{
    const struct map_parts *p = &parts->parts;
    int index =
        member->subject->name[0] != '\0' ? parts_find_node(parts, member->subject->name) : -1;
    uint8_t state = index >= 0 ? parts->nodes[index].state : MAP_NODE_UP;
    bool cancels_drain = member->verb == KHO_NODE_UNDRAIN && state == MAP_NODE_DRAINING;
    bool cancels_join = member->verb == KHO_NODE_REMOVE && state == MAP_NODE_JOINING;

    for (uint32_t i = 0; (cancels_drain || cancels_join) && i < p->previous_count; i++) {
        const uint8_t *row = p->previous + i * map_row_size(p->width);
        bool had = false;
        for (uint32_t k = 0; k < p->width; k++)
            had |= map_row_replica(row, k) == index;
        bool has = row_contains(parts->table + (size_t)kho_load32(row) * p->width, p->width, index);

        /* The joining node must be gaining this partition, or the draining node losing it. */
        if (had != has && has == cancels_join)
            return true;
    }
    return false;
}

/* Rolls back the rebalance by restoring the rows of the previous placement. */
static void parts_roll_back(struct map_update_parts *parts)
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

/* Adds to the result the work that remains after a rollback. The cancelled round may have been
 * moving partitions for an earlier change of membership too, and the rollback undoes those moves as
 * well. The restored table can therefore still differ from its target. No new round starts, because
 * the purpose of a rollback is to let the old replicas serve alone. */
static int member_count_remaining_work(struct client *client, struct member *member,
                                       const struct map_update_parts *parts)
{
    const struct map_parts *p = &parts->parts;
    size_t table_len = (size_t)p->partitions * p->width;
    uint16_t *target = client_allocate(client, table_len * sizeof *target);
    if (target == NULL)
        return -ENOMEM;

    int rc = member_target_table(client, member, parts, target);
    if (rc == 0)
        member_report_imbalance(member, parts, target);
    for (size_t at = 0; rc == 0 && at < table_len; at += p->width) {
        uint32_t new_replicas = row_count_new_nodes(target + at, parts->table + at, p->width);
        member->result.partitions_left += new_replicas > 0;
        member->result.replicas += new_replicas;
        if (new_replicas > 0)
            member_count_transfer(client, member, (uint32_t)(at / p->width), parts->table + at,
                                  target + at, p->width);
    }

    client_release(client, target);
    /* -EINVAL means that too few nodes remain for a new table, so no work is left. */
    return rc == -EINVAL ? 0 : rc;
}

/* --- The replica count ------------------------------------------------------------------------ */

/* Sets the replica count of the cluster, and of each collection that had the old count or would
 * exceed the new one. The rows of the table lose their last cells, or get empty ones. */
static void parts_set_replicas(struct map_update_parts *parts, uint8_t replicas)
{
    struct map_parts *p = &parts->parts;
    size_t kept = kho_min(p->width, replicas);
    for (size_t i = 0; i < p->partitions; i++) {
        /* The rows move in place, so they are visited from the end if they grow. */
        size_t row = replicas > p->width ? p->partitions - 1 - i : i;
        uint16_t *cells = parts->table + row * replicas;
        uint32_t *since = parts->since + row * replicas;
        memmove(cells, parts->table + row * p->width, kept * sizeof *cells);
        memmove(since, parts->since + row * p->width, kept * sizeof *since);
        for (size_t k = kept; k < replicas; k++) {
            cells[k] = PLACEMENT_NONE;
            since[k] = (uint32_t)p->epoch;
        }
    }

    for (uint32_t i = 0; i < p->collection_count; i++)
        if (parts->collections[i].replicas >= kho_min(p->replicas, replicas))
            parts->collections[i].replicas = replicas;

    /* In a rise, the first `previous_width` columns are the previous placement. */
    p->previous_width = replicas > p->width ? p->width : 0;
    p->replicas = p->width = replicas;
}

/* Appends the new replicas to every row. If the balance also requires old replicas to move, later
 * rounds do that. Returns 0, -EINVAL if there are too few nodes, KHO_ETOOLARGE or -ENOMEM. */
static int member_raise_replicas(struct client *client, struct member *member,
                                 struct map_update_parts *parts)
{
    struct map_parts *p = &parts->parts;
    struct kho_node_change_result *result = &member->result;

    /* The present load must be measured before the rows get their empty cells. */
    result->max_load =
        placement_fullest(parts->nodes, p->node_count, p->partitions, p->width, parts->table);
    parts_set_replicas(parts, (uint8_t)member->replicas);
    if (map_size(p) + MEMBER_RESERVE_BYTES > signing_size_max(p))
        return KHO_ETOOLARGE;

    uint16_t *target = client_allocate(client, (size_t)p->partitions * p->width * sizeof *target);
    if (target == NULL)
        return -ENOMEM;

    /* The placement keeps replicas on different machines, so it needs those that the nodes report
     * now. */
    for (uint32_t i = 0; i < p->node_count; i++)
        routing_update_machine(client, &parts->nodes[i]);
    int rc = member_target_table(client, member, parts, target);
    if (rc == 0)
        member_report_intake(client, member, parts, target);

    for (uint32_t partition = 0; rc == 0 && partition < p->partitions; partition++) {
        uint16_t *row = parts->table + (size_t)partition * p->width;
        const uint16_t *to = target + (size_t)partition * p->width;
        uint32_t new_replicas = row_count_new_nodes(to, row, p->width);
        result->partitions++;
        result->replicas += new_replicas;
        member_count_transfer(client, member, partition, row, to, p->width);
        /* These nodes are not in the row yet, because a node that stays keeps its column. */
        for (uint32_t k = p->previous_width; k < p->width; k++)
            row[k] = to[k];
    }

    if (rc == 0)
        result->max_load_after =
            placement_fullest(parts->nodes, p->node_count, p->partitions, p->width, target);
    client_release(client, target);
    return rc;
}

/* Begins a rise of the replica count, or rolls back the one in progress. A rise begins only if all
 * nodes that accept records are connected, because its larger quorums apply at once. */
static int member_edit_replicas(struct client *client, struct member *member,
                                struct map_update_parts *parts)
{
    const struct map *map = &client->map;
    if (map_is_widening(map) && member->replicas == map->previous_width) {
        parts_roll_back(parts);
        parts_set_replicas(parts, map->previous_width);
        return 0;
    }

    /* The replica count falls only by the rollback above (R5). */
    if (member->replicas < map->replicas)
        return -ERANGE;
    if (map->partitions_rebalancing > 0)
        return KHO_EREBALANCING;

    /* A plan is refused like the change itself. An estimate of the intake only precedes either. */
    bool absent = false;
    for (uint32_t i = 0; member->intake_cb == NULL && i < map->node_count; i++)
        absent |= parts->nodes[i].state != MAP_NODE_DRAINING &&
                  map_update_check_connected(client, i, member->change.now) != 0;
    return absent ? KHO_EUNAVAILABLE : member_raise_replicas(client, member, parts);
}

/* --- Checks ----------------------------------------------------------------------------------- */

/* Checks whether the node at `index` of the current map is unreachable. Returns 0 if it is,
 * `error_if_reachable` if it is connected, KHO_EUNAVAILABLE if that is not known yet, or
 * -ENOMEM. */
static int member_check_unreachable(struct client *client, uint32_t index, int error_if_reachable,
                                    struct kho_now now)
{
    const struct session *session = routing_session(client, index, 0, now);
    if (session == NULL)
        return -ENOMEM;
    if (session_unavailable(client, session, now))
        return 0;
    return session->state == SESSION_UP ? error_if_reachable : KHO_EUNAVAILABLE;
}

/* Decides whether a node may be replaced or drained during a rebalance. Returns 0 if the node is
 * unreachable and the new placement uses it, so that the rebalance would wait for it. Returns
 * KHO_EUNAVAILABLE if its reachability is not known yet, -ENOMEM if memory runs out, and otherwise
 * KHO_EREBALANCING. */
static int member_check_allowed_in_rebalance(struct client *client, const struct member *member,
                                             const struct map_update_parts *parts,
                                             struct kho_now now)
{
    const struct map_parts *p = &parts->parts;
    bool leaves = member->verb == KHO_NODE_REPLACE || member->verb == KHO_NODE_DRAIN;
    int index = leaves ? parts_find_node(parts, member->subject->name) : -1;
    if (index < 0 || !row_contains(parts->table, p->partitions * p->width, index))
        return KHO_EREBALANCING;
    return member_check_unreachable(client, (uint32_t)index, KHO_EREBALANCING, now);
}

/* Checks whether a set-address may proceed. The node must be unreachable at its old address, unless
 * the same process responds at both. Otherwise returns -EBUSY if the new address has an empty data
 * directory, KHO_EROLLEDBACK if it has a clone, or another error of member_check_unreachable(). */
static int member_check_old_address(struct client *client, const struct member *member,
                                    struct kho_now now)
{
    struct map_node node;
    int index = map_node_by_name(&client->map, member->subject->name);
    KHO_ASSERT(index >= 0);
    map_node(&client->map, (uint32_t)index, &node);
    const struct wire_hello_node *hello = &member->subject->hello;
    if (!kho_id_equal(&node.incarnation, &hello->incarnation))
        return member_check_unreachable(client, (uint32_t)index, -EBUSY, now);
    int status = member_check_unreachable(client, (uint32_t)index, KHO_EROLLEDBACK, now);
    bool same_process =
        status == KHO_EROLLEDBACK &&
        kho_id_equal(&client->endpoints[index]->sessions[0]->hello.boot, &hello->boot);
    return same_process ? 0 : status;
}

/* Checks a requested change of the map authority, and selects a new authority if the current one is
 * not up or has lost its data directory. Returns 0, or KHO_EUNAVAILABLE if the next authority is
 * not connected yet. */
static int member_edit_authority(struct client *client, struct member *member,
                                 struct map_update_parts *parts, struct kho_now now)
{
    member->change.lost_authority = -1;
    bool authority_changes =
        member->verb == KHO_NODE_SET_AUTHORITY && parts->parts.authority != client->map.authority;

    /* The new authority must be connected, or the cluster could not change its map afterwards. */
    if (authority_changes && map_update_check_connected(client, parts->parts.authority, now) != 0)
        return KHO_EUNAVAILABLE;

    if (authority_changes && member->force) {
        /* With `force`, the admin declares that the map authority is lost. That applies to the
         * authority that this call saw first. If another node has become the authority since then,
         * the admin did not mean that node, so it counts as lost only if it is unreachable. */
        struct map_node authority;
        const struct session *session = routing_session(client, client->map.authority, 0, now);
        map_node(&client->map, client->map.authority, &authority);
        if (kho_id_is_zero(&member->lost_authority_id))
            member->lost_authority_id = authority.incarnation;
        if (kho_id_equal(&member->lost_authority_id, &authority.incarnation) ||
            (session != NULL && session_unavailable(client, session, now)))
            member->change.lost_authority = client->map.authority;
    }

    /* An authority with a new data directory at its old address is lost. It needs a successor,
     * unless it is the only node. */
    bool lost = member->rebuilds && member_rebuild_lost_authority(client, member);
    if (lost)
        member->change.lost_authority = client->map.authority;
    if (parts->nodes[parts->parts.authority].state == MAP_NODE_UP &&
        (!lost || parts->parts.node_count == 1))
        return 0;

    /* A node that is up may merely not have connected yet, so the call then retries. */
    int authority = member_new_authority(client, parts, now);
    bool some_node_up = false;
    for (uint32_t i = 0; i < parts->parts.node_count; i++)
        some_node_up |= parts->nodes[i].state == MAP_NODE_UP;
    if (authority < 0 && !some_node_up)
        return 0; /* the node remains the authority until its replacement has joined */
    if (authority < 0)
        return KHO_EUNAVAILABLE;
    parts->parts.authority = (uint16_t)authority;
    return 0;
}

/* Returns true if the nodes, the map authority and the table equal those of the current map. */
static bool member_map_unchanged(const struct client *client, const struct map_update_parts *parts)
{
    const struct map *map = &client->map;
    if (parts->parts.node_count != map->node_count || parts->parts.authority != map->authority ||
        parts->parts.previous_count != map->previous_count)
        return false;

    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        const struct map_node *edited = &parts->nodes[i];
        map_node(map, i, &node);
        if (node.state != edited->state || node.weight != edited->weight ||
            node.machine != edited->machine || strcmp(node.zone, edited->zone) != 0 ||
            strcmp(node.address, edited->address) != 0 || node.port != edited->port ||
            !kho_id_equal(&node.incarnation, &edited->incarnation))
            return false;
    }

    for (uint32_t p = 0; p < map->partitions; p++)
        for (uint32_t k = 0; k < map->width; k++)
            if (parts->table[(size_t)p * map->width + k] != map_replica(map, p, k))
                return false;
    return true;
}

/* Returns true if the node to remove has left the map after an attempt whose outcome is in doubt.
 * That attempt is then assumed to have removed it. */
static bool member_already_removed(const struct member *member,
                                   const struct map_update_parts *parts)
{
    return member->verb == KHO_NODE_REMOVE && member->change.in_doubt &&
           parts_find_node(parts, member->subject->name) < 0;
}

/* Decides whether the change may proceed during a rebalance, and rolls that back if the change
 * cancels it. One subject that allows the change is enough. Returns 1 after a rollback, 0 if the
 * rebalance continues, or an error of member_check_allowed_in_rebalance(). */
static int member_interrupt_rebalance(struct client *client, struct member *member,
                                      struct map_update_parts *parts)
{
    int rc = KHO_EREBALANCING;
    for (uint32_t i = 0; i < member->subject_count && rc == KHO_EREBALANCING; i++) {
        member->subject = &member->subjects[i];
        if (!map_is_widening(&client->map) && member_rolls_back(member, parts)) {
            parts_roll_back(parts);
            return 1;
        }
        rc = member_check_allowed_in_rebalance(client, member, parts, member->change.now);
    }
    return rc;
}

/* Checks the current subject, and applies the operation to it. */
static int member_edit_subject(struct client *client, struct member *member,
                               struct map_update_parts *parts)
{
    bool identified = member->subject->identified;
    if (member->verb == KHO_NODE_REMOVE && parts->parts.node_count == 1)
        return parts_find_node(parts, member->subject->name) < 0 ? -ENOENT : -EINVAL;
    int rc = identified ? member_certificate_check(client, member) : 0;
    if (rc == 0)
        rc = member_edit_nodes(member, parts);
    if (rc == 0 && member->verb == KHO_NODE_SET_ADDRESS)
        rc = member_check_old_address(client, member, member->change.now);
    return rc == 0 && identified ? member_address_check(client, member, member->change.now) : rc;
}

int member_edit(struct client *client, struct map_update *change, struct map_update_parts *parts)
{
    struct member *member = change->owner;
    if (member_already_removed(member, parts))
        return -EALREADY;

    /* Clear the result of an attempt on an earlier map. */
    member->result = (struct kho_node_change_result){0};

    /* A request for the present count is handled below, like a plain rebalance. */
    if (member->verb == KHO_NODE_SET_REPLICAS && member->replicas != client->map.replicas)
        return member_edit_replicas(client, member, parts);

    /* During a rebalance, a change that moves data must be one of the exceptions at the top of this
     * file. */
    bool no_data_moves =
        member->verb == KHO_NODE_SET_AUTHORITY || member->verb == KHO_NODE_SET_ADDRESS;
    int rc = client->map.partitions_rebalancing > 0 && !no_data_moves
                 ? member_interrupt_rebalance(client, member, parts)
                 : 0;
    bool rolls_back = rc == 1;
    if (rolls_back)
        rc = 0;

    for (uint32_t i = 0; rc == 0 && i < member->subject_count; i++) {
        member->subject = &member->subjects[i];
        rc = member_edit_subject(client, member, parts);
    }

    if (rc == 0 && member->rebuilds)
        rc = member_rebuild_check(client, member, parts);

    /* A removal needs no new placement, because it succeeds only if the node holds nothing. */
    if (rc == 0 && !rolls_back && !no_data_moves && member->verb != KHO_NODE_REMOVE)
        rc = member_edit_placement(client, member, parts);
    if (rc == 0 && rolls_back)
        rc = member_count_remaining_work(client, member, parts);

    if (rc == 0)
        rc = member_edit_authority(client, member, parts, member->change.now);
    return rc == 0 && member_map_unchanged(client, parts) ? -EALREADY : rc;
}
