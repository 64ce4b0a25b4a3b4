/* credentials.c: loads a certificate directory, and implements `struct crypto` with it.
 *
 * Loading reads the three files, checks the party's certificate as a peer would, and prepares the
 * TLS context. A mistake is thus reported where it was made, with the name of the file, and not as
 * a failed handshake on another machine.
 *
 * libkho runs in programs that may use OpenSSL themselves. Each function that is called from
 * outside therefore leaves the thread's OpenSSL error queue as it found it. */
#include <internal/security/credentials.h>

#include <limits.h>
#include <stdatomic.h>
#include <sys/stat.h>
#include <time.h>

#include <openssl/sha.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include <internal/security/fork_guard.h>
#include <internal/security/openssl_error.h>
#include <internal/security/signature.h>
#include <kho/error.h>

#define TLS_CIPHERS "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256"
/* Anyone can make a node do a key exchange, so only cheap key-exchange groups are allowed. */
#define TLS_GROUPS "X25519:P-256"
/* The largest certificate message: a chain, and the framing of its certificates. */
#define TLS_CERTIFICATES_MAX (CRYPTO_CHAIN_MAX + 1024)

struct credentials {
    struct crypto crypto;
    atomic_uint references;
    struct certificate_name name;
    STACK_OF(X509) * chain;
    EVP_PKEY *key;
    EVP_PKEY *node_key; /* the private node key; NULL for a client */
    X509_STORE *cas;
    SSL_CTX *tls_context;
    uint8_t chain_der[CRYPTO_CHAIN_MAX];
};

struct paths {
    char certificate[PATH_MAX], key[PATH_MAX], cas[PATH_MAX];
};

static const struct credentials *credentials_of(const struct crypto *crypto)
{
    return KHO_CONTAINER_OF(crypto, const struct credentials, crypto);
}

static void enter(void)
{
    fork_guard_enter();
    ERR_set_mark();
}

/* Removes the errors that OpenSSL has queued since enter(). Returns `status`. */
static int leave(int status)
{
    ERR_pop_to_mark();
    fork_guard_leave();
    return status;
}

/* Each write to a locked collection needs a small digest, so this avoids EVP as sha256.h does.
 * These functions have no shared state, and need no enter(). */
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
static int crypto_digest(const struct crypto_bytes *parts, size_t count,
                         uint8_t ret_digest[CRYPTO_DIGEST_SIZE])
{
    SHA256_CTX context;
    SHA256_Init(&context);
    for (size_t i = 0; i < count; i++)
        SHA256_Update(&context, parts[i].data, parts[i].len);
    SHA256_Final(ret_digest, &context);
    return 0;
}
#pragma GCC diagnostic pop

static int crypto_sign(const struct crypto *crypto, struct crypto_bytes message,
                       uint8_t *ret_signature)
{
    enter();
    return leave(signature_make(credentials_of(crypto)->key, message, ret_signature));
}

static int crypto_verify(const struct crypto *crypto, struct crypto_bytes chain_der,
                         uint64_t time_s, struct crypto_bytes message,
                         struct crypto_bytes signature, struct principal *ret_signer)
{
    const struct credentials *credentials = credentials_of(crypto);
    STACK_OF(X509) *chain = NULL;
    struct principal signer;
    struct certificate_name name = credentials->name;
    const char *cause;

    enter();
    int status = certificate_chain_decode(chain_der, &chain);

    /* Credentials that consist only of CAs have no domain, and accept that of the signer. */
    if (status == 0 && name.domain[0] == '\0')
        status = certificate_name(sk_X509_value(chain, 0), &name);
    if (status == 0)
        status = certificate_verify(credentials->cas, chain, name.domain, time_s, &signer, &cause);

    /* Check the signature even if the certificate has expired, so that a forgery is reported. */
    if (status == 0 || status == KHO_ECERTEXPIRED) {
        int error = signature_check(X509_get0_pubkey(sk_X509_value(chain, 0)), message, signature);
        status = error != 0 ? error : status;
    }

    if (status == 0)
        *ret_signer = signer;
    certificate_chain_destroy(chain);
    return leave(status);
}

static int crypto_node_sign(const struct crypto *crypto, struct crypto_bytes message,
                            uint8_t ret_signature[CRYPTO_NODE_SIGNATURE_SIZE])
{
    EVP_PKEY *key = credentials_of(crypto)->node_key;
    KHO_ASSERT(key != NULL);
    enter();
    return leave(signature_make(key, message, ret_signature));
}

static int crypto_node_verify(const uint8_t public_key[CRYPTO_NODE_KEY_SIZE],
                              struct crypto_bytes message,
                              const uint8_t signature[CRYPTO_NODE_SIGNATURE_SIZE])
{
    enter();
    EVP_PKEY *key =
        EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, NULL, public_key, CRYPTO_NODE_KEY_SIZE);
    if (key == NULL)
        return leave(-ENOMEM);
    int status =
        signature_check(key, message, (struct crypto_bytes){signature, CRYPTO_NODE_SIGNATURE_SIZE});
    EVP_PKEY_free(key);
    return leave(status);
}

static bool paths_init(struct paths *paths, const char *directory)
{
    return snprintf(paths->certificate, PATH_MAX, "%s/" CREDENTIALS_CERTIFICATE, directory) <
               PATH_MAX &&
           snprintf(paths->key, PATH_MAX, "%s/" CREDENTIALS_KEY, directory) < PATH_MAX &&
           snprintf(paths->cas, PATH_MAX, "%s/" CREDENTIALS_CAS, directory) < PATH_MAX;
}

/* Reports two common mistakes: `directory` is a regular file, or it is the CA's own directory. */
static int check_directory(const char *directory, const struct paths *paths, char *ret_error)
{
    char ca_key[PATH_MAX];
    struct stat info;
    if (stat(directory, &info) == 0 && !S_ISDIR(info.st_mode))
        return pem_error(
            ret_error, KHO_ECERTFILES, directory,
            "this is a file; name the directory that holds cert.pem, key.pem and ca.pem");
    if (stat(paths->certificate, &info) != 0 &&
        snprintf(ca_key, sizeof ca_key, "%s/ca-key.pem", directory) < PATH_MAX &&
        stat(ca_key, &info) == 0)
        return pem_error(ret_error, KHO_ECERTFILES, directory,
                         "this is the CA's directory; name a directory that 'kho cert issue' has "
                         "written, by default ROLE/NAME inside this one");
    return 0;
}

static int load_chain(struct credentials *credentials, const char *path, char *ret_error)
{
    int status = pem_read_certificates(path, &credentials->chain, ret_error);
    if (status != 0)
        return status;

    status = certificate_name(sk_X509_value(credentials->chain, 0), &credentials->name);
    if (status != 0)
        return pem_error(ret_error, status, path,
                         "the first certificate names no principal; it needs exactly one URI "
                         "kho://DOMAIN/ROLE/NAME, must allow signatures, and must not be a CA");

    int len = certificate_chain_encode(credentials->chain, credentials->chain_der);
    if (len < 0)
        return pem_error(ret_error, len == -E2BIG ? KHO_ECERTFILES : len, path,
                         "the certificates take more than %u bytes; keep only this party's and "
                         "its intermediate CAs",
                         CRYPTO_CHAIN_MAX);
    credentials->crypto.chain = (struct crypto_bytes){credentials->chain_der, (size_t)len};
    return 0;
}

static int load_key(struct credentials *credentials, const char *path, char *ret_error)
{
    int status = pem_read_key(path, &credentials->key, ret_error);
    if (status != 0)
        return status;
    credentials->crypto.signature_size = (uint32_t)signature_size(credentials->key);
    if (credentials->crypto.signature_size == 0)
        return pem_error(ret_error, KHO_ECERTFILES, path,
                         "this type of key is not supported; use " SIGNATURE_KEY_TYPES);
    if (X509_check_private_key(sk_X509_value(credentials->chain, 0), credentials->key) != 1)
        return pem_error(ret_error, openssl_error(KHO_ECERTFILES), path,
                         "the key does not belong to the first certificate in cert.pem; install "
                         "both files from the same issue");
    return 0;
}

static int load_cas(struct credentials *credentials, const char *path, char *ret_error)
{
    STACK_OF(X509) *cas = NULL;
    int status = pem_read_certificates(path, &cas, ret_error);
    for (int i = 0; status == 0 && i < sk_X509_num(cas); i++) {
        if (X509_check_ca(sk_X509_value(cas, i)) != 1)
            status = pem_error(ret_error, openssl_error(KHO_ECERTFILES), path,
                               "certificate %d is not a CA; keep only certificates with the basic "
                               "constraint CA:TRUE in this file",
                               i + 1);
    }
    if (status == 0 && (credentials->cas = certificate_store_create(cas)) == NULL)
        status = pem_error(ret_error, -ENOMEM, path, "out of memory");
    certificate_chain_destroy(cas);
    return status;
}

static const char *format_time(uint64_t time_s, char ret[static 32])
{
    struct tm fields;
    time_t seconds = (time_t)time_s;
    if (gmtime_r(&seconds, &fields) == NULL || strftime(ret, 32, "%F %T UTC", &fields) == 0)
        return "an unknown time";
    return ret;
}

static int verify_self(struct credentials *credentials, const char *path, uint64_t time_s,
                       char *ret_error)
{
    struct principal *self = &credentials->crypto.self;

    /* certificate_verify() sets the cause only if it rejects the path to a CA. The name has been
     * checked already, so any other fault of the chain is in its dates. */
    const char *cause = "a malformed period";
    char when[32];
    int status = certificate_verify(credentials->cas, credentials->chain, credentials->name.domain,
                                    time_s, self, &cause);
    if (status == 0)
        return 0;

    if (status != KHO_ECERTEXPIRED)
        return pem_error(
            ret_error, status, path,
            "no CA in ca.pem vouches for this certificate in the role %s (%s); add "
            "its CA to ca.pem and any intermediate CAs to cert.pem, or issue a new one",
            kho_role_name(credentials->name.role), cause);
    if (time_s < self->not_before_s)
        return pem_error(ret_error, status, path,
                         "the certificate or its CA is not valid before %s; check the clock",
                         format_time(self->not_before_s, when));
    return pem_error(ret_error, status, path,
                     "the certificate or its CA expired at %s; check the clock, or issue a new one "
                     "with 'kho cert issue'",
                     format_time(self->not_after_s, when));
}

/* Sets all TLS options that kho relies on, because openssl.cnf may change the defaults. Resumption
 * is off, so every connection's certificate is checked against the current CAs. */
static bool configure_tls(SSL_CTX *context, const struct credentials *credentials)
{
    if (SSL_CTX_get_security_level(context) < CERTIFICATE_SECURITY_LEVEL)
        SSL_CTX_set_security_level(context, CERTIFICATE_SECURITY_LEVEL);
    SSL_CTX_set_options(context, SSL_OP_NO_TICKET | SSL_OP_CIPHER_SERVER_PREFERENCE);

    /* Peers get only the chain that is added below, and none that OpenSSL builds by itself. */
    SSL_CTX_set_mode(context, SSL_MODE_NO_AUTO_CHAIN);
    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
    SSL_CTX_set_max_cert_list(context, TLS_CERTIFICATES_MAX);

    bool done = SSL_CTX_set_min_proto_version(context, TLS1_3_VERSION) == 1 &&
                SSL_CTX_set_max_proto_version(context, TLS1_3_VERSION) == 1 &&
                SSL_CTX_set_num_tickets(context, 0) == 1 &&
                SSL_CTX_set_ciphersuites(context, TLS_CIPHERS) == 1 &&
                SSL_CTX_set1_groups_list(context, TLS_GROUPS) == 1 &&
                SSL_CTX_set1_verify_cert_store(context, credentials->cas) == 1 &&
                SSL_CTX_use_certificate(context, sk_X509_value(credentials->chain, 0)) == 1 &&
                SSL_CTX_use_PrivateKey(context, credentials->key) == 1;

    for (int i = 1; done && i < sk_X509_num(credentials->chain); i++)
        done = SSL_CTX_add1_chain_cert(context, sk_X509_value(credentials->chain, i)) == 1;
    return done;
}

static int create_tls_context(struct credentials *credentials, const char *path, char *ret_error)
{
    credentials->tls_context = SSL_CTX_new(TLS_method());
    if (credentials->tls_context != NULL && configure_tls(credentials->tls_context, credentials))
        return 0;
    const char *cause = ERR_reason_error_string(ERR_peek_last_error());
    return pem_error(ret_error, openssl_error(KHO_ECERTFILES), path,
                     "OpenSSL cannot use the certificate for TLS 1.3 (%s); check the system's "
                     "OpenSSL policy, or issue a certificate with a stronger key",
                     cause != NULL ? cause : "no reason given");
}

static bool set_node_key(struct credentials *credentials, const uint8_t *secret)
{
    size_t len = CRYPTO_NODE_KEY_SIZE;
    credentials->node_key =
        EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, NULL, secret, CREDENTIALS_NODE_SECRET_SIZE);
    return credentials->node_key != NULL &&
           EVP_PKEY_get_raw_public_key(credentials->node_key, credentials->crypto.node_key, &len) ==
               1;
}

static int load(struct credentials *credentials, const char *directory, const uint8_t *node_secret,
                uint64_t time_s, char *ret_error)
{
    struct paths paths;
    if (directory[0] == '\0' || !paths_init(&paths, directory))
        return pem_error(ret_error, KHO_ECERTFILES, directory,
                         "the path is empty or too long; name a certificate directory");

    int status = check_directory(directory, &paths, ret_error);
    if (status == 0)
        status = load_chain(credentials, paths.certificate, ret_error);
    if (status == 0)
        status = load_key(credentials, paths.key, ret_error);
    if (status == 0)
        status = load_cas(credentials, paths.cas, ret_error);
    if (status == 0)
        status = verify_self(credentials, paths.certificate, time_s, ret_error);
    if (status == 0)
        status = create_tls_context(credentials, paths.certificate, ret_error);
    if (status == 0 && node_secret != NULL && !set_node_key(credentials, node_secret))
        status = pem_error(ret_error, -ENOMEM, directory, "out of memory");
    return status;
}

static int load_only_cas(struct credentials *credentials, const char *path, char *ret_error)
{
    struct paths paths;
    struct stat info;
    if (stat(path, &info) != 0 || !S_ISDIR(info.st_mode) || !paths_init(&paths, path))
        return load_cas(credentials, path, ret_error);
    int status = stat(paths.certificate, &info) == 0
                     ? load_chain(credentials, paths.certificate, ret_error)
                     : 0;
    return status != 0 ? status : load_cas(credentials, paths.cas, ret_error);
}

static int create(const char *directory, bool only_cas, const uint8_t *node_secret, uint64_t time_s,
                  struct credentials **ret_credentials, char *ret_error)
{
    fork_guard_enter();
    bool initialised = OPENSSL_init_ssl(0, NULL) == 1;
    fork_guard_leave();
    if (!initialised)
        return pem_error(ret_error, KHO_ECERTFILES, directory,
                         "OpenSSL cannot be initialised; check the system's openssl.cnf");

    struct credentials *credentials = calloc(1, sizeof *credentials);
    if (credentials == NULL)
        return pem_error(ret_error, -ENOMEM, directory, "out of memory");
    atomic_init(&credentials->references, 1);
    credentials->crypto = (struct crypto){.digest = crypto_digest,
                                          .sign = crypto_sign,
                                          .verify = crypto_verify,
                                          .node_sign = crypto_node_sign,
                                          .node_verify = crypto_node_verify};

    enter();
    int status = only_cas ? load_only_cas(credentials, directory, ret_error)
                          : load(credentials, directory, node_secret, time_s, ret_error);
    if (status == 0)
        *ret_credentials = credentials;
    else
        credentials_unref(credentials);
    return leave(status);
}

int credentials_load(const char *directory, const uint8_t *node_secret, uint64_t time_s,
                     struct credentials **ret_credentials, char ret_error[CREDENTIALS_ERROR_SIZE])
{
    return create(directory, false, node_secret, time_s, ret_credentials, ret_error);
}

int credentials_load_cas(const char *path, struct credentials **ret_credentials,
                         char ret_error[CREDENTIALS_ERROR_SIZE])
{
    return create(path, true, NULL, 0, ret_credentials, ret_error);
}

void credentials_trust_retired(struct credentials *credentials, const char *directory)
{
    char path[PATH_MAX];
    enter();
    if (snprintf(path, sizeof path, "%s/" CREDENTIALS_OLD_CAS, directory) < PATH_MAX)
        (void)X509_STORE_load_file(credentials->cas, path);
    (void)leave(0);
}

struct credentials *credentials_ref(struct credentials *credentials)
{
    atomic_fetch_add(&credentials->references, 1);
    return credentials;
}

void credentials_unref(struct credentials *credentials)
{
    if (credentials == NULL || atomic_fetch_sub(&credentials->references, 1) != 1)
        return;
    fork_guard_enter();
    SSL_CTX_free(credentials->tls_context);
    X509_STORE_free(credentials->cas);
    EVP_PKEY_free(credentials->node_key);
    EVP_PKEY_free(credentials->key);
    certificate_chain_destroy(credentials->chain);
    fork_guard_leave();
    free(credentials);
}

static uint64_t stamp_file(const char *path, uint64_t stamp)
{
    struct stat info;
    if (stat(path, &info) != 0)
        info = (struct stat){0};
    const uint64_t facts[] = {info.st_dev,
                              info.st_ino,
                              info.st_mode,
                              (uint64_t)info.st_size,
                              (uint64_t)info.st_ctim.tv_sec,
                              (uint64_t)info.st_ctim.tv_nsec};
    return XXH3_64bits_withSeed(facts, sizeof facts, stamp);
}

uint64_t credentials_files_stamp(const char *directory)
{
    struct paths paths;
    if (!paths_init(&paths, directory))
        return 0;
    return stamp_file(paths.cas, stamp_file(paths.key, stamp_file(paths.certificate, 0)));
}

const struct crypto *credentials_crypto(const struct credentials *credentials)
{
    return &credentials->crypto;
}

const char *credentials_domain(const struct credentials *credentials)
{
    return credentials->name.domain;
}

SSL_CTX *credentials_tls_context(const struct credentials *credentials)
{
    return credentials->tls_context;
}

int credentials_principal(const struct credentials *credentials, const STACK_OF(X509) * chain,
                          struct principal *ret_principal)
{
    enter();
    return leave(certificate_principal(chain, credentials->name.domain, ret_principal));
}

/* Checks that a trusted CA has issued the first certificate of `chain`, even an expired one.
 * Intermediate CAs that the chain lacks are taken from the chain of `credentials`. */
static int check_issued(const struct credentials *credentials, STACK_OF(X509) * chain,
                        const char *path, char *ret_error)
{
    struct principal principal;
    const char *cause = "it names no principal of this domain";
    int status = -ENOMEM;
    if (X509_add_certs(chain, credentials->chain, X509_ADD_FLAG_UP_REF) == 1)
        status = certificate_verify(credentials->cas, chain, credentials->name.domain,
                                    credentials->crypto.self.not_before_s, &principal, &cause);
    if (status == 0 || status == KHO_ECERTEXPIRED)
        return 0;
    return pem_error(ret_error, status, path,
                     "no CA of this cluster has issued the certificate (%s), so its name and its "
                     "key may be false; use the CA's own copy",
                     cause);
}

/* Reads the principal of the certificate at `path`, and verifies it unless `verifier` is NULL. */
static int read_principal(const struct credentials *verifier, const char *path,
                          struct principal *ret_principal, char *ret_error)
{
    struct paths paths;
    struct stat info;
    if (stat(path, &info) == 0 && S_ISDIR(info.st_mode) && paths_init(&paths, path))
        path = paths.certificate;

    STACK_OF(X509) *chain = NULL;
    enter();
    int status = pem_read_certificates(path, &chain, ret_error);

    /* Of several parties' certificates, the caller would act only on the first. */
    for (int i = 1; status == 0 && verifier != NULL && i < sk_X509_num(chain); i++)
        if (X509_check_ca(sk_X509_value(chain, i)) == 0)
            status = pem_error(ret_error, KHO_ECERTFILES, path,
                               "the file has several certificates that are not those of CAs; put "
                               "each into a file of its own");

    if (status == 0 && verifier != NULL)
        status = check_issued(verifier, chain, path, ret_error);
    if (status != 0) {
        certificate_chain_destroy(chain);
        return leave(status);
    }

    /* Ignore the CAs' validity periods, because a CA can be renewed with the same key. */
    while (sk_X509_num(chain) > 1)
        X509_free(sk_X509_pop(chain));

    struct certificate_name name;
    status = certificate_name(sk_X509_value(chain, 0), &name);
    if (status == 0)
        status = certificate_principal(chain, name.domain, ret_principal);
    if (status != 0)
        pem_error(ret_error, status, path,
                  "the first certificate names no principal; give the certificate of a node or a "
                  "client, not that of a CA");
    certificate_chain_destroy(chain);
    return leave(status);
}

int credentials_read_principal(const char *path, struct principal *ret_principal,
                               char ret_error[CREDENTIALS_ERROR_SIZE])
{
    return read_principal(NULL, path, ret_principal, ret_error);
}

int credentials_read_issued(const struct credentials *credentials, const char *path,
                            struct principal *ret_principal, char ret_error[CREDENTIALS_ERROR_SIZE])
{
    return read_principal(credentials, path, ret_principal, ret_error);
}
