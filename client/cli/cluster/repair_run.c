/* repairing.c: see repairing.h. */
#include "client/cli/cluster/repair_run.h"

#include <stdlib.h>
#include <string.h>

#include "client/cli/util/print.h"

static void on_repair(struct kho *client, int status, const struct kho_repair_result *result,
                      int done, void *arg)
{
    struct repairing *repairing = arg;
    (void)client;
    if (!done) {
        repairing->progress.total = result->partitions;
        progress_draw(&repairing->progress, result->records_copied, result->bytes_copied,
                      result->partitions_done);
        return;
    }
    progress_clear(&repairing->progress);
    repairing->done = true;
    repairing->status = status;
    repairing->result = *result;
    struct kho_loss *losses = must(calloc(result->loss_count + 1, sizeof *losses));
    if (result->loss_count > 0)
        memcpy(losses, result->losses, result->loss_count * sizeof *losses);
    repairing->result.losses = losses;
}

void repairing_run(struct connection *connection, const struct kho_repair_options *options,
                   struct repairing *ret_repairing)
{
    *ret_repairing = (struct repairing){.done = false};
    progress_init(&ret_repairing->progress, "repair", 0);
    int rc = kho_repair(connection->client, options, on_repair, ret_repairing, NULL);
    if (rc == 0)
        connection_wait(connection, &ret_repairing->done);
    else
        ret_repairing->status = rc;
}

void repairing_fini(struct repairing *repairing)
{
    free((void *)repairing->result.losses);
    repairing->result.losses = NULL;
}

const char *repairing_status(int status)
{
    if (status == KHO_EUNAVAILABLE) /* of one replica, not of a majority */
        return "a replica was out of reach, the rest is done";
    return status == 0 ? "ok" : kho_strerror(status);
}

json_t *repairing_json(const struct repairing *repairing)
{
    const struct kho_repair_result *r = &repairing->result;
    int status = repairing->status;
    json_t *json = must(json_object());
    json_object_set_new(json, "status", json_string(repairing_status(status)));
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
        {"records_filled", r->records_filled},
        {"records_lost", r->records_lost},
        {"records_dropped", r->records_dropped},
        {"deletes_dropped", r->deletes_dropped},
        {"episodes_found", r->episodes_found},
        {"episodes_closed", r->episodes_closed},
        {"nodes_unreached", r->nodes_unreached},
        {"epoch", r->epoch},
    };
    for (size_t i = 0; i < sizeof members / sizeof members[0]; i++)
        json_object_set_new(json, members[i].name, json_integer((json_int_t)members[i].value));
    return json;
}

void repairing_print(const struct repairing *repairing)
{
    const struct kho_repair_result *r = &repairing->result;
    static const char *const titles[] = {">PARTITIONS", ">DIFFERING", ">COMPARED", ">COPIED",
                                         ">BYTES",      ">LOST",      ">EPISODES", ">CLOSED",
                                         ">UNREACHED",  ">EPOCH"};
    struct table table;
    struct small_text text;
    table_init(&table, titles, sizeof titles / sizeof titles[0]);
    table_add(&table, human_count(r->partitions_done, &text));
    table_add(&table, human_count(r->partitions_differing, &text));
    table_add(&table, human_count(r->records_compared, &text));
    table_add(&table, human_count(r->records_copied, &text));
    table_add(&table, human_bytes(r->bytes_copied, &text));
    table_add_marked(&table, human_count(r->records_lost, &text),
                     r->records_lost > 0 ? MARK_BAD : MARK_NONE);
    table_add(&table, human_count(r->episodes_found, &text));
    table_add_marked(&table, human_count(r->episodes_closed, &text),
                     r->episodes_closed < r->episodes_found ? MARK_BAD : MARK_NONE);
    table_add_marked(&table, human_count(r->nodes_unreached, &text),
                     r->nodes_unreached > 0 ? MARK_BAD : MARK_NONE);
    table_add(&table, human_count(r->epoch, &text));
    table_print(&table);
    table_fini(&table);
}

void repairing_tell(const struct repairing *repairing)
{
    const struct kho_repair_result *r = &repairing->result;
    int status = repairing->status;
    struct small_text text;
    if (r->records_dropped > 0)
        say("%s versions of records were given up: their puts were never acknowledged, and no "
            "replica has their value",
            human_count(r->records_dropped, &text));
    if (r->deletes_dropped > 0)
        say("%s old deletes are forgotten by all replicas", human_count(r->deletes_dropped, &text));
    if (status == KHO_EUNAVAILABLE)
        say("%s; run 'kho repair' again when 'kho status' shows it", repairing_status(status));
    else if (status == KHO_EDAMAGED)
        say("%s records are lost: no replica could give their newest value",
            human_count(r->records_lost, &text));
    else if (status != 0)
        say("%s", kho_strerror(status));
    if (r->loss_count > 0)
        say("'kho repair --accept-loss' lists what is lost or may be, and goes on with what is "
            "left "
            "when told to");
}

void repairing_show(const struct args *args, const struct repairing *repairing)
{
    if (repairing->status == KHO_ENOCOLLECTION) {
        say("%s: the cluster has no such collection", args->words[0]);
        return;
    }
    if (args_flag(args, "json"))
        print_json(repairing_json(repairing), true);
    else if (repairing->done)
        repairing_print(repairing);
    repairing_tell(repairing);
}

bool take_pace(const struct args *args, uint64_t *ret_bytes_per_second)
{
    const char *text = args_text(args, "pace");
    if (text != NULL && strcmp(text, "none") == 0) {
        *ret_bytes_per_second = KHO_PACE_NONE;
        return true;
    }
    return args_size(args, "pace", ret_bytes_per_second);
}
