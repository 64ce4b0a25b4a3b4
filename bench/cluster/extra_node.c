/* churn_node.c: 'kho-node init', then 'kho-node run' on a port that was free a moment ago. What it
 * says goes to a file beside its data. */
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

static pid_t begin(char *const *argv, const char *log)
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

/* On loopback, as text. */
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

int churn_node_start(struct churn_node *node, const char *dir, const char *name, unsigned shards,
                     const char *memory)
{
    char program[4096], log[4300], data[4300], room[32], count[16];
    char words[5][12] = {"init", "run", "--shards", "--listen", "--memory"};
    int status = -1;
    *node = (struct churn_node){.pid = 0};
    program_find(program, sizeof program);
    snprintf(node->folder, sizeof node->folder, "%s/%s", dir, name);
    snprintf(log, sizeof log, "%s/log", node->folder);
    snprintf(data, sizeof data, "%s/data", node->folder);
    snprintf(room, sizeof room, "%s", memory);
    snprintf(count, sizeof count, "%u", shards);
    if (mkdir(node->folder, 0755) != 0 ||
        address_choose(node->address, sizeof node->address) != 0) {
        fprintf(stderr, "kho-bench: a further node in %s: %s\n", node->folder, strerror(errno));
        return -1;
    }
    pid_t pid = begin((char *[]){program, words[0], data, words[2], count, NULL}, log);
    if (pid > 0)
        while (waitpid(pid, &status, 0) < 0 && errno == EINTR)
            continue;
    if (pid < 0 || !WIFEXITED(status) || WEXITSTATUS(status) != 0) {
        fprintf(stderr, "kho-bench: '%s init %s' failed\n", program, data);
        return -1;
    }
    node->pid = begin(
        (char *[]){program, words[1], data, words[3], node->address, words[4], room, NULL}, log);
    if (node->pid < 0) {
        fprintf(stderr, "kho-bench: can't start a node: %s\n", strerror(errno));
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

void churn_node_stop(struct churn_node *node, bool keep)
{
    if (node->pid > 0) {
        kill(node->pid, SIGKILL);
        waitpid(node->pid, NULL, 0);
    }
    node->pid = 0;
    if (node->folder[0] != '\0' && !keep)
        nftw(node->folder, entry_remove, 16, FTW_DEPTH | FTW_PHYS);
    node->folder[0] = '\0';
}
