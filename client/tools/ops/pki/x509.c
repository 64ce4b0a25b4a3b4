/* x509.c: builds and signs X.509 certificates.
 *
 * A subject has the domain as its organisation, and a party's also has the role and the name. That
 * is for people: kho takes the principal only from the URI. */
#include "client/tools/ops/pki/x509.h"

#include <stdio.h>

#include <openssl/x509v3.h>

/* A certificate is backdated by a tenth of its lifetime, up to this limit, so that a machine whose
 * clock is behind accepts it at once. */
#define BACKDATE_MAX_S 3600u
#define SERIAL_BITS    128

EVP_PKEY *x509_generate_key(void)
{
    return EVP_PKEY_Q_keygen(NULL, NULL, "ED25519");
}

static bool set_serial(X509 *certificate)
{
    BIGNUM *serial = BN_new();
    bool done = serial != NULL &&
                BN_rand(serial, SERIAL_BITS, BN_RAND_TOP_ONE, BN_RAND_BOTTOM_ANY) == 1 &&
                BN_to_ASN1_INTEGER(serial, X509_get_serialNumber(certificate)) != NULL;
    BN_free(serial);
    return done;
}

/* Sets the fields that all certificates have. */
static bool set_basics(X509 *certificate, EVP_PKEY *key, uint64_t now_s, uint32_t lifetime_s)
{
    time_t from = (time_t)(now_s - kho_min(lifetime_s / 10, BACKDATE_MAX_S));
    return X509_set_version(certificate, X509_VERSION_3) == 1 && set_serial(certificate) &&
           ASN1_TIME_set(X509_getm_notBefore(certificate), from) != NULL &&
           ASN1_TIME_set(X509_getm_notAfter(certificate), (time_t)(now_s + lifetime_s)) != NULL &&
           X509_set_pubkey(certificate, key) == 1;
}

static bool add_to_subject(X509 *certificate, int nid, const char *text)
{
    X509_NAME *subject = X509_NAME_dup(X509_get_subject_name(certificate));
    bool done = subject != NULL &&
                X509_NAME_add_entry_by_NID(subject, nid, MBSTRING_ASC, (const unsigned char *)text,
                                           -1, -1, 0) == 1 &&
                X509_set_subject_name(certificate, subject) == 1;
    X509_NAME_free(subject);
    return done;
}

/* Adds the X.509 extension `nid` to a certificate. `value` has the syntax of x509v3_config(5). */
static bool add_extension(X509 *certificate, X509 *issuer, int nid, const char *value)
{
    X509V3_CTX context;
    X509V3_set_ctx(&context, issuer, certificate, NULL, NULL, 0);
    X509_EXTENSION *extension = X509V3_EXT_nconf_nid(NULL, &context, nid, value);
    bool done = extension != NULL && X509_add_ext(certificate, extension, -1) == 1;
    X509_EXTENSION_free(extension);
    return done;
}

static bool sign(X509 *certificate, const struct issuer *issuer)
{
    X509 *ca = issuer->certificate;
    return X509_set_issuer_name(certificate, X509_get_subject_name(ca)) == 1 &&
           add_extension(certificate, ca, NID_subject_key_identifier, "hash") &&
           add_extension(certificate, ca, NID_authority_key_identifier, "keyid:always") &&
           X509_sign(certificate, issuer->key, NULL) > 0;
}

/* Sets a root's subject name. It includes the start of the key's fingerprint, so that the old and
 * the new root of a rotation have different names. */
static bool name_root(X509 *root, const char *domain)
{
    uint8_t id[KHO_FINGERPRINT_SIZE];
    char name[32];
    if (certificate_fingerprint(root, id) != 0)
        return false;
    snprintf(name, sizeof name, "kho CA %02x%02x%02x%02x", id[0], id[1], id[2], id[3]);
    return add_to_subject(root, NID_organizationName, domain) &&
           add_to_subject(root, NID_commonName, name);
}

X509 *x509_make_root(EVP_PKEY *key, const char *domain, uint64_t now_s, uint32_t lifetime_s)
{
    X509 *root = X509_new();
    if (root != NULL && set_basics(root, key, now_s, lifetime_s) && name_root(root, domain) &&
        add_extension(root, root, NID_basic_constraints, "critical,CA:TRUE,pathlen:0") &&
        add_extension(root, root, NID_key_usage, "critical,keyCertSign") &&
        sign(root, &(struct issuer){root, key}))
        return root;
    X509_free(root);
    return NULL;
}

X509 *x509_make_certificate(const struct issuer *issuer, const struct certificate_name *name,
                            EVP_PKEY *key, uint64_t now_s, uint32_t lifetime_s)
{
    const char *role = kho_role_name(name->role);
    char uri[160];
    snprintf(uri, sizeof uri, "URI:" CERTIFICATE_URI_PREFIX "%s/%s/%s", name->domain, role,
             name->name);

    X509 *certificate = X509_new(), *ca = issuer->certificate;
    /* Every certificate allows both serverAuth and clientAuth, because kho checks the role itself.
     * Otherwise a certificate with the wrong role would be reported as having an untrusted CA. */
    if (certificate != NULL && set_basics(certificate, key, now_s, lifetime_s) &&
        add_to_subject(certificate, NID_organizationName, name->domain) &&
        add_to_subject(certificate, NID_organizationalUnitName, role) &&
        add_to_subject(certificate, NID_commonName, name->name) &&
        add_extension(certificate, ca, NID_basic_constraints, "critical,CA:FALSE") &&
        add_extension(certificate, ca, NID_key_usage, "critical,digitalSignature") &&
        add_extension(certificate, ca, NID_ext_key_usage, "serverAuth,clientAuth") &&
        add_extension(certificate, ca, NID_subject_alt_name, uri) && sign(certificate, issuer))
        return certificate;

    X509_free(certificate);
    return NULL;
}

bool x509_root_domain(const X509 *root, char ret_domain[CERTIFICATE_DOMAIN_MAX + 1])
{
    const X509_NAME *subject = X509_get_subject_name(root);
    int index = X509_NAME_get_index_by_NID(subject, NID_organizationName, -1);
    if (index < 0)
        return false;

    const ASN1_STRING *name = X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, index));
    const char *text = (const char *)ASN1_STRING_get0_data(name);
    int len = ASN1_STRING_length(name);
    if (!certificate_domain_valid(text, (size_t)len))
        return false;
    snprintf(ret_domain, CERTIFICATE_DOMAIN_MAX + 1, "%.*s", len, text);
    return true;
}
