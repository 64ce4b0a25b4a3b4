/* verify.c: the command `kho audit verify`, which prints the findings of verification.c. */
#include <internal/security/credentials.h>

#include "client/tools/cli/audit/report.h"
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/ops/audit/archive/verification.h"

enum { SHOWN_MAX = 20 };

static json_t *change_json(const struct change *change)
{
    json_t *json = abort_if_null(
        json_pack("{s:s, s:s}", "file", change->file, "description", change->message.text));
    if (change->node[0] != '\0')
        json_object_update_new(json,
                               json_pack("{s:s, s:i, s:I}", "node", change->node, "shard",
                                         change->shard, "block", (json_int_t)change->sequence));
    return json;
}

static void result_print_json(const struct verification *result)
{
    json_t *changes = abort_if_null(json_array());
    for (size_t i = 0; i < result->change_count; i++)
        json_array_append_new(changes, change_json(&result->changes[i]));
    json_t *json = abort_if_null(json_pack(
        "{s:I, s:I, s:I, s:s, s:I, s:o}", "volumes", (json_int_t)result->volumes, "blocks",
        (json_int_t)result->blocks, "bytes", (json_int_t)result->bytes, "signer",
        result->signer.name, "signed_ms", (json_int_t)result->head.time_ms, "changes", changes));
    coverage_json(json, &result->head, result->gaps, result->gap_count);
    print_json_result(json, true);
}

static void result_print(const struct verification *result)
{
    struct small_text blocks, volumes, bytes;
    struct small_text time;
    printf("Checked %s block%s in %s volume%s (%s).\n", human_count(result->blocks, &blocks),
           plural(result->blocks), human_count(result->volumes, &volumes), plural(result->volumes),
           human_bytes(result->bytes, &bytes));
    if (result->change_count == 0)
        print_wrapped(stdout, 0, 2, "The archive is as the auditor %s signed it at %s UTC.",
                      result->signer.name, utc_text(result->head.time_ms, &time));

    /* If files were changed, the covered period may be false. Then print it only if it has gaps. */
    if (result->change_count == 0 || result->gap_count > 0)
        coverage_print(&result->head, result->gaps, result->gap_count, SHOWN_MAX);
    if (result->change_count == 0 && result->gap_count > 0)
        print_wrapped(stdout, 0, 0,
                      "The archive is intact: these gaps arose before the entries were collected. "
                      "They are no reason to discard it or a backup.");

    if (result->change_count > 0)
        puts("These files have been changed since they were collected:");
    for (size_t i = 0; i < kho_min(result->change_count, SHOWN_MAX); i++)
        print_wrapped(stdout, (size_t)printf("  "), 4, "%s: %s", result->changes[i].file,
                      result->changes[i].message.text);
    if (result->change_count > SHOWN_MAX)
        printf("  and %zu more, which --json lists\n", result->change_count - SHOWN_MAX);
}

static int result_report(const struct verification *result, bool json)
{
    if (json)
        result_print_json(result);
    else
        result_print(result);
    fflush(stdout);

    if (result->change_count > 0)
        return report_error(KHO_ECHECKSUM,
                            "the archive %s has been changed or damaged; keep it as evidence, and "
                            "compare it with a copy or with another auditor's archive",
                            result->dir);
    if (archive_breaks(&result->head) > 0)
        return report_error(OPS_EUNHEALTHY,
                            "the archive %s is intact, but a node's chain was already broken when "
                            "it was collected; find out what happened to that node",
                            result->dir);
    return EXIT_OK;
}

static int verify_run(const struct args *args)
{
    const char *option = args_flag(args, "ca") ? "ca" : "certs";
    char error[CREDENTIALS_ERROR_SIZE];
    struct credentials *credentials;
    if (!args_flag(args, option))
        return report_error(OPS_EUSAGE, "an archive is verified with the certificate of the "
                                        "cluster's CA; give it with --ca FILE, or use --certs DIR");

    int status = credentials_load_cas(args_text(args, option), &credentials, error);
    if (status != 0)
        return report_error(status, "%s: %s", args_source(args, option), error);

    /* An archive outlasts the CAs under which it was signed. */
    credentials_trust_retired(credentials, args_text(args, option));

    struct verification verification = {.dir = args->words[0],
                                        .crypto = credentials_crypto(credentials),
                                        .observer = &terminal_observer};
    status = verification_run(&verification);
    int code = status != 0 ? report_unreadable_archive(verification.dir, status)
                           : result_report(&verification, args_flag(args, "json"));

    verification_fini(&verification);
    credentials_unref(credentials);
    return code;
}

static const struct option_spec verify_options[] = {
    {"ca", "FILE",
     "The trusted CAs, or a directory with ca.pem and any ca.old.pem (default: --certs)."},
    {NULL, NULL, NULL},
};

const struct command command_audit_verify = {
    .words = "audit verify",
    .arguments = "DIR",
    .summary = "Check that an audit archive is complete and unchanged.",
    .details =
        "Reads the whole archive, and checks the signatures of the nodes, the admins and the "
        "auditor, each shard's chain of blocks, and the indexes. It needs no cluster, and may run "
        "beside the collector.\n\n"
        "The exit code is 5 if the archive has been changed since it was collected, and 8 if it is "
        "intact but a node has delivered a broken chain. Gaps after crashes, and what the "
        "retention period has removed, are only listed.\n\n"
        "An older copy of the whole archive is valid too, so check the time that is printed.",
    .examples = "kho audit verify /var/lib/kho-audit --ca pki/ca.pem",
    .options = verify_options,
    .run = verify_run,
};
