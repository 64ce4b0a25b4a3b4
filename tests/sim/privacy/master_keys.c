/* master_keys.c: changes the nodes' keyrings, and watches each node until its change has ended. */
#include "tests/sim/privacy/master_keys.h"

#include "tests/sim/disk/medium_file.h"
#include "tests/sim/privacy/encryption_check.h"
#include "tests/sim/workload/actions/faults_node.h"

enum { OLD_KEYS_MAX = 2, WAIT_S_MAX = 600 };

struct master_keys {
    struct kho_random rng;
    uint64_t last_key; /* the number of the newest key, for fake_keyring_add() */
    bool watching;     /* an event for watch() is scheduled */
    uint64_t changed_ns;
};

void master_keys_create(struct workload *w)
{
    w->master_keys = calloc(1, sizeof *w->master_keys);
    KHO_ASSERT(w->master_keys != NULL);
    w->master_keys->last_key = VNET_NODES_MAX;
    sim_rng(w->sim, "master keys", 0, &w->master_keys->rng);
}

void master_keys_destroy(struct master_keys *keys)
{
    free(keys);
}

/* Returns true if the node's process can take a signal and report statistics. */
static bool is_responsive(const struct node *node)
{
    return node_serving(node) && node->paused_until <= node->cluster->sim->now_ns;
}

static bool is_changing(const struct node *node)
{
    return node->keyring.count > 1;
}

/* Removes what the node no longer needs from its configuration. */
static void finish_change(struct workload *w, struct node *node)
{
    if (!is_responsive(node) || node->keyring.count == 1 || node_stat(node, STAT_old_key_files) > 0)
        return;
    sim_trace(w->sim, "admin: removes the old master keys of %s", node->name);
    w->checked.keys_removed += node->keyring.count - 1;
    node->keyring.count = 1;
    node_reload_keys(node);
}

/* Looks often at first, so that it would notice a statistic that is 0 too early. */
static void watch(void *owner, uint64_t arg)
{
    struct workload *w = owner;
    struct master_keys *keys = w->master_keys;
    (void)arg;
    keys->watching = false;
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++) {
        finish_change(w, &w->cluster->nodes[i]);
        keys->watching |= is_changing(&w->cluster->nodes[i]);
    }
    uint64_t pause_ns =
        50 * SIM_US + rng_below(&keys->rng, (w->sim->now_ns - keys->changed_ns) / 2 + 1);
    if (keys->watching)
        sim_after(w->sim, kho_min(pause_ns, SIM_S), watch, w, 0);
}

static void watch_from_now(struct workload *w)
{
    w->master_keys->changed_ns = w->sim->now_ns;
    if (!w->master_keys->watching)
        watch(w, 0);
}

void inject_new_key(struct injector *injector)
{
    struct workload *w = injector->workload;
    struct node *node = &w->cluster->nodes[rng_below(&injector->rng, w->cluster->options.nodes)];
    struct keyring *keyring = &node->keyring, fresh = {0};
    if (!is_responsive(node) || keyring->count > OLD_KEYS_MAX)
        return;
    sim_trace(w->sim, "admin: %s gets a new master key", node->name);
    sim_fault(w->sim, injector->fault);
    fake_keyring_add(&fresh, ++w->master_keys->last_key);
    for (uint32_t i = 0; i < keyring->count; i++)
        fresh.keys[fresh.count++] = keyring->keys[i];
    *keyring = fresh;
    node_reload_keys(node);
    watch_from_now(w);
}

/* A shard without an encrypted manifest cannot know that the key is wrong. The daemon protects it,
 * because it checks all envelopes first, but the simulator runs only the cores. */
static bool all_manifests_encrypted(const struct node *node)
{
    for (uint32_t i = 0; i < node->shard_count; i++) {
        const struct medium_owner owner = {.incarnation = node->incarnation, .shard = i};
        uint8_t *manifest = medium_read_manifest(node->shards[i].disk, &owner);
        bool encrypted = manifest != NULL && medium_manifest_is_encrypted(manifest);
        free(manifest);
        if (!encrypted)
            return false;
    }
    return true;
}

void inject_wrong_key(struct injector *injector)
{
    static struct keyring keyrings[2]; /* an empty one, and one with a key that no node has */
    struct workload *w = injector->workload;
    struct node *node = &w->cluster->nodes[rng_below(&injector->rng, w->cluster->options.nodes)];
    if (w->faulty_node >= 0 || !is_responsive(node) || is_changing(node) ||
        !all_manifests_encrypted(node))
        return;
    if (keyrings[1].count == 0)
        fake_keyring_add(&keyrings[1], UINT64_MAX);
    node_kill(node);
    sim_trace(w->sim, "fault: %s starts without its master key", node->name);
    sim_fault(w->sim, injector->fault);
    node->wrong_keyring = &keyrings[rng_below(&injector->rng, 3) > 0];
    node_start(node);
    node_fault_begin(w, node, rng_between(&injector->rng, SIM_MS, 300 * SIM_MS));
}

void master_keys_verdict(struct workload *w)
{
    uint32_t nodes = w->cluster->options.nodes;
    watch_from_now(w); /* a data directory may have been swapped out during its change */
    for (uint32_t i = 0; i < nodes && !w->plan.unsurvivable; i++) {
        const struct node *node = &w->cluster->nodes[i];
        for (int s = 0; is_changing(node) && s < WAIT_S_MAX && !w->sim->failed; s++)
            cluster_run(w->cluster, SIM_S);
        if (is_changing(node))
            sim_fail(w->sim, "%s still needs an old master key", node->name);
    }
    const struct node *node = &w->cluster->nodes[rng_below(&w->master_keys->rng, nodes)];
    encryption_check_image(w, node);
}
