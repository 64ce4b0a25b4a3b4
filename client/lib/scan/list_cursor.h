/* list_cursor.h: the cursor of a listing (struct kho_cursor), which has this format:
 *   2 bytes  partition
 *   2 bytes  id of the listing, which makes its pages one call in the audit log
 *   8 bytes  high part of the fingerprint
 *   1 byte   low part of the fingerprint
 *   1 byte   the format, 3. A zeroed cursor means the start
 *   2 bytes  tag of the collection, to detect that another one has taken its name */
#ifndef KHO_CLIENT_LIB_SCAN_LIST_CURSOR_H
#define KHO_CLIENT_LIB_SCAN_LIST_CURSOR_H

#include "client/lib/reconcile/list_merge.h"

enum { LIST_CURSOR_FORMAT = 3 };

struct list_cursor {
    struct position position;
    uint16_t id, collection_tag; /* each is 0 if it is not known yet */
};

/* Returns a 16-bit tag for cursors, which distinguishes the collection from almost all others. It
 * is never 0. */
static inline uint16_t list_collection_tag(uint32_t collection)
{
    return (uint16_t)(1 + collection % UINT16_MAX);
}

static inline void list_cursor_encode(struct list_cursor cursor, struct kho_cursor *ret)
{
    _Static_assert(KHO_PARTITIONS_MAX <= UINT16_MAX, "a partition fits into two bytes");
    kho_store16(ret->bytes, (uint16_t)cursor.position.partition);
    kho_store16(ret->bytes + 2, cursor.id);
    kho_store64(ret->bytes + 4, cursor.position.fingerprint.high);
    ret->bytes[12] = cursor.position.fingerprint.low;
    ret->bytes[13] = LIST_CURSOR_FORMAT;
    kho_store16(ret->bytes + 14, cursor.collection_tag);
}

/* NULL is the start. Returns 0 or -EINVAL. */
static inline int list_cursor_decode(const struct kho_cursor *cursor, struct list_cursor *ret)
{
    static const struct kho_cursor zero;
    const uint8_t *bytes = cursor != NULL ? cursor->bytes : zero.bytes;
    if (memcmp(bytes, &zero, sizeof zero) != 0 &&
        (bytes[13] != LIST_CURSOR_FORMAT || kho_load16(bytes) > KHO_PARTITIONS_MAX))
        return -EINVAL;
    *ret = (struct list_cursor){
        .position = {kho_load16(bytes), {.high = kho_load64(bytes + 4), .low = bytes[12]}},
        .id = kho_load16(bytes + 2),
        .collection_tag = kho_load16(bytes + 14)};
    return 0;
}

#endif
