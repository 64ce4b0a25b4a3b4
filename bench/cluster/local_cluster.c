/* local_cluster.c: runs the commands of 'kho local' as child processes. The JSON output of
 * 'status' gives the nodes' addresses and process IDs. A call fails if kho is not found, exits with
 * an error (which it prints itself), or prints unexpected output. */
#include "bench/cluster/local_cluster.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <jansson.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <internal/base/base.h>

#include "bench/util/message.h"

/* A node's memory limit covers its buffers, its cache and its index, with a margin for growth. The
 * cache takes an eighth of the limit. */
enum { MEMORY_MB = 384, MEMORY_PER_RECORD = 64, MEMORY_MAX_MB = 4096, CACHE_PART = 8 };
enum { SHARD_MIN_MB = 72, REPLICAS = 3 };

/* --- Programs --------------------------------------------------------------------------------- */

/* A command line. It ends at the first NULL. */
#define WORDS(...) ((const char *const[]){__VA_ARGS__, NULL})

struct number {
    char text[24];
};

static struct number number(uint64_t value)
{
    struct number result;
    snprintf(result.text, sizeof result.text, "%" PRIu64, value);
    return result;
}

/* Replaces this process with a program, preferably the one in the directory of kho-bench. */
_Noreturn static void execute(const char *const *words)
{
    char self[PATH_MAX] = "", path[2 * PATH_MAX];
    if (readlink("/proc/self/exe", self, sizeof self - 1) > 0) {
        snprintf(path, sizeof path, "%s/%s", dirname(self), words[0]);
        execv(path, (char *const *)words);
    }
    execvp(words[0], (char *const *)words);
    warn("cannot run %s", words[0]);
    _exit(127);
}

/* Runs a program with its standard output redirected to `out`, or discarded if that is NULL. */
static int run(const char *const *words, FILE *out)
{
    int status = -1;
    pid_t pid = fork();
    if (pid == 0) {
        /* A signal that stops the benchmark must not interrupt the shutdown of the nodes. */
        if (strcmp(words[2], "down") == 0) {
            signal(SIGINT, SIG_IGN);
            signal(SIGTERM, SIG_IGN);
            signal(SIGHUP, SIG_IGN);
        }
        dup2(out != NULL ? fileno(out) : open("/dev/null", O_WRONLY | O_CLOEXEC), STDOUT_FILENO);
        execute(words);
    }
    while (pid > 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR)
        continue;
    return status == 0 ? 0 : fail("'%s %s %s' failed", words[0], words[1], words[2]);
}

/* --- The members ------------------------------------------------------------------------------ */

static bool status_parse(struct local_cluster *local, json_t *root)
{
    const char *cluster, *name;
    json_t *nodes;
    if (json_unpack(root, "{s:s, s:o}", "cluster", &cluster, "nodes", &nodes) != 0)
        return false;
    snprintf(local->cluster, sizeof local->cluster, "%s", cluster);
    for (size_t i = 0; i < local->node_count; i++) {
        struct local_node *node = &local->nodes[i];
        if (json_unpack(json_array_get(nodes, i), "{s:s, s:i}", "name", &name, "pid", &node->pid) !=
            0)
            return false;
        snprintf(node->name, sizeof node->name, "%s", name);
    }
    return true;
}

/* It uses a temporary file instead of a pipe, because the output can have any length. */
static int status_read(struct local_cluster *local)
{
    FILE *file = tmpfile();
    if (file == NULL)
        return fail("cannot create a temporary file: %s", strerror(errno));
    int error = run(WORDS("kho", "local", "status", "--dir", local->dir, "--json"), file);
    rewind(file);
    json_t *root = json_loadf(file, 0, NULL);
    if (error == 0 && !status_parse(local, root))
        error = fail("'kho local status --dir %s --json' did not list the nodes", local->dir);
    json_decref(root);
    fclose(file);
    return error;
}

int local_cluster_size_memory(struct local_cluster *local, uint64_t records, uint64_t cached_bytes)
{
    uint64_t nodes = local->node_count, copies = kho_min(nodes, REPLICAS);
    uint64_t machine_mb = (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE) >> 20;
    uint64_t share_mb = machine_mb / 4 * 3 / nodes, min_mb = local->shards * SHARD_MIN_MB;
    uint64_t wanted_mb =
        MEMORY_MB + records * copies / nodes * MEMORY_PER_RECORD / 1000000 +
        kho_min(cached_bytes * copies / nodes * CACHE_PART / 1000000, MEMORY_MAX_MB);
    if (share_mb < min_mb)
        return fail("the local nodes need at least %" PRIu64 " MiB of memory, which is more than "
                    "three quarters of this machine's %" PRIu64 " MiB; lower --local or --shards",
                    nodes * min_mb, machine_mb);
    local->memory_bytes = kho_min(kho_max(wanted_mb, min_mb), share_mb) << 20;
    return 0;
}

int local_cluster_up(struct local_cluster *local, const char *parent)
{
    if (parent != NULL)
        (void)mkdir(parent, 0777); /* If this fails, the next call reports why. */
    if (scratch_create(parent, local->dir) != 0)
        return -1;
    local->up = true;
    snprintf(local->ca, PATH_MAX, "%s/pki", local->dir);
    snprintf(local->admin_certs, PATH_MAX, "%s/pki/admin/local", local->dir);
    snprintf(local->service_certs, PATH_MAX, "%s/pki/service/" LOCAL_SERVICE, local->dir);
    const struct number nodes = number(local->node_count), shards = number(local->shards);
    const struct number memory = number(local->memory_bytes);
    int error =
        run(WORDS("kho", "local", "up", "--dir", local->dir, "--nodes", nodes.text, "--shards",
                  shards.text, "--memory", memory.text, local->secure ? "--secure" : NULL),
            NULL);
    if (error == 0 && local->secure)
        error =
            run(WORDS("kho", "cert", "issue", "service", LOCAL_SERVICE, "--ca", local->ca), NULL);
    return error == 0 ? status_read(local) : error;
}

int local_cluster_kill(struct local_cluster *local, size_t node)
{
    KHO_ASSERT(node < local->node_count);
    return run(WORDS("kho", "local", "kill", "--dir", local->dir, local->nodes[node].name), NULL);
}

int local_cluster_start(struct local_cluster *local, size_t node)
{
    KHO_ASSERT(node < local->node_count);
    if (run(WORDS("kho", "local", "start", "--dir", local->dir, local->nodes[node].name), NULL) !=
        0)
        return -1;
    return status_read(local);
}

void local_cluster_down(struct local_cluster *local, bool keep)
{
    if (!local->up)
        return;
    local->up = false;
    for (size_t i = 0; i < local->standby_count; i++) {
        kill(local->standbys[i].pid, SIGKILL);
        waitpid(local->standbys[i].pid, NULL, 0);
    }
    if (run(WORDS("kho", "local", "down", "--dir", local->dir), NULL) != 0)
        warnx("the nodes may still be running; stop them with 'kho local down --dir %s'",
              local->dir);
    else if (keep)
        warnx("kept the nodes' data; restart the nodes with 'kho local up --dir %s'", local->dir);
    else
        scratch_remove(local->dir);
}

/* --- Standbys --------------------------------------------------------------------------------- */

/* Finds a free loopback port and formats its address into `to`. */
static int address_choose(char *to, size_t size)
{
    struct sockaddr_in in = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof in;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    int rc = fd >= 0 && bind(fd, (struct sockaddr *)&in, sizeof in) == 0 &&
                     getsockname(fd, (struct sockaddr *)&in, &len) == 0
                 ? 0
                 : -1;
    if (fd >= 0)
        close(fd);
    snprintf(to, size, "127.0.0.1:%u", (unsigned)ntohs(in.sin_port));
    return rc;
}

int local_cluster_add_standby(struct local_cluster *local)
{
    KHO_ASSERT(local->standby_count < LOCAL_STANDBYS_MAX);
    struct local_node *node = &local->standbys[local->standby_count];
    const struct number shards = number(local->shards), memory = number(local->memory_bytes);
    char data[PATH_MAX], key[PATH_MAX], certs[PATH_MAX], log[PATH_MAX];
    snprintf(node->name, sizeof node->name, "standby-%zu", local->standby_count + 1);
    snprintf(data, sizeof data, "%s/%.63s.data", local->dir, node->name);
    snprintf(key, sizeof key, "%s/%.63s.key", local->dir, node->name);
    snprintf(certs, sizeof certs, "%s/pki/node/%.63s", local->dir, node->name);
    snprintf(log, sizeof log, "%s/%.63s.log", local->dir, node->name);
    if (local->secure &&
        (run(WORDS("kho", "key", "add", key), NULL) != 0 ||
         run(WORDS("kho", "cert", "issue", "node", node->name, "--ca", local->ca), NULL) != 0))
        return -1;
    if (run(WORDS("kho-node", "init", data, "--shards", shards.text), NULL) != 0)
        return -1;
    pid_t parent = getpid();
    if (address_choose(node->address, sizeof node->address) != 0 || (node->pid = fork()) < 0)
        return fail("cannot start a standby node: %s", strerror(errno));
    if (node->pid > 0) {
        local->standby_count++;
        return 0;
    }
    dup2(open(log, O_WRONLY | O_CREAT | O_CLOEXEC, 0644), STDERR_FILENO);
    dup2(STDERR_FILENO, STDOUT_FILENO);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != parent)
        _exit(1);
    execute(WORDS("kho-node", "run", data, "--listen", node->address, "--memory", memory.text,
                  local->secure ? "--certs" : NULL, certs, "--key-file", key));
}
