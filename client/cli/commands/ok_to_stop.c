/* ok_to_stop.c: `kho node ok-to-stop` says whether every partition would still have its quorums if
 * the named nodes stopped. It writes only the probe, and reserves nothing. */
#include <stdlib.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/commands/commands.h"
#include "client/ops/health/survey.h"
#include "client/cli/health/health_store.h"
#include "client/ops/health/probe.h"
#include "client/cli/util/member.h"
#include "client/cli/util/print.h"
#include "client/ops/cluster/topology.h"

enum { POLL_MS = 100 };

struct answer {
    struct waited_status waited, flush;
    uint32_t partitions, partitions_lost, partitions_unavailable, partitions_single;
    json_t *report;   /* the result of health_report_json() */
    json_t *unproven; /* the needed nodes that did not commit the probe, as "a,b", or NULL */
    bool probed, probe_failed;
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
    answer->partitions_single = report->partitions_single_if_stopped;
    json_decref(answer->report);
    answer->report = health_report_json(client, report);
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

/* Asks what would happen without the named nodes and, unless it is NULL, without `others`. */
static int query(const struct args *args, struct connection *connection, const char *others,
                 struct answer *answer)
{
    char *names = join_names(args, ",");
    json_t *all =
        exit_if_null(others != NULL ? json_sprintf("%s,%s", names, others) : message_json(names));
    const struct kho_health_options options = {.struct_size = sizeof options,
                                               .stopping = json_string_value(all)};
    answer->waited.done = false;
    int rc = kho_health(connection->client, &options, connection->deadline_ms, health_cb, answer);
    free(names);
    json_decref(all);
    if (rc != 0)
        return rc;
    connection_wait(connection, &answer->waited.done);
    return answer->waited.status;
}

static bool keeps_quorums(const struct answer *answer)
{
    return answer->partitions_lost == 0 && answer->partitions_unavailable == 0;
}

/* --- The proof that the remaining nodes commit writes ----------------------------------------- */

static bool is_named(const struct args *args, const char *name)
{
    for (size_t i = 0; i < args->word_count; i++)
        if (strcmp(args->words[i], name) == 0)
            return true;
    return false;
}

/* A node counts a write as "ok" once it is durable. */
static uint64_t writes_committed(const json_t *node)
{
    return member_count(json_object_get(json_object_get(node, "operations"), "write"), "ok");
}

/* Sets answer->unproven to the remaining nodes that claim to accept writes, but have committed none
 * since the report `before`. */
static void find_unproven(const struct args *args, const json_t *before, struct answer *answer)
{
    const json_t *node;
    size_t i;
    json_decref(answer->unproven);
    answer->unproven = NULL;
    json_array_foreach (json_object_get(answer->report, "nodes"), i, node) {
        const char *name = member_text(node, "name");
        const json_t *earlier = member_find(json_object_get(before, "nodes"), "name", name);
        if (is_named(args, name) || !member_flag(node, "can_write") ||
            member_count(node, "partitions") == 0 ||
            writes_committed(node) > writes_committed(earlier))
            continue;
        json_t *list = answer->unproven;
        answer->unproven =
            exit_if_null(list != NULL ? json_sprintf("%s,%s", json_string_value(list), name)
                                      : json_string(name));
        json_decref(list);
    }
}

/* Waits until the nodes that have committed the probe are enough, or until the deadline. In the
 * latter case, answer->unproven names the others. A flush that succeeds is proof for all nodes. */
static int await_commits(const struct args *args, struct connection *connection,
                         const json_t *before, struct answer *answer)
{
    uint64_t until_ms = uv_now(&connection->loop) + connection->deadline_ms;
    int rc =
        kho_flush(connection->client, connection->deadline_ms, waited_status_cb, &answer->flush);
    for (; rc == 0; connection_sleep(connection, POLL_MS)) {
        struct answer without = {.report = NULL};
        rc = query(args, connection, NULL, answer);
        if (rc != 0)
            break;
        find_unproven(args, before, answer);
        if (answer->unproven == NULL || !keeps_quorums(answer))
            break;
        rc = query(args, connection, json_string_value(answer->unproven), &without);
        json_decref(without.report);
        if (keeps_quorums(&without) || (answer->flush.done && answer->flush.status == 0)) {
            json_decref(answer->unproven);
            answer->unproven = NULL;
            break;
        }
        if (uv_now(&connection->loop) >= until_ms)
            break;
    }
    return rc;
}

/* Returns true if the reserved collection exists, or if the map can be changed to create it. */
static bool can_probe(const struct connection *connection, const json_t *report)
{
    const json_t *authority =
        member_find(json_object_get(report, "nodes"), "name", member_text(report, "authority"));
    return connection_has_collection(connection, HEALTH_COLLECTION) ||
           (!member_flag(report, "in_etcd") && member_flag(authority, "can_write"));
}

/* A node does not notice that an idle disk hangs, so its own report is not enough. */
static int prove_writes(const struct args *args, struct connection *connection,
                        struct answer *answer)
{
    if (!connection_has_collection(connection, HEALTH_COLLECTION) &&
        connection_create_collection(connection, HEALTH_COLLECTION) != 0 &&
        !connection_has_collection(connection, HEALTH_COLLECTION)) {
        answer->probe_failed = true;
        return 0;
    }
    json_t *before = json_incref(answer->report);
    json_t *live = probe_run(connection, before, connection->deadline_ms);
    answer->probe_failed = !member_flag(live, "ok");
    int rc = await_commits(args, connection, before, answer);
    json_decref(live);
    json_decref(before);
    return rc;
}

/* --- The answer ------------------------------------------------------------------------------- */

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
    member_set_count(json, "partitions_single_copy", answer->partitions_single);
    json_object_set_new(json, "probed", json_boolean(answer->probed));
    json_object_set(json, "not_committing",
                    answer->unproven != NULL ? answer->unproven : json_null());
    return json;
}

static int report_answer(const struct args *args, const struct answer *answer,
                         const char *authority)
{
    bool ok = keeps_quorums(answer) && answer->unproven == NULL && !answer->probe_failed;
    char *names = join_names(args, ", ");
    struct small_text count, total;
    human_count(answer->partitions, &total);
    if (answer->partitions_unavailable > 0)
        report_error(
            KHO_EUNAVAILABLE,
            "do not stop %s: %s of %s partitions are already unavailable; see 'kho status'", names,
            human_count(answer->partitions_unavailable, &count), total.text);
    else if (answer->unproven != NULL)
        report_error(KHO_EUNAVAILABLE,
                     "do not stop %s: a test write was not committed by %s; check the disk and the "
                     "log there",
                     names, json_string_value(answer->unproven));
    else if (answer->probe_failed)
        report_error(KHO_EUNAVAILABLE,
                     "do not stop %s: a test write or read failed; see 'kho status'", names);
    else if (!ok)
        report_error(
            KHO_EUNAVAILABLE,
            "do not stop %s: %s of %s partitions would lose their quorum or their last intact "
            "copy; see 'kho status'",
            names, human_count(answer->partitions_lost, &count), total.text);
    if (args_flag(args, "json")) {
        print_json_result(answer_json(args, answer, ok, authority), false);
    } else if (ok) {
        print_wrapped(stdout, 0, 0, "It is safe to stop %s: every partition keeps its quorums.",
                      names);
        if (answer->partitions_single > 0)
            print_wrapped(stdout, 0, 0,
                          "Warning: %s of %s partitions would have only one intact copy left.",
                          human_count(answer->partitions_single, &count), total.text);
        if (!answer->probed)
            puts("No test write was made, so an idle disk that hangs would go unnoticed.");
        if (authority != NULL)
            print_wrapped(
                stdout, 0, 0,
                "Node %s is the map authority, so the map cannot change while it is down.",
                authority);
    }
    free(names);
    return ok ? EXIT_OK : EXIT_UNAVAILABLE;
}

static int check_nodes(const struct args *args, struct connection *connection,
                       struct answer *answer)
{
    int rc = query(args, connection, NULL, answer);
    /* The query has brought the client's map up to date, so the names are checked after it. */
    for (size_t i = 0; i < args->word_count; i++)
        if (!topology_has_node(connection->client, args->words[i]))
            return report_no_node(args->words[i]);
    answer->probed = rc == 0 && keeps_quorums(answer) && !args_flag(args, "no-probe") &&
                     can_probe(connection, answer->report);
    if (answer->probed)
        rc = prove_writes(args, connection, answer);
    if (rc != 0)
        return report_error(rc, "%s", kho_strerror(rc));
    return report_answer(args, answer, named_authority(args, connection->client));
}

static int ok_to_stop_run(const struct args *args)
{
    int code;
    if (!certs_role_check(args, "certs", ROLES_OBSERVING))
        return EXIT_DENIED;
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    struct answer answer = {.report =
                                NULL}; /* a flush may refer to it until the connection closes */
    code = check_nodes(args, connection, &answer);
    connection_close(connection);
    json_decref(answer.report);
    json_decref(answer.unproven);
    return code;
}

static const struct option_spec ok_to_stop_options[] = {
    {"no-probe", NULL, "Do not write test records; rely on what the nodes report."},
    {NULL, NULL, NULL},
};

const struct command command_node_ok_to_stop = {
    .words = "node ok-to-stop",
    .arguments = "NAME...",
    .summary = "Check that the cluster can do without these nodes.",
    .details = "The exit code is 0 if all records would remain readable and writable with all the "
               "named nodes stopped, and 3 otherwise. Nodes that are already down, damaged or full "
               "are taken into account. The remaining nodes must also commit a test write before "
               "the deadline.\n\n"
               "The answer describes this moment and reserves nothing, so two admins who ask at "
               "the same time can both get a yes.",
    .examples = "kho node ok-to-stop b && sudo systemctl restart kho-node\n"
                "kho node ok-to-stop hn1 hn2 --json",
    .options = ok_to_stop_options,
    .words_min = 1,
    .words_max = -1,
    .run = ok_to_stop_run,
};
