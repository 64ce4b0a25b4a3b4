/* x509.h: builds and signs X.509 certificates, in memory. ca.h has the default lifetimes. */
#ifndef KHO_CLIENT_TOOLS_OPS_PKI_X509_H
#define KHO_CLIENT_TOOLS_OPS_PKI_X509_H

#include <internal/security/certificate.h>

/* A CA's certificate and its private key. */
struct issuer {
    X509 *certificate;
    EVP_PKEY *key;
};

/* Each function returns an object that the caller frees, or NULL if OpenSSL fails. A certificate is
 * valid from a little before `now_s` until `lifetime_s` after it. */

/* Generates an Ed25519 key. */
EVP_PKEY *x509_generate_key(void);
/* Makes the self-signed certificate of a root CA. It does not allow intermediate CAs. */
X509 *x509_make_root(EVP_PKEY *key, const char *domain, uint64_t now_s, uint32_t lifetime_s);
/* Makes a party's certificate. Only the public half of `key` is used. */
X509 *x509_make_certificate(const struct issuer *issuer, const struct certificate_name *name,
                            EVP_PKEY *key, uint64_t now_s, uint32_t lifetime_s);

/* Reads the domain that x509_make_root() has recorded. Returns false if there is no valid one. */
bool x509_root_domain(const X509 *root, char ret_domain[CERTIFICATE_DOMAIN_MAX + 1]);

#endif
