/* ca.h: a certificate authority (CA) that is kept in a directory.
 *
 *   ca-key.pem      the private key that issues certificates, followed by its root certificate
 *   ca-key.old.pem  the previous ca-key.pem, during a rotation
 *   ca.pem          the roots that the parties trust; during a rotation, the old and the new one
 *   ca.old.pem      the roots that rotations have removed, which verify archives and receipts
 *   ca.stolen.pem   the roots that were removed as stolen, which no program reads by itself
 *   issued/         a copy of each certificate, so that one can be revoked after it is lost
 *   csr/            the last certificate of each party that keeps its own key, as ROLE.NAME.pem
 *   ROLE/NAME/      a party's certificate directory, unless it was written elsewhere
 *
 * The functions that return a number return 0, or a negative status with `error` filled in. */
#ifndef KHO_CLIENT_TOOLS_OPS_PKI_CA_H
#define KHO_CLIENT_TOOLS_OPS_PKI_CA_H

#include "client/tools/ops/pki/cert_files.h"
#include "client/tools/ops/pki/x509.h"

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/base/text.h"

#define CA_KEY       "ca-key.pem"
#define CA_OLD_KEY   "ca-key.old.pem"
#define CA_STOLEN    "ca.stolen.pem"
#define CA_ISSUED    "issued"
#define CA_REQUESTED "csr"

#define CA_DEFAULT_DOMAIN "kho"
enum { CA_ROOT_LIFETIME_S = 10 * YEAR_S, CA_PARTY_LIFETIME_S = YEAR_S };

struct ca {
    const char *directory; /* borrowed */
    int lock_fd;           /* keeps other commands out of the directory */
    char domain[CERTIFICATE_DOMAIN_MAX + 1];
    struct issuer issuer;
    STACK_OF(X509) * roots;
};

/* Creates a CA in a directory that has none, and opens it. `domain` must be valid. If
 * `passphrase` is set, its key gets one (passphrase.h), which rotations keep. */
int ca_create(struct ca *ca, const char *directory, const char *domain, uint32_t lifetime_s,
              bool passphrase, struct ops_error *error);
int ca_open(struct ca *ca, const char *directory, struct ops_error *error);
/* Closes a CA that was created or opened without an error. */
void ca_close(struct ca *ca);

struct ca_request {
    enum kho_role role;
    const char *name; /* must be valid */
    uint32_t lifetime_s;
    const char *out;      /* the certificate directory to write, or NULL for ROLE/NAME */
    EVP_PKEY *public_key; /* the party's own key, or NULL to generate one */
    bool renew;           /* allows replacing this party's certificate and key */
    bool passphrase;      /* the generated key gets a new passphrase, and not that of the old key */
};
struct ca_issued {
    struct cert_path directory;
    struct principal principal;
};

/* Checks that a request is allowed to replace any existing files. It writes nothing. */
int ca_check(const struct ca *ca, const struct ca_request *request, struct ops_error *error);
/* Checks the request, issues the certificate, and writes the party's directory. */
int ca_issue(const struct ca *ca, const struct ca_request *request,
             const struct ops_observer *observer, struct ca_issued *ret_issued,
             struct ops_error *error);

/* Creates the CA and the certificate in its subdirectory ROLE/NAME, unless they exist. */
int ca_ensure(const char *directory, enum kho_role role, const char *name,
              const struct ops_observer *observer, struct ops_error *error);

/* Begins a rotation: creates a root that issues all further certificates, and adds it to ca.pem
 * here and in each ROLE/NAME. If a rotation has already begun, it completes those files, and then
 * fails with -EBUSY, because it has created no key. */
int ca_rotate(struct ca *ca, uint32_t lifetime_s, struct ops_error *error);
/* Ends a rotation: removes the old root from the same files, and deletes its key. It refuses while
 * a ROLE/NAME has an unexpired certificate from the old root. It also refuses while issued/ has one
 * whose party was not renewed. If the root is `stolen`, it only warns of those. */
int ca_drop_old(struct ca *ca, bool stolen, const struct ops_observer *observer,
                struct ops_error *error);

/* Returns true if `directory`, a result of ca_find(), is the CA of the certificate directory
 * `certs`: it contains that, or its key has signed its certificate. It may ask for a passphrase. */
bool ca_is_own(const char *directory, const char *certs);

/* The functions below need neither an open CA nor its key. */

/* Finds the CA directory that contains `path`, a certificate or a certificate directory. */
bool ca_find(const char *path, struct cert_path *ret_directory);
/* Returns the latest expiry among the certificates in issued/ that have the principal's role, name
 * and key, or 0 if there is none. Their roots may have been retired. */
uint64_t ca_key_expiry_s(const char *directory, const struct principal *principal);
/* Appends the paths of all certificates in issued/ for this role and name, sorted by expiry. */
int ca_list_copies(const char *directory, enum kho_role role, const char *name,
                   struct path_list *copies, struct ops_error *error);

#endif
