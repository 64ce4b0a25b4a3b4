/* signature.h: fixed-size signatures that cannot be altered without becoming invalid.
 *
 * A map's hash covers its signature. Whoever could alter a signature and keep it valid could thus
 * present two different maps of one epoch, both signed by an admin.
 *
 *   key                          signature
 *   Ed25519                      as in RFC 8032
 *   ECDSA, P-256, P-384, P-521   r and s over SHA-256, each big-endian and padded with leading
 *                                zeros to the size of the curve; s is at most half the order
 *   RSA, 2048 to 8192 bits       PSS with SHA-256 and a salt of 32 bytes, as long as the modulus
 *
 * These functions may leave entries in OpenSSL's error queue. */
#ifndef KHO_INTERNAL_SECURITY_SIGNATURE_H
#define KHO_INTERNAL_SECURITY_SIGNATURE_H

#include <openssl/evp.h>

#include <internal/proto/crypto.h>

#define SIGNATURE_KEY_TYPES                                                                        \
    "Ed25519, ECDSA with P-256, P-384 or P-521, or RSA with 2048 to 8192 bits"

/* Returns the size of the key's signatures, or 0 if the key is NULL or of an unsupported type. */
size_t signature_size(const EVP_PKEY *key);
/* Writes a signature of signature_size(key) > 0 bytes. Returns 0, -ENOMEM or KHO_ESIGNATURE. */
int signature_make(EVP_PKEY *key, struct crypto_bytes message, uint8_t *ret_signature);
/* Verifies a signature; `key` may be of any type. Returns 0, -ENOMEM or KHO_ESIGNATURE. */
int signature_check(EVP_PKEY *key, struct crypto_bytes message, struct crypto_bytes signature);

#endif
