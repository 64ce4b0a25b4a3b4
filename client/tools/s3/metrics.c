/* metrics.c: see metrics.h. */
#include "client/tools/s3/metrics.h"

#include <inttypes.h>

/* The upper bounds of the histogram's buckets. The last bucket has none. */
static const uint64_t bounds_us[S3_DURATION_BUCKETS - 1] = {1000,   2500,   10000,   25000,
                                                            100000, 500000, 2500000, 10000000};

void s3_metrics_count(struct s3_metrics *metrics, const struct s3_request *request,
                      uint64_t duration_us)
{
    size_t bucket = 0;
    while (bucket < KHO_COUNT_OF(bounds_us) && duration_us > bounds_us[bucket])
        bucket++;
    KHO_ASSERT(request->response.status / 100 < S3_STATUS_CLASSES);
    metrics->responses[request->method][request->response.status / 100]++;
    metrics->errors[request->response.error]++;
    metrics->durations[bucket]++;
    metrics->duration_us += duration_us;
    metrics->received_bytes += request->body.len;
    metrics->sent_bytes += request->method != S3_HEAD ? request->response.len : 0;
}

static void describe(FILE *out, const char *name, const char *type, const char *help)
{
    fprintf(out, "# HELP kho_s3_%s %s\n# TYPE kho_s3_%s %s\n", name, help, name, type);
}

static void write_single(FILE *out, const char *name, uint64_t value, const char *help)
{
    describe(out, name, strstr(name, "_total") != NULL ? "counter" : "gauge", help);
    fprintf(out, "kho_s3_%s %" PRIu64 "\n", name, value);
}

static void write_requests(FILE *out, const struct s3_metrics *metrics)
{
    uint64_t sum = 0;
    describe(out, "requests_total", "counter", "Requests, by method and class of HTTP status.");
    for (size_t method = 0; method < KHO_COUNT_OF(s3_methods); method++)
        for (size_t digit = 2; digit < S3_STATUS_CLASSES; digit++)
            fprintf(out, "kho_s3_requests_total{method=\"%s\",status=\"%zuxx\"} %" PRIu64 "\n",
                    s3_methods[method], digit, metrics->responses[method][digit]);

    describe(out, "errors_total", "counter", "Requests that have failed, by S3's error code.");
    for (size_t error = S3_OK + 1; error < S3_ERROR_COUNT; error++)
        fprintf(out, "kho_s3_errors_total{code=\"%s\"} %" PRIu64 "\n", s3_errors[error].code,
                metrics->errors[error]);

    /* Prometheus's buckets are cumulative, so each includes all lower ones. */
    describe(out, "request_seconds", "histogram",
             "The time from a request's headers to the start of its response.");
    for (size_t i = 0; i < KHO_COUNT_OF(bounds_us); i++) {
        sum += metrics->durations[i];
        fprintf(out, "kho_s3_request_seconds_bucket{le=\"%g\"} %" PRIu64 "\n",
                (double)bounds_us[i] / 1e6, sum);
    }
    sum += metrics->durations[S3_DURATION_BUCKETS - 1];
    fprintf(out,
            "kho_s3_request_seconds_bucket{le=\"+Inf\"} %" PRIu64 "\n"
            "kho_s3_request_seconds_sum %.6f\nkho_s3_request_seconds_count %" PRIu64 "\n",
            sum, (double)metrics->duration_us / 1e6, sum);
}

void s3_metrics_write(FILE *out, const struct s3_metrics *metrics, const struct peers *peers,
                      const struct s3_budget *budget, bool is_healthy)
{
    static const char *const causes[EVICTION_COUNT] = {[EVICTION_IDLE] = "idle",
                                                       [EVICTION_SLOW] = "slow",
                                                       [EVICTION_REPLACED] = "replaced",
                                                       [EVICTION_OVERLOAD] = "overload"};

    write_single(out, "healthy", is_healthy, "1 if the gateway reaches most nodes.");
    write_requests(out, metrics);
    write_single(out, "received_bytes_total", metrics->received_bytes,
                 "The bytes in the bodies of requests.");
    write_single(out, "sent_bytes_total", metrics->sent_bytes,
                 "The bytes in the bodies of responses that have begun.");

    write_single(out, "connections", peers->count, "Open connections.");
    write_single(out, "connections_limit", peers->count_max, "The most connections.");
    write_single(out, "active_requests", peers->active_count,
                 "Authenticated requests in progress.");
    write_single(out, "buffer_bytes", budget->all.used, "The large buffers of requests.");
    write_single(out, "buffer_limit_bytes", budget->bytes_max,
                 "The memory beyond which large requests wait.");

    describe(out, "evictions_total", "counter", "Connections that the gateway has closed.");
    for (size_t cause = EVICTION_NONE + 1; cause < EVICTION_COUNT; cause++)
        fprintf(out, "kho_s3_evictions_total{cause=\"%s\"} %" PRIu64 "\n", causes[cause],
                peers->evictions[cause]);
}

void s3_metrics_write_tables(FILE *out, struct key_tables_stats tables)
{
    write_single(out, "key_tables", tables.count, "Buckets that have a key table.");
    write_single(out, "key_table_bytes", tables.bytes, "Size of all key tables.");
    write_single(out, "key_table_fills_total", tables.fills, "Key tables that were begun empty.");
    write_single(out, "catch_ups_total", tables.catch_ups, "Catch-ups of key tables.");
    write_single(out, "catch_up_failures_total", tables.failures, "Catch-ups that have failed.");
    write_single(out, "keys_not_utf8_total", tables.not_utf8,
                 "Times that a key was left out of a key table because it is not UTF-8.");
}
