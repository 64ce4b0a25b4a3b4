/* cluster.c: the simulated driver for nodes. cluster_client.c is the driver for clients,
 * cluster_datadir.c manipulates data directories, and cluster_check.c checks the shards.
 *
 * Completions are queued and delivered in the next step, up to 10 microseconds later, so that a
 * step collects several inputs as a real one does. Each event carries the node's generation and is
 * ignored if the node has stopped or restarted since. */
#include "tests/sim/cluster/cluster.h"

#include "tests/sim/cluster/cluster_internal.h"
#include "tests/sim/cluster/raw_conn.h"
#include "tests/sim/cluster/sweep_check.h"
#include "tests/sim/disk/medium_file.h"
#include <internal/base/queue_times.h>
#include <internal/proto/map.h>

/* --- Time ------------------------------------------------------------------------------------- */

uint64_t cluster_wall_clock_ms(const struct cluster *cluster, int64_t skew_ms)
{
    return (uint64_t)((int64_t)(cluster->wall_ms + cluster->sim->now_ns / SIM_MS) + skew_ms);
}

struct kho_now node_now(const struct node *node)
{
    /* Each node's monotonic clock gets its own offset, because the clocks of real machines are
     * unrelated. */
    return (struct kho_now){.mono_ns =
                                node->cluster->sim->now_ns + UINT64_C(1000) * node->index * SIM_S,
                            .wall_ms = cluster_wall_clock_ms(node->cluster, node->skew_ms)};
}

void node_set_skew(struct node *node, int64_t skew_ms)
{
    node->clock_changes += skew_ms != node->skew_ms;
    node->skew_ms = skew_ms;
}

uint64_t monotonic_to_virtual(uint64_t mono_ns, struct kho_now now, uint64_t now_ns)
{
    return mono_ns <= now.mono_ns ? now_ns : now_ns + (mono_ns - now.mono_ns);
}

/* --- Operations and events of a node ---------------------------------------------------------- */

static void node_step(void *owner, uint64_t generation);
static void node_tick(void *owner, uint64_t generation);

static uint64_t paused_until(const struct node *node)
{
    return node->paused_until > node->cluster->sim->now_ns ? node->paused_until : 0;
}

static void node_step_soon(struct node *node)
{
    if (node->step_scheduled || !node->up)
        return;
    node->step_scheduled = true;
    sim_after(node->cluster->sim, rng_below(&node->rng, 10 * SIM_US), node_step, node,
              node->generation);
}

struct ledger *shard_ledger(const struct node_shard *s)
{
    struct ledger *ledger = vdisk_ledger(s->disk);
    ledger_advance(ledger, s->node->cluster->sim->now_ns, s->node->paused_until);
    return ledger;
}

/* Delivers the completed operations to the shard. */
static void deliver_completions(struct node_shard *s)
{
    struct queue *link;
    while ((link = queue_pop(&s->completed_ops)) != NULL) {
        struct op *op = KHO_CONTAINER_OF(link, struct op, link);
        ledger_completed(shard_ledger(s), op);
        CLUSTER_OBSERVE(s->node->cluster, completed, s, op);
        shard_completed(s->shard, op, node_now(s->node));
    }
}

/* Returns true if the store has logged the end of its recovery. */
static bool drain_log_events(struct node_shard *s)
{
    struct node *node = s->node;
    struct event event;
    bool recovered = false;
    while (shard_next_event(s->shard, &event)) {
        sim_trace(node->cluster->sim, "%s.%u: [%u] %s", node->name, s->number, event.level,
                  event.text);
        if (node->cluster->on_event != NULL)
            node->cluster->on_event(node, &event);
        s->damage_logged |= strstr(event.text, " is damaged;") != NULL;
        if (strstr(event.text, " is not in the manifest") != NULL)
            s->stray_segment = strtoull(event.text + strlen("segment-"), NULL, 16);
        recovered |= strstr(event.text, " is ready: ") != NULL;
        if (event.level != EVENT_ERROR)
            continue;
        if (strstr(node->failure, "cannot start") == NULL) /* later errors would hide the cause */
            snprintf(node->failure, sizeof node->failure, "%s", event.text);
        snprintf(s->failure, sizeof s->failure, "%s", event.text);
    }
    return recovered;
}

/* Tracks the zeroing of files. Returns true if `op` syncs a file that has just been zeroed and a
 * crash is planned for that moment. Until the sync completes, a power cut may bring the file's old
 * contents back. */
static bool zeroing_unsynced(struct node_shard *s, const struct op *op)
{
    if (op->kind == OP_ALLOCATE && (op->flags & OP_ALLOCATE_ZEROS) != 0)
        s->zeroing_file = op->file + 1;
    if (op->kind != OP_SYNC || s->zeroing_file != op->file + 1)
        return false;
    s->zeroing_file = 0;
    return s->node->crash_on_zeroing;
}

/* Returns true if a crash is planned after this operation. */
static bool crash_is_planned(struct node_shard *s, const struct op *op)
{
    struct node *node = s->node;
    bool zeros = zeroing_unsynced(s, op);
    if (node->cluster->may_crash == NULL)
        return false;
    if (zeros) {
        node->crash_is_power_cut = true;
        return true;
    }
    if (node->crash_after_ops == 0 || (node->crash_op_kind != 0 && op->kind != node->crash_op_kind))
        return false;
    node->crash_after_ops -= node->crash_after_ops > 1;
    return node->crash_after_ops == 1;
}

static void submit_queued_ops(struct node_shard *s)
{
    struct node *node = s->node;
    struct cluster *cluster = node->cluster;
    struct op *op;
    while (!node->crash_due && (op = shard_next_op(s->shard)) != NULL) {
        queue_init(&op->link);
        CLUSTER_OBSERVE(cluster, submitted, s, op);
        if (op->kind >= OP_SEND) {
            vnet_node_op(node->cluster->net, node->index, op);
        } else {
            shard_check_disk_op(s, op);
            ledger_submitted(shard_ledger(s), op);
            vdisk_submit(s->disk, op);
        }
        if (node->cluster->sim->failed)
            return;
        if (crash_is_planned(s, op) && cluster->may_crash(cluster->owner, node))
            node->crash_due = true;
    }
}

static void node_tear_down(struct node *node, bool silent)
{
    if (!node->up)
        return;
    for (uint32_t i = 0; i < node->shard_count; i++) {
        const struct node_shard *s = &node->shards[i];
        ledger_process_ended(shard_ledger(s), shard_phase(s->shard) == SHARD_STOPPED);
    }
    CLUSTER_OBSERVE(node->cluster, ending, node);
    node->wrong_keyring = NULL;
    node->up = false;
    node->generation++;
    node->step_scheduled = node->map_propagation_scheduled = false;
    node->stopping = false;
    node->crash_due = false;
    node->crash_after_ops = 0;
    node->crash_op_kind = 0;
    node->paused_until = 0;
    node->powered_off = silent;
    vnet_node_crashed(node->cluster->net, node->index, silent);
    for (uint32_t i = 0; i < node->shard_count; i++) {
        struct node_shard *s = &node->shards[i];
        drain_log_events(s);
        queue_init(&s->completed_ops);
        s->zeroing_file = 0;
        s->busy_until_ns = 0;
        shard_destroy(s->shard);
        s->shard = NULL;
    }
}

/* --- Map propagation between shards ----------------------------------------------------------- */

void cluster_report_map(struct cluster *cluster, const struct map *map, uint64_t *last_hash,
                        const struct node *node)
{
    if (cluster->on_map == NULL || map == NULL || map->hash == *last_hash)
        return;
    *last_hash = map->hash;
    cluster->on_map(cluster->owner, map, node);
}

static void node_epochs(const struct node *node, uint64_t *ret_lowest, uint64_t *ret_newest)
{
    *ret_lowest = UINT64_MAX;
    *ret_newest = 0;
    for (uint32_t i = 0; i < node->shard_count; i++) {
        uint64_t epoch = shard_epoch(node->shards[i].shard);
        *ret_lowest = kho_min(*ret_lowest, epoch);
        *ret_newest = kho_max(*ret_newest, epoch);
    }
}

/* Gives the newest map to the shards that lag. It runs some time after the first shard adopted the
 * map. */
static void node_map_propagate(void *owner, uint64_t generation)
{
    struct node *node = owner;
    const struct map *newest = NULL;
    if (node->generation != generation || !node->up)
        return;
    node->map_propagation_scheduled = false;
    for (uint32_t i = 0; i < node->shard_count; i++) {
        const struct map *map = shard_map(node->shards[i].shard);
        if (map != NULL && (newest == NULL || map->epoch > newest->epoch))
            newest = map;
    }
    for (uint32_t i = 0; newest != NULL && i < node->shard_count; i++) {
        struct shard *shard = node->shards[i].shard;
        if (shard_epoch(shard) < newest->epoch && shard_phase(shard) == SHARD_SERVING)
            shard_map_set(shard, newest->bytes, newest->length, node_now(node));
    }
    node_step_soon(node);
}

static void node_track_map_propagation(struct node *node)
{
    struct sim *sim = node->cluster->sim;
    uint64_t lowest, newest;
    node_epochs(node, &lowest, &newest);
    bool behind = lowest < newest;
    if (!behind)
        node->map_ack_deadline_ns = 0;
    else if (node->map_ack_deadline_ns == 0)
        node->map_ack_deadline_ns = sim->now_ns + SIM_S;
    bool waited = behind && sim->now_ns >= node->map_ack_deadline_ns;
    for (uint32_t i = 0; i < node->shard_count && node->shard_count > 1; i++)
        shard_map_propagated(node->shards[i].shard, waited ? newest : lowest, node_now(node));
    if (behind && !node->map_propagation_scheduled) {
        node->map_propagation_scheduled = true;
        sim_after(sim, rng_below(&node->rng, 20 * SIM_MS), node_map_propagate, node,
                  node->generation);
    }
}

/* --- Steps ------------------------------------------------------------------------------------ */

static uint64_t node_deadline(const struct node *node)
{
    uint64_t deadline = UINT64_MAX;
    for (uint32_t i = 0; i < node->shard_count; i++)
        deadline = kho_min(deadline, shard_deadline(node->shards[i].shard));
    return deadline;
}

static void node_schedule_tick(struct node *node)
{
    uint64_t deadline = node_deadline(node);
    struct sim *sim = node->cluster->sim;
    if (deadline == UINT64_MAX)
        return;
    uint64_t at = monotonic_to_virtual(deadline, node_now(node), sim->now_ns);
    if (node->tick_at > sim->now_ns && node->tick_at <= at)
        return;
    node->tick_at = kho_max(at, sim->now_ns + 1);
    sim_at(sim, node->tick_at, node_tick, node, node->generation);
}

static void run_shard_step(struct node_shard *s, struct kho_now now)
{
    enum shard_phase before = shard_phase(s->shard);
    deliver_completions(s);
    if (shard_deadline(s->shard) <= now.mono_ns)
        shard_tick(s->shard, now);
    shard_step_end(s->shard, now);

    const char *missed = sweep_check(s->shard);
    if (missed != NULL)
        sim_fail(s->node->cluster->sim, "%s.%u: the sweep would miss %s", s->node->name, s->number,
                 missed);

    submit_queued_ops(s);
    bool recovered = drain_log_events(s);
    shard_check_memory(s);
    cluster_report_map(s->node->cluster, shard_map(s->shard), &s->map_hash, s->node);
    enum shard_phase phase = shard_phase(s->shard);
    /* The store may write new commits while the shard still waits for its audit log. */
    if ((recovered || phase == SHARD_SERVING) && !vdisk_ledger(s->disk)->serving)
        shard_check_recovery(s);
    if (phase == SHARD_SERVING && s->steps++ % 32 == 0)
        shard_check_no_damage(s);
    if (phase == before)
        return;
    sim_trace(s->node->cluster->sim, "%s.%u: phase %d", s->node->name, s->number, (int)phase);
    shard_check_start(s, phase);
}

/* If one shard has failed to start, or all shards have stopped, takes the node down and returns
 * true. */
static bool node_exit_if_finished(struct node *node)
{
    struct sim *sim = node->cluster->sim;
    uint32_t stopped = 0;
    bool failed = false;
    for (uint32_t i = 0; i < node->shard_count; i++) {
        const struct node_shard *s = &node->shards[i];
        enum shard_phase phase = shard_phase(s->shard);
        failed = failed || phase == SHARD_FAILED;
        stopped += phase == SHARD_STOPPED;
        if (phase == SHARD_STOPPED && vdisk_busy(s->disk))
            sim_fail(sim, "%s: stopped with operations in flight", node->name);
    }
    if (!failed && stopped < node->shard_count)
        return false;
    bool had_wrong_keys = node->wrong_keyring != NULL;
    node->failed_starts += failed;
    node_tear_down(node, false);
    for (uint32_t i = 0; i < node->shard_count; i++)
        vdisk_crash(node->shards[i].disk, VDISK_KILL);
    if (had_wrong_keys && failed)
        node_start(node);
    return true;
}

static void node_step(void *owner, uint64_t generation)
{
    struct node *node = owner;
    struct sim *sim = node->cluster->sim;
    if (node->generation != generation || !node->up)
        return;
    if (paused_until(node) > 0) {
        sim_at(sim, paused_until(node), node_step, node, generation);
        return;
    }
    node->step_scheduled = false;
    bool more = false;
    for (uint32_t i = 0; i < node->shard_count && !sim->failed && !node->crash_due; i++) {
        run_shard_step(&node->shards[i], node_now(node));
        more = more || !queue_empty(&node->shards[i].completed_ops);
    }
    if (sim->failed)
        return;
    if (node->crash_due) {
        /* Operations that the shards queued after the crash point are never performed. */
        node->crash_on_zeroing = false;
        sim_fault(sim, SIM_FAULT_kill_step);
        if (node->crash_is_power_cut)
            node_power_cut(node);
        else
            node_kill(node);
        return;
    }
    if (node_exit_if_finished(node))
        return;
    node_track_map_propagation(node);
    if (more)
        node_step_soon(node);
    node_schedule_tick(node);
}

static void node_tick(void *owner, uint64_t generation)
{
    struct node *node = owner;
    if (node->generation == generation)
        node_step_soon(node);
}

static void on_disk_completion(void *owner, struct op *op)
{
    struct node_shard *s = owner;
    queue_push(&s->completed_ops, &op->link);
    node_step_soon(s->node);
}

/* --- Network callbacks ------------------------------------------------------------------------ */

static struct node *node_of(void *owner, uint32_t index)
{
    return &((struct cluster *)owner)->nodes[index];
}

/* Returns the shard that owns a connection. */
static struct node_shard *shard_of(struct node *node, int32_t conn)
{
    KHO_ASSERT(conn >= 0 && conn < VNET_CONNS_MAX);
    return &node->shards[node->shard_of[conn]];
}

static uint64_t net_node_paused_until(void *owner, uint32_t index)
{
    return paused_until(node_of(owner, index));
}
static int net_node_listening(void *owner, uint32_t index)
{
    struct node *node = node_of(owner, index);
    if (!node->up)
        return node->powered_off ? -1 : 0;
    if (paused_until(node) > 0 && !node->accepts_paused)
        return -1;
    return node_serving(node);
}
static void net_node_accepted(void *owner, uint32_t index, uint32_t client,
                              const struct principal *peer, int32_t conn,
                              const struct wire_hello_client *hello)
{
    struct node *node = node_of(owner, index);
    KHO_ASSERT(conn >= 0 && conn < VNET_CONNS_MAX);
    node->shard_of[conn] = (uint8_t)(hello->shard < node->shard_count ? hello->shard : 0);
    struct node_shard *s = shard_of(node, conn);
    deliver_completions(s);
    const struct crypto *crypto =
        client == UINT32_MAX ? node->cluster->raw_crypto : node->cluster->clients[client].crypto;
    if (peer == NULL && crypto != NULL)
        peer = &crypto->self;
    if (peer != NULL && peer->role == KHO_ROLE_NONE)
        peer = NULL;
    CLUSTER_OBSERVE(node->cluster, accepted, s, conn, peer, hello);
    shard_accepted(s->shard, conn, hello, peer, node_now(node));
    node_step_soon(node);
}
static void net_node_refused(void *owner, uint32_t index, int status,
                             struct wire_hello_node *ret_hello)
{
    struct node *node = node_of(owner, index);
    shard_hello(node->shards[0].shard, node_now(node), ret_hello);
    ret_hello->status = status;
}
static size_t net_node_receive_max(void *owner, uint32_t index, int32_t conn)
{
    return shard_receive_max(shard_of(node_of(owner, index), conn)->shard, conn);
}
/* Occupies the shard's CPU for `work_ns` more. As in the real driver, a step ends if no work is
 * left, or once it has taken KHO_CPU_WAIT_NS. The shard learns only how long its steps take. */
static void cpu_add_work(struct node_shard *s, uint64_t work_ns)
{
    uint64_t now_ns = s->node->cluster->sim->now_ns;
    if (s->busy_until_ns < now_ns) {
        s->busy_until_ns = now_ns;
        s->step_ns = 0;
    }
    s->busy_until_ns += work_ns;
    s->step_ns += work_ns;

    if (s->step_ns >= KHO_CPU_WAIT_NS && s->shard != NULL) {
        shard_report_work(s->shard, s->step_ns);
        s->step_ns = 0;
    }
}
/* Gives the CPU to the connection that the shard chooses, until none waits for it. */
static void cpu_next_turn(void *owner, uint64_t generation)
{
    struct node_shard *s = owner;
    struct node *node = s->node;
    struct sim *sim = node->cluster->sim;
    if (node->generation != generation || !node->up)
        return;

    while (kho_max(s->busy_until_ns, paused_until(node)) <= sim->now_ns) {
        int32_t conn = shard_next_readable(s->shard, node_now(node));
        if (conn < 0) {
            s->turn_generation = 0;
            return;
        }
        cpu_add_work(s, vnet_take_turn(node->cluster->net, node->index, conn, node->entry_ns));
    }
    sim_at(sim, kho_max(s->busy_until_ns, paused_until(node)), cpu_next_turn, s, generation);
}
static bool net_node_readable(void *owner, uint32_t index, int32_t conn)
{
    struct node *node = node_of(owner, index);
    if (node->entry_ns == 0)
        return false;

    struct node_shard *s = shard_of(node, conn);
    shard_readable(s->shard, conn, node_now(node));
    if (s->turn_generation != node->generation) {
        s->turn_generation = node->generation;
        sim_after(node->cluster->sim, 0, cpu_next_turn, s, node->generation);
    }
    return true;
}
/* A HELLO costs as much as one entry. Real handshakes have threads of their own, so it waits only
 * for the work that has begun. The first shard stands in for the one that it names. */
static uint64_t net_node_hello_ns(void *owner, uint32_t index)
{
    struct node *node = node_of(owner, index);
    if (node->entry_ns == 0)
        return 0;

    cpu_add_work(&node->shards[0], node->entry_ns);
    return node->shards[0].busy_until_ns - node->cluster->sim->now_ns;
}
static void net_node_received(void *owner, uint32_t index, int32_t conn, const uint8_t *bytes,
                              size_t len)
{
    struct node *node = node_of(owner, index);
    struct node_shard *s = shard_of(node, conn);
    deliver_completions(s);
    CLUSTER_OBSERVE(node->cluster, received, s, conn, bytes, len);
    shard_received(s->shard, conn, bytes, len, node_now(node));
    node_step_soon(node);
}
static void net_node_disconnected(void *owner, uint32_t index, int32_t conn, int error)
{
    (void)error;
    struct node *node = node_of(owner, index);
    struct node_shard *s = shard_of(node, conn);
    deliver_completions(s);
    shard_disconnected(s->shard, conn, node_now(node));
    node_step_soon(node);
}
static void net_node_completed(void *owner, uint32_t index, struct op *op)
{
    struct node *node = node_of(owner, index);
    queue_push(&shard_of(node, op->conn)->completed_ops, &op->link);
    node_step_soon(node);
}

/* --- Starting and stopping nodes -------------------------------------------------------------- */

static void shard_cipher_init(struct node_shard *s)
{
    const struct cluster *cluster = s->node->cluster;
    struct kho_random rng;
    sim_rng(cluster->sim, "cipher",
            (uint64_t)(s->node->index << 8 | s->number) << 32 | s->node->generation, &rng);
    fake_cipher_init(&s->cipher, kho_random_next(&rng));
    if (cluster->options.observer == NULL)
        return;
    s->cipher.observe = cluster->options.observer->encrypting;
    s->cipher.argument = cluster->options.observer_arg;
}

static bool create_and_start_shard(struct node_shard *s, const struct shard_options *common,
                                   struct kho_random *rng)
{
    struct sim *sim = s->node->cluster->sim;
    struct shard_options options = *common;
    size_t count = vdisk_list(s->disk, NULL, 0);
    struct file_found *files = calloc(count + 1, sizeof *files);
    KHO_ASSERT(files != NULL);
    vdisk_list(s->disk, files, count);
    struct medium_owner owner = {
        .incarnation = s->node->incarnation, .shard = s->number, .keyring = &options.keyring};
    s->corrupt_file = medium_startup_blocking_file(s->disk, &owner);
    s->damage_logged = false;
    s->stray_segment = 0;
    s->failure[0] = '\0';
    shard_cipher_init(s);
    options.cipher = options.keyring.count > 0 ? &s->cipher.cipher : NULL;
    options.shard = s->number;
    options.seed = kho_random_next(rng);
    int rc = shard_create(&options, &s->shard);
    if (rc != 0) {
        sim_fail(sim, "%s: shard_create returned %d", s->node->name, rc);
        free(files);
        return false;
    }
    sim_trace(sim, "%s.%u: starts with %zu files", s->node->name, s->number, count);
    shard_start(s->shard, files, count, node_now(s->node));
    free(files);
    return true;
}

void node_start(struct node *node)
{
    struct cluster *cluster = node->cluster;
    struct shard_options options;
    struct kho_random rng;
    KHO_ASSERT(!node->up);
    sim_rng(cluster->sim, "boot", (uint64_t)node->index << 32 | node->generation, &rng);
    shard_options_init(&options);
    options.shard_count = node->shard_count;
    options.incarnation = node->incarnation;
    options.machine = cluster_machine(&cluster->options, node->index);
    options.boot = kho_random_id(&rng);
    options.segment_bytes = cluster->options.segment_bytes;
    options.compact_rate = cluster->options.compact_rate;
    options.scrub_ms = cluster->options.scrub_ms;
    options.tombstone_ms = cluster->options.tombstone_ms;
    options.compact_dead_percent = cluster->options.compact_dead_percent;
    options.compacts_late = cluster->options.compacts_late;
    options.alignment = cluster->options.alignment;
    options.memory_max = node->memory_max = cluster->options.memory_max;
    options.cache_bytes_max = cluster->options.cache_bytes_max;
    options.clients_max = cluster->options.clients_max;
    options.connections_max = cluster->options.net.connections_max;
    options.commits_max = cluster->options.commits_max;
    options.footer_entries = cluster->options.footer_entries;
    options.empty_commit_ms = cluster->options.empty_commit_ms;
    options.reserve_bytes = cluster->options.reserve_bytes;
    options.keyring = node->wrong_keyring != NULL ? *node->wrong_keyring : node->keyring;
    options.crypto = options.keyring.count > 0 ? node->crypto : NULL;
    if (cluster->options.audit_bytes_max > 0)
        options.audit_bytes_max = cluster->options.audit_bytes_max;
    if (cluster->options.erasure_period_ms > 0)
        options.erasure_period_ms = cluster->options.erasure_period_ms;
    for (uint32_t i = 0; i < node->shard_count; i++)
        vdisk_await_late_writes(node->shards[i].disk);
    CLUSTER_OBSERVE(cluster, starting, node);
    for (uint32_t i = 0; i < node->shard_count; i++)
        if (!create_and_start_shard(&node->shards[i], &options, &rng))
            return;
    node->up = true;
    node->generation++;
    node->powered_off = false;
    node->stopping = false;
    node->paused_until = 0;
    node->tick_at = 0;
    node->map_ack_deadline_ns = 0;
    node->failure[0] = '\0';
    /* Recovery finds the end of the log by reading until the data is no longer valid. A misdirected
     * read also returns invalid data, so recovery would mistake it for the end of the log. This
     * fault is therefore disabled at every start. */
    for (uint32_t i = 0; i < node->shard_count; i++)
        vdisk_faults(node->shards[i].disk)->misdirected_read = 0;
    vnet_node_restarted(cluster->net, node->index);
    node_step_soon(node);
}

static void crash_disks(struct node *node, enum vdisk_crash cut)
{
    for (uint32_t i = 0; i < node->shard_count; i++)
        vdisk_crash(node->shards[i].disk, cut);
}

void node_kill(struct node *node)
{
    if (!node->up)
        return;
    sim_trace(node->cluster->sim, "fault: %s is killed", node->name);
    sim_fault(node->cluster->sim, SIM_FAULT_kill);
    crash_disks(node, VDISK_KILL);
    node_tear_down(node, false);
}

void node_power_cut(struct node *node)
{
    sim_trace(node->cluster->sim, "fault: %s loses power", node->name);
    sim_fault(node->cluster->sim, SIM_FAULT_power);
    crash_disks(node, VDISK_POWER);
    node->powered_off = true;
    node_tear_down(node, true);
}

void node_stop(struct node *node)
{
    if (!node->up || node->stopping)
        return;
    sim_trace(node->cluster->sim, "fault: %s receives SIGTERM", node->name);
    sim_fault(node->cluster->sim, SIM_FAULT_stop);
    node->stopping = true;
    for (uint32_t i = 0; i < node->shard_count; i++)
        shard_stop(node->shards[i].shard, node_now(node));
    node_step_soon(node);
}

void node_reload_keys(struct node *node)
{
    for (uint32_t i = 0; i < node->shard_count; i++)
        shard_set_keyring(node->shards[i].shard, &node->keyring);
    node_step_soon(node);
}

void node_pause(struct node *node, uint64_t ns)
{
    bool was_paused = paused_until(node) > 0;
    for (uint32_t i = 0; i < node->shard_count; i++)
        (void)shard_ledger(&node->shards[i]);
    CLUSTER_OBSERVE(node->cluster, pausing, node);
    node->paused_until = ns == 0 ? 0 : kho_max(node->paused_until, node->cluster->sim->now_ns + ns);
    if (ns == 0) {
        /* The node resumes early, so events must not wait for the original end of the pause. */
        if (was_paused && node->up) {
            node->step_scheduled = false;
            node_step_soon(node);
            vnet_node_resume(node->cluster->net, node->index);
        }
        return;
    }
    sim_trace(node->cluster->sim, "fault: %s is paused for %llu ms", node->name,
              (unsigned long long)(ns / SIM_MS));
    sim_fault(node->cluster->sim, SIM_FAULT_pause);
}

bool node_serving(const struct node *node)
{
    for (uint32_t i = 0; i < node->shard_count && node->up; i++)
        if (shard_phase(node->shards[i].shard) != SHARD_SERVING)
            return false;
    return node->up;
}

bool node_wait_serving(struct node *node, uint64_t ns)
{
    uint64_t until = node->cluster->sim->now_ns + ns;
    while (!node_serving(node) && node->up && node->cluster->sim->now_ns < until &&
           !node->cluster->sim->failed)
        sim_run(node->cluster->sim, kho_min(until, node->cluster->sim->now_ns + SIM_MS), NULL);
    return node_serving(node);
}

uint64_t node_stat(const struct node *node, enum wire_stat stat)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < node->shard_count && node->up; i++)
        sum += shard_stat(node->shards[i].shard, stat);
    return sum;
}

/* --- The cluster ------------------------------------------------------------------------------ */

void cluster_options_init(struct cluster_options *options)
{
    *options = (struct cluster_options){
        .nodes = 3,
        .clients = 1,
        .shards = 1,
        .partitions = 8,
        .replicas = 3,
        .alignment = 4096,
        .commits_max = 2,
        .footer_entries = 60,
        .empty_commit_ms = 20,
        .segment_bytes = 32ull << 20,
        .compact_rate = 64ull << 20,
        .compact_dead_percent = 50,
        .tombstone_ms = KHO_DEADLINE_MAX_MS,
        .memory_max = 128ull << 20,
        .reserve_bytes = 64ull << 20,
        .deadline_ms = 10000,
        .hedge_ms = 50,
        .inflight_bytes_max = 64ull << 20,
        .retained_bytes_max = 64ull << 20,
        .net = {.delay_ns = 100 * SIM_US, .connections_max = 64, .window_bytes = 256 << 10},
        .push_first_map = true,
    };
}

static const struct vnet_callbacks net_callbacks = {
    .node_paused_until = net_node_paused_until,
    .node_listening = net_node_listening,
    .node_accepted = net_node_accepted,
    .node_refused = net_node_refused,
    .node_receive_max = net_node_receive_max,
    .node_readable = net_node_readable,
    .node_hello_ns = net_node_hello_ns,
    .node_received = net_node_received,
    .node_disconnected = net_node_disconnected,
    .node_completed = net_node_completed,
    .client_received = sim_client_received,
    .client_disconnected = sim_client_disconnected,
    .client_completed = sim_client_completed,
};

static void push_first_map(struct cluster *cluster)
{
    for (uint32_t i = 0; i < cluster->options.nodes; i++) {
        struct node *node = &cluster->nodes[i];
        if (!node_wait_serving(node, 60 * SIM_S)) {
            sim_fail(cluster->sim, "%s does not start on an empty disk: %s", node->name,
                     node->failure);
            return;
        }
        if (i >= cluster->options.nodes - cluster->options.standbys)
            continue;
        int rc = raw_map_push(node, cluster->map, cluster->map_len);
        if (rc != 0)
            sim_fail(cluster->sim, "%s refuses the first map with error %d", node->name, rc);
    }
}

static void node_shard_init(struct node *node, uint32_t number)
{
    struct cluster *cluster = node->cluster;
    struct node_shard *s = &node->shards[number];
    char name[32];
    *s = (struct node_shard){.node = node, .number = number};
    queue_init(&s->completed_ops);
    snprintf(name, sizeof name, "%s.%u", node->name, number);
    s->disk = vdisk_create(cluster->sim, name, cluster->options.alignment, on_disk_completion, s);
}

struct cluster *cluster_create(struct sim *sim, const struct cluster_options *options)
{
    struct cluster *cluster = calloc(1, sizeof *cluster);
    KHO_ASSERT(cluster != NULL && options->nodes <= VNET_NODES_MAX);
    KHO_ASSERT(options->shards >= 1 && options->shards <= NODE_SHARDS_MAX);
    KHO_ASSERT(options->net.connections_max <= VNET_CONNS_MAX);
    cluster->sim = sim;
    cluster->options = *options;
    kho_random_init(&cluster->random, sim->seed * 31 + 7);
    cluster->wall_ms = 1700000000000ull;
    cluster->id = kho_random_id(&cluster->random);
    cluster->map_seed =
        options->map_seed != 0 ? options->map_seed : kho_random_next(&cluster->random);
    cluster->net = vnet_create(sim, &options->net, &net_callbacks, cluster);
    if (options->etcd)
        cluster->etcd = vetcd_create(sim, sim_client_etcd_reported, cluster);
    fake_crypto_init(&cluster->admin, KHO_ROLE_ADMIN, "admin", 0);
    fake_crypto_init(&cluster->service, KHO_ROLE_SERVICE, CLUSTER_SERVICE, 0);
    cluster->raw_crypto = options->level != KHO_SECURITY_OFF ? &cluster->admin.crypto : NULL;
    for (uint32_t i = 0; i < options->nodes; i++) {
        struct node *node = &cluster->nodes[i];
        *node = (struct node){.cluster = cluster, .index = i};
        snprintf(node->name, sizeof node->name, "n%u", i);
        fake_crypto_init(&node->credentials, KHO_ROLE_NODE, node->name, 0);
        node->crypto = options->level != KHO_SECURITY_OFF ? &node->credentials.crypto : NULL;
        if (options->level != KHO_SECURITY_OFF)
            fake_keyring_add(&node->keyring, i);
        sim_rng(sim, "node", i, &node->rng);
        node->incarnation = kho_random_id(&cluster->random);
        node->shard_count = options->shards;
        for (uint32_t k = 0; k < options->shards; k++)
            node_shard_init(node, k);
        node->disk = node->shards[0].disk;
        node_format(node);
        size_t len = strlen(cluster->seeds);
        snprintf(cluster->seeds + len, sizeof cluster->seeds - len, "%sn%u:%u", i > 0 ? "," : "", i,
                 VNET_PORT + i);
        node_start(node);
    }
    cluster->map =
        cluster_map_make(cluster, cluster_first_epoch(&cluster->options), &cluster->map_len);
    if (options->push_first_map && !sim->failed)
        push_first_map(cluster);
    for (uint32_t i = 0; i < options->clients && !sim->failed; i++)
        cluster_client_add(cluster);
    return cluster;
}

void cluster_destroy(struct cluster *cluster)
{
    if (cluster == NULL)
        return;
    for (uint32_t i = 0; i < cluster->client_count; i++)
        sim_client_crash(&cluster->clients[i]);
    for (uint32_t i = 0; i < cluster->options.nodes; i++) {
        for (uint32_t k = 0; k < cluster->nodes[i].shard_count; k++) {
            if (cluster->nodes[i].cloned)
                vdisk_destroy(cluster->nodes[i].own_disks[k]);
            shard_destroy(cluster->nodes[i].shards[k].shard);
            vdisk_destroy(cluster->nodes[i].shards[k].disk);
        }
    }
    for (size_t i = 0; i < cluster->unused_disk_count; i++)
        vdisk_destroy(cluster->unused_disks[i]);
    free(cluster->unused_disks);
    vnet_destroy(cluster->net);
    vetcd_destroy(cluster->etcd);
    free(cluster->map);
    free(cluster);
}

void cluster_run(struct cluster *cluster, uint64_t ns)
{
    sim_run(cluster->sim, cluster->sim->now_ns + ns, NULL);
}
