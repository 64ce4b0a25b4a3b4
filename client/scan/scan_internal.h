/* scan_inside.h: what the files of a scan share: scan.c (its phases and pages), scan_plan.c (which
 * partitions come next, and from whom), scan_pull.c (records in the order of a disk). */
#ifndef KHO_CLIENT_SCAN_INSIDE_H
#define KHO_CLIENT_SCAN_INSIDE_H

#include "client/scan/list_internal.h"
#include "client/scan/pending_set.h"

#define SCAN_ASK_NS (3000 * CLIENT_MS_NS) /* of one request to the source */

enum scan_phase { SCAN_PLAN, SCAN_ENTER, SCAN_PULL, SCAN_REST, SCAN_DONE };

struct scan_partition {
    struct roster roster;
    uint32_t records; /* that its roster is to have room for; 0: it gets none */
    bool planned;     /* it is of this pass, or of an earlier one */
};

/* The shard that a pass reads. Nodes are known by incarnation: their numbers are those of a map. */
struct scan_source {
    struct kho_id incarnation;
    uint32_t shard;
    uint64_t epoch;          /* in which it was chosen */
    uint64_t records, bytes; /* that it has of the collection */
};

struct scan_pull {
    struct wire_pull_place at; /* where the next page of the log begins */
    uint64_t budget;           /* bytes of the log that are still worth looking at */
    uint32_t trouble;          /* since the last page that came whole */
    struct queue frames;       /* that came, still compressed */
    size_t frame_bytes;
};

struct kho_scan {
    struct queue link; /* in client->scans */
    enum scan_phase phase;
    size_t memory_max;
    struct call *call; /* the page under way, or NULL */
    kho_call_id last;  /* the page that was asked for last */
    struct list_part part;
    uint16_t separator;
    uint8_t replicas;
    uint32_t partition_count; /* 0: the collection wasn't looked for yet */
    struct scan_partition *partitions;
    bool shunned[KHO_MAP_NODES_MAX]; /* by node: it was to be a source and didn't answer */
    bool met_empty; /* a source without records was passed over: once, since all may be so */

    /* The pass under way. */
    struct scan_source source;
    uint64_t owed;          /* by all rosters */
    struct request request; /* to the source, under way between the pages, too */
    uint8_t *ask;           /* its body: scan_ask_bytes() */
    struct scan_pull pull;
};

/* Records of one frame, unpacked. */
struct scan_records {
    struct kho_result *results; /* keys and values lie behind them, in the same allocation */
    size_t count;
};

static inline uint32_t scan_ask_bytes(uint32_t partitions)
{
    return WIRE_PULL_ASK + partitions + WIRE_PULL_COLLECTION;
}
static inline bool scan_asks(const struct kho_scan *scan)
{
    return scan->request.session != NULL;
}

void scan_move(struct kho_scan *scan, enum scan_phase to);
/* The source has said something: a page that waits for it looks again. */
void scan_wake(struct client *client, struct kho_scan *scan, struct kho_now now);

#endif
