/* list_internal.h: a listing of a part of a collection, as a scan makes them: of some partitions,
 * and of those entries that its owner doesn't take care of. Votes, write-backs, tries and errors
 * are those of client_list(). */
#ifndef KHO_CLIENT_LIST_INTERNAL_H
#define KHO_CLIENT_LIST_INTERNAL_H

#include "client/reconcile/list_merge.h"

/* How a partition is listed. */
enum list_way {
    LIST_WAY_NOT,
    LIST_WAY_INDEX,  /* few of its records will be wanted: those are read by their tags */
    LIST_WAY_RECORDS /* one replica sends all of them along */
};

/* The owner's, and in place while a page is under way. */
struct list_part {
    char name[KHO_NAME_MAX + 1];
    uint32_t collection; /* which has to have that name */
    bool bound;          /* a range has been listed, so `collection` no longer follows the name */
    struct place at;     /* where the next page begins: it moves when one ends well */
    uint8_t *ways;       /* by partition; INDEX becomes RECORDS where values turn out to be large */
    /* True: the entry is to have no result. `settled`: W replicas have its version, which is no
     * tombstone. After a try that failed it is asked again, and may have changed. */
    bool (*passes)(struct client *client, struct list_part *part, const struct merge_entry *entry,
                   bool settled);
    /* The page has ended, well or not; its done is yet to be told. */
    void (*ended)(struct list_part *part);
};

/* The next page with its values, as a call of CLIENT_SCAN that never says `done`: the part is
 * listed when `at` is behind the last partition. 0, or as call_begin(). */
int list_part_page(struct client *client, struct list_part *part, uint32_t deadline_ms,
                   void *context, struct kho_now now, struct call **ret_call);

#endif
