/* cert_files.h: reads keys and certificates, and writes them so that only their owner can read
 * them.
 *
 * The functions that return a number return 0, or a negative status with `error` filled in. */
#ifndef KHO_CLIENT_TOOLS_OPS_PKI_CERT_FILES_H
#define KHO_CLIENT_TOOLS_OPS_PKI_CERT_FILES_H

#include <limits.h>
#include <stdbool.h>

#include <openssl/x509.h>

#include "client/tools/ops/base/error.h"

/* The longest path of a directory. It leaves room for the names of the files below it. */
#define CERT_DIRECTORY_MAX (PATH_MAX - 256)

struct cert_path {
    char text[PATH_MAX];
};
/* Joins a directory and a name. The caller has checked the length against CERT_DIRECTORY_MAX. */
const char *cert_path(const char *directory, const char *name, struct cert_path *path);
/* Returns true if the directory has this entry, which may also be a dangling symbolic link. */
/* After an error of the disk, a file counts as existing, so that no key is overwritten. */
bool cert_file_exists(const char *directory, const char *name);

/* These read the first certificate of a PEM file, its private key, or the public key of its
 * certificate request. The caller frees the result. */
int cert_file_read(const char *path, X509 **ret_certificate, struct ops_error *error);
int cert_file_read_key(const char *path, EVP_PKEY **ret_key, struct ops_error *error);
int cert_file_read_request(const char *path, EVP_PKEY **ret_key, struct ops_error *error);

/* Creates a directory with mode 0700, unless it exists. It refuses one that all users can write. */
int cert_directory_make(const char *directory, struct ops_error *error);

/* A PEM file to write. It holds the key, the certificate and the bundle, each unless NULL. */
struct cert_file {
    const char *name;
    const EVP_PKEY *key;
    const X509 *certificate;
    const STACK_OF(X509) * bundle;
};
enum { CERT_FILES_MAX = 3 };
/* Creates or replaces files in a directory. All are made durable under temporary names before the
 * first is renamed, so a full disk changes none of them. They are renamed in the given order. A new
 * file has mode 0600, and a replaced one keeps its owner and its mode, except that a key loses the
 * permissions of other users. A key gets the directory's passphrase, if one is known
 * (passphrase.h). */
int cert_files_write(const char *directory, const struct cert_file *files, size_t count,
                     struct ops_error *error);

#endif
