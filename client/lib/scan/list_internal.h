/* list_internal.h: lists part of a collection for a scan. The owner selects the partitions, and can
 * skip entries that it handles itself. Votes, rewrites, retries and errors are the same as in
 * client_list(). */
#ifndef KHO_CLIENT_LIB_SCAN_LIST_INTERNAL_H
#define KHO_CLIENT_LIB_SCAN_LIST_INTERNAL_H

#include "client/lib/reconcile/list_merge.h"

/* How a partition is listed. */
enum list_mode {
    LIST_MODE_SKIP = WIRE_LISTED_NOTHING,
    LIST_MODE_INDEX = WIRE_LISTED_INDEX,    /* wanted records are read by fingerprint */
    LIST_MODE_RECORDS = WIRE_LISTED_RECORDS /* one replica includes all records in its listing */
};

/* The caller owns this struct, which must stay at the same address while a page is in flight. */
struct list_part {
    char name[KHO_NAME_MAX + 1];
    struct label label;
    uint32_t collection;    /* id of the collection that `name` must refer to */
    bool collection_fixed;  /* a range has been listed, so `collection` is fixed from now on */
    bool omits_values;      /* the results have no `value` */
    struct position cursor; /* where the next page begins; it advances when a page succeeds */
    /* One enum list_mode per partition. If a partition's values turn out to be large, the listing
     * sets its mode to LIST_MODE_RECORDS. */
    uint8_t *modes;
    /* Returns true if the entry must not produce a result. `settled` is true if the entry is not a
     * tombstone and a quorum has its version. After a failed attempt, the callback runs again for
     * the same key, whose entry may have changed. */
    bool (*should_skip)(struct client *client, struct list_part *part,
                        const struct merge_entry *entry, bool settled);
    /* Called when the page has succeeded or failed, before its result is delivered. */
    void (*ended)(struct list_part *part);
};

/* Starts a CLIENT_SCAN call that lists the next page. The result never sets `done`.
 * Instead, the listing is finished when part->cursor is past the last partition. Returns 0, or an
 * error as call_begin() does. */
int list_part_page(struct client *client, struct list_part *part, uint32_t deadline_ms,
                   void *context, struct kho_now now, struct call **ret_call);

#endif
