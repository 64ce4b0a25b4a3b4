/* hostile.c: chooses the attacks, their times, their targets and the certificates for them. */
#include "tests/sim/workload/hostile/hostile.h"

#include "tests/sim/privacy/eraser.h"
#include "tests/sim/workload/actions/grants.h"
#include "tests/sim/workload/hostile/hostile_internal.h"

/* These keep a secured run about as cheap as an insecure one. */
enum {
    ATTACKS_PER_ROUND = 80,
    ATTACKS_PER_RACE = 4,
    BYTES_PER_ROUND = 3 << 20,
    BYTES_PER_RACE = 200 << 10
};

/* --- Targets ---------------------------------------------------------------------------------- */

struct tracked_key hostile_pick_key(struct hostile *h, uint32_t collection)
{
    const struct workload *w = h->w;
    size_t secret_count = w->tracked_count - w->plan.keys;
    if (collection == OPEN_COLLECTION)
        return w->tracked_keys[rng_below(&h->rng, kho_min(w->plan.keys, 8))];
    if (secret_count == 0 || hostile_one_in(h, 4))
        return (struct tracked_key){.bytes = "a guess", .len = 7, .in_events = true};
    return w->tracked_keys[w->plan.keys + rng_below(&h->rng, secret_count)];
}

struct node_shard *hostile_pick_shard(struct hostile *h)
{
    struct node *node = &h->w->cluster->nodes[rng_below(&h->rng, h->w->cluster->options.nodes)];
    return &node->shards[rng_below(&h->rng, node->shard_count)];
}

void hostile_locate(struct hostile *h, struct tracked_key key, struct target *ret)
{
    const struct map *map = workload_newest_map(h->w);
    *ret = (struct target){.key = key, .place.collection = tracked_collection(&key)};
    uint32_t partition =
        medium_locate(h->w, ret->place.collection, key.bytes, key.len, &ret->place.hash);
    ret->place.partition = partition;
    for (uint32_t i = 0; map != NULL && i < map->node_count; i++) {
        if (!map_is_replica_in_any_placement(map, partition, map->replicas, i))
            continue;
        struct node *node = workload_node_at(h->w, map, i);
        uint64_t at = rng_below(&h->rng, ret->shard_count + 1);
        ret->shards[ret->shard_count++] = ret->shards[at];
        ret->shards[at] = &node->shards[partition % node->shard_count];
    }
    if (ret->shard_count == 0)
        ret->shards[ret->shard_count++] = hostile_pick_shard(h);
}

uint64_t hostile_counter(const struct hostile *h, uint64_t ahead_ms)
{
    return version_counter_at(h->w->cluster->wall_ms + h->w->sim->now_ns / SIM_MS + ahead_ms);
}

/* --- Attacks ---------------------------------------------------------------------------------- */

static struct identity pick_disguise(struct hostile *h)
{
    static const struct principal plaintext;
    const struct identity disguises[] = {
        {&plaintext, NULL},
        {&h->expired.crypto.self, NULL},
        {&h->monitor.crypto.self, NULL},
        {&h->false_node.crypto.self, NULL},
        {&grants_spy(h->w, true)->self, NULL},
        {&grants_spy(h->w, false)->self, "assessment"}, /* the purpose of another service */
    };
    return disguises[rng_below(&h->rng, KHO_COUNT_OF(disguises))];
}

static void attack_at_random(struct hostile *h)
{
    uint64_t kind = rng_below(&h->rng, 16);
    struct tracked_key person;
    struct map_collection hold;
    if (eraser_find_hold(workload_newest_map(h->w), &hold) && hostile_one_in(h, 8)) {
        attack_hold(h);
        return;
    }
    if (h->w->archive != NULL && hostile_one_in(h, 5)) {
        attack_lock(h);
        return;
    }
    if (eraser_pick_key(h->w, &person) && hostile_one_in(h, 4)) {
        attack_with_record(h, person);
        return;
    }
    if (kind % 4 == 0)
        attack_with_trash(h);
    if (hostile_one_in(h, 8))
        h->disguise = pick_disguise(h);
    if (kind < 8)
        attack_with_request(h);
    else if (kind < 14)
        attack_with_record(h, hostile_pick_key(h, OPEN_COLLECTION));
    else
        attack_with_map(h);
    link_close(h, &h->disguised);
    h->disguise = (struct identity){0};
}

static struct tracked_key key_written_last(struct hostile *h)
{
    const struct history *history = &h->w->history;
    uint32_t key = history->ops[history->count - 1].key;
    return key < h->w->plan.keys ? h->w->tracked_keys[key] : hostile_pick_key(h, OPEN_COLLECTION);
}

static bool may_attack(const struct hostile *h)
{
    return h->bytes_left > 0 && !h->w->calls_completed && !h->w->sim->failed;
}

static void links_close(struct hostile *h)
{
    for (uint32_t n = 0; n < VNET_NODES_MAX * NODE_SHARDS_MAX; n++)
        link_close(h, &h->links[n / NODE_SHARDS_MAX][n % NODE_SHARDS_MAX]);
}

void hostile_attack(struct workload *w, uint64_t until_ns)
{
    struct hostile *h = w->hostile;
    if (h == NULL)
        return;
    h->bytes_left = BYTES_PER_ROUND;
    for (uint32_t left = ATTACKS_PER_ROUND;
         left > 0 && may_attack(h) && w->sim->now_ns < until_ns;) {
        uint64_t requests = h->requests;
        attack_at_random(h);
        left -= h->requests > requests; /* it may have found no node that it could attack */
        uint64_t pause_ns = rng_below(&h->rng, 2 * workload_round_ns(w) / ATTACKS_PER_ROUND + 1);
        sim_run(w->sim, w->sim->now_ns + SIM_MS + pause_ns, &w->calls_completed);
    }
    links_close(h);
}

void hostile_disturb_race(struct workload *w)
{
    struct hostile *h = w->hostile;
    if (h == NULL)
        return;
    h->bytes_left = BYTES_PER_RACE;
    for (int i = 0; i < ATTACKS_PER_RACE && may_attack(h); i++)
        attack_with_record(h, key_written_last(h));
    links_close(h);
}

void hostile_create(struct workload *w)
{
    struct hostile *h = w->hostile = calloc(1, sizeof *h);
    uint64_t start_s = w->cluster->wall_ms / 1000;
    KHO_ASSERT(h != NULL);
    h->w = w;
    h->secrets = secrets_create();
    sim_rng(w->sim, "hostile client", 0, &h->rng);
    fake_crypto_init(&h->expired, KHO_ROLE_SERVICE, SPY_SERVICE, 0);
    fake_crypto_set_period(&h->expired, 0, start_s + rng_below(&h->rng, 4));
    fake_crypto_init(&h->monitor, KHO_ROLE_MONITOR, SPY_SERVICE, UINT64_MAX);
    fake_crypto_init(&h->false_node, KHO_ROLE_NODE, SPY_SERVICE, UINT64_MAX - 1);
    fake_crypto_init(&h->foreign_admin, KHO_ROLE_ADMIN, "admin", 1);
    h->foreign_admin.certificate.ca = 1;
    fake_crypto_init(&h->expired_admin, KHO_ROLE_ADMIN, "admin", 2);
    fake_crypto_set_period(&h->expired_admin, 0, start_s - 1);
}

void hostile_destroy(struct hostile *h)
{
    if (h == NULL)
        return;
    for (size_t i = 0; i < LOOT_MAX; i++)
        loot_destroy(h->loot[i]);
    secrets_destroy(h->secrets);
    free(h->entries);
    free(h);
}
