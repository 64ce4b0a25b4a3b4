/* writer.c: does the work of node/server/data/handle_write.c on records in memory. It computes
 * partitions, prefetches the index in groups, verifies hashes and writes the records. A record
 * counts as complete when its commit is durable, which is when a node would respond.
 *
 * A step writes at most 256 KiB, the size of a frame, so that commits start while more records
 * arrive. */
#include "bench/engine/writer.h"

#include <internal/base/clock.h>

#include "bench/util/interrupt.h"
#include "bench/util/message.h"

enum { GROUP = STORE_LOOKUP_BATCH, GROUP_BYTES = 16 << 10, STEP_BYTES = 256 << 10 };

struct pending_write {
    uint64_t sequence, began_ns;
};

struct writer {
    struct shard_rig *node;
    const struct record_set *record_set;
    size_t next;
    uint32_t depth;
    /* Records given to the store, and how many of those are durable. The rest are in flight. */
    uint64_t submitted, durable_count;
    struct pending_write pending_writes[WRITER_DEPTH_MAX];
    struct histogram latency;
    uint64_t value_bytes;
    int error;
};

static void record_latencies(struct writer *writer)
{
    uint64_t durable = store_durable(writer->node->store), now_ns = clock_ns();
    for (; writer->durable_count < writer->submitted; writer->durable_count++) {
        const struct pending_write *pending_write =
            &writer->pending_writes[writer->durable_count % WRITER_DEPTH_MAX];
        if (pending_write->sequence > durable)
            return;
        histogram_add(&writer->latency, now_ns - pending_write->began_ns, 1);
    }
}

/* Chooses the next group, which is a run of records whose index lookups are prefetched together.
 * Returns the number of records, and stores their total size in `*ret_bytes`. A group has fewer
 * records if they are large. */
static uint32_t group_choose(const struct writer *writer, uint64_t *ret_bytes)
{
    uint64_t count_max =
        kho_min(GROUP, writer->depth - (writer->submitted - writer->durable_count));
    uint64_t bytes = 0;
    uint32_t count = 0;
    while (count < count_max && writer->next + count < writer->record_set->count &&
           (count == 0 || bytes < GROUP_BYTES))
        bytes += record_size(&writer->record_set->records[writer->next + count++]);
    *ret_bytes = bytes;
    return count;
}

static int group_write(struct writer *writer, uint32_t count)
{
    struct shard_rig *node = writer->node;
    const struct record *records = &writer->record_set->records[writer->next];
    struct store_entry entries[GROUP];
    uint64_t began_ns = clock_ns();

    for (uint32_t i = 0; i < count; i++) {
        entries[i].record = records[i];
        entries[i].partition = shard_rig_partition(&records[i], &entries[i].hash);
        entries[i].status = 0;
    }
    store_prefetch_writes(node->store, entries, count);

    for (uint32_t i = 0; i < count; i++) {
        struct pending_write *pending_write =
            &writer->pending_writes[writer->submitted % WRITER_DEPTH_MAX];
        int status = record_value_matches(&records[i]) ? 0 : KHO_ECHECKSUM;
        if (status == 0)
            status = store_write(node->store, entries[i].partition, entries[i].hash, &records[i], 0,
                                 0, node->now, &pending_write->sequence);
        if (status != 0)
            return status;

        pending_write->began_ns = began_ns;
        writer->submitted++;
        writer->next++;
        writer->value_bytes += records[i].raw_len;
    }
    return 0;
}

/* Writes the records of one step. Returns true if it stopped only because of the step's size
 * limit. */
static bool step_write(struct writer *writer)
{
    uint64_t bytes, step_bytes = 0;
    while (step_bytes < STEP_BYTES) {
        uint32_t count = group_choose(writer, &bytes);
        if (count == 0 || !store_has_capacity(writer->node->store, bytes, count))
            return false;
        writer->error = group_write(writer, count);
        if (writer->error != 0)
            return false;
        step_bytes += bytes;
    }
    return true;
}

static int steps_run(struct writer *writer, uint64_t end_ns)
{
    bool accepting = true;
    while (accepting || writer->durable_count < writer->submitted) {
        bool more = false;
        shard_rig_step_begin(writer->node);
        record_latencies(writer);
        accepting = accepting && writer->next < writer->record_set->count &&
                    writer->node->now.mono_ns < end_ns && !interrupt_requested();
        if (accepting)
            more = step_write(writer);
        if (writer->error != 0)
            return fail("the store rejected a record: %s", kho_strerror(writer->error));
        if (shard_rig_step_end(writer->node, !more) != 0)
            return -1;
    }
    return interrupt_requested() ? -1 : 0;
}

int writer_run(struct shard_rig *node, const struct record_set *record_set, size_t *next,
               uint32_t depth, double seconds, struct writer_figures *ret_figures)
{
    static struct writer writer;
    KHO_ASSERT(depth >= 1 && depth <= WRITER_DEPTH_MAX);
    writer = (struct writer){.node = node, .record_set = record_set, .next = *next, .depth = depth};
    uint64_t commits = shard_rig_stat(node, STAT_commits),
             bytes = shard_rig_stat(node, STAT_commit_bytes);
    uint64_t cpu_ns = clock_cpu_ns(), began_ns = clock_ns();
    if (steps_run(&writer, began_ns + (uint64_t)(seconds * 1e9)) != 0)
        return -1;
    *next = writer.next;
    *ret_figures = (struct writer_figures){
        .records = writer.submitted,
        .value_bytes = writer.value_bytes,
        .commits = shard_rig_stat(node, STAT_commits) - commits,
        .commit_bytes = shard_rig_stat(node, STAT_commit_bytes) - bytes,
        .seconds = (double)(clock_ns() - began_ns) / 1e9,
        .cpu_seconds = (double)(clock_cpu_ns() - cpu_ns) / 1e9,
        .p50_ns = histogram_percentile(&writer.latency, 50),
    };
    return 0;
}
