/* principal.h: who is at the other end of a connection, or who has signed a map.
 *
 * A certificate has exactly one URI in its subject alternative names, kho://DOMAIN/ROLE/NAME. Two
 * parties accept each other only if their domains are equal, so the cores need not know it. */
#ifndef KHO_INTERNAL_PROTO_PRINCIPAL_H
#define KHO_INTERNAL_PROTO_PRINCIPAL_H

#include <internal/api/security.h>
#include <internal/base/base.h>
#include <internal/base/hash.h>

struct principal {
    uint8_t role; /* enum kho_role; KHO_ROLE_NONE for a connection without TLS */
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
    /* The SHA-256 of the certificate's public key (its DER SubjectPublicKeyInfo). */
    uint8_t fingerprint[KHO_FINGERPRINT_SIZE];
    /* The period in which the certificate and all of its issuers are valid, in seconds since 1970.
     * Both bounds are inclusive. */
    uint64_t not_before_s, not_after_s;
};

/* Returns the id by which a HELLO names a purpose. It is 0 only for the empty text, which states no
 * purpose. */
static inline uint64_t purpose_id(const char *purpose, size_t len)
{
    return len == 0 ? 0 : XXH3_64bits(purpose, len) | 1;
}

#endif
