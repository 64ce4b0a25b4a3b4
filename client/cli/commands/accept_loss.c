/* accept.c: see accept.h.
 *
 * A repair comes first and mends what can be mended. What it tells as lost, or as not to be proven,
 * is shown: episodes node by node, partitions collection by collection (with --json one by one).
 * Then a person on a terminal is asked, elsewhere --yes has to stand on the line, and a second
 * repair goes on with what the replicas have left. What was accepted is printed, and kept by the
 * nodes' logs.
 *
 * Nothing is accepted while a node is out of reach: it may be the one that has what is missing. */
#include "client/cli/commands/accept_loss.h"

#include <string.h>
#include <unistd.h>

#include "client/cli/cluster/node_table.h"
#include "client/cli/cluster/repair_run.h"
#include "client/cli/util/command.h"
#include "client/cli/util/print.h"

/* --- What is at stake ------------------------------------------------------------------------- */

struct episodes {
    struct table table;
    json_t *json;
    bool done;
};

static void on_status(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct episodes *episodes = arg;
    struct small_text text;
    (void)client;
    episodes->done = true;
    for (size_t i = 0; status == 0 && i < count; i++) {
        uint64_t open = node_number(&nodes[i], "episodes");
        uint64_t partitions = node_number(&nodes[i], "episode_partitions");
        if (open == 0)
            continue;
        table_add(&episodes->table, nodes[i].name);
        table_add(&episodes->table, human_count(open, &text));
        table_add(&episodes->table, human_count(partitions, &text));
        json_array_append_new(episodes->json,
                              json_pack("{s:s, s:I, s:I}", "node", nodes[i].name, "episodes",
                                        (json_int_t)open, "partitions", (json_int_t)partitions));
    }
}

/* Which nodes are damaged; a table where it isn't for programs. Their array. */
static json_t *show_episodes(struct connection *connection, bool in_json)
{
    static const char *const titles[] = {"DAMAGED NODE", ">EPISODES", ">PARTITIONS"};
    struct episodes episodes = {.json = must(json_array())};
    table_init(&episodes.table, titles, sizeof titles / sizeof titles[0]);
    if (kho_status(connection->client, connection->deadline_ms, on_status, &episodes) == 0)
        connection_wait(connection, &episodes.done);
    if (!in_json)
        table_print(&episodes.table);
    table_fini(&episodes.table);
    return episodes.json;
}

/* The sums of one collection's losses. */
static void losses_row(struct table *table, const struct kho_repair_result *r,
                       const char *collection)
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
    table_add(table, collection);
    table_add(table, human_count(partitions, &text));
    table_add(table, human_count(records, &text));
    table_add_marked(table, human_count(lost, &text), lost > 0 ? MARK_BAD : MARK_NONE);
    if (lost > 0)
        table_addf(table, "%s to %s", version_time(first, &text), version_time(last, &until));
    else
        table_add(table, "-");
}

static void show_losses(struct connection *connection, const struct kho_repair_result *r)
{
    static const char *const titles[] = {"COLLECTION", ">PARTITIONS", ">RECORDS LEFT",
                                         ">KNOWN AS LOST", "WRITTEN"};
    struct kho_cluster_info info;
    struct table table;
    table_init(&table, titles, sizeof titles / sizeof titles[0]);
    if (kho_cluster(connection->client, &info) == 0)
        for (size_t i = 0; i < info.collection_count; i++)
            losses_row(&table, r, info.collections[i].name);
    putchar('\n');
    table_print(&table);
    table_fini(&table);
    puts("\nIn these partitions so many replicas are damaged that records which were acknowledged "
         "may be\n"
         "gone, and nobody can say which. What is left stays and is copied to all replicas; where "
         "the\n"
         "newest value of a record is known as lost, the one before it is there again, or none.");
}

static json_t *losses_json(const struct kho_repair_result *r)
{
    json_t *list = must(json_array());
    for (size_t i = 0; i < r->loss_count; i++) {
        const struct kho_loss *loss = &r->losses[i];
        json_t *one = must(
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

/* --- The word --------------------------------------------------------------------------------- */

/* With --json the list comes at the end, so nobody could have read it: it takes --yes. */
static bool accepts(const struct args *args)
{
    char line[16] = "";
    if (args_flag(args, "yes"))
        return true;
    if (!isatty(STDIN_FILENO) || args_flag(args, "json")) {
        say("nothing was accepted: --yes goes on with what is left");
        return false;
    }
    fflush(stdout);
    fputs("Go on with what is left? It can't be undone. (yes, no) ", stderr);
    if (fgets(line, sizeof line, stdin) != NULL && strcmp(line, "yes\n") == 0)
        return true;
    say("nothing was accepted");
    return false;
}

static void tell_accepted(const struct repairing *repairing)
{
    const struct kho_repair_result *r = &repairing->result;
    struct small_text closed, records;
    say("accepted: %s damaged partitions, replica by replica, count as whole, and %s versions of "
        "records were given up",
        human_count(r->episodes_accepted, &closed), human_count(r->records_accepted, &records));
}

/* What the first repair left open. */
static int accept_losses(const struct args *args, struct connection *connection,
                         const struct kho_repair_options *options, struct repairing *first)
{
    struct kho_repair_options accepting = *options;
    struct repairing second;
    bool in_json = args_flag(args, "json");
    json_t *losses = losses_json(&first->result), *nodes = show_episodes(connection, in_json);
    if (!in_json)
        show_losses(connection, &first->result);
    bool accepted = accepts(args);
    accepting.accept_loss = 1;
    if (accepted)
        repairing_run(connection, &accepting, &second);
    const struct repairing *last = accepted ? &second : first;
    int status = last->status;
    if (in_json) {
        json_t *json = repairing_json(last);
        json_object_set_new(json, "accepted", json_boolean(accepted));
        json_object_set(json, "losses", losses);
        json_object_set(json, "damaged_nodes", nodes);
        print_json(json, true);
    } else if (accepted) {
        putchar('\n');
        repairing_print(last);
    }
    if (accepted) {
        tell_accepted(last);
        repairing_tell(last);
        repairing_fini(&second);
    }
    json_decref(losses);
    json_decref(nodes);
    return exit_of(status);
}

int accept_run(const struct args *args, const struct kho_repair_options *options)
{
    struct repairing repairing;
    int code;
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    if (options->collection != NULL)
        connection_seek(connection, options->collection);
    repairing_run(connection, options, &repairing);
    code = exit_of(repairing.status);
    if (repairing.result.loss_count > 0 && repairing.result.nodes_unreached > 0) {
        say("a node is out of reach, and may have what is missing: nothing can be accepted until "
            "all "
            "answer ('kho status'); one whose folder is lost is let in again with 'kho node "
            "readmit'");
        code = EXIT_UNAVAILABLE;
    } else if (repairing.result.loss_count > 0) {
        code = accept_losses(args, connection, options, &repairing);
    } else {
        repairing_show(args, &repairing);
    }
    repairing_fini(&repairing);
    connection_close(connection);
    return code;
}
