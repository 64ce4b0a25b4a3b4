/* collection.c: the commands `collection create`, `rename`, `drop` and `ls`.
 *
 * The replica count and the separator of a collection determine where its records are stored, so
 * they cannot be changed. Instead, the admin copies the records to a new collection, which then
 * takes over the name with `rename --take-over`. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/cli/cluster/topology.h"
#include "client/cli/commands/commands.h"
#include "client/cli/health/health_store.h"
#include "client/cli/util/print.h"

/* Returns true if a majority of the nodes responded when the map was refreshed. Every completed map
 * change is on a majority, so at least one of those nodes had it, and the client's map now has it
 * too. */
static bool majority_responded(struct kho *client)
{
    struct peers peers = peers_get(client);
    size_t failed = 0;
    for (size_t i = 0; i < peers.count; i++)
        failed += peers.errors[i].kind == KHO_PEER_NODE;
    free(peers.errors);
    return 2 * failed < topology_node_count(client);
}

static int create_run(const struct args *args)
{
    uint64_t replicas = 0;
    const char *separator = args_text(args, "separator");
    const char *name = args->words[0];
    int code;
    if (refuse_reserved_collection(name) || !args_number(args, "replicas", 1, 7, &replicas))
        return EXIT_USAGE;
    if (separator != NULL && strlen(separator) != 1) {
        report_message("--separator takes one byte, not '%s'", separator);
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
        (connection->refresh_error == 0 || majority_responded(connection->client)))
        rc = 0;
    else if (rc == KHO_ECOLLECTIONEXISTS)
        rc = connection_final_status(connection, rc);
    connection_close(connection);
    if (rc == -EINVAL && replicas > 0)
        report_error(
            rc, "%s: --replicas %llu exceeds the cluster's replica count, which 'kho status' shows",
            name, (unsigned long long)replicas);
    else if (rc != 0)
        report_error(rc, "%s: %s", name, kho_strerror(rc));
    else if (args_flag(args, "json"))
        print_json_result(json_pack("{s:s}", "collection", name), false);
    return exit_code_for_status(rc);
}

/* --- Rename ----------------------------------------------------------------------------------- */

static int rename_collection(struct connection *connection, const char *name, const char *to,
                             bool take_over)
{
    struct waited_status waited = {.done = false};
    int rc = kho_collection_rename(connection->client, name, to, take_over, connection->deadline_ms,
                                   waited_status_cb, &waited);
    if (rc != 0)
        return rc;
    connection_wait(connection, &waited.done);
    return waited.status;
}

/* Returns true if the collection `name` got its name through `rename --take-over`. The evidence is
 * an older collection called NAME.ID, where ID is that older collection's id. */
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

static int rename_run(const struct args *args)
{
    const char *name = args->words[0], *to = args->words[1];
    int code;
    if (refuse_reserved_collection(name) || refuse_reserved_collection(to))
        return EXIT_USAGE;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    int rc = rename_collection(connection, name, to, args_flag(args, "take-over"));
    rc = connection_final_status(connection, rc);
    bool renamed = rc == KHO_ENOCOLLECTION && connection_has_collection(connection, to) &&
                   (!args_flag(args, "take-over") || was_taken_over(connection, to));
    if (renamed)
        report_message(
            "collection '%s' does not exist, but '%s' does; assuming that it was already renamed",
            name, to);
    bool unchanged = renamed || (rc == 0 && strcmp(name, to) == 0);
    if (unchanged) {
        report_unchanged();
        rc = 0;
    }
    connection_close(connection);
    if (rc == KHO_ENOCOLLECTION)
        report_no_collection(name);
    else if (rc == KHO_ECOLLECTIONEXISTS)
        report_error(
            rc,
            "a collection named %s already exists; add --take-over to rename that one out of "
            "the way",
            to);
    else if (rc != 0)
        report_error(rc, "%s: %s", rc == KHO_ECOLLECTIONNAME ? to : name, kho_strerror(rc));
    else if (args_flag(args, "json"))
        print_json_result(json_pack("{s:s, s:b}", "collection", to, "changed", !unchanged), false);
    return exit_code_for_status(rc);
}

/* --- Drop ------------------------------------------------------------------------------------- */

/* The size of a collection that is about to be dropped, according to the reachable replicas. */
struct collection_size {
    bool done;
    int status;
    uint64_t records, bytes;
};

static void size_cb(struct kho *client, int status, const struct kho_verify_result *results,
                    size_t count, void *arg)
{
    struct collection_size *collection_size = arg;
    (void)client;
    collection_size->done = true;
    collection_size->status = status;
    for (size_t i = 0; i < count; i++) {
        collection_size->records += results[i].records;
        collection_size->bytes += results[i].bytes;
    }
}

/* Returns true if the user confirms at the terminal, or has given --yes. */
static bool confirm_drop(const struct args *args, const char *name,
                         const struct collection_size *collection_size)
{
    struct small_text records, bytes;
    char reply[8];
    if (args_flag(args, "yes"))
        return true;
    human_count(collection_size->records, &records);
    human_bytes(collection_size->bytes, &bytes);
    if (!isatty(STDIN_FILENO)) {
        report_message("%s has %s records (including tombstones) and a total size of %s, which "
                       "would be permanently deleted; add --yes to drop it",
                       name, records.text, bytes.text);
        return false;
    }
    fprintf(stderr,
            "%s has %s records (including tombstones) and a total size of %s.\nDrop it "
            "permanently? [y/N] ",
            name, records.text, bytes.text);
    if (fgets(reply, sizeof reply, stdin) != NULL && (*reply == 'y' || *reply == 'Y'))
        return true;
    report_message("nothing was dropped");
    return false;
}

static int drop_collection(struct connection *connection, const char *name)
{
    struct waited_status waited = {.done = false};
    int rc = kho_collection_drop(connection->client, name, connection->deadline_ms,
                                 waited_status_cb, &waited);
    if (rc != 0)
        return rc;
    connection_wait(connection, &waited.done);
    return waited.status;
}

static void print_dropped(const struct args *args, const char *name,
                          const struct collection_size *collection_size)
{
    bool plan = args_flag(args, "plan");
    struct small_text records, bytes;
    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:s, s:b, s:I, s:I}", "collection", name, "planned", plan,
                                    "records", (json_int_t)collection_size->records, "bytes",
                                    (json_int_t)collection_size->bytes),
                          false);
    else
        printf("%s: %s records (including tombstones), %s in total\n",
               plan ? "would drop" : "dropped", human_count(collection_size->records, &records),
               human_bytes(collection_size->bytes, &bytes));
}

static int drop_run(const struct args *args)
{
    const char *name = args->words[0];
    struct collection_size collection_size = {.done = false};
    int code;
    if (refuse_reserved_collection(name))
        return EXIT_USAGE;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    int rc =
        kho_verify(connection->client, name, connection->deadline_ms, size_cb, &collection_size);
    if (rc == 0) {
        connection_wait(connection, &collection_size.done);
        rc = collection_size.status;
    }
    bool plan = args_flag(args, "plan");
    if (rc == 0 && plan)
        rc = connection_plan_status(connection);
    bool proceed = rc == 0 && (plan || confirm_drop(args, name, &collection_size));
    if (proceed && !plan)
        rc = drop_collection(connection, name);
    rc = connection_final_status(connection, rc);
    connection_close(connection);
    if (rc == KHO_ENOCOLLECTION) {
        if (!args_flag(args, "if-exists")) {
            report_message("collection '%s' is not in the cluster map", name);
            report_unchanged();
        }
        if (args_flag(args, "json"))
            print_dropped(args, name, &collection_size);
        return EXIT_OK;
    }
    if (rc == KHO_EMAP)
        report_error(
            rc, "%s: the nodes hold conflicting maps; run 'kho repair', and then drop it again",
            name);
    else if (rc != 0)
        report_error(rc, "%s: %s", name, kho_strerror(rc));
    if (rc != 0 || !proceed)
        return rc != 0 ? exit_code_for_status(rc) : EXIT_USAGE;
    print_dropped(args, name, &collection_size);
    return EXIT_OK;
}

/* --- List ------------------------------------------------------------------------------------- */

static json_t *collection_json(const struct kho_collection_info *info)
{
    char separator[2] = {(char)info->separator, '\0'};
    json_t *json = exit_if_null(json_object());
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
    json_t *list = json ? exit_if_null(json_array()) : NULL;
    struct table table;
    table_init(&table, titles, sizeof titles / sizeof titles[0]);
    for (size_t i = 0; i < info->collection_count; i++) {
        const struct kho_collection_info *one = &info->collections[i];
        uint8_t byte = (uint8_t)one->separator;
        struct key_text separator;
        if (collection_is_reserved(one->name))
            continue;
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
        print_json_result(json_pack("{s:o}", "collections", list), true);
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
        report_error(rc, "%s", kho_strerror(rc));
    connection_close(connection);
    return exit_code_for_status(rc);
}

static const struct option_spec create_options[] = {
    {"replicas", "R", "Nodes that hold each record (default: the cluster's replica count)."},
    {"separator", "BYTE",
     "Keys with the same prefix before this character, such as '/', share a partition."},
    {"if-missing", NULL, "Succeed if the collection already exists."},
    {NULL, NULL, NULL},
};

const struct command command_collection_create = {
    .words = "collection create",
    .arguments = "NAME",
    .summary = "Create a collection.",
    .details = "A name has 1 to 64 of the characters a-z, 0-9, '.', '_' and '-'. Names that "
               "start with 'kho.' are reserved for kho itself.",
    .examples = "kho collection create notes\n"
                "kho collection create orders --separator / --if-missing",
    .options = create_options,
    .words_min = 1,
    .words_max = 1,
    .run = create_run,
};

static const struct option_spec rename_options[] = {
    {"take-over", NULL,
     "If a collection named NEW exists, first rename that one to NEW.ID, where ID is its number in "
     "'kho collection ls'."},
    {NULL, NULL, NULL},
};

const struct command command_collection_rename = {
    .words = "collection rename",
    .arguments = "OLD NEW",
    .summary = "Rename a collection.",
    .details =
        "The rename is atomic: a service that reads NEW switches in one step to the records of "
        "OLD. Writes in flight are rejected or end in doubt, and can be retried.\n\n"
        "The replica count and the separator of a collection cannot be changed. Instead, create "
        "another collection, stop the writers, copy the records with 'kho export --format records' "
        "and 'kho import', and rename the copy with --take-over.",
    .examples = "kho collection rename drafts notes\n"
                "kho collection rename notes-v2 notes --take-over",
    .options = rename_options,
    .words_min = 2,
    .words_max = 2,
    .run = rename_run,
};

static const struct option_spec drop_options[] = {
    {"plan", NULL, "Show what would be deleted, and change nothing."},
    {"yes", NULL, "Do not ask for confirmation. Required if standard input is not a terminal."},
    {"if-exists", NULL, "Print no message if the collection does not exist."},
    {NULL, NULL, NULL},
};

const struct command command_collection_drop = {
    .words = "collection drop",
    .arguments = "NAME",
    .summary = "Permanently delete a collection and its records.",
    .details =
        "Services that still use the collection get the error ENOCOLLECTION. The nodes free its "
        "space in the background; an unreachable node does so when it is back. If the command is "
        "interrupted, run it again. It also succeeds if the collection does not exist.",
    .examples = "kho collection drop drafts --plan\n"
                "kho collection drop drafts --yes",
    .options = drop_options,
    .words_min = 1,
    .words_max = 1,
    .run = drop_run,
};
const struct command command_collection_ls = {
    .words = "collection ls",
    .arguments = "",
    .summary = "List the collections.",
    .examples = "kho collection ls",
    .words_min = 0,
    .words_max = 0,
    .run = collection_ls_run,
};
