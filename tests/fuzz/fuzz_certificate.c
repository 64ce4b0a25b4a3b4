/* fuzz_certificate.c: checks the names, chains and signatures that peers send. An accepted name has
 * one spelling, and no change to a signed message yields another signer or a second signature.
 *
 * Input: one byte that selects the parser, then a URI, or a signature of 64 bytes and a chain. */
#include "tests/fuzz/lib/fuzz.h"

#include <openssl/err.h>

#include "tests/lib/certs.h"

enum { SIGNATURE_SIZE = 64 };
enum parser { PARSER_URI, PARSER_CHAIN, PARSERS };

static const struct crypto_bytes message = {(const uint8_t *)"a map", 5};

/* The keys are fixed, so that saved inputs stay valid. */
static struct credentials *g_admin;
static uint8_t g_signature[SIGNATURE_SIZE];

static const struct crypto *admin(void)
{
    if (g_admin != NULL)
        return credentials_crypto(g_admin);
    struct test_cert ca = test_cert_make(&(struct test_cert_spec){.is_ca = true, .key_seed = 1});
    struct test_cert intermediate =
        test_cert_make(&(struct test_cert_spec){.issuer = &ca, .is_ca = true, .key_seed = 2});
    struct test_cert party = test_cert_make(&(struct test_cert_spec){
        .issuer = &intermediate, .uri = "kho://test/admin/lan", .key_seed = 3});
    g_admin = test_certs_load(&party, NULL, NULL);
    test_cert_fini(&party);
    test_cert_fini(&intermediate);
    test_cert_fini(&ca);
    const struct crypto *crypto = credentials_crypto(g_admin);
    KHO_ASSERT(crypto->sign(crypto, message, g_signature) == 0);
    return crypto;
}

static void check_uri(struct fuzz_input in)
{
    struct certificate_name name;
    char again[160];
    if (certificate_parse_uri((const char *)in.bytes, in.len, &name) != 0)
        return;
    KHO_ASSERT(name.role != KHO_ROLE_NONE && strchr(name.name, '/') == NULL);
    int len = snprintf(again, sizeof again, "kho://%s/%s/%s", name.domain, kho_role_name(name.role),
                       name.name);
    KHO_ASSERT((size_t)len == in.len && memcmp(again, in.bytes, in.len) == 0);
}

/* A changed certificate fails verification before its name is read, so this reads it directly. */
static void check_unverified(struct crypto_bytes bytes)
{
    STACK_OF(X509) *chain = NULL;
    struct principal principal;
    if (certificate_chain_decode(bytes, &chain) == 0 &&
        certificate_principal(chain, "test", &principal) == 0)
        KHO_ASSERT(principal.role != KHO_ROLE_NONE && principal.role < KHO_ROLES &&
                   certificate_name_valid(principal.name, strlen(principal.name)));
    certificate_chain_destroy(chain);
    ERR_clear_error();
}

static void check_chain(struct fuzz_input in)
{
    const struct crypto *crypto = admin();
    struct crypto_bytes signature;
    signature.data = fuzz_take_bytes(&in, SIGNATURE_SIZE, &signature.len);
    const struct crypto_bytes chain = {in.bytes, in.len};
    struct principal signer;
    int status = crypto->verify(crypto, chain, TEST_CERT_NOW_S, message, signature, &signer);
    KHO_ASSERT(ERR_peek_error() == 0);
    /* Further certificates may follow the chain. A map's signature covers them. */
    bool genuine = chain.len >= crypto->chain.len &&
                   memcmp(signature.data, g_signature, SIGNATURE_SIZE) == 0 &&
                   memcmp(chain.data, crypto->chain.data, crypto->chain.len) == 0;
    KHO_ASSERT(status == 0 || !genuine || chain.len > crypto->chain.len);
    if (status == 0)
        KHO_ASSERT(memcmp(signature.data, g_signature, SIGNATURE_SIZE) == 0 &&
                   signer.role == KHO_ROLE_ADMIN && strcmp(signer.name, "lan") == 0 &&
                   memcmp(signer.fingerprint, crypto->self.fingerprint, KHO_FINGERPRINT_SIZE) == 0);
    check_unverified(chain);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct fuzz_input in = {bytes, len};
    if (len == 0)
        return 0;
    if (fuzz_take(&in, 1) % PARSERS == PARSER_URI)
        check_uri(in);
    else
        check_chain(in);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    if (n == 0) {
        struct crypto_bytes chain = admin()->chain;
        KHO_ASSERT(1 + SIGNATURE_SIZE + chain.len <= max);
        to[0] = PARSER_CHAIN;
        memcpy(to + 1, g_signature, SIGNATURE_SIZE);
        memcpy(to + 1 + SIGNATURE_SIZE, chain.data, chain.len);
        return 1 + SIGNATURE_SIZE + chain.len;
    }
    if (n >= KHO_ROLES)
        return 0;
    to[0] = PARSER_URI;
    return 1 + (size_t)snprintf((char *)to + 1, max - 1, "kho://dc-1.example/%s/tax-office",
                                kho_role_name(n));
}
