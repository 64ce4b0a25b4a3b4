/* sites.h: maps code addresses to source lines, and matches them with the calls that allocate. */
#ifndef KHO_TESTS_FAILURE_SITES_H
#define KHO_TESTS_FAILURE_SITES_H

#include "tests/failure/inject/failure.h"

struct sites_summary {
    uint32_t calls;   /* allocating calls in node/ and client/ */
    uint32_t reached; /* calls that a story reached */
    uint32_t failed;
    uint32_t stacks; /* distinct call stacks that ended in a failed allocation */
};

/* Prints the calls that no story reached. */
struct sites_summary sites_print(const struct failure_sites *sites);
/* Prints the function and source line of each frame of a stack. */
void sites_print_stack(void *const *stack, uint32_t depth);

#endif
