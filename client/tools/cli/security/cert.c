/* cert.c: the commands of `kho ca`, and `kho cert issue`.
 *
 * They check all of their arguments before they write, so a mistake in the last name leaves no
 * certificates for the first ones. ca.c does the work. */

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/ops/pki/ca.h"

#include <string.h>

/* Prints the error, if any, and returns the exit code. These commands contact no node, so an
 * expired CA gives EXIT_OTHER instead of EXIT_DENIED. */
static int cert_exit_code(int status, const struct ops_error *error)
{
    int code = status != 0 ? report_failure(error) : EXIT_OK;
    return code == EXIT_DENIED ? EXIT_OTHER : code;
}

/* The certificates that one command issues. */
struct batch {
    struct ca_request *requests; /* one request per certificate; each owns its `name` string */
    size_t count;
};

static void batch_fini(struct batch *batch)
{
    for (size_t i = 0; i < batch->count; i++)
        free((char *)batch->requests[i].name);
    free(batch->requests);
}

/* Adds a copy of `request` with this name. */
static int batch_add(struct batch *batch, struct ca_request request, const char *name, size_t len,
                     struct ops_error *error)
{
    if (!certificate_name_valid(name, len))
        return ops_fail(error, OPS_EUSAGE, "invalid name '%.*s': use 1 to %d of a-z, 0-9 and '-'",
                        (int)len, name, KHO_PRINCIPAL_NAME_MAX);
    request.name = abort_if_null(strndup(name, len));
    *ARRAY_PUSH(batch->requests, batch->count) = request;
    for (size_t i = 0; i + 1 < batch->count; i++) {
        const struct ca_request *other = &batch->requests[i];
        if (other->role == request.role && strcmp(other->name, request.name) == 0)
            return ops_fail(error, OPS_EUSAGE,
                            "the name '%s' is given twice; each party needs its own", other->name);
    }
    return 0;
}

/* Adds the names in a comma-separated list, which may be NULL. */
static int batch_add_list(struct batch *batch, enum kho_role role, const char *list,
                          bool passphrase, struct ops_error *error)
{
    const struct ca_request request = {
        .role = role, .lifetime_s = CA_PARTY_LIFETIME_S, .passphrase = passphrase};
    int status = 0;
    while (status == 0 && list != NULL) {
        size_t len = strcspn(list, ",");
        status = batch_add(batch, request, list, len, error);
        list = list[len] == ',' ? list + len + 1 : NULL;
    }
    return status;
}

/* Prints an issued certificate's details, or appends them to the JSON array `list` if given. */
static void report_issued(const struct ca_issued *issued, json_t *list)
{
    const struct principal *party = &issued->principal;
    const char *role = kho_role_name(party->role), *directory = issued->directory.text;
    char fingerprint[2 * KHO_FINGERPRINT_SIZE + 1];
    struct small_text when;
    hex_encode(party->fingerprint, KHO_FINGERPRINT_SIZE, fingerprint);
    if (list == NULL)
        printf("issued %s %s in %s, valid until %s\n", role, party->name, directory,
               clock_time(party->not_after_s * 1000, true, &when));
    else
        json_array_append_new(
            list, json_pack("{s:s, s:s, s:o, s:s, s:I}", "role", role, "name", party->name,
                            "directory", text_json(directory, strlen(directory)), "fingerprint",
                            fingerprint, "not_after_s", (json_int_t)party->not_after_s));
}

/* Issues the batch, and prints each certificate or sets the command's JSON result. */
static int batch_issue(const struct batch *batch, const struct ca *ca, const struct args *args,
                       struct ops_error *error)
{
    /* All requests are checked first, so that a mistake in the last one leaves no certificates. */
    int status = 0;
    for (size_t i = 0; status == 0 && i < batch->count; i++)
        status = ca_check(ca, &batch->requests[i], error);

    json_t *list = args_flag(args, "json") ? abort_if_null(json_array()) : NULL;
    for (size_t i = 0; status == 0 && i < batch->count; i++) {
        struct ca_issued issued;
        status = ca_issue(ca, &batch->requests[i], &terminal_observer, &issued, error);
        if (status == 0)
            report_issued(&issued, list);
    }

    if (status == 0 && list != NULL)
        print_json_result(json_pack("{s:s, s:i, s:O}", "domain", ca->domain, "roots",
                                    sk_X509_num(ca->roots), "issued", list),
                          false);
    json_decref(list);
    return status;
}

static int create_ca(const struct args *args, uint32_t lifetime_s)
{
    const char *directory = args->words[0], *domain = args_text(args, "domain");
    if (domain == NULL)
        domain = CA_DEFAULT_DOMAIN;
    if (!certificate_domain_valid(domain, strlen(domain)))
        return report_error(OPS_EUSAGE, "invalid domain '%s': use 1 to %u of a-z, 0-9, '-' and '.'",
                            domain, CERTIFICATE_DOMAIN_MAX);

    struct batch batch = {.count = 0};
    struct ca ca;
    struct ops_error error;
    bool passphrase = args_flag(args, "passphrase");
    int status =
        batch_add_list(&batch, KHO_ROLE_ADMIN, args_text(args, "admin"), passphrase, &error);

    /* A node cannot ask for a passphrase, so its key never gets one. */
    if (status == 0)
        status = batch_add_list(&batch, KHO_ROLE_NODE, args_text(args, "node"), false, &error);

    if (status == 0)
        status = ca_create(&ca, directory, domain, lifetime_s, passphrase, &error);
    if (status == 0) {
        struct cert_path key;
        if (!args_flag(args, "json"))
            printf("created a CA for the domain %s\n"
                   "Whoever has %s controls the cluster; keep it off the nodes.\n",
                   domain, cert_path(directory, CA_KEY, &key));
        status = batch_issue(&batch, &ca, args, &error);
        ca_close(&ca);
    }

    batch_fini(&batch);
    return cert_exit_code(status, &error);
}

static void print_rotation_steps(const struct ca *ca, bool begun)
{
    struct cert_path path;
    const char *roots = cert_path(ca->directory, "ca.pem", &path);
    if (begun)
        printf("%s now has the old and the new root. Next:\n"
               "  1. Copy it into the certificate directory of every node and client.\n"
               "  2. Renew each certificate with 'kho cert issue --renew', and install it.\n"
               "  3. Sign the map with a renewed admin certificate: 'kho cluster sign'.\n"
               "  4. Run 'kho ca retire %s', with --stolen if a thief may have the old key.\n",
               roots, ca->directory);
    else
        printf("%s now has only the current root.\n"
               "Copy it into the certificate directory of every node and client.\n",
               roots);
}

static int rotate_ca(const struct args *args, uint32_t lifetime_s)
{
    bool begin = args->command == &command_ca_rotate;
    struct ca ca;
    struct ops_error error;
    int status = ca_open(&ca, args->words[0], &error);
    if (status != 0)
        return cert_exit_code(status, &error);

    status = begin ? ca_rotate(&ca, lifetime_s, &error)
                   : ca_drop_old(&ca, args_flag(args, "stolen"), &terminal_observer, &error);
    if (status == 0 && args_flag(args, "json"))
        print_json_result(
            json_pack("{s:s, s:i}", "domain", ca.domain, "roots", sk_X509_num(ca.roots)), false);
    else if (status == 0)
        print_rotation_steps(&ca, begin);

    ca_close(&ca);
    return cert_exit_code(status, &error);
}

static int ca_run(const struct args *args)
{
    uint32_t lifetime_s = CA_ROOT_LIFETIME_S;
    if (!args_period(args, "lifetime", 1, &lifetime_s))
        return EXIT_USAGE;
    if (args->command != &command_ca_create)
        return rotate_ca(args, lifetime_s);
    return create_ca(args, lifetime_s);
}

/* Parses the role and options of `kho cert issue`. Returns false after printing an error. */
static bool parse_request(const struct args *args, struct ca_request *ret_request)
{
    const char *role = args->words[0];
    *ret_request = (struct ca_request){.role = certificate_role(role, strlen(role)),
                                       .lifetime_s = CA_PARTY_LIFETIME_S,
                                       .out = args_text(args, "out"),
                                       .renew = args_flag(args, "renew"),
                                       .passphrase = args_flag(args, "passphrase")};

    if (ret_request->role == KHO_ROLE_NONE)
        report_message("invalid role '%s': use node, service, monitor, auditor or admin", role);
    else if (!args_given(args, "ca"))
        report_message("name the CA's directory with --ca; 'kho ca create' creates one");
    else if (args->word_count > 2 && (args_given(args, "out") || args_given(args, "csr")))
        report_message("--out and --csr are for one certificate; give one name");
    else if (ret_request->passphrase && ret_request->role == KHO_ROLE_NODE)
        report_message("a node cannot ask for a passphrase; omit --passphrase");
    else if (ret_request->passphrase && args_given(args, "csr"))
        report_message("with --csr, the key stays with its owner; omit --passphrase");
    else
        return args_period(args, "lifetime", 1, &ret_request->lifetime_s);
    return false;
}

static int issue_run(const struct args *args)
{
    struct ca_request request;
    struct batch batch = {.count = 0};
    struct ca ca;
    struct ops_error error;
    if (!parse_request(args, &request))
        return EXIT_USAGE;

    const char *csr = args_text(args, "csr");
    int status = csr == NULL ? 0 : cert_file_read_request(csr, &request.public_key, &error);
    for (size_t i = 1; status == 0 && i < args->word_count; i++)
        status = batch_add(&batch, request, args->words[i], strlen(args->words[i]), &error);

    if (status == 0)
        status = ca_open(&ca, args_text(args, "ca"), &error);
    if (status == 0) {
        status = batch_issue(&batch, &ca, args, &error);
        ca_close(&ca);
    }

    batch_fini(&batch);
    EVP_PKEY_free(request.public_key);
    return cert_exit_code(status, &error);
}

static const struct option_spec ca_options[] = {
    {"domain", "NAME", "The domain that all certificates of the cluster share (default: kho)."},
    {"admin", "NAME,...", "Also issue certificates for these admins, valid for a year."},
    {"node", "NAME,...", "Also issue certificates for these nodes, valid for a year."},
    {"passphrase", NULL,
     "Encrypt the keys of the CA and of the admins. The command asks for each passphrase, unless "
     "KHO_CA_PASSPHRASE or KHO_PASSPHRASE has it."},
    {"lifetime", "TIME", "How long the new root certificate is valid (default: 10y)."},
    {NULL, NULL, NULL},
};

const struct command command_ca_create = {
    .words = "ca create",
    .arguments = "DIR",
    .summary = "Create a certificate authority (CA).",
    .details = "DIR gets the CA's private key in ca-key.pem, its root certificate in ca.pem, and a "
               "certificate directory ROLE/NAME for each admin and node. Copy each of those to the "
               "machine that uses it, name it there with --certs, and delete its key.pem from DIR. "
               "Whoever has ca-key.pem controls "
               "the cluster, so keep it off the nodes, and keep a backup.",
    .examples = "kho ca create pki --admin lan --node a,b,c",
    .options = ca_options,
    .run = ca_run,
};

static const struct option_spec rotate_options[] = {
    {"lifetime", "TIME", "How long the new root certificate is valid (default: 10y)."},
    {NULL, NULL, NULL},
};

const struct command command_ca_rotate = {
    .words = "ca rotate",
    .arguments = "DIR",
    .summary = "Add a new root, which issues all further certificates.",
    .details =
        "To replace the CA without downtime, copy the new ca.pem into every certificate directory. "
        "Only then renew and install the certificates. Sign the map with a renewed admin "
        "certificate by running 'kho cluster sign'. Finally run 'kho ca retire', and copy ca.pem "
        "again. Both commands update the certificate directories within DIR.\n\n"
        "During a rotation, the command fails, and creates no further key. If you need one, for "
        "example after a theft, first move DIR/ca-key.old.pem to DIR/ca-key.pem.",
    .examples = "kho ca rotate pki",
    .options = rotate_options,
    .run = ca_run,
};

static const struct option_spec retire_options[] = {
    {"stolen", NULL,
     "Move the root to ca.stolen.pem instead of ca.old.pem, so that it verifies no audit archive "
     "and no receipt. Each auditor must then begin a new archive."},
    {NULL, NULL, NULL},
};

const struct command command_ca_retire = {
    .words = "ca retire",
    .arguments = "DIR",
    .summary = "End a rotation: remove the old root and its key.",
    .examples = "kho ca retire pki",
    .options = retire_options,
    .run = ca_run,
};

static const struct option_spec issue_options[] = {
    {"ca", "DIR", "The directory that 'kho ca create' has created. Required."},
    {"out", "DIR",
     "The certificate directory to write (default: ROLE/NAME within that of the CA)."},
    {"lifetime", "TIME", "How long the certificate is valid (default: 1y)."},
    {"csr", "FILE",
     "Certify the key of this certificate request, and write no key.pem. The names in the request "
     "are ignored."},
    {"passphrase", NULL,
     "Encrypt a person's key with a new passphrase, from the terminal or from KHO_PASSPHRASE. Jobs "
     "and libkho cannot use such a key. Without this option, a renewal keeps the passphrase."},
    {"renew", NULL,
     "Replace the party's existing certificate and key. A party that was issued with --csr needs "
     "--csr again."},
    {NULL, NULL, NULL},
};

const struct command command_cert_issue = {
    .words = "cert issue",
    .arguments = "ROLE NAME...",
    .summary = "Issue or renew certificates.",
    .details =
        "ROLE is node, service, monitor, auditor or admin. A name has 1 to 32 of the characters "
        "a-z, 0-9 and '-'. A node's name must be the one that it has in the cluster map.\n\n"
        "Each party gets a directory with its certificate in cert.pem, a new private key in "
        "key.pem, and the CA's roots in ca.pem. Running nodes and clients notice when these files "
        "change. Renewing does not revoke the old certificate. The CA keeps a copy of every "
        "certificate in its subdirectory issued/, so that a lost one can be revoked.",
    .examples = "kho cert issue service tax-office --ca pki\n"
                "kho cert issue node a b c --ca pki --renew --lifetime 90d\n"
                "kho cert issue admin minh --ca pki --csr minh.csr --out for-minh",
    .options = issue_options,
    .run = issue_run,
};
