/* sort.h: sorts arrays that may be empty. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_SORT_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_SORT_H

#include <stdint.h>
#include <stdlib.h>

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
