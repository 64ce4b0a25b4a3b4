/* ca.c: creates, uses and rotates the CA in a directory.
 *
 * Files are written in an order that makes an interrupted command harmless. A root is in ca.pem
 * before its key can issue, and a certificate is in issued/ before its party has it. The key and
 * its root share one file, so they always match. */
#include "client/tools/ops/pki/ca.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <time.h>
#include <unistd.h>

#include <internal/security/credentials.h>
#include <internal/security/signature.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/pki/passphrase.h"

static uint64_t now_s(void)
{
    return (uint64_t)time(NULL);
}

static int openssl_failed(struct ops_error *error)
{
    return ops_fail(error, OPS_EFAILED,
                    "OpenSSL cannot make an Ed25519 key or a certificate; check that its "
                    "configuration allows Ed25519, or use an external CA");
}

/* Lists a subdirectory of a CA as directory_list() does. A missing one counts as empty. */
static int list_entries(const char *ca_directory, const char *name, const char *pattern,
                        struct path_list *list, struct ops_error *error)
{
    struct cert_path path;
    int status = directory_list(cert_path(ca_directory, name, &path), pattern, list);
    if (status == 0 || status == -ENOENT)
        return 0;
    return ops_fail(error, status, "cannot list %s: %s; check its permissions", path.text,
                    strerror(-status));
}

static int check_length(const char *directory, struct ops_error *error)
{
    if (directory[0] == '\0' || strlen(directory) > CERT_DIRECTORY_MAX)
        return ops_fail(error, OPS_EUSAGE, "the path of a directory must have 1 to %d bytes",
                        CERT_DIRECTORY_MAX);
    return 0;
}

/* Initialises `ca`, and waits until no other command uses its directory. On a file system without
 * locks, another command goes undetected. */
static int lock(struct ca *ca, const char *directory, struct ops_error *error)
{
    *ca = (struct ca){.directory = directory,
                      .lock_fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)};
    if (ca->lock_fd < 0)
        return ops_fail(error, -errno,
                        "cannot open the CA directory %s: %s; 'kho ca create' creates one",
                        directory, strerror(errno));
    (void)flock(ca->lock_fd, LOCK_EX);
    return 0;
}

static void issuer_fini(struct issuer *issuer)
{
    X509_free(issuer->certificate);
    EVP_PKEY_free(issuer->key);
}

void ca_close(struct ca *ca)
{
    issuer_fini(&ca->issuer);
    certificate_chain_destroy(ca->roots);
    close(ca->lock_fd);
}

static struct cert_file roots_file(const struct ca *ca)
{
    return (struct cert_file){.name = CREDENTIALS_CAS, .bundle = ca->roots};
}

static struct cert_file issuer_file(const char *name, const struct issuer *issuer)
{
    return (struct cert_file){.name = name, .key = issuer->key, .certificate = issuer->certificate};
}

/* Creates a new root certificate and key, uses them for issuing, and adds the root to ca.pem. */
static int add_root(struct ca *ca, uint32_t lifetime_s, struct ops_error *error)
{
    struct issuer old = ca->issuer, *issuer = &ca->issuer;
    *issuer = (struct issuer){.key = x509_generate_key()};
    if (issuer->key != NULL)
        issuer->certificate = x509_make_root(issuer->key, ca->domain, now_s(), lifetime_s);
    const struct cert_file files[] = {roots_file(ca), issuer_file(CA_KEY, issuer)};
    int status = 0;
    if (issuer->certificate == NULL ||
        X509_add_cert(ca->roots, issuer->certificate, X509_ADD_FLAG_UP_REF) != 1)
        status = openssl_failed(error);

    /* Save the old key before ca-key.pem is replaced. */
    if (status == 0 && old.key != NULL) {
        struct cert_file old_file = issuer_file(CA_OLD_KEY, &old);
        status = cert_files_write(ca->directory, &old_file, 1, error);
    }

    /* ca.pem is renamed first, so the root is trusted before its key can issue. */
    if (status == 0)
        status = cert_files_write(ca->directory, files, KHO_COUNT_OF(files), error);

    issuer_fini(&old);
    return status;
}

int ca_create(struct ca *ca, const char *directory, const char *domain, uint32_t lifetime_s,
              bool passphrase, struct ops_error *error)
{
    struct cert_path key;
    int status = check_length(directory, error);
    if (status == 0)
        status = cert_directory_make(directory, error);
    if (status == 0)
        status = lock(ca, directory, error);
    if (status != 0)
        return status;

    snprintf(ca->domain, sizeof ca->domain, "%s", domain);
    ca->roots = abort_if_null(sk_X509_new_null());
    if (cert_file_exists(directory, CA_KEY))
        status = ops_fail(error, -EEXIST,
                          "%s already has a CA; use it with 'kho cert issue', or replace it with "
                          "'kho ca rotate'",
                          directory);
    else if (cert_file_exists(directory, CREDENTIALS_CAS))
        status =
            ops_fail(error, -EEXIST, "%s already has a ca.pem; choose a new directory", directory);
    else if (passphrase)
        status = passphrase_choose(cert_path(directory, CA_KEY, &key), error);

    if (status == 0)
        status = add_root(ca, lifetime_s, error);
    if (status != 0)
        ca_close(ca);
    return status;
}

/* Returns the position of the issuer among the roots, or -1. */
static int issuer_position(const struct ca *ca)
{
    for (int i = 0; i < sk_X509_num(ca->roots); i++) {
        if (X509_cmp(sk_X509_value(ca->roots, i), ca->issuer.certificate) == 0)
            return i;
    }
    return -1;
}

static int read_ca(struct ca *ca, struct ops_error *error)
{
    char cause[PEM_ERROR_SIZE];
    struct cert_path key, roots;
    if (!cert_file_exists(ca->directory, CA_KEY))
        return ops_fail(error, -ENOENT,
                        "%s has no " CA_KEY "; name a directory that 'kho ca create' has made",
                        ca->directory);

    int status = cert_file_read_key(cert_path(ca->directory, CA_KEY, &key), &ca->issuer.key, error);
    if (status == 0)
        status = cert_file_read(key.text, &ca->issuer.certificate, error);
    if (status != 0)
        return status;

    status =
        pem_read_certificates(cert_path(ca->directory, CREDENTIALS_CAS, &roots), &ca->roots, cause);
    if (status != 0)
        return ops_fail(error, status, "%s", cause);

    if (X509_check_private_key(ca->issuer.certificate, ca->issuer.key) != 1 ||
        !x509_root_domain(ca->issuer.certificate, ca->domain) || issuer_position(ca) < 0)
        return ops_fail(
            error, KHO_ECERTFILES,
            "%s is not the key of a root in %s that 'kho ca create' has made; restore both "
            "files from a backup",
            key.text, roots.text);
    return 0;
}

int ca_open(struct ca *ca, const char *directory, struct ops_error *error)
{
    int status = check_length(directory, error);
    if (status == 0)
        status = lock(ca, directory, error);
    if (status != 0)
        return status;
    status = read_ca(ca, error);
    if (status != 0)
        ca_close(ca);
    return status;
}

/* Returns the expiry of a certificate, or 0 if it is malformed. */
static uint64_t expiry_s(const X509 *certificate)
{
    uint64_t time_s;
    return certificate_time(X509_get0_notAfter(certificate), &time_s) ? time_s : 0;
}

static const char *party_directory(const struct ca *ca, const struct ca_request *request,
                                   struct cert_path *path)
{
    struct cert_path role;
    if (request->out == NULL)
        return cert_path(cert_path(ca->directory, kho_role_name(request->role), &role),
                         request->name, path);
    snprintf(path->text, sizeof path->text, "%s", request->out);
    return path->text;
}

/* Checks that a renewal replaces the certificate of the same party. */
static int check_same_party(const char *directory, const struct ca_request *request,
                            struct ops_error *error)
{
    char cause[CREDENTIALS_ERROR_SIZE];
    struct principal old;
    int status = credentials_read_principal(directory, &old, cause);
    if (status != 0)
        return ops_fail(error, status, "%s; or remove it, and run the command again", cause);
    if (old.role != request->role || strcmp(old.name, request->name) != 0)
        return ops_fail(error, -EEXIST,
                        "%s has the certificate of %s %s, not of %s %s; choose another directory",
                        directory, kho_role_name(old.role), old.name, kho_role_name(request->role),
                        request->name);
    return 0;
}

/* Checks that a directory's key is the one for which a certificate is requested. */
static int check_same_key(const char *directory, const EVP_PKEY *public_key,
                          struct ops_error *error)
{
    struct cert_path path;
    EVP_PKEY *key = NULL;
    int status = cert_file_read_key(cert_path(directory, CREDENTIALS_KEY, &path), &key, error);
    if (status == 0 && EVP_PKEY_eq(key, public_key) != 1)
        status = ops_fail(error, -EEXIST,
                          "%s is not the key of the request; remove it, or name another directory "
                          "with --out",
                          path.text);
    EVP_PKEY_free(key);
    return status;
}

static int check_copy(const char *file, const struct ca_request *request, struct ops_error *error)
{
    char cause[PEM_ERROR_SIZE];
    struct certificate_name name;
    STACK_OF(X509) *chain = NULL;
    int status = pem_read_certificates(file, &chain, cause);
    if (status != 0)
        return ops_fail(error, status, "%s; or remove it, and run the command again", cause);

    X509 *copy = sk_X509_value(chain, 0);
    if (EVP_PKEY_eq(X509_get0_pubkey(copy), request->public_key) == 1 &&
        certificate_name(copy, &name) == 0 &&
        (name.role != request->role || strcmp(name.name, request->name) != 0))
        status =
            ops_fail(error, -EEXIST,
                     "the key of the request belongs to %s %s; ask for a request with a new key",
                     kho_role_name(name.role), name.name);
    certificate_chain_destroy(chain);
    return status;
}

/* Checks that no other party has a certificate for the requested key. Anyone can submit a copy of
 * an admin's request, and revoking the resulting certificate would then revoke that admin. */
static int check_key_unused(const struct ca *ca, const struct ca_request *request,
                            struct ops_error *error)
{
    struct path_list copies = {0};
    int status = list_entries(ca->directory, CA_ISSUED, "*.pem", &copies, error);
    for (size_t i = 0; status == 0 && i < copies.count; i++)
        status = check_copy(copies.paths[i], request, error);
    path_list_fini(&copies);
    return status;
}

bool ca_find(const char *path, struct cert_path *ret_directory)
{
    char *directory = ret_directory->text;
    if (realpath(path, directory) == NULL || strlen(directory) > CERT_DIRECTORY_MAX)
        return false;
    /* The deepest file is ROLE/NAME/cert.pem. */
    for (int depth = 0; depth < 3 && strrchr(directory, '/') != NULL; depth++) {
        *strrchr(directory, '/') = '\0';
        if (cert_file_exists(directory, CA_ISSUED) && cert_file_exists(directory, CREDENTIALS_CAS))
            return true;
    }
    return false;
}

/* Returns true if one of the roots in the directory's ca.pem has signed the certificate. */
static bool has_signed(const char *directory, const char *path)
{
    char cause[PEM_ERROR_SIZE];
    struct cert_path roots_path;
    STACK_OF(X509) *chain = NULL, *roots = NULL;
    bool found = false;

    if (pem_read_certificates(path, &chain, cause) == 0 &&
        pem_read_certificates(cert_path(directory, CREDENTIALS_CAS, &roots_path), &roots, cause) ==
            0) {
        for (int i = 0; !found && i < sk_X509_num(roots); i++)
            found = X509_verify(sk_X509_value(chain, 0),
                                X509_get0_pubkey(sk_X509_value(roots, i))) == 1;
    }

    certificate_chain_destroy(chain);
    certificate_chain_destroy(roots);
    return found;
}

int ca_list_copies(const char *directory, enum kho_role role, const char *name,
                   struct path_list *copies, struct ops_error *error)
{
    char pattern[64];
    snprintf(pattern, sizeof pattern, "%s.%s.*.pem", kho_role_name(role), name);
    return list_entries(directory, CA_ISSUED, pattern, copies, error);
}

uint64_t ca_key_expiry_s(const char *directory, const struct principal *principal)
{
    char cause[CREDENTIALS_ERROR_SIZE];
    struct path_list copies = {0};
    struct ops_error ignored;
    uint64_t latest_s = 0;

    (void)ca_list_copies(directory, principal->role, principal->name, &copies, &ignored);
    for (size_t i = 0; i < copies.count; i++) {
        struct principal copy;
        if (credentials_read_principal(copies.paths[i], &copy, cause) == 0 &&
            memcmp(copy.fingerprint, principal->fingerprint, KHO_FINGERPRINT_SIZE) == 0)
            latest_s = kho_max(latest_s, copy.not_after_s);
    }

    path_list_fini(&copies);
    return latest_s;
}

bool ca_is_own(const char *directory, const char *certs)
{
    struct cert_path home, path;
    if (ca_find(certs, &home) && strcmp(home.text, directory) == 0)
        return true;

    /* Anybody can copy ca.pem into a directory, so only the CA's key is a proof. */
    struct ca ca;
    struct ops_error ignored;
    X509 *own = NULL;
    if (ca_open(&ca, directory, &ignored) != 0)
        return false;

    bool has_issued_own =
        cert_file_read(cert_path(certs, CREDENTIALS_CERTIFICATE, &path), &own, &ignored) == 0 &&
        X509_verify(own, ca.issuer.key) == 1;
    X509_free(own);
    ca_close(&ca);
    return has_issued_own;
}

/* Checks that the party to renew has had a certificate before. This catches a mistyped name. */
static int check_issued_before(const struct ca *ca, const struct ca_request *request,
                               struct ops_error *error)
{
    struct path_list copies = {0};
    int status = ca_list_copies(ca->directory, request->role, request->name, &copies, error);
    if (status == 0 && copies.count == 0)
        status =
            ops_fail(error, -ENOENT,
                     "the CA in %s has never issued a certificate for %s %s; check the name, or "
                     "omit --renew to create a new party",
                     ca->directory, kho_role_name(request->role), request->name);
    path_list_fini(&copies);
    return status;
}

/* Returns the name of a party's file in csr/. */
static const char *requested_name(const struct ca_request *request, struct small_text *name)
{
    snprintf(name->text, sizeof name->text, "%s.%s.pem", kho_role_name(request->role),
             request->name);
    return name->text;
}

/* Refuses to generate a key for a party that has so far supplied its own key (--csr). */
static int check_may_generate(const struct ca *ca, const struct ca_request *request,
                              struct ops_error *error)
{
    struct cert_path directory;
    struct small_text name;
    if (!cert_file_exists(cert_path(ca->directory, CA_REQUESTED, &directory),
                          requested_name(request, &name)))
        return 0;
    return ops_fail(
        error, OPS_EUSAGE,
        "%s %s keeps its own key, so ask it for a new request, and give that with --csr; "
        "to generate its key here instead, delete %s/%s",
        kho_role_name(request->role), request->name, directory.text, name.text);
}

int ca_check(const struct ca *ca, const struct ca_request *request, struct ops_error *error)
{
    struct cert_path path;
    int status = request->out == NULL ? 0 : check_length(request->out, error);
    if (status != 0)
        return status;
    if (expiry_s(ca->issuer.certificate) < now_s())
        return ops_fail(error, KHO_ECERTEXPIRED,
                        "the CA in %s has expired; replace it with 'kho ca rotate'", ca->directory);
    if (request->public_key != NULL && signature_size(request->public_key) == 0)
        return ops_fail(error, KHO_ECERTFILES,
                        "the request's type of key is not supported; use " SIGNATURE_KEY_TYPES);

    const char *directory = party_directory(ca, request, &path);
    if (cert_file_exists(directory, CA_KEY))
        return ops_fail(error, -EEXIST, "%s is the directory of a CA; give each party its own",
                        directory);

    /* A private key alone is expected if the party has made a request with it, so it needs no
     * --renew. */
    bool has_certificate = cert_file_exists(directory, CREDENTIALS_CERTIFICATE);
    bool has_key = cert_file_exists(directory, CREDENTIALS_KEY);
    if (!request->renew && (has_certificate || (has_key && request->public_key == NULL)))
        return ops_fail(error, -EEXIST, "%s already has a %s; add --renew to replace it", directory,
                        has_certificate ? "certificate" : "private key");

    if (has_certificate)
        status = check_same_party(directory, request, error);
    else if (request->renew && !has_key)
        status = check_issued_before(ca, request, error);
    if (status == 0 && request->public_key == NULL)
        status = check_may_generate(ca, request, error);
    if (status == 0 && has_key && request->public_key != NULL)
        status = check_same_key(directory, request->public_key, error);
    if (status == 0 && request->public_key != NULL)
        status = check_key_unused(ca, request, error);
    return status;
}

/* Saves a certificate in a subdirectory of the CA. */
static int save_in(const struct ca *ca, const char *subdirectory, const char *name,
                   const X509 *certificate, struct ops_error *error)
{
    struct cert_path directory;
    const struct cert_file file = {.name = name, .certificate = certificate};
    int status = cert_directory_make(cert_path(ca->directory, subdirectory, &directory), error);
    return status != 0 ? status : cert_files_write(directory.text, &file, 1, error);
}

/* Saves a copy as issued/ROLE.NAME.EXPIRY.FINGERPRINT.pem, with the start of the fingerprint. */
static int save_copy(const struct ca *ca, const X509 *certificate, const struct principal *party,
                     struct ops_error *error)
{
    char name[128], fingerprint[9];
    struct small_text expiry;
    hex_encode(party->fingerprint, sizeof fingerprint / 2, fingerprint);
    snprintf(name, sizeof name, "%s.%s.%s.%s.pem", kho_role_name(party->role), party->name,
             utc_time(party->not_after_s * 1000, "%Y%m%dT%H%M%SZ", &expiry), fingerprint);
    return save_in(ca, CA_ISSUED, name, certificate, error);
}

/* Writes a party's directory. `key` is NULL if the party has its own. */
static int save_party(const struct ca *ca, const char *directory, const X509 *certificate,
                      const EVP_PKEY *key, struct ops_error *error)
{
    const struct cert_file files[] = {roots_file(ca),
                                      {.name = CREDENTIALS_CERTIFICATE, .certificate = certificate},
                                      {.name = CREDENTIALS_KEY, .key = key}};
    return cert_files_write(directory, files, key != NULL ? 3 : 2, error);
}

static int make_party_directory(const struct ca *ca, const struct ca_request *request,
                                struct cert_path *ret_path, struct ops_error *error)
{
    int status = 0;
    if (request->out == NULL)
        status = cert_directory_make(
            cert_path(ca->directory, kho_role_name(request->role), ret_path), error);
    return status != 0 ? status
                       : cert_directory_make(party_directory(ca, request, ret_path), error);
}

/* Creates the requested certificate for `key`. Returns NULL on failure, or if `key` is NULL. */
static X509 *certify(const struct ca *ca, const struct ca_request *request, EVP_PKEY *key,
                     struct principal *ret_principal)
{
    struct certificate_name name = {.role = request->role};
    snprintf(name.domain, sizeof name.domain, "%s", ca->domain);
    snprintf(name.name, sizeof name.name, "%s", request->name);

    STACK_OF(X509) *chain = abort_if_null(sk_X509_new_null());
    X509 *certificate =
        key == NULL ? NULL
                    : x509_make_certificate(&ca->issuer, &name, key, now_s(), request->lifetime_s);
    if (certificate != NULL && (sk_X509_push(chain, certificate) <= 0 ||
                                certificate_principal(chain, ca->domain, ret_principal) != 0)) {
        X509_free(certificate);
        certificate = NULL;
    }
    sk_X509_free(chain);
    return certificate;
}

/* A renewal also generates a new key, unless the party supplies its own. A revocation may be pruned
 * once its certificate has expired, so it might not outlast a later certificate with the same
 * key. */
int ca_issue(const struct ca *ca, const struct ca_request *request,
             const struct ops_observer *observer, struct ca_issued *ret_issued,
             struct ops_error *error)
{
    struct small_text name, when;
    int status = ca_check(ca, request, error);
    if (status == 0)
        status = make_party_directory(ca, request, &ret_issued->directory, error);
    if (status == 0 && request->public_key == NULL) {
        struct cert_path path;
        const char *key = cert_path(ret_issued->directory.text, CREDENTIALS_KEY, &path);
        status = request->passphrase ? passphrase_choose(key, error) : passphrase_keep(key, error);
    }
    if (status != 0)
        return status;

    EVP_PKEY *generated = request->public_key == NULL ? x509_generate_key() : NULL;
    X509 *certificate = certify(ca, request, generated != NULL ? generated : request->public_key,
                                &ret_issued->principal);

    /* The copy in issued/ comes first, so that each certificate that a party has can be revoked. */
    status = certificate == NULL ? openssl_failed(error)
                                 : save_copy(ca, certificate, &ret_issued->principal, error);

    /* This file tells check_may_generate() that the party keeps its own key. */
    if (status == 0 && request->public_key != NULL)
        status = save_in(ca, CA_REQUESTED, requested_name(request, &name), certificate, error);
    if (status == 0)
        status = save_party(ca, ret_issued->directory.text, certificate, generated, error);
    X509_free(certificate);
    EVP_PKEY_free(generated);

    uint64_t root_expiry_s = expiry_s(ca->issuer.certificate);
    if (status == 0 && root_expiry_s < ret_issued->principal.not_after_s)
        ops_warn(observer,
                 "warning: the CA expires at %s, and the certificate of %s stops working "
                 "then; replace the CA with 'kho ca rotate'",
                 clock_time(root_expiry_s * 1000, true, &when), request->name);
    return status;
}

int ca_ensure(const char *directory, enum kho_role role, const char *name,
              const struct ops_observer *observer, struct ops_error *error)
{
    const struct ca_request request = {
        .role = role, .name = name, .lifetime_s = CA_PARTY_LIFETIME_S};
    struct ca ca;
    struct ca_issued issued;
    int status = cert_file_exists(directory, CA_KEY) ? ca_open(&ca, directory, error)
                                                     : ca_create(&ca, directory, CA_DEFAULT_DOMAIN,
                                                                 CA_ROOT_LIFETIME_S, false, error);
    if (status != 0)
        return status;
    if (!cert_file_exists(party_directory(&ca, &request, &issued.directory),
                          CREDENTIALS_CERTIFICATE))
        status = ca_issue(&ca, &request, observer, &issued, error);
    ca_close(&ca);
    return status;
}

typedef int party_visitor(const struct ca *ca, const char *directory, struct ops_error *error);

/* Calls `visit` for each ROLE/NAME that has a certificate, until it fails. */
static int visit_parties(const struct ca *ca, party_visitor *visit, struct ops_error *error)
{
    struct path_list parties = {0};
    int status = 0;
    for (unsigned role = KHO_ROLE_NONE + 1; status == 0 && role < KHO_ROLES; role++)
        status = list_entries(ca->directory, kho_role_name(role), "*", &parties, error);
    for (size_t i = 0; status == 0 && i < parties.count; i++) {
        const char *path = parties.paths[i], *name = strrchr(path, '/') + 1;
        if (certificate_name_valid(name, strlen(name)) &&
            cert_file_exists(path, CREDENTIALS_CERTIFICATE))
            status = visit(ca, path, error);
    }
    path_list_fini(&parties);
    return status;
}

static int write_roots(const struct ca *ca, const char *directory, struct ops_error *error)
{
    struct cert_file file = roots_file(ca);
    return cert_files_write(directory, &file, 1, error);
}

int ca_rotate(struct ca *ca, uint32_t lifetime_s, struct ops_error *error)
{
    bool has_begun = issuer_position(ca) != 0;
    int status = has_begun ? 0 : add_root(ca, lifetime_s, error);
    if (status == 0)
        status = visit_parties(ca, write_roots, error);
    if (status != 0 || !has_begun)
        return status;

    /* After a theft, the admin must not take the present key for a new one. With the old key in its
     * place, the rotation counts as not begun, and the next one retires both roots. */
    const struct key_text word = shell_path(ca->directory);
    return ops_fail(error, -EBUSY,
                    "a rotation has already begun, so no new key was created; %s/" CREDENTIALS_CAS
                    " has its root, so continue as 'kho help ca rotate' says. If its key is stolen "
                    "or unwanted, run 'mv %s/" CA_OLD_KEY " %s/" CA_KEY "', and rotate again",
                    word.text, word.text, word.text);
}

static int check_renewed(const struct ca *ca, const char *directory, struct ops_error *error)
{
    struct cert_path path;
    X509 *certificate = NULL;
    int status =
        cert_file_read(cert_path(directory, CREDENTIALS_CERTIFICATE, &path), &certificate, error);
    if (status == 0 && expiry_s(certificate) >= now_s() &&
        X509_verify(certificate, ca->issuer.key) != 1)
        status =
            ops_fail(error, -EBUSY,
                     "the certificate in %s is from the old root, and would stop working; renew "
                     "it with 'kho cert issue --renew', or remove the directory if it is unused",
                     directory);
    X509_free(certificate);
    return status;
}

/* Returns true if the current root has issued a certificate to this party. */
static bool is_renewed(const struct ca *ca, const struct certificate_name *party)
{
    struct path_list copies = {0};
    struct ops_error ignored;
    bool found = false;
    (void)ca_list_copies(ca->directory, party->role, party->name, &copies, &ignored);
    for (size_t i = 0; !found && i < copies.count; i++) {
        X509 *copy = NULL;
        found = cert_file_read(copies.paths[i], &copy, &ignored) == 0 &&
                X509_verify(copy, ca->issuer.key) == 1;
        X509_free(copy);
    }
    path_list_fini(&copies);
    return found;
}

/* Warns of each valid certificate in issued/ whose party has none from the current root. That
 * includes the parties whose directories are elsewhere. Returns their number, or an error. */
static int warn_of_unrenewed(const struct ca *ca, const struct ops_observer *observer,
                             struct ops_error *error)
{
    struct path_list copies = {0};
    int count = 0, status = list_entries(ca->directory, CA_ISSUED, "*.pem", &copies, error);
    for (size_t i = 0; status == 0 && i < copies.count; i++) {
        struct certificate_name party;
        X509 *copy = NULL;

        /* A certificate whose root has already left ca.pem has nothing more to lose. */
        if (!has_signed(ca->directory, copies.paths[i]))
            continue;

        status = cert_file_read(copies.paths[i], &copy, error);
        if (status == 0 && expiry_s(copy) >= now_s() && certificate_name(copy, &party) == 0 &&
            !is_renewed(ca, &party)) {
            ops_warn(observer, "warning: %s %s has a certificate only from the old root: %s",
                     kho_role_name(party.role), party.name, copies.paths[i]);
            count++;
        }

        X509_free(copy);
    }
    path_list_fini(&copies);
    return status != 0 ? status : count;
}

/* Adds ca->roots to the retired roots in the file `name`. Audit archives need all of them, and an
 * admin needs the one that has issued the map's signer. */
static int keep_retired(const struct ca *ca, const char *name, struct ops_error *error)
{
    char cause[PEM_ERROR_SIZE];
    struct cert_path path;
    STACK_OF(X509) *earlier = NULL;
    cert_path(ca->directory, name, &path);
    if (!path_is_missing(path.text) && pem_read_certificates(path.text, &earlier, cause) != 0)
        return ops_fail(error, KHO_ECERTFILES, "%s", cause);

    if (X509_add_certs(ca->roots, earlier, X509_ADD_FLAG_UP_REF | X509_ADD_FLAG_NO_DUP) != 1)
        abort_if_null(NULL);
    certificate_chain_destroy(earlier);

    const struct cert_file file = {.name = name, .bundle = ca->roots};
    return cert_files_write(ca->directory, &file, 1, error);
}

int ca_drop_old(struct ca *ca, bool stolen, const struct ops_observer *observer,
                struct ops_error *error)
{
    KHO_ASSERT(ca->lock_fd >= 0);
    if (stolen && sk_X509_num(ca->roots) == 1)
        return ops_fail(error, OPS_EUSAGE,
                        "%s has no root to retire; run 'kho ca rotate' first, or, if the stolen "
                        "root is already retired, delete it from every copy of ca.old.pem",
                        ca->directory);

    int status = visit_parties(ca, check_renewed, error);
    if (status != 0)
        return status;

    int unrenewed = warn_of_unrenewed(ca, observer, error);
    if (unrenewed < 0)
        return unrenewed;
    if (unrenewed > 0 && !stolen)
        return ops_fail(
            error, -EBUSY,
            "%d certificate%s would stop working; renew each with 'kho cert issue "
            "--renew', or, if it is unused or revoked, move its copy out of %s/" CA_ISSUED,
            unrenewed, plural((uint64_t)unrenewed), ca->directory);

    /* Save the retired roots before ca.pem loses them. Then only the current root remains. */
    X509 *current = sk_X509_delete(ca->roots, issuer_position(ca));
    if (sk_X509_num(ca->roots) > 0)
        status = keep_retired(ca, stolen ? CA_STOLEN : CREDENTIALS_OLD_CAS, error);
    certificate_chain_destroy(ca->roots);
    ca->roots = abort_if_null(sk_X509_new_reserve(NULL, 1));
    sk_X509_push(ca->roots, current);

    if (status == 0)
        status = write_roots(ca, ca->directory, error);
    if (status == 0)
        status = visit_parties(ca, write_roots, error);

    /* The lock is held on the CA's directory, so its descriptor also serves as that directory's. */
    if (status == 0 && unlinkat(ca->lock_fd, CA_OLD_KEY, 0) != 0 && errno != ENOENT)
        return ops_fail(error, -errno, "cannot delete " CA_OLD_KEY " in %s: %s; delete it by hand",
                        ca->directory, strerror(errno));

    /* A power cut must not bring the retired key back. */
    if (status == 0 && (status = directory_sync_fd(ca->lock_fd)) != 0)
        ops_fail(error, status, "cannot sync %s: %s; check its disk", ca->directory,
                 strerror(-status));
    return status;
}
