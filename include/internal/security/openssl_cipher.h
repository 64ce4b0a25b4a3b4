/* openssl_cipher.h: `struct cipher` with OpenSSL. */
#ifndef KHO_INTERNAL_SECURITY_OPENSSL_CIPHER_H
#define KHO_INTERNAL_SECURITY_OPENSSL_CIPHER_H

#include <internal/proto/cipher.h>

/* Creates a cipher. Returns 0, -ENOMEM, or -ENOTSUP if OpenSSL's configuration offers no
 * AES-256-GCM, no SHA-256 or no random numbers. */
int openssl_cipher_create(struct cipher **ret_cipher);
/* Frees a cipher. NULL is allowed. */
void openssl_cipher_destroy(struct cipher *cipher);

#endif
