/* slow_disk.c: see slow_disk.h.
 *
 * The 99th percentile of a node's commits only raises a suspicion, because one pause of a busy
 * machine raises it too. The nodes are then queried in several rounds. One round with normal
 * commits clears a node. So does a missing response, which shows that more than the disk is slow.
 */
#include "client/tools/ops/health/slow_disk.h"

#include "client/tools/ops/health/probe.h"
#include "client/tools/ops/health/survey.h"

enum { SLOW_US = 50000, SUSPECT_FACTOR = 3, SLOW_FACTOR = 10 };
enum { ROUNDS = 15, ROUND_MS = 200, PATIENCE_MS = 2000 };
/* If a quorum needs the slow disk, each probe waits for it. Fewer rounds must then do, or a
 * monitor's snapshot would become stale. */
enum { ROUNDS_MIN = 3, WATCH_MS = 6000 };

/* Returns the mean duration of the node's commits since an earlier snapshot, or their recent 99th
 * percentile if `since` is NULL. Returns 0 if no commit is known. */
static uint64_t latency_us(const struct snapshot_node *node, const struct snapshot *since)
{
    if (since == NULL)
        return node->stats[STAT_commit_p99_us];
    const struct snapshot_node *before = snapshot_node(since, node->name);
    if (before == NULL || !before->has_metrics || !node->has_metrics ||
        node->stats[STAT_commits] <= before->stats[STAT_commits])
        return 0;
    return (node->metrics.commit_latency.sum_us - before->metrics.commit_latency.sum_us) /
           (node->stats[STAT_commits] - before->stats[STAT_commits]);
}

/* Returns true if `own_us` is long, and at least `factor` times the latency of half or more of the
 * peers whose latency is known. */
static bool stands_out(const struct snapshot *now, const struct snapshot *since,
                       const struct snapshot_node *node, uint64_t own_us, uint64_t factor)
{
    size_t peers = 0, faster = 0;
    LIST_EACH (peer, now->nodes) {
        uint64_t peer_us = peer != node ? latency_us(peer, since) : 0;
        peers += peer_us > 0;
        faster += peer_us > 0 && peer_us <= own_us / factor;
    }
    return own_us >= SLOW_US && faster > 0 && 2 * faster >= peers;
}

/* Returns true if a node is still suspected after the round from `before` to `now`. */
static bool stays_slow(const char *name, const struct snapshot *first,
                       const struct snapshot *before, const struct snapshot *now, bool is_last)
{
    const struct snapshot_node *node = snapshot_node(now, name);
    if (node == NULL || !node->health.can_write)
        return false;

    uint64_t round_us = latency_us(node, before);
    if (round_us > 0)
        return stands_out(now, first, node, round_us, SLOW_FACTOR);

    /* A round without a commit proves nothing, so the suspicion stays until the last round. */
    if (!is_last)
        return true;

    uint64_t mean_us = latency_us(node, first);
    if (mean_us > 0) /* The peers may have become slow since its last commit. */
        return stands_out(now, first, node, mean_us, SLOW_FACTOR);

    /* No commit has ended in any round. That counts as slow only if the node's recent commits took
     * long enough to explain it: at least half of the time of all rounds. */
    uint64_t recent_us = latency_us(node, NULL);
    return recent_us >= UINT64_C(1000) * ROUNDS * ROUND_MS / 2 &&
           stands_out(now, first, node, recent_us, SLOW_FACTOR);
}

static bool has_suspect(const struct snapshot *snapshot)
{
    LIST_EACH (node, snapshot->nodes)
        if (node->disk_slow)
            return true;
    return false;
}

void slow_disks_find(struct connection *connection, struct snapshot *snapshot)
{
    const struct kho_health_options options = {.patience_ms = PATIENCE_MS};
    const struct probe_result probe = snapshot->probe;
    struct snapshot *before = NULL;
    LIST_EACH (node, snapshot->nodes)
        node->disk_slow = node->health.can_write && node->health.partitions > 0 &&
                          stands_out(snapshot, NULL, node, latency_us(node, NULL), SUSPECT_FACTOR);

    /* The percentile only raises a suspicion. A node counts as slow if it stays so in every round.
     * If a survey fails, `now` stays NULL, which clears all suspects. */
    uint64_t until_ms = uv_now(&connection->loop) + WATCH_MS;
    bool is_last = false;
    for (unsigned round = 1; !is_last && has_suspect(snapshot); round++) {
        struct snapshot *now = NULL;
        probe_run(connection, snapshot, connection->deadline_ms);
        connection_sleep(connection, ROUND_MS);
        (void)survey_nodes(connection, &options, &now);

        is_last = round == ROUNDS || (round >= ROUNDS_MIN && uv_now(&connection->loop) >= until_ms);
        LIST_EACH (node, snapshot->nodes)
            node->disk_slow &=
                stays_slow(node->name, snapshot, before != NULL ? before : snapshot, now, is_last);
        snapshot_destroy(before);
        before = now;
    }
    snapshot_destroy(before);

    /* The rounds have probed only to cause commits, so the snapshot keeps its original result. */
    snapshot->probe = probe;

    /* If another replica stops, quorums must wait for the slow disk, unless the cluster tolerates
     * two failures. Any other node may share a partition with a slow one. */
    LIST_EACH (slow, snapshot->nodes)
        LIST_EACH (node, snapshot->nodes)
            if (slow->disk_slow && node != slow &&
                snapshot->availability.node_failures_tolerated < 2)
                node->health.safe_to_stop = false;
}
