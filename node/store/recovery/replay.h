/* scan.h: reads the log after a start and judges what it finds (R3).
 *
 * First a survey of the segments that weren't sealed: the commit heads in them, which say what is
 * known to be durable. Then a scan of all segments in order: what their footers say enters the
 * index, and of what no good footer covers each commit is checked and its records
 * enter the index, and depot.tail what no footer says yet. What is missing or broken at or below
 * the known durable sequence is rot: noted, an episode opened, never cut off. Above it, the first
 * thing that isn't whole ends the log: what is plainly torn is dropped; anything else makes the
 * shard suspect.
 *
 * The manifest's checkpoint counts as known to be durable, so a log that ends below it is damaged.
 * Damage that shows no lost record (a segment header, a footer, padding, the checkpoint itself)
 * makes the shard suspect. Each damaged place is noted in the manifest and opens an episode only
 * once. */
#ifndef KHO_NODE_SCAN_H
#define KHO_NODE_SCAN_H

#include "node/store/recovery/footer_load.h"
#include "node/store/recovery/readahead.h"

struct scan {
    struct depot *depot;
    struct ahead ahead;
    struct enter enter;
    struct restore restore;
    bool surveying, finished;
    uint32_t slot;
    uint8_t step;             /* with the slot */
    uint32_t mark;            /* the footer that the blocks being read lie before */
    uint64_t end;             /* of what is read of the slot */
    uint64_t position, limit; /* of the blocks that are read */
    uint64_t durable;         /* known */
    uint64_t highest;         /* sequence seen or accounted for */
    uint64_t expected;
    struct kho_id predecessor;
    uint64_t gap; /* where what isn't a commit begins, UINT64_MAX: nowhere */
    bool gap_dirty;
    bool gap_footer;  /* a whole footer lies in it: of commits that aren't there */
    uint32_t tail;    /* the slot whose records depot.tail has */
    bool noting;      /* what is in the commit at hand is noted there */
    bool cut;         /* the log ended: what follows is sealed or unused */
    bool missing;     /* an unsealed segment is gone: how far it went is unknown */
    bool endless;     /* its end is damaged: likewise */
    bool suspect;     /* new damage was found that shows no lost record */
    bool last_empty;  /* the last commit is a mark */
    uint8_t *scratch; /* BLOCK_RAW_MAX */
    uint32_t damages; /* found now */
    uint64_t total_bytes;
    struct kho_now now;
};

int scan_init(struct scan *scan, struct depot *depot);
void scan_fini(struct scan *scan);
void scan_start(struct scan *scan, struct kho_now now);
/* Reports a segment file that holds data but is not in the manifest, which may therefore be an old
 * copy. Call it before scan_run(). Returns 0, or -ENOMEM if no episode can be opened. */
int scan_unlisted(struct scan *scan, uint64_t segment, struct kho_now now);
/* Goes on until it waits for a read (1), is finished (0), or has to give up (an error). */
int scan_run(struct scan *scan, struct kho_now now);

#endif
