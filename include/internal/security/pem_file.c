/* pem_file.c: reads PEM files.
 *
 * A file is read into memory that is wiped afterwards, and parsed from there. A file that is cut
 * off within a certificate is refused as a whole. Reading never waits for a pipe, and only a
 * decrypter may wait for a terminal. */
#include <internal/security/pem_file.h>

#include <fcntl.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <unistd.h>

#include <openssl/decoder.h>
#include <openssl/pem.h>

#include <internal/security/certificate.h>
#include <internal/security/openssl_error.h>
#include <kho/error.h>

#define FILE_SIZE_MAX  (1 << 20)
#define PATH_SHOWN_MAX 240 /* leaves room in an error for the cause and the remedy */

int pem_error(char ret_error[PEM_ERROR_SIZE], int status, const char *path, const char *format, ...)
{
    int used = snprintf(ret_error, PEM_ERROR_SIZE, "%.*s: ", PATH_SHOWN_MAX, path);
    va_list arguments;
    va_start(arguments, format);
    if (status == -ENOMEM)
        snprintf(ret_error + used, PEM_ERROR_SIZE - (size_t)used, "out of memory");
    else
        vsnprintf(ret_error + used, PEM_ERROR_SIZE - (size_t)used, format, arguments);
    va_end(arguments);
    return status;
}

static int system_error(const char *path, char *ret_error)
{
    int error = errno;
    return pem_error(ret_error, error == ENOMEM ? -ENOMEM : KHO_ECERTFILES, path,
                     "%s; check the path, and that this user may read the file", strerror(error));
}

static int check_file(int fd, const char *path, bool secret, char *ret_error)
{
    struct stat info;
    if (fstat(fd, &info) != 0)
        return system_error(path, ret_error);
    if (!S_ISREG(info.st_mode) || info.st_size > FILE_SIZE_MAX)
        return pem_error(ret_error, KHO_ECERTFILES, path,
                         "this is not a regular file of at most 1 MiB; name a PEM file");
    if (secret && (info.st_mode & (S_IROTH | S_IWOTH)) != 0)
        return pem_error(ret_error, KHO_ECERTFILES, path,
                         "the private key is open to all users (mode %04o); run 'chmod 600' on it, "
                         "or give its Kubernetes volume the defaultMode 0440",
                         (unsigned)info.st_mode & 07777);
    return 0;
}

static int copy_file(int fd, const char *path, BIO *contents, char *ret_error)
{
    char buffer[4096];
    int status = 0;
    for (ssize_t len; status == 0 && (len = read(fd, buffer, sizeof buffer)) != 0;) {
        if (len < 0 && errno != EINTR)
            status = system_error(path, ret_error);
        else if (len > 0 && BIO_write(contents, buffer, (int)len) != len)
            status = pem_error(ret_error, -ENOMEM, path, "out of memory");
    }
    OPENSSL_cleanse(buffer, sizeof buffer);
    return status;
}

/* Reads a file into a BIO, which the caller frees. */
static int read_file(const char *path, bool secret, BIO **ret_contents, char *ret_error)
{
    /* Without O_NONBLOCK, opening a FIFO would hang before check_file() could refuse it. */
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
    if (fd < 0)
        return system_error(path, ret_error);

    BIO *contents = BIO_new(secret ? BIO_s_secmem() : BIO_s_mem());
    int status = contents == NULL ? pem_error(ret_error, -ENOMEM, path, "out of memory")
                                  : check_file(fd, path, secret, ret_error);
    if (status == 0)
        status = copy_file(fd, path, contents, ret_error);
    close(fd);

    if (status == 0)
        *ret_contents = contents;
    else
        BIO_free(contents);
    return status;
}

/* Refuses to supply a passphrase. Without this callback, OpenSSL would ask on the terminal. */
static int no_passphrase(char *buffer, int size, int writing, void *argument)
{
    (void)writing;
    (void)argument;
    memset(buffer, 0, (size_t)size);
    return -1;
}

static int parse_certificates(BIO *contents, STACK_OF(X509) * certificates)
{
    X509 *certificate;
    while ((certificate = PEM_read_bio_X509(contents, NULL, no_passphrase, NULL)) != NULL) {
        if (sk_X509_push(certificates, certificate) <= 0) {
            X509_free(certificate);
            return -ENOMEM;
        }
    }

    /* The loop always ends with an error. Only "no start line" means the end of the file, rather
     * than a damaged certificate. */
    unsigned long error = ERR_peek_last_error();
    bool at_end = ERR_GET_LIB(error) == ERR_LIB_PEM && ERR_GET_REASON(error) == PEM_R_NO_START_LINE;
    return at_end && sk_X509_num(certificates) > 0 ? 0 : openssl_error(KHO_ECERTFILES);
}

int pem_read_certificates(const char *path, STACK_OF(X509) * *ret_certificates,
                          char ret_error[PEM_ERROR_SIZE])
{
    BIO *contents = NULL;
    int status = read_file(path, false, &contents, ret_error);
    if (status != 0)
        return status;

    STACK_OF(X509) *certificates = sk_X509_new_null();
    status = certificates == NULL ? -ENOMEM : parse_certificates(contents, certificates);
    BIO_free(contents);
    if (status != 0) {
        certificate_chain_destroy(certificates);
        return pem_error(ret_error, status, path,
                         "the file has no certificate, or a damaged one; it needs complete "
                         "certificates in PEM format");
    }
    *ret_certificates = certificates;
    return 0;
}

static pem_decrypt_fn *decrypter;

void pem_set_decrypter(pem_decrypt_fn *decrypt)
{
    decrypter = decrypt;
}

/* Returns the encrypted key of a file, for the caller to free, or NULL. */
static X509_SIG *read_encrypted(const char *path)
{
    char ignored[PEM_ERROR_SIZE];
    BIO *contents = NULL;
    if (read_file(path, false, &contents, ignored) != 0)
        return NULL;
    X509_SIG *encrypted = PEM_read_bio_PKCS8(contents, NULL, no_passphrase, NULL);
    BIO_free(contents);
    return encrypted;
}

bool pem_key_is_encrypted(const char *path)
{
    X509_SIG *encrypted = read_encrypted(path);
    bool found = encrypted != NULL;
    X509_SIG_free(encrypted);
    return found;
}

static int decrypt_key(const char *path, EVP_PKEY **ret_key, char *ret_error)
{
    int status = openssl_error(KHO_ECERTFILES);
    X509_SIG *encrypted = read_encrypted(path);
    const char *refusal;
    if (encrypted == NULL)
        refusal = "the file has no usable private key; it needs one in PEM format, either "
                  "without a passphrase or as encrypted PKCS#8";
    else if (decrypter == NULL)
        refusal = "the key has a passphrase, for which only the command line asks; give this "
                  "program a certificate of its own, with a key without a passphrase";
    else
        refusal = decrypter(path, encrypted, ret_key);
    X509_SIG_free(encrypted);
    return refusal != NULL ? pem_error(ret_error, status, path, "%s", refusal) : 0;
}

/* Returns the key if `contents` begins with one in the form that kho issues, and otherwise NULL. It
 * consumes nothing. OpenSSL 3.0 takes twice as long if it must find out the form by itself. */
static EVP_PKEY *parse_issued_key(BIO *contents)
{
    char *text = NULL;
    size_t len = (size_t)BIO_get_mem_data(contents, &text);
    const uint8_t *bytes = (const uint8_t *)text;
    EVP_PKEY *key = NULL;

    ERR_set_mark();
    OSSL_DECODER_CTX *decoder = OSSL_DECODER_CTX_new_for_pkey(
        &key, "PEM", "PrivateKeyInfo", "ED25519", OSSL_KEYMGMT_SELECT_PRIVATE_KEY, NULL, NULL);
    if (decoder != NULL && len > 0)
        (void)OSSL_DECODER_from_data(decoder, &bytes, &len);
    OSSL_DECODER_CTX_free(decoder);
    ERR_pop_to_mark();
    return key;
}

int pem_read_key(const char *path, EVP_PKEY **ret_key, char ret_error[PEM_ERROR_SIZE])
{
    BIO *contents = NULL;
    int status = read_file(path, true, &contents, ret_error);
    if (status != 0)
        return status;
    EVP_PKEY *key = parse_issued_key(contents);
    if (key == NULL)
        key = PEM_read_bio_PrivateKey(contents, NULL, no_passphrase, NULL);
    BIO_free(contents);
    if (key == NULL)
        return decrypt_key(path, ret_key, ret_error);
    *ret_key = key;
    return 0;
}

int pem_read_request(const char *path, X509_REQ **ret_request, char ret_error[PEM_ERROR_SIZE])
{
    BIO *contents = NULL;
    int status = read_file(path, false, &contents, ret_error);
    if (status != 0)
        return status;
    X509_REQ *request = PEM_read_bio_X509_REQ(contents, NULL, no_passphrase, NULL);
    BIO_free(contents);
    if (request == NULL)
        return pem_error(ret_error, openssl_error(KHO_ECERTFILES), path,
                         "the file has no certificate request; make one with 'openssl req -new'");
    *ret_request = request;
    return 0;
}
