/* repair_report.c: see repair_report.h. */
#include "client/tools/cli/repair/repair_report.h"

#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/table.h"

json_t *repair_run_json(const struct repair_run *run)
{
    const struct kho_repair_result *r = &run->result;
    json_t *json = abort_if_null(json_object());
    const struct {
        const char *name;
        uint64_t value;
    } members[] = {
        {"partitions", r->partitions},
        {"partitions_done", r->partitions_done},
        {"partitions_differing", r->partitions_differing},
        {"records_compared", r->records_compared},
        {"records_copied", r->records_copied},
        {"bytes_copied", r->bytes_copied},
        {"records_backfilled", r->records_backfilled},
        {"records_lost", r->records_lost},
        {"records_discarded", r->records_discarded},
        {"tombstones_purged", r->tombstones_purged},
        {"damage_markers_found", r->markers_found},
        {"damage_markers_cleared", r->markers_cleared},
        {"nodes_unreached", r->nodes_unreached},
        {"epoch", r->epoch},
    };

    for (size_t i = 0; i < sizeof members / sizeof members[0]; i++)
        json_object_set_new(json, members[i].name, json_integer((json_int_t)members[i].value));
    return json;
}

void repair_run_print(const struct repair_run *run)
{
    const struct kho_repair_result *r = &run->result;
    struct table table = TABLE(">PARTITIONS", ">DIFFERING", ">COMPARED", ">COPIED", ">BYTES",
                               ">LOST", ">DAMAGED", ">CLEARED", ">UNREACHED", ">EPOCH");
    struct small_text text;
    table_add(&table, human_count(r->partitions_done, &text));
    table_add(&table, human_count(r->partitions_differing, &text));
    table_add(&table, human_count(r->records_compared, &text));
    table_add(&table, human_count(r->records_copied, &text));
    table_add(&table, human_bytes(r->bytes_copied, &text));
    table_add_marked(&table, human_count(r->records_lost, &text),
                     r->records_lost > 0 ? MARK_BAD : MARK_NONE);
    table_add(&table, human_count(r->markers_found, &text));
    table_add_marked(&table, human_count(r->markers_cleared, &text),
                     r->markers_cleared < r->markers_found ? MARK_BAD : MARK_NONE);
    table_add_marked(&table, human_count(r->nodes_unreached, &text),
                     r->nodes_unreached > 0 ? MARK_BAD : MARK_NONE);
    table_add(&table, human_count(r->epoch, &text));

    table_print(&table);
    table_fini(&table);
}

void repair_run_report(const struct repair_run *run)
{
    const struct kho_repair_result *r = &run->result;
    int status = run->status;
    struct small_text text;
    if (r->records_discarded > 0)
        report_message(
            "%s record versions were discarded: their writes were never acknowledged, and no "
            "replica has their values",
            human_count(r->records_discarded, &text));
    if (r->tombstones_purged > 0)
        report_message("%s old tombstones were purged from all replicas",
                       human_count(r->tombstones_purged, &text));

    if (status == KHO_EUNAVAILABLE)
        report_error(status, "%s; %s", repair_run_describe(status),
                     run->remedy.text[0] != '\0'
                         ? run->remedy.text
                         : "start or replace the node, and then run 'kho repair' again");
    else if (status == KHO_EDAMAGED)
        report_error(status, "%s records are lost: no replica has their newest value",
                     human_count(r->records_lost, &text));
    else if (status != 0)
        report_error(status, "%s", repair_run_describe(status));

    /* If a node was refused, say how to fix that: accepting a loss works only with all nodes. */
    if (status != 0 && status != KHO_EUNAVAILABLE && run->remedy.text[0] != '\0')
        report_message("%s", run->remedy.text);
    else if (r->loss_count > 0)
        report_message(
            "'kho cluster accept-loss' lists what is or may be lost, and offers to continue with "
            "the remaining data");
}

void repair_run_show(const struct args *args, const struct repair_run *run)
{
    if (run->status == KHO_ENOCOLLECTION) {
        report_no_collection(args->words[0]);
        return;
    }
    if (args_flag(args, "json"))
        print_json_result(repair_run_json(run), true);
    else if (run->done)
        repair_run_print(run);
    repair_run_report(run);
}
