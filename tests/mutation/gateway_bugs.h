/* gateway_bugs.h: the mutations of the S3 gateway's listings. The compiler includes this header
 * first in the program kho-s3-mutated, in which the environment variable KHO_MUTATION selects one.
 * tests/system/s3/linearizability_test.py must detect each.
 *
 *   catch_up_skipped          a listing does not wait for a catch-up
 *   earlier_catch_up_shared   a listing shares a catch-up that began before it arrived
 *   cursor_before_page        a page's cursor is stored before its changes */
#ifndef KHO_TESTS_MUTATION_GATEWAY_BUGS_H
#define KHO_TESTS_MUTATION_GATEWAY_BUGS_H

#include <stdbool.h>

#define KHO_MUTATION(name)          mutation_enabled(#name)
#define KHO_MUTATION_RUN(name, ...) mutation_##name(__VA_ARGS__)

struct key_table;
struct kho_completion;

bool mutation_enabled(const char *name);
/* Runs before every page is stored, whichever mutation is enabled. It pauses as a slow disk would,
 * so that the races of the mutations are likely. Returns true if it has stored the cursor. */
bool mutation_cursor_before_page(struct key_table *table, const struct kho_completion *page);

#endif
