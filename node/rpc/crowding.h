/* crowding.h: tells the clients that many of them wait for this shard (R18).
 *
 * Shedding (shedding.h) cannot relieve a busy CPU, because a refusal costs it nearly as much as a
 * response. Only the clients can, by sending less. A client that has a single request in flight
 * cannot tell a queue from a slow link or a stall, though, and to pause for those would only
 * prolong them. The shard therefore marks its responses with KHO_FRAME_CROWDED while it is
 * *crowded*, which means that several requests stand in a queue. The same holds for writes that
 * wait for the disk's bandwidth.
 *
 * If the CPU's queue is long, a client may get no response before it gives its connection up, and
 * reconnections would add to the load. The shard therefore also *warns* its idle connections, with
 * a marked heartbeat.
 *
 * The mark alone changes nothing. A client pauses only if its calls also fail
 * (client/lib/base/congestion_window.h). Released libraries ignore the mark. */
#ifndef KHO_NODE_RPC_CROWDING_H
#define KHO_NODE_RPC_CROWDING_H

#include <internal/base/base.h>

/* A queue is a crowd if it has this many members, and has lasted this long. */
enum { CROWD_MIN = 8 };
static const uint64_t CROWD_NS = UINT64_C(25000000);
/* Waiting writes must also have this size. If they are smaller, they wait for the disk's latency,
 * and fewer writes would wait just as long. */
enum { CROWD_WRITE_BYTES = 256 << 10 };

enum crowd_cause { CROWDED_BY_CPU, CROWDED_BY_DISK, CROWD_CAUSES };

/* A zeroed struct marks nothing. */
struct crowding {
    uint64_t until_ns[CROWD_CAUSES];
    bool has_long_queue; /* in this step */
    uint64_t next_warnings_ns;
    uint64_t last_commit_ns;      /* when the previous commit completed */
    uint64_t marks[CROWD_CAUSES]; /* counters that STATUS reports */
};

/* Notes that the CPU has had work for `took_ns` from this many connections at once. */
void crowding_note_backlog(struct crowding *crowding, uint32_t connections, uint64_t took_ns,
                           uint64_t now_ns);

struct crowd_writes {
    uint64_t count, bytes;
};

/* A commit that has just completed. */
struct crowd_commit {
    uint64_t oldest_ns; /* when its first write arrived */
    struct crowd_writes completed, waiting;
};

/* Decides whether the acknowledgements of a commit are marked. They are if it leaves a crowd
 * waiting, or if a crowd has made it long. The writes that have only waited for a stall to end are
 * thus not marked. */
void crowding_note_commit(struct crowding *crowding, const struct crowd_commit *commit,
                          uint64_t now_ns);

/* Returns true if a round of warnings is due. It then counts as done. */
bool crowding_must_warn(struct crowding *crowding, uint64_t now_ns);
/* Returns true if a response of this type (enum wire_type) gets the mark, and then counts it. */
bool crowding_marks(struct crowding *crowding, uint8_t type, uint64_t now_ns);

#endif
