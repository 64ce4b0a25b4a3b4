/* cluster_check.c: the checks that the simulated driver makes of every shard, in every scenario and
 * every seeded run. */
#include "tests/sim/cluster/cluster_internal.h"

#include <internal/proto/map.h>

/* Fails the run if a shard finds damage on a disk that no fault has touched, because the shard
 * itself must have caused it. */
void shard_check_no_damage(const struct node_shard *s)
{
    static const enum wire_stat stats[] = {STAT_damaged_blocks, STAT_damaged_values};
    for (size_t i = 0; i < KHO_COUNT_OF(stats); i++) {
        uint64_t count = shard_stat(s->shard, stats[i]);
        if (count > 0 && !vdisk_ever_damaged(s->disk))
            sim_fail(s->node->cluster->sim, "%s.%u has %llu %s on a disk that no fault has damaged",
                     s->node->name, s->number, (unsigned long long)count,
                     i == 0 ? "damaged blocks" : "damaged values");
    }
}

/* Checks the shard's memory limit. During recovery a shard may exceed the configured limit for a
 * while, so it is checked against the higher limit that it reports. */
void shard_check_memory(const struct node_shard *s)
{
    uint64_t max = shard_phase(s->shard) == SHARD_SERVING ? s->node->memory_max
                                                          : shard_stat(s->shard, STAT_memory_max);
    uint64_t bytes = shard_stat(s->shard, STAT_memory_bytes);
    s->node->cluster->memory_checks++;
    if (bytes > max)
        sim_fail(s->node->cluster->sim, "%s.%u uses %llu bytes of memory, but its limit is %llu",
                 s->node->name, s->number, (unsigned long long)bytes, (unsigned long long)max);
}

/* Checks that a shard refuses to start if, and only if, its manifest or map is damaged or its
 * master key is missing, and that the error names the file and the remedy. */
void shard_check_start(const struct node_shard *s, enum shard_phase phase)
{
    static const struct {
        const char *file, *remedy;
    } refusals[] = {[FILE_MANIFEST] = {"cannot start: the file 'manifest'", "reinitialise"},
                    [FILE_MAP] = {"cannot start: the file 'map'", "another node"}};
    struct sim *sim = s->node->cluster->sim;
    const char *message = s->failure;
    uint8_t reported_file = 0;
    if (phase == SHARD_SERVING && s->corrupt_file != 0)
        sim_fail(sim, "%s.%u serves on a damaged %s", s->node->name, s->number,
                 s->corrupt_file == FILE_MAP ? "map" : "manifest");
    if (phase == SHARD_SERVING && s->node->wrong_keyring != NULL)
        sim_fail(sim, "%s.%u serves although it lacks the master key", s->node->name, s->number);
    if (phase != SHARD_FAILED || s->node->cluster->options.external_io_failures)
        return;
    for (uint8_t kind = FILE_MANIFEST; kind <= FILE_MAP; kind++)
        if (strstr(message, refusals[kind].file) != NULL &&
            strstr(message, refusals[kind].remedy) != NULL)
            reported_file = kind;
    /* A start may also fail because of an I/O error on a damaged disk. That says nothing about
     * whether the manifest and the map are intact. */
    bool io_error =
        strstr(message, "cannot be") != NULL ||
        (strstr(message, "reading the log") != NULL && strstr(message, "repair the disk") != NULL);
    bool disk_failed = vdisk_ever_damaged(s->disk) && io_error;
    if (s->node->wrong_keyring != NULL && s->corrupt_file == 0) {
        if (!disk_failed && (reported_file != 0 || strstr(message, "master key") == NULL))
            sim_fail(sim, "%s.%u lacks the master key, but reports: %s", s->node->name, s->number,
                     message);
        return;
    }
    if (reported_file != s->corrupt_file && !disk_failed)
        sim_fail(sim, "%s.%u refuses to start on a %s: %s", s->node->name, s->number,
                 s->corrupt_file == 0          ? "healthy data directory"
                 : s->corrupt_file == FILE_MAP ? "damaged map"
                                               : "damaged manifest",
                 message);
}

static bool shard_is_replica(const struct node_shard *s)
{
    const struct map *map = shard_map(s->shard);
    int self = map != NULL ? map_node_by_incarnation(map, &s->node->incarnation) : -1;
    for (uint32_t p = s->number; self >= 0 && p < map->partitions; p += s->node->shard_count)
        if (map_is_replica_in_any_placement(map, p, map->width, (uint32_t)self))
            return true;
    return false;
}

/* Checks a store after its recovery. Its recovered sequence number must cover every acknowledged
 * commit outside the window of undetected loss (ledger.h). If it has logged damage, it must have a
 * damage marker, so that it does not vote. */
void shard_check_recovery(const struct node_shard *s)
{
    struct cluster *cluster = s->node->cluster;
    struct ledger *ledger = shard_ledger(s);
    uint64_t recovered = shard_stat(s->shard, STAT_durable_sequence), since_ns;
    if (recovered < ledger->protected_sequence)
        sim_fail(cluster->sim,
                 "%s.%u has lost commits: it recovered sequence %llu, but %llu was acknowledged "
                 "outside the window of undetected loss",
                 s->node->name, s->number, (unsigned long long)recovered,
                 (unsigned long long)ledger->protected_sequence);
    if (s->damage_logged && shard_stat(s->shard, STAT_damage_markers) == 0 && shard_is_replica(s))
        sim_fail(cluster->sim, "%s.%u votes although its recovery found damage", s->node->name,
                 s->number);
    if (ledger_loss_in_window(ledger, s->disk, &since_ns)) {
        sim_trace(cluster->sim,
                  "%s.%u: permitted loss: commits since %.6f were zeroed within the "
                  "window of undetected loss",
                  s->node->name, s->number, (double)since_ns / 1e9);
        cluster->window_hits++;
        if (cluster->on_loss_in_window != NULL)
            cluster->on_loss_in_window(cluster->owner, s, since_ns, ledger->ended_ns);
    }
    ledger_serving(ledger, recovered);
}

void shard_check_disk_op(const struct node_shard *s, const struct op *op)
{
    bool changes = op->kind == OP_WRITE || op->kind == OP_ALLOCATE || op->kind == OP_RENAME ||
                   op->kind == OP_UNLINK ||
                   (op->kind == OP_OPEN && (op->flags & OP_OPEN_CREATE) != 0);
    if (changes && s->node->wrong_keyring != NULL)
        sim_fail(s->node->cluster->sim, "%s.%u changes a file although it lacks the master key",
                 s->node->name, s->number);
}
