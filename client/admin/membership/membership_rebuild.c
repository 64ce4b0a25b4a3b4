/* membership_rebuild.c: decides whether a new node may take the name of the node that it replaces,
 * and estimates the copying.
 *
 * Such a replacement moves no partition. It is a set-address that readmits the node: one map
 * records the new incarnation, so the old data directory is refused from then on, and the new one
 * has a damage marker in every partition until a repair has filled it (R2).
 *
 * That cannot be undone, because an outdated directory is never readmitted. If the new node is at
 * another address, the old one may only be switched off. The change is then refused unless the
 * other replicas can restore every partition, and the old node is not assumed to be a lost map
 * authority. A new directory at the same address shows that the old one is gone, as in
 * readmit.c. */
#include "client/admin/membership/membership_rebuild.h"

#include <internal/base/address.h>

#include "client/admin/membership/membership_intake.h"
#include "client/admin/placement/placement.h"
#include "client/lib/base/quorum.h"

static bool replica_intact(const struct digest_set *digests, uint32_t node, uint32_t partition)
{
    return digests->nodes[node].status == 0 && !digest_set_damaged(digests, node, partition);
}

/* Adds to `rebuild_plan` the records that node `self` needs for one collection and partition.
 * Returns true if too few other replicas are intact to restore them (R2). */
static bool plan_add_collection(const struct map *map, struct member *member, uint32_t self,
                                const struct map_collection *collection, uint32_t partition)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    replica_mask_t own = 0, intact = 0;
    uint64_t records = 0, bytes = 0;
    uint32_t count = placements_nodes(map, partition, collection->replicas, nodes, &placements);

    for (uint32_t k = 0; k < count; k++) {
        own |= nodes[k] == self ? replica_bit(k) : 0;
        if (nodes[k] == self || member->digest_set.nodes[nodes[k]].status != 0)
            continue;
        const struct wire_digest_entry *entry =
            digest_set_find(&member->digest_set, nodes[k], collection->id, partition);
        intact |= replica_intact(&member->digest_set, nodes[k], partition) ? replica_bit(k) : 0;
        records = kho_max(records, entry != NULL ? entry->count : 0);
        bytes = kho_max(bytes, digest_copy_bytes(entry));
    }

    /* The fullest other replica shows how much the node needs, if it is a replica of this
     * collection. */
    member->rebuild_plan.records += own != 0 ? records : 0;
    member->rebuild_plan.bytes += own != 0 ? bytes : 0;

    /* During a rebalance, only the previous placement has every acknowledged record on a quorum. */
    return (own & placements.previous) != 0 && replica_mask_count(intact & placements.previous) <
                                                   placement_overlap(placements.previous);
}

/* What the change does to the node's entry in the current map. */
struct rebuild_edit {
    uint32_t index;
    bool new_directory, new_address;
};

static struct rebuild_edit rebuild_edit(const struct map *map, const struct member *member)
{
    struct map_node node;
    int index = map_node_by_name(map, member->subject->name);
    KHO_ASSERT(index >= 0);
    map_node(map, (uint32_t)index, &node);
    return (struct rebuild_edit){
        .index = (uint32_t)index,
        .new_directory = !kho_id_equal(&node.incarnation, &member->subject->hello.incarnation),
        .new_address = !address_equal(node.address, node.port, member->subject->address,
                                      member->subject->port)};
}

void member_rebuild_plan(const struct client *client, struct member *member)
{
    const struct map *map = &client->map;
    struct kho_node_change_result *plan = &member->rebuild_plan;
    *plan = (struct kho_node_change_result){0};

    /* The node may have left the map meanwhile. The edit then fails with -ENOENT. */
    if (map_node_by_name(map, member->subject->name) < 0)
        return;

    struct rebuild_edit edit = rebuild_edit(map, member);
    uint32_t self = edit.index;
    for (uint32_t partition = 0; partition < map->partitions; partition++) {
        /* The old node may have sent digests before it stopped. A new directory has none of that
         * data. */
        bool has_data = !edit.new_directory && replica_intact(&member->digest_set, self, partition);
        if (!map_is_replica_in_any_placement(map, partition, map->width, self) || has_data)
            continue;

        bool at_risk = false;
        for (uint32_t c = 0; c < map->collection_count; c++) {
            struct map_collection collection;
            map_collection(map, c, &collection);
            at_risk |= plan_add_collection(map, member, self, &collection, partition);
        }
        plan->partitions++;
        plan->replicas++;
        plan->partitions_at_risk += at_risk;
    }
}

int member_rebuild_check(const struct client *client, struct member *member,
                         const struct map_update_parts *parts)
{
    const struct map_parts *p = &parts->parts;
    struct rebuild_edit edit = rebuild_edit(&client->map, member);
    member->result = member->rebuild_plan;
    member->result.max_load = member->result.max_load_after =
        placement_fullest(parts->nodes, p->node_count, p->partitions, p->width, parts->table);
    member_report_intake(client, member, parts, parts->table);
    bool still_needed =
        edit.new_directory && edit.new_address && member->result.partitions_at_risk > 0;
    return still_needed && member->intake_cb == NULL ? KHO_EOVERLAP : 0;
}

bool member_rebuild_lost_authority(const struct client *client, const struct member *member)
{
    struct rebuild_edit edit = rebuild_edit(&client->map, member);
    return edit.index == client->map.authority && edit.new_directory && !edit.new_address;
}
