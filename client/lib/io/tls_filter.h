/* tls_filter.h: puts TLS between a core and its sockets, and keeps the client's credentials
 * current.
 *
 * It is a filter. To net.c it is the core, and to the core it is the driver. Only a client with a
 * certificate has this filter, and such a client cannot send plaintext. */
#ifndef KHO_CLIENT_LIB_IO_TLS_FILTER_H
#define KHO_CLIENT_LIB_IO_TLS_FILTER_H

#include "client/lib/io/certs.h"
#include "client/lib/io/net.h"

struct tls_filter;

/* Reports that the certificate files have changed. `crypto` replaces the previous object, which is
 * freed after the call. If the files are invalid, `crypto` is NULL and `problem` says why. */
typedef void (*tls_filter_reloaded_fn)(void *owner, const struct crypto *crypto, int error,
                                       const char *problem);

/* Inserts the filter between `net` and its core. Call it before net_start(). `certs` is copied.
 * Returns 0 or -ENOMEM. */
int tls_filter_create(struct net *net, const struct certs *certs, tls_filter_reloaded_fn reloaded,
                      struct tls_filter **ret_filter);
/* Frees the filter, after `net` has closed or if it was never started. NULL is allowed. */
void tls_filter_destroy(struct tls_filter *filter);
/* Returns the encryptor for the core, which is valid as long as the filter. */
struct client_encryptor tls_filter_encryptor(struct tls_filter *filter);
/* Loads the files now, even if they seem unchanged. */
void tls_filter_reload(struct tls_filter *filter, struct kho_now now);

#endif
