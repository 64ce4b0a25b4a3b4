/* alarm.c: the commands that show and release the alarms of a backup directory. */
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/ops/backup/check/loss_check.h"
#include "client/tools/program/jobs/backup_common.h"
#include "client/tools/program/jobs/threshold_option.h"

/* Releases only the alarms that the user has seen, even if the job raises another meanwhile. */
static int release(const struct args *args, const struct alarms *alarms)
{
    struct ops_error error;
    if (alarms->count > 0 &&
        !confirm(args, "pruning may then remove the last backups of the lost records"))
        return EXIT_USAGE;
    for (size_t i = 0; i < alarms->count; i++)
        if (alarm_release(args->words[0], &alarms->items[i], &error) != 0)
            return report_failure(&error);
    report_message("released %zu alarm%s", alarms->count, plural(alarms->count));
    return EXIT_OK;
}

/* Returns true if the finding may concern one of the named collections. */
static bool is_selected(const struct args *args, const struct backup_finding *finding)
{
    struct catalog_entry point;
    bool of_point = finding->kind == BACKUP_DAMAGE && catalog_parse_name(finding->subject, &point);
    const char *name = of_point ? point.collection : finding->subject;

    /* A restore also needs the policy and its ledgers. Without the key, we cannot tell which
     * collection a ledger belongs to. */
    return finding->kind == BACKUP_INCOMPLETE || catalog_lock_of(name) != CATALOG_RECORDS ||
           collection_names_select(args->words + 1, name);
}

/* Returns the selected findings as JSON, and prints them without --json. */
static json_t *show_findings(const struct args *args, const struct backup_findings *findings)
{
    json_t *rows = abort_if_null(json_array());
    for (size_t i = 0; i < findings->count; i++) {
        const struct backup_finding *finding = &findings->items[i];
        if (!is_selected(args, finding))
            continue;

        json_array_append_new(rows, backup_finding_json(finding));
        if (!args_flag(args, "json"))
            printf("%s%s %s.\n", finding->kind == BACKUP_INCOMPLETE ? "The " : "", finding->subject,
                   backup_finding_texts[finding->kind].meaning);
    }
    return rows;
}

/* Fails if the directory does not know a named collection, which would seem to have no alarm. */
static int check_names(const struct args *args, const struct alarms *alarms,
                       struct ops_error *error)
{
    const char *dir = args->words[0];

    /* Only the names of the collections are needed, so no point has to be decrypted. */
    const struct keyring no_keys = {0};
    struct catalog catalog;
    int rc = catalog_init(&catalog, dir, &no_keys, error);

    for (const char *const *name = args->words + 1; rc == 0 && *name != NULL; name++) {
        bool known = catalog_find(&catalog, *name, 0) != NULL;
        for (size_t i = 0; i < alarms->count; i++)
            known |= strcmp(alarms->items[i].collection, *name) == 0;

        if (!known)
            rc = ops_fail(error, KHO_ENOCOLLECTION,
                          "%s holds no backup of %s; 'kho backup status %s' lists all alarms", dir,
                          *name, shell_path(dir).text);
    }

    catalog_fini(&catalog);
    return rc;
}

/* Runs `kho backup status` or `kho backup release`. */
static int alarm_command(const struct args *args)
{
    const char *dir = args->words[0];
    bool json = args_flag(args, "json");
    struct alarms all = {0}, selected = {0};
    struct ops_error error;
    struct backup_findings findings = {0};

    int rc = alarms_list(dir, &all, &error);
    if (rc == 0)
        rc = backup_findings_list(dir, &findings, &error);

    /* The absence of alarms means nothing if no job has looked for losses. */
    if (rc == 0 && all.count + findings.count == 0 && !loss_check_is_used(dir))
        rc = ops_fail(&error, KHO_ENOCOLLECTION,
                      "no backup job has checked %s for losses; start 'kho-agent backup'", dir);
    if (rc == 0 && args->words[1] != NULL)
        rc = check_names(args, &all, &error);
    if (rc != 0) {
        free(findings.items);
        free(all.items);
        return report_failure(&error);
    }

    json_t *rows = abort_if_null(json_array());
    for (size_t i = 0; i < all.count; i++) {
        const struct alarm *alarm = &all.items[i];
        if (!collection_names_select(args->words + 1, alarm->collection))
            continue;
        *ARRAY_PUSH(selected.items, selected.count) = *alarm;
        json_array_append_new(rows, backup_alarm_json(alarm));
        if (!json)
            printf("%s %s. The chains of its points %u to %u are kept.%s\n", alarm->collection,
                   alarm_texts[alarm->kind].meaning, alarm->first, alarm->last,
                   threshold_option_advice(alarm).text);
    }

    /* A finding cannot be released, because it stays until its subject has passed a check. */
    json_t *found = args->command == &command_backup_status ? show_findings(args, &findings) : NULL;
    if (json)
        print_json_result(json_pack("{s:O, s:O*}", "alarms", rows, "findings", found), true);

    int code = EXIT_OK;
    if (args->command == &command_backup_release)
        code = release(args, &selected);
    else if (selected.count > 0)
        code =
            report_error(OPS_EUNHEALTHY,
                         "if you suspect a theft, keep the alarm and follow runbook.md; otherwise "
                         "restore what was lost by mistake, and then run 'kho backup release'");
    else if (json_array_size(found) > 0)
        code = report_error(
            OPS_EUNHEALTHY,
            "the backup job has found faults; follow 'What the job finds' in backup.md");
    else if (!json && all.count + findings.count > 0)
        puts("Only other collections have alarms or findings. To see those, name no collection.");
    else if (!json)
        puts("There is no alarm.");

    json_decref(found);
    free(findings.items);
    json_decref(rows);
    free(selected.items);
    free(all.items);
    return code;
}

const struct command command_backup_status = {
    .words = "backup status",
    .arguments = "DIR [COLLECTION...]",
    .summary = "Show the losses and the damage that the backup job has noticed.",
    .details = "The command needs no cluster and no key. The exit code is 8 if there is an alarm "
               "or a finding.",
    .examples = "kho backup status /srv/backup",
    .options = (const struct option_spec[]){{NULL, NULL, NULL}},
    .run = alarm_command,
};

const struct command command_backup_release = {
    .words = "backup release",
    .arguments = "DIR [COLLECTION...]",
    .summary = "End the backup job's alarms, so that their chains can be pruned.",
    .details = "Run it on the machine of the backups. It needs no cluster and no key.",
    .examples = "kho backup release /srv/backup drafts",
    .options = (const struct option_spec[]){YES_OPTION, {NULL, NULL, NULL}},
    .run = alarm_command,
};
