/* tls_filter.h: puts TLS between a core and its sockets, and keeps the client's credentials
 * current.
 *
 * It is a filter. To net.c it is the core, and to the core it is the driver. A client without a
 * certificate has no filter, so it pays nothing, and a client with one has no path for plaintext.
 */
#ifndef KHO_CLIENT_LIB_IO_TLS_FILTER_H
#define KHO_CLIENT_LIB_IO_TLS_FILTER_H

#include "client/lib/io/certs.h"
#include "client/lib/io/net.h"

struct secure;

/* Reports that the certificate files have changed. `crypto` replaces the previous object, which is
 * freed after the call. If the files are invalid, `crypto` is NULL and `problem` says why. */
typedef void (*secure_reloaded_fn)(void *owner, const struct crypto *crypto, int error,
                                   const char *problem);

/* Inserts the filter between `net` and its core. Call it before net_start(). `certs` is copied.
 * Returns 0 or -ENOMEM. */
int secure_create(struct net *net, const struct certs *certs, secure_reloaded_fn reloaded,
                  struct secure **ret_secure);
/* Frees the filter, after `net` has closed or if it was never started. NULL is allowed. */
void secure_destroy(struct secure *secure);
/* Loads the files now, even if they seem unchanged. */
void secure_reload(struct secure *secure, struct kho_now now);

#endif
