/* credentials.h: one party's certificate, private key and trusted CAs, loaded from a directory.
 *
 * The directory has three PEM files:
 *   cert.pem  the party's certificate, followed by its intermediate CAs
 *   key.pem   its private key (pem_read_key()); only its owner and its group may have access
 *   ca.pem    one or more trusted CAs, usually roots
 *
 * Credentials never change, count their references, and may be used from any thread. A reload
 * creates new credentials, so an invalid set of files leaves the old credentials in use. */
#ifndef KHO_INTERNAL_SECURITY_CREDENTIALS_H
#define KHO_INTERNAL_SECURITY_CREDENTIALS_H

#include <internal/security/certificate.h>
#include <internal/security/pem_file.h>

#define CREDENTIALS_CERTIFICATE "cert.pem"
#define CREDENTIALS_KEY         "key.pem"
#define CREDENTIALS_CAS         "ca.pem"
#define CREDENTIALS_OLD_CAS     "ca.old.pem"

#define CREDENTIALS_NODE_SECRET_SIZE 32u /* an Ed25519 private key */
#define CREDENTIALS_ERROR_SIZE       PEM_ERROR_SIZE

struct credentials;

/* Loads a directory, and checks that the key belongs to the certificate and that the certificate is
 * valid at `time_s`. `node_secret` is the node key, or NULL for a client. Returns 0, -ENOMEM,
 * KHO_ECERTFILES, KHO_ECERTEXPIRED, KHO_ECERTISSUER or KHO_ECERTNAME. After an error, `ret_error`
 * has a sentence that names the file, the cause and any known remedy. */
int credentials_load(const char *directory, const uint8_t *node_secret, uint64_t time_s,
                     struct credentials **ret_credentials, char ret_error[CREDENTIALS_ERROR_SIZE]);
/* Loads only trusted CAs, from a PEM file or from the ca.pem of a directory. Such credentials can
 * verify, but cannot sign or connect. They accept the domain of the directory's cert.pem, or any
 * domain if there is no such file. Returns and describes errors as credentials_load() does. */
int credentials_load_cas(const char *path, struct credentials **ret_credentials,
                         char ret_error[CREDENTIALS_ERROR_SIZE]);
/* Makes newly loaded credentials also trust the retired CAs in the ca.old.pem of `directory`, if
 * there is such a file. This is only for audit archives and receipts, which outlast their CAs, so
 * never connect with such credentials. An invalid file is ignored, and those signatures fail. */
void credentials_trust_retired(struct credentials *credentials, const char *directory);
struct credentials *credentials_ref(struct credentials *credentials);
/* Releases a reference. NULL is allowed. */
void credentials_unref(struct credentials *credentials);

/* Returns a value that changes whenever one of the directory's files is changed or replaced. It
 * reads only the files' metadata. Call it before loading, so that no change is missed. */
uint64_t credentials_files_stamp(const char *directory);

/* These return parts of the credentials, which are valid as long as a reference is held. */
const struct crypto *credentials_crypto(const struct credentials *credentials);
const char *credentials_domain(const struct credentials *credentials);
/* Returns the TLS context. It requires TLS 1.3 and a peer certificate, and allows no resumption. */
SSL_CTX *credentials_tls_context(const struct credentials *credentials);

/* Derives a peer's principal from a chain that OpenSSL has verified, which starts with the peer's
 * certificate. Returns 0, -ENOMEM, or KHO_ECERTNAME if the certificate has no valid name in the
 * domain of `credentials`. */
int credentials_principal(const struct credentials *credentials, const STACK_OF(X509) * chain,
                          struct principal *ret_principal);

/* Reads the principal of the first certificate in a file, or in the cert.pem of a directory. It
 * verifies nothing, and the validity period ignores the certificate's CAs. Returns 0, -ENOMEM,
 * KHO_ECERTFILES or KHO_ECERTNAME, and describes an error as credentials_load() does. */
int credentials_read_principal(const char *path, struct principal *ret_principal,
                               char ret_error[CREDENTIALS_ERROR_SIZE]);
/* Like credentials_read_principal(), but also checks that a CA which `credentials` trust has issued
 * the certificate (else KHO_ECERTISSUER). The certificate may have expired. */
int credentials_read_issued(const struct credentials *credentials, const char *path,
                            struct principal *ret_principal,
                            char ret_error[CREDENTIALS_ERROR_SIZE]);

#endif
