/* revoke.c: `kho cert revoke`, which adds the keys of certificates to the map's revocations.
 *
 * Each certificate is revoked by a separate map change, and a failure other than an outage does not
 * stop the others. If none has failed, the command lists other certificates with which the same
 * principals can still connect. */
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/security/policy_print.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/policy/revocation.h"

/* The arguments name certificates. Finds other certificates of the same principals that are not yet
 * revoked, and prints the command that revokes them. Returns their paths as a JSON array. */
static json_t *report_remaining(const struct args *args, struct revoker *revoker)
{
    json_t *files = abort_if_null(json_array());
    for (size_t i = 0; i < args->word_count; i++)
        revoker_find_remaining(revoker, args->words[i], &terminal_observer);
    if (revoker->remaining.count == 0)
        return files;
    fputs("kho: to revoke what remains, run:\n  kho cert revoke", stderr);
    for (size_t i = 0; i < revoker->remaining.count; i++) {
        fprintf(stderr, " %s", shell_path(revoker->remaining.paths[i]).text);
        json_array_append_new(files, message_json(revoker->remaining.paths[i]));
    }
    char *options = cluster_options_text(args);
    fprintf(stderr, "%s\n", options);
    free(options);
    return files;
}

/* Prints a revocation unless --json is given, and returns it as a JSON object. */
static json_t *report_revoked(const struct args *args, const struct revocation *revocation)
{
    const struct principal *principal = &revocation->principal;
    const char *role = kho_role_name(principal->role);
    char fingerprint[2 * KHO_FINGERPRINT_SIZE + 1];
    hex_encode(principal->fingerprint, KHO_FINGERPRINT_SIZE, fingerprint);
    if (!args_flag(args, "json"))
        printf("%s the key %.16s of %s %s\n",
               revocation->changed ? "revoked" : "the map already revokes", fingerprint, role,
               principal->name);
    if (principal->role == KHO_ROLE_AUDITOR)
        report_message("if a collector uses this key, give it a new certificate now, because a "
                       "full audit log stops your services");
    if (revocation->unmarked != 0)
        ops_incomplete(&terminal_observer,
                       "warning: the key could not be marked as a mirror's, so a mirror may revoke "
                       "it in its target too: %s; run the command again",
                       ops_strerror(revocation->unmarked));
    return json_pack("{s:s, s:s, s:s, s:I}", "role", role, "name", principal->name, "fingerprint",
                     fingerprint, "until_s", (json_int_t)principal->not_after_s);
}

static int revoke_all(const struct args *args, struct connection *connection,
                      struct kho_security_change *change)
{
    struct revoker revoker = {.connection = connection, .force = change->force};
    struct ops_error error;
    if (revoker_init(&revoker, &error) != 0)
        return report_failure(&error);

    json_t *revoked = abort_if_null(json_array()), *skipped = abort_if_null(json_array());
    bool changed = false;
    int code = EXIT_OK;

    /* One bad argument must not keep the other keys valid, so only an outage ends the loop. */
    for (size_t i = 0; code != EXIT_UNAVAILABLE && i < args->word_count; i++) {
        struct revocation revocation;
        if (revoker_revoke(&revoker, args->words[i], &revocation, &error) != 0) {
            code = more_serious_exit_code(code, report_failure(&error));
        } else if (revocation.skipped != NULL) {
            report_message("skipped %s, because %s", args->words[i], revocation.skipped);
            json_array_append_new(skipped, message_json(args->words[i]));
        } else {
            changed |= revocation.changed;
            json_array_append_new(revoked, report_revoked(args, &revocation));
        }
    }

    /* After an error, suggest no further revocations, because they might fail in the same way. */
    json_t *remaining = code == EXIT_OK ? report_remaining(args, &revoker) : NULL;

    /* A key that was already revoked counts too, because some node may still lack that map. */
    bool withdraws = json_array_size(revoked) > 0;
    policy_json_result(connection,
                       json_pack("{s:o, s:o, s:o*}", "revoked", revoked, "skipped", skipped,
                                 "remaining", remaining),
                       changed);

    revoker_fini(&revoker);
    return withdraws ? more_serious_exit_code(code, report_withdrawal(connection)) : code;
}

static int revoke_run(const struct args *args)
{
    struct kho_security_change change = {.force = args_flag(args, "force")};
    return policy_run(args, revoke_all, &change);
}

static const struct option_spec revoke_options[] = {
    {"force", NULL,
     "Revoke even the key that the map authority uses, or a certificate that has expired."},
    {NULL, NULL, NULL},
};

const struct command command_cert_revoke = {
    .words = "cert revoke",
    .arguments = "FILE|DIR...",
    .summary = "Make the cluster refuse the keys of certificates.",
    .details =
        "Each argument is a certificate from one of the cluster's CAs, or a certificate "
        "directory. The CA's directory has a copy of every certificate in issued/. Open "
        "connections with the key are closed. A revocation cannot be undone, so issue a "
        "certificate with a new key instead.\n\n"
        "A renewal leaves the older keys valid. For an argument within the CA's directory, the "
        "command therefore names the other valid certificates of the same principal. Those of a "
        "retired root count too, because a node may still trust it. It skips a key whose "
        "certificates have all expired.\n\n"
        "A revocation lasts until the key's last certificate expires. Outside the CA's directory, "
        "name that certificate yourself. An admin cannot revoke its own key. Clients stop "
        "using a node whose key is revoked, so the command refuses the current key of the map "
        "authority. First renew that node's certificate, or move the authority.",
    .examples = "kho cert revoke pki/service/tax --certs pki/admin/lan\n"
                "kho cert revoke pki/issued/service.tax.*.pem --certs pki/admin/lan",
    .options = revoke_options,
    .run = revoke_run,
};
