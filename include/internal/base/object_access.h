/* object_access.h: how kho's own code reaches the records of objects through libkho's interface.
 * None of this is promised to other programs.
 *
 * Calls on a collection of objects fail with KHO_EOBJECTS, unless their client has the private
 * option refuse_objects set to "off", or their request has REQUEST_OBJECT_RECORDS.
 *
 * A *look-up* returns a head's summary (base/object_summary.h) as the value, or no value if the
 * record is not a head. A stat is a look-up if its item has a limit on the length, as for a get. */
#ifndef KHO_INTERNAL_BASE_OBJECT_ACCESS_H
#define KHO_INTERNAL_BASE_OBJECT_ACCESS_H

/* Further flags of a struct kho_request. */
enum {
    REQUEST_OBJECT_RECORDS = 1 << 30,
    /* A listing of a group in key order may omit all records but the heads. */
    REQUEST_HEADS_ONLY = 1 << 29,
    /* The queue does not copy the items' values, but borrows them until the completion. */
    REQUEST_BORROW_VALUES = 1 << 28,
    /* KHO_OP_COLLECTIONS_GRANTED returns only those with the right `group` but without `list`. */
    REQUEST_GROUPS_ONLY = 1 << 27
};

enum {
    LIST_HEADS_ONLY = 1 << 30, /* the flag of kho_list_group() for REQUEST_HEADS_ONLY */
    FEED_LOOK_UP = 1 << 30     /* as a feed's option headers_only, it selects look-ups */
};

#endif
