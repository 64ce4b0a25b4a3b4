/* certs.h: makes certificates and certificate directories for tests, including invalid ones.
 *
 * It shares no code with `kho cert`, so it also stands for an external CA. Any failure aborts.
 *
 *   struct test_cert ca = test_cert_make(&(struct test_cert_spec){.is_ca = true});
 *   struct credentials *admin = test_credentials(&ca, "kho://test/admin/lan", NULL);
 */
#ifndef KHO_TESTS_LIB_CERTS_H
#define KHO_TESTS_LIB_CERTS_H

#include <internal/security/credentials.h>

/* The default period of a certificate, from 2001 to 2096, and a time within it. */
#define TEST_CERT_FROM_S  UINT64_C(1000000000)
#define TEST_CERT_UNTIL_S UINT64_C(4000000000)
#define TEST_CERT_NOW_S   UINT64_C(2000000000)

struct test_cert {
    X509 *certificate;
    EVP_PKEY *key;
    const struct test_cert *issuer; /* borrowed; NULL if it is self-signed */
};

/* Each member has a default, which a zero selects. */
struct test_cert_spec {
    const struct test_cert *issuer; /* default: self-signed */
    bool is_ca;
    const char *uri; /* default: none */
    size_t uri_len;  /* default: strlen(uri) */
    const char *second_uri;
    const char
        *key_type;    /* "ED25519" (the default), "ED448", a curve such as "P-256", "RSA-BITS" */
    uint8_t key_seed; /* selects a fixed Ed25519 key; default: a random one */
    uint64_t not_before_s, not_after_s;
    const char *extension, *extension_value; /* one more, as in x509v3_config(5) */
};

/* With a key seed, and an issuer that has one, the certificate's bytes are the same in every run.
 */
struct test_cert test_cert_make(const struct test_cert_spec *spec);
void test_cert_fini(struct test_cert *cert);

/* Creates or overwrites a certificate directory. cert.pem includes the intermediate CAs. ca.pem has
 * the party's root, preceded by `also_trusted` unless that is NULL. */
void test_certs_write(const char *directory, const struct test_cert *party,
                      const struct test_cert *also_trusted);
/* Removes such a directory. */
void test_certs_remove(const char *directory);

/* Loads a party's credentials through a temporary directory, at a time at which they are valid. */
struct credentials *test_certs_load(const struct test_cert *party,
                                    const struct test_cert *also_trusted,
                                    const uint8_t *node_secret);
/* Issues a certificate with the defaults, and loads it. `node_secret` may be NULL. */
struct credentials *test_credentials(const struct test_cert *ca, const char *uri,
                                     const uint8_t *node_secret);

#endif
