/* options.h: copies the structs that callers pass in, which may be shorter than ours. */
#ifndef KHO_CLIENT_API_OPTIONS_H
#define KHO_CLIENT_API_OPTIONS_H

#include <stdbool.h>

#include <kho/kho.h>

/* The caller's options over the defaults: a program built against an older kho.h has a shorter
 * struct, and a zero means the default. -EINVAL: no seeds, or half a heap. The `cluster` string
 * stays the caller's. */
int api_options_take(const struct kho_options *options, struct kho_options *ret_options);

/* A caller's struct, whose first member is its struct_size: what an older program doesn't know of
 * it is zero. False: NULL, or it isn't set. */
bool api_struct_take(const void *from, void *ret, size_t size);

#endif
