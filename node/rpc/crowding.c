/* crowding.c: remembers until when a shard is crowded (crowding.h). Nothing here can fail. */
#include "node/rpc/crowding.h"

#include <internal/base/mutation.h>
#include <internal/proto/wire.h>

void crowding_note_backlog(struct crowding *crowding, uint32_t connections, uint64_t took_ns,
                           uint64_t now_ns)
{
    if (connections < CROWD_MIN || took_ns < CROWD_NS || KHO_MUTATION(busy_cpu_unmarked))
        return;

    /* The next backlog shows only once the CPU has worked on it for a while, so the mark must last
     * until then. */
    crowding->until_ns[CROWDED_BY_CPU] = now_ns + 4 * CROWD_NS;
    crowding->has_long_queue |= took_ns >= KHO_LONG_QUEUE_NS;
}

static bool is_crowd(struct crowd_writes writes)
{
    return writes.count >= CROWD_MIN && writes.bytes >= CROWD_WRITE_BYTES;
}

void crowding_note_commit(struct crowding *crowding, const struct crowd_commit *commit,
                          uint64_t now_ns)
{
    /* A shard writes one commit at a time, so this one began when the previous one had ended. */
    uint64_t began_ns = kho_max(commit->oldest_ns, crowding->last_commit_ns);
    bool long_by_crowd = is_crowd(commit->completed) && now_ns >= began_ns + KHO_LONG_QUEUE_NS;
    crowding->last_commit_ns = now_ns;

    if ((is_crowd(commit->waiting) || long_by_crowd) && !KHO_MUTATION(busy_disk_unmarked))
        crowding->until_ns[CROWDED_BY_DISK] = now_ns + 1;
}

bool crowding_must_warn(struct crowding *crowding, uint64_t now_ns)
{
    bool due = crowding->has_long_queue && now_ns >= crowding->next_warnings_ns;
    crowding->has_long_queue = false;
    if (due)
        crowding->next_warnings_ns = now_ns + KHO_LONG_QUEUE_NS;
    return due;
}

bool crowding_marks(struct crowding *crowding, uint8_t type, uint64_t now_ns)
{
    bool acknowledges = type == WIRE_WRITE || type == WIRE_WRITE_LARGE || type == WIRE_WRITE_BLOCKS;
    enum crowd_cause cause;
    if (now_ns < crowding->until_ns[CROWDED_BY_CPU])
        cause = CROWDED_BY_CPU;
    else if (acknowledges && now_ns < crowding->until_ns[CROWDED_BY_DISK])
        cause = CROWDED_BY_DISK;
    else
        return false;

    crowding->marks[cause]++;
    return true;
}
