/* erasure_list.h: lets a client with only the right `erase` see whether a group has records. */
#ifndef KHO_INTERNAL_API_ERASURE_LIST_H
#define KHO_INTERNAL_API_ERASURE_LIST_H

/* With this flag, kho_list_group() sends only requests that name the group or a key, as it does for
 * a client with the right `group`. The nodes allow an eraser those, unless they ask for values. */
enum { LIST_CONFINED = 1 << 20 };

#endif
