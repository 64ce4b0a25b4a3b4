/* membership_intake.c: see membership_intake.h. The sizes come from the digests of the replicas
 * that have responded. A node needs what the fullest of those has, less what it has already
 * received.
 *
 * A node to which the change assigns nothing new is left out, even if it still receives partitions
 * of an earlier change. If it is full, refusing to replace another node would not help it. */
#include "client/admin/membership/membership_intake.h"

enum { SHARDS_MAX = 256 };

/* Adds what the replica in a column of the table lacks of one partition. `node` is its index in the
 * current map, or -1 if its data directory is new. */
static void add_partition(const struct map *map, const struct member *member,
                          const struct map_update_parts *parts, int node, uint32_t partition,
                          uint32_t column, uint64_t *keys, uint64_t *bytes)
{
    const struct digest_set *digests = &member->digest_set;
    for (uint32_t c = 0; c < map->collection_count; c++) {
        const struct map_collection *collection = &parts->collections[c];

        /* The change may raise the replica count, but the current map has only `width` columns. */
        struct map_placement holders =
            map_previous_placement(map, partition, kho_min(collection->replicas, map->width));

        /* The fullest present replica shows how much must be copied. A node that is one of those
         * replicas receives nothing. */
        const struct wire_digest_entry *fullest = NULL;
        bool receives = column < collection->replicas;
        for (uint32_t k = 0; receives && k < holders.count; k++) {
            uint32_t holder = map_placement_node(holders, k);
            const struct wire_digest_entry *entry =
                digest_set_find(digests, holder, collection->id, partition);
            receives = (int)holder != node;
            if (entry != NULL && (fullest == NULL || entry->count > fullest->count))
                fullest = entry;
        }
        if (!receives || fullest == NULL)
            continue;

        /* Whatever a running rebalance has already copied needs no further room. */
        const struct wire_digest_entry *own =
            node >= 0 ? digest_set_find(digests, (uint32_t)node, collection->id, partition) : NULL;
        *keys += fullest->count - (own != NULL ? kho_min(own->count, fullest->count) : 0);
        *bytes += fullest->bytes - (own != NULL ? kho_min(own->bytes, fullest->bytes) : 0);
    }
}

void member_report_intake(const struct client *client, const struct member *member,
                          const struct map_update_parts *parts, const uint16_t *target)
{
    const struct map_parts *p = &parts->parts;
    for (uint32_t i = 0; member->intake_cb != NULL && i < p->node_count; i++) {
        const struct map_node *node = &parts->nodes[i];
        int index = map_node_by_incarnation(&client->map, &node->incarnation);
        struct kho_intake intake = {.name = node->name};
        uint64_t keys[SHARDS_MAX] = {0};
        bool gains = false;
        KHO_ASSERT(member->has_digests && node->shards >= 1 && node->shards <= SHARDS_MAX);

        for (uint32_t cell = 0; cell < p->partitions * p->width; cell++) {
            if (target[cell] != i)
                continue;
            uint32_t partition = cell / p->width, shard = partition % node->shards;

            /* The cell is new to the node if the current map lacks its column, or has another node
             * there. */
            gains |= cell % p->width >= client->map.width ||
                     (int)map_replica(&client->map, partition, cell % p->width) != index;
            add_partition(&client->map, member, parts, index, partition, cell % p->width,
                          &keys[shard], &intake.bytes);

            /* Each shard has its own index, so the one that receives the most keys matters. */
            intake.shard_keys = kho_max(intake.shard_keys, keys[shard]);
        }

        /* A new node is not in the cluster's status, so the caller gets the statistics that it has
         * sent to this call. */
        for (uint32_t s = 0; index < 0 && s < member->subject_count; s++)
            if (kho_id_equal(&member->subjects[s].hello.incarnation, &node->incarnation))
                intake.stats = member->subjects[s].stats;
        if (gains && intake.shard_keys > 0)
            member->intake_cb(&intake, member->intake_arg);
    }
}
