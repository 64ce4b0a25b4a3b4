/* verify.c: `kho verify` compares the digests of all replicas, partition by partition, and says
 * what to do if they differ. With --deep it first reads all records (cluster/verify_deep.c).
 * With --values it first compares their values (security/conflicts.c). */
#include <signal.h>
#include <stdlib.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/repair_run.h"
#include "client/cli/cluster/verify_deep.h"
#include "client/cli/commands/commands.h"
#include "client/cli/health/health_store.h"
#include "client/cli/security/conflicts.h"
#include "client/cli/util/print.h"

struct verifying {
    const struct args *args;
    const struct deep_run *deep;          /* NULL without --deep */
    const struct conflict_search *values; /* NULL without --values */
    bool done;
    int exit;
};

static int exit_of_result(const struct kho_verify_result *result)
{
    if (result->partitions_differing > 0 || result->partitions_damaged > 0)
        return EXIT_DAMAGE;
    return result->partitions_unreached > 0 ? EXIT_UNAVAILABLE : EXIT_OK;
}

static json_t *verify_json(const struct kho_verify_result *result)
{
    return json_pack("{s:s, s:I, s:I, s:I, s:I, s:I, s:I}", "collection", result->collection,
                     "records", (json_int_t)result->records, "bytes", (json_int_t)result->bytes,
                     "partitions", (json_int_t)result->partitions, "differing",
                     (json_int_t)result->partitions_differing, "unreached",
                     (json_int_t)result->partitions_unreached, "damaged",
                     (json_int_t)result->partitions_damaged);
}

static void add_count(struct table *table, uint64_t count, bool bad)
{
    struct small_text text;
    table_add_marked(table, human_count(count, &text), bad && count > 0 ? MARK_BAD : MARK_NONE);
}

static void print_results(const struct kho_verify_result *results, size_t count)
{
    static const char *const titles[] = {"COLLECTION", ">RECORDS",   ">BYTES",  ">PARTITIONS",
                                         ">DIFFERING", ">UNREACHED", ">DAMAGED"};
    struct table table;
    struct small_text text;
    table_init(&table, titles, sizeof titles / sizeof titles[0]);
    for (size_t i = 0; i < count; i++) {
        table_add(&table, results[i].collection);
        add_count(&table, results[i].records, false);
        table_add(&table, human_bytes(results[i].bytes, &text));
        add_count(&table, results[i].partitions, false);
        add_count(&table, results[i].partitions_differing, true);
        add_count(&table, results[i].partitions_unreached, true);
        add_count(&table, results[i].partitions_damaged, true);
    }
    table_print(&table);
    table_fini(&table);
}

/* Adds the results of --deep and --values to the command's JSON object, and returns it. */
static json_t *add_reads_json(const struct verifying *verifying, json_t *json)
{
    if (verifying->deep != NULL)
        json_object_set_new(json, "replicas", deep_run_json(verifying->deep));
    if (verifying->values != NULL)
        json_object_set_new(json, "values", conflict_search_json(verifying->values));
    return json;
}

/* Reports the problems that --deep and --values have found, and returns their exit code. */
static int report_reads(const struct verifying *verifying)
{
    int code = verifying->deep != NULL ? deep_run_report(verifying->deep) : EXIT_OK;
    if (verifying->values != NULL)
        code = more_serious_exit_code(code, conflict_search_report(verifying->values));
    return code;
}

static void report_results(struct kho *client, struct verifying *verifying, int status,
                           const struct kho_verify_result *results, size_t count)
{
    const struct deep_run *deep = verifying->deep;
    const struct conflict_search *values = verifying->values;
    int code = exit_code_for_status(status);
    for (size_t i = 0; i < count; i++)
        code = more_serious_exit_code(code, exit_of_result(&results[i]));
    verifying->exit = code;
    if (status == KHO_ENOCOLLECTION) {
        report_no_collection(verifying->args->words[0]);
        return;
    }
    if (status != 0)
        report_error(status, "%s", kho_strerror(status));
    if (args_flag(verifying->args, "json")) {
        json_t *list = exit_if_null(json_array());
        for (size_t i = 0; i < count; i++)
            json_array_append_new(list, verify_json(&results[i]));
        bool equal = code == EXIT_OK && (values == NULL || values->result.conflicts_found == 0);
        json_t *json = exit_if_null(json_pack("{s:b, s:o}", "equal", equal, "collections", list));
        print_json_result(add_reads_json(verifying, json), true);
    } else {
        if (count > 0)
            print_results(results, count);
        if (deep != NULL && deep->count > 0) {
            putchar('\n');
            deep_run_print(deep);
        }
        if (values != NULL) {
            putchar('\n');
            conflict_search_print(values);
        }
    }
    verifying->exit = more_serious_exit_code(code, report_reads(verifying));
    struct remedy_text remedy;
    if (count > 0 && code == EXIT_DAMAGE)
        report_error(KHO_EDAMAGED, "replicas differ or are damaged; %s",
                     peers_remedy(client, "'kho repair' makes them equal", &remedy));
    else if (count > 0 && code == EXIT_UNAVAILABLE)
        report_error(KHO_EUNAVAILABLE, "a replica is unreachable; %s",
                     peers_remedy(client, "'kho status' shows which node and why", &remedy));
}

/* Prints what an interrupted verification has found so far, and ends the process. */
static void end_interrupted(const struct verifying *verifying)
{
    if (args_flag(verifying->args, "json"))
        print_json_result(add_reads_json(verifying, exit_if_null(json_object())), true);
    else if (verifying->deep != NULL)
        deep_run_print(verifying->deep);
    int code = report_reads(verifying);
    report_error(KHO_ECANCELED, "interrupted: the remaining records were not checked");
    print_finish(more_serious_exit_code(code, EXIT_OTHER));
    print_flush();
    raise(SIGINT);
}

/* Reserved collections are reported only if they are named. Probes and daemons write to them at any
 * time, so an otherwise idle cluster would show differences. */
static void verify_cb(struct kho *client, int status, const struct kho_verify_result *results,
                      size_t count, void *arg)
{
    struct verifying *verifying = arg;
    struct kho_verify_result *shown = exit_if_null(calloc(count + 1, sizeof *shown));
    size_t shown_count = 0;
    for (size_t i = 0; i < count; i++)
        if (verifying->args->word_count > 0 || !collection_is_reserved(results[i].collection))
            shown[shown_count++] = results[i];
    report_results(client, verifying, status, shown, shown_count);
    free(shown);
    verifying->done = true;
}

static int verify_run(const struct args *args)
{
    struct verifying verifying = {.args = args};
    const char *collection = args->word_count > 0 ? args->words[0] : NULL;
    struct kho_verify_deep_options options = {.struct_size = sizeof options,
                                              .collection = collection};
    struct deep_run deep = {.status = 0};
    struct conflict_search values = {.status = 0};
    int code;
    if (args_text(args, "max-rate") != NULL && !args_flag(args, "deep") &&
        !args_flag(args, "values")) {
        report_message("--max-rate requires --deep or --values");
        return EXIT_USAGE;
    }
    if (!parse_max_rate(args, &options.bytes_per_second))
        return EXIT_USAGE;
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    if (collection != NULL)
        connection_refresh_if_missing(connection, collection);
    if (args_flag(args, "deep")) {
        deep_run_wait(connection, &options, &deep);
        verifying.deep = &deep;
    }
    if (args_flag(args, "values") && deep.status == 0) {
        conflict_search_run(connection, &options, &values);
        verifying.values = &values;
    }
    if (deep.status == KHO_ECANCELED || values.status == KHO_ECANCELED)
        end_interrupted(&verifying);
    int rc = deep.status;
    if (rc == 0)
        rc = kho_verify(connection->client, collection, connection->deadline_ms, verify_cb,
                        &verifying);
    if (rc == 0)
        connection_wait(connection, &verifying.done);
    else if (rc == KHO_ENOCOLLECTION)
        verifying.exit = report_no_collection(collection);
    else
        verifying.exit = report_error(rc, "%s", kho_strerror(rc));
    connection_close(connection);
    free(deep.checks);
    free(values.conflicts);
    return verifying.exit;
}

static const struct option_spec verify_options[] = {
    {"deep", NULL, "Also read every record from every replica's disk, and check its hashes."},
    {"values", NULL, "Also compare the bytes of each record between its replicas."},
    {"max-rate", "SIZE",
     "With --deep or --values: bytes read per second, or 'unlimited' (default: 64M)."},
    {NULL, NULL, NULL},
};

const struct command command_verify = {
    .words = "verify",
    .arguments = "[COLLECTION]",
    .summary = "Check that all replicas are equal.",
    .details = "Compares the digests (checksums of keys and versions) of all replicas, and changes "
               "nothing. The record counts include tombstones, which mark deleted keys. Under "
               "load, the writes in flight show as differences.\n\n"
               "The digests come from the nodes' memory, so they do not show corruption on a disk. "
               "--deep finds it, and names the node and the collection. Ctrl-C prints what it has "
               "found so far.\n\n"
               "Nor do they show different values under one version, which a faulty or malicious "
               "writer can store. --values names each such key, its version and two of its nodes. "
               "A put of the key heals it.\n\n"
               "The exit code is 5 if replicas differ or are damaged, and 3 if one is unreachable.",
    .examples = "kho verify\n"
                "kho verify notes --json\n"
                "kho verify --deep --max-rate 200M\n"
                "kho verify notes --values",
    .options = verify_options,
    .words_min = 0,
    .words_max = 1,
    .run = verify_run,
};
