/* verify_deep.c: see verify_deep.h. The digests supply the number of records to expect, from which
 * the progress line estimates the remaining time. */
#include "client/cli/cluster/verify_deep.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/address.h>

#include "client/cli/util/command.h"
#include "client/cli/util/print.h"
#include "client/ops/cluster/topology.h"

static void digests_cb(struct kho *client, int status, const struct kho_digest *digests,
                       size_t count, void *arg)
{
    struct deep_run *run = arg;
    (void)client;
    for (size_t i = 0; status == 0 && i < count; i++)
        run->progress.total += digests[i].records;
    run->done = true;
}

static void deep_cb(struct kho *client, int status, const struct kho_verify_deep_result *result,
                    int done, void *arg)
{
    struct deep_run *run = arg;
    (void)client;
    if (!done) {
        progress_draw(&run->progress, result->records, result->bytes, result->records);
        return;
    }
    progress_clear(&run->progress);
    run->done = true;
    run->status = status;
    run->count = result->check_count;
    run->checks = abort_if_null(calloc(run->count + 1, sizeof *run->checks));
    if (run->count > 0)
        memcpy(run->checks, result->checks, run->count * sizeof *run->checks);
}

static void interrupted_cb(void *arg)
{
    struct deep_run *run = arg;
    kho_cancel(run->connection->client, run->call);
}

void deep_run_wait(struct connection *connection, const struct kho_verify_deep_options *options,
                   struct deep_run *ret_run)
{
    *ret_run = (struct deep_run){.connection = connection};
    progress_init(&ret_run->progress, "verify", 0);
    if (ret_run->progress.active && kho_digests(connection->client, options->collection,
                                                connection->deadline_ms, digests_cb, ret_run) == 0)
        connection_wait(connection, &ret_run->done);
    ret_run->done = false;
    ret_run->status =
        kho_verify_deep(connection->client, options, deep_cb, ret_run, &ret_run->call);
    if (ret_run->status != 0)
        return;
    connection_on_interrupt(connection, interrupted_cb, ret_run);
    connection_wait(connection, &ret_run->done);
    connection_off_interrupt(connection);
}

static uint64_t corrupt_records(const struct kho_replica_check *check)
{
    return check->records_damaged + check->records_mismatched;
}

json_t *deep_run_json(const struct deep_run *run)
{
    json_t *list = abort_if_null(json_array());
    for (size_t i = 0; i < run->count; i++) {
        const struct kho_replica_check *check = &run->checks[i];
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

void deep_run_print(const struct deep_run *run)
{
    static const char *const titles[] = {"NODE",   "COLLECTION", ">CHECKED",
                                         ">BYTES", ">CORRUPT",   "RESULT"};
    struct table table;
    struct small_text text;
    table_init(&table, titles, sizeof titles / sizeof titles[0]);
    for (size_t i = 0; i < run->count; i++) {
        const struct kho_replica_check *check = &run->checks[i];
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
                     "'kho-node init', and run 'kho node replace %s %s %s'",
                     check->node, human_count(check->records_mismatched, &count),
                     plural(check->records_mismatched), check->collection, node.name, node.name,
                     address_format(node.address, node.port, &(struct address_text){0}));
}

int deep_run_report(const struct deep_run *run)
{
    const char *last_failed = ""; /* each node is named only once */
    int code = EXIT_OK;
    for (size_t i = 0; i < run->count; i++) {
        const struct kho_replica_check *check = &run->checks[i];
        report_corruption(run->connection->client, check);
        if (corrupt_records(check) > 0)
            code = EXIT_DAMAGE;
        if (check->status != 0 && check->status != KHO_ECANCELED &&
            strcmp(last_failed, check->node) != 0) {
            last_failed = check->node;
            report_error(KHO_EUNAVAILABLE, "node %s was not checked completely (%s)", check->node,
                         status_code_name(check->status));
            code = more_serious_exit_code(code, EXIT_UNAVAILABLE);
        }
    }
    return code;
}
