/* forgery.h: looks for live records that a collection's ledgers suppress. A genuine erasure deletes
 * before it writes its entries, so such a record shows a forged entry (R14.16).
 *
 * A *check* examines the entries since the last one that found nothing, whose mark is in
 * kho.health. The *rotation* relies on no mark, and compares all keys with all entries in small
 * steps. Unless a job has recently rotated through the collection, a check leaves nothing to the
 * rotation, and relies only on what this machine has checked.
 *
 * The functions block, and need the right `list`. They return 0, or a negative status with `error`
 * filled in. */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_FORGERY_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_FORGERY_H

#include "client/tools/ops/erasure/ledger.h"

struct forgery_search {
    /* The caller sets these, and zeroes the rest. */
    struct connection *connection;
    const struct ops_observer *observer;
    bool (*proceed)(void *arg); /* as in struct ledger */
    void *arg;
    bool whole;   /* a check examines all entries, and lists all keys */
    bool rotates; /* the caller runs the rotation, and so takes over what a check leaves to it */

    uint64_t suppressed; /* the live records that the calls have found */
    uint64_t listed;     /* the keys that the rotation has compared */
    bool partial;        /* a check has relied on a mark, and so may have missed a forgery */
    bool unmarked;       /* the next check must repeat some work, because no mark could be stored */
};

/* Checks a collection, whose description must outlast a change of the map. It lists all keys if it
 * has no usable mark, or if no recent deletion explains some entry. The latter is normal after the
 * erasure of an empty group. In a collection of millions, it therefore leaves such groups to the
 * rotation, with a warning. */
int forgery_check(struct forgery_search *search, const struct kho_collection_info *collection,
                  struct ops_error *error);

/* How far the rotation has come. It is zero between rotations. */
struct forgery_position {
    uint64_t begun_at_ms;
    uint32_t id; /* of the current collection */
    struct kho_cursor cursor;
};

/* Continues the rotation in a collection whose id is at least position->id, until search->listed
 * reaches `listed_max`. At the collection's end, position->id is above its id. */
int forgery_rotate(struct forgery_search *search, const struct kho_collection_info *collection,
                   struct forgery_position *position, uint64_t listed_max, struct ops_error *error);

#endif
