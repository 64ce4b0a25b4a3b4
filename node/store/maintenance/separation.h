/* separation.h: gives large collections segments of their own, so that an erasure (recompaction.h)
 * or a scan (stream.h) of another collection can skip them. It is a kind of reclustering
 * (compaction.h).
 *
 * A segment is *mixed* if one collection fills an eighth of it, and it may hold a second one. Up to
 * SEPARATION_BATCH mixed segments form a batch. A collection is *large* if the batch has at least
 * half a segment of it. Compaction copies the batch in *passes*: one for each large collection, and
 * a last one for all others. Each pass starts a new cold segment (cold.h).
 *
 *      before   [a B B B] [B B a B] [B B B a]
 *      after    [B B B B] [B B B B] [B . . .] [a a a . (still open)
 *
 * Each record is copied in one pass. The segments that the passes fill are flagged as `separated`,
 * and never count as mixed. A batch without a large collection does not start.
 *
 * While clients write several collections, each new segment is mixed, and would become a small
 * batch that leaves half-empty segments. A batch therefore waits up to an hour for them to write
 * very little. It never starts for the sake of a collection that they are writing.
 *
 * A batch needs disk space for its copies, because its segments are freed only in the last pass.
 * It is sized to fit, and is abandoned if space becomes low. Nothing about it is durable. After a
 * restart, the segments that are still mixed form a new batch. */
#ifndef KHO_NODE_STORE_MAINTENANCE_SEPARATION_H
#define KHO_NODE_STORE_MAINTENANCE_SEPARATION_H

#include "node/store/maintenance/cold.h"

enum { SEPARATION_BATCH = 16 };

struct separation {
    uint32_t slots[SEPARATION_BATCH]; /* the batch, oldest first */
    uint32_t count;                   /* 0 if no batch is running */
    uint32_t collection;              /* what the current pass copies; KHO_ALL in the last pass */
    uint32_t next; /* index in `slots` of the next victim; compaction increments it */
};

/* Returns true if the map has several collections, not counting those of kho itself. */
bool separation_applies(const struct map *map);
/* Starts a batch if there is one. No batch may be running. Collections that clients have written
 * after `written_ns` are not worth separating from others. */
void separation_start(struct separation *separation, struct cold *cold, uint64_t written_ns);
/* Returns the segment from which compaction must copy `separation->collection` next. Returns
 * MANIFEST_NO_SLOT if no batch is running any more, or if that segment is not sealed yet. */
uint32_t separation_next_victim(struct separation *separation, struct cold *cold);
/* Flags the cold segment that takes the next copies as separated. */
void separation_flag_output(struct cold *cold);
/* Ends the running batch, if there is one. */
void separation_stop(struct separation *separation, struct cold *cold);
/* Returns true if the log's current segment should be sealed early, because clients have written
 * much of it, and an erasure in any other collection would have to recompact that. */
bool separation_wants_seal(const struct store_state *shared, const struct segment *current);
/* Returns the live bytes that wait for separation, except those of victim_unclustered_bytes(). */
uint64_t separation_pending_bytes(const struct separation *separation,
                                  const struct store_state *shared);

#endif
