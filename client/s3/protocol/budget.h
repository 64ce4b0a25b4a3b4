/* budget.h: bounds the memory of all requests together. Each authenticated request holds
 * S3_REQUEST_BYTES, and reserves more before it allocates a large buffer. A part of the budget is
 * kept for new requests, so that large transfers cannot lock out small ones. */
#ifndef KHO_CLIENT_S3_PROTOCOL_BUDGET_H
#define KHO_CLIENT_S3_PROTOCOL_BUDGET_H

#include "client/s3/protocol/request.h"

enum {
    S3_BUDGET_BYTES = 96 << 20,
    S3_REQUEST_BYTES = 96 << 10,
    S3_UNCHARGED_BYTES = 32 << 10 /* the first reservations, which S3_REQUEST_BYTES includes */
};

/* Reserves memory until the request ends. If the budget is exhausted, it waits for a few seconds.
 * Returns false after s3_fail() with SlowDown. */
bool s3_reserve(struct s3_request *request, size_t bytes);
/* Returns a part of what the request has reserved, such as the excess of an estimate. */
void s3_unreserve(struct s3_request *request, size_t bytes);

#endif
