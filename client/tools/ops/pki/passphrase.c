/* passphrase.c: see passphrase.h.
 *
 * Decrypting is slow on purpose, and one command loads its key several times, so the decrypted key
 * is remembered too. A wrong passphrase fails each of those loads, without another question. */
#include "client/tools/ops/pki/passphrase.h"

#include <libgen.h>
#include <pthread.h>
#include <string.h>

#include <openssl/pem.h>
#include <openssl/pkcs12.h>

#include <internal/api/decrypter.h>
#include <internal/security/pem_file.h>
#include <kho/error.h>

#include "client/tools/ops/base/memory.h"

/* OWASP's advice for PBKDF2 with HMAC-SHA256. OpenSSL's default is only 2,048 iterations. */
enum { KDF_ITERATIONS = 600000, SALT_SIZE = 16 };

/* What is known about one directory. */
struct secret {
    struct secret *next;
    char *directory;
    const char *refusal; /* why there is no passphrase, or NULL */
    char passphrase[PASSPHRASE_SIZE];
    ASN1_OCTET_STRING *ciphertext; /* of the key that was last read, or NULL */
    EVP_PKEY *key;                 /* that key, or NULL if the passphrase does not fit */
};

static passphrase_ask_fn *ask_user;
static struct secret *secrets;
static pthread_mutex_t secrets_lock = PTHREAD_MUTEX_INITIALIZER;

/* Returns the canonical path of a file's directory, for the caller to free. */
static char *directory_of(const char *path)
{
    const char *directory = dirname(strdupa(path));
    char *canonical = realpath(directory, NULL);
    return canonical != NULL ? canonical : ops_format("%s", directory);
}

static struct secret *secret_find(const char *path)
{
    char *directory = directory_of(path);
    struct secret *secret = secrets;
    while (secret != NULL && strcmp(secret->directory, directory) != 0)
        secret = secret->next;
    free(directory);
    return secret;
}

static struct secret *secret_ask(const char *path, bool is_new)
{
    struct secret *secret = abort_if_null(malloc(sizeof *secret));
    *secret = (struct secret){.next = secrets, .directory = directory_of(path)};
    secret->refusal = ask_user(path, is_new, secret->passphrase);
    secrets = secret;
    return secret;
}

static void secret_decrypt(struct secret *secret, const X509_SIG *encrypted)
{
    const ASN1_OCTET_STRING *ciphertext;
    X509_SIG_get0(encrypted, NULL, &ciphertext);
    if (secret->ciphertext != NULL && ASN1_OCTET_STRING_cmp(secret->ciphertext, ciphertext) == 0)
        return;

    ASN1_OCTET_STRING_free(secret->ciphertext);
    EVP_PKEY_free(secret->key);
    PKCS8_PRIV_KEY_INFO *plain =
        PKCS8_decrypt(encrypted, secret->passphrase, (int)strlen(secret->passphrase));
    secret->ciphertext = abort_if_null(ASN1_OCTET_STRING_dup(ciphertext));
    secret->key = plain != NULL ? EVP_PKCS82PKEY(plain) : NULL;
    PKCS8_PRIV_KEY_INFO_free(plain);
}

static const char *decrypt_cb(const char *path, const X509_SIG *encrypted, EVP_PKEY **ret_key)
{
    pthread_mutex_lock(&secrets_lock);
    struct secret *secret = secret_find(path);
    if (secret == NULL)
        secret = secret_ask(path, false);

    const char *refusal = secret->refusal;
    if (refusal == NULL) {
        secret_decrypt(secret, encrypted);
        if (secret->key != NULL && EVP_PKEY_up_ref(secret->key) == 1)
            *ret_key = secret->key;
        else
            refusal = "the passphrase is wrong; repeat the command with the right one";
    }
    pthread_mutex_unlock(&secrets_lock);
    return refusal;
}

void passphrase_init(passphrase_ask_fn *ask)
{
    ask_user = ask;
    pem_set_decrypter(decrypt_cb);
    kho_set_key_decrypter(decrypt_cb);
}

int passphrase_choose(const char *path, struct ops_error *error)
{
    pthread_mutex_lock(&secrets_lock);
    const char *refusal = secret_ask(path, true)->refusal;
    pthread_mutex_unlock(&secrets_lock);
    return refusal != NULL ? ops_fail(error, OPS_EUSAGE, "%s: %s", path, refusal) : 0;
}

int passphrase_keep(const char *path, struct ops_error *error)
{
    char cause[PEM_ERROR_SIZE];
    EVP_PKEY *key = NULL;
    int status = pem_key_is_encrypted(path) ? pem_read_key(path, &key, cause) : 0;
    EVP_PKEY_free(key);
    if (status != 0) {
        ops_fail(error, status, "%s", cause);
        ops_detail(error, "the new key gets the same passphrase, unless you add --passphrase");
    }
    return status;
}

bool passphrase_write_key(const char *path, const EVP_PKEY *key, FILE *out)
{
    pthread_mutex_lock(&secrets_lock);
    const struct secret *secret = secret_find(path);
    pthread_mutex_unlock(&secrets_lock);
    if (secret == NULL)
        return PEM_write_PrivateKey(out, key, NULL, NULL, 0, NULL, NULL) == 1;

    PKCS8_PRIV_KEY_INFO *plain = EVP_PKEY2PKCS8(key);
    X509_SIG *encrypted = NULL;

    /* For OpenSSL, the algorithm -1 selects PBES2 with the given cipher, and a NULL salt a random
     * one. */
    if (plain != NULL && secret->refusal == NULL)
        encrypted =
            PKCS8_encrypt(-1, EVP_aes_256_cbc(), secret->passphrase,
                          (int)strlen(secret->passphrase), NULL, SALT_SIZE, KDF_ITERATIONS, plain);
    bool done = encrypted != NULL && PEM_write_PKCS8(out, encrypted) == 1;
    X509_SIG_free(encrypted);
    PKCS8_PRIV_KEY_INFO_free(plain);
    return done;
}
