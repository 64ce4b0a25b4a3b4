/* https.h: the certificate of an HTTPS server, which can be replaced while the server runs. */
#ifndef KHO_CLIENT_TOOLS_HTTP_HTTPS_H
#define KHO_CLIENT_TOOLS_HTTP_HTTPS_H

#include "client/tools/ops/base/error.h"

/* Priority strings of GnuTLS. TLS 1.2 gets only forward secrecy and authenticated encryption. */
#define HTTPS_TLS_1_3 "NORMAL:-VERS-ALL:+VERS-TLS1.3"
#define HTTPS_TLS_1_2_AND_1_3                                                                      \
    HTTPS_TLS_1_3 ":+VERS-TLS1.2:-RSA:-DHE-RSA:-MAC-ALL:+AEAD:-SIGN-RSA-SHA1:-SIGN-ECDSA-SHA1"

struct https;
struct MHD_Connection;

/* Loads a PEM certificate chain and its key; the paths are copied. Returns 0 or KHO_ECERTFILES. */
int https_create(const char *certificate_file, const char *key_file, struct https **ret_https,
                 struct ops_error *error);

/* The following functions do nothing if `https` is NULL. */

/* Gives a new connection the current certificate, before its handshake. Any thread may call it. */
void https_accept(struct https *https, struct MHD_Connection *connection);
/* Loads the files again if they have changed, and logs the result. If they are invalid, the old
 * certificate stays in use. Only the thread that has created `https` may call this. */
void https_reload(struct https *https);
/* All connections must have been closed. */
void https_destroy(struct https *https);

#endif
