/* request_fields.h: the fields of a request's body that are read before it is decoded, to choose
 * its handler, the access that it needs, or whether it is well-formed. wire.h and erasure.h have
 * the layouts. The caller must have checked that the body is long enough. */
#ifndef KHO_NODE_RPC_REQUEST_FIELDS_H
#define KHO_NODE_RPC_REQUEST_FIELDS_H

#include <internal/proto/key_range.h>
#include <internal/proto/wire.h>

/* Byte offsets in the bodies of LIST, MAP_PUSH and ERASE. */
enum { LIST_AT_MODE = 13, LIST_AT_BRIEF = 14, LIST_AT_RESERVED = 28 };
enum { PUSH_AT_EPOCH = 0, PUSH_AT_HASH = 8, PUSH_AT_COMMIT = 16, PUSH_AT_RESERVED = 17 };
enum { ERASE_AT_KIND = 0, ERASE_AT_NOW = 1 };

/* Returns true if a LIST has zeros in its reserved fields, and its mode allows its `brief` and its
 * `sort`. */
static inline bool list_request_fields_valid(const uint8_t *body)
{
    uint8_t mode = body[LIST_AT_MODE];
    bool may_be_brief = mode == KHO_LIST_RECORDS || mode == KHO_LIST_GROUP;
    uint8_t brief = body[LIST_AT_BRIEF];
    if (body[WIRE_LIST_AT_SORT] != KEY_SORT_NONE && mode != KHO_LIST_GROUP)
        return false;
    return (brief == 0 || (brief == 1 && may_be_brief)) && kho_load32(body + LIST_AT_RESERVED) == 0;
}

#endif
