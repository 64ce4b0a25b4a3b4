/* options.h: copies the structs that callers pass in. A caller that was compiled against an older
 * header passes a shorter struct. */
#ifndef KHO_CLIENT_API_OPTIONS_H
#define KHO_CLIENT_API_OPTIONS_H

#include <stdbool.h>

#include <kho/kho.h>

/* Copies the caller's options, and replaces members that are zero or missing with their defaults.
 * Strings remain borrowed. Returns 0, or -EINVAL if `cluster` (the seed addresses) is missing or
 * only one of the two heap functions is set. */
int options_copy(const struct kho_options *options, struct kho_options *ret_options);

/* Copies a caller's struct, whose first member is its struct_size, into `size` bytes at `ret`.
 * Members that the caller's version lacks become zero. Returns false if `from` is NULL or its
 * struct_size is not set. */
bool options_copy_struct(const void *from, void *ret, size_t size);

#endif
