/* collection.c: the commands `collection create`, `set` and `ls`. trash.c has those that rename or
 * drop a collection.
 *
 * The replica count and the separator of a collection determine how its records are stored, so they
 * cannot be changed. Instead, the admin copies the records to a new relative, which then takes
 * over the name with `rename --take-over`. */

#include "client/tools/ops/cluster/collection.h"
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/policy/entries.h"
#include "client/tools/ops/policy/harm.h"
#include "client/tools/ops/policy/lock_rules.h"
#include "client/tools/ops/policy/policy.h"

/* --- Create and set --------------------------------------------------------------------------- */

static const char *const compression_names[] = {
    [KHO_COMPRESSION_LZ4] = "lz4", [KHO_COMPRESSION_ZSTD] = "zstd", NULL};

/* Returns the value of an option that is a setting, or NULL. */
static const char *setting_text(const struct args *args, const struct option_spec *option)
{
    const bool is_setting = option->value != NULL && strcmp(option->name, "copy-of") != 0;
    return is_setting ? args_text(args, option->name) : NULL;
}

/* Parses the options that are settings, and sets the flag of each in *ret_which. Returns false
 * after printing an error. */
static bool parse_settings(const struct args *args, struct kho_collection_info *settings,
                           unsigned *ret_which)
{
    *ret_which = 0;
    for (const struct option_spec *option = args->command->options; option->name != NULL;
         option++) {
        const char *text = setting_text(args, option);
        struct policy_entry entry = {.flag = 0};
        struct ops_error error;
        if (text != NULL && policy_setting_parse(settings, option->name, text, &entry, &error) != 0)
            return args_fail(args, "--%s", error.message);
        *ret_which |= entry.flag;
    }
    return true;
}

/* Prints the result of `create` or `set`. It spells out a retention, whose unit is easy to mistype.
 */
static int print_settings_result(const struct kho_collection_info *settings)
{
    struct small_text period;
    if (settings->retention_s != 0)
        report_message("the records of '%s' are deleted %s after they were written", settings->name,
                       period_words(settings->retention_s, &period));
    print_json_result(json_pack("{s:s}", "collection", settings->name), false);
    return EXIT_OK;
}

/* Refuses settings that a lock forbids, and asks before one is set or lengthened. `present` is NULL
 * for a new collection. Returns an exit code. */
static int check_lock(const struct args *args, const struct connection *connection,
                      const struct kho_collection_info *present,
                      const struct kho_collection_info *wanted)
{
    const struct kho_map map = policy_map(connection);
    struct ops_error error;
    char effect[HARM_TEXT_SIZE];
    if (lock_rules_check(&map, present, wanted, &error) != 0)
        return report_failure(&error);
    return !lock_rules_describe(&map, present, wanted, effect) || confirm(args, "%s", effect)
               ? EXIT_OK
               : EXIT_USAGE;
}

/* Returns EXIT_OK if the existing collection is the one that the options describe. Otherwise it
 * names each difference. A setting that no option names may have any value. */
static int check_existing(const struct args *args, const struct kho_collection_info *wanted,
                          const struct kho_collection_info *existing)
{
    if (existing->state != KHO_COLLECTION_LIVE)
        return report_error(
            KHO_ECOLLECTIONEXISTS,
            "'%s' exists, but is an unfinished restore or a mirror's copy, to which "
            "services cannot write; see 'kho collection ls --all'",
            wanted->name);
    if (existing->objects && !wanted->objects)
        return report_error(KHO_ECOLLECTIONEXISTS,
                            "'%s' exists, but holds objects; add --objects, or choose another name",
                            wanted->name);

    int code = EXIT_OK;
    for (const struct option_spec *option = args->command->options; option->name != NULL;
         option++) {
        if (setting_text(args, option) == NULL)
            continue;

        const struct policy_entry given = policy_setting(wanted, option->name);
        const struct policy_entry found = policy_setting(existing, option->name);
        if (strcmp(given.value, found.value) != 0)
            code = report_error(KHO_ECOLLECTIONEXISTS,
                                "'%s' exists, but has --%s %s instead of %s; see 'kho help "
                                "collection %s'",
                                wanted->name, option->name, found.value, given.value,
                                found.flag != 0 ? "set" : "rename");
    }
    return code;
}

/* Gives a copy the layout of its original, as far as no option chooses another. */
static int inherit_layout(const struct args *args, const struct connection *connection,
                          const char *name, struct kho_collection_info *settings,
                          struct ops_error *error)
{
    const struct kho_map map = policy_map(connection);
    struct kho_map_collection original;
    if (!names_find_relative(&map, name, &original))
        return 0;
    if (settings->objects && !original.objects)
        return ops_fail(error, OPS_EUSAGE,
                        "'%s' holds records, so its copy cannot hold objects; omit --objects",
                        name);

    settings->objects = original.objects;
    if (!args_flag(args, "separator"))
        settings->separator = original.separator;
    if (!args_flag(args, "replicas"))
        settings->replicas = original.replicas;
    return 0;
}

static int create_run(const struct args *args)
{
    struct kho_collection_info settings = {.name = args->words[0], .separator = -1};
    unsigned which;
    int code;
    settings.objects = args_flag(args, "objects");
    const char *original = args_text(args, "copy-of");
    if (refuse_reserved_collection(settings.name) ||
        (original != NULL && refuse_reserved_collection(original)) ||
        !parse_settings(args, &settings, &which))
        return EXIT_USAGE;

    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;

    struct ops_error error;
    int rc = names_choose_dataset(connection, settings.name, original, &settings.dataset, &error);
    if (rc == 0 && original != NULL)
        rc = inherit_layout(args, connection, original, &settings, &error);

    const bool locks = rc == 0 && settings.locked_for_s != 0 &&
                       !connection_has_collection(connection, settings.name);
    code = locks ? check_lock(args, connection, NULL, &settings) : EXIT_OK;
    if (code != EXIT_OK) {
        connection_close(connection);
        return code;
    }

    if (rc == 0)
        rc = collection_create(connection, &settings, args_flag(args, "if-missing"), &error);
    if (rc == 0 && original != NULL)
        names_note_copy(connection, settings.name, &terminal_observer);
    code = rc == 0 ? EXIT_OK : report_failure(&error);

    /* The collection may also have been created by another command meanwhile. */
    const struct kho_collection_info *existing = connection_collection(connection, settings.name);
    if (code == EXIT_OK && existing != NULL && args_flag(args, "if-missing")) {
        if (settings.replicas == 0)
            settings.replicas = policy_map(connection).replicas;
        code = check_existing(args, &settings, existing);
    }

    connection_close(connection);
    return code == EXIT_OK ? print_settings_result(&settings) : code;
}

static int set_run(const struct args *args)
{
    struct kho_collection_info settings = {.name = args->words[0]};
    unsigned which;
    int code;
    if (refuse_reserved_collection(settings.name) || !parse_settings(args, &settings, &which))
        return EXIT_USAGE;

    /* The role is checked first, so that nobody is asked to confirm a change that will be
     * denied. */
    if (!certs_role_check(args, "certs", ROLES_ADMIN))
        return EXIT_DENIED;
    if (which == 0)
        return report_error(OPS_EUSAGE,
                            "nothing to set; give --quota, --audit, --compression, --retention, "
                            "--locked-for, --expiry or --keep-deletes");

    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;

    const struct kho_collection_info *found = connection_collection(connection, settings.name);
    if (found != NULL && found->state == KHO_COLLECTION_MIRRORED) {
        connection_close(connection);
        return report_error(OPS_EUSAGE,
                            "'%s' is a mirror's copy, so it would get its source's settings back; "
                            "change them in the source, or promote the copy first",
                            settings.name);
    }

    if (found != NULL) {
        struct kho_collection_info wanted = *found;
        (void)parse_settings(args, &wanted, &which);
        code = check_lock(args, connection, found, &wanted);
    }
    if (found != NULL && code != EXIT_OK) {
        connection_close(connection);
        return code;
    }

    /* Measuring the harm may read the whole collection, so --yes skips that too. */
    char harm[HARM_TEXT_SIZE];
    if (!args_flag(args, "yes") &&
        harm_of_settings(connection, settings.name, &settings, which, &terminal_observer, harm) &&
        !confirm(args, "%s", harm)) {
        connection_close(connection);
        return EXIT_USAGE;
    }

    struct ops_error error;
    int rc = collection_set(connection, &settings, which, &error);
    connection_close(connection);
    return rc == 0 ? print_settings_result(&settings) : report_failure(&error);
}

/* --- List ------------------------------------------------------------------------------------- */

static const char *const state_names[] = {[KHO_COLLECTION_LIVE] = "live",
                                          [KHO_COLLECTION_FILLING] = "filling",
                                          [KHO_COLLECTION_TRASHED] = "trashed",
                                          [KHO_COLLECTION_MIRRORED] = "mirrored"};

static const char *state_name(const struct kho_collection_info *info)
{
    if (info->quarantined && info->state == KHO_COLLECTION_LIVE)
        return "quarantined";
    return info->fenced && info->state == KHO_COLLECTION_LIVE ? "fenced" : state_names[info->state];
}

static bool is_listed(const struct kho_collection_info *info, bool all)
{
    return all || (!collection_is_reserved(info->name) && info->state != KHO_COLLECTION_FILLING);
}

static uint32_t keep_deletes_s(const struct kho_collection_info *info)
{
    return info->keep_deletes_s > DAY_S ? info->keep_deletes_s : DAY_S;
}

static json_t *collection_json(const struct kho_collection_info *info)
{
    char separator[2] = {(char)info->separator, '\0'};
    json_t *json = abort_if_null(json_object());
    json_object_set_new(json, "name", json_string(info->name));
    json_object_set_new(json, "id", json_integer(info->id));
    json_object_set_new(json, "objects", json_boolean(info->objects));
    json_object_set_new(json, "replicas", json_integer(info->replicas));
    json_object_set_new(json, "separator",
                        info->separator < 0 ? json_null() : text_json(separator, 1));
    json_object_set_new(json, "retention_s",
                        info->retention_s == 0 ? json_null() : json_integer(info->retention_s));
    json_object_set_new(json, "locked_for_s",
                        info->locked_for_s == 0 ? json_null()
                                                : json_integer((json_int_t)info->locked_for_s));
    json_object_set_new(json, "expiry", json_boolean(info->expiry));
    json_object_set_new(json, "keep_deletes_s", json_integer(keep_deletes_s(info)));
    json_object_set_new(json, "quota_bytes",
                        info->quota_bytes == 0 ? json_null()
                                               : json_integer((json_int_t)info->quota_bytes));
    json_object_set_new(json, "audit", json_boolean(!info->unaudited));
    json_object_set_new(json, "compression", json_string(compression_names[info->compression]));
    json_object_set_new(json, "state", json_string(state_name(info)));
    return json;
}

/* The table of collections shows each of these columns only if some collection has a value other
 * than the default in it. This keeps the usual table narrow. */
struct optional_columns {
    bool lock, objects, quota, audit, compression, state;
};

/* Starts the table. It gets an optional column only if some listed collection needs it. */
static struct optional_columns collection_table_init(struct table *table,
                                                     const struct kho_cluster_info *info, bool all)
{
    *table =
        TABLE("COLLECTION", ">ID", ">REPLICAS", "SEPARATOR", "RETENTION", "EXPIRY", "KEEP-DELETES");
    struct optional_columns shown = {};
    for (size_t i = 0; i < info->collection_count; i++) {
        const struct kho_collection_info *one = &info->collections[i];
        if (!is_listed(one, all))
            continue;
        shown.state |= one->state != KHO_COLLECTION_LIVE || one->fenced || one->quarantined;
        shown.lock |= one->locked_for_s != 0;
        shown.objects |= one->objects != 0;
        shown.quota |= one->quota_bytes != 0;
        shown.audit |= one->unaudited != 0;
        shown.compression |= one->compression != KHO_COMPRESSION_LZ4;
    }

    if (shown.lock)
        table->titles[table->columns++] = "LOCKED-FOR";
    if (shown.objects)
        table->titles[table->columns++] = "CONTENT";
    if (shown.quota)
        table->titles[table->columns++] = ">QUOTA";
    if (shown.audit)
        table->titles[table->columns++] = "AUDIT";
    if (shown.compression)
        table->titles[table->columns++] = "COMPRESSION";
    if (shown.state)
        table->titles[table->columns++] = "STATE";
    return shown;
}

static void table_add_collection(struct table *table, const struct kho_collection_info *info,
                                 struct optional_columns shown)
{
    uint8_t byte = (uint8_t)info->separator;
    struct key_text separator;
    struct small_text text;
    table_add(table, info->name);
    table_addf(table, "%u", info->id);
    table_addf(table, "%u", info->replicas);
    table_add(table, info->separator < 0 ? "-" : key_escape(&byte, 1, &separator));
    table_add(table, info->retention_s == 0 ? "off" : period_text(info->retention_s, &text));
    table_add(table, info->expiry ? "on" : "off");
    table_add(table, period_text(keep_deletes_s(info), &text));

    if (shown.lock)
        table_add(table, info->locked_for_s == 0
                             ? "off"
                             : period_text((uint32_t)info->locked_for_s, &text));
    if (shown.objects)
        table_add(table, info->objects ? "objects" : "records");
    if (shown.quota)
        table_add(table, info->quota_bytes == 0 ? "off" : human_bytes(info->quota_bytes, &text));
    if (shown.audit)
        table_add(table, info->unaudited ? "off" : "on");
    if (shown.compression)
        table_add(table, compression_names[info->compression]);
    if (shown.state)
        table_add(table, state_name(info));
}

static void print_collections(const struct args *args, const struct kho_cluster_info *info)
{
    bool all = args_flag(args, "all"), json = args_flag(args, "json");
    json_t *list = json ? abort_if_null(json_array()) : NULL;
    struct table table;
    struct optional_columns shown = collection_table_init(&table, info, all);
    for (size_t i = 0; i < info->collection_count; i++) {
        const struct kho_collection_info *one = &info->collections[i];
        if (!is_listed(one, all))
            continue;
        if (json)
            json_array_append_new(list, collection_json(one));
        else
            table_add_collection(&table, one, shown);
    }

    if (json)
        print_json_result(json_pack("{s:o}", "collections", list), true);
    else if (table.count > 0)
        table_print(&table);
    table_fini(&table);
}

static int collection_ls_run(const struct args *args)
{
    struct kho_cluster_info info;
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    int rc = kho_cluster(connection->client, &info);
    if (rc == 0)
        print_collections(args, &info);
    else
        report_error(rc, "%s", kho_strerror(rc));
    connection_close(connection);
    return exit_code_for_status(rc);
}

/* The number of entries at the start of create_options that `collection set` does not accept. */
enum { CREATE_ONLY_OPTIONS = 5 };
static const struct option_spec create_options[] = {
    {"if-missing", NULL, "Succeed if the collection already exists, and has the given settings."},
    {"copy-of", "NAME",
     "Create an empty relative of NAME, which gets its erasures and can replace it. By default, it "
     "has the same replicas and separator."},
    {"objects", NULL,
     "Store objects of up to 64 GiB instead of records. With --separator /, each top-level folder "
     "is a group, which can be erased as a whole but is never spread over several nodes."},
    {"replicas", "R", "Nodes that hold each record (default: the cluster's replica count)."},
    {"separator", "BYTE",
     "Keys with the same prefix before this character, such as '/', share a partition. 'none' "
     "gives a copy no separator."},
    {"retention", "TIME",
     "Delete records this long after they were written, such as 90d or 5y, or 'off'."},
    {"locked-for", "TIME",
     "Let nobody replace, delete or erase a record until this long after its write, such as 10y. "
     "The time can never be shortened."},
    {"expiry", "on|off", "Whether a record may have its own expiry time ('kho put --expires')."},
    {"keep-deletes", "TIME",
     "How long deletions are remembered, and so how long a feed cursor stays valid (default and "
     "minimum: 1d)."},
    {"quota", "SIZE",
     "Refuse puts once the records take this much, such as 20G, or 'off'. Values count "
     "uncompressed and once, however many replicas there are."},
    {"audit", "on|off", "Whether a secured cluster logs each access to the records (default: on)."},
    {"compression", "lz4|zstd",
     "How small records are compressed in the background (default: lz4). With zstd they take less "
     "disk space, and reading them from the disk takes more CPU time."},
    YES_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_collection_create = {
    .words = "collection create",
    .arguments = "NAME",
    .summary = "Create a collection.",
    .details = "A name has 1 to 64 of the characters a-z, 0-9, '.', '_' and '-'. Names that "
               "start with 'kho.' are reserved for kho itself. A name that a copy or a renamed "
               "collection has had keeps that one's erasures, and needs --copy-of.",
    .examples = "kho collection create notes\n"
                "kho collection create permits --retention 5y\n"
                "kho collection create invoices-2027 --locked-for 10y\n"
                "kho collection create scans --objects\n"
                "kho collection create notes-v2 --copy-of notes --replicas 2\n"
                "kho collection create orders --separator / --if-missing",
    .options = create_options,
    .run = create_run,
};

const struct command command_collection_set = {
    .words = "collection set",
    .arguments = "NAME",
    .summary = "Change the settings of a collection.",
    .details =
        "Settings that are not given keep their values; 'kho collection ls' shows them. "
        "A retention or a lock also applies to the records that already exist. The command asks "
        "before it sets a lock, if a retention would delete records at once, and if a quota is "
        "already exceeded. The repair daemon deletes expired records once per hour. A year has "
        "365.25 days, and whole years are rounded up to whole days.\n\n"
        "After a change of --compression, each node recompacts its small records once, while "
        "its load is low.",
    .examples = "kho collection set permits --retention 5y\n"
                "kho collection set permits --compression zstd\n"
                "kho collection set sessions --expiry on --keep-deletes 7d\n"
                "kho collection set notes --quota 20G",
    .options = create_options + CREATE_ONLY_OPTIONS,
    .run = set_run,
};

static const struct option_spec ls_options[] = {
    {"all", NULL, "Also list kho's own collections, the trash, and those that are being filled."},
    {NULL, NULL, NULL},
};

const struct command command_collection_ls = {
    .words = "collection ls",
    .arguments = "",
    .summary = "List the collections.",
    .examples = "kho collection ls",
    .options = ls_options,
    .run = collection_ls_run,
};
