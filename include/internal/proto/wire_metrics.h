/* wire_metrics.h: the metrics that follow the statistics in a STATUS response, and the arithmetic
 * of their histograms. wire.h describes the bytes. */
#ifndef KHO_INTERNAL_PROTO_WIRE_METRICS_H
#define KHO_INTERNAL_PROTO_WIRE_METRICS_H

#include <internal/api/admin.h>
#include <internal/proto/wire.h>

/* The groups in which requests are counted, in their order in STATUS. Add only at the end. */
enum wire_operation : uint8_t {
    WIRE_OPERATION_WRITE,
    WIRE_OPERATION_READ,
    WIRE_OPERATION_PROBE,
    WIRE_OPERATION_LIST,
    WIRE_OPERATION_STREAM,
    WIRE_OPERATION_ADMIN,
    WIRE_OPERATIONS
};

enum {
    WIRE_VERSION_MAX = 32,
    WIRE_WARNINGS_MAX = 4096,
    WIRE_METRICS_HEADER = 40,
    WIRE_HISTOGRAM = 168,
    WIRE_OPERATION_ENTRY = 32 + WIRE_HISTOGRAM,
    WIRE_METRICS = WIRE_METRICS_HEADER + WIRE_HISTOGRAM + WIRE_OPERATIONS * WIRE_OPERATION_ENTRY
};
_Static_assert(KHO_LATENCY_BUCKETS == 20 && KHO_REQUEST_RESULTS == 3, "the wire format is fixed");

struct wire_metrics {
    char version[WIRE_VERSION_MAX + 1];
    struct kho_latency commit_latency;
    struct kho_operation_stats operations[WIRE_OPERATIONS]; /* the names are not sent */
};

/* --- Histograms ------------------------------------------------------------------------------- */

/* Counts one duration, which is rounded up to whole microseconds. */
static inline void wire_histogram_record(struct kho_latency *latency, uint64_t duration_ns)
{
    uint64_t us = duration_ns / 1000 + (duration_ns % 1000 != 0);
    unsigned bucket = us <= 32 ? 0 : 64u - (unsigned)__builtin_clzll((us - 1) / 32);
    latency->sum_us += us;
    latency->buckets[kho_min(bucket, KHO_LATENCY_BUCKETS - 1)]++;
}

static inline void wire_histogram_add(struct kho_latency *sum, const struct kho_latency *other)
{
    sum->sum_us += other->sum_us;
    for (unsigned i = 0; i < KHO_LATENCY_BUCKETS; i++)
        sum->buckets[i] += other->buckets[i];
}

/* --- Encoding --------------------------------------------------------------------------------- */

static inline void wire_histogram_encode(const struct kho_latency *latency, uint8_t *to)
{
    kho_store64(to, latency->sum_us);
    for (size_t i = 0; i < KHO_LATENCY_BUCKETS; i++)
        kho_store64(to + 8 + 8 * i, latency->buckets[i]);
}

static inline void wire_histogram_decode(const uint8_t *from, struct kho_latency *ret)
{
    ret->sum_us = kho_load64(from);
    for (size_t i = 0; i < KHO_LATENCY_BUCKETS; i++)
        ret->buckets[i] = kho_load64(from + 8 + 8 * i);
}

/* Writes WIRE_METRICS bytes. */
static inline void wire_metrics_encode(const struct wire_metrics *metrics, uint8_t *to)
{
    memset(to, 0, WIRE_METRICS_HEADER);
    for (size_t i = 0; i < WIRE_VERSION_MAX && metrics->version[i] != '\0'; i++)
        to[i] = (uint8_t)metrics->version[i];
    kho_store32(to + WIRE_VERSION_MAX, WIRE_OPERATIONS);
    wire_histogram_encode(&metrics->commit_latency, to + WIRE_METRICS_HEADER);
    to += WIRE_METRICS_HEADER + WIRE_HISTOGRAM;
    for (size_t i = 0; i < WIRE_OPERATIONS; i++, to += WIRE_OPERATION_ENTRY) {
        const struct kho_operation_stats *operation = &metrics->operations[i];
        for (size_t result = 0; result < KHO_REQUEST_RESULTS; result++)
            kho_store64(to + 8 * result, operation->requests[result]);
        kho_store64(to + 24, operation->entries);
        wire_histogram_encode(&operation->latency, to + 32);
    }
}

/* Returns true if the field holds at least one character from '!' to '~', and then only zeros. */
static inline bool wire_version_valid(const uint8_t *from)
{
    size_t len = 0;
    while (len < WIRE_VERSION_MAX && from[len] >= '!' && from[len] <= '~')
        len++;
    for (size_t i = len; i < WIRE_VERSION_MAX; i++)
        if (from[i] != 0)
            return false;
    return len > 0;
}

/* Decodes the `len` bytes that follow the statistics, and skips unknown operations.
 * Returns false if the metrics are absent or truncated, or if the version is invalid. */
static inline bool wire_metrics_decode(const uint8_t *from, size_t len, struct wire_metrics *ret)
{
    if (len < WIRE_METRICS || !wire_version_valid(from))
        return false;
    uint32_t count = kho_load32(from + WIRE_VERSION_MAX);
    if (count < WIRE_OPERATIONS ||
        count - WIRE_OPERATIONS > (len - WIRE_METRICS) / WIRE_OPERATION_ENTRY)
        return false;

    memset(ret, 0, sizeof *ret);
    memcpy(ret->version, from, WIRE_VERSION_MAX);
    wire_histogram_decode(from + WIRE_METRICS_HEADER, &ret->commit_latency);

    from += WIRE_METRICS_HEADER + WIRE_HISTOGRAM;
    for (size_t i = 0; i < WIRE_OPERATIONS; i++, from += WIRE_OPERATION_ENTRY) {
        struct kho_operation_stats *operation = &ret->operations[i];
        for (size_t result = 0; result < KHO_REQUEST_RESULTS; result++)
            operation->requests[result] = kho_load64(from + 8 * result);
        operation->entries = kho_load64(from + 24);
        wire_histogram_decode(from + 32, &operation->latency);
    }
    return true;
}

/* Returns the length of metrics that wire_metrics_decode() has accepted. */
static inline size_t wire_metrics_length(const uint8_t *from)
{
    return WIRE_METRICS_HEADER + WIRE_HISTOGRAM +
           (size_t)kho_load32(from + WIRE_VERSION_MAX) * WIRE_OPERATION_ENTRY;
}

#endif
