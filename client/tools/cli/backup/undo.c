/* undo.c: `kho undo` reverts the writes of a period, or those of one writer, in place. */
#include <internal/base/clock.h>
#include <internal/base/resources.h>
#include <internal/security/credentials.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/ops/base/time_text.h"
#include "client/tools/ops/undo/undo.h"
#include "client/tools/program/key_options.h"

enum { EXAMPLES = 3 }; /* per outcome */

static const struct {
    const char *name, *text;
} outcomes[UNDO_OUTCOMES] = {
    [UNDO_REVERTED] = {"reverted", "overwritten; the earlier value returns"},
    [UNDO_UNDELETED] = {"undeleted", "deleted; the earlier value returns"},
    [UNDO_DELETED] = {"deleted", "created in the period"},
    [UNDO_ERASED] = {"erased", "left without a record, because the earlier value was erased"},
    [UNDO_EXPIRED] = {"expired", "left without a record, because the earlier value has expired"},
    [UNDO_SAME] = {"same", "already in the earlier state"},
    [UNDO_LATER] = {"later", "written again since; that write stays, and may have kept wrong data "
                             "(if an undo made it, undo that one)"},
    [UNDO_UNSAVED] = {"unsaved", "left alone, because no point has the earlier state; see 'kho "
                                 "audit who'"},
    [UNDO_GAP] = {"gap", "left alone, because the archive may lack a write; see --accept-gaps"},
    [UNDO_SUPPRESSED] = {"suppressed", "an erasure covers the value; repeat that erasure"},
    [UNDO_UNDATED] = {"undated", "left alone, but may stem from the period through an expiry or a "
                                 "version that ran ahead; a current --archive can tell"}};

struct output {
    FILE *text; /* NULL for JSON */
    uint64_t counts[UNDO_OUTCOMES], total, unresolved;
    struct undo_result result;
};

/* Prints a key, unless it was erased. Of the keys that have their earlier state, the text has only
 * examples. */
static void key_cb(void *arg, const char *collection, const void *key, size_t key_len,
                   enum undo_outcome outcome)
{
    struct output *output = arg;
    struct key_text text;
    output->total++;
    output->counts[outcome]++;
    output->unresolved += outcome >= UNDO_UNSAVED;

    bool restored = outcome <= UNDO_DELETED || outcome == UNDO_SAME;
    if (outcome == UNDO_ERASED ||
        (output->text != NULL && restored && output->counts[outcome] > EXAMPLES))
        return;

    key_escape(key, key_len, &text);
    if (output->text != NULL)
        fprintf(output->text, "%-10s %s %s\n", outcomes[outcome].name, collection, text.text);
    else
        print_json_line(json_pack("{s:s, s:s, s:s}", "collection", collection, "key", text.text,
                                  "outcome", outcomes[outcome].name));
}

static json_t *summary_json(const struct undo_options *options, const struct output *output)
{
    json_t *counts = json_object();
    for (int i = UNDO_REVERTED; i < UNDO_OUTCOMES; i++)
        json_object_set_new(counts, outcomes[i].name, json_integer((json_int_t)output->counts[i]));
    return json_pack("{s:I, s:I, s:o, s:b, s:b, s:b, s:I, s:I, s:I, s:I}", "since_ms",
                     (json_int_t)options->since_ms, "until_ms", (json_int_t)options->until_ms,
                     "counts", counts, "deletions_lost", output->result.deletions_lost,
                     "writes_missed", output->result.writes_missed, "unsettled",
                     output->result.unsettled, "undated", (json_int_t)output->counts[UNDO_UNDATED],
                     "assumed_later", (json_int_t)output->result.assumed_later, "first_write_ms",
                     (json_int_t)output->result.first_ms, "last_write_ms",
                     (json_int_t)output->result.last_ms);
}

/* Prints the options that select the undo's own writes. Only an archive can select by writer. */
static void reversal_print(const struct target *target, const struct undo_options *options,
                           const struct output *output)
{
    struct small_text since, until;
    char problem[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    const char *certs = options->archive != NULL ? target_certs(target) : NULL;
    bool named = certs != NULL && credentials_read_principal(certs, &own, problem) == 0;
    fprintf(output->text, "To undo this undo%s, select instead: --since '%s' --until '%s'%s%s\n",
            named ? "" : " and all writes during it", zoned_time(output->result.first_ms, &since),
            zoned_time(output->result.last_ms, &until), named ? " --admin " : "",
            named ? own.name : "");
}

static void summary_print(const struct target *target, const struct undo_options *options,
                          const struct output *output)
{
    struct small_text count;
    struct time_text since, until;
    uint64_t now_ms = wall_clock_ms();
    fprintf(output->text, "%s: %s changed %s key%s from %s to %s.\n",
            options->plan ? "Plan" : "Result",
            options->writer != NULL ? options->writer : "all writers",
            human_count(output->total, &count), plural(output->total),
            time_with_age(options->since_ms, now_ms, &since),
            time_with_age(options->until_ms, now_ms, &until));
    for (int i = UNDO_REVERTED; i < UNDO_OUTCOMES; i++)
        if (output->counts[i] > 0)
            fprintf(output->text, "%11s  %-10s  %s\n", human_count(output->counts[i], &count),
                    outcomes[i].name, outcomes[i].text);
    if (output->result.first_ms != 0)
        reversal_print(target, options, output);
    fflush(output->text);
}

/* Runs the undo or its plan, and prints the outcomes. Returns an exit code. */
static int run_and_print(const struct target *target, struct undo_options options,
                         struct output *output)
{
    struct ops_error error;
    options.arg = output;
    int rc = undo_run(target, &options, &output->result, &error);
    if (output->text == NULL)
        print_json_result(summary_json(&options, output), false);
    else if (rc == 0 || output->total > 0)
        summary_print(target, &options, output);
    return rc != 0 ? report_failure(&error) : EXIT_OK;
}

static int confirm_and_undo(const struct args *args, const struct target *target,
                            struct undo_options options)
{
    struct output output = {.text = args_flag(args, "json") ? NULL : stdout};
    int code = EXIT_OK;

    /* The question needs a plan, which takes a run of its own. With --json, it goes to stderr. */
    if (!args_flag(args, "plan") && !args_flag(args, "yes")) {
        struct output planned = {.text = output.text != NULL ? stdout : stderr};
        options.plan = true;
        code = run_and_print(target, options, &planned);
        if (code == EXIT_OK && !confirm(args, "the undo carries out this plan"))
            code = EXIT_USAGE;
    }

    options.plan = args_flag(args, "plan");
    if (code == EXIT_OK)
        code = run_and_print(target, options, &output);

    /* In each of these cases, a selected write may remain, so neither the undo nor its plan
     * reports success (R17). */
    bool needs_attention = output.unresolved > 0 || output.result.deletions_lost ||
                           output.result.writes_missed || output.result.unsettled ||
                           output.result.assumed_later > 0;
    if (code == EXIT_OK && needs_attention)
        code = report_error(OPS_EUNHEALTHY, "some keys %s your attention; see above",
                            options.plan ? "would need" : "need");
    return code;
}

/* Reads the period and the writer. Returns false after printing an error. */
static bool selection_parse(const struct args *args, struct undo_options *options)
{
    bool by_admin = args_flag(args, "admin");
    options->writer = args_text(args, by_admin ? "admin" : "service");
    options->role = by_admin ? KHO_ROLE_ADMIN : KHO_ROLE_SERVICE;

    if (options->writer != NULL && options->archive == NULL)
        return args_fail(args, "only the audit archive knows the writers; add --archive DIR");

    if (!input_time(args, "since", 0, &options->since_ms) ||
        !input_time(args, "until", INPUT_TIME_LAST, &options->until_ms))
        return false;
    /* With an open end, a repetition would also revert everybody's writes in between. */
    if (!args_flag(args, "since") ||
        (options->writer == NULL && options->until_ms > wall_clock_ms()))
        return args_fail(args, "give --since, and either a writer or an --until that has passed");

    /* Versions can be ahead of the clocks, so their bound is not cut at the present time (R8.3). */
    options->versions_until_ms = options->until_ms;
    options->until_ms = kho_min(options->until_ms, wall_clock_ms());
    return options->since_ms <= options->until_ms ||
           args_fail(args, "--since is later than --until, or in the future; check its time zone");
}

static int undo_command(const struct args *args)
{
    struct undo_options options = {.dir = args->words[0],
                                   .names = args->words + 1,
                                   .until_ms = UINT64_MAX,
                                   .archive = args_text(args, "archive"),
                                   .accept_gaps = args_flag(args, "accept-gaps"),
                                   .memory_max = resources_memory_share(512 << 20, 25),
                                   .report = key_cb,
                                   .proceed = proceed_until_signal,
                                   .observer = &terminal_observer};

    struct ops_error error;
    struct target target;
    if (!selection_parse(args, &options) ||
        !args_size_within(args, "memory", 64 << 10, UINT64_C(1) << 40, &options.memory_max))
        return EXIT_USAGE;

    if (role_check(args, "certs", ROLES_ADMIN, &error) != 0 ||
        key_options_load(args, &options.keyring, &error) != 0)
        return report_failure(&error);
    if (target_from_args(args, &target, &error) != 0) {
        /* Even an unreadable file is a mistake in the options here, and gets that exit code. */
        error.status = OPS_EUSAGE;
        return report_failure(&error);
    }

    int code = confirm_and_undo(args, &target, options);
    target_fini(&target);
    return code;
}

static const struct option_spec undo_options[] = {
    {"since", "WHEN", "The start of the period, such as 14:05 or '2026-01-31 14:05+07:00'."},
    {"until", "WHEN", "The end of the period. If you name a writer, the default is now."},
    {"service", "NAME", "Undo only the writes of this service."},
    {"admin", "NAME", "Undo only the writes of this admin, such as an import or an undo."},
    {"archive", "DIR", "The audit archive, or a copy of it that reaches the end of the period."},
    {"accept-gaps", NULL,
     "Also revert a write that follows a gap in the archive, to the last saved state before it. "
     "Another service's write in the gap can then be lost. 'kho audit verify' lists the gaps."},
    {"memory", "SIZE",
     "The memory for the keys that have changed since the start (default: 512M, for two million, "
     "but at most a quarter of the memory of the machine or container). More keys take several "
     "passes."},
    {"plan", NULL, "Show the outcomes, and change nothing."},
    YES_OPTION,
    KEY_OPTIONS("Decrypt and encrypt the backup with"),
    {NULL, NULL, NULL},
};

const struct command command_undo = {
    .words = "undo",
    .arguments = "DIR COLLECTION...",
    .summary = "Revert the writes of a period, or only those of one service.",
    .details =
        "Gives each record or object that was written, created or deleted in the period its "
        "earlier state from the backups in DIR, while the services keep running. It shows its "
        "plan, asks, and takes a backup point, so that it can be undone too. Its changes are "
        "conditional new writes: a later write stays, and no erased or expired value returns. If "
        "it is interrupted, run it again.\n\n"
        "Without --archive, the earlier state is the last one that was saved before the period. "
        "With it, a key is left alone if its earlier state was never saved, or if the archive may "
        "lack one of its writes. All such keys are listed, and the exit code is 8. The keys with a "
        "later write are listed too, because their writers may have copied wrong data. With "
        "--json, every key is a line, and the last line has the counts. Erased keys are only "
        "counted. 'kho restore --escaped' accepts the keys as they are printed.\n\n"
        "Without --archive, the time of a write is that of its version, which can be 10 s late "
        "for a slow write or after a node's restart, and more after a clock fault. The keys that "
        "were changed that soon after the period are listed as undated, and a warning counts "
        "the keys with still later versions. In both cases, the exit code is 8. This command "
        "undoes mistakes; a hostile writer can disguise its writes.",
    .examples = "kho undo /srv/backup people --since 14:05 --service tax --archive /srv/audit\n"
                "kho undo /srv/backup people --since 14:05 --until 14:20 --plan",
    .options = undo_options,
    .rules = OPTION_RULES({"service", OPTION_EXCLUDES, "admin"},
                          {"accept-gaps", OPTION_REQUIRES, "archive"}),
    .run = undo_command,
};
