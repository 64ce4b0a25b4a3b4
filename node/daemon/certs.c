/* certs.c: the credentials of a running node.
 *
 * The main thread compares the files' metadata once per second. After a change or a SIGHUP, it
 * loads the directory again and publishes the new credentials to the other threads.
 *
 * Invalid files leave the old credentials in use. They are tried again every second, because a
 * certificate that is not valid yet becomes valid without any change. An admin cannot replace the
 * three files at once, so invalid files count as rejected only if they are unchanged a second
 * later, or after a SIGHUP. A rejection is logged once per change or SIGHUP. If the certificate in
 * use expires, the node keeps running and waits for new files. */
#include "node/daemon/certs.h"

#include <time.h>

#include <internal/base/clock.h>
#include <internal/program/logger.h>

int certs_load(const char *directory, const struct node_key *key,
               struct credentials **ret_credentials, char error[CERTS_TEXT_MAX])
{
    struct credentials *credentials;
    int status = credentials_load(directory, key != NULL ? key->secret : NULL,
                                  wall_clock_ms() / 1000, &credentials, error);
    if (status != 0)
        return status;

    const struct principal *self = &credentials_crypto(credentials)->self;
    if (self->role == KHO_ROLE_NODE) {
        *ret_credentials = credentials;
        return 0;
    }

    snprintf(error, CERTS_TEXT_MAX,
             "%.300s/" CREDENTIALS_CERTIFICATE
             ": the certificate has the role %s, but a node needs "
             "the role node; issue one with 'kho cert issue node NAME'",
             directory, kho_role_name(self->role));
    credentials_unref(credentials);
    return KHO_ECERTNAME;
}

void certs_describe(const struct credentials *credentials, char ret[CERTS_TEXT_MAX])
{
    const struct principal *self = &credentials_crypto(credentials)->self;
    time_t expiry = (time_t)self->not_after_s;
    struct tm fields;
    char until[32] = "an unknown time";
    if (gmtime_r(&expiry, &fields) != NULL)
        strftime(until, sizeof until, "%F %T UTC", &fields);
    snprintf(ret, CERTS_TEXT_MAX, CERTIFICATE_URI_PREFIX "%s/node/%s, valid until %s",
             credentials_domain(credentials), self->name, until);
}

static void loaded_log(const struct certs *certs, const char *verb)
{
    char text[CERTS_TEXT_MAX];
    certs_describe(certs->credentials, text);
    logger_write(LEVEL_INFO, "certificate %s from %s: %s", verb, certs->directory, text);
}

int certs_init(struct certs *certs, const char *directory, const struct node_key *key)
{
    char error[CERTS_TEXT_MAX];
    *certs = (struct certs){
        .directory = directory, .key = *key, .stamp = credentials_files_stamp(directory)};
    int status = certs_load(directory, key, &certs->credentials, error);
    if (status == 0)
        loaded_log(certs, "loaded");
    else
        logger_write(LEVEL_ERROR, "--certs: %s", error);
    return status;
}

void certs_fini(struct certs *certs)
{
    credentials_unref(certs->credentials);
    OPENSSL_cleanse(certs, sizeof *certs);
}

static void reload(struct certs *certs, bool requested, bool changed, struct mailboxes *mailboxes)
{
    struct credentials *credentials;
    char error[CERTS_TEXT_MAX];
    if (certs_load(certs->directory, &certs->key, &credentials, error) == 0) {
        credentials_unref(certs->credentials);
        certs->credentials = credentials;
        certs->files = CERTS_CURRENT;
        certs->expiry_logged = false;
        mailbox_publish_credentials(mailboxes, credentials);
        loaded_log(certs, "reloaded");
    } else if (changed && !requested) {
        certs->files = CERTS_INVALID_ONCE;
    } else if (requested || certs->files == CERTS_INVALID_ONCE) {
        certs->files = CERTS_REJECTED;
        mailbox_reject_certificate(mailboxes);
        logger_write(LEVEL_ERROR,
                     "the certificate was not reloaded, and the old one stays in use: %s", error);
    }
}

void certs_refresh(struct certs *certs, bool requested, struct mailboxes *mailboxes)
{
    uint64_t stamp = credentials_files_stamp(certs->directory);
    bool changed = stamp != certs->stamp;
    certs->stamp = stamp;
    if (requested || changed || certs->files != CERTS_CURRENT)
        reload(certs, requested, changed, mailboxes);

    if (certs->expiry_logged ||
        (uint64_t)time(NULL) <= credentials_crypto(certs->credentials)->self.not_after_s)
        return;
    certs->expiry_logged = true;
    logger_write(LEVEL_ERROR,
                 "the node's certificate has expired, so no client can use TLS; put a new one from "
                 "'kho cert issue' into %s, which needs no restart",
                 certs->directory);
}
