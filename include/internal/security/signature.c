/* signature.c: makes and checks the signatures that signature.h describes.
 *
 * OpenSSL does the cryptography. Its Ed25519 and RSA signatures already have one valid form. Its
 * ECDSA signatures are DER of varying length, and (r, order - s) is as valid as (r, s), so this
 * file converts them to one form and refuses the other. */
#include <internal/security/signature.h>

#include <openssl/core_names.h>
#include <openssl/ec.h>
#include <openssl/rsa.h>

#include <internal/security/openssl_error.h>
#include <kho/error.h>

#define RSA_BITS_MIN 2048

static bool is_ecdsa(const EVP_PKEY *key)
{
    return EVP_PKEY_is_a(key, "EC");
}

static bool is_rsa(const EVP_PKEY *key)
{
    return EVP_PKEY_is_a(key, "RSA") || EVP_PKEY_is_a(key, "RSA-PSS");
}

/* Returns true if the key uses one of the three curves that TLS 1.3 allows for ECDSA. */
static bool has_tls_curve(const EVP_PKEY *key)
{
    char curve[32];
    return EVP_PKEY_get_group_name(key, curve, sizeof curve, NULL) == 1 &&
           (strcmp(curve, SN_X9_62_prime256v1) == 0 || strcmp(curve, SN_secp384r1) == 0 ||
            strcmp(curve, SN_secp521r1) == 0);
}

size_t signature_size(const EVP_PKEY *key)
{
    if (key == NULL)
        return 0;
    if (EVP_PKEY_is_a(key, "ED25519"))
        return CRYPTO_NODE_SIGNATURE_SIZE;
    int bits = EVP_PKEY_get_bits(key);
    size_t size = ((size_t)bits + 7) / 8;
    if (is_ecdsa(key) && has_tls_curve(key))
        return 2 * size;
    if (is_rsa(key) && bits >= RSA_BITS_MIN && size <= CRYPTO_SIGNATURE_MAX)
        return size;
    return 0;
}

/* Returns a new context, or NULL. `init` is EVP_DigestSignInit or EVP_DigestVerifyInit. */
static EVP_MD_CTX *context_create(EVP_PKEY *key, __typeof__(EVP_DigestSignInit) *init)
{
    const EVP_MD *digest = EVP_PKEY_is_a(key, "ED25519") ? NULL : EVP_sha256();
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    EVP_PKEY_CTX *options = NULL;
    bool ready = context != NULL && init(context, &options, digest, NULL, key) == 1;
    if (ready && is_rsa(key))
        ready = EVP_PKEY_CTX_set_rsa_padding(options, RSA_PKCS1_PSS_PADDING) > 0 &&
                EVP_PKEY_CTX_set_rsa_pss_saltlen(options, RSA_PSS_SALTLEN_DIGEST) > 0;
    if (ready)
        return context;
    EVP_MD_CTX_free(context);
    return NULL;
}

/* Returns the lower of s and order - s, which the caller frees, or NULL if memory runs out. */
static BIGNUM *ecdsa_low_s(const EVP_PKEY *key, const BIGNUM *s)
{
    BIGNUM *low = NULL;
    if (EVP_PKEY_get_bn_param(key, OSSL_PKEY_PARAM_EC_ORDER, &low) == 1 &&
        BN_sub(low, low, s) == 1 && (BN_cmp(low, s) < 0 || BN_copy(low, s) != NULL))
        return low;
    BN_free(low);
    return NULL;
}

static int ecdsa_from_der(const EVP_PKEY *key, const uint8_t *der, size_t len,
                          uint8_t *ret_signature)
{
    int half = (int)signature_size(key) / 2;
    ECDSA_SIG *pair = d2i_ECDSA_SIG(NULL, &der, (long)len);
    BIGNUM *s = pair == NULL ? NULL : ecdsa_low_s(key, ECDSA_SIG_get0_s(pair));
    bool done = s != NULL && BN_bn2binpad(ECDSA_SIG_get0_r(pair), ret_signature, half) == half &&
                BN_bn2binpad(s, ret_signature + half, half) == half;
    BN_free(s);
    ECDSA_SIG_free(pair);
    return done ? 0 : -ENOMEM;
}

/* Converts (r, s) to DER. Returns its length, -ENOMEM, or KHO_ESIGNATURE if s > order / 2. */
static int ecdsa_to_der(const EVP_PKEY *key, struct crypto_bytes signature,
                        uint8_t ret_der[CRYPTO_SIGNATURE_MAX])
{
    int half = (int)signature.len / 2;
    BIGNUM *r = BN_bin2bn(signature.data, half, NULL);
    BIGNUM *s = BN_bin2bn(signature.data + half, half, NULL);
    ECDSA_SIG *pair = ECDSA_SIG_new();
    if (pair == NULL || ECDSA_SIG_set0(pair, r, s) != 1) {
        BN_free(r);
        BN_free(s);
        ECDSA_SIG_free(pair);
        return -ENOMEM;
    }

    /* `pair` now owns r and s. OpenSSL would accept either form of s, so refuse the higher one
     * here. */
    BIGNUM *low = ecdsa_low_s(key, s);
    int len = low == NULL ? 0 : i2d_ECDSA_SIG(pair, &ret_der);
    if (len <= 0)
        len = -ENOMEM;
    else if (BN_cmp(low, s) != 0)
        len = KHO_ESIGNATURE;
    BN_free(low);
    ECDSA_SIG_free(pair);
    return len;
}

int signature_make(EVP_PKEY *key, struct crypto_bytes message, uint8_t *ret_signature)
{
    uint8_t made[CRYPTO_SIGNATURE_MAX];
    size_t len = sizeof made;
    EVP_MD_CTX *context = context_create(key, EVP_DigestSignInit);
    bool done =
        context != NULL && EVP_DigestSign(context, made, &len, message.data, message.len) == 1;
    EVP_MD_CTX_free(context);
    if (!done)
        return openssl_error(KHO_ESIGNATURE);

    if (is_ecdsa(key))
        return ecdsa_from_der(key, made, len, ret_signature);
    if (len != signature_size(key))
        return KHO_ESIGNATURE;
    memcpy(ret_signature, made, len);
    return 0;
}

int signature_check(EVP_PKEY *key, struct crypto_bytes message, struct crypto_bytes signature)
{
    if (signature.len == 0 || signature.len != signature_size(key))
        return KHO_ESIGNATURE;

    uint8_t der[CRYPTO_SIGNATURE_MAX];
    if (is_ecdsa(key)) {
        int len = ecdsa_to_der(key, signature, der);
        if (len < 0)
            return len;
        signature = (struct crypto_bytes){der, (size_t)len};
    }

    EVP_MD_CTX *context = context_create(key, EVP_DigestVerifyInit);
    bool valid = context != NULL && EVP_DigestVerify(context, signature.data, signature.len,
                                                     message.data, message.len) == 1;
    EVP_MD_CTX_free(context);
    return valid ? 0 : openssl_error(KHO_ESIGNATURE);
}
