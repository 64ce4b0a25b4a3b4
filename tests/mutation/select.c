/* select.c: enables the mutation whose number is in the environment variable KHO_MUTATION. It is
 * linked into the scenario programs that run with the mutated cores. */
#include "tests/mutation/mutations.h"

#include <stdlib.h>

enum kho_mutation kho_mutation = MUTATION_none;

__attribute__((constructor)) static void mutation_select(void)
{
    const char *number = getenv("KHO_MUTATION");
    if (number != NULL)
        kho_mutation = (enum kho_mutation)strtoul(number, NULL, 10);
}
