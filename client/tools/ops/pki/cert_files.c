/* cert_files.c: reads and writes keys and certificates.
 *
 * A party's key and certificate are two files, so they cannot be replaced in one step. The renames
 * follow each other directly. A program that reloads between them rejects the mismatched pair and
 * keeps its old credentials, and the second rename makes it load again. */
#include "client/tools/ops/pki/cert_files.h"

#include <errno.h>
#include <sys/stat.h>
#include <unistd.h>

#include <openssl/pem.h>

#include <internal/security/certificate.h>
#include <internal/security/pem_file.h>
#include <kho/error.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/pki/passphrase.h"

const char *cert_path(const char *directory, const char *name, struct cert_path *path)
{
    size_t len = strlen(directory);
    const char *slash = len > 0 && directory[len - 1] == '/' ? "" : "/";
    KHO_ASSERT(snprintf(path->text, sizeof path->text, "%s%s%s", directory, slash, name) <
               (int)sizeof path->text);
    return path->text;
}

bool cert_file_exists(const char *directory, const char *name)
{
    struct cert_path path;
    struct stat info;
    return lstat(cert_path(directory, name, &path), &info) == 0 ||
           (errno != ENOENT && errno != ENOTDIR && errno != EACCES && errno != ENAMETOOLONG);
}

int cert_file_read(const char *path, X509 **ret_certificate, struct ops_error *error)
{
    char cause[PEM_ERROR_SIZE];
    STACK_OF(X509) *chain = NULL;
    int status = pem_read_certificates(path, &chain, cause);
    if (status != 0)
        return ops_fail(error, status, "%s", cause);
    *ret_certificate = sk_X509_shift(chain);
    certificate_chain_destroy(chain);
    return 0;
}

int cert_file_read_key(const char *path, EVP_PKEY **ret_key, struct ops_error *error)
{
    char cause[PEM_ERROR_SIZE];
    int status = pem_read_key(path, ret_key, cause);
    return status != 0 ? ops_fail(error, status, "%s", cause) : 0;
}

/* Reads only the key, not the subject or extensions: a requester must not choose its own role. */
int cert_file_read_request(const char *path, EVP_PKEY **ret_key, struct ops_error *error)
{
    char cause[PEM_ERROR_SIZE];
    X509_REQ *request = NULL;
    int status = pem_read_request(path, &request, cause);
    if (status == 0) {
        EVP_PKEY *key = X509_REQ_get0_pubkey(request);
        if (key != NULL && X509_REQ_verify(request, key) == 1)
            *ret_key = abort_if_null(X509_REQ_get_pubkey(request));
        else
            status = pem_error(cause, KHO_ESIGNATURE, path,
                               "the request is not signed by its own key; ask for a new one");
    }
    X509_REQ_free(request);
    return status != 0 ? ops_fail(error, status, "%s", cause) : 0;
}

int cert_directory_make(const char *directory, struct ops_error *error)
{
    struct stat info;
    int status = directory_create(directory);
    if (status == -ENOTDIR)
        return ops_fail(error, status, "%s is not a directory; choose another name", directory);
    if (status != 0)
        return ops_fail(error, status, "cannot create the directory %s: %s; check its parent",
                        directory, strerror(-status));

    if (stat(directory, &info) != 0)
        return ops_fail(error, -errno, "cannot examine %s: %s", directory, strerror(errno));
    if ((info.st_mode & S_IWOTH) != 0)
        return ops_fail(error, -EPERM,
                        "all users can write to %s, so they could replace its certificates; choose "
                        "another directory, or run 'chmod o-w' on it",
                        directory);
    return 0;
}

/* Writes a file's contents and makes them durable. */
static int write_contents(const char *directory, const struct cert_file *file, FILE *out)
{
    struct cert_path path;
    errno = 0;
    bool done = file->key == NULL ||
                passphrase_write_key(cert_path(directory, file->name, &path), file->key, out);
    done = done && (file->certificate == NULL || PEM_write_X509(out, file->certificate) == 1);
    for (int i = 0; done && i < sk_X509_num(file->bundle); i++)
        done = PEM_write_X509(out, sk_X509_value(file->bundle, i)) == 1;
    if (done && fflush(out) == 0 && fsync(fileno(out)) == 0)
        return 0;
    return errno != 0 ? -errno : -EIO;
}

static int open_file(struct atomic_file *atomic, const char *directory,
                     const struct cert_file *file)
{
    struct cert_path path;
    struct stat info;
    cert_path(directory, file->name, &path);
    if (cert_file_exists(directory, file->name)) {
        /* atomic_file_open() would write directly to a pipe, a device or a dangling link. */
        if (stat(path.text, &info) != 0 || !S_ISREG(info.st_mode))
            return -EEXIST;
        /* The new file gets the mode of the old one, and a key must never be open to others. */
        if (file->key != NULL && (info.st_mode & S_IRWXO) != 0 &&
            chmod(path.text, info.st_mode & (S_IRWXU | S_IRWXG)) != 0)
            return -errno;
    }
    return atomic_file_open(atomic, path.text);
}

int cert_files_write(const char *directory, const struct cert_file *files, size_t count,
                     struct ops_error *error)
{
    struct atomic_file parts[CERT_FILES_MAX] = {0};
    size_t opened = 0;
    const char *current = "";
    int status = 0;
    KHO_ASSERT(count <= CERT_FILES_MAX);

    /* Make all contents durable before the first rename, so that a full disk changes no file. */
    for (size_t i = 0; status == 0 && i < count; i++) {
        current = files[i].name;
        status = open_file(&parts[i], directory, &files[i]);
        if (status == 0)
            status = write_contents(directory, &files[i], parts[opened++].out);
    }

    /* After an error, this removes the remaining temporary files instead of renaming them. */
    for (size_t i = 0; i < opened; i++) {
        if (status == 0)
            current = files[i].name;
        status = atomic_file_close(&parts[i], status);
    }

    if (status != 0)
        ops_fail(error, status,
                 "cannot write %s in %s: %s; correct that, and run the command again", current,
                 directory, strerror(-status));
    return status;
}
