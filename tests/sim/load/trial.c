/* trial.c: owns the cluster of a trial, and derives its bottleneck from the capacity (trial.h). */
#include "tests/sim/load/trial.h"

enum {
    NODES = 3,
    SMALL_VALUE_LEN = 100,
    /* With larger values, a disk's bandwidth goes to them rather than to padding and audit. */
    DISK_VALUE_LEN = LOAD_VALUE_MAX - 512,
    NORMAL_PERCENT = 60,
    NORMAL_SECONDS = 5
};
static const uint64_t NORMAL_CALL_NS = 250 * SIM_MS;

/* What one call costs on all nodes together. A get asks two nodes, and a put asks all three twice.
 * The same two nodes list every group, so the third counts as if it did too. Each reads 16 entries,
 * which are mostly neighbours on the disk. An update transfers a large value seven times: its get
 * reads it, and each node writes it, and later reads it again to compact the segment. */
static const struct {
    uint32_t operations, entries, disk_reads, disk_values;
} call_costs[LOAD_KINDS] = {
    [LOAD_GET] = {2, 2, 1, 0},
    [LOAD_PUT] = {6, 6, 0, 3},
    [LOAD_UPDATE] = {8, 8, 1, 7},
    [LOAD_LIST] = {3 * (1 + 16), 3, 4, 0},
};

static bool writes_to_full_disks(const struct trial_options *options)
{
    return options->bottleneck == BOTTLENECK_DISK &&
           (options->kind == LOAD_PUT || options->kind == LOAD_UPDATE);
}

static void change_policy(struct trial *trial, const struct kho_security_change *change)
{
    struct call_result result = {0};
    if (submit_security_change(&result, trial->admin, change, 0) != 0 ||
        !call_result_wait(&result, trial->admin, 60 * SIM_S) || result.status != 0)
        sim_fail(&trial->sim, "the trial cannot set its rate limit or its grant");
    call_result_fini(&result);
}

void trial_set_limit(struct trial *trial, uint64_t operations)
{
    change_policy(trial, &(struct kho_security_change){.action = KHO_SECURITY_LIMIT,
                                                       .limit = {CLUSTER_SERVICE, operations, 0}});
}

static void narrow_node(struct node *node, const struct trial_options *options)
{
    struct vdisk_faults *disk = vdisk_faults(node->disk);
    uint64_t capacity = options->capacity;

    if (options->bottleneck == BOTTLENECK_CPU)
        node->entry_ns = SIM_S * NODES / (capacity * call_costs[options->kind].entries);
    else if (writes_to_full_disks(options))
        disk->bytes_per_s = capacity * (LOAD_VALUE_MAX + node->cluster->options.alignment) *
                            call_costs[options->kind].disk_values / NODES;
    else if (options->bottleneck == BOTTLENECK_DISK)
        disk->operations_per_s = capacity * call_costs[options->kind].disk_reads / NODES;
}

static struct cluster_options cluster_options_of(const struct trial_options *trial_options)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.level = KHO_SECURITY_ENFORCED;
    options.has_service = options.has_separator = options.has_features = true;
    options.clients = trial_options->clients;
    options.net.connections_max = VNET_CONNS_MAX;
    options.memory_max = 512u << 20;
    options.footer_entries = 4096;
    options.empty_commit_ms = 1000;
    options.alignment = 512;
    if (trial_options->bottleneck == BOTTLENECK_DISK && !writes_to_full_disks(trial_options))
        options.cache_bytes_max = 1;
    return options;
}

struct trial *trial_create(const struct trial_options *options)
{
    struct trial *trial = calloc(1, sizeof *trial);
    KHO_ASSERT(trial != NULL);
    struct cluster_options cluster_options = cluster_options_of(options);
    sim_init(&trial->sim, options->seed, getenv("KHO_STORY") != NULL);
    trial->capacity = options->capacity;

    struct cluster *cluster = trial->cluster = cluster_create(&trial->sim, &cluster_options);
    if (trial->sim.failed)
        return trial;
    trial->admin = &cluster->clients[cluster_client_add(cluster)];
    sim_client_restart_as(trial->admin, &cluster->admin.crypto);
    if (options->kind != LOAD_PUT)
        load_fill(trial->admin);

    /* A short load makes the clients fetch the map and connect, before the bottleneck narrows. */
    const struct load_options load_options = {
        .kind = options->kind,
        .clients = options->clients,
        .deadline_ms = options->deadline_ms,
        .value_len = writes_to_full_disks(options) ? DISK_VALUE_LEN : SMALL_VALUE_LEN};
    load_init(&trial->load, cluster, &load_options);
    if (options->bottleneck == BOTTLENECK_LIMIT)
        trial_set_limit(trial, UINT32_MAX);
    load_run(&trial->load, options->clients, 3 * SIM_S);
    load_run(&trial->load, 0, SIM_S);

    if (options->bottleneck == BOTTLENECK_LIMIT)
        trial_set_limit(trial, options->capacity * call_costs[options->kind].operations / NODES);
    for (uint32_t i = 0; i < NODES; i++)
        narrow_node(&cluster->nodes[i], options);
    trial_recover(trial, 60);
    return trial;
}

void trial_destroy(struct trial *trial)
{
    cluster_destroy(trial->cluster);
    sim_fini(&trial->sim);
    free(trial);
}

void trial_add_bystander(struct trial *trial)
{
    struct cluster *cluster = trial->cluster;
    const struct kho_security_change change = {
        .action = KHO_SECURITY_GRANT,
        .grant = {"bystander", "test", 1, CLUSTER_SERVICE_RIGHTS, FAKE_FOREVER_S}};
    change_policy(trial, &change);

    uint32_t index = cluster_client_add(cluster);
    fake_crypto_init(&trial->bystander, KHO_ROLE_SERVICE, "bystander", 0);
    sim_client_restart_as(&cluster->clients[index], &trial->bystander.crypto);

    struct load_options options = {.kind = LOAD_GET,
                                   .first_client = index,
                                   .clients = 1,
                                   .deadline_ms = 1000,
                                   .value_len = SMALL_VALUE_LEN,
                                   .first_key = 1u << 30};
    load_init(&trial->bystander_gets, cluster, &options);
    load_set_rate(&trial->bystander_gets, trial->load.options.kind != LOAD_PUT);
    options.kind = LOAD_PUT;
    load_init(&trial->bystander_puts, cluster, &options);
    load_set_rate(&trial->bystander_puts, 1);
}

uint32_t trial_offer(struct trial *trial, uint32_t percent, uint32_t seconds)
{
    struct load_counts counts =
        load_run(&trial->load, trial->capacity * percent / 100, seconds * SIM_S);
    return (uint32_t)(100 * counts.good / seconds / trial->capacity);
}

uint32_t trial_recover(struct trial *trial, uint32_t seconds_max)
{
    uint32_t abnormal_until_s = 0;
    for (uint32_t s = 1; s <= abnormal_until_s + NORMAL_SECONDS && abnormal_until_s < seconds_max;
         s++) {
        trial_offer(trial, NORMAL_PERCENT, 1);
        const struct load_counts *counts = &trial->load.counts;
        if (counts->failed > 0 || counts->good_ns >= counts->good * NORMAL_CALL_NS)
            abnormal_until_s = s;
    }
    return (uint32_t)kho_min(abnormal_until_s, seconds_max);
}
