/* local_cluster.c: runs the commands of 'kho local' as child processes. The JSON output of
 * 'status' gives the nodes' addresses and process IDs. A call fails if kho is not found, exits with
 * an error (which it prints itself), or prints unexpected output. */
#include "bench/cluster/local_cluster.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <internal/base/base.h>

/* A node's memory limit covers its buffers, its cache and its index, with a margin for growth. The
 * cache takes an eighth of the limit. */
enum { MEMORY_MB = 384, MEMORY_PER_RECORD = 64, MEMORY_MAX_MB = 4096, CACHE_PART = 8 };
enum { SHARD_MIN_MB = 72, REPLICAS = 3, LOCAL_OPTIONS_MAX = 8 };

/* Looks for kho in this program's directory, and falls back to PATH. */
static void kho_find(char *path, size_t size)
{
    ssize_t len = readlink("/proc/self/exe", path, size - sizeof "/kho");
    if (len > 0) {
        path[len] = '\0';
        char *slash = strrchr(path, '/');
        strcpy(slash != NULL ? slash : path, "/kho");
        if (access(path, X_OK) == 0)
            return;
    }
    snprintf(path, size, "kho");
}

/* Runs a program with its standard output redirected to `out`, or discarded if `out` is -1. Returns
 * its exit code, or -1. */
static int run_program(char *const *argv, int out)
{
    int status;
    pid_t pid = fork();
    if (pid < 0)
        return -1;
    if (pid == 0) {
        /* A signal that stops the benchmark must not interrupt the shutdown of the nodes. */
        if (strcmp(argv[2], "down") == 0) {
            signal(SIGINT, SIG_IGN);
            signal(SIGTERM, SIG_IGN);
            signal(SIGHUP, SIG_IGN);
        }
        dup2(out >= 0 ? out : open("/dev/null", O_WRONLY | O_CLOEXEC), STDOUT_FILENO);
        execvp(argv[0], argv);
        fprintf(stderr, "kho-bench: cannot run %s: %s\n", argv[0], strerror(errno));
        _exit(127);
    }
    while (waitpid(pid, &status, 0) < 0)
        if (errno != EINTR)
            return -1;
    return WIFEXITED(status) ? WEXITSTATUS(status) : -1;
}

/* Runs 'kho local VERB --dir DIR [OPTION...]'. `options` ends with NULL. */
static int local_run(struct local_cluster *local, char *verb, char *const *options, int out)
{
    char words[2][8] = {"local", "--dir"};
    char *argv[5 + LOCAL_OPTIONS_MAX + 1] = {local->kho, words[0], verb, words[1], local->dir};
    for (size_t i = 0; i < LOCAL_OPTIONS_MAX && options[i] != NULL; i++)
        argv[5 + i] = options[i];
    return run_program(argv, out);
}

/* Adds one element of the "nodes" array in the output of 'kho local status' to `local`. */
static int status_parse_node(struct local_cluster *local, const json_t *node)
{
    const char *name = json_string_value(json_object_get(node, "name"));
    const json_t *pid = json_object_get(node, "pid");
    if (name == NULL || !json_is_integer(pid) || local->node_count == LOCAL_NODES_MAX)
        return -1;
    snprintf(local->nodes[local->node_count].name, sizeof local->nodes[0].name, "%s", name);
    local->nodes[local->node_count++].pid = (pid_t)json_integer_value(pid);
    return 0;
}

static int status_parse(struct local_cluster *local, const json_t *root)
{
    const char *cluster = json_string_value(json_object_get(root, "cluster"));
    const json_t *nodes = json_object_get(root, "nodes");
    if (cluster == NULL || strlen(cluster) >= sizeof local->cluster || json_array_size(nodes) == 0)
        return -1;
    memcpy(local->cluster, cluster, strlen(cluster) + 1);
    local->node_count = 0;
    for (size_t i = 0; i < json_array_size(nodes); i++)
        if (status_parse_node(local, json_array_get(nodes, i)) != 0)
            return -1;
    return 0;
}

/* Reads the status of the nodes. It uses a temporary file instead of a pipe, because the output can
 * have any length. */
static int local_read_status(struct local_cluster *local)
{
    json_error_t error;
    int rc = -1;
    FILE *file = tmpfile();
    if (file == NULL)
        return -1;
    char verb[] = "status", json[] = "--json";
    if (local_run(local, verb, (char *[]){json, NULL}, fileno(file)) == 0) {
        rewind(file);
        json_t *root = json_loadf(file, 0, &error);
        rc = root != NULL ? status_parse(local, root) : -1;
        json_decref(root);
    }
    fclose(file);
    if (rc != 0)
        fprintf(stderr, "kho-bench: '%s local status --dir %s --json' did not list the nodes\n",
                local->kho, local->dir);
    return rc;
}

/* The default is /var/tmp because /tmp may be in memory, where direct I/O does not work. */
const char *local_cluster_parent(const char *parent)
{
    if (parent != NULL)
        (void)mkdir(parent, 0777); /* If this fails, the first use of the directory reports why. */
    else
        parent = getenv("TMPDIR");
    return parent == NULL || parent[0] == '\0' ? "/var/tmp" : parent;
}

static int temp_dir_create(struct local_cluster *local, const char *parent)
{
    parent = local_cluster_parent(parent);
    snprintf(local->dir, sizeof local->dir, "%s/kho-bench-XXXXXX", parent);
    if (mkdtemp(local->dir) == NULL) {
        fprintf(
            stderr,
            "kho-bench: cannot create a directory in %s: %s; choose another location with --dir\n",
            parent, strerror(errno));
        return -1;
    }
    return 0;
}

static uint64_t memory_wanted_mb(uint64_t records, uint64_t cached_bytes)
{
    return MEMORY_MB + records * MEMORY_PER_RECORD / 1000000 +
           kho_min(cached_bytes * CACHE_PART / 1000000, MEMORY_MAX_MB);
}

char *local_cluster_memory(char *to, uint64_t records, uint64_t cached_bytes)
{
    sprintf(to, "%" PRIu64 "M", memory_wanted_mb(records, cached_bytes));
    return to;
}

char *local_cluster_memory_share(char *to, unsigned nodes, unsigned shards, uint64_t records,
                                 uint64_t cached_bytes)
{
    uint64_t machine_mb = (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE) >> 20;
    uint64_t share_mb = machine_mb / 4 * 3 / nodes, min_mb = (uint64_t)shards * SHARD_MIN_MB;
    uint64_t copies = kho_min(nodes, REPLICAS);
    uint64_t wanted_mb = memory_wanted_mb(records * copies / nodes, cached_bytes * copies / nodes);
    if (share_mb < min_mb) {
        fprintf(stderr,
                "kho-bench: the local nodes need at least %" PRIu64 " MiB of memory, which is more "
                "than three quarters of this machine's %" PRIu64
                " MiB; lower --local or --shards\n",
                nodes * min_mb, machine_mb);
        return NULL;
    }
    sprintf(to, "%" PRIu64 "M", kho_min(kho_max(wanted_mb, min_mb), share_mb));
    return to;
}

/* Issues the certificate of LOCAL_SERVICE from the CA that 'kho local up --secure' has created. */
static int service_issue(struct local_cluster *local)
{
    char ca[sizeof local->dir + 8],
        words[5][8] = {"cert", "issue", "service", LOCAL_SERVICE, "--ca"};
    snprintf(ca, sizeof ca, "%s/pki", local->dir);
    snprintf(local->admin_path, sizeof local->admin_path, "%s/admin/local", ca);
    snprintf(local->service_path, sizeof local->service_path, "%s/service/" LOCAL_SERVICE, ca);
    local->admin_certs = local->admin_path;
    local->service_certs = local->service_path;
    return run_program(
        (char *[]){local->kho, words[0], words[1], words[2], words[3], words[4], ca, NULL}, -1);
}

int local_cluster_equip(struct local_cluster *local, char *name, char *key_file, char *certs)
{
    char ca[sizeof local->dir + 8],
        words[7][8] = {"key", "add", "cert", "issue", "node", "--ca", "--out"};
    snprintf(ca, sizeof ca, "%s/pki", local->dir);
    char *add[] = {local->kho, words[0], words[1], key_file, NULL};
    char *issue[] = {local->kho, words[2], words[3], words[4], name,
                     words[5],   ca,       words[6], certs,    NULL};
    return run_program(add, -1) == 0 && run_program(issue, -1) == 0 ? 0 : -1;
}

struct collections local_cluster_collection(const struct local_cluster *local,
                                            const char *const *name)
{
    bool secure = local->admin_certs != NULL;
    return (struct collections){.seeds = local->cluster,
                                .certs = local->admin_certs,
                                .service = secure ? LOCAL_SERVICE : NULL,
                                .names = name,
                                .count = 1,
                                .audit = secure};
}

int local_cluster_up(struct local_cluster *local, const char *parent, unsigned nodes,
                     unsigned shards, const char *memory, const struct security_options *security)
{
    char verb[] = "up", words[7][16] = {"--memory", "", "--nodes", "", "--shards", "", "--secure"};
    char *options[LOCAL_OPTIONS_MAX + 1] = {words[0], words[1], words[2],
                                            words[3], words[4], words[5]};
    if (security->secure)
        options[6] = words[6];
    *local = (struct local_cluster){.node_count = 0};
    kho_find(local->kho, sizeof local->kho);
    if (temp_dir_create(local, parent) != 0)
        return -1;
    local->up = true;
    snprintf(words[1], sizeof words[1], "%s", memory);
    snprintf(words[3], sizeof words[3], "%u", nodes);
    snprintf(words[5], sizeof words[5], "%u", shards);
    int rc = local_run(local, verb, options, -1);
    if (rc != 0)
        fprintf(
            stderr,
            "kho-bench: cannot start the local nodes: '%s local up --dir %s' exited with code %d\n",
            local->kho, local->dir, rc);
    if (rc == 0)
        rc = local_read_status(local);
    if (rc == 0 && security->secure)
        rc = service_issue(local);
    if (rc != 0)
        local_cluster_down(local, false);
    return rc == 0 ? 0 : -1;
}

/* Runs 'kho local VERB' for one node. Returns 0 or -1. */
static int node_run(struct local_cluster *local, char *verb, size_t node)
{
    char name[sizeof local->nodes[node].name];
    KHO_ASSERT(node < local->node_count);
    memcpy(name, local->nodes[node].name, sizeof name);
    return local_run(local, verb, (char *[]){name, NULL}, -1) == 0 ? 0 : -1;
}

int local_cluster_kill(struct local_cluster *local, size_t node)
{
    char verb[] = "kill";
    return node_run(local, verb, node);
}

int local_cluster_start(struct local_cluster *local, size_t node)
{
    char verb[] = "start";
    return node_run(local, verb, node) == 0 ? local_read_status(local) : -1;
}

struct process_usage local_cluster_usage(const struct local_cluster *local)
{
    struct process_usage sum = {.cpu_seconds = 0};
    for (size_t i = 0; i < local->node_count; i++) {
        struct process_usage usage;
        if (process_usage(local->nodes[i].pid, &usage) != 0)
            continue;
        sum.cpu_seconds += usage.cpu_seconds;
        sum.rss_bytes += usage.rss_bytes;
    }
    return sum;
}

void local_cluster_down(struct local_cluster *local, bool keep)
{
    if (!local->up)
        return;
    char verb[] = "down", destroy[] = "--destroy";
    local->up = false;
    if (local_run(local, verb, (char *[]){keep ? NULL : destroy, NULL}, -1) != 0)
        fprintf(stderr,
                "kho-bench: the nodes in %s may still be running; stop them with 'kho local down "
                "--dir %s'\n",
                local->dir, local->dir);
    else if (keep)
        fprintf(stderr,
                "kho-bench: kept the nodes' data; restart the nodes with 'kho local up --dir %s'\n",
                local->dir);
    else
        rmdir(local->dir);
}
