/* local.c: the commands `local up`, `down`, `status`, `stop`, `kill` and `start`. They manage a
 * cluster of node processes on this machine, for trying kho out.
 *
 * `up` creates only what is missing: the directory, the certificates, the master keys, the data
 * directories, the processes and the map. It can therefore be run again at any time, even after a
 * failure. */
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/security/credentials.h>

#include "client/agent/common/kho_conf.h"
#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/create.h"
#include "client/cli/cluster/etcd.h"
#include "client/cli/commands/commands.h"
#include "client/cli/health/health_store.h"
#include "client/cli/local/local_process.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"
#include "client/ops/cluster/local_dir.h"
#include "client/ops/encryption/key_file.h"
#include "client/ops/pki/ca.h"

enum { NODES_DEFAULT = 3, DEADLINE_MS = 10000, MEMORY_SHARD_MB = 256 };
#define SEGMENT_SIZE_DEFAULT "32M"
#define MONITOR_URL_FORMAT   "http://127.0.0.1:%u/"

static const char *local_dir_option(const struct args *args)
{
    const char *dir = args_text(args, "dir");
    return dir != NULL ? dir : LOCAL_DIR;
}

static int load(const char *dir, struct local *local)
{
    struct ops_error error;
    int rc = local_load(dir, local, &error);
    if (rc != 0 && rc != -ENOENT)
        report_failure(&error);
    return rc;
}

static int save(const struct local *local)
{
    struct ops_error error;
    return local_save(local, &error) == 0 ? 0 : report_failure(&error);
}

/* Reads the local cluster's settings and locks its directory. Returns 0 or an exit code. */
static int load_cluster(const struct args *args, struct local *local)
{
    int rc = load(local_dir_option(args), local);
    if (rc == -ENOENT)
        report_error(CLI_ENOLOCAL, "there is no local cluster in %s; 'kho local up' creates one",
                     local_dir_option(args));
    return rc == 0 ? 0 : rc == -ENOENT ? EXIT_NO_TARGET : EXIT_OTHER;
}

static void format_addresses(const struct local *local, char *list, size_t size)
{
    size_t at = 0;
    for (size_t i = 0; i < local->count; i++)
        at += (size_t)snprintf(list + at, size - at, "%s127.0.0.1:%u", i > 0 ? "," : "",
                               local->nodes[i].port);
}

/* Stores the nodes, then etcd and the monitor if the cluster has them, in `ret_all`, whether or not
 * they are running. Returns their number. */
static size_t list_processes(const struct local *local, const struct local_node *ret_all[])
{
    size_t count = local->count;
    for (size_t i = 0; i < count; i++)
        ret_all[i] = &local->nodes[i];
    if (local->etcd.port != 0)
        ret_all[count++] = &local->etcd;
    if (local->monitor.port != 0)
        ret_all[count++] = &local->monitor;
    return count;
}

/* --- Status ----------------------------------------------------------------------------------- */

static json_t *path_json(const char *path)
{
    return text_json(path, strlen(path));
}

static void print_local_json(const struct local *local)
{
    char path[PATH_MAX];
    json_t *list = exit_if_null(json_array());
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    size_t count = list_processes(local, all);
    for (size_t i = 0; i < count; i++) {
        const struct local_node *node = all[i];
        pid_t pid = local_pid(local, node, NULL);
        json_t *one = exit_if_null(json_object());
        json_object_set_new(one, "name", json_string(node->name));
        json_object_set_new(one, "running", json_boolean(pid != 0));
        json_object_set_new(one, "pid", pid != 0 ? json_integer(pid) : json_null());
        json_object_set_new(one, "port", json_integer(node->port));
        json_object_set_new(one, "data",
                            node == &local->monitor
                                ? json_null()
                                : path_json(local_path(local, node, "data", path)));
        json_object_set_new(one, "log", path_json(local_path(local, node, "log", path)));
        json_array_append_new(list, one);
    }
    char addresses[32 * LOCAL_NODES_MAX];
    format_addresses(local, addresses, sizeof addresses);
    json_t *url =
        local->monitor.port != 0 ? json_sprintf(MONITOR_URL_FORMAT, local->monitor.port) : NULL;
    json_t *ca = local->secure ? path_json(local_path(local, NULL, LOCAL_CA, path)) : NULL;
    json_t *certs =
        local->secure ? path_json(local_path(local, NULL, LOCAL_ADMIN_CERTS, path)) : NULL;
    print_json_result(json_pack("{s:o, s:s, s:o, s:o, s:o?, s:o?, s:o?}", "dir",
                                path_json(local->dir), "cluster", addresses, "map",
                                path_json(local_path(local, NULL, "map", path)), "nodes", list,
                                "monitor", url, "ca", ca, "certs", certs),
                      true);
}

static void print_local(const struct local *local, const char *dir)
{
    static const char *const titles[] = {"NODE", "STATE", ">PID", "ADDRESS", "DATA"};
    struct table table;
    table_init(&table, titles, sizeof titles / sizeof titles[0]);
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    size_t count = list_processes(local, all);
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
        if (node == &local->monitor)
            table_add(&table, "-");
        else
            table_addf(&table, "%s/%s/data", dir, node->name);
    }
    table_print(&table);
    table_fini(&table);
    if (local->monitor.port != 0 && local_pid(local, &local->monitor, NULL) != 0)
        printf("\nThe status page is at " MONITOR_URL_FORMAT "\n", local->monitor.port);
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
    size_t count = list_processes(&local, all);
    for (size_t i = 0; i < count; i++)
        if (local_pid(&local, all[i], NULL) == 0)
            code = EXIT_UNAVAILABLE;
    if (code != 0)
        print_set_error(KHO_EUNAVAILABLE, "a node is not running; 'kho local up' starts it");
    local_fini(&local);
    return code;
}

/* --- Up and start ----------------------------------------------------------------------------- */

/* Creates the directory of a new cluster and saves its options. Returns 0 or an exit code. */
static int create_directory(const struct args *args, struct local *local)
{
    uint64_t nodes = NODES_DEFAULT, shards = 1, size = 0;
    const char *memory = args_text(args, "memory");
    const char *segment_size = args_text(args, "segment-size");
    if (!args_number(args, "nodes", 1, LOCAL_NODES_MAX, &nodes) ||
        !args_number(args, "shards", 1, LOCAL_SHARDS_MAX, &shards) ||
        !args_size(args, "memory", &size) || !args_size(args, "segment-size", &size))
        return EXIT_USAGE;
    struct ops_error error;
    if (local_create(local_dir_option(args), nodes, local, &error) != 0) {
        report_failure(&error);
        return EXIT_OTHER;
    }
    local->shards = (unsigned)shards;
    local->secure = args_flag(args, "secure");
    if (memory != NULL)
        snprintf(local->memory, sizeof local->memory, "%s", memory);
    else
        snprintf(local->memory, sizeof local->memory, "%uM", MEMORY_SHARD_MB * (1 + local->shards));
    snprintf(local->segment_size, sizeof local->segment_size, "%s",
             segment_size != NULL ? segment_size : SEGMENT_SIZE_DEFAULT);
    return save(local) == 0 ? 0 : EXIT_OTHER;
}

/* Rejects options that contradict the fixed settings of an existing cluster. Returns 0 or an exit
 * code. */
static int check_directory(const struct args *args, const struct local *local)
{
    uint64_t shards = local->shards, nodes = local->count;
    if (!args_number(args, "shards", 1, LOCAL_SHARDS_MAX, &shards) ||
        !args_number(args, "nodes", 1, LOCAL_NODES_MAX, &nodes))
        return EXIT_USAGE;
    if (args_flag(args, "secure") && !local->secure) {
        report_message("the cluster in %s was created without --secure; remove it with 'kho local "
                       "down --destroy', or choose a new directory with --dir",
                       local_dir_option(args));
        return EXIT_USAGE;
    }
    if (nodes != local->count) {
        report_message(
            "the cluster in %s was created with %zu node%s; omit --nodes, or choose a new "
            "directory with --dir",
            local_dir_option(args), local->count, local->count == 1 ? "" : "s");
        return EXIT_USAGE;
    }
    if (shards == local->shards)
        return 0;
    report_message(
        "the nodes in %s were created with %u shard%s each, which cannot be changed; omit "
        "--shards, or choose a new directory with --dir",
        local_dir_option(args), local->shards, local->shards == 1 ? "" : "s");
    return EXIT_USAGE;
}

/* Creates the CA and the certificates that a secured cluster lacks. Returns 0 or an exit code. */
static int create_certificates(const struct local *local)
{
    char directory[PATH_MAX];
    struct ops_error error;
    local_path(local, NULL, LOCAL_CA, directory);
    int rc = ca_ensure(directory, KHO_ROLE_ADMIN, LOCAL_PRINCIPAL, &terminal_observer, &error);
    if (rc == 0)
        rc = ca_ensure(directory, KHO_ROLE_MONITOR, LOCAL_PRINCIPAL, &terminal_observer, &error);
    for (size_t i = 0; rc == 0 && i < local->count; i++)
        rc = ca_ensure(directory, KHO_ROLE_NODE, local->nodes[i].name, &terminal_observer, &error);
    if (rc != 0)
        report_failure(&error);
    return rc == 0 ? 0 : EXIT_OTHER;
}

/* Creates a master key for each node that has neither one nor any data. Returns 0 or an exit code.
 */
static int create_master_keys(const struct local *local)
{
    char path[PATH_MAX], key_file[PATH_MAX];
    for (size_t i = 0; i < local->count; i++) {
        const struct local_node *node = &local->nodes[i];
        if (access(local_path(local, node, LOCAL_KEY_FILE, key_file), F_OK) == 0 ||
            access(local_path(local, node, "data", path), F_OK) == 0)
            continue;
        (void)mkdir(local_path(local, node, "", path), 0755); /* The next call reports a failure. */
        struct ops_error error;
        if (key_file_add(key_file, &error) != 0)
            return report_failure(&error);
    }
    return 0;
}

/* Gives the nodes their first map, unless that was done before. Returns 0 or an exit code. */
static int init_cluster_once(const struct local *local)
{
    char map[PATH_MAX], addresses[32 * LOCAL_NODES_MAX];
    if (access(local_path(local, NULL, "map", map), F_OK) == 0)
        return 0;
    format_addresses(local, addresses, sizeof addresses);
    struct kho_options *options = exit_if_null(kho_options_create());
    struct kho_cluster_plan plan = {
        .struct_size = sizeof plan, .addresses = addresses, .options = options};
    bool kept;
    int rc = kho_options_set(options, "certs", local_certs(local->dir));
    if (rc != 0)
        report_error(rc, "cannot create the cluster: %s", kho_options_error(options));
    else
        rc = cluster_init_at(&plan, DEADLINE_MS, map, &kept);
    kho_options_destroy(options);
    return exit_code_for_status(rc);
}

/* Sends the map to nodes that missed a change while they were stopped. An unreachable node is not
 * an error here. */
static void push_map(const struct local *local)
{
    char addresses[32 * LOCAL_NODES_MAX];
    struct waited_status waited = {.done = false};
    int status = 0;
    format_addresses(local, addresses, sizeof addresses);
    struct connection *connection =
        connection_open_at(NULL, addresses, local->dir, DEADLINE_MS, &status);
    if (connection == NULL) {
        report_message("the nodes are running, but their map cannot be updated: %s",
                       kho_strerror(status));
        return;
    }
    if (kho_map_push(connection->client, connection->deadline_ms, waited_status_cb, &waited) == 0)
        connection_wait(connection, &waited.done);
    if (waited.status != 0 && waited.status != KHO_EUNAVAILABLE)
        report_message("the nodes are running, but their map cannot be updated: %s",
                       kho_strerror(waited.status));
    connection_close(connection);
}

/* Makes the cluster's etcd, if it has one, the map authority. Returns 0 or an exit code. */
static int move_to_etcd(const struct local *local)
{
    const struct kho_set_authority to_etcd = {.struct_size = sizeof to_etcd};
    char addresses[32 * LOCAL_NODES_MAX];
    int status = 0;
    if (local->etcd.port == 0)
        return 0;
    format_addresses(local, addresses, sizeof addresses);
    struct connection *connection =
        connection_open_at(NULL, addresses, local->dir, DEADLINE_MS, &status);
    if (connection == NULL)
        report_error(status,
                     "the nodes are running, but etcd cannot be made their map authority: %s",
                     kho_strerror(status));
    else
        status = etcd_set_authority(connection, &to_etcd);
    connection_close(connection);
    return exit_code_for_status(status);
}

/* Tells a user whose machine belongs to another cluster which commands reach the local one. */
static void report_other_cluster(const struct args *args)
{
    if (args->cluster_file == NULL)
        return;
    if (args_given(args, "dir"))
        report_message("%s names another cluster, which commands use unless you add --dir %s",
                       args->cluster_file, local_dir_option(args));
    else
        report_message("%s names another cluster, which commands use outside this directory and "
                       "after 'kho local down --destroy'",
                       args->cluster_file);
}

/* Creates the collection of the monitor's probe, which only an admin may do. If this fails, the
 * status page says that the probe is not measured. */
static void create_health_collection(const struct local *local)
{
    char addresses[32 * LOCAL_NODES_MAX];
    int status = 0;
    format_addresses(local, addresses, sizeof addresses);
    struct connection *connection =
        connection_open_at(NULL, addresses, local->dir, DEADLINE_MS, &status);
    if (connection != NULL && !connection_has_collection(connection, HEALTH_COLLECTION))
        (void)connection_create_collection(connection, HEALTH_COLLECTION);
    connection_close(connection);
}

static void print_secure_hints(const struct args *args)
{
    const char *dir = local_dir_option(args);
    const char *option = args_given(args, "dir") ? " --dir " : "",
               *value = *option != '\0' ? dir : "";
    printf("\nThe cluster enforces TLS and grants. Commands use the admin's certificate in\n"
           "%s/" LOCAL_ADMIN_CERTS " unless you give --certs. To let a service read:\n\n",
           dir);
    printf("  kho%s%s collection create people\n", option, value);
    printf("  kho cert issue service tax --ca %s/" LOCAL_CA "\n", dir);
    printf("  kho%s%s grant add tax people list --purpose trial --until 30d\n", option, value);
    printf("  kho%s%s ls people --certs %s/" LOCAL_CA "/service/tax\n", option, value, dir);
}

/* Starts the monitor if the cluster has one, or is to get one. Returns 0 or an exit code. */
static int start_monitor(const struct args *args, struct local *local)
{
    const struct local_node *monitor = &local->monitor;
    if (args_flag(args, "monitor") && monitor->port == 0) {
        local_add_monitor(local);
        if (save(local) != 0)
            return EXIT_OTHER;
    }
    if (monitor->port != 0 && local->secure)
        create_health_collection(local);
    return monitor->port == 0 || local_start(local, &monitor, 1) == 0 ? 0 : EXIT_OTHER;
}

static int up_run(const struct args *args)
{
    struct local local;
    char map[PATH_MAX];
    int rc = load(local_dir_option(args), &local);
    int code = rc == 0         ? check_directory(args, &local)
               : rc == -ENOENT ? create_directory(args, &local)
                               : EXIT_OTHER;
    if (code != 0)
        return code;
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    bool initialised = access(local_path(&local, NULL, "map", map), F_OK) == 0;
    if (args_flag(args, "etcd") && local.etcd.port == 0) {
        local_add_etcd(&local);
        code = save(&local) == 0 ? 0 : EXIT_OTHER;
    }
    if (code == 0 && local.secure)
        code = create_certificates(&local);
    if (code == 0 && local.secure)
        code = create_master_keys(&local);
    /* The monitor starts last, so that it does not report the start as an outage. */
    size_t count = list_processes(&local, all) - (local.monitor.port != 0);
    if (code != 0)
        ;
    else if (local_start(&local, all, count) != 0)
        code = EXIT_OTHER;
    else if (initialised)
        push_map(&local);
    else
        code = init_cluster_once(&local);
    if (code == 0)
        code = move_to_etcd(&local);
    if (code == 0)
        code = start_monitor(args, &local);
    if (code == 0)
        report_other_cluster(args);
    if (code == 0)
        print_processes(args, &local);
    if (code == 0 && local.secure && !args_flag(args, "json"))
        print_secure_hints(args);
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
    report_error(CLI_ENONODE,
                 "the local cluster in %s has no node '%s'; 'kho local status' lists the nodes",
                 local_dir_option(args), args->words[0]);
    local_fini(local);
    return EXIT_NO_TARGET;
}

static int start_run(const struct args *args)
{
    struct local local;
    const struct local_node *node;
    int code = load_node(args, &local, &node);
    if (code != 0)
        return code;
    if (local_start(&local, &node, 1) != 0)
        code = EXIT_OTHER;
    else if (node != &local.etcd && node != &local.monitor)
        push_map(&local);
    if (code == 0 && args_flag(args, "json"))
        print_local_json(&local);
    local_fini(&local);
    return code;
}

/* --- Down, stop, kill ------------------------------------------------------------------------- */

static int signal_run(const struct args *args, int signal_number)
{
    struct local local;
    const struct local_node *node;
    int code = load_node(args, &local, &node);
    if (code != 0)
        return code;
    int rc = local_signal(&local, node, signal_number);
    if (rc == -ESRCH)
        report_message("node %s is not running", node->name);
    else if (rc != 0)
        code = EXIT_OTHER;
    if (code == 0 && args_flag(args, "json"))
        print_local_json(&local);
    local_fini(&local);
    return code;
}

static int stop_run(const struct args *args)
{
    return signal_run(args, SIGTERM);
}

static int kill_run(const struct args *args)
{
    return signal_run(args, SIGKILL);
}

static int remove_entry_cb(const char *path, const struct stat *stat, int flag, struct FTW *ftw)
{
    (void)stat;
    (void)flag;
    (void)ftw;
    return remove(path) == 0 || errno == ENOENT ? 0 : -1;
}

/* Returns false after printing an error. */
static bool remove_tree(const char *path)
{
    if (nftw(path, remove_entry_cb, 16, FTW_DEPTH | FTW_PHYS) == 0 || errno == ENOENT)
        return true;
    report_error(-errno, "cannot remove %s: %s", path, strerror(errno));
    return false;
}

/* Removes the files of a local cluster, and its directory if nothing else is in it. */
static int remove_cluster_files(const struct local *local)
{
    static const char *const files[] = {"map", "map.part", "cluster", "cluster.part"};
    char path[PATH_MAX];
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    size_t count = list_processes(local, all);
    for (size_t i = 0; i < count; i++)
        if (!remove_tree(local_path(local, all[i], "", path)))
            return EXIT_OTHER;
    if (local->secure && !remove_tree(local_path(local, NULL, LOCAL_CA, path)))
        return EXIT_OTHER;
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++)
        unlink(local_path(local, NULL, files[i], path));
    if (rmdir(local->dir) != 0)
        report_message("the directory %s was not removed: %s", local->dir, strerror(errno));
    return 0;
}

static int down_run(const struct args *args)
{
    struct local local;
    int rc = load(local_dir_option(args), &local), code = 0;
    if (args_flag(args, "json"))
        print_json_result(json_object(), false);
    if (rc == -ENOENT)
        return 0;
    if (rc != 0)
        return EXIT_OTHER;
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    size_t count = list_processes(&local, all);
    for (size_t i = count; i-- > 0;) { /* the monitor first */
        rc = local_signal(&local, all[i], args_flag(args, "destroy") ? SIGKILL : SIGTERM);
        if (rc != 0 && rc != -ESRCH)
            code = EXIT_OTHER;
    }
    if (code == 0 && args_flag(args, "destroy"))
        code = remove_cluster_files(&local);
    local_fini(&local);
    return code;
}

static const struct option_spec up_options[] = {
    {"nodes", "N", "Number of nodes in a new cluster, 1 to 48 (default: 3)."},
    {"shards", "N", "Shards (threads) per node in a new cluster, 1 to 16 (default: 1)."},
    {"memory", "SIZE",
     "Memory limit per node in a new cluster (default: 256M plus 256M per shard)."},
    {"segment-size", "SIZE",
     "Size of the log segments in a new cluster, 32M to 256M (default: 32M)."},
    {"secure", NULL,
     "Create a secured cluster, with TLS, grants, audit and encryption. Its CA is in DIR/" LOCAL_CA
     ", and the master keys are in DIR/NODE/" LOCAL_KEY_FILE "."},
    {"etcd", NULL, "Also start etcd (Debian package: etcd-server), and make it the map authority."},
    {"monitor", NULL, "Also start 'kho monitor', and print the URL of its status page."},
    {NULL, NULL, NULL},
};
static const struct option_spec down_options[] = {
    {"destroy", NULL, "Also delete the nodes' data, and the CA of a secured cluster."},
    {NULL, NULL, NULL},
};

const struct command command_local_up = {
    .words = "local up",
    .arguments = "",
    .summary = "Create or restart a cluster on this machine.",
    .details = "Starts the nodes a, b and c on free ports of 127.0.0.1. The ports start at 7701, "
               "or elsewhere if the directory has a non-default name. Data, logs and process ids "
               "are kept in ./kho-local, or in --dir. All other commands use this cluster if no "
               "other is given. Nodes that are already running are left alone.\n\n"
               "Commands on a secured local cluster use its admin's certificate, unless --certs or "
               "KHO_CERTS names another one.",
    .examples = "kho local up\n"
                "kho local up --monitor\n"
                "kho local up --secure\n"
                "kho local up --nodes 5 --dir /tmp/five",
    .options = up_options,
    .run = up_run,
};
const struct command command_local_down = {
    .words = "local down",
    .arguments = "",
    .summary = "Stop the local cluster.",
    .details = "Stops all nodes, etcd and the monitor. The data is kept for the next 'kho local "
               "up', unless --destroy "
               "is given.",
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
    .words_min = 1,
    .words_max = 1,
    .run = stop_run,
};
const struct command command_local_kill = {
    .words = "local kill",
    .arguments = "NODE",
    .summary = "Kill one node (SIGKILL) to simulate a crash.",
    .examples = "kho local kill b",
    .words_min = 1,
    .words_max = 1,
    .run = kill_run,
};
const struct command command_local_start = {
    .words = "local start",
    .arguments = "NODE",
    .summary = "Start one node and send it the current map.",
    .examples = "kho local start b",
    .words_min = 1,
    .words_max = 1,
    .run = start_run,
};
