/* extra_node.c: runs 'kho-node init', then 'kho-node run' on a port that was free a moment earlier.
 * The node's output goes to a log file next to its data. */
#include "bench/cluster/extra_node.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

static void program_find(char *path, size_t size)
{
    ssize_t len = readlink("/proc/self/exe", path, size - sizeof "/kho-node");
    char *slash = NULL;
    if (len > 0) {
        path[len] = '\0';
        slash = strrchr(path, '/');
    }
    if (slash != NULL)
        strcpy(slash, "/kho-node");
    if (slash == NULL || access(path, X_OK) != 0)
        snprintf(path, size, "kho-node");
}

static pid_t spawn(char *const *argv, const char *log)
{
    pid_t parent = getpid(), pid = fork();
    if (pid != 0)
        return pid;
    int out = open(log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
    dup2(out, STDOUT_FILENO);
    dup2(out, STDERR_FILENO);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() == parent)
        execvp(argv[0], argv);
    _exit(127);
}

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

int extra_node_start(struct extra_node *node, struct local_cluster *local, const char *name,
                     unsigned shards, const char *memory)
{
    char program[4096], log[4300], data[4300], key[4300], certs[4300], memory_text[32], count[16];
    char words[7][12] = {"init",     "run",     "--shards",  "--listen",
                         "--memory", "--certs", "--key-file"};
    bool secure = local->admin_certs != NULL;
    int status = -1;
    *node = (struct extra_node){.pid = 0};
    program_find(program, sizeof program);
    snprintf(node->dir, sizeof node->dir, "%s/%s", local->dir, name);
    snprintf(key, sizeof key, "%s/master-key", node->dir);
    snprintf(certs, sizeof certs, "%s/certs", node->dir);
    snprintf(log, sizeof log, "%s/log", node->dir);
    snprintf(data, sizeof data, "%s/data", node->dir);
    snprintf(memory_text, sizeof memory_text, "%s", memory);
    snprintf(count, sizeof count, "%u", shards);
    if (mkdir(node->dir, 0755) != 0 || address_choose(node->address, sizeof node->address) != 0) {
        fprintf(stderr, "kho-bench: cannot set up a standby node in %s: %s\n", node->dir,
                strerror(errno));
        return -1;
    }
    if (secure && local_cluster_equip(local, strrchr(node->dir, '/') + 1, key, certs) != 0) {
        fprintf(stderr, "kho-bench: cannot create the keys of a standby node in %s\n", node->dir);
        return -1;
    }
    pid_t pid = spawn((char *[]){program, words[0], data, words[2], count, NULL}, log);
    if (pid > 0)
        while (waitpid(pid, &status, 0) < 0 && errno == EINTR)
            continue;
    if (pid < 0 || !WIFEXITED(status) || WEXITSTATUS(status) != 0) {
        fprintf(stderr, "kho-bench: cannot initialise a standby node: '%s init %s' failed\n",
                program, data);
        return -1;
    }
    node->pid = spawn((char *[]){program, words[1], data, words[3], node->address, words[4],
                                 memory_text, secure ? words[5] : NULL, certs, words[6], key, NULL},
                      log);
    if (node->pid < 0) {
        fprintf(stderr, "kho-bench: cannot start a standby node: %s\n", strerror(errno));
        node->pid = 0;
        return -1;
    }
    return 0;
}

static int entry_remove(const char *path, const struct stat *stat, int type, struct FTW *at)
{
    (void)stat;
    (void)type;
    (void)at;
    return remove(path);
}

void extra_node_stop(struct extra_node *node, bool keep)
{
    if (node->pid > 0) {
        kill(node->pid, SIGKILL);
        waitpid(node->pid, NULL, 0);
    }
    node->pid = 0;
    if (node->dir[0] != '\0' && !keep)
        nftw(node->dir, entry_remove, 16, FTW_DEPTH | FTW_PHYS);
    node->dir[0] = '\0';
}
