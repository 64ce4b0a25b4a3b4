/* guard_bugs.h: the mutations of the guard against reviving erased records. The compiler includes
 * this header first in the program kho-mutated, in which the environment variable KHO_MUTATION
 * selects one. tests/system/undo/guard_test.py must detect each.
 *
 *   ledger_read_once         the ledger is not read again after a key was observed
 *   placeholder_omitted      a new key gets no placeholder
 *   any_tombstone_accepted   a write's condition also accepts the tombstone of an erasure
 *   nothing_taken_back       a new key that an erasure has overtaken stays */
#ifndef KHO_TESTS_MUTATION_GUARD_BUGS_H
#define KHO_TESTS_MUTATION_GUARD_BUGS_H

#include <stdbool.h>

#define KHO_MUTATION(name)          mutation_enabled(#name)
#define KHO_MUTATION_RUN(name, ...) mutation_##name(__VA_ARGS__)

bool mutation_enabled(const char *name);
/* Stops the process the first time that it reaches the moment that the environment variable
 * KHO_STOP names, whichever mutation is enabled. Returns true if it has. */
bool mutation_interleave(const char *moment);

#endif
