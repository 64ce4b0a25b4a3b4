/* attack_hold.c: tries to replace or delete the record of the legal hold (R14.7).
 *
 * The hostile client has every right on the hold. It asks a single node, which may lack the record
 * or the newest map. No node may store the write, whether or not the hold is sealed yet. */
#include "tests/sim/privacy/eraser.h"
#include "tests/sim/workload/hostile/hostile_internal.h"

void attack_hold(struct hostile *h)
{
    static const uint8_t value[] = "forged";
    struct node_shard *shard = hostile_pick_shard(h);
    const struct map *map = exchange_map_of(h, shard);
    struct map_collection hold;
    struct key_hash hash;
    if (!eraser_find_hold(map, &hold))
        return;
    struct record record = {.collection = hold.id,
                            .key = (const uint8_t *)ERASER_HELD_KEY,
                            .key_len = sizeof ERASER_HELD_KEY - 1,
                            .version = {hostile_counter(h, 12000), FORGER_WRITER},
                            .value = value};
    if (hostile_one_in(h, 2)) {
        record.flags |= KHO_RECORD_TOMBSTONE;
    } else {
        record.raw_len = record.stored_len = sizeof value;
        record.hash = content_hash(value, sizeof value);
    }
    const struct key_scheme scheme = map_key_scheme(map, hold.id);
    uint32_t partition = key_locate(&scheme, record.key, record.key_len, &hash);
    shard = &shard->node->shards[partition % shard->node->shard_count];

    uint8_t body[256];
    KHO_ASSERT(record_size(&record) <= sizeof body);
    (void)record_encode(&record, body);
    const struct hostile_request request = {
        .type = WIRE_WRITE, .count = 1, .body = body, .len = record_size(&record)};
    struct response response;
    if (exchange(h, shard, &request, &response) && response.len == WIRE_STATUS_RESPONSE &&
        kho_load32(response.entries) == 0)
        sim_fail(h->w->sim, "%s lets a service change a legal hold", shard->node->name);
}
