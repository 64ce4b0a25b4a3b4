/* restore.c: `kho restore` brings back a whole cluster, one collection or single records. */
#include "client/tools/ops/backup/restore/restore.h"
#include "client/tools/cli/backup/restore_print.h"
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/common/named_keys.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/ops/base/consent.h"
#include "client/tools/ops/base/time_text.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/program/key_options.h"
#include <internal/base/clock.h>

static bool confirm_take_over(const struct args *args, const struct restore_plan *plan)
{
    const struct restore_item *item = &plan->items[0];
    struct collection_size size = collection_measure(plan->remote.connection, item->name);
    uint64_t at_ms =
        plan->options->at_ms != 0 ? plan->options->at_ms : item->chain.point.started_ms;
    struct small_text count;
    struct time_text date;
    if (item->unsaved_since_ms != 0)
        at_ms = item->unsaved_since_ms;
    return confirm(args,
                   "%s would go back to %s and lose all later writes; its %s%s record%s (including "
                   "tombstones) would be moved to the trash and deleted in 7 days",
                   item->name, time_with_age(at_ms, wall_clock_ms(), &date),
                   human_count(size.records, &count), size.partial ? " or more" : "",
                   plural(size.records));
}

static bool replaces_collection(const struct restore_plan *plan)
{
    return plan->options->take_over && plan->items[0].replaced[0] != '\0';
}

/* Returns false after printing an error if erasures that nobody has signed would take effect. A
 * script gives --yes as a habit, so they need an option of their own. */
static bool erasures_are_accepted(const struct args *args, const struct restore_plan *plan)
{
    for (size_t i = 0; i < plan->item_count; i++)
        if (plan->items[i].at_stake > 0 && !plan->options->erase_again)
            return args_fail(args,
                             "erasures cover live records of %s; if receipts explain them, add "
                             "--erase-again%s, which permanently erases them in this cluster",
                             restore_asked_name(plan, &plan->items[i]),
                             consent_option(plan->options->observer).text);
    return true;
}

/* Asks for confirmation if the restore distrusts erasures, replaces a collection, adopts a policy
 * or overwrites records. */
static bool is_confirmed(const struct args *args, const struct restore_plan *plan,
                         const struct restore_keys *keys)
{
    size_t overwritten = 0, reinstated = 0;
    if (restore_distrusts(plan) &&
        !confirm(args,
                 "the records of the distrusted erasures would return, and services would be "
                 "locked out of %s at once",
                 plan->options->collection != NULL ? plan->items[0].name : "the collections"))
        return false;

    /* The question needs a measurement of the collection, which is skipped if nobody will be
     * asked. */
    if (replaces_collection(plan) && !args_flag(args, "yes") && !confirm_take_over(args, plan))
        return false;

    for (size_t i = 0; i < keys->count; i++) {
        overwritten += keys->keys[i].action == KEY_OVERWRITE;
        reinstated += restore_key_is_reinstated(&keys->keys[i]);
    }
    if (reinstated > 0 && !confirm(args, "the restore brings back %zu erased record%s", reinstated,
                                   plural(reinstated)))
        return false;

    /* The restore of one collection asks about the policy only if it brings new rules, such as
     * grants. That of a cluster asks about any change of the policy. */
    bool adopts_policy =
        plan->adopts_rules || (plan->options->collection == NULL && plan->policy.change_count > 0);
    if (adopts_policy)
        return confirm(args, "the restore carries out this plan, and makes its policy yours");
    return overwritten == 0 ||
           confirm(args, "the restore overwrites %zu record%s", overwritten, plural(overwritten));
}

/* Returns the exit code that the restore would have, as far as that shows without a change. */
static int predict(const struct args *args, struct restore_plan *plan,
                   const struct restore_keys *keys)
{
    struct ops_error error;
    if (restore_verify(plan, &error) != 0)
        return report_failure(&error);

    /* A restore of keys normally leaves the map as it is, and so works without the authority. */
    if (plan->policy.change_count > 0) {
        connection_refresh(plan->remote.connection);
        int code = report_plan_obstacle(args, plan->remote.connection);
        if (code != EXIT_OK)
            return code;
    }

    /* The point that the restore would take first may have the keys that this plan lacks. */
    return plan->is_provisional ? EXIT_OK : restore_report_gaps(plan, keys);
}

/* Shows the plan, and restores if the admin confirms it. Returns an exit code. */
static int carry_out(const struct args *args, struct restore_plan *plan, struct restore_keys *keys)
{
    bool json = args_flag(args, "json"), dry_run = args_flag(args, "plan");
    struct ops_error error;

    /* With --json, the plan is text only if the user may be asked about it. */
    bool may_ask = !dry_run && !args_flag(args, "yes");
    if (!json || may_ask)
        restore_print_plan(json ? stderr : stdout, plan, keys);
    fflush(stdout);

    if (json && dry_run)
        print_json_result(restore_json(plan, keys), true);
    if (!erasures_are_accepted(args, plan))
        return EXIT_USAGE;

    if (dry_run)
        return predict(args, plan, keys);
    if (!is_confirmed(args, plan, keys))
        return EXIT_USAGE;

    int rc = restore_run(plan, &error);
    if (rc == 0 && keys->count > 0)
        rc = restore_keys_write(keys, &error);
    if (rc != 0)
        return report_failure(&error);

    if (json)
        print_json_result(restore_json(plan, keys), true);
    else
        restore_print_result(plan, keys);
    int code = restore_report_gaps(plan, keys);

    /* A node without the new map would still accept a revoked key, or serve replaced records. */
    if (restore_revokes(plan) || replaces_collection(plan))
        code = more_serious_exit_code(code, report_withdrawal(plan->remote.connection));
    return code;
}

static int plan_and_restore(const struct args *args, const struct restore_options *options,
                            const struct named_keys *named)
{
    struct restore_plan plan;
    struct restore_keys keys = {.plan = &plan,
                                .wanted = named->items,
                                .wanted_count = named->count,
                                .uuids = named->uuids,
                                .groups = args_flag(args, "group")};
    struct ops_error error;
    struct target target;
    if (target_from_args(args, &target, &error) != 0) {
        /* Even an unreadable file is a mistake in the options here, and gets that exit code. */
        error.status = OPS_EUSAGE;
        return report_failure(&error);
    }

    int rc = restore_plan_init(&plan, &target, options, &error);
    if (rc == 0 && options->keys_only)
        rc = restore_keys_plan(&keys, &error);
    int code = rc == 0 ? carry_out(args, &plan, &keys) : report_failure(&error);

    restore_keys_fini(&keys);
    restore_plan_fini(&plan);
    target_fini(&target);
    return code;
}

/* Returns false after printing an error if an option does not suit the number of arguments, or
 * conflicts with another option. */
static bool options_suit(const struct args *args)
{
    static const struct {
        const char *name;
        size_t words_min, words_max;
        const char *purpose;
    } scopes[] = {{"point", 2, SIZE_MAX, "needs the name of a collection"},
                  {"as", 2, SIZE_MAX, "needs the name of a collection"},
                  {"same-people", 2, SIZE_MAX, "needs the name of a collection"},
                  {"unrelated", 2, SIZE_MAX, "needs the name of a collection"},
                  {"take-over", 2, 2, "needs the name of a collection, and no keys"},
                  {"distrust-erasures-after", 2, 2, "needs the name of a collection, and no keys"},
                  {"trust-until", 1, 2, "is for a cluster or a collection, so name no keys"},
                  {"keys-from", 3, SIZE_MAX, "needs the name of a collection"},
                  {"group", 3, SIZE_MAX, "needs the name of a collection, and a key"},
                  {"accept-empty", 1, 1, "is for a whole cluster, so name no collection"}};

    size_t words = args->word_count + args_flag(args, "keys-from"); /* the file counts as a key */
    for (size_t i = 0; i < KHO_COUNT_OF(scopes); i++)
        if (args_flag(args, scopes[i].name) &&
            (words < scopes[i].words_min || words > scopes[i].words_max))
            return args_fail(args, "--%s %s", scopes[i].name, scopes[i].purpose);

    if (args_flag(args, "listed") && !args_flag(args, "erase-again") &&
        !args_flag(args, "reinstate"))
        return args_fail(args, "--listed needs --erase-again or --reinstate");

    bool by_point = args_flag(args, "distrust-erasures-after");
    if ((by_point || args_flag(args, "trust-until")) && args_flag(args, "as"))
        return args_fail(
            args, "a copy shares its original's erasures, so it cannot distrust them; omit --as");
    return true;
}

static int restore_command(const struct args *args)
{
    const char *collection = args->words[1];
    struct restore_options options = {
        .dir = args->words[0],
        .collection = collection,
        .name = args_flag(args, "as") ? args_text(args, "as") : collection,
        .without_rules = args_flag(args, "no-rules"),
        .allow_empty = args_flag(args, "accept-empty"),
        .plan_only = args_flag(args, "plan"),
        .erase_again = args_flag(args, "erase-again"),
        .reinstate = args_flag(args, "reinstate"),
        .listed = args_text(args, "listed"),
        .accept_lost_files = args_flag(args, "accept-lost-files"),
        .same_people = args_flag(args, "same-people"),
        .unrelated = args_flag(args, "unrelated"),
        .take_over = args_flag(args, "take-over"),
        .keys_only = args->word_count > 2 || args_flag(args, "keys-from"),
        .proceed = proceed_until_signal,
        .observer = &terminal_observer};

    struct ops_error error;
    uint64_t point = 0, trusted_point = 0;
    if (!options_suit(args) || !input_past_time(args, "at", &options.at_ms) ||
        !input_past_time(args, "trust-until", &options.trust_until_ms) ||
        !args_number(args, "point", 1, UINT32_MAX, &point) ||
        !args_number(args, "distrust-erasures-after", 1, UINT32_MAX, &trusted_point))
        return EXIT_USAGE;

    /* Unless another state is named, the records come from the last point that is trusted. */
    options.point = (uint32_t)(point == 0 && options.at_ms == 0 ? trusted_point : point);
    options.trusted_point = (uint32_t)trusted_point;

    if ((collection != NULL && remote_check_name(options.name, &error) != 0) ||
        role_check(args, "certs", ROLES_ADMIN, &error) != 0 ||
        key_options_load(args, &options.keyring, &error) != 0)
        return report_failure(&error);

    struct named_keys named = {.count = 0};
    int code = named_keys_read(&named, args, 2);
    if (code == EXIT_OK && options.keys_only && named.count == 0)
        code = report_error(OPS_EUSAGE, "--keys-from: %s has no keys, so nothing was restored",
                            args_text(args, "keys-from"));
    if (code == EXIT_OK)
        code = plan_and_restore(args, &options, &named);

    named_keys_fini(&named);
    return code;
}

static const struct option_spec restore_options[] = {
    {"at", "WHEN",
     "Give each key its last saved state that is dated before this time, such as '2026-01-31 "
     "14:05' (local) or '14:05 +07:00'. This is not a snapshot across keys. An overload or a "
     "node's crash dates writes late. If one may have happened since this time, the keys with a "
     "write in the next 10 s are listed as undated, and the exit code is 8. If the points end "
     "before this time, a restore that replaces records first takes another one."},
    {"point", "N", "The backup point to restore (default: the latest)."},
    {"as", "NEW", "Restore the collection under this name."},
    {"take-over", NULL,
     "If a collection has the name, move it to the trash once the restored one is complete. The "
     "name keeps its grants and settings."},
    {"keys-from", "FILE", "Read KEYs from FILE, one per line; '-' is standard input."},
    {"group", NULL, "Restore the whole group of each KEY."},
    {"escaped", NULL, "In a KEY, %XX stands for one byte."},
    {"literal", NULL, "Take a KEY that looks like a UUID as text."},
    {"accept-empty", NULL,
     "Also create the collections that were never backed up, without records."},
    {"no-rules", NULL,
     "Restore no grants, limits or auditors. A backup from another CA or security level needs "
     "this."},
    {"erase-again", NULL,
     "Permanently erase the records that the command lists, in this cluster's collections too, "
     "because erasures cover their keys."},
    {"reinstate", NULL,
     "Keep or bring back the records that the command lists, although their keys were erased. With "
     "KEYs, this reverses an erasure that was a mistake."},
    LISTED_OPTION,
    {"same-people", NULL,
     "Declare that the saved collection and an unrelated one with its name are about the same "
     "people, so that they share their erasures and holds."},
    {"unrelated", NULL, "Declare that those two are about different people, and share nothing."},
    {"accept-lost-files", NULL,
     "Proceed although files of a ledger are missing, so that erased records may return."},
    {"trust-until", "WHEN",
     "After the theft of a key: ignore all points, policies and erasures that were not saved "
     "before this time, by the clock of the backup's machine. Services are locked out until 'kho "
     "collection reopen'."},
    {"distrust-erasures-after", "N",
     "Like --trust-until, but only for the erasures that were not saved by point N of COLLECTION "
     "(see 'kho backup ls'), which is also the default of --point."},
    {"plan", NULL, "Show what the restore would do, check its points, and change nothing."},
    YES_OPTION,
    BULK_RATE_OPTION,
    LANES_OPTION,
    KEY_OPTIONS("Decrypt the backup with"),
    {NULL, NULL, NULL},
};

const struct command command_restore = {
    .words = "restore",
    .arguments = "DIR [COLLECTION [KEY...]]",
    .summary = "Restore a cluster, a collection or records from a backup.",
    .details =
        "Without COLLECTION, restores the policy and every collection that the cluster lacks, "
        "with their holds. Services get access, and records expire, only once all are complete. "
        "Any restore exits with 8 if it leaves out a collection, a saved grant or records that may "
        "be good.\n\n"
        "With COLLECTION, fills a new collection that gets its name only when it is complete. "
        "Records keep their versions and expiry times. With KEYs, writes only those records into "
        "the existing collection, as new versions. A record that the backup lacks stays as it is, "
        "and the exit code is 1.\n\n"
        "Whichever point is restored, the newest policy counts, all revocations are kept, and "
        "erased records are left out, unless you give --trust-until. A cluster that has had the "
        "collection keeps its own policy. "
        "The command shows its plan, and asks before it adopts a policy, overwrites a record, or "
        "replaces a collection. If it is interrupted, run it again; it continues where it stopped. "
        "Another --trust-until needs a new cluster.",
    .examples = "kho restore /srv/backup --key-file backup.keys\n"
                "kho restore /srv/backup people --at '2026-01-31 14:05' --take-over\n"
                "kho restore /srv/backup people --point 12 --as people-monday\n"
                "kho restore /srv/backup people --group 001099012345",
    .options = restore_options,
    .rules = OPTION_RULES({"at", OPTION_EXCLUDES, "point"},
                          {"same-people", OPTION_EXCLUDES, "unrelated"},
                          {"trust-until", OPTION_EXCLUDES, "distrust-erasures-after"}),
    .run = restore_command,
};
