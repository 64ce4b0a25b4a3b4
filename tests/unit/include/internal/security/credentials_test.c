/* credentials_test.c: credentials accept exactly the certificates and signatures that they should,
 * and name the file and the cause if a directory is unusable. */
#include "tests/lib/unit.h"

#include <errno.h>
#include <limits.h>
#include <sys/stat.h>
#include <unistd.h>

#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/ssl.h>

#include <internal/security/signature.h>
#include <kho/error.h>

#include "tests/lib/certs.h"

#define ADMIN     "kho://test/admin/lan"
#define MAKE(...) test_cert_make(&(struct test_cert_spec){__VA_ARGS__})

static const struct crypto_bytes message = {(const uint8_t *)"a map", 5};
static const struct crypto_bytes other_message = {(const uint8_t *)"a mop", 5};
static const uint8_t node_secret[CREDENTIALS_NODE_SECRET_SIZE] = {1};

static char directory[] = "/tmp/kho-credentials-XXXXXX";
static struct test_cert ca, admin;
static struct credentials *node; /* the party that checks the others */

static int set_up(void **state)
{
    (void)state;
    ca = MAKE(.is_ca = true);
    admin = MAKE(.issuer = &ca, .uri = ADMIN);
    node = test_credentials(&ca, "kho://test/node/a", node_secret);
    return mkdtemp(directory) == NULL;
}

static int tear_down(void **state)
{
    (void)state;
    credentials_unref(node);
    test_cert_fini(&admin);
    test_cert_fini(&ca);
    test_certs_remove(directory);
    return 0;
}

static const char *file(const char *name)
{
    static char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", directory, name);
    return path;
}

struct signed_message {
    uint8_t chain[CRYPTO_CHAIN_MAX], signature[CRYPTO_SIGNATURE_MAX];
    size_t chain_len, signature_len;
};

/* Signs without loading credentials, as an attacker would whose certificate does not load. */
static struct signed_message sign_as(const struct test_cert *party)
{
    struct signed_message made = {.signature_len = signature_size(party->key)};
    uint8_t *end = made.chain;
    assert_true(i2d_X509(party->certificate, &end) > 0);
    for (const struct test_cert *at = party->issuer; at != NULL && at->issuer != NULL;
         at = at->issuer)
        assert_true(i2d_X509(at->certificate, &end) > 0);
    made.chain_len = (size_t)(end - made.chain);
    assert_int_equal(signature_make(party->key, message, made.signature), 0);
    return made;
}

static struct principal signer;

static int verify_by(const struct credentials *verifier, const struct signed_message *made,
                     uint64_t time_s)
{
    const struct crypto *crypto = credentials_crypto(verifier);
    int status =
        crypto->verify(crypto, (struct crypto_bytes){made->chain, made->chain_len}, time_s, message,
                       (struct crypto_bytes){made->signature, made->signature_len}, &signer);
    assert_int_equal(ERR_peek_error(), 0);
    return status;
}

static int verify(const struct signed_message *made)
{
    return verify_by(node, made, TEST_CERT_NOW_S);
}

/* Returns what the node thinks of a message that this party has signed, and releases the party. */
static int verdict(struct test_cert party)
{
    struct signed_message made = sign_as(&party);
    test_cert_fini(&party);
    return verify(&made);
}

static void a_name_has_one_spelling(void **state)
{
    static const char *const invalid[] = {"kho://",
                                          "kho://test",
                                          "kho://test/admin",
                                          "kho://test/admin/",
                                          "kho:///admin/lan",
                                          "kho://test//lan",
                                          "kho://test/none/lan",
                                          "kho://test/admi/lan",
                                          "kho://test/admins/lan",
                                          "KHO://test/admin/lan",
                                          "kho://Test/admin/lan",
                                          "kho://test/Admin/lan",
                                          "kho://test/admin/Lan",
                                          "kho://test/admin/lan/",
                                          "kho://test/admin/l%61n",
                                          "kho://test/admin/lan?x",
                                          "kho://test/admin/l.n",
                                          "kho://test:1/admin/lan",
                                          "kho://x@test/admin/lan",
                                          "kho://test/service/../admin/lan",
                                          "kho://test/admin/123456789012345678901234567890123"};
    struct certificate_name name;
    char uri[160];
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(invalid); i++)
        assert_int_equal(certificate_parse_uri(invalid[i], strlen(invalid[i]), &name),
                         KHO_ECERTNAME);
    int len = snprintf(uri, sizeof uri, "kho://%064d/node/a", 0);
    assert_int_equal(certificate_parse_uri(uri, (size_t)len, &name), KHO_ECERTNAME);
    for (unsigned role = KHO_ROLE_NODE; role < KHO_ROLES; role++) {
        len = snprintf(uri, sizeof uri, "kho://a.-%060d/%s/z-%030d", 0, kho_role_name(role), 0);
        assert_int_equal(certificate_parse_uri(uri, (size_t)len, &name), 0);
        assert_int_equal(name.role, role);
        assert_int_equal(strlen(name.domain), CERTIFICATE_DOMAIN_MAX);
        assert_int_equal(strlen(name.name), KHO_PRINCIPAL_NAME_MAX);
    }
}

static void a_certificate_names_one_party_of_the_domain(void **state)
{
    (void)state;
    assert_int_equal(verdict(MAKE(.issuer = &ca, .uri = ADMIN)), 0);
    assert_int_equal(signer.role, KHO_ROLE_ADMIN);
    assert_string_equal(signer.name, "lan");
    const struct test_cert_spec misnamed[] = {
        {.issuer = &ca},
        {.issuer = &ca, .uri = "kho://tests/admin/lan"},
        {.issuer = &ca, .uri = ADMIN "\0x", .uri_len = sizeof ADMIN + 1},
        {.issuer = &ca, .uri = ADMIN, .uri_len = sizeof ADMIN},
        {.issuer = &ca, .uri = ADMIN, .second_uri = "kho://test/service/lan"},
        {.issuer = &ca, .uri = "https://example.org", .second_uri = ADMIN},
        {.issuer = &ca, .uri = ADMIN, .is_ca = true},
        {.issuer = &ca, .uri = ADMIN, .extension = "keyUsage", .extension_value = "keyAgreement"},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(misnamed); i++)
        assert_int_equal(verdict(test_cert_make(&misnamed[i])), KHO_ECERTNAME);
    assert_int_not_equal(verdict(MAKE(.issuer = &ca, .uri = ADMIN, .extension = "subjectAltName",
                                      .extension_value = "URI:kho://test/service/lan")),
                         0);
}

static void only_a_trusted_ca_can_issue(void **state)
{
    struct test_cert other = MAKE(.is_ca = true), sub = MAKE(.issuer = &ca, .is_ca = true);
    (void)state;
    assert_int_equal(verdict(MAKE(.issuer = &sub, .uri = ADMIN)), 0);
    assert_int_equal(verdict(MAKE(.uri = ADMIN)), KHO_ECERTISSUER);
    assert_int_equal(verdict(MAKE(.issuer = &other, .uri = ADMIN)), KHO_ECERTISSUER);
    assert_int_equal(verdict(MAKE(.issuer = &admin, .uri = ADMIN)), KHO_ECERTISSUER);
    struct test_cert impostor = {ca.certificate, other.key, NULL};
    assert_int_equal(verdict(MAKE(.issuer = &impostor, .uri = ADMIN)), KHO_ECERTISSUER);
    assert_int_equal(verdict(MAKE(.issuer = &ca, .uri = ADMIN, .extension = "extendedKeyUsage",
                                  .extension_value = "serverAuth")),
                     KHO_ECERTISSUER);
    assert_int_equal(
        verdict(MAKE(.issuer = &ca, .uri = "kho://test/node/b", .extension = "extendedKeyUsage",
                     .extension_value = "serverAuth")),
        0);

    /* This party trusts its own CA and the intermediate, but not the root above that. */
    struct test_cert party = MAKE(.issuer = &other, .uri = ADMIN);
    struct test_cert below = MAKE(.issuer = &sub, .uri = ADMIN);
    struct credentials *both = test_certs_load(&party, &sub, NULL);
    const struct signed_message made[] = {sign_as(&party), sign_as(&below), sign_as(&admin)};
    assert_int_equal(verify_by(both, &made[0], TEST_CERT_NOW_S), 0);
    assert_int_equal(verify_by(both, &made[1], TEST_CERT_NOW_S), 0);
    assert_int_equal(verify_by(both, &made[2], TEST_CERT_NOW_S), KHO_ECERTISSUER);
    credentials_unref(both);
    test_cert_fini(&below);
    test_cert_fini(&party);
    test_cert_fini(&sub);
    test_cert_fini(&other);
}

static void the_period_is_that_of_the_whole_chain(void **state)
{
    const uint64_t from_s = TEST_CERT_NOW_S, until_s = from_s + 10;
    struct test_cert sub = MAKE(.issuer = &ca, .is_ca = true, .not_after_s = until_s);
    struct test_cert party = MAKE(.issuer = &sub, .uri = ADMIN, .not_before_s = from_s);
    struct signed_message made = sign_as(&party);
    (void)state;
    assert_int_equal(verify_by(node, &made, from_s), 0);
    assert_int_equal(verify_by(node, &made, until_s), 0);
    assert_int_equal(signer.not_before_s, from_s);
    assert_int_equal(signer.not_after_s, until_s);
    const uint64_t outside[] = {0, from_s - 1, until_s + 1, UINT64_MAX};
    for (size_t i = 0; i < KHO_COUNT_OF(outside); i++)
        assert_int_equal(verify_by(node, &made, outside[i]), KHO_ECERTEXPIRED);
    made.signature[0] ^= 1;
    assert_int_equal(verify_by(node, &made, until_s + 1), KHO_ESIGNATURE);

    /* A revocation must last as long as the party's own certificate. */
    char error[CREDENTIALS_ERROR_SIZE];
    struct principal read;
    test_certs_write(directory, &party, NULL);
    assert_int_equal(credentials_read_principal(directory, &read, error), 0);
    assert_int_equal(read.not_after_s, TEST_CERT_UNTIL_S);
    assert_memory_equal(read.fingerprint, signer.fingerprint, KHO_FINGERPRINT_SIZE);
    assert_int_equal(credentials_read_principal(file("ca.pem"), &read, error), KHO_ECERTNAME);
    test_cert_fini(&party);
    test_cert_fini(&sub);
}

/* Replaces the s of an ECDSA signature with order - s, which plain ECDSA also accepts. */
static void negate_s(const EVP_PKEY *key, struct signed_message *made)
{
    int half = (int)made->signature_len / 2;
    BIGNUM *order = NULL, *s = BN_bin2bn(made->signature + half, half, NULL);
    assert_true(EVP_PKEY_get_bn_param(key, OSSL_PKEY_PARAM_EC_ORDER, &order));
    assert_true(BN_sub(s, order, s));
    assert_int_equal(BN_bn2binpad(s, made->signature + half, half), half);
    BN_free(order);
    BN_free(s);
}

static void check_signatures(const char *key_type, size_t size)
{
    struct test_cert party = MAKE(.issuer = &ca, .uri = ADMIN, .key_type = key_type);
    struct credentials *credentials = test_certs_load(&party, NULL, NULL);
    const struct crypto *crypto = credentials_crypto(credentials);
    struct signed_message made = {.chain_len = crypto->chain.len, .signature_len = size};
    memcpy(made.chain, crypto->chain.data, made.chain_len);
    assert_int_equal(crypto->signature_size, size);
    /* Half of OpenSSL's ECDSA signatures have a high s, and with P-521 most need padding. */
    for (int i = 0; i < 16; i++) {
        assert_int_equal(crypto->sign(crypto, message, made.signature), 0);
        assert_int_equal(verify(&made), 0);
    }
    assert_memory_equal(signer.fingerprint, crypto->self.fingerprint, KHO_FINGERPRINT_SIZE);
    for (made.signature_len = size - 1; made.signature_len <= size + 1; made.signature_len += 2)
        assert_int_equal(verify(&made), KHO_ESIGNATURE);
    made.signature_len = size;
    if (key_type[0] == 'P') {
        negate_s(party.key, &made);
        assert_int_equal(verify(&made), KHO_ESIGNATURE);
    }
    assert_int_equal(crypto->sign(crypto, other_message, made.signature), 0);
    assert_int_equal(verify(&made), KHO_ESIGNATURE);
    for (int byte = 0; byte <= 0xFF; byte += 0xFF) {
        memset(made.signature, byte, size);
        assert_int_equal(verify(&made), KHO_ESIGNATURE);
    }
    credentials_unref(credentials);
    test_cert_fini(&party);
}

static void a_signature_has_one_valid_form(void **state)
{
    (void)state;
    check_signatures("ED25519", 64);
    check_signatures("P-256", 64);
    check_signatures("P-384", 96);
    check_signatures("P-521", 132);
    check_signatures("RSA-2048", 256);
}

static void a_chain_has_one_encoding(void **state)
{
    const struct signed_message good = sign_as(&admin);
    struct signed_message made = good;
    const size_t lengths[] = {0, good.chain_len - 1, good.chain_len + 1};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(lengths); i++) {
        made.chain_len = lengths[i];
        assert_int_equal(verify(&made), KHO_ESIGNATURE);
    }
    /* BER allows a leading zero in the length of the outer sequence. */
    assert_true(good.chain[1] > 0x80);
    made.chain[1]++;
    made.chain[2] = 0;
    memcpy(made.chain + 3, good.chain + 2, good.chain_len - 2);
    assert_int_equal(verify(&made), KHO_ESIGNATURE);
}

static void the_node_key_signs_and_the_digest_is_sha_256(void **state)
{
    const struct crypto *crypto = credentials_crypto(node);
    uint8_t signature[CRYPTO_NODE_SIGNATURE_SIZE], key[CRYPTO_NODE_KEY_SIZE];
    (void)state;
    memcpy(key, crypto->node_key, sizeof key);
    assert_int_equal(crypto->node_sign(crypto, message, signature), 0);
    assert_int_equal(crypto->node_verify(key, message, signature), 0);
    assert_int_equal(crypto->node_verify(key, other_message, signature), KHO_ESIGNATURE);
    key[0] ^= 1;
    assert_int_equal(crypto->node_verify(key, message, signature), KHO_ESIGNATURE);

    const struct crypto_bytes parts[] = {
        {(const uint8_t *)"a", 1}, {NULL, 0}, {(const uint8_t *)"bc", 2}};
    uint8_t digest[CRYPTO_DIGEST_SIZE];
    assert_int_equal(crypto->digest(parts, KHO_COUNT_OF(parts), digest), 0);
    assert_memory_equal(digest, "\xba\x78\x16\xbf\x8f\x01\xcf\xea", 8); /* FIPS 180-2, B.1 */
}

/* Checks that the directory does not load, and then makes it valid again. */
static void expect_refusal(int status, const char *name, const char *cause)
{
    char error[CREDENTIALS_ERROR_SIZE];
    struct credentials *credentials = NULL;
    assert_int_equal(credentials_load(directory, NULL, TEST_CERT_NOW_S, &credentials, error),
                     status);
    assert_null(credentials);
    assert_int_equal(ERR_peek_error(), 0);
    if (strstr(error, file(name)) != error || strstr(error, cause) == NULL)
        fail_msg("expected %s and '%s' in: %s", name, cause, error);
    test_certs_remove(directory);
    test_certs_write(directory, &admin, NULL);
}

static void install(struct test_cert party)
{
    test_certs_write(directory, &party, NULL);
    test_cert_fini(&party);
}

static void an_unusable_directory_is_explained(void **state)
{
    struct stat info;
    (void)state;
    test_certs_write(directory, &admin, NULL);
    assert_int_equal(unlink(file("ca.pem")), 0);
    expect_refusal(KHO_ECERTFILES, "ca.pem", "No such file");
    assert_int_equal(unlink(file("cert.pem")) | mkfifo(file("cert.pem"), 0600), 0);
    expect_refusal(KHO_ECERTFILES, "cert.pem", "not a regular file");
    assert_int_equal(truncate(file("cert.pem"), 0), 0);
    expect_refusal(KHO_ECERTFILES, "cert.pem", "no certificate");
    assert_int_equal(truncate(file("key.pem"), 40), 0);
    expect_refusal(KHO_ECERTFILES, "key.pem", "no usable private key");
    assert_int_equal(chmod(file("key.pem"), 0604), 0);
    expect_refusal(KHO_ECERTFILES, "key.pem", "open to all users (mode 0604)");
    test_certs_write(directory, &admin, &ca);
    assert_int_equal(stat(file("ca.pem"), &info), 0);
    assert_int_equal(truncate(file("ca.pem"), info.st_size - 50), 0);
    expect_refusal(KHO_ECERTFILES, "ca.pem", "damaged");
    test_certs_write(directory, &admin, &admin);
    expect_refusal(KHO_ECERTFILES, "ca.pem", "certificate 1 is not a CA");
    test_certs_write(directory, &(struct test_cert){admin.certificate, ca.key, &ca}, NULL);
    expect_refusal(KHO_ECERTFILES, "key.pem", "does not belong");

    static const char *const unsupported[] = {"RSA-1024", "secp256k1", "ED448"};
    for (size_t i = 0; i < KHO_COUNT_OF(unsupported); i++) {
        install(MAKE(.issuer = &ca, .uri = ADMIN, .key_type = unsupported[i]));
        expect_refusal(KHO_ECERTFILES, "key.pem", "not supported");
    }
    char comment[CRYPTO_CHAIN_MAX] = {0};
    memset(comment, 'x', sizeof comment - 1);
    install(
        MAKE(.issuer = &ca, .uri = ADMIN, .extension = "nsComment", .extension_value = comment));
    expect_refusal(KHO_ECERTFILES, "cert.pem", "more than 8192 bytes");
    install(MAKE(.issuer = &ca));
    expect_refusal(KHO_ECERTNAME, "cert.pem", "exactly one URI");
    install(MAKE(.issuer = &ca, .uri = ADMIN, .not_after_s = TEST_CERT_NOW_S - 1));
    expect_refusal(KHO_ECERTEXPIRED, "cert.pem", "expired at 2033-05-18 03:33:19 UTC");
    install(MAKE(.issuer = &ca, .uri = ADMIN, .not_before_s = TEST_CERT_NOW_S + 1));
    expect_refusal(KHO_ECERTEXPIRED, "cert.pem", "not valid before 2033-05-18 03:33:21 UTC");
    struct test_cert weak = MAKE(.is_ca = true, .key_type = "RSA-1024");
    install(MAKE(.issuer = &weak, .uri = ADMIN));
    expect_refusal(KHO_ECERTISSUER, "cert.pem", "too weak");
    test_cert_fini(&weak);
}

static void the_stamp_follows_each_file(void **state)
{
    static const char *const names[] = {"cert.pem", "key.pem", "ca.pem"};
    (void)state;
    test_certs_write(directory, &admin, NULL);
    for (size_t i = 0; i < KHO_COUNT_OF(names); i++) {
        uint64_t stamp = credentials_files_stamp(directory);
        assert_int_equal(credentials_files_stamp(directory), stamp);
        assert_int_equal(truncate(file(names[i]), 1), 0);
        assert_int_not_equal(credentials_files_stamp(directory), stamp);
    }
}

static void the_programs_own_openssl_errors_are_kept(void **state)
{
    char error[CREDENTIALS_ERROR_SIZE];
    struct credentials *credentials = NULL;
    (void)state;
    test_certs_write(directory, &admin, NULL);
    ERR_raise(ERR_LIB_USER, 7);
    assert_int_equal(credentials_load(directory, NULL, TEST_CERT_NOW_S, &credentials, error), 0);
    credentials_unref(credentials);
    assert_int_equal(ERR_get_error(), ERR_PACK(ERR_LIB_USER, 0, 7));
    assert_int_equal(ERR_get_error(), 0);
}

static void tls_is_1_3_with_certificates_and_without_resumption(void **state)
{
    SSL_CTX *context = credentials_tls_context(node);
    (void)state;
    assert_int_equal(SSL_CTX_get_min_proto_version(context), TLS1_3_VERSION);
    assert_int_equal(SSL_CTX_get_verify_mode(context),
                     SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT);
    assert_int_equal(SSL_CTX_get_num_tickets(context), 0);
    assert_int_equal(SSL_CTX_get_session_cache_mode(context), SSL_SESS_CACHE_OFF);
    assert_string_equal(SSL_CIPHER_get_name(sk_SSL_CIPHER_value(SSL_CTX_get_ciphers(context), 0)),
                        "TLS_AES_128_GCM_SHA256");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_name_has_one_spelling),
        cmocka_unit_test(a_certificate_names_one_party_of_the_domain),
        cmocka_unit_test(only_a_trusted_ca_can_issue),
        cmocka_unit_test(the_period_is_that_of_the_whole_chain),
        cmocka_unit_test(a_signature_has_one_valid_form),
        cmocka_unit_test(a_chain_has_one_encoding),
        cmocka_unit_test(the_node_key_signs_and_the_digest_is_sha_256),
        cmocka_unit_test(an_unusable_directory_is_explained),
        cmocka_unit_test(the_stamp_follows_each_file),
        cmocka_unit_test(the_programs_own_openssl_errors_are_kept),
        cmocka_unit_test(tls_is_1_3_with_certificates_and_without_resumption),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
