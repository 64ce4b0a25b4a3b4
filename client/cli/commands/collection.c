/* cmd_collection.c: collection create, set, drop and ls.
 *
 * What says where records lie (their copies, the separator) can't be changed: records would be
 * looked for where they aren't. Another collection with the same records can take the name, and
 * that is what `set` is for. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/cli/cluster/topology.h"
#include "client/cli/commands/commands.h"
#include "client/cli/util/print.h"

/* Returns true if a majority of the nodes responded to the refresh of the map. One of them holds
 * every change that was completed, so the client's map has it too. */
static bool majority_responded(struct kho *client)
{
    struct peers peers = peers_get(client);
    size_t failed = 0;
    for (size_t i = 0; i < peers.count; i++)
        failed += peers.errors[i].kind == KHO_PEER_NODE;
    free(peers.errors);
    return 2 * failed < members_count(client);
}

static int create_run(const struct args *args)
{
    uint64_t replicas = 0;
    const char *separator = args_text(args, "separator");
    const char *name = args->words[0];
    int code;
    if (!args_number(args, "replicas", 1, 7, &replicas))
        return EXIT_USAGE;
    if (separator != NULL && strlen(separator) != 1) {
        say("--separator takes one byte, not '%s'", separator);
        return EXIT_USAGE;
    }
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    struct waited_status waited = {.done = false};
    int rc = kho_collection_create(
        connection->client, name, separator != NULL ? (unsigned char)*separator : -1,
        (unsigned)replicas, connection->deadline_ms, waited_status_cb, &waited);
    if (rc == 0) {
        connection_wait(connection, &waited.done);
        rc = waited.status;
    }
    if (rc == KHO_ECOLLECTIONEXISTS && args_flag(args, "if-missing") &&
        (connection->unconfirmed == 0 || majority_responded(connection->client)))
        rc = 0;
    else if (rc == KHO_ECOLLECTIONEXISTS)
        rc = connection_verdict(connection, rc);
    connection_close(connection);
    if (rc == -EINVAL && replicas > 0)
        say("%s: --replicas %llu: the cluster's map names fewer nodes for each record; 'kho "
            "status' "
            "says how many",
            name, (unsigned long long)replicas);
    else if (rc != 0)
        say("%s: %s", name, kho_strerror(rc));
    else if (args_flag(args, "json"))
        print_json(json_pack("{s:s, s:s}", "collection", name, "status", "ok"), false);
    return exit_of(rc);
}

/* --- Set -------------------------------------------------------------------------------------- */

static int set_name(struct connection *connection, const char *name, const char *to, bool take_over)
{
    struct waited_status waited = {.done = false};
    int rc = kho_collection_rename(connection->client, name, to, take_over, connection->deadline_ms,
                                   waited_status_cb, &waited);
    if (rc != 0)
        return rc;
    connection_wait(connection, &waited.done);
    return waited.status;
}

/* Returns true if the map shows that the collection `name` took its name from an older one, which
 * is then called NAME.ID. */
static bool was_taken_over(struct connection *connection, const char *name)
{
    struct kho_cluster_info info;
    uint32_t id = connection_collection_id(connection, name);
    if (kho_cluster(connection->client, &info) != 0)
        return false;
    for (size_t i = 0; i < info.collection_count; i++) {
        const struct kho_collection_info *older = &info.collections[i];
        char displaced[128];
        snprintf(displaced, sizeof displaced, "%s.%u", name, older->id);
        if (older->id < id && strcmp(older->name, displaced) == 0)
            return true;
    }
    return false;
}

static int set_run(const struct args *args)
{
    const char *name = args->words[0], *to = args_text(args, "name");
    int code;
    if (args_text(args, "replicas") != NULL || args_text(args, "separator") != NULL) {
        say("%s: copies and separator say where its records lie, and stay as they are; make "
            "another collection with them, stop who writes, bring it the records ('kho export %s "
            "--format records' and 'kho import'), and 'kho collection set OTHER --name %s "
            "--take-over'",
            name, name, name);
        return EXIT_USAGE;
    }
    if (to == NULL) {
        say("%s: --name NEW says what shall change", name);
        return EXIT_USAGE;
    }
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    int rc = set_name(connection, name, to, args_flag(args, "take-over"));
    rc = connection_verdict(connection, rc);
    bool renamed = rc == KHO_ENOCOLLECTION && connection_has_collection(connection, to) &&
                   (!args_flag(args, "take-over") || was_taken_over(connection, to));
    if (renamed)
        say("collection '%s' does not exist, but '%s' does; assuming that it was already renamed",
            name, to);
    if (renamed || (rc == 0 && strcmp(name, to) == 0)) {
        say_unchanged();
        rc = 0;
    }
    connection_close(connection);
    if (rc == KHO_ENOCOLLECTION)
        say("%s: the cluster has no such collection", name);
    else if (rc == KHO_ECOLLECTIONEXISTS)
        say("%s: the cluster has a collection of that name; with --take-over that one is renamed",
            to);
    else if (rc != 0)
        say("%s: %s", rc == KHO_ECOLLECTIONNAME ? to : name, kho_strerror(rc));
    else if (args_flag(args, "json"))
        print_json(json_pack("{s:s, s:s}", "collection", to, "status", "ok"), false);
    return exit_of(rc);
}

/* --- Drop ------------------------------------------------------------------------------------- */

/* What goes with a collection, as the replicas in reach tell it. */
struct weighed {
    bool done;
    int status;
    uint64_t records, bytes;
};

static void weighed_cb(struct kho *client, int status, const struct kho_verify_result *results,
                       size_t count, void *arg)
{
    struct weighed *weighed = arg;
    (void)client;
    weighed->done = true;
    weighed->status = status;
    for (size_t i = 0; i < count; i++) {
        weighed->records += results[i].records;
        weighed->bytes += results[i].bytes;
    }
}

/* Asks whoever sits there. Elsewhere --yes has to say it. */
static bool confirmed(const struct args *args, const char *name, const struct weighed *weighed)
{
    struct small_text records, bytes;
    char answer[8];
    if (args_flag(args, "yes"))
        return true;
    human_count(weighed->records, &records);
    human_bytes(weighed->bytes, &bytes);
    if (!isatty(STDIN_FILENO)) {
        say("%s has %s records, deleted ones included (%s), which would go for good; --yes drops "
            "it",
            name, records.text, bytes.text);
        return false;
    }
    fprintf(stderr,
            "%s has %s records, deleted ones included (%s), which go for good. Drop it? [y/N] ",
            name, records.text, bytes.text);
    return fgets(answer, sizeof answer, stdin) != NULL && (*answer == 'y' || *answer == 'Y');
}

static int drop(struct connection *connection, const char *name)
{
    struct waited_status waited = {.done = false};
    int rc = kho_collection_drop(connection->client, name, connection->deadline_ms,
                                 waited_status_cb, &waited);
    if (rc != 0)
        return rc;
    connection_wait(connection, &waited.done);
    return waited.status;
}

static void print_dropped(const struct args *args, const char *name, const struct weighed *weighed)
{
    bool plan = args_flag(args, "plan");
    struct small_text records, bytes;
    if (args_flag(args, "json"))
        print_json(json_pack("{s:s, s:s, s:I, s:I}", "collection", name, "status",
                             plan ? "planned" : "ok", "records", (json_int_t)weighed->records,
                             "bytes", (json_int_t)weighed->bytes),
                   false);
    else
        printf("%s: %s records, deleted ones included (%s)\n", plan ? "would drop" : "dropped",
               human_count(weighed->records, &records), human_bytes(weighed->bytes, &bytes));
}

static int drop_run(const struct args *args)
{
    const char *name = args->words[0];
    struct weighed weighed = {.done = false};
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    int rc = kho_verify(connection->client, name, connection->deadline_ms, weighed_cb, &weighed);
    if (rc == 0) {
        connection_wait(connection, &weighed.done);
        rc = weighed.status;
    }
    bool plan = args_flag(args, "plan");
    bool wanted = rc == 0 && (plan || confirmed(args, name, &weighed));
    if (wanted && !plan)
        rc = drop(connection, name);
    rc = connection_verdict(connection, rc);
    connection_close(connection);
    if (rc == KHO_ENOCOLLECTION) {
        if (!args_flag(args, "if-there")) {
            say("collection '%s' is not in the cluster map", name);
            say_unchanged();
        }
        if (args_flag(args, "json"))
            print_dropped(args, name, &weighed);
        return EXIT_DONE;
    }
    if (rc == KHO_EMAP)
        say("%s: nodes hold different maps; 'kho repair' brings them together, then drop it", name);
    else if (rc != 0)
        say("%s: %s", name, kho_strerror(rc));
    if (rc != 0 || !wanted)
        return rc != 0 ? exit_of(rc) : EXIT_USAGE;
    print_dropped(args, name, &weighed);
    return EXIT_DONE;
}

/* --- Ls --------------------------------------------------------------------------------------- */

static json_t *collection_json(const struct kho_collection_info *info)
{
    char separator[2] = {(char)info->separator, '\0'};
    json_t *json = must(json_object());
    json_object_set_new(json, "name", json_string(info->name));
    json_object_set_new(json, "id", json_integer(info->id));
    json_object_set_new(json, "replicas", json_integer(info->replicas));
    json_object_set_new(json, "separator",
                        info->separator < 0 ? json_null() : text_json(separator, 1));
    return json;
}

static void print_collections(const struct kho_cluster_info *info, bool json)
{
    static const char *const titles[] = {"COLLECTION", ">ID", ">REPLICAS", "SEPARATOR"};
    json_t *list = json ? must(json_array()) : NULL;
    struct table table;
    table_init(&table, titles, sizeof titles / sizeof titles[0]);
    for (size_t i = 0; i < info->collection_count; i++) {
        const struct kho_collection_info *one = &info->collections[i];
        uint8_t byte = (uint8_t)one->separator;
        struct key_text separator;
        if (json) {
            json_array_append_new(list, collection_json(one));
            continue;
        }
        table_add(&table, one->name);
        table_addf(&table, "%u", one->id);
        table_addf(&table, "%u", one->replicas);
        table_add(&table, one->separator < 0 ? "-" : key_escape(&byte, 1, &separator));
    }
    if (json)
        print_json(list, true);
    else if (table.count > 0)
        table_print(&table);
    table_fini(&table);
}

static int collection_ls_run(const struct args *args)
{
    struct kho_cluster_info info;
    int code;
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    int rc = kho_cluster(connection->client, &info);
    if (rc == 0)
        print_collections(&info, args_flag(args, "json"));
    else
        say("%s", kho_strerror(rc));
    connection_close(connection);
    return exit_of(rc);
}

static const struct option_spec create_options[] = {
    {"replicas", "R", "how many nodes hold each record (default: the cluster's)"},
    {"separator", "BYTE", "records whose keys agree up to this byte live together"},
    {"if-missing", NULL, "a collection of that name is no error"},
    {NULL, NULL, NULL},
};

const struct command command_collection_create = {
    .words = "collection create",
    .arguments = "NAME",
    .summary = "make a collection",
    .details = "  A name has 1 to 64 of the characters a-z 0-9 . _ -",
    .options = create_options,
    .words_min = 1,
    .words_max = 1,
    .run = create_run,
};
static const struct option_spec set_options[] = {
    {"name", "NEW", "its name from now on"},
    {"take-over", NULL, "if another has that name, it is called NEW.ID instead"},
    {"replicas", "R", "can't be changed: says what to do"},
    {"separator", "BYTE", "can't be changed: says what to do"},
    {NULL, NULL, NULL},
};

const struct command command_collection_set = {
    .words = "collection set",
    .arguments = "NAME --name NEW",
    .summary = "give a collection another name",
    .details =
        "  The name changes hands in one step: services that read it find the old records "
        "until\n"
        "  then, and the new ones from then on; what they were just writing is refused or in\n"
        "  doubt, and may be written again.",
    .options = set_options,
    .words_min = 1,
    .words_max = 1,
    .run = set_run,
};

static const struct option_spec drop_options[] = {
    {"plan", NULL, "only say what would go"},
    {"yes", NULL, "don't ask; wanted where nobody sits at a terminal"},
    {"if-there", NULL, "print no message if there is no such collection"},
    {NULL, NULL, NULL},
};

const struct command command_collection_drop = {
    .words = "collection drop",
    .arguments = "NAME",
    .summary = "drop a collection with all its records, for good",
    .details =
        "  Services that still use it are told that the cluster has no such collection. The\n"
        "  nodes give the space back in the background; one that is away does so when it is\n"
        "  back. Where it was interrupted, the same command goes on.",
    .options = drop_options,
    .words_min = 1,
    .words_max = 1,
    .run = drop_run,
};
const struct command command_collection_ls = {
    .words = "collection ls",
    .arguments = "",
    .summary = "list the collections",
    .words_min = 0,
    .words_max = 0,
    .run = collection_ls_run,
};
