/* fill.c: the check of a full cluster (fill.h).
 *
 * Each disk gets a different size, and several batches are in flight at once, so the replicas fill
 * up at different moments and differ in their last records. The collection "bulk" takes that load.
 * The history does not track its keys, each of which is put once, with a value that follows from
 * its number. */
#include "tests/sim/workload/fill.h"

#include "client/lib/base/context.h"
#include "tests/sim/workload/actions/consumers.h"
#include "tests/sim/workload/actions/faults_disk.h"
#include "tests/sim/workload/verdict.h"

enum { BATCH = 8, DEPTH = 3, VALUE_BYTES = 12000, RECORDS_MAX = 1 << 16, RESERVE_SEGMENTS = 4 };
enum { DEADLINE_MS = 30000 };

/* What a get of a record must return. */
enum expectation { EXPECT_NOTHING, EXPECT_VALUE, EXPECT_EITHER };

struct fill {
    struct workload *w;
    struct kho_random rng;
    struct sim_client *admin;
    uint32_t count;
    uint8_t expected[RECORDS_MAX]; /* enum expectation */
};

/* A call on BATCH records. */
struct batch {
    uint32_t numbers[BATCH];
    uint8_t values[BATCH][VALUE_BYTES];
    struct kho_item items[BATCH];
    struct call_result result;
};

bool fill_is_quick(const struct plan *plan, const struct cluster_options *options)
{
    return !plan->unsurvivable && !plan->at_memory_limit && options->segment_bytes <= 2 << 20;
}

static void batch_start(struct fill *fill, struct batch *batch, enum client_verb verb,
                        uint32_t first, uint32_t stride)
{
    batch->result = (struct call_result){0};
    for (uint32_t i = 0; i < BATCH; i++) {
        struct kho_random rng;
        batch->numbers[i] = first + i * stride;
        kho_random_init(&rng, batch->numbers[i] + 1);
        for (size_t at = 0; at < VALUE_BYTES; at += 8)
            kho_store64(batch->values[i] + at, kho_random_next(&rng));
        batch->items[i] = (struct kho_item){.key = &batch->numbers[i],
                                            .key_len = sizeof *batch->numbers,
                                            .value = verb == CLIENT_PUT ? batch->values[i] : NULL,
                                            .value_len = verb == CLIENT_PUT ? VALUE_BYTES : 0};
    }
    if (submit_records(&batch->result, fill->admin, verb, "bulk", batch->items, BATCH,
                       DEADLINE_MS) != 0)
        sim_fail(fill->w->sim, "full cluster: a call does not start");
}

/* Waits for a call, and returns true if it has completed with the status 0. */
static bool await(struct fill *fill, struct call_result *result, int submitted, const char *what)
{
    struct sim *sim = fill->w->sim;
    if (!sim->failed && (submitted != 0 || !call_result_wait(result, fill->admin, 600 * SIM_S) ||
                         result->status != 0))
        sim_fail(sim, "full cluster: %s fails with %d", what,
                 submitted != 0 ? submitted : result->status);
    return !sim->failed;
}

/* Waits for a batch, whose records have their own statuses. Returns false if the run has failed. */
static bool batch_wait(struct fill *fill, struct batch *batch)
{
    struct sim *sim = fill->w->sim;
    if (!sim->failed && (!call_result_wait(&batch->result, fill->admin, 600 * SIM_S) ||
                         batch->result.count != BATCH))
        sim_fail(sim, "full cluster: a call does not complete");
    return !sim->failed;
}

static bool is_member(struct workload *w, const struct node *node)
{
    return workload_map_index(w, workload_newest_map(w), node) >= 0;
}

/* Restarts a node without a fault. Earlier damage can make a file stray, which would hold up the
 * erasure, so the admin deletes that as the node's warning asks. */
static void restart(struct workload *w, struct node *node)
{
    for (bool has_stray = true; has_stray && !w->sim->failed;) {
        node_kill(node);
        for (const struct node_shard *s = node->shards; s < node->shards + node->shard_count; s++)
            if (s->stray_segment != 0 && vdisk_ever_damaged(s->disk))
                vdisk_unlink(s->disk,
                             (struct file_name){.kind = FILE_SEGMENT, .id = s->stray_segment});

        node_start(node);
        if (!node_wait_serving(node, 900 * SIM_S))
            sim_fail(w->sim, "full cluster: %s does not start: %s", node->name, node->failure);

        has_stray = false;
        for (const struct node_shard *s = node->shards; s < node->shards + node->shard_count; s++)
            has_stray |= s->stray_segment != 0 && vdisk_ever_damaged(s->disk);
    }
}

/* Restarts the members with a reserve and compaction, and leaves each disk a little room. */
static void shrink_disks(struct fill *fill)
{
    struct workload *w = fill->w;
    struct cluster_options *options = &w->cluster->options;
    options->reserve_bytes = RESERVE_SEGMENTS * options->segment_bytes;
    options->compact_rate = 64 << 20;
    for (struct node *node = w->cluster->nodes; node < w->cluster->nodes + options->nodes; node++) {
        if (!is_member(w, node))
            continue;
        restart(w, node);
        for (uint32_t k = 0; k < options->shards; k++)
            vdisk_faults(node->shards[k].disk)->space_max =
                vdisk_space_used(node->shards[k].disk) + options->reserve_bytes +
                rng_between(&fill->rng, options->segment_bytes / 2, 3 * options->segment_bytes);
    }
}

/* Notes the outcomes of a batch of puts. Returns how many were refused for lack of space. */
static uint32_t note_puts(struct fill *fill, const struct batch *batch)
{
    uint32_t refused = 0;
    for (uint32_t i = 0; i < BATCH; i++) {
        const struct kho_result *result = &batch->result.results[i];
        refused += result->status == KHO_ENOSPACE;
        if (result->outcome != KHO_NOT_APPLIED)
            fill->expected[batch->numbers[i]] = result->status == 0 ? EXPECT_VALUE : EXPECT_EITHER;
    }
    return refused;
}

/* Waits until slow replicas lag by less than a segment. A reserve covers only the puts that are
 * under way, and a client's default limit for those is less than a segment of the default size. */
static void await_slow_replicas(struct fill *fill)
{
    struct cluster *cluster = fill->w->cluster;
    while (fill->admin->client->retained_bytes > cluster->options.segment_bytes &&
           !fill->w->sim->failed)
        cluster_run(cluster, SIM_S / 100);
}

/* Puts records until most of them are refused. */
static void load(struct fill *fill, struct batch batches[DEPTH])
{
    struct sim *sim = fill->w->sim;
    for (uint32_t refused = 0; refused <= DEPTH * BATCH / 2 && !sim->failed;) {
        if (fill->count + (DEPTH + 2) * BATCH > RECORDS_MAX)
            sim_fail(sim, "full cluster: the disks do not fill");
        await_slow_replicas(fill);
        refused = 0;
        for (uint32_t i = 0; i < DEPTH; i++, fill->count += BATCH)
            batch_start(fill, &batches[i], CLIENT_PUT, fill->count, 1);
        for (uint32_t i = 0; i < DEPTH; i++) {
            refused += batch_wait(fill, &batches[i]) ? note_puts(fill, &batches[i]) : 0;
            call_result_fini(&batches[i].result);
        }
    }
    sim_trace(sim, "full cluster: the disks are full after %u puts", fill->count);
}

static void read_all(struct fill *fill, struct batch *batch)
{
    struct sim *sim = fill->w->sim;
    for (uint32_t first = 0; first < fill->count && !sim->failed; first += BATCH) {
        batch_start(fill, batch, CLIENT_GET, first, 1);
        for (uint32_t i = 0; i < BATCH && batch_wait(fill, batch); i++) {
            const struct kho_result *result = &batch->result.results[i];
            bool found = result->status == 0 && result->value_len == VALUE_BYTES &&
                         memcmp(result->value, batch->values[i], VALUE_BYTES) == 0;
            if ((!found && result->status != KHO_ENOTFOUND) ||
                fill->expected[first + i] == (found ? EXPECT_NOTHING : EXPECT_VALUE))
                sim_fail(sim, "full cluster: the get of record %u gives %d", first + i,
                         result->status);

            /* A put in doubt may still take effect after a get has not found it. */
            if (found)
                fill->expected[first + i] = EXPECT_VALUE;
        }
        call_result_fini(&batch->result);
    }
}

/* Lists the collection, as a backup or a mirror's first copy does. */
static void list_all(struct fill *fill)
{
    struct kho_cursor cursor = {{0}};
    for (bool done = false; !done;) {
        struct call_result page = {0};
        int submitted = submit_list(&page, fill->admin, "bulk", &cursor, 256, 0, DEADLINE_MS);
        done = !await(fill, &page, submitted, "a listing") || page.list_done;
        cursor = page.next_cursor;
        call_result_fini(&page);
    }
}

/* Deletes every `stride`-th record. */
static void delete_scattered(struct fill *fill, struct batch *batch, uint32_t stride)
{
    struct sim *sim = fill->w->sim;
    for (uint32_t at = 0; at + BATCH * stride <= fill->count && !sim->failed;
         at += BATCH * stride) {
        batch_start(fill, batch, CLIENT_DEL, at, stride);
        for (uint32_t i = 0; i < BATCH && batch_wait(fill, batch); i++) {
            if (batch->result.results[i].status != 0)
                sim_fail(sim, "full cluster: a delete fails with %d",
                         batch->result.results[i].status);
            fill->expected[batch->numbers[i]] = EXPECT_NOTHING;
        }
        call_result_fini(&batch->result);
    }
}

/* Returns a member that the cluster can do without, or NULL. If a disk was ever damaged, it must be
 * that node, because it may have damage that nobody has found yet. */
static struct node *pick_absentee(struct fill *fill)
{
    struct workload *w = fill->w;
    const struct map *map = workload_newest_map(w);
    if (map->replicas < 3)
        return NULL;
    for (uint32_t i = 0; i < map->node_count; i++)
        for (uint32_t k = 0; k < w->cluster->options.shards; k++)
            if (vdisk_ever_damaged(workload_node_at(w, map, i)->shards[k].disk))
                return workload_node_at(w, map, i);
    return workload_node_at(w, map, (uint32_t)rng_below(&fill->rng, map->node_count));
}

/* Checks what needs only a quorum, while a node is down. */
static void check_quorum_work(struct fill *fill, struct batch *batch)
{
    struct workload *w = fill->w;
    struct node *absentee = pick_absentee(fill);
    if (absentee != NULL)
        node_kill(absentee);

    if (rng_below(&fill->rng, 2) == 0)
        list_all(fill);
    read_all(fill, batch);
    verdict_read_all(w, fill->admin, true);

    /* The buggy client's last check moves the versions so far ahead that cursors mean nothing. */
    if (!w->sim->failed && !w->injectors[SIM_FAULT_bad_request].enabled)
        consumers_catch_up(w, fill->admin, CONSUMERS_HEALED);
    delete_scattered(fill, batch, (uint32_t)rng_between(&fill->rng, 12, 60));

    if (absentee == NULL || w->sim->failed)
        return;
    node_start(absentee);
    if (!node_wait_serving(absentee, 900 * SIM_S))
        sim_fail(w->sim, "full cluster: %s does not start: %s", absentee->name, absentee->failure);
}

/* Returns true if a receipt waits for a node. The directories that faults have wiped do not count.
 */
static bool awaits_node(const struct kho_receipt *receipt)
{
    for (size_t i = 0; i < receipt->node_count; i++)
        if (receipt->nodes[i].wait != KHO_WAIT_NOTHING &&
            receipt->nodes[i].wait != KHO_WAIT_LOST_DIRECTORY)
            return true;
    return false;
}

/* Erases the first record, and waits until all nodes have signed the receipt. */
static void check_erasure(struct fill *fill)
{
    static const uint32_t number = 0;
    const struct kho_item item = {.key = &number, .key_len = sizeof number};
    const struct kho_erasure erasure = {"bulk", &item, 1, .flags = KHO_ERASE_ACCEPT_ABSENT};
    struct call_result call = {0};
    int submitted = submit_erase(&call, fill->admin, &erasure, DEADLINE_MS);
    fill->expected[number] = EXPECT_NOTHING;

    for (int tries = 0; await(fill, &call, submitted, "an erasure") && awaits_node(call.receipt);
         tries++) {
        struct call_result previous = call;
        if (tries == 60)
            sim_fail(fill->w->sim, "full cluster: the receipt of an erasure stays open");
        cluster_run(fill->w->cluster, 2 * SIM_S);
        call = (struct call_result){0};
        submitted = submit_receipt_advance(&call, fill->admin, previous.receipt, KHO_ERASE_NOW,
                                           DEADLINE_MS);
        (void)await(fill, &call, submitted, "an erasure");
        call_result_fini(&previous);
    }
    call_result_fini(&call);
}

/* Lets a standby take the place of a member, which needs no room on the others. */
static void check_replacement(struct fill *fill)
{
    struct workload *w = fill->w;
    const struct map *map = workload_newest_map(w);
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++) {
        const struct node *standby = &w->cluster->nodes[n];
        if (is_member(w, standby) || (w->member_mask >> n & 1) != 0 || !node_serving(standby) ||
            (w->ever_weak_mask >> n & 1) != 0 || w->cluster->options.machines)
            continue;

        char address[32];
        snprintf(address, sizeof address, "%s:%u", standby->name, VNET_PORT + n);
        const uint32_t index = (map->authority + 1) % map->node_count;
        struct map_node replaced;
        map_node(map, index, &replaced);
        const struct kho_node_change change = {.verb = KHO_NODE_REPLACE,
                                               .name = workload_node_at(w, map, index)->name,
                                               .replacement = standby->name,
                                               .address = address};
        const uint64_t id = map_changes_begin(&w->map_changes);
        map_changes_add(&w->map_changes, MAP_FIELD_NODE, standby->name, 1);
        map_changes_add(&w->map_changes, MAP_FIELD_DRAINS, standby->name, 0);
        map_changes_add(&w->map_changes, MAP_FIELD_WEIGHT, standby->name, replaced.weight);
        map_changes_add(&w->map_changes, MAP_FIELD_DRAINS, change.name, 1);

        struct call_result call = {0};
        if (await(fill, &call, submit_node_change(&call, fill->admin, &change, DEADLINE_MS),
                  "a replacement")) {
            map_changes_succeeded(&w->map_changes, id);
            verdict_repair(w, fill->admin);
        }
        call_result_fini(&call);
        w->checked.full_replacements++;
        return;
    }
}

void fill_check(struct workload *w)
{
    struct fill *fill = calloc(1, sizeof *fill);
    struct batch *batches = calloc(DEPTH, sizeof *batches);
    struct call_result created = {0};
    KHO_ASSERT(fill != NULL && batches != NULL);
    fill->w = w;
    sim_rng(w->sim, "fill", 0, &fill->rng);

    /* A node whose clock is a day behind refuses signed maps. */
    for (uint32_t i = 0; i < w->cluster->client_count; i++)
        sim_client_crash(&w->cluster->clients[i]);
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        if (w->plan.security != RUN_SECURITY_OFF && w->cluster->nodes[i].skew_ms < 0)
            node_set_skew(&w->cluster->nodes[i], 0);

    shrink_disks(fill);
    w->cluster->options.inflight_bytes_max = w->cluster->options.retained_bytes_max = 64 << 20;
    fill->admin = &w->cluster->clients[cluster_client_add(w->cluster)];
    verdict_repair(w, fill->admin);
    (void)await(fill, &created,
                submit_collection_create(&created, fill->admin, "bulk", DEADLINE_MS),
                "the creation of a collection");
    call_result_fini(&created);
    load(fill, batches);

    if (!w->sim->failed)
        check_quorum_work(fill, batches);
    if (!w->sim->failed)
        verdict_repair(w, fill->admin);
    if (!w->sim->failed && w->plan.security != RUN_SECURITY_OFF)
        check_erasure(fill);
    if (!w->sim->failed)
        check_replacement(fill);
    read_all(fill, batches);
    w->checked.full_clusters++;

    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        disk_heal(&w->cluster->nodes[i]);
    cluster_run(w->cluster, 2 * SIM_S);
    free(batches);
    free(fill);
}
