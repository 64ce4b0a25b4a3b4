/* ok_to_stop.c: `kho node ok-to-stop` says whether every partition would still have its quorums if
 * the named nodes stopped. It changes nothing and reserves nothing. */
#include <stdlib.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/topology.h"
#include "client/cli/commands/commands.h"
#include "client/cli/util/member.h"
#include "client/cli/util/print.h"

struct answer {
    struct waited_status waited;
    uint32_t partitions, partitions_lost, partitions_unavailable;
};

static void health_cb(struct kho *client, int status, const struct kho_health_report *report,
                      void *arg)
{
    struct answer *answer = arg;
    waited_status_cb(client, status, &answer->waited);
    if (status != 0)
        return;
    answer->partitions = report->partitions;
    answer->partitions_lost = report->partitions_lost_if_stopped;
    answer->partitions_unavailable = report->partitions_unavailable;
}

/* Returns the arguments joined by `separator`, for the caller to free. */
static char *join_names(const struct args *args, const char *separator)
{
    size_t size = 1;
    for (size_t i = 0; i < args->word_count; i++)
        size += strlen(args->words[i]) + strlen(separator);
    char *names = exit_if_null(calloc(1, size)), *end = names;
    for (size_t i = 0; i < args->word_count; i++)
        end = stpcpy(stpcpy(end, i > 0 ? separator : ""), args->words[i]);
    return names;
}

static int query(const struct args *args, struct connection *connection, struct answer *answer)
{
    char *names = join_names(args, ",");
    const struct kho_health_options options = {.struct_size = sizeof options, .stopping = names};
    int rc = kho_health(connection->client, &options, connection->deadline_ms, health_cb, answer);
    free(names);
    if (rc != 0)
        return rc;
    connection_wait(connection, &answer->waited.done);
    return answer->waited.status;
}

/* Returns the argument that names the map authority, or NULL. */
static const char *named_authority(const struct args *args, struct kho *client)
{
    struct kho_cluster_info info;
    if (kho_cluster(client, &info) != 0 || info.in_etcd)
        return NULL;
    for (size_t i = 0; i < args->word_count; i++)
        if (strcmp(args->words[i], info.authority) == 0)
            return args->words[i];
    return NULL;
}

static json_t *answer_json(const struct args *args, const struct answer *answer, bool ok,
                           const char *authority)
{
    json_t *nodes = exit_if_null(json_array());
    for (size_t i = 0; i < args->word_count; i++)
        json_array_append_new(nodes, json_string(args->words[i]));
    json_t *json = exit_if_null(json_pack("{s:b, s:o, s:b}", "ok_to_stop", ok, "nodes", nodes,
                                          "includes_authority", authority != NULL));
    member_set_count(json, "partitions", answer->partitions);
    member_set_count(json, "partitions_lost", answer->partitions_lost);
    member_set_count(json, "partitions_unavailable", answer->partitions_unavailable);
    return json;
}

static int report_answer(const struct args *args, const struct answer *answer,
                         const char *authority)
{
    bool ok = answer->partitions_lost == 0 && answer->partitions_unavailable == 0;
    char *names = join_names(args, ", ");
    struct small_text count, total;
    human_count(answer->partitions, &total);
    if (answer->partitions_unavailable > 0)
        report_error(
            KHO_EUNAVAILABLE,
            "do not stop %s: %s of %s partitions are already unavailable; see 'kho status'", names,
            human_count(answer->partitions_unavailable, &count), total.text);
    else if (!ok)
        report_error(
            KHO_EUNAVAILABLE,
            "do not stop %s: %s of %s partitions would lose their quorum; see 'kho status'", names,
            human_count(answer->partitions_lost, &count), total.text);
    if (args_flag(args, "json")) {
        print_json_result(answer_json(args, answer, ok, authority), false);
    } else if (ok) {
        print_wrapped(stdout, 0, 0, "It is safe to stop %s: every partition keeps its quorums.",
                      names);
        if (authority != NULL)
            print_wrapped(
                stdout, 0, 0,
                "Node %s is the map authority, so the map cannot change while it is down.",
                authority);
    }
    free(names);
    return ok ? EXIT_OK : EXIT_UNAVAILABLE;
}

static int check_nodes(const struct args *args, struct connection *connection)
{
    struct answer answer = {.waited.done = false};
    int rc = query(args, connection, &answer);
    /* The query has brought the client's map up to date, so the names are checked after it. */
    for (size_t i = 0; i < args->word_count; i++)
        if (!topology_has_node(connection->client, args->words[i]))
            return report_no_node(args->words[i]);
    if (rc != 0)
        return report_error(rc, "%s", kho_strerror(rc));
    return report_answer(args, &answer, named_authority(args, connection->client));
}

static int ok_to_stop_run(const struct args *args)
{
    int code;
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    code = check_nodes(args, connection);
    connection_close(connection);
    return code;
}

const struct command command_node_ok_to_stop = {
    .words = "node ok-to-stop",
    .arguments = "NAME...",
    .summary = "Check that the cluster can do without these nodes.",
    .details = "The exit code is 0 if all records would remain readable and writable with all the "
               "named nodes stopped, and 3 otherwise. Nodes that are already down, damaged or full "
               "are taken into account.\n\n"
               "The answer describes this moment and reserves nothing, so two admins who ask at "
               "the same time can both get a yes.",
    .examples = "kho node ok-to-stop b && sudo systemctl restart kho-node\n"
                "kho node ok-to-stop hn1 hn2 --json",
    .words_min = 1,
    .words_max = -1,
    .run = ok_to_stop_run,
};
