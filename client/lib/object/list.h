/* list.h: lists the names of objects, so that the caller can look up their heads. store.h has the
 * common rules. */
#ifndef KHO_CLIENT_LIB_OBJECT_LIST_H
#define KHO_CLIENT_LIB_OBJECT_LIST_H

#include "client/lib/object/head.h"
#include "client/lib/object/store.h"

enum { OBJECT_NAMES_MAX = 128 };

/* The caller sets the first three members, whose pointers are borrowed, and zeroes the others. */
struct object_listing {
    struct object_store *store;
    struct object_name group; /* its bytes are NULL for the whole collection, in any order */
    struct kho_range range;   /* of the group */

    /* The latest batch. With these items, KHO_OP_STAT looks up the heads. */
    struct kho_item names[OBJECT_NAMES_MAX];

    struct kho_completion page;
    size_t taken; /* records of the page */
};

/* Fetches the next batch of names, which is valid until the next call. Returns their number, 0 at
 * the end, or an error, after which the call may be repeated. */
int object_listing_next(struct object_listing *listing);
void object_listing_fini(struct object_listing *listing);

#endif
