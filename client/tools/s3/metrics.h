/* metrics.h: the gateway's metrics, in Prometheus's text format. Anybody who reaches the gateway
 * can read them, so they name no key and no access key. */
#ifndef KHO_CLIENT_TOOLS_S3_METRICS_H
#define KHO_CLIENT_TOOLS_S3_METRICS_H

#include <stdio.h>

#include "client/tools/s3/listing/key_tables.h"
#include "client/tools/s3/peers.h"
#include "client/tools/s3/protocol/budget.h"

enum { S3_STATUS_CLASSES = 6, S3_DURATION_BUCKETS = 9 };

/* The counters start zeroed, and any thread may update them. */
struct s3_metrics {
    _Atomic uint64_t responses[S3_METHOD_COUNT][S3_STATUS_CLASSES];
    _Atomic uint64_t errors[S3_ERROR_COUNT];
    _Atomic uint64_t durations[S3_DURATION_BUCKETS], duration_us;
    _Atomic uint64_t received_bytes, sent_bytes;
};

/* Counts a request whose response is ready, `duration_us` after its headers have arrived. */
void s3_metrics_count(struct s3_metrics *metrics, const struct s3_request *request,
                      uint64_t duration_us);
void s3_metrics_write(FILE *out, const struct s3_metrics *metrics, const struct peers *peers,
                      const struct s3_budget *budget, bool is_healthy);
void s3_metrics_write_tables(FILE *out, struct key_tables_stats tables);

#endif
