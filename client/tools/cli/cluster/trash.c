/* trash.c: the commands that move collections between names and the trash: `collection rename`,
 * `drop` and `undrop`, and `trash ls`, `empty` and `forget`.
 *
 * A drop is one change of the map that needs no new entry, so it works even if the map or a disk is
 * full. This file also has the command that ends a quarantine. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/trash.h"
#include "client/tools/ops/collection/locked_drop.h"
#include "client/tools/ops/collection/rename.h"
#include "client/tools/ops/policy/harm.h"
#include "client/tools/ops/policy/policy.h"

/* Connects and runs `body`, which returns an exit code. If `changes` is set, it first checks that
 * the user is an admin. The nodes would otherwise deny the count of the records, and their error
 * would name the roles that may count. */
static int run_connected(const struct args *args, bool changes,
                         int (*body)(const struct args *args, struct connection *connection))
{
    int code;
    if (changes && !certs_role_check(args, "certs", ROLES_ADMIN))
        return EXIT_DENIED;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    code = body(args, connection);
    connection_close(connection);
    return code;
}

struct size_text {
    char text[256];
};

static const char *size_text(struct collection_size size, struct size_text *ret)
{
    struct small_text records, bytes;
    snprintf(ret->text, sizeof ret->text, "%s%s record%s (including tombstones), %s in total%s",
             size.partial ? "at least " : "", human_count(size.records, &records),
             plural(size.records), human_bytes(size.bytes, &bytes),
             size.partial ? " on the nodes that respond" : "");
    return ret->text;
}

/* --- Rename and undrop ------------------------------------------------------------------------ */

/* Asks if the take-over would hide all records of the name, or if the name's settings would harm
 * the incoming collection. */
static bool confirm_take_over(const struct args *args, struct connection *connection,
                              const struct rename *rename)
{
    const struct kho_collection_info rules = *connection_collection(connection, rename->to);
    struct collection_size replaced = collection_measure(connection, rename->to);
    struct size_text size;
    char harm[HARM_TEXT_SIZE];
    struct collection_size incoming = collection_measure(connection, rename->from);
    if (replaced.records > 0 && incoming.records == 0)
        return confirm(args, "'%s' %s empty, and would replace '%s', which has %s", rename->from,
                       incoming.partial ? "may be" : "is", rename->to, size_text(replaced, &size));
    return !harm_of_settings(connection, rename->from, &rules,
                             KHO_SET_RETENTION | KHO_SET_EXPIRY | KHO_SET_QUOTA, &terminal_observer,
                             harm) ||
           confirm(args, "the name '%s' keeps its settings, and %s", rename->to, harm);
}

static int rename_collection(const struct args *args, struct connection *connection,
                             const char *from, const char *to)
{
    const struct rename rename = {.from = from,
                                  .to = to,
                                  .take_over = args_flag(args, "take-over"),
                                  .erase_again = args_flag(args, "erase-again"),
                                  .listed = args_text(args, "listed"),
                                  .observer = &terminal_observer};
    struct ops_error error;

    int rc = rename_check(connection, &rename, &error);

    /* The replaced collection's id is noted before the rename, because it names the entry in the
     * trash. */
    bool changes = rc == 0 && strcmp(from, to) != 0;
    uint32_t replaced = changes ? connection_collection_id(connection, to) : 0;
    if (replaced != 0 && !args_flag(args, "yes") && !confirm_take_over(args, connection, &rename))
        return EXIT_USAGE;

    if (changes)
        rc = rename_run(connection, &rename, &error);

    /* -EALREADY means that an earlier run has done the rename, so a repetition
     * succeeds. After OPS_EUNHEALTHY, the rename stands, and all nodes must still get it. */
    int code = EXIT_OK;
    if (rc == -EALREADY)
        report_message("%s", error.message);
    else if (rc != 0)
        code = report_failure(&error);
    if (code != EXIT_OK && rc != OPS_EUNHEALTHY)
        return code;

    if (!changes)
        report_unchanged();
    if (replaced != 0)
        report_message("the previous '%s' stays in the trash for 7 days, as " KHO_TRASH_PREFIX "%u",
                       to, replaced);
    else if (changes && rename.take_over)
        report_message("no collection had the name '%s', so nothing was replaced", to);
    if (changes)
        names_note_copy(connection, to, &terminal_observer);
    print_json_result(json_pack("{s:s, s:b}", "collection", to, "changed", changes), false);

    /* A node without the new map would still serve the replaced collection. */
    return rename.take_over ? more_serious_exit_code(code, report_withdrawal(connection)) : code;
}

static int rename_connected(const struct args *args, struct connection *connection)
{
    return rename_collection(args, connection, args->words[0], args->words[1]);
}

static int rename_command(const struct args *args)
{
    if (refuse_reserved_collection(args->words[0]) || refuse_reserved_collection(args->words[1]))
        return EXIT_USAGE;
    return run_connected(args, true, rename_connected);
}

static int not_in_trash(const struct connection *connection, const char *name)
{
    int status = connection_final_status(connection, KHO_ENOCOLLECTION);
    return report_error(status, "%s: %s", name,
                        status == KHO_ENOCOLLECTION
                            ? "the trash has no such collection; 'kho trash ls' lists its contents"
                            : ops_strerror(status));
}

static int undrop_connected(const struct args *args, struct connection *connection)
{
    struct kho_map_collection entry;
    struct small_text period;
    if (!trash_find(connection, args->words[0], &entry))
        return not_in_trash(connection, args->words[0]);

    const char *to = args_flag(args, "as") ? args_text(args, "as") : entry.former_name;

    /* A hold or a ledger has a reserved name anyway. rename_check() refuses it with the real
     * reason. */
    if (entry.kind == KHO_COLLECTION_ORDINARY && refuse_reserved_collection(to))
        return EXIT_USAGE;

    int code = rename_collection(args, connection, entry.name, to);
    const struct kho_collection_info *back = connection_collection(connection, to);

    /* With EXIT_DEGRADED, the collection is back, although something needs attention. */
    if ((code != EXIT_OK && code != EXIT_DEGRADED) || back == NULL)
        return code;

    if (!args_flag(args, "json"))
        printf("brought %s back as '%s'\n", entry.name, to);
    if (back->retention_s != 0)
        report_message("the retention applies again, so records older than %s are deleted within "
                       "an hour",
                       period_words(back->retention_s, &period));
    return code;
}

static int undrop_command(const struct args *args)
{
    return run_connected(args, true, undrop_connected);
}

/* --- Drop ------------------------------------------------------------------------------------- */

static int drop_connected(const struct args *args, struct connection *connection)
{
    const char *name = args->words[0];
    const struct kho_collection_info *info = connection_collection(connection, name);
    /* An incomplete copy is of no use in the trash. It may have one of kho's own names. */
    bool filling = info != NULL && info->state == KHO_COLLECTION_FILLING;
    bool permanently = filling || args_flag(args, "permanent"), plan = args_flag(args, "plan");
    struct collection_size size = {.records = 0};
    struct size_text text;
    struct ops_error error;

    if (!filling && refuse_reserved_collection(name))
        return EXIT_USAGE;

    int rc = collection_plan_drop(connection, name, &size, &error);
    if (rc == 0 && (plan || !args_flag(args, "yes")))
        rc = locked_drop_check(connection, name, &terminal_observer, &error);
    if (rc == 0 && !plan &&
        !confirm(args, "%s has %s, which would be %s", name, size_text(size, &text),
                 permanently ? "permanently deleted" : "moved to the trash and deleted in 7 days"))
        return EXIT_USAGE;

    if (rc == 0 && !plan)
        rc = locked_drop(connection, name, permanently, &terminal_observer, &error);

    /* A missing collection may have been dropped by an earlier run. */
    if (rc != 0 && rc != KHO_ENOCOLLECTION)
        return report_failure(&error);

    /* But the records are not deleted permanently as long as the trash has them. */
    struct kho_map_collection entry;
    bool trashed = trash_find(connection, name, &entry);
    if (rc != 0 && permanently && trashed)
        return report_error(KHO_ENOCOLLECTION,
                            "collection '%s' is already dropped, but the trash still has its "
                            "records; delete them with 'kho trash empty %s%s'",
                            name, shell_dashes(name), name);

    /* Only the trash tells a repetition from a mistyped name. */
    if (rc != 0 && !trashed)
        return report_error(KHO_ENOCOLLECTION,
                            "the cluster has no collection '%s', not even in the trash; unless you "
                            "have deleted it before, check the name with 'kho collection ls'",
                            name);

    if (rc != 0) {
        report_message("collection '%s' is already in the trash", name);
        report_unchanged();
    }

    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:s, s:b, s:b, s:I, s:I, s:b}", "collection", name, "planned",
                                    plan, "permanent", permanently, "records",
                                    (json_int_t)size.records, "bytes", (json_int_t)size.bytes,
                                    "partial", size.partial),
                          false);
    else if (rc == 0)
        printf("%s: %s\n", plan ? "would drop" : "dropped", size_text(size, &text));
    if (rc == 0 && !plan && !permanently && !args_flag(args, "json"))
        printf("For 7 days, 'kho collection undrop %s%s' brings it back.\n", shell_dashes(name),
               name);

    if (plan)
        return report_plan_obstacle(args, connection);

    /* A repeated drop checks the nodes too, because the first one may have missed some. */
    return report_withdrawal(connection);
}

static int drop_command(const struct args *args)
{
    return run_connected(args, !args_flag(args, "plan"), drop_connected);
}

/* --- Listing and emptying the trash ----------------------------------------------------------- */

/* Sets the entries as the JSON result, and prints their table unless JSON is wanted.
 * Returns their total size. */
static struct collection_size print_trash(const struct args *args, struct connection *connection,
                                          const struct trash *trash)
{
    struct collection_size total = {.records = 0};
    json_t *list = abort_if_null(json_array());
    struct table table = TABLE("ENTRY", "COLLECTION", ">RECORDS", ">SIZE", "KEPT UNTIL");
    for (size_t i = 0; i < trash->count; i++) {
        const struct kho_map_collection *entry = &trash->entries[i];
        struct collection_size size = collection_measure(connection, entry->name);
        uint64_t until_s = entry->trashed_s + TRASH_KEEP_S;
        struct small_text text;
        total.records += size.records;
        total.bytes += size.bytes;
        total.partial |= size.partial;

        json_array_append_new(
            list, json_pack("{s:s, s:s, s:I, s:I, s:I, s:I, s:b, s:b}", "entry", entry->name,
                            "collection", entry->former_name, "records", (json_int_t)size.records,
                            "bytes", (json_int_t)size.bytes, "dropped_s",
                            (json_int_t)entry->trashed_s, "kept_until_s", (json_int_t)until_s,
                            "partial", size.partial, "locked", entry->pinned));

        table_add(&table, entry->name);
        table_add(&table, entry->former_name);
        table_addf(&table, "%s%s", size.partial ? "at least " : "",
                   human_count(size.records, &text));
        table_add(&table, human_bytes(size.bytes, &text));
        table_add(&table,
                  entry->pinned ? "its locks end" : clock_time(until_s * 1000, true, &text));
    }

    print_json_result(json_pack("{s:o}", "trash", list), true);
    if (!args_flag(args, "json") && trash->count > 0)
        table_print(&table);
    if (!args_flag(args, "json"))
        puts(trash->count > 0 ? "RECORDS includes the tombstones of deleted keys."
                              : "the trash is empty");
    table_fini(&table);
    return total;
}

static int ls_connected(const struct args *args, struct connection *connection)
{
    struct trash trash = trash_list(connection, NULL);
    print_trash(args, connection, &trash);
    free(trash.entries);
    return EXIT_OK;
}

static int ls_command(const struct args *args)
{
    return run_connected(args, true, ls_connected);
}

static int empty_connected(const struct args *args, struct connection *connection)
{
    const char *name = args->word_count > 0 ? args->words[0] : NULL;
    struct trash trash = trash_list(connection, name);
    struct size_text text;
    struct ops_error error;
    if (trash.count == 0 && name != NULL)
        return not_in_trash(connection, name);

    /* An outdated map cannot show that the trash is empty. */
    if (trash.count == 0 && connection->refresh_error != 0)
        return report_error(connection->refresh_error, "cannot confirm that the trash is empty: %s",
                            ops_strerror(connection->refresh_error));

    size_text(print_trash(args, connection, &trash), &text);
    bool proceed =
        trash.count == 0 || confirm(args, "%zu collection%s with %s would be permanently deleted",
                                    trash.count, plural(trash.count), text.text);
    int code = proceed ? EXIT_OK : EXIT_USAGE;

    for (size_t i = 0; proceed && i < trash.count; i++) {
        int rc = locked_drop(connection, trash.entries[i].name, true, &terminal_observer, &error);

        /* The repair daemon may have deleted the entry meanwhile. */
        if (rc != 0 && rc != KHO_ENOCOLLECTION)
            code = report_failure(&error);
        proceed = code == EXIT_OK || rc == KHO_ELOCKED;
    }

    if (code == EXIT_OK && trash.count > 0 && !args_flag(args, "json"))
        printf("deleted: %s\n", text.text);
    free(trash.entries);
    return code;
}

static int empty_command(const struct args *args)
{
    return run_connected(args, true, empty_connected);
}

static int forget_name_connected(const struct args *args, struct connection *connection)
{
    const char *name = args->words[0];
    const struct kho_map map = policy_map(connection);
    const struct name_owner owner = kho_map_name(&map, name);
    struct ops_error error;
    if (owner.in_use)
        return report_error(KHO_ECOLLECTIONEXISTS,
                            "a collection is named '%s'; rename or drop it first", name);
    if (!owner.is_known && owner.row.renamed != NAME_FORGOTTEN)
        return report_error(
            KHO_ENOCOLLECTION,
            "the cluster does not remember the name '%s', so it is free; check its spelling", name);

    if (!owner.is_known)
        report_unchanged();
    else if (!confirm(args,
                      "the next collection named '%s' would get none of this name's erasures and "
                      "holds; you declare that it is about other people",
                      name))
        return EXIT_USAGE;
    else if (names_forget(connection, name, 0, &error) != 0)
        return report_failure(&error);

    print_json_result(
        json_pack("{s:i, s:b}", "forgotten", (int)owner.is_known, "changed", owner.is_known),
        false);
    if (owner.is_known && !args_flag(args, "json"))
        printf("forgot the name '%s'\n", name);
    return EXIT_OK;
}

static int forget_connected(const struct args *args, struct connection *connection)
{
    uint64_t until_ms = 0;
    struct small_text until, number;
    struct ops_error error;
    if (!input_past_time(args, "until", &until_ms))
        return EXIT_USAGE;

    /* A row has only the second in which it was added, all of which must have passed by then. */
    const uint32_t until_s = (uint32_t)kho_min(kho_max(until_ms / 1000, 1) - 1, UINT32_MAX);
    const struct kho_map map = policy_map(connection);
    const size_t count = kho_map_count_outdated(&map, until_s);
    human_count(count, &number);
    if (!confirm(args,
                 "the cluster would forget %s former name%s or released hold%s; you declare that "
                 "no backup, export or outdated site from before %s remains",
                 number.text, plural(count), plural(count), clock_time(until_ms, true, &until)))
        return EXIT_USAGE;

    if (names_forget(connection, NULL, until_s, &error) != 0)
        return report_failure(&error);
    print_json_result(json_pack("{s:I, s:b}", "forgotten", (json_int_t)count, "changed", count > 0),
                      false);
    if (!args_flag(args, "json"))
        printf("forgot %s name%s\n", number.text, plural(count));
    return EXIT_OK;
}

static int forget_command(const struct args *args)
{
    if (args_flag(args, "until") == (args->word_count > 0))
        return report_error(
            OPS_EUSAGE,
            "give either one name, or --until with a time before your oldest backup and export");
    if (args->word_count > 0)
        return refuse_reserved_collection(args->words[0])
                   ? EXIT_USAGE
                   : run_connected(args, true, forget_name_connected);
    return run_connected(args, true, forget_connected);
}

/* --- Quarantine ------------------------------------------------------------------------------- */

static int reopen_connected(const struct args *args, struct connection *connection)
{
    const struct kho_collection_info settings = {.name = args->words[0]};
    const struct kho_collection_info *found = connection_collection(connection, settings.name);
    bool changes = found != NULL && found->quarantined;
    struct ops_error error;
    if (changes && !confirm(args,
                            "you declare that all genuine erasures in '%s' were repeated, and "
                            "services can then read it",
                            settings.name))
        return EXIT_USAGE;
    if (collection_set(connection, &settings, KHO_SET_QUARANTINED, &error) != 0)
        return report_failure(&error);
    print_json_result(json_pack("{s:s, s:b}", "collection", settings.name, "changed", changes),
                      false);
    return EXIT_OK;
}

static int reopen_command(const struct args *args)
{
    return run_connected(args, true, reopen_connected);
}

/* --- The commands ----------------------------------------------------------------------------- */

static const struct option_spec undrop_options[] = {
    {"as", "NEW", "Bring the collection back under this name."},
    {"take-over", NULL,
     "If a collection has the name, move it to the trash. The name keeps its grants and settings."},
    {"erase-again", NULL,
     "Permanently erase the records that the command lists, because erasures cover their keys."},
    LISTED_OPTION,
    YES_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_collection_rename = {
    .words = "collection rename",
    .arguments = "OLD NEW",
    .summary = "Rename a collection.",
    .details =
        "The rename is atomic: a service that reads NEW switches in one step to the records of "
        "OLD. Writes in flight are rejected or end in doubt, and can be retried. Without "
        "--take-over, the collection keeps its grants. OLD keeps the collection's erasures, so "
        "an unrelated collection can get that name only after 'kho trash forget'.\n\n"
        "The replica count and the separator of a collection cannot be changed. Instead, create "
        "another collection with --copy-of, stop the writers, copy the records with 'kho export "
        "--format records' and 'kho import', and rename the copy with --take-over.",
    .examples = "kho collection rename drafts notes\n"
                "kho collection rename notes-v2 notes --take-over",
    .options = undrop_options + 1, /* all but --as */
    .rules = OPTION_RULES({"listed", OPTION_REQUIRES, "erase-again"}),
    .run = rename_command,
};

const struct command command_collection_reopen = {
    .words = "collection reopen",
    .arguments = "NAME",
    .summary = "Confirm that erasures were repeated, and end a quarantine.",
    .details =
        "After 'kho restore --distrust-erasures-after', services can only erase, back up and "
        "mirror the collection. Repeat the genuine erasures first. The audit log records "
        "who has confirmed that.",
    .examples = "kho collection reopen people",
    .options = (const struct option_spec[]){YES_OPTION, {NULL, NULL, NULL}},
    .run = reopen_command,
};

static const struct option_spec drop_options[] = {
    {"permanent", NULL, "Bypass the trash, and free the disk space at once."},
    {"plan", NULL, "Show what would be dropped, and change nothing."},
    YES_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_collection_drop = {
    .words = "collection drop",
    .arguments = "NAME",
    .summary = "Move a collection to the trash.",
    .details =
        "Services that still use the collection get the error ENOCOLLECTION. It stays in the trash "
        "with its grants for 7 days, and the repair daemon then deletes it. If the command is "
        "interrupted, run it again. The exit code is 7 if not even the trash has the name, as "
        "after a permanent drop.",
    .examples = "kho collection drop drafts --plan\n"
                "kho collection drop drafts --yes",
    .options = drop_options,
    .run = drop_command,
};

const struct command command_collection_undrop = {
    .words = "collection undrop",
    .arguments = "NAME|ENTRY",
    .summary = "Bring a collection back from the trash.",
    .details = "NAME selects the collection that was last dropped or replaced under that name. To "
               "select another, give its ENTRY from 'kho trash ls'. The grants return with it, "
               "except those that were withdrawn meanwhile. Erased records do not return.",
    .examples = "kho collection undrop drafts\n"
                "kho collection undrop notes --take-over\n"
                "kho collection undrop kho.trash.17 --as notes-old",
    .options = undrop_options,
    .rules = OPTION_RULES({"listed", OPTION_REQUIRES, "erase-again"}),
    .run = undrop_command,
};

const struct command command_trash_ls = {
    .words = "trash ls",
    .arguments = "",
    .summary = "List the dropped and replaced collections.",
    .details = "The most recent comes first. The number of records includes tombstones.",
    .examples = "kho trash ls",
    .run = ls_command,
};

static const struct option_spec empty_options[] = {YES_OPTION, {NULL, NULL, NULL}};

const struct command command_trash_empty = {
    .words = "trash empty",
    .arguments = "[NAME|ENTRY]",
    .summary = "Permanently delete what is in the trash.",
    .details = "With an argument, only the collections that had that name are deleted, or only "
               "that entry. The nodes free the space in the background; an unreachable node does "
               "so when it is back.",
    .examples = "kho trash empty\n"
                "kho trash empty drafts --yes",
    .options = empty_options,
    .run = empty_command,
};

static const struct option_spec forget_options[] = {
    {"until", "WHEN", "Forget what has left the cluster before this time, such as 2027-01-31."},
    YES_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_trash_forget = {
    .words = "trash forget",
    .arguments = "[NAME]",
    .summary = "Forget a former name, or all old names and released holds.",
    .details =
        "With NAME, frees that name for an unrelated collection, which gets none of its erasures "
        "and holds.\n\n"
        "The cluster map remembers about 2,500 names of renamed or deleted collections and of "
        "released holds. If it is full, it refuses new names and holds. --until makes room, but "
        "keeps the first "
        "name of a renamed collection. "
        "Choose a time before your oldest backup and export. An older export could otherwise bring "
        "erased people back under a forgotten name, and an older backup a released hold or a "
        "withdrawn grant. Run the command in a mirror's source first, and then in its target.",
    .examples = "kho trash forget poeple\n"
                "kho trash forget --until 2027-01-31",
    .options = forget_options,
    .run = forget_command,
};
