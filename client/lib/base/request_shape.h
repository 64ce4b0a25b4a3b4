/* request_shape.h: which members of a struct kho_request apply to its operation (queue.h). */
#ifndef KHO_CLIENT_LIB_BASE_REQUEST_SHAPE_H
#define KHO_CLIENT_LIB_BASE_REQUEST_SHAPE_H

#include <stdbool.h>

#include <kho/queue.h>

/* Returns true if requests of this operation fetch the pages of the scan or feed `request.scan`. */
static inline bool operation_has_scan(int operation)
{
    return operation == KHO_OP_SCAN || operation == KHO_OP_FEED;
}

/* Returns true for a put, a delete or an append. */
static inline bool request_is_write(const struct kho_request *request)
{
    return request->operation >= KHO_OP_PUT && request->operation <= KHO_OP_APPEND;
}

static inline bool request_is_erasure(const struct kho_request *request)
{
    return request->operation == KHO_OP_ERASE || request->operation == KHO_OP_ERASE_GROUPS;
}

/* Returns true if `count` is the number of the request's items. */
static inline bool request_counts_items(const struct kho_request *request)
{
    return (request->operation >= KHO_OP_PUT && request->operation <= KHO_OP_STAT) ||
           request_is_erasure(request);
}

/* Returns the number of items that the request points to. */
static inline size_t request_item_count(const struct kho_request *request)
{
    if (request_counts_items(request))
        return request->count;
    if (request->operation == KHO_OP_LIST_GROUP)
        return (request->flags & KHO_REQUEST_ORDERED) != 0 ? 4 : 1;
    return request->operation == KHO_OP_RECEIPT_ADVANCE;
}

static inline bool request_has_collection(const struct kho_request *request)
{
    return request->operation <= KHO_OP_LIST || operation_has_scan(request->operation) ||
           request->operation == KHO_OP_COLLECTION_CREATE || request->operation == KHO_OP_USAGE ||
           (request->operation == KHO_OP_COLLECTIONS_GRANTED && request->collection != NULL) ||
           request->operation == KHO_OP_LIST_GROUP || request_is_erasure(request);
}

#endif
