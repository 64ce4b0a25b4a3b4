/* verify.c: `kho verify` compares the digests of all replicas, partition by partition, and says
 * what to do if they differ. With --deep it first reads all records, and compares their values. */
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/address.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/cli/repair/repair_report.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/copy/collection_name.h"
#include "client/tools/ops/erasure/forgery.h"
#include "client/tools/ops/policy/document.h"
#include "client/tools/ops/repair/verify.h"

/* --- The results of --deep -------------------------------------------------------------------- */

static uint64_t corrupt_records(const struct kho_replica_check *check)
{
    return check->records_damaged + check->records_mismatched;
}

static json_t *deep_json(const struct verify_run *run)
{
    json_t *list = abort_if_null(json_array());
    for (size_t i = 0; i < run->found.check_count; i++) {
        const struct kho_replica_check *check = &run->found.checks[i];
        int status = corrupt_records(check) > 0 ? KHO_EDAMAGED : check->status;
        json_array_append_new(
            list,
            json_pack("{s:s, s:s, s:s, s:b, s:I, s:I, s:I, s:I}", "node", check->node, "collection",
                      check->collection, "code", status_code_name(status), "complete",
                      check->status == 0, "records", (json_int_t)check->records, "bytes",
                      (json_int_t)check->bytes, "damaged", (json_int_t)check->records_damaged,
                      "mismatched", (json_int_t)check->records_mismatched));
    }
    return list;
}

static void deep_print(const struct verify_run *run)
{
    struct table table = TABLE("NODE", "COLLECTION", ">CHECKED", ">BYTES", ">CORRUPT", "RESULT");
    struct small_text text;
    for (size_t i = 0; i < run->found.check_count; i++) {
        const struct kho_replica_check *check = &run->found.checks[i];
        const char *problem = corrupt_records(check) > 0 ? "corrupt"
                              : check->status != 0       ? "incomplete"
                                                         : NULL;
        table_add(&table, check->node);
        table_add(&table, check->collection);
        table_add(&table, human_count(check->records, &text));
        table_add(&table, human_bytes(check->bytes, &text));
        table_add(&table, human_count(corrupt_records(check), &text));
        table_add_marked(&table, problem != NULL ? problem : "ok",
                         problem != NULL ? MARK_BAD : MARK_GOOD);
    }

    table_print(&table);
    table_fini(&table);
}

static void report_corruption(struct kho *client, const struct kho_replica_check *check)
{
    struct small_text count;
    struct kho_map_node node;
    if (check->records_damaged > 0)
        report_error(KHO_EDAMAGED,
                     "node %s cannot read %s record%s of the collection %s; run 'kho repair' to "
                     "restore the data from the other replicas, and check the node's disk",
                     check->node, human_count(check->records_damaged, &count),
                     plural(check->records_damaged), check->collection);
    if (check->records_mismatched > 0 && topology_find(client, check->node, &node))
        report_error(KHO_EDAMAGED,
                     "node %s returns wrong content for %s record%s of the collection %s, which a "
                     "repair cannot fix; check its memory, start it on a new directory from "
                     "'kho-node init', and run 'kho node replace %s%s %s %s'",
                     check->node, human_count(check->records_mismatched, &count),
                     plural(check->records_mismatched), check->collection, shell_dashes(node.name),
                     node.name, node.name,
                     address_format(node.address, node.port, &(struct address_text){0}));
}

/* Prints each corruption with its remedy, names the nodes that were not checked completely, and
 * returns an exit code. */
static int deep_report(const struct verify_run *run)
{
    const char *last_failed = ""; /* the last node reported, so that each is named only once */
    int code = EXIT_OK;
    for (size_t i = 0; i < run->found.check_count; i++) {
        const struct kho_replica_check *check = &run->found.checks[i];
        report_corruption(run->connection->client, check);
        if (corrupt_records(check) > 0)
            code = EXIT_DAMAGE;

        /* The caller reports a cancellation itself, because that is no fault of a node. */
        if (check->status != 0 && check->status != KHO_ECANCELED &&
            strcmp(last_failed, check->node) != 0) {
            last_failed = check->node;
            bool lost = check->status == KHO_EDAMAGED;
            report_error(lost ? KHO_EDAMAGED : KHO_EUNAVAILABLE,
                         "node %s was not checked completely (%s)", check->node,
                         lost ? "it has lost files; do not stop it, and see 'kho status'"
                              : status_code_name(check->status));
            code = more_serious_exit_code(code, lost ? EXIT_DAMAGE : EXIT_UNAVAILABLE);
        }
    }
    return code;
}

/* Returns the conflicts as JSON. Keys may come from an attacker, so they are escaped. */
static json_t *conflicts_json(const struct verify_run *run)
{
    const struct kho_verify_deep_result *result = &run->found;
    json_t *list = abort_if_null(json_array());
    for (size_t i = 0; i < result->conflict_count; i++) {
        const struct kho_value_conflict *conflict = &result->conflicts[i];
        json_array_append_new(
            list, json_pack("{s:s, s:s, s:s, s:[s, s]}", "collection", conflict->collection, "key",
                            key_escape(conflict->key, conflict->key_len, &(struct key_text){0}),
                            "version", version_text(conflict->version, &(struct small_text){0}),
                            "nodes", conflict->nodes[0], conflict->nodes[1]));
    }
    return list;
}

/* Prints the conflicts and their remedy, and returns an exit code. */
static int conflicts_report(const struct verify_run *run)
{
    const struct kho_verify_deep_result *result = &run->found;
    struct small_text text;
    int code = EXIT_OK;
    for (size_t i = 0; i < result->conflict_count; i++) {
        const struct kho_value_conflict *conflict = &result->conflicts[i];
        report_message("nodes %s and %s have different values for the key %s of the collection %s, "
                       "version %s",
                       conflict->nodes[0], conflict->nodes[1],
                       key_escape(conflict->key, conflict->key_len, &(struct key_text){0}),
                       conflict->collection, version_text(conflict->version, &text));
    }

    if (result->conflicts_found > result->conflict_count)
        report_message("only the first %zu conflicts are shown", result->conflict_count);
    if (result->conflicts_found > 0) {
        report_error(KHO_ECONFLICT,
                     "a faulty or malicious writer has stored different values under one version, "
                     "which a repair cannot fix; a put of the right value or a delete heals each "
                     "key, and 'kho grant ls' shows who may write");
        code = EXIT_DAMAGE;
    }
    return code;
}

/* --- The command ------------------------------------------------------------------------------ */

struct verifying {
    const struct args *args;
    const struct verify_run *deep; /* the results of --deep, or NULL without it */
    struct waited_status waited;
    int exit;
    json_t *suppressed; /* per collection, the number of live records that its ledger suppresses */
    json_t *partial;    /* the names of the collections whose ledgers were not checked completely */
};

/* Looks for live records that a restore would leave out. Returns an exit code. */
static int check_ledgers(struct verifying *verifying, struct connection *connection)
{
    struct kho_policy policy = policy_of_cluster(connection);
    struct ops_error error;
    struct small_text text;
    int code = EXIT_OK;
    for (size_t i = 0; i < policy.collection_count; i++) {
        const struct kho_collection_info *one = &policy.collections[i];
        struct forgery_search search = {.connection = connection,
                                        .observer = &terminal_observer,
                                        .whole = verifying->deep != NULL};
        if (one->kind != KHO_COLLECTION_ORDINARY || one->state != KHO_COLLECTION_LIVE ||
            !collection_names_select(verifying->args->words, one->name) ||
            ledger_find(connection, one->dataset, 0) == NULL)
            continue;

        if (forgery_check(&search, one, &error) != 0)
            code = more_serious_exit_code(code, report_failure(&error));
        if (search.partial)
            json_array_append_new(verifying->partial, json_string(one->name));

        uint64_t count = search.suppressed;
        if (count == 0)
            continue;
        json_object_set_new(verifying->suppressed, one->name, json_integer((json_int_t)count));
        code =
            report_error(KHO_EDAMAGED,
                         "the ledger of erasures suppresses %s live record%s of %s; " LEDGER_ADVICE,
                         human_count(count, &text), plural(count), one->name);
    }

    policy_fini(&policy);
    return code;
}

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
    struct table table = TABLE("COLLECTION", ">RECORDS", ">BYTES", ">PARTITIONS", ">DIFFERING",
                               ">UNREACHED", ">DAMAGED");
    struct small_text text;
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
    puts("RECORDS includes the tombstones of deleted keys.");
    table_fini(&table);
}

/* Adds the results of --deep to the command's JSON object, and returns it. */
static json_t *add_reads_json(const struct verifying *verifying, json_t *json)
{
    const struct verify_run *deep = verifying->deep;
    if (deep != NULL) {
        json_object_set_new(json, "replicas", deep_json(deep));
        json_object_set_new(json, "conflicts_found",
                            json_integer((json_int_t)deep->found.conflicts_found));
        json_object_set_new(json, "conflicts", conflicts_json(deep));
    }
    return json;
}

/* Reports the problems that --deep has found, and returns their exit code. */
static int report_reads(const struct verifying *verifying)
{
    if (verifying->deep == NULL)
        return EXIT_OK;
    int code = deep_report(verifying->deep);
    return more_serious_exit_code(code, conflicts_report(verifying->deep));
}

/* Prints the results of all checks, and sets verifying->exit. */
static void report_results(struct kho *client, struct verifying *verifying, int status,
                           const struct kho_verify_result *results, size_t count)
{
    const struct verify_run *deep = verifying->deep;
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
        json_t *list = abort_if_null(json_array());
        for (size_t i = 0; i < count; i++)
            json_array_append_new(list, verify_json(&results[i]));

        /* Digests cover only keys and versions, so they are equal even if the values conflict. */
        bool equal = code == EXIT_OK && (deep == NULL || deep->found.conflicts_found == 0);
        json_t *json = abort_if_null(
            json_pack("{s:b, s:o, s:O, s:O}", "equal", equal, "collections", list, "suppressed",
                      verifying->suppressed, "ledgers_partly_checked", verifying->partial));
        print_json_result(add_reads_json(verifying, json), true);
    } else {
        if (count > 0)
            print_results(results, count);
        for (size_t i = 0; i < json_array_size(verifying->partial); i++)
            printf("The earlier erasures of %s were not checked for forgeries; 'kho verify --deep' "
                   "checks all.\n",
                   json_string_value(json_array_get(verifying->partial, i)));
        if (deep != NULL && deep->found.check_count > 0) {
            putchar('\n');
            deep_print(deep);
        }
    }

    verifying->exit = more_serious_exit_code(code, report_reads(verifying));

    /* `code` covers only the comparison of the digests. report_reads() has printed its own
     * remedies. */
    struct remedy_text remedy;
    if (count > 0 && code == EXIT_DAMAGE)
        report_error(KHO_EDAMAGED, "replicas differ or are damaged; %s",
                     peers_remedy(client, "'kho repair' makes them equal", &remedy));
    else if (count > 0 && code == EXIT_UNAVAILABLE)
        report_error(KHO_EUNAVAILABLE, "a replica is unreachable or out of service; %s",
                     peers_remedy(client, "'kho status' shows which node and why", &remedy));
}

/* Prints what an interrupted verification has found so far, and ends the process. */
static void end_interrupted(const struct verifying *verifying)
{
    if (args_flag(verifying->args, "json"))
        print_json_result(add_reads_json(verifying, abort_if_null(json_object())), true);
    else if (verifying->deep != NULL)
        deep_print(verifying->deep);
    int code = report_reads(verifying);
    report_error(KHO_ECANCELED, "interrupted: the remaining records were not checked");
    print_finish(more_serious_exit_code(code, EXIT_OTHER));
    print_flush();
    raise(SIGINT);
}

/* Reports the results, but omits the volatile collections unless the user has named them. */
static void verify_cb(struct kho *client, int status, const struct kho_verify_result *results,
                      size_t count, void *arg)
{
    struct verifying *verifying = arg;
    struct kho_verify_result *shown = abort_if_null(calloc(count + 1, sizeof *shown));
    size_t shown_count = 0;
    for (size_t i = 0; i < count; i++)
        if (verifying->args->word_count > 0 || !collection_is_volatile(results[i].collection))
            shown[shown_count++] = results[i];
    report_results(client, verifying, status, shown, shown_count);
    free(shown);
    verifying->waited.done = true;
}

static int verify_run(const struct args *args)
{
    struct verifying verifying = {.args = args};
    const char *collection = args->word_count > 0 ? args->words[0] : NULL;
    struct kho_verify_deep_options options = {.collection = collection};
    int code;

    if (!parse_max_rate(args, &options.bytes_per_second))
        return EXIT_USAGE;

    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;

    /* A seed's map may be older than the collection. */
    if (collection != NULL)
        connection_refresh_if_missing(connection, collection);

    struct verify_run reads = {.connection = connection, .observer = &terminal_observer};
    int rc = 0;

    /* The estimate serves only the progress line, which needs a terminal. */
    if (args_flag(args, "deep") && isatty(STDERR_FILENO))
        verify_run_estimate(&reads, collection);

    /* An interruption cancels the deep check, so that its findings so far can still be printed. */
    connection_on_interrupt(connection, verify_run_cancel, &reads);
    if (args_flag(args, "deep")) {
        rc = verify_run_deep(&reads, &options);
        verifying.deep = &reads;
    }
    connection_off_interrupt(connection);
    if (rc == KHO_ECANCELED)
        end_interrupted(&verifying);

    /* A monitor or an auditor may compare digests, but may not list keys. */
    bool lists = role_check(args, "certs", ROLES_ADMIN | 1u << KHO_ROLE_SERVICE,
                            &(struct ops_error){0}) == 0;
    verifying.suppressed = abort_if_null(json_object());
    verifying.partial = abort_if_null(json_array());
    code = rc == 0 && lists ? check_ledgers(&verifying, connection) : EXIT_OK;

    /* The digests come last, because verify_cb() prints the results of all three checks. */
    if (rc == 0)
        rc = kho_verify(connection->client, collection, connection->deadline_ms, verify_cb,
                        &verifying);
    rc = connection_await(connection, rc, &verifying.waited);
    if (rc == KHO_ENOCOLLECTION)
        verifying.exit = report_no_collection(collection);
    else if (rc != 0)
        verifying.exit = report_error(rc, "%s", kho_strerror(rc));

    connection_close(connection);
    verify_run_fini(&reads);
    json_decref(verifying.suppressed);
    json_decref(verifying.partial);
    return more_serious_exit_code(code, verifying.exit);
}

static const struct option_spec verify_options[] = {
    {"deep", NULL, "Also read every record from every replica's disk, check it and compare it."},
    {"max-rate", "SIZE", "With --deep: bytes read per second, or 'unlimited' (default: 64M)."},
    {"lanes", "N",
     "With --deep: work in this many parallel lanes (default: by cores, memory and shards)."},
    {NULL, NULL, NULL},
};

const struct command command_verify = {
    .words = "verify",
    .arguments = "[COLLECTION]",
    .summary = "Check that all replicas are equal.",
    .details =
        "Compares the digests (checksums of keys and versions) of all replicas, and changes "
        "no record. The record counts include tombstones, which mark deleted keys. Under "
        "load, the writes in flight show as differences. Without a name, it also compares the "
        "legal holds, the ledgers of erasures and the trash. It then omits only kho.health and "
        "kho.mirror, which the jobs change at any time.\n\n"
        "The digests come from the nodes' memory, so they do not show corruption on a disk. "
        "--deep finds it, and names the node and the collection. Ctrl-C prints what it has "
        "found so far.\n\n"
        "Nor do they show different values under one version, which a faulty or malicious "
        "writer can store. --deep names each such key, its version and two of its nodes. "
        "A put of the key heals it.\n\n"
        "The erasures since the last check must cover no live record, because a restore would "
        "leave it out. If no recent deletion explains one, the keys are listed. --deep checks all "
        "erasures against all keys. A monitor or an auditor skips that. With --json, "
        "'ledgers_partly_checked' names the collections whose earlier erasures were left out.\n\n"
        "The exit code is 5 if there are such records, or if replicas differ or are "
        "damaged, and 3 if one is unreachable.",
    .examples = "kho verify\n"
                "kho verify notes --json\n"
                "kho verify --deep --max-rate 200M",
    .options = verify_options,
    .rules =
        OPTION_RULES({"max-rate", OPTION_REQUIRES, "deep"}, {"lanes", OPTION_REQUIRES, "deep"}),
    .run = verify_run,
    .needs_all_nodes = true,
};
