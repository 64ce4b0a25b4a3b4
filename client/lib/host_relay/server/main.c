/* main.c: kho-relay, the host relay. libkho starts it for the queues that have the option relay
 * (<kho/options.h>), and nobody else needs to.
 *
 * It reads its order from the standard input (rendezvous.h), and reports there whether it could
 * start. It must outlive the worker that has started it, so it first leaves that worker's process
 * group, descriptors and working directory. It has no log, because its client's events go to the
 * workers. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "client/lib/host_relay/server/server.h"

/* An inherited descriptor could keep a service's port or pipe open after the service has exited. */
static void descriptors_close(void)
{
    DIR *directory = opendir("/proc/self/fd");
    for (struct dirent *entry; directory != NULL && (entry = readdir(directory)) != NULL;) {
        int fd = (int)strtol(entry->d_name, NULL, 10);
        if (fd > STDIN_FILENO && fd != dirfd(directory))
            close(fd);
    }
    if (directory != NULL)
        closedir(directory);
    else
        for (long fd = sysconf(_SC_OPEN_MAX) - 1; fd > STDIN_FILENO; fd--)
            close((int)fd);
}

/* The relay's memory has the values of all workers. The kernel ignores the limit if it pipes core
 * dumps to a program, so the filter leaves the memory out of those. PR_SET_DUMPABLE would also hide
 * the relay's sockets from its own user's `ss`. */
static void core_dumps_disable(void)
{
    setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
    FILE *filter = fopen("/proc/self/coredump_filter", "we");
    if (filter != NULL) {
        fputs("0", filter);
        fclose(filter);
    }
}

/* Returns 0 or -errno, and only in the detached process. */
static int detach(void)
{
    /* An admin may send any signal to all processes of a service, so none but those of a crash may
     * end the relay. The server reads them from a descriptor. */
    sigset_t signals;
    sigfillset(&signals);
    for (const int *crash = (const int[]){SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGABRT, 0}; *crash != 0;
         crash++)
        sigdelset(&signals, *crash);
    sigprocmask(SIG_SETMASK, &signals, NULL);

    pid_t child = fork();
    if (child > 0)
        _exit(0);

    /* A process group keeps the terminal's signals away. A session would also get its own group in
     * the scheduler, where the relay would preempt its workers, and so have smaller rounds. */
    if (child < 0 || setpgid(0, 0) != 0 || chdir("/") != 0)
        return -errno;

    descriptors_close();
    if (open("/dev/null", O_RDWR) != STDOUT_FILENO || dup(STDOUT_FILENO) != STDERR_FILENO)
        return -errno;

    core_dumps_disable();

    /* Each worker and each shard takes a descriptor. */
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
        files.rlim_cur = files.rlim_max;
        setrlimit(RLIMIT_NOFILE, &files);
    }
    return 0;
}

/* Returns the certificate directory, which lies in `settings`, or NULL. */
static const char *options_import(struct kho_options *options, struct relay_settings *settings)
{
    const char *certs = NULL;
    const char *end = settings->pairs + settings->len % (sizeof settings->pairs - 1);
    memset(settings->pairs + sizeof settings->pairs - 2, 0, 2);
    for (const char *name = settings->pairs; name < end;) {
        const char *value = name + strlen(name) + 1;
        kho_options_set(options, name, value);
        if (strcmp(name, "certs") == 0)
            certs = value;
        name = value + strlen(value) + 1;
    }
    return certs;
}

/* Returns true if this process has the order's identity. The secrets tell, because they depend on
 * all of it. The service is the order's, because this process has changed its own limits. */
static bool identity_is_current(const struct relay_order *order, const char *certs)
{
    struct identity own = order->identity;
    bool is_current = identity_derive(&own, &order->settings, certs) == 0 &&
                      memcmp(own.secret, order->identity.secret, sizeof own.secret) == 0;
    explicit_bzero(&own, sizeof own);
    return is_current;
}

/* Returns 0 and a server that listens, or an error and, if it has a special one, its detail. */
static int start(struct relay_order *order, struct server **ret_server,
                 char ret_detail[RELAY_DETAIL_SIZE])
{
    if (strncmp(order->release, KHO_VERSION, sizeof order->release) != 0) {
        snprintf(ret_detail, RELAY_DETAIL_SIZE,
                 "it is of release %s, but this program has loaded libkho %.31s; restart the "
                 "program after an upgrade",
                 KHO_VERSION, order->release);
        return KHO_EVERSION;
    }

    /* The name comes first, so that a relay which is not needed exits at little cost. */
    int error = detach();
    int listener = error == 0 ? rendezvous_listen(&order->identity) : error;
    if (listener < 0)
        return listener;

    struct kho_options *options = kho_options_create();
    const char *certs = options_import(options, &order->settings);

    /* The files may have been replaced since the worker has read them. */
    if (certs != NULL && kho_options_error(options) == NULL && !identity_is_current(order, certs)) {
        snprintf(ret_detail, RELAY_DETAIL_SIZE,
                 "it finds other files in %.300s than this process; it must run with the same user "
                 "and mounts",
                 certs);
        error = KHO_ECERTFILES;
    } else {
        error = server_create(options, &order->identity, listener, ret_server);
    }
    if (kho_options_error(options) != NULL)
        snprintf(ret_detail, RELAY_DETAIL_SIZE, "%s", kho_options_error(options));
    kho_options_destroy(options);
    return error;
}

int main(void)
{
    static struct relay_order order;
    if (recv(STDIN_FILENO, &order, sizeof order, MSG_DONTWAIT) < (ssize_t)sizeof order.release) {
        fprintf(stderr, "kho-relay %s: libkho starts this program; set KHO_RELAY=on in a service\n",
                KHO_VERSION);
        return 2;
    }

    struct server *server = NULL;
    struct relay_report report = {0};
    report.error = start(&order, &server, report.detail);
    if (report.detail[0] == '\0')
        snprintf(report.detail, sizeof report.detail, "%s", kho_strerror(report.error));
    send(STDIN_FILENO, &report, sizeof report, MSG_NOSIGNAL);
    explicit_bzero(&order, sizeof order);

    /* A service's first process may adopt the relay, and take another code for a failure. */
    if (report.error != 0)
        _exit(0);
    dup2(STDOUT_FILENO, STDIN_FILENO);
    server_run(server);
    return 0;
}
