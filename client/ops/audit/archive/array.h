/* array.h: arrays that grow by one element at a time, and need no separate capacity. */
#ifndef KHO_CLIENT_OPS_AUDIT_ARCHIVE_ARRAY_H
#define KHO_CLIENT_OPS_AUDIT_ARCHIVE_ARRAY_H

#include <stdlib.h>

#include "client/cli/util/print.h"

/* Returns the array with room for one element after its first `count`. `items` is NULL or an
 * earlier result. Ends the process if memory runs out. */
static inline void *array_extend(void *items, size_t count, size_t size)
{
    if ((count & (count - 1)) != 0)
        return items;
    return exit_if_null(reallocarray(items, count == 0 ? 1 : 2 * count, size));
}

/* Like qsort(), but `items` may be NULL if the array is empty. */
static inline void array_sort(void *items, size_t count, size_t size,
                              int (*compare)(const void *, const void *))
{
    if (count > 1)
        qsort(items, count, size, compare);
}

static inline int compare_numbers(uint64_t a, uint64_t b)
{
    return (a > b) - (a < b);
}

#endif
