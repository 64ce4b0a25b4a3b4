/* sha256.h: OpenSSL's SHA-256, for input that an attacker could choose to cause a hash collision.
 *
 * It allocates nothing, cannot fail and has no global state, so the cores may call it. */
#ifndef KHO_INTERNAL_BASE_SHA256_H
#define KHO_INTERNAL_BASE_SHA256_H

#include <openssl/sha.h>
#include <stdint.h>

/* The deprecated SHA256_* functions are used on purpose. The EVP functions that OpenSSL 3 prefers
 * allocate memory, and take almost three times as long for a short key. */
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
static inline void kho_sha256(const void *bytes, size_t len,
                              uint8_t ret_digest[SHA256_DIGEST_LENGTH])
{
    SHA256_CTX context;
    SHA256_Init(&context);
    SHA256_Update(&context, bytes, len);
    SHA256_Final(ret_digest, &context);
}
#pragma GCC diagnostic pop

#endif
