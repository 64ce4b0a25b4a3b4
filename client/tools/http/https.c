/* https.c: see https.h. libmicrohttpd uses GnuTLS, and cannot replace its own certificate. So each
 * connection gets its credentials from here. Open connections may still use the credentials from
 * before a reload. Renewals are rare, so all credentials are kept until the server stops. */
#include "client/tools/http/https.h"

#include <stdlib.h>
#include <string.h>

#include <gnutls/gnutls.h>
#include <microhttpd.h>
#include <openssl/err.h>

#include <internal/program/logger.h>
#include <internal/security/certificate.h>
#include <internal/security/pem_file.h>
#include <kho/error.h>

#include "client/tools/ops/base/file_stamp.h"
#include "client/tools/ops/base/memory.h"

/* By default, each client could make GnuTLS buffer 128 KiB before it has been authenticated. */
enum { HANDSHAKE_BYTES_MAX = 24 << 10, SECURITY_BITS_MIN = 112 };

struct credentials {
    gnutls_certificate_credentials_t gnutls;
    struct credentials *older;
};

struct https {
    char *certificate_file, *key_file;
    struct file_stamp certificate_stamp, key_stamp;
    struct credentials *_Atomic current;
};

static bool files_have_changed(struct https *https)
{
    bool changed = file_stamp_update(&https->certificate_stamp, https->certificate_file);
    return file_stamp_update(&https->key_stamp, https->key_file) || changed;
}

/* Checks the files as those of all other certificates are checked, with the same messages. */
static int check_files(const struct https *https, char ret_error[PEM_ERROR_SIZE])
{
    STACK_OF(X509) *chain = NULL;
    EVP_PKEY *key = NULL;
    int rc = pem_read_certificates(https->certificate_file, &chain, ret_error);
    if (rc == 0)
        rc = pem_read_key(https->key_file, &key, ret_error);
    if (rc == 0 && (X509_check_private_key(sk_X509_value(chain, 0), key) != 1 ||
                    EVP_PKEY_get_security_bits(key) < SECURITY_BITS_MIN))
        rc = pem_error(ret_error, KHO_ECERTFILES, https->certificate_file,
                       "the first certificate does not belong to the key in %s, or is too weak; "
                       "install a matching pair",
                       https->key_file);
    certificate_chain_destroy(chain);
    EVP_PKEY_free(key);
    ERR_clear_error();
    return rc;
}

/* Makes the files the current credentials. Returns 0, or an error with a message in `ret_error`. */
static int load(struct https *https, char ret_error[PEM_ERROR_SIZE])
{
    struct credentials fresh = {.older = https->current};
    int rc = check_files(https, ret_error);
    if (rc != 0)
        return rc;

    rc = gnutls_certificate_allocate_credentials(&fresh.gnutls);
    if (rc == 0 &&
        (rc = gnutls_certificate_set_x509_key_file(fresh.gnutls, https->certificate_file,
                                                   https->key_file, GNUTLS_X509_FMT_PEM)) < 0)
        gnutls_certificate_free_credentials(fresh.gnutls);
    if (rc < 0)
        return pem_error(ret_error, KHO_ECERTFILES, https->certificate_file, "%s",
                         gnutls_strerror(rc));
    https->current = ops_copy(&fresh, sizeof fresh);
    return 0;
}

int https_create(const char *certificate_file, const char *key_file, struct https **ret_https,
                 struct ops_error *error)
{
    char cause[PEM_ERROR_SIZE];
    struct https *https = abort_if_null(calloc(1, sizeof *https));
    https->certificate_file = abort_if_null(strdup(certificate_file));
    https->key_file = abort_if_null(strdup(key_file));
    files_have_changed(https);
    if (load(https, cause) != 0) {
        https_destroy(https);
        return ops_fail(error, KHO_ECERTFILES, "cannot serve HTTPS: %s", cause);
    }
    *ret_https = https;
    return 0;
}

void https_accept(struct https *https, struct MHD_Connection *connection)
{
    if (https == NULL)
        return;
    gnutls_session_t session =
        MHD_get_connection_info(connection, MHD_CONNECTION_INFO_GNUTLS_SESSION)->tls_session;
    gnutls_handshake_set_max_packet_length(session, HANDSHAKE_BYTES_MAX);
    /* If this fails, the handshake fails too. */
    (void)gnutls_credentials_set(session, GNUTLS_CRD_CERTIFICATE, https->current->gnutls);
}

void https_reload(struct https *https)
{
    char cause[PEM_ERROR_SIZE];
    if (https == NULL || !files_have_changed(https))
        return;
    if (load(https, cause) == 0)
        logger_event(LEVEL_INFO, "https_reloaded", 0, NULL, "HTTPS certificate reloaded");
    else
        logger_event(LEVEL_ERROR, "https_reload_failed", KHO_ECERTFILES, NULL,
                     "the old HTTPS certificate stays in use: %s", cause);
}

void https_destroy(struct https *https)
{
    if (https == NULL)
        return;
    for (struct credentials *older, *at = https->current; at != NULL; at = older) {
        older = at->older;
        gnutls_certificate_free_credentials(at->gnutls);
        free(at);
    }
    free(https->certificate_file);
    free(https->key_file);
    free(https);
}
