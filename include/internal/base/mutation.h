/* mutation.h: the hooks at which tests insert mutations, which are deliberate bugs.
 *
 * In the product, both hooks are the constant 0, so the compiler removes the faulty code.
 * tests/mutation/mutations.h lists the mutations, and defines the hooks for a second build of the
 * cores. */
#ifndef KHO_INTERNAL_BASE_MUTATION_H
#define KHO_INTERNAL_BASE_MUTATION_H

#ifndef KHO_MUTATION
/* Evaluates to true if the mutation `name` is enabled. */
#define KHO_MUTATION(name) 0
/* If the mutation `name` is enabled, this calls its function in tests/mutation. It evaluates to
 * true if that function changed the behaviour. */
#define KHO_MUTATION_RUN(name, ...) 0
#endif

#endif
