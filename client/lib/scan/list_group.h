/* list_group.h: restricts a listing to one group: the keys that are equal up to a separator
 * (key.h).
 *
 * A group lies in one range of listing order. The range may hold other keys too, so the listing
 * also compares each key. */
#ifndef KHO_CLIENT_LIB_SCAN_LIST_GROUP_H
#define KHO_CLIENT_LIB_SCAN_LIST_GROUP_H

#include "client/lib/reconcile/list_merge.h"

struct list_group {
    uint8_t key[KHO_KEY_MAX]; /* any key of the group */
    uint16_t key_len;         /* 0 if the listing covers the whole collection */

    /* Set by list_group_locate(). */
    uint16_t separator;
    uint16_t placement_len;      /* the length of `key` up to the separator */
    struct position first, last; /* the range, including both ends */
};

/* Finds the group's range in a collection. */
void list_group_locate(struct list_group *group, const struct key_scheme *scheme);
/* Removes the entries after the range from a merged page. If the page reaches beyond the range,
 * merge->next becomes the end of the collection. */
void list_group_trim(const struct list_group *group, struct merge *merge);
/* Returns true if the listing is limited to one group, and the record belongs to another. */
bool list_group_excludes(const struct list_group *group, const struct record *record);

#endif
