/* certs.c: see certs.h. */
#include "tests/lib/certs.h"

#include <errno.h>
#include <limits.h>
#include <sys/stat.h>
#include <unistd.h>

#include <openssl/pem.h>
#include <openssl/x509v3.h>

static EVP_PKEY *make_key(const struct test_cert_spec *spec)
{
    const char *type = spec->key_type != NULL ? spec->key_type : "ED25519";
    if (spec->key_seed != 0) {
        const uint8_t secret[32] = {spec->key_seed};
        return EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, NULL, secret, sizeof secret);
    }
    if (strncmp(type, "RSA-", 4) == 0)
        return EVP_PKEY_Q_keygen(NULL, NULL, "RSA", (size_t)strtoul(type + 4, NULL, 10));
    if (strncmp(type, "ED", 2) == 0)
        return EVP_PKEY_Q_keygen(NULL, NULL, type);
    return EVP_PKEY_Q_keygen(NULL, NULL, "EC", type);
}

static void add_extension(X509 *certificate, const char *name, const char *value)
{
    X509V3_CTX context;
    X509V3_set_ctx(&context, NULL, certificate, NULL, NULL, 0);
    X509_EXTENSION *extension = X509V3_EXT_nconf(NULL, &context, name, value);
    KHO_ASSERT(extension != NULL && X509_add_ext(certificate, extension, -1) == 1);
    X509_EXTENSION_free(extension);
}

static void push_uri(GENERAL_NAMES *names, const char *uri, size_t len)
{
    GENERAL_NAME *name = GENERAL_NAME_new();
    ASN1_IA5STRING *text = ASN1_IA5STRING_new();
    KHO_ASSERT(name != NULL && text != NULL && ASN1_STRING_set(text, uri, (int)len) == 1);
    GENERAL_NAME_set0_value(name, GEN_URI, text);
    KHO_ASSERT(sk_GENERAL_NAME_push(names, name) > 0);
}

static void add_uris(X509 *certificate, const struct test_cert_spec *spec)
{
    GENERAL_NAMES *names = GENERAL_NAMES_new();
    KHO_ASSERT(names != NULL);
    push_uri(names, spec->uri, spec->uri_len != 0 ? spec->uri_len : strlen(spec->uri));
    if (spec->second_uri != NULL)
        push_uri(names, spec->second_uri, strlen(spec->second_uri));
    KHO_ASSERT(X509_add1_ext_i2d(certificate, NID_subject_alt_name, names, 0, 0) == 1);
    GENERAL_NAMES_free(names);
}

/* Derives the subject and the serial number from the key, so that they are unique. */
static void set_identity(X509 *certificate)
{
    uint8_t fingerprint[KHO_FINGERPRINT_SIZE];
    char name[16];
    KHO_ASSERT(certificate_fingerprint(certificate, fingerprint) == 0);
    uint32_t id = kho_load32(fingerprint);
    snprintf(name, sizeof name, "test %08x", id);
    KHO_ASSERT(ASN1_INTEGER_set_uint64(X509_get_serialNumber(certificate), id) == 1);

    X509_NAME *subject = X509_NAME_new();
    KHO_ASSERT(X509_NAME_add_entry_by_txt(subject, "CN", MBSTRING_ASC, (const unsigned char *)name,
                                          -1, -1, 0) == 1);
    KHO_ASSERT(X509_set_subject_name(certificate, subject) == 1);
    X509_NAME_free(subject);
}

struct test_cert test_cert_make(const struct test_cert_spec *spec)
{
    struct test_cert made = {X509_new(), make_key(spec), spec->issuer};
    const struct test_cert *issuer = spec->issuer != NULL ? spec->issuer : &made;
    X509 *certificate = made.certificate;
    KHO_ASSERT(certificate != NULL && made.key != NULL);
    KHO_ASSERT(X509_set_version(certificate, X509_VERSION_3) == 1);
    KHO_ASSERT(X509_set_pubkey(certificate, made.key) == 1);
    set_identity(certificate);
    KHO_ASSERT(X509_set_issuer_name(certificate, X509_get_subject_name(issuer->certificate)) == 1);
    time_t from = (time_t)(spec->not_before_s != 0 ? spec->not_before_s : TEST_CERT_FROM_S);
    time_t until = (time_t)(spec->not_after_s != 0 ? spec->not_after_s : TEST_CERT_UNTIL_S);
    KHO_ASSERT(ASN1_TIME_set(X509_getm_notBefore(certificate), from) != NULL);
    KHO_ASSERT(ASN1_TIME_set(X509_getm_notAfter(certificate), until) != NULL);
    add_extension(certificate, "basicConstraints", spec->is_ca ? "critical,CA:TRUE" : "CA:FALSE");
    if (spec->uri != NULL)
        add_uris(certificate, spec);
    if (spec->extension != NULL)
        add_extension(certificate, spec->extension, spec->extension_value);
    const EVP_MD *digest = EVP_PKEY_is_a(issuer->key, "ED25519") ? NULL : EVP_sha256();
    KHO_ASSERT(X509_sign(certificate, issuer->key, digest) > 0);
    return made;
}

void test_cert_fini(struct test_cert *cert)
{
    X509_free(cert->certificate);
    EVP_PKEY_free(cert->key);
}

static const char *file_path(const char *directory, const char *name, char ret_path[PATH_MAX])
{
    KHO_ASSERT(snprintf(ret_path, PATH_MAX, "%s/%s", directory, name) < PATH_MAX);
    return ret_path;
}

static FILE *create_file(const char *directory, const char *name)
{
    char path[PATH_MAX];
    FILE *file = fopen(file_path(directory, name, path), "we");
    KHO_ASSERT(file != NULL && fchmod(fileno(file), 0600) == 0);
    return file;
}

void test_certs_write(const char *directory, const struct test_cert *party,
                      const struct test_cert *also_trusted)
{
    KHO_ASSERT(mkdir(directory, 0700) == 0 || errno == EEXIST);
    FILE *key = create_file(directory, CREDENTIALS_KEY);
    FILE *chain = create_file(directory, CREDENTIALS_CERTIFICATE);
    FILE *cas = create_file(directory, CREDENTIALS_CAS);
    KHO_ASSERT(PEM_write_PrivateKey(key, party->key, NULL, NULL, 0, NULL, NULL) == 1);
    KHO_ASSERT(also_trusted == NULL || PEM_write_X509(cas, also_trusted->certificate) == 1);
    for (const struct test_cert *at = party; at != NULL; at = at->issuer) {
        KHO_ASSERT((at != party && at->issuer == NULL) ||
                   PEM_write_X509(chain, at->certificate) == 1);
        KHO_ASSERT(at->issuer != NULL || PEM_write_X509(cas, at->certificate) == 1);
    }
    KHO_ASSERT(fclose(key) == 0 && fclose(chain) == 0 && fclose(cas) == 0);
}

void test_certs_remove(const char *directory)
{
    char path[PATH_MAX];
    unlink(file_path(directory, CREDENTIALS_KEY, path));
    unlink(file_path(directory, CREDENTIALS_CERTIFICATE, path));
    unlink(file_path(directory, CREDENTIALS_CAS, path));
    KHO_ASSERT(rmdir(directory) == 0);
}

struct credentials *test_certs_load(const struct test_cert *party,
                                    const struct test_cert *also_trusted,
                                    const uint8_t *node_secret)
{
    char directory[] = "/tmp/kho-test-certs-XXXXXX", error[CREDENTIALS_ERROR_SIZE];
    uint64_t time_s = 0, from_s;
    for (const struct test_cert *at = party; at != NULL; at = at->issuer) {
        KHO_ASSERT(certificate_time(X509_get0_notBefore(at->certificate), &from_s));
        time_s = kho_max(time_s, from_s);
    }
    KHO_ASSERT(mkdtemp(directory) != NULL);
    test_certs_write(directory, party, also_trusted);
    struct credentials *credentials = NULL;
    if (credentials_load(directory, node_secret, time_s, &credentials, error) != 0)
        fprintf(stderr, "%s\n", error);
    test_certs_remove(directory);
    KHO_ASSERT(credentials != NULL);
    return credentials;
}

struct credentials *test_credentials(const struct test_cert *ca, const char *uri,
                                     const uint8_t *node_secret)
{
    struct test_cert party = test_cert_make(&(struct test_cert_spec){.issuer = ca, .uri = uri});
    struct credentials *credentials = test_certs_load(&party, NULL, node_secret);
    test_cert_fini(&party);
    return credentials;
}
