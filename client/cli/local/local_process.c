/* local_process.c: finds kho-node, starts the nodes of a local cluster as daemons, waits until they
 * serve requests, and signals them.
 *
 * Each node runs in its own session (setsid), with input from /dev/null and output to its log. It
 * is ready when the new part of its log contains "serving on". A process is taken for a node only
 * if /proc shows kho-node running on that node's data directory. It is signalled through a pidfd
 * that was opened before this check, so a process that reuses the id is never signalled. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#include <uv.h>

#include "client/cli/local/local_process.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"
#include "client/ops/base/atomic_file.h"

enum { READY_MS = 30000, STOP_MS = 30000, POLL_MS = 5, LOG_TAIL = 2048 };

/* Looks for kho-node and kho next to this program and then on PATH, and for etcd only on PATH. */
static bool find_program(const char *program, char *path)
{
    ssize_t len = readlink("/proc/self/exe", path, PATH_MAX - 16);
    if (len > 0 && strcmp(program, "etcd") != 0) {
        path[len] = '\0';
        char *slash = strrchr(path, '/');
        if (slash != NULL) {
            strcpy(slash + 1, program);
            if (access(path, X_OK) == 0)
                return true;
        }
    }
    const char *at = getenv("PATH");
    while (at != NULL && *at != '\0') {
        int part = (int)strcspn(at, ":");
        if (snprintf(path, PATH_MAX, "%.*s/%s", part, at, program) < PATH_MAX &&
            access(path, X_OK) == 0)
            return true;
        at += part + (at[part] == ':');
    }
    report_error(-ENOENT, "cannot find %s next to this program or on PATH; %s", program,
                 strcmp(program, "etcd") == 0 ? "install it (Debian: etcd-server)"
                                              : "install it, or build it with -DKHO_NODE=ON");
    return false;
}

static bool is_etcd(const struct local_node *node)
{
    return strcmp(node->name, "etcd") == 0;
}

static bool is_monitor(const struct local_node *node)
{
    return strcmp(node->name, "monitor") == 0;
}

static const char *program_of(const struct local_node *node)
{
    return is_etcd(node) ? "etcd" : is_monitor(node) ? "kho" : "kho-node";
}

static bool has_word(const char *line, ssize_t len, const char *word)
{
    for (const char *at = line; at < line + len; at += strlen(at) + 1)
        if (strcmp(at, word) == 0)
            return true;
    return false;
}

/* Returns true if the process runs the node's program on the node's data directory, or the monitor
 * on the cluster's directory. A zombie has no command line, so it does not match. */
static bool is_node(pid_t pid, const struct local *local, const struct local_node *node)
{
    char path[PATH_MAX], line[PATH_MAX * 2];
    snprintf(path, sizeof path, "/proc/%d/cmdline", (int)pid);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    ssize_t len = read(fd, line, sizeof line - 1);
    close(fd);
    if (len <= 0)
        return false;
    line[len] = '\0';
    const char *slash = strrchr(line, '/');
    if (strcmp(slash != NULL ? slash + 1 : line, program_of(node)) != 0)
        return false;
    if (is_monitor(node))
        return has_word(line, len, "monitor") && has_word(line, len, local->dir);
    return has_word(line, len, local_path(local, node, "data", path));
}

pid_t local_pid(const struct local *local, const struct local_node *node, int *ret_fd)
{
    char path[PATH_MAX], text[16] = "";
    FILE *in = fopen(local_path(local, node, "pid", path), "re");
    if (in == NULL)
        return 0;
    bool read = fgets(text, sizeof text, in) != NULL;
    fclose(in);
    long written = read ? strtol(text, NULL, 10) : 0;
    if (written <= 1 || written > INT_MAX)
        return 0;
    pid_t number = (pid_t)written;
    int fd = (int)syscall(SYS_pidfd_open, number, 0); /* glibc has no wrapper before 2.36 */
    if (fd < 0)
        return 0;
    if (!is_node(number, local, node)) {
        close(fd);
        return 0;
    }
    if (ret_fd != NULL)
        *ret_fd = fd;
    else
        close(fd);
    return number;
}

int local_signal(const struct local *local, const struct local_node *node, int signal_number)
{
    int fd = -1, rc = 0;
    char path[PATH_MAX];
    pid_t pid = local_pid(local, node, &fd);
    if (pid == 0)
        return -ESRCH;
    if (syscall(SYS_pidfd_send_signal, fd, signal_number, NULL, 0) != 0 && errno != ESRCH)
        rc = -errno;
    struct pollfd exit_poll = {.fd = fd, .events = POLLIN};
    if (rc == 0 && poll(&exit_poll, 1, STOP_MS) == 0)
        rc = -ETIMEDOUT;
    close(fd);
    if (rc == 0)
        unlink(local_path(local, node, "pid", path));
    else
        report_message("node %s (process %d) did not exit: %s; see its log, %s", node->name,
                       (int)pid, kho_strerror(rc), local_path(local, node, "log", path));
    return rc;
}

/* --- Starting --------------------------------------------------------------------------------- */

/* One process that is being started. */
struct start {
    size_t progress_lines; /* see log_shows_progress() */
    uv_process_t process;
    const struct local *local;
    const struct local_node *node;
    off_t log_start_offset; /* the size of the log before this start */
    int64_t exit_status;
    int signal_number;
    bool spawned, serving, ended;
};

static void exit_cb(uv_process_t *process, int64_t exit_status, int signal_number)
{
    struct start *start = process->data;
    start->ended = true;
    start->exit_status = exit_status;
    start->signal_number = signal_number;
}

/* Reads the log from the offset `from` as a string. Only the last `size` - 1 bytes are kept. */
static void read_log(const struct start *start, off_t from, char *text, size_t size)
{
    char path[PATH_MAX];
    struct stat stat;
    text[0] = '\0';
    int fd = open(local_path(start->local, start->node, "log", path), O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return;
    if (fstat(fd, &stat) == 0 && stat.st_size - from > (off_t)size - 1)
        from = stat.st_size - ((off_t)size - 1);
    ssize_t len = pread(fd, text, size - 1, from);
    text[len > 0 ? len : 0] = '\0';
    close(fd);
}

static bool log_shows_serving(const struct start *start)
{
    char text[64 << 10];
    read_log(start, start->log_start_offset, text, sizeof text);
    return strstr(text, is_etcd(start->node) ? "ready to serve client requests" : "serving on ") !=
           NULL;
}

/* Returns true if a node has logged the progress of its recovery since the last call. */
static bool log_shows_progress(struct start *start)
{
    char text[64 << 10];
    size_t before = start->progress_lines;
    read_log(start, start->log_start_offset, text, sizeof text);
    start->progress_lines = 0;
    for (const char *at = text; (at = strstr(at, "recovering from the log")) != NULL; at++)
        start->progress_lines++;
    return start->progress_lines > before;
}

static int spawn(uv_loop_t *loop, struct start *start, char **argv, int log, unsigned flags)
{
    uv_stdio_container_t stdio[3] = {
        {.flags = UV_IGNORE},
        {.flags = UV_INHERIT_FD, .data.fd = log},
        {.flags = UV_INHERIT_FD, .data.fd = log},
    };
    uv_process_options_t options = {
        .exit_cb = exit_cb,
        .file = argv[0],
        .args = argv,
        .cwd = start->local->dir,
        .flags = flags,
        .stdio_count = 3,
        .stdio = stdio,
    };
    start->ended = false;
    start->process.data = start;
    return uv_spawn(loop, &start->process, &options);
}

/* Runs a program, such as `kho-node init`, and waits until it exits. */
static int run_and_wait(uv_loop_t *loop, struct start *start, char **argv, int log)
{
    int rc = spawn(loop, start, argv, log, 0);
    if (rc == 0) {
        while (!start->ended)
            uv_run(loop, UV_RUN_ONCE);
        rc = start->exit_status == 0 && start->signal_number == 0 ? 0 : -EIO;
    }
    uv_close((uv_handle_t *)&start->process, NULL);
    uv_run(loop, UV_RUN_NOWAIT);
    return rc;
}

static void sleep_until_next_poll(void)
{
    nanosleep(&(struct timespec){.tv_nsec = POLL_MS * 1000000L}, NULL);
}

static int open_log(struct start *start)
{
    char path[PATH_MAX];
    struct stat stat;
    if (mkdir(local_path(start->local, start->node, "", path), 0755) != 0 && errno != EEXIST)
        return -errno;
    int log = open(local_path(start->local, start->node, "log", path),
                   O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
    if (log < 0)
        return -errno;
    if (fstat(log, &stat) == 0)
        start->log_start_offset = stat.st_size;
    return log;
}

static int write_pid(const struct start *start)
{
    char path[PATH_MAX], text[16];
    int len = snprintf(text, sizeof text, "%d\n", (int)start->process.pid);
    return atomic_file_write(local_path(start->local, start->node, "pid", path), text, (size_t)len);
}

/* Starts a single-member etcd on loopback. */
static int spawn_etcd(uv_loop_t *loop, struct start *start, char *program, const char *data,
                      int log)
{
    char data_dir[PATH_MAX], client[40], peer[40], members[48];
    char flag_name[] = "--name", flag_data[] = "--data-dir", word_kho[] = "kho";
    char flag_client[] = "--listen-client-urls", flag_advertise[] = "--advertise-client-urls";
    char flag_peer[] = "--listen-peer-urls",
         flag_advertise_peer[] = "--initial-advertise-peer-urls";
    char flag_members[] = "--initial-cluster";
    char *run[] = {program, flag_name,      word_kho, flag_data, data_dir, flag_client,
                   client,  flag_advertise, client,   flag_peer, peer,     flag_advertise_peer,
                   peer,    flag_members,   members,  NULL};
    snprintf(data_dir, sizeof data_dir, "%s", data);
    snprintf(client, sizeof client, "http://127.0.0.1:%u", start->node->port);
    snprintf(peer, sizeof peer, "http://127.0.0.1:%u", start->local->etcd_peer);
    snprintf(members, sizeof members, "kho=%s", peer);
    return spawn(loop, start, run, log, UV_PROCESS_DETACHED);
}

static int spawn_monitor(uv_loop_t *loop, struct start *start, char *program, char *address,
                         int log)
{
    char dir[sizeof start->local->dir], word_monitor[] = "monitor", flag_dir[] = "--dir";
    char flag_listen[] = "--listen", flag_interval[] = "--interval", interval[] = "1s";
    char flag_certs[] = "--certs", certs[PATH_MAX];
    char *run[] = {program,       word_monitor, flag_dir,
                   dir,           flag_listen,  address,
                   flag_interval, interval,     start->local->secure ? flag_certs : NULL,
                   certs,         NULL};
    local_path(start->local, NULL, LOCAL_MONITOR_CERTS, certs);
    snprintf(dir, sizeof dir, "%s", start->local->dir);
    return spawn(loop, start, run, log, UV_PROCESS_DETACHED);
}

/* `argv` must have room for two more words and the NULL that ends it. */
static void append_option(char **argv, char *flag, char *value)
{
    while (*argv != NULL)
        argv++;
    argv[0] = flag;
    argv[1] = value;
}

/* Delays all signals, and returns the previous mask. If a signal ended this program after it has
 * started a process but before it has written the pid file, `local down` could not stop that
 * process. uv_spawn() clears the mask in the child. */
static sigset_t block_signals(void)
{
    sigset_t all, previous;
    sigfillset(&all);
    sigprocmask(SIG_BLOCK, &all, &previous);
    return previous;
}

static int start_process(uv_loop_t *loop, struct start *start, char *program)
{
    /* uv_spawn() needs writable strings. */
    char data[PATH_MAX], init_marker[PATH_MAX], address[32];
    char memory[sizeof start->local->memory];
    char size[sizeof start->local->segment_size], shards[16];
    char word_init[] = "init", word_run[] = "run", flag_size[] = "--segment-size";
    char flag_listen[] = "--listen", flag_memory[] = "--memory", flag_shards[] = "--shards";
    char flag_key[] = "--key-file", key[PATH_MAX];
    char *init[10] = {program, word_init, data, flag_size, size, flag_shards, shards};
    char flag_certs[] = "--certs", certs[PATH_MAX];
    char *run[12] = {program, word_run, data, flag_listen, address, flag_memory, memory};
    if (start->local->secure) {
        append_option(run, flag_certs, certs);
        append_option(init, flag_key, key);
        append_option(run, flag_key, key);
    }
    local_path(start->local, start->node, LOCAL_KEY_FILE, key);
    snprintf(certs, sizeof certs, "%s/" LOCAL_NODE_CERTS "/%s", start->local->dir,
             start->node->name);
    snprintf(memory, sizeof memory, "%s", start->local->memory);
    snprintf(size, sizeof size, "%s", start->local->segment_size);
    snprintf(shards, sizeof shards, "%u", start->local->shards);
    snprintf(address, sizeof address, "127.0.0.1:%u", start->node->port);
    local_path(start->local, start->node, "data", data);
    local_path(start->local, start->node, "data/node",
               init_marker); /* `kho-node init` creates this file last */
    int log = open_log(start);
    int rc = log < 0 ? log : 0;
    if (rc == 0 && !is_etcd(start->node) && !is_monitor(start->node) &&
        access(init_marker, F_OK) != 0)
        rc = run_and_wait(loop, start, init, log);
    const sigset_t mask = block_signals();
    if (rc == 0) {
        rc = is_etcd(start->node)      ? spawn_etcd(loop, start, program, data, log)
             : is_monitor(start->node) ? spawn_monitor(loop, start, program, address, log)
                                       : spawn(loop, start, run, log, UV_PROCESS_DETACHED);
        start->spawned = true;
    }
    if (rc == 0)
        rc = write_pid(start);
    sigprocmask(SIG_SETMASK, &mask, NULL);
    if (log >= 0)
        close(log);
    return rc;
}

static void report_log(const struct start *start)
{
    char text[LOG_TAIL], path[PATH_MAX];
    read_log(start, start->log_start_offset, text, sizeof text);
    report_message("node %s did not start; its log %s ends with:", start->node->name,
                   local_path(start->local, start->node, "log", path));
    fprintf(stderr, "%s", text);
}

/* Waits until all processes serve requests, one of them exits, or the timeout expires. A node
 * with a large log reports its progress every few seconds, which restarts the timeout. */
static int wait_serving(uv_loop_t *loop, struct start *starts, size_t count)
{
    double end = seconds_now() + READY_MS / 1000.0;
    for (;;) {
        size_t serving = 0;
        uv_run(loop, UV_RUN_NOWAIT);
        for (size_t i = 0; i < count; i++) {
            if (!starts[i].serving && log_shows_progress(&starts[i]))
                end = seconds_now() + READY_MS / 1000.0;
            starts[i].serving = starts[i].serving || log_shows_serving(&starts[i]);
            if (starts[i].ended || (!starts[i].serving && seconds_now() > end)) {
                report_log(&starts[i]);
                return starts[i].ended ? -EIO : -ETIMEDOUT;
            }
            serving += starts[i].serving;
        }
        if (serving == count)
            return 0;
        sleep_until_next_poll();
    }
}

int local_start(const struct local *local, const struct local_node *const *nodes, size_t count)
{
    char programs[LOCAL_PROCESSES_MAX][PATH_MAX];
    struct start starts[LOCAL_PROCESSES_MAX] = {0};
    uv_loop_t loop;
    size_t started = 0;
    for (size_t i = 0; i < count; i++)
        if (!find_program(program_of(nodes[i]), programs[i]))
            return -ENOENT;
    /* If systemd started this process, the nodes must not inherit its settings for readiness
     * notifications and the journal. */
    unsetenv("NOTIFY_SOCKET");
    unsetenv("JOURNAL_STREAM");
    unsetenv("KHO_CERTS"); /* it may belong to another cluster */
    int rc = uv_loop_init(&loop);
    if (rc < 0)
        return rc;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        if (local_pid(local, nodes[i], NULL) != 0)
            continue;
        struct start *start = &starts[started++];
        start->local = local;
        start->node = nodes[i];
        rc = start_process(&loop, start, programs[i]);
        if (rc != 0)
            report_log(start);
    }
    if (rc == 0)
        rc = wait_serving(&loop, starts, started);
    for (size_t i = 0; i < started; i++)
        if (starts[i].spawned)
            uv_close((uv_handle_t *)&starts[i].process, NULL);
    uv_run(&loop, UV_RUN_DEFAULT);
    uv_loop_close(&loop);
    return rc;
}
