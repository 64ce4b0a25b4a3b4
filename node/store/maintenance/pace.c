/* pace.c: the rates and the throttle of compaction (pace.h). Nothing here can fail. */
#include "node/store/maintenance/pace.h"

static const uint64_t BURST_NS = 10000000ull;
enum {
    RECLUSTER_SLOWDOWN = 4, /* divides the recluster rate while clients are active */
    SLOWED_FACTOR = 16,     /* under load, the rate is >= compact_rate / SLOWED_FACTOR */
    DEADLINE_FACTOR = 4,    /* an erasure may raise the rate to this multiple of compact_rate */
    /* Under load, compaction runs at this multiple of the rate that would free space just as fast
     * as clients write. The factor covers the costs of reading and packing, and a margin. */
    KEEP_UP_FACTOR = 4,
    /* Overdue reclustering runs at this multiple of the clients' write rate. That covers the same
     * costs, and an hour's backlog is gone within another hour. */
    CATCH_UP_FACTOR = 8,
    PACKING_FACTOR = 2,            /* cost of packing a byte, relative to reading one */
    SLOWED_SLICE_BYTES = 16 << 10, /* one block */
    /* zstd takes six times as long as LZ4, so a step packs at most about this many bytes with it:
     * seven full blocks if clients are idle, else two. */
    ZSTD_BYTES_IDLE = 104 << 10,
    ZSTD_BYTES_ACTIVE = 24 << 10
};

/* --- Rates ------------------------------------------------------------------------------------ */

bool pace_reclustering_is_overdue(const struct pace *pace)
{
    return client_load_is_lasting(&pace->clients) &&
           pace->clients.write_rate * CATCH_UP_FACTOR <= pace->shared->options.compact_rate;
}

bool pace_reclustering_waits(const struct pace *pace)
{
    return pace->clients.busy && !pace_reclustering_is_overdue(pace);
}

/* Returns options.compact_rate. If that is 0, returns the default rate divided among the shards. */
static uint64_t full_rate(const struct pace *pace)
{
    const struct shard_options *options = &pace->shared->options;
    return options->compact_rate != 0 ? options->compact_rate
                                      : COMPACT_RATE_DEFAULT / kho_max(options->shard_count, 1);
}

/* Returns the current rate limit, in segment bytes read per second. */
static uint64_t current_rate(const struct pace *pace)
{
    const struct shard_options *options = &pace->shared->options;
    const struct client_load *clients = &pace->clients;

    /* Overdue reclustering must catch up with the clients' writes, even above its own rate. */
    if (pace->purpose == COMPACT_TO_RECLUSTER)
        return kho_max(options->recluster_rate / (clients->idle ? 1 : RECLUSTER_SLOWDOWN),
                       pace_reclustering_is_overdue(pace) ? clients->write_rate * CATCH_UP_FACTOR
                                                          : 0);

    /* Without load, or if the disk is nearly full, compaction runs at the full rate. Otherwise,
     * freeing a byte takes reading about 100 / compact_dead_percent bytes. A recompaction need not
     * keep up with writes, so it gets the minimum rate. */
    uint64_t full = full_rate(pace), needed = 0;
    if (clients->idle || state_disk_low(pace->shared))
        needed = full;
    else if (pace->purpose == COMPACT_TO_FREE_SPACE)
        needed =
            clients->write_rate * KEEP_UP_FACTOR * 100 / kho_max(options->compact_dead_percent, 1);

    /* The deadline of an erasure may require more than the configured rate (R14.4). */
    return kho_max(kho_min(kho_max(needed, full / SLOWED_FACTOR), full),
                   kho_min(pace->shared->erasure_rate, full * DEADLINE_FACTOR));
}

/* Returns true if compaction runs below its configured rate to protect client latency. */
static bool is_slowed(const struct pace *pace)
{
    return pace->purpose == COMPACT_TO_RECLUSTER ? !pace->clients.idle
                                                 : current_rate(pace) < full_rate(pace);
}

static bool is_unthrottled(const struct pace *pace)
{
    bool writes_outpace = pace->clients.write_rate > pace->shared->options.compact_rate / 2;
    return pace->urgent && (writes_outpace || state_disk_low(pace->shared));
}

/* --- Slices ----------------------------------------------------------------------------------- */

/* Returns the size of a commit of copies. One of them is in flight at a time. */
static uint32_t commit_bytes(const struct pace *pace)
{
    const struct client_load *clients = &pace->clients;
    bool clients_write = clients->sampled_ns < clients->writing_until_ns;
    if (KHO_MUTATION(compaction_fills_queue))
        return COLD_COMMIT_BYTES_MAX;

    /* If the clients' writes wait for the disk's bandwidth, any configured rate may be more than
     * it has, so the copies get only a share (R18). Much dead space needs more, and an erasure's
     * deadline may need a second of its rate (R14.4). */
    if (pace->log->bandwidth_is_short && clients_write && !state_disk_low(pace->shared)) {
        uint64_t share = pace->urgent ? COPIER_SLICE_BYTES : COPIER_SLICE_BYTES / 2;
        return (uint32_t)kho_min(kho_max(share, pace->shared->erasure_rate), COLD_COMMIT_BYTES_MAX);
    }
    bool keeps_up_easily = is_slowed(pace) || !clients->busy;
    return !clients->idle && keeps_up_easily ? COPIER_SLICE_BYTES : COLD_COMMIT_BYTES_MAX;
}

struct copy_limits pace_limits(const struct pace *pace)
{
    /* With busy clients, there are too few steps per second, so small slices would keep compaction
     * below its rate limit. */
    bool is_gentle = is_slowed(pace) && !pace->clients.busy;
    return (struct copy_limits){.slice_bytes = is_gentle ? SLOWED_SLICE_BYTES : COPIER_SLICE_BYTES,
                                .zstd_bytes =
                                    pace->clients.idle ? ZSTD_BYTES_IDLE : ZSTD_BYTES_ACTIVE,
                                .commit_bytes = commit_bytes(pace),
                                .avoids_zstd = pace->urgent && pace->clients.busy};
}

/* --- The throttle ----------------------------------------------------------------------------- */

void pace_set_purpose(struct pace *pace, enum compaction_purpose purpose, bool urgent,
                      struct kho_now now)
{
    KHO_ASSERT(!urgent || purpose == COMPACT_TO_FREE_SPACE);
    pace->purpose = (uint8_t)purpose;
    pace->urgent = urgent;

    /* End the throttle's pause, which can last a minute after a large value. */
    if (is_unthrottled(pace))
        pace->next_ns = kho_min(pace->next_ns, now.mono_ns);
}

uint64_t pace_deadline(const struct pace *pace)
{
    bool waits = pace->purpose == COMPACT_TO_RECLUSTER && pace_reclustering_waits(pace);
    return waits ? UINT64_MAX : pace->next_ns;
}

/* Returns the bytes to charge for packing. Compression and commits affect clients more than reading
 * does, so they cost most while compaction is slowed. */
static uint64_t packing_cost(const struct pace *pace, struct copy_work work)
{
    if (is_slowed(pace))
        return kho_min(work.source_bytes, work.packed_bytes) * PACKING_FACTOR;
    return pace->purpose == COMPACT_TO_RECLUSTER ? work.source_bytes : work.source_bytes / 4;
}

void pace_charge(struct pace *pace, struct copy_work work, struct kho_now now)
{
    if (is_unthrottled(pace))
        return;
    double bytes = (double)(work.read_bytes + packing_cost(pace, work));
    uint64_t from = kho_max(pace->next_ns, now.mono_ns - kho_min(now.mono_ns, BURST_NS));
    pace->next_ns = from + (uint64_t)(bytes * 1e9 / (double)kho_max(current_rate(pace), 1));
}
