/* options.h: turns the options and structs that callers pass in into what the library uses. */
#ifndef KHO_CLIENT_LIB_API_OPTIONS_H
#define KHO_CLIENT_LIB_API_OPTIONS_H

#include <stdbool.h>

#include "client/lib/base/options.h"

/* Sets every option to its default. The default heap uses malloc() and free(). */
void options_defaults(struct client_options *ret);

/* Stores the parsed options in *ret, which borrows their strings. Returns 0, the first error of
 * kho_options_set, -ENOMEM if `options` is NULL, or -EINVAL if `cluster` is not set. */
int options_resolve(const struct kho_options *options, struct client_options *ret);

/* Like options_resolve(), but takes only the certificate, and the defaults for
 * everything else. NULL is allowed. Returns 0 or the first error of kho_options_set. */
int options_resolve_identity(const struct kho_options *options, struct client_options *ret);

/* Copies a caller's struct, whose first member is its struct_size, into `size` bytes at `ret`. A
 * caller that was compiled against an older header passes a shorter struct, and the members that it
 * lacks become zero. Returns false if `from` is NULL or its struct_size is not set. */
bool options_copy_struct(const void *from, void *ret, size_t size);

#endif
