/* trial.c: owns the cluster of a trial, and derives its bottleneck from the capacity (trial.h). */
#include "tests/sim/load/trial.h"

#include "client/lib/feed/feed.h"

enum {
    NODES = 3,
    SMALL_VALUE_LEN = 100,
    /* With larger values, a bandwidth goes to them rather than to headers, padding and audit. */
    RECORD_OVERHEAD = 512,
    LARGE_VALUE_LEN = (16 << 10) - RECORD_OVERHEAD,
    NORMAL_PERCENT = 60,
    NORMAL_SECONDS = 5
};
static const uint64_t NORMAL_CALL_NS = 250 * SIM_MS;

/* What one record of a call costs on all nodes together. A get asks two nodes, and a put asks all
 * three twice. The same two nodes list every group, so the third counts as if it did too. Each
 * reads 16 entries, which are mostly neighbours on the disk. An update transfers a large value
 * seven times: its get reads it, and each node writes it, and later reads it again to compact the
 * segment. */
static const struct {
    uint32_t operations, entries, disk_reads, disk_values;
} call_costs[LOAD_KINDS] = {
    [LOAD_GET] = {2, 2, 1, 0},    [LOAD_PUT] = {6, 6, 0, 3},
    [LOAD_UPDATE] = {8, 8, 1, 7}, [LOAD_LIST] = {3 * (1 + 16), 3, 4, 0},
    [LOAD_APPEND] = {3, 3, 0, 3},
};

static bool writes_to_full_disks(const struct trial_options *options)
{
    return options->bottleneck == BOTTLENECK_DISK && call_costs[options->kind].disk_values != 0;
}

/* Replaces the zeros of a shape with their meanings. */
static struct trial_shape shape_complete(const struct trial_options *options,
                                         struct trial_shape shape)
{
    bool needs_bandwidth = writes_to_full_disks(options) || options->bottleneck == BOTTLENECK_LINK;
    if (shape.value_len == 0)
        shape.value_len = needs_bandwidth ? LARGE_VALUE_LEN : SMALL_VALUE_LEN;
    shape.batch = (uint32_t)kho_max(shape.batch, 1);
    return shape;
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

static void narrow_node(struct node *node, const struct trial_options *options,
                        struct trial_shape shape)
{
    struct vdisk_faults *disk = vdisk_faults(node->disk);
    uint64_t records = (uint64_t)options->capacity * shape.batch;
    uint64_t record_bytes = shape.value_len + RECORD_OVERHEAD + node->cluster->options.alignment;

    /* A put that overwrites a key causes as much compaction as an update. */
    uint32_t disk_values = call_costs[shape.keys != 0 ? LOAD_UPDATE : options->kind].disk_values;

    if (options->bottleneck == BOTTLENECK_CPU)
        node->entry_ns = SIM_S * NODES / (records * call_costs[options->kind].entries);
    else if (writes_to_full_disks(options))
        disk->bytes_per_s = records * record_bytes * disk_values / NODES;
    else if (options->bottleneck == BOTTLENECK_DISK)
        disk->operations_per_s = records * call_costs[options->kind].disk_reads / NODES;
}

static void narrow(struct trial *trial, const struct trial_options *options,
                   struct trial_shape shape)
{
    uint64_t records = (uint64_t)options->capacity * shape.batch;
    if (options->bottleneck == BOTTLENECK_LIMIT)
        trial_set_limit(trial, records * call_costs[options->kind].operations / NODES);
    if (options->bottleneck == BOTTLENECK_LINK)
        vnet_options(trial->cluster->net)->uplink_bytes_per_s =
            records * (shape.value_len + RECORD_OVERHEAD) * NODES;
    for (uint32_t i = 0; i < NODES; i++)
        narrow_node(&trial->cluster->nodes[i], options, shape);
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
    return trial_create_shaped(options, (struct trial_shape){0});
}

struct trial *trial_create_shaped(const struct trial_options *options, struct trial_shape shape)
{
    shape = shape_complete(options, shape);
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
    if (options->kind != LOAD_PUT && options->kind != LOAD_APPEND)
        load_fill(trial->admin);

    /* A short load makes the clients fetch the map and connect, before the bottleneck narrows. */
    const struct load_options load_options = {
        .kind = options->kind,
        .clients = options->clients,
        .deadline_ms = options->deadline_ms,
        .cancel_ms = shape.cancel_ms,
        .value_len = (uint32_t)kho_min(shape.value_len, LARGE_VALUE_LEN),
        .keys = shape.keys,
        .flushes = shape.flushes};
    load_init(&trial->load, cluster, &load_options);
    if (options->bottleneck == BOTTLENECK_LIMIT)
        trial_set_limit(trial, UINT32_MAX);
    load_run(&trial->load, options->clients, 3 * SIM_S);
    load_run(&trial->load, 0, SIM_S);

    trial->load.options.batch = shape.batch;
    trial->load.options.value_len = shape.value_len;
    narrow(trial, options, shape);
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

static void consume_page(struct call_result *page, void *arg)
{
    struct trial_consumer *consumer = arg;
    bool crashed = page->crashed;
    consumer->records += page->count;
    call_result_fini(page);

    *page = (struct call_result){.on_done = consume_page, .arg = consumer};
    if (!crashed && submit_feed(page, consumer->sim_client, consumer->feed, 0) != 0)
        sim_fail(consumer->sim_client->cluster->sim, "the trial's consumer cannot read its feed");
}

void trial_add_consumer(struct trial *trial)
{
    struct cluster *cluster = trial->cluster;
    struct trial_consumer *consumer = &trial->consumer;
    consumer->sim_client = &cluster->clients[cluster_client_add(cluster)];
    sim_client_restart_as(consumer->sim_client, &cluster->admin.crypto);

    if (client_feed_open(consumer->sim_client->client, "records", NULL,
                         (struct kho_feed_options){.headers_only = 1}, &consumer->feed) != 0)
        sim_fail(&trial->sim, "the trial's consumer cannot open its feed");
    else
        consume_page(&consumer->page, consumer);
}

uint32_t trial_offer(struct trial *trial, uint32_t percent, uint32_t seconds)
{
    struct load_counts counts =
        load_run(&trial->load, trial->capacity * percent / 100, seconds * SIM_S);
    return (uint32_t)(100 * counts.good / seconds / trial->capacity);
}

uint32_t trial_recover(struct trial *trial, uint32_t seconds_max)
{
    uint64_t normal_ns = kho_max(NORMAL_CALL_NS, 4 * SIM_S / trial->capacity);
    uint32_t abnormal_until_s = 0;
    for (uint32_t s = 1; s <= abnormal_until_s + NORMAL_SECONDS && abnormal_until_s < seconds_max;
         s++) {
        trial_offer(trial, NORMAL_PERCENT, 1);
        const struct load_counts *counts = &trial->load.counts;
        if (counts->failed > 0 || counts->good_ns >= counts->good * normal_ns)
            abnormal_until_s = s;
    }
    return (uint32_t)kho_min(abnormal_until_s, seconds_max);
}
