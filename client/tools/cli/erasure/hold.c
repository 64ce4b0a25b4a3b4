/* hold.c: the commands `hold add`, `hold ls` and `hold release`. */
#include <stdlib.h>
#include <string.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/common/named_keys.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/hold/hold.h"
#include "client/tools/ops/policy/policy.h"

/* --- Adding ----------------------------------------------------------------------------------- */

/* Returns the services whose grants on the source let them back up or mirror its holds. */
static json_t *carriers_json(struct connection *connection, const char *source)
{
    json_t *carriers = abort_if_null(json_array());
    const struct kho_collection_info *info = connection_collection(connection, source);
    struct kho_map map = policy_map(connection);
    if (info == NULL || info->kind != KHO_COLLECTION_ORDINARY ||
        info->state == KHO_COLLECTION_TRASHED)
        return carriers;

    for (uint32_t i = 0; i < rules_counts(&map).grant_count; i++) {
        struct kho_grant grant;
        kho_map_grant(&map, i, &grant);
        if (grant.collection == info->id && (grant.rights & KHO_RIGHT_LIST) != 0 &&
            grant.until_s > clock_read_ns(CLOCK_REALTIME) / 1000000000 &&
            (strcmp(grant.purpose, KHO_PURPOSE_BACKUP) == 0 ||
             strcmp(grant.purpose, KHO_PURPOSE_MIRROR) == 0))
            json_array_append_new(carriers, json_string(grant.service));
    }
    return carriers;
}

static void print_added(const struct args *args, struct connection *connection,
                        const struct hold_result *result)
{
    const char *case_id = args->words[0], *source = args->words[1];
    json_t *carriers = carriers_json(connection, source);
    struct small_text count;
    if (args_flag(args, "json")) {
        print_json_result(json_pack("{s:s, s:s, s:s, s:I, s:I, s:o}", "case", case_id, "collection",
                                    source, "copy", result->copy, "records",
                                    (json_int_t)result->records, "bytes", (json_int_t)result->bytes,
                                    "inherited_by", carriers),
                          true);
        return;
    }

    print_wrapped(stdout, 0, 0, "case %s holds %s record%s of '%s' in the collection %s", case_id,
                  human_count(result->records, &count), plural(result->records), source,
                  result->copy);
    for (size_t i = 0; i < json_array_size(carriers); i++)
        print_wrapped(stdout, 0, 0,
                      "service %s can read it, as long as it may back up or mirror '%s'",
                      json_string_value(json_array_get(carriers, i)), source);
    json_decref(carriers);
}

static int add_connected(const struct args *args, const struct hold_options *options)
{
    struct target target;
    struct remote remote;
    struct hold_result result;
    struct ops_error error;
    if (target_from_args(args, &target, &error) != 0) {
        report_failure(&error);
        return EXIT_USAGE;
    }

    int rc = remote_init(&remote, &target, &error);
    if (rc == 0)
        rc = hold_add(&remote, options, &result, &error);
    if (rc == 0)
        print_added(args, remote.connection, &result);

    remote_fini(&remote);
    target_fini(&target);
    return rc != 0 ? report_failure(&error) : EXIT_OK;
}

static int add_run(const struct args *args)
{
    if (args_flag(args, "group") && args->word_count == 2)
        return report_error(OPS_EUSAGE, "--group needs a key; to hold all records, omit --group");

    struct named_keys keys = {.count = 0};
    int code = named_keys_read(&keys, args, 2);

    const struct hold_options options = {.case_id = args->words[0],
                                         .collection = args->words[1],
                                         .keys = keys.items,
                                         .key_count = keys.count,
                                         .groups = args_flag(args, "group"),
                                         .uuids = keys.uuids,
                                         .observer = &terminal_observer};
    if (code == EXIT_OK)
        code = add_connected(args, &options);

    named_keys_fini(&keys);
    return code;
}

/* --- Listing and releasing -------------------------------------------------------------------- */

/* Returns the holds that the arguments [CASE [COLLECTION]] select, for the caller to free. */
static struct hold *holds_select(const struct args *args, const struct connection *connection,
                                 size_t *ret_count)
{
    struct kho_cluster_info info = {0};
    size_t count;
    (void)kho_cluster(connection->client, &info);
    struct hold *holds = holds_list(&info, args->word_count > 0 ? args->words[0] : NULL, &count);
    *ret_count = 0;
    for (size_t i = 0; i < count; i++)
        if (args->word_count < 2 || strcmp(holds[i].source, args->words[1]) == 0 ||
            strcmp(holds[i].copy, args->words[1]) == 0)
            holds[(*ret_count)++] = holds[i];
    return holds;
}

/* Prints the holds as a table, or sets them as the JSON result. */
static void print_holds(const struct args *args, struct connection *connection,
                        const struct hold *holds, size_t count)
{
    json_t *list = abort_if_null(json_array());
    struct table table = TABLE("COPY", "CASE", "COLLECTION", "STATE", ">RECORDS");
    for (size_t i = 0; i < count; i++) {
        const struct hold *hold = &holds[i];
        struct kho_verify_result size = {0};
        struct small_text records;
        bool counted = collection_verify(connection, hold->copy, &size) == 0;

        json_t *json = json_pack("{s:s, s:s?, s:s, s:b, s:o}", "case", hold->case_id, "collection",
                                 hold->source[0] != '\0' ? hold->source : NULL, "copy", hold->copy,
                                 "complete", hold->complete, "records",
                                 counted ? json_integer((json_int_t)size.records) : json_null());
        json_array_append_new(list, abort_if_null(json));

        table_add(&table, hold->copy);
        table_add(&table, hold->case_id);
        table_add(&table, hold->source[0] != '\0' ? hold->source : "(dropped)");
        table_add(&table, hold->complete ? "held" : "incomplete");
        table_addf(&table, "%s%s", size.partitions_unreached > 0 ? "at least " : "",
                   counted ? human_count(size.records, &records) : "-");
    }

    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:O}", "holds", list), true);
    else if (count > 0)
        table_print(&table);
    table_fini(&table);
    json_decref(list);
}

static int list_run(const struct args *args)
{
    int code;
    size_t count;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    struct hold *holds = holds_select(args, connection, &count);
    if (count == 0)
        report_message("there is no %slegal hold", args->word_count > 0 ? "such " : "");
    print_holds(args, connection, holds, count);
    free(holds);
    connection_close(connection);
    return EXIT_OK;
}

static int release_selected(const struct args *args, struct connection *connection,
                            const struct hold *holds, size_t count)
{
    struct ops_error error;

    /* An outdated map may lack the hold. If the map could not be refreshed, that error's status is
     * reported instead. */
    if (count == 0)
        return report_error(connection_final_status(connection, KHO_ENOCOLLECTION),
                            "case '%s' has no such hold; 'kho hold ls' shows the holds",
                            args->words[0]);

    print_holds(args, connection, holds, count);
    if (!confirm(args,
                 "This releases %zu hold%s of case '%s': the records can then be erased, and the "
                 "preserved copies go to the trash, which deletes them after 7 days",
                 count, plural(count), args->words[0]))
        return EXIT_USAGE;

    for (size_t i = 0; i < count; i++)
        if (hold_release(connection, &holds[i], &error) != 0)
            return report_failure(&error);
    if (!args_flag(args, "json"))
        printf("released %zu hold%s of case %s\n", count, plural(count), args->words[0]);

    /* A node without the new map would still let services read the released copies. */
    return report_withdrawal(connection);
}

static int release_run(const struct args *args)
{
    int code;
    size_t count;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    struct hold *holds = holds_select(args, connection, &count);
    code = release_selected(args, connection, holds, count);
    free(holds);
    connection_close(connection);
    return code;
}

/* --- The commands ----------------------------------------------------------------------------- */

static const struct option_spec add_options[] = {
    {"group", NULL, "Hold the whole group of each key, such as all records of one person."},
    {"escaped", NULL, "In keys, %XX stands for one byte."},
    {"literal", NULL, "A key in the form of a UUID is only that text."},
    BULK_RATE_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_hold_add = {
    .words = "hold add",
    .arguments = "CASE COLLECTION [KEY...]",
    .summary = "Preserve a copy of records for a legal case.",
    .details =
        "The command copies the records, or all records if no key is given, into a collection "
        "that no service can change, and in which nothing expires. Until the hold is released, "
        "those "
        "records cannot be erased. The source stays writable, and the hold does not cover later "
        "writes. Reading the copy needs a grant on it, or the right 'list' on the source for the "
        "purpose 'backup' or 'mirror'.\n\n"
        "A hold counts once the command has succeeded; if it is interrupted, run it again. Each "
        "run adds another copy to the case, and a cluster can have 256. Every client can read "
        "CASE, so it must not identify a person.\n\n"
        "The command refuses a whole collection if it estimates that a node lacks the memory or "
        "the disk space for the copy.",
    .examples = "kho hold add 2026-117 citizens --group 001099012345\n"
                "kho hold add 2026-117 permits",
    .options = add_options,
    .run = add_run,
};

const struct command command_hold_ls = {
    .words = "hold ls",
    .arguments = "[CASE]",
    .summary = "List the legal holds.",
    .examples = "kho hold ls",
    .run = list_run,
};

static const struct option_spec release_options[] = {
    YES_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_hold_release = {
    .words = "hold release",
    .arguments = "CASE [COLLECTION]",
    .summary = "End the legal holds of a case.",
    .details =
        "COLLECTION selects the holds on that source, or a single copy. A released copy goes to "
        "the trash, where erasures reach it, so it cannot be brought back as it was. While it is "
        "there, 'kho hold add CASE kho.trash.ID' makes a new hold of what is left.",
    .examples = "kho hold release 2026-117",
    .options = release_options,
    .run = release_run,
};
