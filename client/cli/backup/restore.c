/* restore.c: `kho restore` rebuilds a collection from a backup. */
#include <internal/program/signals.h>

#include "client/agent/common/key_options.h"
#include "client/agent/common/target_args.h"
#include "client/cli/common/commands.h"
#include "client/cli/output/print.h"
#include "client/cli/output/progress.h"
#include "client/ops/backup/restore.h"
#include "client/ops/copy/remote.h"
#include "client/ops/erasure/ledger.h"

/* Returns false once SIGINT or SIGTERM has arrived. The first call installs the signal handlers,
 * because nothing needs cleaning up before then. Repeating a signal ends the process at once. */
static bool proceed_cb(void *arg)
{
    static bool catching;
    (void)arg;
    if (!catching) {
        signals_catch(SIGINT, (int)SA_RESETHAND | SA_RESTART);
        signals_catch(SIGTERM, (int)SA_RESETHAND | SA_RESTART);
    }
    catching = true;
    return !signals_stop_requested();
}

static bool is_erased_cb(void *erased, const struct kho_result *record)
{
    return ledger_suppresses(erased, record->key, record->key_len, record->version);
}

static void print_restored(const struct restore_options *options,
                           const struct restore_result *result, bool json)
{
    const struct point *point = &options->chain.point;
    const char *replaced = result->replaced[0] != '\0' ? result->replaced : NULL;
    struct small_text time, records;
    if (json) {
        print_json_result(json_pack("{s:s, s:s?, s:I, s:I, s:I, s:I}", "collection", options->name,
                                    "replaced", replaced, "point", (json_int_t)point->number,
                                    "started_at_ms", (json_int_t)point->started_ms, "records",
                                    (json_int_t)result->records, "erased",
                                    (json_int_t)result->erased),
                          false);
        return;
    }
    printf("restored %s to point %u of %s; %s change%s applied\n", options->name, point->number,
           clock_time(point->started_ms, true, &time), human_count(result->records, &records),
           plural(result->records));
    if (result->erased > 0)
        printf("left out %s erased record%s\n", human_count(result->erased, &records),
               plural(result->erased));
    if (replaced != NULL)
        printf("the previous collection is now named %s\n", replaced);
}

static int restore_chain(const struct args *args, const struct restore_options *options,
                         struct ops_error *error)
{
    struct restore_result result;
    struct target target;
    if (target_from_args(args, &target, error) != 0)
        return error->status = OPS_EUSAGE;
    int rc = restore_run(&target, options, &result, error);
    if (rc == 0)
        print_restored(options, &result, args_flag(args, "json"));
    target_fini(&target);
    return rc;
}

static int restore_command(const struct args *args)
{
    const char *collection = args->words[1];
    struct ledger erased = {.count = 0};
    struct restore_options options = {.name = args_flag(args, "as") ? args_text(args, "as")
                                                                    : collection,
                                      .take_over = args_flag(args, "take-over"),
                                      .is_erased = is_erased_cb,
                                      .proceed = proceed_cb,
                                      .arg = &erased,
                                      .observer = &terminal_observer};
    struct ops_error error;
    struct keyring keyring;
    struct catalog catalog;
    uint64_t number = 0;
    if (!args_number(args, "point", 1, UINT32_MAX, &number))
        return EXIT_USAGE;
    if (remote_check_name(options.name, &error) != 0 ||
        role_check(args, "certs", ROLES_ADMIN, &error) != 0 ||
        key_options_load(args, &keyring, &error) != 0)
        return report_failure(&error);
    int rc = catalog_init(&catalog, args->words[0], &keyring, &error);
    if (rc == 0)
        rc = restore_find_chain(&catalog, collection, (uint32_t)number, &options.chain, &error);
    if (rc == 0)
        rc = restore_chain(args, &options, &error);
    ledger_fini(&erased);
    catalog_fini(&catalog);
    return rc == 0 ? EXIT_OK : report_failure(&error);
}

static const struct option_spec restore_options[] = {
    {"point", "N", "The backup point to restore (default: the latest)."},
    {"as", "NEW", "Give the restored collection this name instead of NAME."},
    {"take-over", NULL,
     "If a collection has the name, rename that one to NAME.ID at the moment when the restored one "
     "is complete."},
    KEY_OPTIONS("Decrypt the backup with"),
    {NULL, NULL, NULL},
};

const struct command command_restore = {
    .words = "restore",
    .arguments = "DIR NAME",
    .summary = "Restore a collection from a backup.",
    .details = "Verifies the backup, and fills a new collection that gets its name only when it is "
               "complete. It never writes to an existing collection. The new collection has the "
               "settings of the original, except that it is audited and compressed with LZ4. Its "
               "records keep their versions and expiry times.\n\n"
               "If the command crashes, it leaves a collection named NAME.restoring-..., which you "
               "can drop.",
    .examples = "kho restore /srv/backup people\n"
                "kho restore /srv/backup people --point 12 --as people-monday\n"
                "kho restore /srv/backup people --take-over",
    .options = restore_options,
    .words_min = 2,
    .words_max = 2,
    .run = restore_command,
};
