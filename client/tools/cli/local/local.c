/* local.c: the commands `local up`, `down`, `status`, `stop`, `kill` and `start`. They manage a
 * cluster of node processes on this machine, for trying kho out. */
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/address.h>
#include <internal/base/resources.h>
#include <internal/base/units.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/local/lifecycle.h"
#include "client/tools/ops/local/process.h"

enum { NODES_DEFAULT = 3, MEMORY_SHARD_MB = 256, MEMORY_SHARD_MB_MIN = 112 };
#define MONITOR_URL_FORMAT "http://127.0.0.1:%u/"

static const char *local_dir_option(const struct args *args)
{
    const char *dir = args_text(args, "dir");
    return dir != NULL ? dir : LOCAL_DIR;
}

/* Like report_failure(), but returns EXIT_OTHER instead of EXIT_USAGE. */
static int report_local(const struct ops_error *error)
{
    int code = report_failure(error);
    return code == EXIT_USAGE ? EXIT_OTHER : code;
}

/* Returns true if the command line has a --cluster that is not the local cluster. A wrapper script
 * may give the local cluster's addresses, or give --cluster before the user's --dir. */
static bool names_other_cluster(const struct args *args)
{
    bool cluster_is_last = false;
    for (size_t i = 0; i < args->given_count; i++) {
        const char *name = args->given[i].spec->name;
        if (strcmp(name, "cluster") == 0 || strcmp(name, "dir") == 0)
            cluster_is_last = strcmp(name, "cluster") == 0;
    }
    if (!cluster_is_last)
        return false;

    char *own = local_addresses(local_dir_option(args), NULL);
    bool differs = own == NULL;
    struct address address;
    struct address_list seeds = {.rest = args_text(args, "cluster")};
    while (!differs && address_list_next(&seeds))
        differs = address_parse(seeds.item, seeds.len, &address) != NULL ||
                  !address_list_has(own, &address);

    free(own);
    return differs;
}

static int refuse_other_cluster(const struct args *args)
{
    return report_error(OPS_EUSAGE,
                        "--cluster %s is not a local cluster in %s; 'kho %s' manages only such a "
                        "cluster, so choose it with --dir instead",
                        args_text(args, "cluster"), local_dir_option(args), args->command->words);
}

/* Reads the local cluster's settings and locks its directory. Returns 0 or an exit code. */
static int load_cluster(const struct args *args, struct local *local)
{
    if (names_other_cluster(args)) {
        refuse_other_cluster(args);
        return EXIT_USAGE;
    }

    struct ops_error error;
    int rc = local_load(local_dir_option(args), local, &error);
    if (rc == -ENOENT)
        return report_error(OPS_ENOLOCAL,
                            "there is no local cluster in %s; 'kho local up' creates one",
                            local_dir_option(args));
    return rc == 0 ? 0 : report_local(&error);
}

/* --- Status ----------------------------------------------------------------------------------- */

static json_t *path_json(const char *path)
{
    return text_json(path, strlen(path));
}

/* Returns the environment variables with which S3 clients reach the gateway, or NULL if there is
 * none. Some clients read only one of the two variables for the region. */
static json_t *gateway_variables(const struct local *local)
{
    char secret[LOCAL_SECRET_SIZE];
    if (local->gateway.port == 0 || !local_gateway_secret(local, secret))
        return NULL;
    return json_pack("{s:o, s:s, s:s, s:s, s:s}", "AWS_ENDPOINT_URL",
                     json_sprintf("http://127.0.0.1:%u", local->gateway.port), "AWS_ACCESS_KEY_ID",
                     LOCAL_PRINCIPAL, "AWS_SECRET_ACCESS_KEY", secret, "AWS_REGION", "us-east-1",
                     "AWS_DEFAULT_REGION", "us-east-1");
}

static void print_local_json(const struct local *local)
{
    char path[PATH_MAX];
    json_t *list = abort_if_null(json_array());
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    size_t count = local_processes(local, all);
    for (size_t i = 0; i < count; i++) {
        const struct local_node *node = all[i];
        pid_t pid = local_pid(local, node, NULL);
        json_t *one = abort_if_null(json_object());
        json_object_set_new(one, "name", json_string(node->name));
        json_object_set_new(one, "running", json_boolean(pid != 0));
        json_object_set_new(one, "pid", pid != 0 ? json_integer(pid) : json_null());
        json_object_set_new(one, "port", json_integer(node->port));
        json_object_set_new(one, "data",
                            local_is_client(local, node)
                                ? json_null()
                                : path_json(local_path(local, node, "data", path)));
        json_object_set_new(one, "log", path_json(local_path(local, node, "log", path)));
        json_array_append_new(list, one);
    }

    char addresses[LOCAL_SEEDS_SIZE];
    local_seeds(local, addresses);
    json_t *url =
        local->monitor.port != 0 ? json_sprintf(MONITOR_URL_FORMAT, local->monitor.port) : NULL;
    json_t *ca = local->secure ? path_json(local_path(local, NULL, LOCAL_CA, path)) : NULL;
    json_t *certs =
        local->secure ? path_json(local_path(local, NULL, LOCAL_ADMIN_CERTS, path)) : NULL;
    print_json_result(json_pack("{s:o, s:s, s:o, s:o, s:o?, s:o?, s:o?, s:o?}", "dir",
                                path_json(local->dir), "cluster", addresses, "map",
                                path_json(local_path(local, NULL, "map", path)), "nodes", list,
                                "monitor", url, "ca", ca, "certs", certs, "s3",
                                gateway_variables(local)),
                      true);
}

static void print_local(const struct local *local, const char *dir)
{
    struct table table = TABLE("NODE", "STATE", ">PID", "ADDRESS", "DATA");
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    size_t count = local_processes(local, all);
    for (size_t i = 0; i < count; i++) {
        const struct local_node *node = all[i];
        pid_t pid = local_pid(local, node, NULL);
        table_add(&table, node->name);
        table_add_marked(&table, pid != 0 ? "running" : "stopped", pid != 0 ? MARK_GOOD : MARK_BAD);
        if (pid != 0)
            table_addf(&table, "%d", (int)pid);
        else
            table_add(&table, "-");
        table_addf(&table, "127.0.0.1:%u", node->port);
        if (local_is_client(local, node))
            table_add(&table, "-");
        else
            table_addf(&table, "%s/%s/data", dir, node->name);
    }

    table_print(&table);
    table_fini(&table);

    if (local->monitor.port != 0 && local_pid(local, &local->monitor, NULL) != 0)
        printf("\nThe status page is at " MONITOR_URL_FORMAT "\n", local->monitor.port);

    const char *name;
    json_t *value, *variables = gateway_variables(local);
    if (variables != NULL)
        printf("\nS3 clients reach the gateway with these variables:\n\n");
    json_object_foreach(variables, name, value)
        printf("export %s=%s\n", name, json_string_value(value));
    json_decref(variables);
}

static void print_processes(const struct args *args, const struct local *local)
{
    if (args_flag(args, "json"))
        print_local_json(local);
    else
        print_local(local, local_dir_option(args));
}

static int status_run(const struct args *args)
{
    struct local local;
    int code = load_cluster(args, &local);
    if (code != 0)
        return code;
    print_processes(args, &local);
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    size_t count = local_processes(&local, all);
    for (size_t i = 0; i < count; i++)
        if (local_pid(&local, all[i], NULL) == 0)
            code = EXIT_UNAVAILABLE;
    if (code != 0)
        print_set_error(KHO_EUNAVAILABLE, "a node is not running; 'kho local up' starts it");
    local_fini(&local);
    return code;
}

/* --- Up and start ----------------------------------------------------------------------------- */

/* A published cluster is always secured, because other machines may reach it. */
static bool wants_secure(const struct args *args)
{
    return args_flag(args, "secure") || args_flag(args, "publish");
}

/* Returns the memory of each node. The nodes share one machine or container, and leave half of it
 * to the gateway, the commands and the kernel. However, each shard gets at least
 * MEMORY_SHARD_MB_MIN. */
static unsigned default_memory_mb(uint64_t nodes, uint64_t shards)
{
    uint64_t wanted_bytes = nodes * MEMORY_SHARD_MB * (1 + shards) << 20;
    uint64_t share_mb = resources_memory_share(wanted_bytes, 50) / nodes >> 20;
    return (unsigned)kho_max(share_mb, shards * MEMORY_SHARD_MB_MIN);
}

/* Creates the directory of a new cluster and saves its options. Returns 0 or an exit code. */
static int create_directory(const struct args *args, struct local *local)
{
    uint64_t nodes = NODES_DEFAULT, shards = 1, size = 0;
    const char *memory = args_text(args, "memory");
    const char *segment_size = args_text(args, "segment-size");

    /* The sizes are only checked here. The nodes get them as text. */
    if (!args_number(args, "nodes", 1, LOCAL_NODES_MAX, &nodes) ||
        !args_number(args, "shards", 1, LOCAL_SHARDS_MAX, &shards) ||
        !args_size(args, "memory", &size) || !args_size(args, "segment-size", &size))
        return EXIT_USAGE;

    struct ops_error error;
    if (local_create(local_dir_option(args), nodes, local, &error) != 0)
        return report_local(&error);

    local->shards = (unsigned)shards;
    local->secure = wants_secure(args);
    if (memory != NULL)
        snprintf(local->memory, sizeof local->memory, "%s", memory);
    else
        snprintf(local->memory, sizeof local->memory, "%uM", default_memory_mb(nodes, shards));
    snprintf(local->segment_size, sizeof local->segment_size, "%s",
             segment_size != NULL ? segment_size : LOCAL_SEGMENT_SIZE);
    return local_save(local, &error) == 0 ? 0 : report_local(&error);
}

/* Returns false after printing an error if the option differs from `saved`, its size in an existing
 * cluster. */
static bool size_is_unchanged(const struct args *args, const char *name, const char *saved)
{
    uint64_t wanted = 0, present = 0;
    if (!args_flag(args, name))
        return true;
    if (!args_size(args, name, &wanted))
        return false;
    return (units_parse_size(saved, &present) && wanted == present) ||
           args_fail(args,
                     "the cluster in %s was created with --%s %s; omit that option, or choose a "
                     "new directory with --dir",
                     local_dir_option(args), name, saved);
}

/* A node may have refused a size, so that the cluster was never created. This saves the given sizes
 * in place of those that are not in use yet. Returns 0 or an exit code. */
static int correct_sizes(const struct args *args, struct local *local)
{
    char path[PATH_MAX];
    uint64_t size;
    if (!path_is_missing(local_path(local, NULL, "map", path)))
        return 0;
    if (!args_size(args, "memory", &size) || !args_size(args, "segment-size", &size))
        return EXIT_USAGE;

    bool has_data = false, is_running = false;
    for (size_t i = 0; i < local->count; i++) {
        has_data |= !path_is_missing(local_path(local, &local->nodes[i], "data/node", path));
        is_running |= local_pid(local, &local->nodes[i], NULL) != 0;
    }

    if (!is_running && args_flag(args, "memory"))
        snprintf(local->memory, sizeof local->memory, "%s", args_text(args, "memory"));
    if (!has_data && args_flag(args, "segment-size"))
        snprintf(local->segment_size, sizeof local->segment_size, "%s",
                 args_text(args, "segment-size"));

    struct ops_error error;
    return local_save(local, &error) == 0 ? 0 : report_local(&error);
}

/* Rejects options that contradict the settings of an existing cluster. Returns 0 or an exit code.
 */
static int check_directory(const struct args *args, const struct local *local)
{
    uint64_t shards = local->shards, nodes = local->count;
    if (!args_number(args, "shards", 1, LOCAL_SHARDS_MAX, &shards) ||
        !args_number(args, "nodes", 1, LOCAL_NODES_MAX, &nodes) ||
        !size_is_unchanged(args, "memory", local->memory) ||
        !size_is_unchanged(args, "segment-size", local->segment_size))
        return EXIT_USAGE;

    if (wants_secure(args) && !local->secure)
        return report_error(
            OPS_EUSAGE,
            "the cluster in %s was created without --secure; remove it with 'kho local "
            "down --destroy', or choose a new directory with --dir",
            local_dir_option(args));
    if (nodes != local->count)
        return report_error(
            OPS_EUSAGE,
            "the cluster in %s was created with %zu node%s; omit --nodes, or choose a new "
            "directory with --dir",
            local_dir_option(args), local->count, local->count == 1 ? "" : "s");
    if (shards == local->shards)
        return 0;
    report_message(
        "the nodes in %s were created with %u shard%s each, which cannot be changed; omit "
        "--shards, or choose a new directory with --dir",
        local_dir_option(args), local->shards, local->shards == 1 ? "" : "s");
    return EXIT_USAGE;
}

/* If a kho.conf names another cluster, prints in which cases commands use that cluster. */
static void report_other_cluster(const struct args *args)
{
    if (args->cluster_file == NULL)
        return;
    if (args_given(args, "dir"))
        report_message("%s names another cluster, which commands use unless you add --dir %s",
                       args->cluster_file, shell_word(local_dir_option(args)).text);
    else
        report_message("%s names another cluster, which commands use outside this directory and "
                       "after 'kho local down --destroy'",
                       args->cluster_file);
}

/* The table shows the addresses to which clients connect, which suggests that nobody else can. */
static void warn_if_published(const struct local *local)
{
    if (local->published && local->gateway.port != 0)
        report_message("warning: the gateway serves plain HTTP on port %u of all addresses; use it "
                       "only from this machine",
                       local->gateway.port);
}

static void print_secure_hints(const struct args *args, const struct local *local)
{
    const struct key_text word = shell_path(local_dir_option(args));
    const char *dir = word.text;
    const char *option = args_given(args, "dir") ? " --dir " : "",
               *value = *option != '\0' ? dir : "";
    printf("\nThe cluster enforces TLS and grants. Commands use the admin's certificate in\n"
           "%s/" LOCAL_ADMIN_CERTS " unless you give --certs. To let a service read:\n\n",
           dir);
    printf("  kho%s%s collection create people --separator /\n", option, value);
    printf("  kho cert issue service tax --ca %s/" LOCAL_CA "\n", dir);
    printf("  kho%s%s grant add tax people group --purpose trial --until 30d\n", option, value);
    printf("  kho%s%s ls people --group 1 --certs %s/" LOCAL_CA "/service/tax\n", option, value,
           dir);

    if (local->gateway.port == 0)
        return;
    printf("\nThe gateway is the service '" LOCAL_GATEWAY "'. To give it a bucket:\n\n");
    printf("  kho%s%s collection create scans --objects --separator /\n", option, value);
    printf("  kho%s%s grant add " LOCAL_GATEWAY " scans list,write --purpose trial --until 30d\n",
           option, value);
}

static int up_run(const struct args *args)
{
    struct local local;
    struct ops_error error;
    int rc = local_load(local_dir_option(args), &local, &error);
    int code = rc == 0         ? correct_sizes(args, &local)
               : rc == -ENOENT ? create_directory(args, &local)
                               : report_local(&error);
    if (rc == 0 && code == 0)
        code = check_directory(args, &local);

    /* The setting is saved, so that it also applies whenever a node is started later. */
    if (code == 0 && args_flag(args, "publish")) {
        local.published = true;
        code = local_save(&local, &error) == 0 ? 0 : report_local(&error);
    }

    const struct local_extras extras = {.etcd = args_flag(args, "with-etcd"),
                                        .monitor = args_flag(args, "monitor"),
                                        .gateway = args_flag(args, "s3")};
    if (code == 0 && local_up(&local, extras, &terminal_observer, &error) != 0)
        code = report_local(&error);

    if (code == 0) {
        if (names_other_cluster(args))
            report_message("warning: --cluster %s names another cluster than this one",
                           args_text(args, "cluster"));
        report_other_cluster(args);
        warn_if_published(&local);
        print_processes(args, &local);
        if (local.secure && !args_flag(args, "json"))
            print_secure_hints(args, &local);
    }

    local_fini(&local);
    return code;
}

/* Loads the cluster and finds the node that the first argument names. Returns 0 or an exit code. */
static int load_node(const struct args *args, struct local *local, const struct local_node **node)
{
    int code = load_cluster(args, local);
    if (code != 0)
        return code;
    *node = local_find(local, args->words[0]);
    if (*node != NULL)
        return 0;
    report_error(OPS_ENONODE,
                 "the local cluster in %s has no node '%s'; 'kho local status' lists the nodes",
                 local_dir_option(args), args->words[0]);
    local_fini(local);
    return EXIT_NO_TARGET;
}

/* Sends the signal to a node, or starts the node if `signal_number` is 0. */
static int control_run(const struct args *args, int signal_number)
{
    struct local local;
    const struct local_node *node;
    int code = load_node(args, &local, &node);
    if (code != 0)
        return code;

    struct ops_error error;
    int rc = signal_number == 0 ? local_start_one(&local, node, &terminal_observer, &error)
                                : local_signal(&local, node, signal_number, &error);

    /* A node that has already stopped is no error. */
    if (rc == -ESRCH && signal_number != 0)
        report_message("%s", error.message);
    else if (rc != 0)
        code = report_local(&error);

    if (code == 0 && args_flag(args, "json"))
        print_local_json(&local);
    local_fini(&local);
    return code;
}

static int start_run(const struct args *args)
{
    return control_run(args, 0);
}

static int stop_run(const struct args *args)
{
    return control_run(args, SIGTERM);
}

static int kill_run(const struct args *args)
{
    return control_run(args, SIGKILL);
}

static int down_run(const struct args *args)
{
    if (names_other_cluster(args))
        return refuse_other_cluster(args);

    struct local local;
    struct ops_error error;
    int rc = local_load(local_dir_option(args), &local, &error);

    /* The result is set first, so that JSON is printed even if there is no cluster to stop. */
    print_json_result(json_object(), false);
    if (rc == -ENOENT) {
        report_message("nothing to do: there is no local cluster in %s", local_dir_option(args));
        return EXIT_OK;
    }

    /* In a script, --destroy is confirmation enough, because the cluster is only a trial. */
    if (rc == 0 && args_flag(args, "destroy") && isatty(STDIN_FILENO) &&
        !confirm(args, "the cluster in %s would be permanently deleted, with all its records",
                 local.dir)) {
        local_fini(&local);
        return EXIT_USAGE;
    }

    if (rc == 0)
        rc = local_down(&local, args_flag(args, "destroy"), &terminal_observer, &error);
    local_fini(&local);
    return rc == 0 ? EXIT_OK : report_local(&error);
}

static const struct option_spec up_options[] = {
    {"nodes", "N", "Number of nodes in a new cluster, 1 to 48 (default: 3)."},
    {"shards", "N", "Shards (threads) per node in a new cluster, 1 to 16 (default: 1)."},
    {"memory", "SIZE",
     "Memory limit per node in a new cluster (default: 256M plus 256M per shard, or less on a "
     "small machine or in a small container)."},
    {"segment-size", "SIZE",
     "Size of the log segments in a new cluster, 32M to 256M (default: 32M)."},
    {"secure", NULL,
     "Create a secured cluster, with TLS, grants, audit and encryption. Its CA is in DIR/" LOCAL_CA
     ", and the master keys are in DIR/NODE/" LOCAL_KEY_FILE "."},
    {"publish", NULL,
     "Like --secure, but from now on the nodes and the gateway start on all IPv4 "
     "addresses, as a container's published ports require. The gateway serves plain HTTP. "
     "Clients still connect to 127.0.0.1. The monitor has no password, and stays on loopback."},
    {"with-etcd", NULL,
     "Also start etcd (Debian package: etcd-server), and make it the map authority."},
    {"monitor", NULL, "Also start 'kho-agent monitor', and print the URL of its status page."},
    {"s3", NULL, "Also start an S3 gateway, and print the variables that its clients need."},
    {NULL, NULL, NULL},
};
static const struct option_spec down_options[] = {
    {"destroy", NULL, "Also delete the nodes' data, and the CA of a secured cluster."},
    {"yes", NULL, "With --destroy at a terminal: do not ask for confirmation."},
    {NULL, NULL, NULL},
};

const struct command command_local_up = {
    .words = "local up",
    .arguments = "",
    .summary = "Create or restart a cluster on this machine.",
    .details = "Starts the nodes a, b and c on free ports of 127.0.0.1. The ports start at 7701, "
               "or elsewhere if those are in use or the directory has a non-default name. Data, "
               "logs and process ids "
               "are kept in ./kho-local, or in --dir. All other commands use this cluster if no "
               "other is given. Nodes that are already running are left alone.\n\n"
               "Commands on a secured local cluster use its admin's certificate, unless --certs or "
               "KHO_CERTS names another one. If you give the cluster by its address, name a "
               "certificate too.",
    .examples = "kho local up\n"
                "kho local up --monitor\n"
                "kho local up --secure\n"
                "eval \"$(kho local up --s3 | grep ^export)\"\n"
                "kho local up --nodes 5 --dir /tmp/five",
    .options = up_options,
    .run = up_run,
};
const struct command command_local_down = {
    .words = "local down",
    .arguments = "",
    .summary = "Stop the local cluster.",
    .details = "Stops all nodes, etcd, the monitor and the S3 gateway. The data is kept for the "
               "next 'kho local up', unless --destroy is given.",
    .examples = "kho local down\n"
                "kho local down --destroy",
    .options = down_options,
    .run = down_run,
};
const struct command command_local_status = {
    .words = "local status",
    .arguments = "",
    .summary = "Show the processes of the local cluster.",
    .details = "The exit code is 3 if a node is not running.",
    .examples = "kho local status",
    .run = status_run,
};
const struct command command_local_stop = {
    .words = "local stop",
    .arguments = "NODE",
    .summary = "Stop one node (SIGTERM) and wait until it exits.",
    .examples = "kho local stop b",
    .run = stop_run,
};
const struct command command_local_kill = {
    .words = "local kill",
    .arguments = "NODE",
    .summary = "Kill one node (SIGKILL) to simulate a crash.",
    .examples = "kho local kill b",
    .run = kill_run,
};
const struct command command_local_start = {
    .words = "local start",
    .arguments = "NODE",
    .summary = "Start one node and send it the current map.",
    .examples = "kho local start b",
    .run = start_run,
};
