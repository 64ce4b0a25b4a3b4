/* options.h: turns the options and structs that callers pass in into what the library uses. */
#ifndef KHO_CLIENT_LIB_API_OPTIONS_H
#define KHO_CLIENT_LIB_API_OPTIONS_H

#include <stdbool.h>

#include "client/lib/base/options.h"
#include "client/lib/host_relay/rendezvous.h"

/* Sets every option to its default. The default heap uses malloc() and free(). */
void options_defaults(struct client_options *ret);

/* Stores the parsed options in *ret, which borrows their strings. Returns 0, the first error of
 * kho_options_set, -ENOMEM if `options` is NULL, or -EINVAL if `cluster` is not set. */
int options_resolve(const struct kho_options *options, struct client_options *ret);

/* Like options_resolve(), but takes only the certificate, and the defaults for
 * everything else. NULL is allowed. Returns 0 or the first error of kho_options_set. */
int options_resolve_identity(const struct kho_options *options, struct client_options *ret);

/* Returns a copy of valid options, which shares their loaded certificate, or NULL if memory runs
 * out. The caller destroys it. */
struct kho_options *options_copy(const struct kho_options *options);

/* Stores the options that are set, except for `relay` and `polling`, in the form in which a host
 * relay gets them. Their paths become absolute. Returns 0, -E2BIG, or -errno if the working
 * directory is unknown. */
int options_export(const struct kho_options *options, struct relay_settings *ret);

#endif
