/* mutation.h: the hooks at which tests insert mutations, which are deliberate bugs.
 *
 * In the product, both hooks are the constant 0, so the compiler removes the faulty code.
 * tests/mutation/mutations.h lists the mutations, and defines the hooks for a second build of the
 * cores. */
#ifndef KHO_INTERNAL_BASE_MUTATION_H
#define KHO_INTERNAL_BASE_MUTATION_H

#ifndef KHO_MUTATION
/* Is true if the mutation is enabled. */
#define KHO_MUTATION(name) 0
/* If the mutation is enabled, calls its code in tests/mutation. Is true if that code has acted. */
#define KHO_MUTATION_RUN(name, ...) 0
#endif

#endif
