/* compact.h: gives the disk back what overwritten and deleted records took.
 *
 * Once the dead share of the sealed segments passes options.compact_dead_percent, or the disk runs
 * short, the segment with the most dead bytes is walked block by block. A record is wanted if the
 * index names it at this very place, or names its version but lost the value. Wanted ones are
 * gathered and leave partition by partition (regroup.h), in full blocks, each of one collection,
 * that go out with the commits of the turn (log_copy); when they land, the index is repointed where
 * it still names the old place. Then the segment retires (retire.h).
 *
 *     idle -> copying -> flushing (what is gathered, blocks that aren't full)
 *          -> landing -> settling -> idle
 *
 * At leisure, when there is nothing to give back and services ask for little, segments of small
 * records that still lie as they were written are copied, too, once: listings, repairs and moves
 * then read a block for many records of a partition instead of one for each.
 *
 * Versions and digests stay what they are; tombstones are copied like all else until they are
 * dropped (R7), and a segment that holds older versions below old ones is rewritten first (sift.h).
 * A commit's epoch may only rise with a copy, and what the index has is valid in the present one
 * (R5).
 *
 * Recovery: until the manifest without the segment is durable, a start finds both copies, which say
 * the same.
 *
 * Damage (R2): what can't be read in the segment is passed over. Whatever the index still names
 * there when the copies have landed has lost its value: an episode in exactly its partitions. Then
 * nothing is left to be read in the segment, and it retires like any other: the manifest that
 * doesn't list it holds the episode. Where no episode can be opened, the segment stays.
 *
 * Memory: where a second brings none for a large value, the segment is left for a minute, and
 * others are compacted. What was copied by then stays copied.
 *
 * Pace: options.compact_rate bytes of sources a second, a slice a turn, and none while commits wait
 * for a place in flight. It is urgent while the disk is short or the dead share far above what
 * starts it: copies no longer wait for commits then, and it goes as fast as it can if the disk is
 * short or services write more than half that pace, which would outrun it. While services ask and
 * the disk isn't short it is eased: to what gives back more than they write, a sixteenth at least.
 * At leisure it is options.regroup_rate while nobody asks; a quarter of that while services do; and
 * none while more than a few thousand records a second are asked for or written. */
#ifndef KHO_NODE_COMPACT_H
#define KHO_NODE_COMPACT_H

#include "node/store/log/log.h"
#include "node/store/maintenance/reclaim.h"
#include "node/store/maintenance/recluster.h"
#include "node/store/read/block_iter.h"

enum {
    COMPACT_OUTS = 8,          /* collections whose blocks are being filled */
    COMPACT_SLICE = 128 << 10, /* bytes of the source a turn */
    EASED_SLICE = 16 << 10,    /* likewise, where services would feel more: a block */
    COMPACT_COPIES = BLOCK_RAW_MAX / (KHO_RECORD_HEAD + 1)
};

/* A block of copies that is being filled. */
struct compact_out {
    uint32_t collection;
    uint32_t used, count;
    uint8_t *raw; /* BLOCK_RAW_MAX */
    struct log_copy *copies;
};

struct compact {
    struct depot *depot;
    struct log *log;
    struct retire retire;
    struct walk walk;
    uint8_t phase;
    bool urgent;       /* copies go before commits */
    bool starved;      /* no segment has room for copies */
    bool leisure;      /* the victim has little to give back: only the order of its records */
    bool busy, calm;   /* services asked for much, or nearly nothing, in the last second */
    bool emptying;     /* what was gathered leaves before more is walked */
    uint32_t victim;   /* slot */
    uint32_t resume;   /* offset in the block under way: what is before it was copied */
    uint64_t sequence; /* the highest that carries copies */
    uint64_t look_ns;  /* when to look for a victim */
    uint32_t newest;   /* segment at the last look */
    uint64_t next_ns;  /* when the next slice may be walked */
    uint64_t lacks_ns; /* since when there is no memory for the block under way; 0: there is */
    bool lack_told;    /* an event said that a segment was left for that */
    uint64_t looked_ns, asked, taken; /* the last look at services: when, and records, bytes then */
    uint64_t write_rate;              /* bytes a second that they wrote until then */
    uint64_t gathered;                /* bytes of the source whose records are gathered */
    struct regroup regroup;
    uint8_t *memory;  /* of outs and scratch, while it works */
    uint8_t *scratch; /* an unpacked block */
    struct compact_out outs[COMPACT_OUTS];
    uint64_t begun;                         /* segments, since the start */
    uint64_t segments, bytes_in, bytes_out; /* since the start */
};

void compact_init(struct compact *compact, struct depot *depot, struct log *log,
                  struct reader *reader);
void compact_fini(struct compact *compact);
/* Memory that it takes while it works, large values aside. */
uint64_t compact_memory(void);
/* Goes on, at the end of a turn, before the log seals. */
void compact_turn(struct compact *compact, struct kho_now now);
/* When it wants a turn without being asked; UINT64_MAX: not at all. */
uint64_t compact_deadline(const struct compact *compact);
/* Records left the index with a new map: copies of them that it holds would come back under the new
 * epoch, since the next start believes the commit that has them (R5). So it forgets all copies that
 * have no commit yet, and begins the segment anew. */
void compact_restart(struct compact *compact);
/* A read of its walk ended. */
void compact_completed(struct compact *compact, struct op *op);
/* What the sealed segments take, and how much of it is dead. */
void compact_dead(const struct compact *compact, uint64_t *ret_dead, uint64_t *ret_total);
/* Bytes of live small records that are to be regrouped still. */
uint64_t compact_as_written(const struct compact *compact);

#endif
