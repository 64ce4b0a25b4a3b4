/* accept_loss.c: see accept_loss.h.
 *
 * A normal repair runs first. The command then shows what is or may be lost: the damage markers per
 * node, and the affected partitions per collection (with --json, each partition). The admin
 * confirms at the terminal or with --yes. A second repair then continues with the data that the
 * replicas still have. The accepted loss is printed, and the nodes log it.
 *
 * No loss is accepted while a node is unreachable, because that node may have the missing data. */
#include "client/tools/cli/repair/accept_loss.h"

#include <string.h>
#include <unistd.h>

#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/cli/repair/repair_report.h"
#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/erasure/ledger.h"

#define RERUN_ADVICE "erased records may be readable until this command succeeds, so run it again"

/* --- Showing the loss ------------------------------------------------------------------------- */

struct damaged {
    struct table table;
    json_t *json;
    bool rolled_back;
    struct waited_status waited;
};

/* Collects the nodes that have damage markers, and warns about those that run on a snapshot. */
static void on_status(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct damaged *damaged = arg;
    struct small_text text;
    waited_status_cb(client, status, &damaged->waited);
    for (size_t i = 0; status == 0 && i < count; i++) {
        uint64_t markers = node_stat(&nodes[i], STAT_damage_markers);
        uint64_t partitions = node_stat(&nodes[i], STAT_damaged_partitions);
        damaged->rolled_back |= nodes[i].status == KHO_EROLLEDBACK;
        if (nodes[i].status == KHO_EROLLEDBACK)
            report_message(
                "node %s has returned to a snapshot; its records are not counted below; where "
                "too few other replicas are intact, later writes are lost and deleted records "
                "return",
                nodes[i].name);

        if (markers == 0)
            continue;
        table_add(&damaged->table, nodes[i].name);
        table_add(&damaged->table, human_count(markers, &text));
        table_add(&damaged->table, human_count(partitions, &text));
        json_array_append_new(damaged->json,
                              json_pack("{s:s, s:I, s:I}", "node", nodes[i].name, "damage_markers",
                                        (json_int_t)markers, "partitions", (json_int_t)partitions));
    }
}

/* Returns a JSON array of the damaged nodes. Unless `in_json` is set, it also prints them as a
 * table. It sets *ret_uncounted if a node may have records that the repair could not count. */
static json_t *show_damaged_nodes(struct connection *connection, bool in_json, bool *ret_uncounted)
{
    struct damaged damaged = {.json = abort_if_null(json_array())};
    damaged.table = TABLE("DAMAGED NODE", ">DAMAGE MARKERS", ">PARTITIONS");
    int rc = kho_status(connection->client, connection->deadline_ms, on_status, &damaged);
    rc = connection_await(connection, rc, &damaged.waited);
    *ret_uncounted = rc != 0 || damaged.rolled_back;
    if (!in_json)
        table_print(&damaged.table);
    table_fini(&damaged.table);
    return damaged.json;
}

/* Adds a row with the totals of one collection's losses, if it has any. The last cell is the period
 * in which the lost records were written. `uncounted` says that more records may be left than the
 * repair has counted. */
static void losses_row(struct table *table, const struct kho_repair_result *r,
                       const char *collection, bool uncounted)
{
    uint64_t partitions = 0, records = 0, lost = 0;
    struct kho_version first = {UINT64_MAX, 0}, last = {0, 0};
    struct small_text text, until;
    for (size_t i = 0; i < r->loss_count; i++) {
        const struct kho_loss *loss = &r->losses[i];
        if (strcmp(loss->collection, collection) != 0)
            continue;
        partitions++;
        records += loss->records;
        lost += loss->records_lost;
        if (loss->records_lost == 0)
            continue;
        first = loss->lost_first.counter < first.counter ? loss->lost_first : first;
        last = loss->lost_last.counter > last.counter ? loss->lost_last : last;
    }
    if (partitions == 0)
        return;

    table_add(table, collection);
    table_add(table, human_count(partitions, &text));
    if (uncounted && records == 0)
        table_add(table, "unknown");
    else
        table_addf(table, "%s%s", human_count(records, &text), uncounted ? " or more" : "");
    table_add_marked(table, human_count(lost, &text), lost > 0 ? MARK_BAD : MARK_NONE);
    if (lost > 0)
        table_addf(table, "%s to %s", version_time(first, &text), version_time(last, &until));
    else
        table_add(table, "-");
}

static void show_losses(struct connection *connection, const struct kho_repair_result *r,
                        bool uncounted)
{
    struct kho_cluster_info info;
    struct table table =
        TABLE("COLLECTION", ">PARTITIONS", ">RECORDS LEFT", ">RECORDS LOST", "WRITTEN");
    if (kho_cluster(connection->client, &info) == 0)
        for (size_t i = 0; i < info.collection_count; i++)
            losses_row(&table, r, info.collections[i].name, uncounted);

    putchar('\n');
    table_print(&table);
    table_fini(&table);
    putchar('\n');

    print_wrapped(stdout, 0, 0,
                  "So many replicas of these partitions are damaged that acknowledged records may "
                  "be lost, and kho cannot determine which. The remaining records are kept and "
                  "copied to all replicas. A record whose newest value is known to be lost reverts "
                  "to its previous value, or disappears if there is none. RECORDS LEFT counts "
                  "only these partitions, and includes the tombstones of deleted keys. All other "
                  "partitions and collections are not affected.");
}

static json_t *losses_json(const struct kho_repair_result *r)
{
    json_t *list = abort_if_null(json_array());
    for (size_t i = 0; i < r->loss_count; i++) {
        const struct kho_loss *loss = &r->losses[i];
        json_t *one = abort_if_null(
            json_pack("{s:s, s:I, s:I, s:I, s:I, s:I}", "collection", loss->collection, "partition",
                      (json_int_t)loss->partition, "replicas", (json_int_t)loss->replicas,
                      "replicas_damaged", (json_int_t)loss->replicas_damaged, "records",
                      (json_int_t)loss->records, "records_lost", (json_int_t)loss->records_lost));
        if (loss->records_lost > 0) {
            struct small_text text;
            json_object_set_new(one, "lost_first",
                                json_string(version_text(loss->lost_first, &text)));
            json_object_set_new(one, "lost_last",
                                json_string(version_text(loss->lost_last, &text)));
        }
        json_array_append_new(list, one);
    }
    return list;
}

/* --- Accepting the loss ----------------------------------------------------------------------- */

/* Returns true if the admin confirms. With --json the losses are printed only at the end, so the
 * admin cannot have read them, and --yes is required. */
static bool confirm_loss(const struct args *args)
{
    char line[16] = "";
    if (args_flag(args, "yes"))
        return true;
    if (!isatty(STDIN_FILENO) || args_flag(args, "json"))
        return args_fail(
            args,
            "nothing was accepted; add --yes to accept the loss and continue with the remaining "
            "data");
    fflush(stdout);
    fputs("Accept the loss? This cannot be undone. (yes/no) ", stderr);
    if (fgets(line, sizeof line, stdin) != NULL && strcmp(line, "yes\n") == 0)
        return true;
    return args_fail(args, "nothing was accepted");
}

static void report_accepted(const struct repair_run *run)
{
    const struct kho_repair_result *r = &run->result;
    struct small_text markers, records;
    report_message(
        "loss accepted: %s damage markers were cleared, and %s record versions were discarded "
        "(counted once per replica)",
        human_count(r->markers_accepted, &markers), human_count(r->records_accepted, &records));
}

/* Erases again what the ledgers suppress in the collections with an accepted loss, because a lost
 * tombstone lets an older value return. The map names them, so a second run completes an
 * interrupted one. Returns an exit code. */
static int repeat_erasures(struct connection *connection)
{
    struct kho_map map;
    struct ops_error error;
    /* The map may change during each erasure, so it is decoded again. */
    for (uint32_t i = 0; topology_map(connection->client, &map) && i < map.collection_count; i++) {
        struct kho_map_collection collection;
        kho_map_collection(&map, i, &collection);
        if (!collection.lossy || collection.kind != KHO_COLLECTION_ORDINARY)
            continue;

        if (ledger_apply_after_loss(connection, collection.name, &terminal_observer, &error) != 0) {
            report_message(RERUN_ADVICE);
            return report_failure(&error);
        }
    }
    return EXIT_OK;
}

/* Shows the losses that the first repair found, and accepts them if the admin confirms. Returns an
 * exit code. */
static int accept_losses(const struct args *args, struct connection *connection,
                         const struct kho_repair_options *options, struct repair_run *first)
{
    struct kho_repair_options accepting = *options;
    struct repair_run second;
    bool in_json = args_flag(args, "json");
    bool uncounted;
    json_t *nodes = show_damaged_nodes(connection, in_json, &uncounted);
    json_t *losses = losses_json(&first->result);
    if (!in_json)
        show_losses(connection, &first->result, uncounted);

    /* A second repair accepts the loss. If the admin declines, the first one's result stands. */
    bool accepted = confirm_loss(args);
    accepting.accept_loss = 1;
    if (accepted)
        repair_run_wait(connection, &accepting, &terminal_observer, &second);

    const struct repair_run *last = accepted ? &second : first;
    int status = last->status;
    if (in_json) {
        json_t *json = repair_run_json(last);
        json_object_set_new(json, "accepted", json_boolean(accepted));
        json_object_set(json, "losses", losses);
        json_object_set_new(json, "records_uncounted", json_boolean(uncounted));
        json_object_set(json, "damaged_nodes", nodes);
        print_json_result(json, true);
    } else if (accepted) {
        putchar('\n');
        repair_run_print(last);
    }

    if (accepted) {
        report_accepted(last);
        repair_run_report(last);
        repair_run_fini(&second);
    }
    json_decref(losses);
    json_decref(nodes);

    if (!accepted)
        print_set_error(status, "the loss was not accepted");
    else if (status != 0)
        report_message(RERUN_ADVICE);
    return exit_code_for_status(status);
}

int accept_loss_run(const struct args *args, const struct kho_repair_options *options)
{
    struct repair_run run;
    int code;
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;

    /* A seed's map may be older than the collection. */
    if (options->collection != NULL)
        connection_refresh_if_missing(connection, options->collection);

    /* An ordinary repair runs first, so that only what it cannot recover is offered as a loss. */
    repair_run_wait(connection, options, &terminal_observer, &run);
    code = exit_code_for_status(run.status);

    if (run.result.loss_count > 0 && run.result.nodes_unreached > 0) {
        report_error(
            KHO_EUNAVAILABLE,
            "a node is unreachable and may have the missing data, so no loss can be accepted "
            "until all nodes respond (see 'kho status'); %s",
            run.remedy.text[0] != '\0'
                ? run.remedy.text
                : "if its data directory is lost, start it on a new one from 'kho-node init' and "
                  "run 'kho node readmit NAME'");
        code = EXIT_UNAVAILABLE;
    } else if (run.result.loss_count > 0) {
        code = accept_losses(args, connection, options, &run);
    } else {
        repair_run_show(args, &run);
    }

    /* This runs even without a new loss, because an earlier run may have been interrupted here. */
    if (code == EXIT_OK)
        code = repeat_erasures(connection);

    repair_run_fini(&run);
    connection_close(connection);
    return code;
}
