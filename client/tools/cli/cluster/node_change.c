/* node_change.c: see node_change.h. */
#include "client/tools/cli/cluster/node_change.h"

#include <signal.h>
#include <stdlib.h>

#include "client/tools/cli/cluster/zone_warning.h"
#include "client/tools/cli/common/peer_errors.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/cluster/topology.h"

/* Prints what the change would move. The estimated time is negative if the rate is unlimited. */
static void print_plan(const struct args *args, const struct rebalance *rebalance,
                       const struct kho_node_change *wanted)
{
    const struct kho_node_change_result *r = &rebalance->change;
    double seconds = node_change_seconds(rebalance, wanted);
    struct table table = TABLE(">PARTITIONS", ">REPLICAS", ">RECORDS", ">BYTES", ">TIME",
                               ">AT RISK", ">MAX FILL NOW", ">MAX FILL AFTER", ">FIRST ROUND");
    struct small_text text;

    /* `partitions` counts only the first round of the move, and `partitions_left` all later
     * ones. */
    if (args_flag(args, "json")) {
        print_json_result(json_pack("{s:I, s:I, s:I, s:I, s:o, s:I, s:f, s:f, s:I}", "partitions",
                                    (json_int_t)r->partitions + r->partitions_left, "replicas",
                                    (json_int_t)r->replicas, "records", (json_int_t)r->records,
                                    "bytes", (json_int_t)r->bytes, "seconds",
                                    seconds < 0 ? json_null() : json_real(seconds), "at_risk",
                                    (json_int_t)r->partitions_at_risk, "max_fill",
                                    r->max_load / 1000.0, "max_fill_after",
                                    r->max_load_after / 1000.0, "first_round",
                                    (json_int_t)r->partitions),
                          true);
        return;
    }

    if (r->partitions + (uint64_t)r->partitions_left == 0) {
        printf("nothing would be moved\n");
        return;
    }

    table_add(&table, human_count(r->partitions + (uint64_t)r->partitions_left, &text));
    table_add(&table, human_count(r->replicas, &text));
    table_add(&table, human_count(r->records, &text));
    table_add(&table, human_bytes(r->bytes, &text));
    table_add(&table, seconds < 0 ? "-" : human_seconds(seconds, &text));
    table_add_marked(&table, human_count(r->partitions_at_risk, &text),
                     r->partitions_at_risk > 0 ? MARK_BAD : MARK_NONE);

    /* A load is in thousandths of the node's fair share. */
    table_addf(&table, "%.3f", r->max_load / 1000.0);
    table_addf(&table, "%.3f", r->max_load_after / 1000.0);
    table_add(&table, human_count(r->partitions, &text));
    table_print(&table);
    table_fini(&table);

    if (r->partitions_at_risk > 0)
        print_wrapped(stdout, 0, 2,
                      "at risk: %s of these partitions %s; 'kho status' shows the node",
                      human_count(r->partitions_at_risk, &text),
                      rebalance_keeps_name(wanted) ? "have too few other intact replicas"
                                                   : "already have an unreachable replica");
}

static void print_done(const struct args *args, const struct rebalance *rebalance,
                       const struct kho_node_change *wanted, const char *outcome,
                       const char *addresses)
{
    struct small_text records, bytes;
    if (args_flag(args, "json")) {
        json_t *json = abort_if_null(
            json_pack("{s:b, s:I, s:I, s:I, s:I, s:s}", "changed", !rebalance->unchanged, "epoch",
                      (json_int_t)rebalance->change.epoch, "rounds", (json_int_t)rebalance->rounds,
                      "records_copied", (json_int_t)rebalance->copied_records, "bytes_copied",
                      (json_int_t)rebalance->copied_bytes, "addresses", addresses));

        /* These members match the result of a move of the authority to or from etcd. */
        if (wanted->verb == KHO_NODE_SET_AUTHORITY)
            json_object_update_new(json, abort_if_null(json_pack("{s:s, s:b}", "authority",
                                                                 wanted->name, "in_etcd", false)));
        print_json_result(json, false);
        return;
    }

    /* The caller has already said that there was nothing to do. */
    if (rebalance->unchanged)
        return;
    if (wanted->verb == KHO_NODE_SET_AUTHORITY ||
        wanted->verb == KHO_NODE_SET_ADDRESS) { /* nothing is copied */
        printf("node %s %s, epoch %llu\n", wanted->name, outcome,
               (unsigned long long)rebalance->change.epoch);
        return;
    }
    printf("%s: %s records (%s) were copied, epoch %llu\n", outcome,
           human_count(rebalance->copied_records, &records),
           human_bytes(rebalance->copied_bytes, &bytes),
           (unsigned long long)rebalance->change.epoch);
}

/* Tells the user how to resume or cancel the interrupted change, and ends the process. The data
 * that has already been copied needs no cleanup. */
static void interrupted_cb(void *arg)
{
    const struct kho_node_change *wanted = arg;
    const char *name = wanted->name, *more = wanted->next != NULL ? " ..." : "";
    ops_progress(&terminal_observer, NULL);
    if (wanted->verb == KHO_NODE_ADD)
        report_message(
            "interrupted: run the command again, or cancel the change with 'kho node rm %s%s%s'",
            shell_dashes(name), name, more);
    else if (wanted->verb == KHO_NODE_DRAIN)
        report_message("interrupted: run the command again, or cancel the change with 'kho node "
                       "undrain %s%s%s'",
                       shell_dashes(name), name, more);
    else
        report_message("interrupted: run the command again to resume");
    raise(SIGINT);
}

/* Prints the result of a change. If the change has removed one of the user's seeds, the text also
 * has the new seed list, except for a trial cluster. `before` lists the addresses of all nodes
 * before the change. */
static void report_done(const struct args *args, const struct rebalance *rebalance,
                        const struct kho_node_change *wanted, const char *outcome,
                        const char *before)
{
    const struct connection *connection = rebalance->connection;
    char *after = topology_addresses(connection->client);
    print_done(args, rebalance, wanted, outcome, after);
    if (!args_flag(args, "json") && connection->local_dir == NULL &&
        topology_seed_was_removed(connection->cluster, before, after))
        printf("export KHO_CLUSTER=%s\n", after);
    node_change_warn(rebalance, wanted);
    free(after);
}

/* Prints the warnings about a change or its plan. Call it after print_json_result(). */
static void report_warnings(const struct rebalance *rebalance, const struct kho_node_change *wanted)
{
    struct kho *client = rebalance->connection->client;
    if (wanted->verb != KHO_NODE_SET_ADDRESS && wanted->verb != KHO_NODE_SET_AUTHORITY) {
        struct topology_warning warning = topology_check(client, wanted->plan ? wanted : NULL);
        print_flush();
        zone_warning_report(warning);
        print_json_member("warnings", zone_warning_json(warning));
    }
    for (const struct kho_node_change *one = wanted; one != NULL && one->address != NULL;
         one = one->next)
        node_address_warn(client, one->address, &terminal_observer);
    if (wanted->plan && wanted->verb == KHO_NODE_REMOVE && rebalance->change.partitions_left > 0)
        report_message("the removal itself moves nothing; this plan shows what 'kho cluster "
                       "rebalance' would move afterwards");
}

int node_change_report(const struct rebalance *rebalance, const struct ops_error *error)
{
    if (rebalance->address_failed)
        peers_suppress();
    int code = report_failure(error);
    return error->status == KHO_EREBALANCING ? EXIT_UNAVAILABLE : code;
}

int node_change_show(const struct args *args, struct rebalance *rebalance,
                     struct kho_node_change *wanted, const char *outcome)
{
    struct ops_error error;
    char *before = topology_addresses(rebalance->connection->client);
    rebalance->observer = &terminal_observer;
    wanted->plan = args_flag(args, "plan");

    if (!wanted->plan)
        connection_on_interrupt(rebalance->connection, interrupted_cb, wanted);
    int rc = node_change_run(rebalance, *wanted, &error);
    connection_off_interrupt(rebalance->connection);

    if (rc == 0) {
        if (rebalance->unchanged)
            report_unchanged();
        if (wanted->plan)
            print_plan(args, rebalance, wanted);
        else
            report_done(args, rebalance, wanted, outcome, before);
        report_warnings(rebalance, wanted);
    }

    /* These refusals follow from a complete plan, whose figures help to decide what to do. */
    if (wanted->plan && (rc == KHO_EOVERLAP || rc == KHO_EAUDIT)) {
        print_plan(args, rebalance, wanted);
        print_flush();
    }

    free(before);
    if (rc != 0)
        return node_change_report(rebalance, &error);
    return !wanted->plan || certs_role_check(args, "certs", ROLES_ADMIN) ? EXIT_OK : EXIT_DENIED;
}
