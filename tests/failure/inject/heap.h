/* heap.h: the heap of the cores under test. It tracks every allocation and can make any fail. */
#ifndef KHO_TESTS_FAILURE_INJECT_HEAP_H
#define KHO_TESTS_FAILURE_INJECT_HEAP_H

#include <stddef.h>
#include <stdint.h>

/* Returns the number of live allocations, and describes the oldest in `ret_first`. */
uint64_t heap_live(char *ret_first, size_t size);

#endif
