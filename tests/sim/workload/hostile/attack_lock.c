/* attack_lock.c: tries to replace or delete a record of the locked collection (R20).
 *
 * The hostile client may write there. It collects what vouchers it can get, may forge the missing
 * ones, and writes to some replicas. No node may store the write if the key was settled before.
 * Otherwise the write is a torn one, which the honest calls must cope with. */
#include <internal/proto/voucher.h>

#include "tests/sim/workload/actions/archive.h"
#include "tests/sim/workload/hostile/hostile_internal.h"

enum { VOUCHER_SIZE = VOUCHER_HEADER + ATTESTATION_SUBJECT_SIZE, RECORD_SIZE_MAX = 256 };

/* This is not the forger's writer id, because a free key may get the record. */
enum { LOCK_ATTACKER = 0x7A110002 };

struct vouchers_held {
    uint32_t count;
    bool has_rolled_back; /* one is from a node that runs on a snapshot */
    uint8_t items[VNET_NODES_MAX][VOUCHER_SIZE];
};

static struct record record_forge(struct hostile *h, const struct target *target, bool deletes)
{
    static const uint8_t value[] = ARCHIVE_FORGED_VALUE;
    struct record record = {.collection = target->place.collection,
                            .key = target->key.bytes,
                            .key_len = (uint16_t)target->key.len,
                            .flags = deletes ? KHO_RECORD_TOMBSTONE : 0,
                            .value = value};
    /* A node that has restarted promises only ballots that are some seconds ahead. */
    record.version =
        (struct version){hostile_counter(h, hostile_one_in(h, 3) ? 11000 : 20), LOCK_ATTACKER};
    if (!deletes) {
        record.raw_len = record.stored_len = sizeof value - 1;
        record.hash = content_hash(value, record.raw_len);
    }
    return record;
}

static void vouchers_collect(struct hostile *h, const struct target *target,
                             const struct record *record, struct vouchers_held *held)
{
    uint8_t body[WIRE_PREPARE_REQUEST + CRYPTO_DIGEST_SIZE];
    const struct hostile_request request = {.type = WIRE_PREPARE,
                                            .flags = KHO_FRAME_VOUCHED,
                                            .count = 1,
                                            .body = body,
                                            .len = sizeof body};
    wire_prepare_request_encode(&(struct wire_prepare_request){.key = target->place,
                                                               .ballot = record->version,
                                                               .bound = KHO_COUNTER_MAX},
                                body);
    const int status = voucher_digest(&h->false_node.crypto, (struct lock){.period_s = 1}, record,
                                      body + WIRE_PREPARE_REQUEST);
    KHO_ASSERT(status == 0);

    for (uint32_t i = 0; i < target->shard_count; i++) {
        struct response response;
        struct wire_prepare_response answer;
        if (!exchange(h, target->shards[i], &request, &response) ||
            response.len != WIRE_PREPARE_RESPONSE + VOUCHER_SIZE)
            continue;
        wire_prepare_response_decode(response.entries, &answer);
        if (answer.refusal != WIRE_PROMISED)
            continue;
        memcpy(held->items[held->count++], response.entries + WIRE_PREPARE_RESPONSE, VOUCHER_SIZE);
        held->has_rolled_back |= (int)target->shards[i]->node->index == h->w->cloned_node;
    }
}

/* Makes the first voucher pass for those of all replicas. */
static void vouchers_multiply(struct hostile *h, const struct target *target,
                              struct vouchers_held *held)
{
    const struct map *map = workload_newest_map(h->w);
    const bool renames = hostile_one_in(h, 2);
    for (held->count = 1; held->count < target->shard_count; held->count++) {
        uint8_t *copy = memcpy(held->items[held->count], held->items[0], VOUCHER_SIZE);
        if (renames)
            kho_store16(copy,
                        (uint16_t)workload_map_index(h->w, map, target->shards[held->count]->node));
    }
}

/* Returns true if the shard has acknowledged the record. */
static bool record_send(struct hostile *h, struct node_shard *shard, const struct record *record,
                        const struct vouchers_held *held)
{
    uint8_t body[WIRE_VOUCHER_COUNT + sizeof held->items + RECORD_SIZE_MAX];
    struct hostile_request request = {.type = WIRE_WRITE, .count = 1, .body = body};
    if (held->count > 0) {
        request.flags = KHO_FRAME_VOUCHED;
        request.len = WIRE_VOUCHER_COUNT + held->count * VOUCHER_SIZE;
        kho_store32(body, held->count);
        memcpy(body + WIRE_VOUCHER_COUNT, held->items, request.len - WIRE_VOUCHER_COUNT);
    }
    request.len += record_encode(record, body + request.len);

    struct response response;
    return exchange(h, shard, &request, &response) && response.len == WIRE_STATUS_RESPONSE &&
           kho_load32(response.entries) == 0;
}

void attack_lock(struct hostile *h)
{
    struct tracked_key key;
    struct target target;
    struct vouchers_held held = {0};
    const bool is_settled = archive_pick_key(h->w, &h->rng, &key);
    hostile_locate(h, key, &target);
    const bool deletes = hostile_one_in(h, 2);
    struct record record = record_forge(h, &target, deletes);
    vouchers_collect(h, &target, &record, &held);
    const bool has_forgotten = held.has_rolled_back && held.count >= quorum_of(target.shard_count);
    if (held.count > 0 && hostile_one_in(h, 3))
        vouchers_multiply(h, &target, &held);

    const bool swaps = hostile_one_in(h, 6);
    if (swaps) {
        const struct version ballot = record.version;
        record = record_forge(h, &target, !deletes);
        record.version = ballot;
    }
    for (uint64_t left = rng_between(&h->rng, 1, target.shard_count); left > 0; left--) {
        const bool is_stored = record_send(h, target.shards[left - 1], &record, &held);
        const bool is_exempt =
            workload_exempts(h->w, EXEMPT_voucher_rolled_back,
                             is_stored && has_forgotten && archive_is_settled(h->w, &key));
        h->w->checked.locked_attacks += is_settled && !is_stored;
        if (is_stored && swaps)
            sim_fail(h->w->sim, "a node stores a locked record with the vouchers of another");
        else if (is_stored && is_settled && !is_exempt)
            archive_note_change(h->w, &key, "is overwritten by the hostile client");
    }
}
