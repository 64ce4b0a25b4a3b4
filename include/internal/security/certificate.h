/* certificate.h: what kho requires of an X.509 certificate, and the principal that it names.
 *
 * These functions may leave entries in OpenSSL's error queue. The functions of credentials.h, which
 * are the ones that the drivers call, remove them. */
#ifndef KHO_INTERNAL_SECURITY_CERTIFICATE_H
#define KHO_INTERNAL_SECURITY_CERTIFICATE_H

#include <openssl/x509.h>

#include <internal/proto/crypto.h>

#define CERTIFICATE_DOMAIN_MAX 63u
#define CERTIFICATE_URI_PREFIX "kho://"
/* OpenSSL's level 2 excludes SHA-1, and RSA keys of fewer than 2048 bits. */
#define CERTIFICATE_SECURITY_LEVEL 2

/* The parts of the URI kho://DOMAIN/ROLE/NAME. */
struct certificate_name {
    char domain[CERTIFICATE_DOMAIN_MAX + 1];
    enum kho_role role;
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
};

/* Returns true if the text is a valid domain: 1 to 63 characters of a-z, 0-9, '-' and '.'. */
bool certificate_domain_valid(const char *text, size_t len);
/* Returns true if the text is a valid name of a principal: 1 to 32 characters of a-z, 0-9, '-'. */
bool certificate_name_valid(const char *text, size_t len);
/* Returns the role with this name, or KHO_ROLE_NONE. */
enum kho_role certificate_role(const char *text, size_t len);
/* Parses a URI. Each name has only one spelling: there are no capitals, escapes, ports or queries.
 * Returns 0 or KHO_ECERTNAME. */
int certificate_parse_uri(const char *uri, size_t len, struct certificate_name *ret_name);

/* Reads the name in a certificate. Returns 0, -ENOMEM or KHO_ECERTNAME. The certificate must have
 * exactly one URI, which is valid. It must allow digital signatures, and must not be a CA's. */
int certificate_name(X509 *certificate, struct certificate_name *ret_name);
/* Computes the SHA-256 of the certificate's DER SubjectPublicKeyInfo. Returns 0 or -ENOMEM. */
int certificate_fingerprint(const X509 *certificate, uint8_t ret[KHO_FINGERPRINT_SIZE]);
/* Converts a time to seconds since 1970. Returns false if it is malformed. */
bool certificate_time(const ASN1_TIME *time, uint64_t *ret_time_s);
/* Derives the principal of a chain's first certificate, without verifying the chain. Returns 0,
 * -ENOMEM, or KHO_ECERTNAME, if the name is invalid or is not in `domain`. */
int certificate_principal(const STACK_OF(X509) * chain, const char *domain,
                          struct principal *ret_principal);

/* Creates a store that trusts these CAs and no others. Returns NULL if memory runs out. */
X509_STORE *certificate_store_create(const STACK_OF(X509) * cas);
/* Checks that a chain leads to a CA of the store, is valid at `time_s`, and names a principal of
 * `domain`. Returns 0, -ENOMEM, KHO_ECERTISSUER, KHO_ECERTNAME or KHO_ECERTEXPIRED. The principal
 * is also set after KHO_ECERTEXPIRED. After KHO_ECERTISSUER, `ret_cause` is a static text. */
int certificate_verify(X509_STORE *store, STACK_OF(X509) * chain, const char *domain,
                       uint64_t time_s, struct principal *ret_principal, const char **ret_cause);

/* Writes the certificates in DER, one after the other. Returns the length, -ENOMEM or -E2BIG. */
int certificate_chain_encode(const STACK_OF(X509) * chain, uint8_t ret[CRYPTO_CHAIN_MAX]);
/* Parses what certificate_chain_encode() writes, and nothing else. The caller destroys the chain,
 * which is never empty. Returns 0, -ENOMEM or KHO_ESIGNATURE. */
int certificate_chain_decode(struct crypto_bytes bytes, STACK_OF(X509) * *ret_chain);
/* Releases a chain and its certificates. NULL is allowed. */
void certificate_chain_destroy(STACK_OF(X509) * chain);

#endif
