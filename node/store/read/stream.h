/* pull.h: the small records of many partitions, block by block in the order in which they lie on
 * the disk: what a replica that lacks most of them is filled with, and what a scan reads.
 *
 * To look up one record after the other costs a read of a block each, or a walk over the index; a
 * pass over the log reads every block once, in large pieces. A block that holds nothing else goes
 * as it is stored, still compressed; of others the wanted records are packed anew. A record is
 * wanted if the index names it at this very place, and who pulls wants its partition and
 * collection.
 *
 * Left out, to be listed and read one by one: records too large to share a block, values that their
 * writers compressed (a scan may get some), what doesn't compress, and what can't be read. Only
 * what was durable when it began belongs to a pull, or what compaction moves behind it would come
 * twice; what is moved before it has come there is left out, too. None of these is an error.
 *
 * A scan doesn't mind a record twice, and goes on to the log's end. It gets blocks unopened where
 * their segment's counts (live.h) say that the index names all that is in it.
 *
 * One pull at a time. Where it rests between two pages, its window over the log is kept for a
 * while.
 *
 *     pull_begin(); while (pull_next(&pull, &units, &block) == STORE_PULLED_BLOCK) …;
 *     what else it says stands in store.h; then pull_place(), pull_end() */
#ifndef KHO_NODE_PULL_H
#define KHO_NODE_PULL_H

#include "node/store/read/block_iter.h"
#include "node/store/state/types.h"

struct pull {
    struct depot *depot;
    struct walk walk;
    void *owner;           /* who pulls; NULL: nobody does */
    const uint8_t *wanted; /* a byte a partition (wire.h), lent until pull_end() */
    uint32_t collection;   /* that alone is wanted; 0: all are */
    bool everywhere;       /* all partitions are */
    uint64_t limit, looked;
    struct wire_pull_place at;
    bool open; /* the walk is in the segment `at.segment`, */
    uint32_t slot;
    bool woke; /* a read that somebody waited for has ended */
    bool done, failed;
    uint8_t *memory;  /* NULL: none is taken. A block unpacked, records gathered, a block packed */
    uint32_t used;    /* bytes of those gathered */
    uint64_t rest_ns; /* since when nobody pulls */
};

void pull_init(struct pull *pull, struct depot *depot);
void pull_fini(struct pull *pull);
/* Goes on at ask->from (segment 0: at the begin), up to its `until`, for about ask->limit
 * bytes of the log. 0; KHO_EBUSY: another's pull is under way, or a read of one that ended;
 * -ENOMEM. */
int pull_begin(struct pull *pull, void *owner, const uint8_t *wanted,
               const struct wire_pull_ask *ask);
/* The next block, lent until the next call. *units: records that may be looked at in this turn;
 * those that were are taken off. */
enum store_pulled pull_next(struct pull *pull, uint32_t *units, struct store_pulled_block *ret);
/* Where it has come to. */
void pull_place(const struct pull *pull, struct wire_pull_head *ret);
/* Whether it is that owner's or not: takes his hands off it. */
void pull_end(struct pull *pull, const void *owner, struct kho_now now);
/* The owner whose read has ended since the last call, or NULL. */
void *pull_woke(struct pull *pull);
void pull_completed(struct pull *pull, struct op *op);
/* Gives back the memory that nobody has used for a while. */
void pull_turn(struct pull *pull, struct kho_now now);
uint64_t pull_deadline(const struct pull *pull);

#endif
