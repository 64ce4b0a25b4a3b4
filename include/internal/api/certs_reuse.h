/* certs_reuse.h: lets a short program load its certificate directory only once. */
#ifndef KHO_INTERNAL_API_CERTS_REUSE_H
#define KHO_INTERNAL_API_CERTS_REUSE_H

#include <kho/error.h>

/* From now on, all clients of the process share the credentials that were loaded last, as long as
 * they name the same directory, its files are unchanged and the certificate is valid. A load costs
 * more than a TLS handshake. The private key then stays in memory until the process ends. Call this
 * before the first thread starts. */
KHO_API void kho_certs_enable_reuse(void);

#endif
