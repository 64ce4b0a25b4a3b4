/* seeds.h: lets a short command connect to only one of its seeds. */
#ifndef KHO_INTERNAL_API_SEEDS_H
#define KHO_INTERNAL_API_SEEDS_H

#include <kho/kho.h>

/* Makes the client begin with one random seed. It queries the others as soon as that one fails, and
 * otherwise after up to 100 ms. Call this after kho_open(), before the loop runs. */
KHO_API void kho_stagger_seeds(struct kho *client);

#endif
