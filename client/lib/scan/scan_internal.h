/* scan_internal.h: declarations shared by scan.c (phases and pages), scan_plan.c (choice of
 * partitions and source) and scan_stream.c (records in disk order). */
#ifndef KHO_CLIENT_LIB_SCAN_SCAN_INTERNAL_H
#define KHO_CLIENT_LIB_SCAN_SCAN_INTERNAL_H

#include "client/lib/scan/list_internal.h"
#include "client/lib/scan/pending_set.h"
#include "client/lib/scan/scan.h"

enum scan_phase { SCAN_PLAN, SCAN_INDEX, SCAN_STREAM, SCAN_REMAINDER, SCAN_DONE };

struct scan_partition {
    struct pending_set pending_set;
    uint32_t records; /* capacity of the partition's pending set; 0 if it gets none */
    bool planned;     /* the partition belongs to this pass or an earlier one */
};

/* The shard whose log the scan currently reads. Its node is identified by incarnation, because node
 * indices can change with the map. */
struct scan_source {
    struct kho_id incarnation;
    uint32_t shard;
    uint64_t epoch;          /* the epoch in which the source was chosen */
    uint64_t records, bytes; /* how much of the collection the shard holds */
};

struct scan_stream {
    struct wire_stream_position position; /* where the next page of the log begins */
    /* How many more bytes of its log the source may scan. The initial value equals the cost of
     * reading the pending records one by one. The stream ends when this reaches 0. */
    uint64_t budget_bytes;
    uint32_t failure_score; /* grows with each failure since the last complete page of the log */
    struct queue frames;    /* received frames, still compressed */
    size_t frame_bytes;
};

struct kho_scan {
    struct queue link; /* link in client->scans */
    enum scan_phase phase;
    size_t memory_max;
    struct call *call;        /* the client_scan_next() call in flight, or NULL */
    kho_call_id last_call;    /* id of the latest client_scan_next() call */
    struct scan_owner *owner; /* NULL unless a feed has adopted the scan */
    struct list_part part;
    struct key_scheme keys;
    uint8_t replicas;
    uint32_t partition_count; /* 0 until the collection has been looked up */
    struct scan_partition *partitions;
    /* Per node: true if it failed or reported no records, so that its log is not read for now. */
    bool excluded[KHO_MAP_NODES_MAX];
    /* Set once the scan has skipped a node that reported no records and may have lost its disk. The
     * scan skips at most one node for that reason, because the collection may really be empty. */
    bool empty_source_excluded;

    /* The current pass. */
    struct scan_source source;
    uint64_t pending;       /* number of pending records in all sets */
    struct request request; /* request to the source; may outlast a client_scan_next() call */
    uint8_t *request_body;  /* the body of `request`; its size is scan_query_bytes() */
    struct scan_stream stream;
};

/* The decompressed records of one frame. */
struct scan_records {
    struct kho_result *results; /* the keys and values follow the array in the same allocation */
    size_t count;
};

static inline uint32_t scan_query_bytes(uint32_t partitions)
{
    return WIRE_STREAM_REQUEST + partitions + WIRE_STREAM_COLLECTION;
}
static inline bool scan_in_flight(const struct kho_scan *scan)
{
    return scan->request.session != NULL;
}

void scan_set_phase(struct kho_scan *scan, enum scan_phase to);
/* Resumes the call of client_scan_next() that is waiting for a response from the source, if there
 * is one. */
void scan_wake(struct client *client, struct kho_scan *scan, struct kho_now now);

#endif
