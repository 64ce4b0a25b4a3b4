/* cert_show.c: `kho cert show`, which describes the certificates in files and directories.
 *
 * A certificate directory is also loaded as a node or a client would load it, and the command fails
 * if they could not use it. A certificate may come from anyone, so its texts are escaped. */
#include <sys/stat.h>
#include <time.h>

#include <openssl/x509v3.h>
#include <string.h>

#include <internal/security/credentials.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/ops/pki/cert_files.h"

enum { NAME_TEXT_SIZE = 256 };

struct description {
    const char *file;
    bool is_ca, has_name;
    struct certificate_name name;
    char subject[NAME_TEXT_SIZE], issuer[NAME_TEXT_SIZE];
    const char *key_type;
    char fingerprint[2 * KHO_FINGERPRINT_SIZE + 1];
    uint64_t not_before_s, not_after_s;
    const char *state;
};

/* Formats a name as printable ASCII, and cuts it off if it is long. */
static void format_name(const X509_NAME *name, char ret_text[NAME_TEXT_SIZE])
{
    BIO *buffer = abort_if_null(BIO_new(BIO_s_mem()));
    X509_NAME_print_ex(buffer, name, 0, XN_FLAG_RFC2253);
    int len = BIO_read(buffer, ret_text, NAME_TEXT_SIZE - 1);
    ret_text[len > 0 ? len : 0] = '\0';
    BIO_free(buffer);
}

static void describe(X509 *certificate, const char *file, struct description *ret)
{
    const EVP_PKEY *key = X509_get0_pubkey(certificate);
    const char *key_type = key != NULL ? EVP_PKEY_get0_type_name(key) : NULL;
    *ret = (struct description){.file = file,
                                .is_ca = X509_check_ca(certificate) != 0,
                                .key_type = key_type != NULL ? key_type : "unknown"};
    ret->has_name = certificate_name(certificate, &ret->name) == 0;
    format_name(X509_get_subject_name(certificate), ret->subject);
    format_name(X509_get_issuer_name(certificate), ret->issuer);
    uint8_t fingerprint[KHO_FINGERPRINT_SIZE];
    if (certificate_fingerprint(certificate, fingerprint) == 0)
        hex_encode(fingerprint, sizeof fingerprint, ret->fingerprint);

    uint64_t now_s = (uint64_t)time(NULL);
    if (!certificate_time(X509_get0_notBefore(certificate), &ret->not_before_s) ||
        !certificate_time(X509_get0_notAfter(certificate), &ret->not_after_s))
        ret->state = "malformed";
    else if (now_s < ret->not_before_s)
        ret->state = "future";
    else
        ret->state = now_s > ret->not_after_s ? "expired" : "current";
}

static void print_description(const struct description *d)
{
    struct small_text from, until;
    if (d->has_name)
        printf("%s: %s %s in the domain %s\n", d->file, kho_role_name(d->name.role), d->name.name,
               d->name.domain);
    else
        printf("%s: %s\n", d->file, d->is_ca ? "a CA" : "a certificate without a valid kho name");
    printf("  subject      %s\n"
           "  issuer       %s\n"
           "  period       %s to %s (%s)\n"
           "  key          %s\n"
           "  fingerprint  %s\n",
           d->subject, d->issuer, clock_time(d->not_before_s * 1000, true, &from),
           clock_time(d->not_after_s * 1000, true, &until), d->state, d->key_type, d->fingerprint);
}

static json_t *description_json(const struct description *d)
{
    return abort_if_null(json_pack(
        "{s:o, s:b, s:s?, s:s?, s:s?, s:s, s:s, s:I, s:I, s:s, s:s, s:s}", "file",
        text_json(d->file, strlen(d->file)), "ca", d->is_ca, "domain",
        d->has_name ? d->name.domain : NULL, "role",
        d->has_name ? kho_role_name(d->name.role) : NULL, "name", d->has_name ? d->name.name : NULL,
        "subject", d->subject, "issuer", d->issuer, "not_before_s", (json_int_t)d->not_before_s,
        "not_after_s", (json_int_t)d->not_after_s, "state", d->state, "key", d->key_type,
        "fingerprint", d->fingerprint));
}

/* show_file() and show_directory() print their results, or append them to `list` if it is not NULL.
 * They return an exit code. */

static int show_file(const char *file, json_t *list)
{
    char error[PEM_ERROR_SIZE];
    STACK_OF(X509) *certificates = NULL;
    int status = pem_read_certificates(file, &certificates, error);
    if (status != 0)
        return report_error(status, "%s", error);
    for (int i = 0; i < sk_X509_num(certificates); i++) {
        struct description description;
        describe(sk_X509_value(certificates, i), file, &description);
        if (list != NULL)
            json_array_append_new(list, description_json(&description));
        else
            print_description(&description);
    }
    certificate_chain_destroy(certificates);
    return EXIT_OK;
}

static int show_directory(const char *directory, json_t *list)
{
    char error[CREDENTIALS_ERROR_SIZE];
    struct cert_path path;
    int code = show_file(cert_path(directory, CREDENTIALS_CERTIFICATE, &path), list);
    if (code == EXIT_OK)
        code = show_file(cert_path(directory, CREDENTIALS_CAS, &path), list);
    if (code != EXIT_OK)
        return code;

    /* Loading the files as a client does checks that they belong together. */
    struct credentials *credentials = NULL;
    int status = credentials_load(directory, NULL, (uint64_t)time(NULL), &credentials, error);
    if (status != 0) {
        /* No node has denied anything, so the exit code is not derived from the status. */
        report_error(status, "%s", error);
        return EXIT_OTHER;
    }
    credentials_unref(credentials);

    if (list == NULL)
        printf("%s: the key matches the certificate, which is current and from a CA in ca.pem\n"
               "Not checked: whether a cluster trusts that CA, or has revoked the key.\n",
               directory);
    return EXIT_OK;
}

static int show_run(const struct args *args)
{
    json_t *list = args_flag(args, "json") ? abort_if_null(json_array()) : NULL;
    int code = EXIT_OK;
    for (size_t i = 0; i < args->word_count; i++) {
        const char *path = args->words[i];
        struct stat info;
        bool is_directory =
            strlen(path) <= CERT_DIRECTORY_MAX && stat(path, &info) == 0 && S_ISDIR(info.st_mode);
        code = more_serious_exit_code(code, is_directory ? show_directory(path, list)
                                                         : show_file(path, list));
    }
    if (list != NULL)
        print_json_result(json_pack("{s:o}", "certificates", list), false);
    return code;
}

const struct command command_cert_show = {
    .words = "cert show",
    .arguments = "FILE|DIR...",
    .summary = "Show certificates, and check a certificate directory.",
    .details = "For each certificate in a PEM file, the command shows its principal, its issuer, "
               "its period and the fingerprint of its key. For a certificate directory, it shows "
               "cert.pem and ca.pem, and fails if a node or a client could not load the directory. "
               "It contacts no cluster, so it does not know whether a certificate is revoked.",
    .examples = "kho cert show /etc/kho/certs\n"
                "kho cert show pki/issued/service.tax-office.*",
    .run = show_run,
};
