/* process.c: finds kho-node, starts the nodes of a local cluster as daemons, waits until they
 * serve requests, and signals them.
 *
 * Each node runs in its own session (setsid), with input from /dev/null and output to its log. It
 * is ready when the new part of its log contains "serving on". A process is taken for a node only
 * if /proc shows kho-node running on that node's data directory. It is signalled through a pidfd
 * that was opened before this check, so a process that reuses the id is never signalled. */
#include <errno.h>
#include <fcntl.h>
#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/resources.h>
#include <kho/kho.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>
#include <uv.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/local/process.h"

enum { ADDRESS_SIZE = sizeof "127.0.0.1:4294967295" };
enum { GATEWAY_MB_MIN = 256, GATEWAY_MB_MAX = 3072 }; /* the minimum and default of kho-s3 */
enum { READY_MS = 30000, STOP_MS = 30000, POLL_MS = 5, LOG_TAIL = 2048 };

/* Looks for kho's programs next to this program and then on PATH, and for etcd only on PATH. */
static bool find_program(const char *program, char *path, struct ops_error *error)
{
    /* The 16 spare bytes leave room for the name of the other program. */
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

    ops_fail(error, -ENOENT, "cannot find %s next to this program or on PATH; %s", program,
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

static bool is_gateway(const struct local_node *node)
{
    return strcmp(node->name, LOCAL_GATEWAY) == 0;
}

static const char *program_of(const struct local_node *node)
{
    if (is_gateway(node))
        return "kho-s3";
    return is_etcd(node) ? "etcd" : is_monitor(node) ? "kho-agent" : "kho-node";
}

static bool has_word(const char *line, ssize_t len, const char *word)
{
    for (const char *at = line; at < line + len; at += strlen(at) + 1)
        if (strcmp(at, word) == 0)
            return true;
    return false;
}

/* Returns true if the process runs the node's program on the node's data directory, or the monitor
 * or the gateway on the cluster's directory. A zombie has no command line, so it does not match. */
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

    /* The arguments are separated by NULs, so as a string `line` is only the program's path. */
    const char *slash = strrchr(line, '/');
    if (strcmp(slash != NULL ? slash + 1 : line, program_of(node)) != 0)
        return false;
    if (local_is_client(local, node))
        return has_word(line, len, is_monitor(node) ? "monitor" : "serve") &&
               has_word(line, len, local->dir);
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

    /* Open the pidfd before the check, so that it cannot refer to a later process with this id. */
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

int local_signal(const struct local *local, const struct local_node *node, int signal_number,
                 struct ops_error *error)
{
    int fd = -1, rc = 0;
    char path[PATH_MAX];
    pid_t pid = local_pid(local, node, &fd);
    if (pid == 0)
        return ops_fail(error, -ESRCH, "node %s is not running", node->name);

    if (syscall(SYS_pidfd_send_signal, fd, signal_number, NULL, 0) != 0 && errno != ESRCH)
        rc = -errno;

    /* A pidfd becomes readable when its process exits. */
    struct pollfd exit_poll = {.fd = fd, .events = POLLIN};
    if (rc == 0 && TEMP_FAILURE_RETRY(poll(&exit_poll, 1, STOP_MS)) == 0)
        rc = -ETIMEDOUT;
    close(fd);

    if (rc == 0)
        unlink(local_path(local, node, "pid", path));
    else
        rc = ops_fail(error, OPS_EFAILED, "node %s (process %d) did not exit: %s; see its log, %s",
                      node->name, (int)pid, kho_strerror(rc), local_path(local, node, "log", path));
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

static int spawn(uv_loop_t *loop, struct start *start, const char **argv, int log, unsigned flags)
{
    uv_stdio_container_t stdio[3] = {
        {.flags = UV_IGNORE},
        {.flags = UV_INHERIT_FD, .data.fd = log},
        {.flags = UV_INHERIT_FD, .data.fd = log},
    };
    uv_process_options_t options = {
        .exit_cb = exit_cb,
        .file = argv[0],
        .args = (char **)argv, /* libuv does not write to them */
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
static int run_and_wait(uv_loop_t *loop, struct start *start, const char **argv, int log)
{
    int rc = spawn(loop, start, argv, log, 0);
    if (rc == 0) {
        while (!start->ended)
            uv_run(loop, UV_RUN_ONCE);
        rc = start->exit_status == 0 && start->signal_number == 0 ? 0 : OPS_EFAILED;
    }
    uv_close((uv_handle_t *)&start->process, NULL);
    uv_run(loop, UV_RUN_NOWAIT);
    return rc;
}

static int open_log(struct start *start)
{
    char path[PATH_MAX];
    struct stat stat;
    int rc = directory_create_with_mode(local_path(start->local, start->node, "", path), 0755);
    if (rc != 0)
        return rc;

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

/* Starts a daemon, and delays signals until its pid file is written. If a signal ended this program
 * before that, `local down` could not stop the daemon. For the same reason, it kills the daemon if
 * the file cannot be written. uv_spawn() clears the mask in the child. */
static int spawn_daemon(uv_loop_t *loop, struct start *start, const char **argv, int log)
{
    sigset_t all, previous;
    sigfillset(&all);
    sigdelset(&all, SIGCHLD); /* The loop needs SIGCHLD to learn that a process has exited. */
    sigprocmask(SIG_BLOCK, &all, &previous);

    int rc = spawn(loop, start, argv, log, UV_PROCESS_DETACHED);

    /* libuv's handle must be closed even if the spawn has failed. */
    start->spawned = true;
    if (rc == 0 && (rc = write_pid(start)) != 0) {
        uv_process_kill(&start->process, SIGKILL);
        while (!start->ended)
            uv_run(loop, UV_RUN_ONCE);
    }

    sigprocmask(SIG_SETMASK, &previous, NULL);
    return rc;
}

/* Starts a single-member etcd on loopback. */
static int spawn_etcd(uv_loop_t *loop, struct start *start, const char *program, int log)
{
    char data[PATH_MAX], client[40], peer[40], members[48];
    local_path(start->local, start->node, "data", data);
    snprintf(client, sizeof client, "http://127.0.0.1:%u", start->node->port);
    snprintf(peer, sizeof peer, "http://127.0.0.1:%u", start->local->etcd_peer);
    snprintf(members, sizeof members, "kho=%s", peer);

    const char *argv[] = {program, "--name",
                          "kho",   "--data-dir",
                          data,    "--listen-client-urls",
                          client,  "--advertise-client-urls",
                          client,  "--listen-peer-urls",
                          peer,    "--initial-advertise-peer-urls",
                          peer,    "--initial-cluster",
                          members, NULL};
    return spawn_daemon(loop, start, argv, log);
}

/* Returns `option` if the cluster is secured, else NULL, which ends the argv array early. */
static const char *if_secure(const struct start *start, const char *option)
{
    return start->local->secure ? option : NULL;
}

/* Writes the address on which a node or the gateway listens. A container's published
 * ports do not arrive at its loopback address. */
static void listen_address(const struct start *start, char ret_address[ADDRESS_SIZE])
{
    snprintf(ret_address, ADDRESS_SIZE, "%s:%u", start->local->published ? "0.0.0.0" : "127.0.0.1",
             start->node->port);
}

/* Returns the option that allows plain HTTP on that address, or NULL if none is needed. A published
 * cluster is secured, so this may follow if_secure(). */
static const char *plain_http_option(const struct start *start)
{
    return start->local->published ? "--insecure" : NULL;
}

/* The status page has no password, so it stays on loopback even in a published cluster. */
static int spawn_monitor(uv_loop_t *loop, struct start *start, const char *program, int log)
{
    char address[ADDRESS_SIZE], certs[PATH_MAX];
    snprintf(address, sizeof address, "127.0.0.1:%u", start->node->port);
    local_path(start->local, NULL, LOCAL_MONITOR_CERTS, certs);

    const char *argv[] = {program, "monitor",    "--dir", start->local->dir,           "--listen",
                          address, "--interval", "1s",    if_secure(start, "--certs"), certs,
                          NULL};
    return spawn_daemon(loop, start, argv, log);
}

static int spawn_gateway(uv_loop_t *loop, struct start *start, const char *program, int log)
{
    char address[ADDRESS_SIZE], keys[PATH_MAX], certs[PATH_MAX], memory[24];
    listen_address(start, address);
    local_path(start->local, start->node, LOCAL_ACCESS_KEYS, keys);
    local_path(start->local, NULL, LOCAL_GATEWAY_CERTS, certs);

    /* By default, the gateway takes up to half of the memory, but here the nodes need it too. */
    uint64_t memory_mb = resources_memory_share((uint64_t)GATEWAY_MB_MAX << 20, 25) >> 20;
    snprintf(memory, sizeof memory, "%uM", (unsigned)kho_max(memory_mb, GATEWAY_MB_MIN));

    /* An option that does not apply is NULL, which ends the list there. */
    const char *argv[] = {program,
                          "serve",
                          "--dir",
                          start->local->dir,
                          "--listen",
                          address,
                          "--access-keys",
                          keys,
                          "--memory",
                          memory,
                          if_secure(start, "--certs"),
                          certs,
                          plain_http_option(start),
                          NULL};
    return spawn_daemon(loop, start, argv, log);
}

static int spawn_node(uv_loop_t *loop, struct start *start, const char *program, int log)
{
    const struct local *local = start->local;
    char data[PATH_MAX], marker[PATH_MAX], key[PATH_MAX], certs[PATH_MAX], address[ADDRESS_SIZE],
        shards[16];
    local_path(local, start->node, "data", data);
    local_path(local, start->node, "data/node", marker); /* `kho-node init` creates it last */
    local_path(local, start->node, LOCAL_KEY_FILE, key);
    snprintf(certs, sizeof certs, "%s/" LOCAL_NODE_CERTS "/%s", local->dir, start->node->name);
    listen_address(start, address);
    snprintf(shards, sizeof shards, "%u", local->shards);

    /* In both commands, an option that does not apply is NULL, which ends the list there. */
    const char *init[] = {program,
                          "init",
                          data,
                          "--segment-size",
                          local->segment_size,
                          "--shards",
                          shards,
                          if_secure(start, "--key-file"),
                          key,
                          NULL};

    const char *audit_option = local->audit_max != NULL ? "--audit-max" : NULL;
    const char *run[] = {program,
                         "run",
                         data,
                         "--listen",
                         address,
                         "--memory",
                         local->memory,
                         if_secure(start, "--certs"),
                         certs,
                         "--key-file",
                         key,
                         audit_option,
                         local->audit_max,
                         NULL};

    int rc = access(marker, F_OK) != 0 ? run_and_wait(loop, start, init, log) : 0;
    return rc != 0 ? rc : spawn_daemon(loop, start, run, log);
}

static int start_process(uv_loop_t *loop, struct start *start, const char *program)
{
    int log = open_log(start);
    if (log < 0)
        return log;
    int rc = is_etcd(start->node)      ? spawn_etcd(loop, start, program, log)
             : is_monitor(start->node) ? spawn_monitor(loop, start, program, log)
             : is_gateway(start->node) ? spawn_gateway(loop, start, program, log)
                                       : spawn_node(loop, start, program, log);
    close(log);
    return rc;
}

static int fail_with_log(const struct start *start, struct ops_error *error)
{
    char text[LOG_TAIL], path[PATH_MAX];
    read_log(start, start->log_start_offset, text, sizeof text);
    ops_fail(error, OPS_EFAILED, "node %s did not start; its log %s ends with:", start->node->name,
             local_path(start->local, start->node, "log", path));
    for (char *rest = text; rest != NULL && *rest != '\0';)
        ops_detail(error, "  %s", strsep(&rest, "\n"));
    return OPS_EFAILED;
}

/* Waits until all processes serve requests, one of them exits, or the timeout expires. A node
 * with a large log reports its progress every few seconds, which restarts the timeout. */
static int wait_serving(uv_loop_t *loop, struct start *starts, size_t count,
                        struct ops_error *error)
{
    double end = seconds_now() + READY_MS / 1000.0;
    for (;;) {
        size_t serving = 0;
        uv_run(loop, UV_RUN_NOWAIT);
        for (size_t i = 0; i < count; i++) {
            if (!starts[i].serving && log_shows_progress(&starts[i]))
                end = seconds_now() + READY_MS / 1000.0;
            starts[i].serving = starts[i].serving || log_shows_serving(&starts[i]);
            if (starts[i].ended || (!starts[i].serving && seconds_now() > end))
                return fail_with_log(&starts[i], error);
            serving += starts[i].serving;
        }

        if (serving == count)
            return 0;
        uv_sleep(POLL_MS);
    }
}

int local_start(const struct local *local, const struct local_node *const *nodes, size_t count,
                struct ops_error *error)
{
    char programs[LOCAL_PROCESSES_MAX][PATH_MAX];
    struct start starts[LOCAL_PROCESSES_MAX] = {0};
    uv_loop_t loop;
    size_t started = 0;

    /* Find all programs first, so that a missing one does not leave the cluster half started. */
    for (size_t i = 0; i < count; i++)
        if (!find_program(program_of(nodes[i]), programs[i], error))
            return -ENOENT;

    /* If systemd started this process, the nodes must not inherit its settings for readiness
     * notifications and the journal. */
    unsetenv("NOTIFY_SOCKET");
    unsetenv("JOURNAL_STREAM");
    unsetenv("KHO_CERTS"); /* the caller's certificate may belong to another cluster */
    unsetenv("KHO_ACTOR");

    int rc = uv_loop_init(&loop);
    if (rc < 0)
        return ops_fail(error, rc, "cannot start the nodes: %s", kho_strerror(rc));

    for (size_t i = 0; rc == 0 && i < count; i++) {
        if (local_pid(local, nodes[i], NULL) != 0)
            continue;
        struct start *start = &starts[started++];
        start->local = local;
        start->node = nodes[i];
        rc = start_process(&loop, start, programs[i]);

        /* This status means that the node's initialisation has failed, so its log has the cause. */
        if (rc == OPS_EFAILED)
            fail_with_log(start, error);
        else if (rc != 0)
            ops_fail(error, rc, "node %s did not start in %s/%s: %s", nodes[i]->name, local->dir,
                     nodes[i]->name, kho_strerror(rc));
    }
    if (rc == 0)
        rc = wait_serving(&loop, starts, started, error);

    /* Closing a handle leaves its process running. */
    for (size_t i = 0; i < started; i++)
        if (starts[i].spawned)
            uv_close((uv_handle_t *)&starts[i].process, NULL);
    uv_run(&loop, UV_RUN_DEFAULT);
    uv_loop_close(&loop);
    return rc;
}
