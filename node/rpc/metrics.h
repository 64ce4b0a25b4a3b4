/* metrics.h: counts a shard's finished requests by operation and result, with their latency. */
#ifndef KHO_NODE_RPC_METRICS_H
#define KHO_NODE_RPC_METRICS_H

#include <internal/proto/wire_metrics.h>

/* What is counted for one request when it finishes. */
struct tally {
    uint64_t received_ns;
    uint32_t entries;
    enum wire_operation operation;
    uint8_t result; /* enum kho_request_result: the worst so far */
};

struct metrics {
    uint64_t started_ns; /* when the shard started */
    /* The tally of the frame that is being dispatched. If the handler begins a request, the request
     * takes the tally over and `frame_has_request` is set. */
    struct tally frame;
    bool frame_has_request;
    struct kho_operation_stats operations[WIRE_OPERATIONS];
};

/* Initialises metrics->frame for a frame whose last byte arrived at `received_ns`. */
void metrics_frame_begin(struct metrics *metrics, const struct wire_header *header,
                         uint64_t received_ns);
/* Records the error of a request or of one of its entries. `status` must be negative. */
void metrics_note_error(struct tally *tally, int32_t status);
/* Records the errors among `count` statuses. NULL means that all are 0. */
void metrics_note_statuses(struct tally *tally, const int32_t *statuses, uint32_t count);
/* Counts a request that finished at `now_ns`. */
void metrics_count(struct metrics *metrics, const struct tally *tally, uint64_t now_ns);

#endif
