/* metrics.c: owns the shard's request counters and their latency histograms.
 *
 * Each request is counted once, when it finishes. request_end() counts those that took a request
 * from the pool, and the dispatcher counts those that were handled at once. A frame that has to
 * wait is not counted until it is handled, but its latency includes the wait.
 *
 * Durations are differences between the times that the driver passes in, so counting reads no
 * clock. A request that is served as soon as it arrives therefore has a latency of 0. */
#include "node/rpc/metrics.h"

#include <errno.h>

static enum wire_operation operation_of(uint8_t type)
{
    switch (type) {
    case WIRE_WRITE:
    case WIRE_WRITE_LARGE:
    case WIRE_WRITE_BLOCKS:
        return WIRE_OPERATION_WRITE;
    case WIRE_READ:
        return WIRE_OPERATION_READ;
    case WIRE_PROBE:
    case WIRE_PREPARE:
        return WIRE_OPERATION_PROBE;
    case WIRE_LIST:
    case WIRE_CHANGES:
        return WIRE_OPERATION_LIST;
    case WIRE_STREAM:
        return WIRE_OPERATION_STREAM;
    default:
        return WIRE_OPERATION_ADMIN;
    }
}

void metrics_frame_begin(struct metrics *metrics, const struct wire_header *header,
                         uint64_t received_ns)
{
    enum wire_operation operation = operation_of(header->type);
    /* The entries of a listing or a stream are counted later, as they are sent. */
    bool has_keys = operation <= WIRE_OPERATION_PROBE;
    metrics->frame = (struct tally){.received_ns = received_ns,
                                    .entries = has_keys ? header->count : 0,
                                    .operation = (uint8_t)operation};
    metrics->frame_has_request = false;
}

void metrics_note_error(struct tally *tally, int32_t status)
{
    bool failed = status == KHO_EDAMAGED || status == KHO_EUNKNOWN || status == KHO_EREADONLY ||
                  status == KHO_EINTERNAL || status == -EIO || status == -ENOMEM;
    if (tally->result != KHO_REQUEST_FAILED)
        tally->result = failed ? KHO_REQUEST_FAILED : KHO_REQUEST_REFUSED;
}

void metrics_note_statuses(struct tally *tally, const int32_t *statuses, uint32_t count)
{
    for (uint32_t i = 0; statuses != NULL && i < count; i++)
        if (statuses[i] < 0)
            metrics_note_error(tally, statuses[i]);
}

void metrics_count(struct metrics *metrics, const struct tally *tally, uint64_t now_ns)
{
    struct kho_operation_stats *operation = &metrics->operations[tally->operation];
    operation->requests[tally->result]++;
    operation->entries += tally->entries;
    wire_histogram_record(&operation->latency, now_ns - tally->received_ns);
}
