/* threads.c: starts and supervises the shard threads, and handles signals.
 *
 * The calling thread creates the mailboxes and starts one thread per shard (loop.c). It then waits
 * for signals and for state changes. When all shards have recovered, it starts listening, commands
 * shard 0 to accept, and logs that the node is serving. The first SIGTERM or SIGINT stops all
 * shards cleanly. A second one exits immediately, like a crash. SIGHUP reloads the configuration.
 * A node with a certificate has further threads (tls_handshake.c), and the calling thread keeps its
 * credentials current. The master keys are reloaded by a short-lived thread, because their source
 * may take long to respond.
 *
 * The calling thread also notifies systemd's watchdog, unless a shard is spinning, that is, using
 * the CPU without ending its step. A shard that is blocked uses no CPU and is only logged. It waits
 * for the disk, which a restart cannot cure, and a restart would interrupt the other shards.
 *
 * If a shard cannot start or ends unexpectedly, the others are stopped cleanly, and the node exits
 * with that shard's result. A disk failure only makes its shard read-only (R4); the other shards
 * continue. */
#include "node/io/threads.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/random.h>
#include <sys/signalfd.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/clock.h>
#include <internal/program/logger.h>
#include <internal/program/notify.h>
#include <internal/program/signals.h>

#include "node/io/listen.h"

enum { CHECK_INTERVAL_MS = 1000 };

struct worker {
    pthread_t thread;
    struct loop_options loop_options;
    _Atomic uint64_t due_ns; /* see loop_options; 0 until the loop runs */
    uint64_t checked_due_ns; /* `due_ns` at the previous check */
    bool stall_logged;       /* the stall has been logged */
    clockid_t cpu_clock;     /* measures the thread's CPU time, if has_cpu_clock is set */
    bool has_cpu_clock;
    uint64_t progress_cpu_ms; /* the CPU time at the last check that found progress */
    bool spinning;
};

struct node {
    const struct threads_options *options;
    struct mailboxes *mailboxes;
    struct tls_handshaker *handshaker; /* NULL if the node has no certificate */
    int signal_fd;
    uint64_t started_ns;
    uint64_t watchdog_ms;   /* see notify_watchdog_interval_ms() */
    uint64_t next_check_ns; /* when workers_check() is due */
    uint32_t stop_signals;  /* the number of stop signals received */
    bool listening, stopping;
    bool failed; /* a thread could not be started, or listening failed */
    bool encrypted;
    pthread_t keys_thread;
    bool keys_reloading; /* keys_thread has yet to be joined */
    bool keys_requested; /* a SIGHUP has arrived since the last reload of the keys began */
    uint32_t shard_count;
    struct worker *workers;
};

/* --- Threads ---------------------------------------------------------------------------------- */

static void *worker_run(void *argument)
{
    struct worker *worker = argument;
    const struct loop_options *driver = &worker->loop_options;
    char name[16]; /* the kernel's limit for a thread name, which top and perf show */
    snprintf(name, sizeof name, "kho shard %u", driver->shard.shard % 1000);
    pthread_setname_np(pthread_self(), name);
    enum loop_exit result = loop_run(driver);
    atomic_store_explicit(&worker->due_ns, UINT64_MAX, memory_order_relaxed);
    mailbox_report_state(driver->mailboxes, driver->shard.shard, MAILBOX_ENDED, 0, (int)result);
    return NULL;
}

/* Starts a shard's thread. Returns false on failure, with nothing to clean up. */
static bool worker_start(struct node *node, uint32_t number)
{
    const struct threads_options *options = node->options;
    struct worker *worker = &node->workers[number];
    const struct shard_dir *dir = &options->datadir->shards[number];
    struct acceptor_options acceptor = {.listen_fd = options->listen_fd,
                                        .handshaker = node->handshaker};
    worker->loop_options = (struct loop_options){.shard = options->shard,
                                                 .dir = dir,
                                                 .mailboxes = node->mailboxes,
                                                 .engine = options->engine,
                                                 .due_ns = &worker->due_ns,
                                                 .acceptor = acceptor};

    struct shard_options *shard = &worker->loop_options.shard;
    shard->shard = number;
    shard->shard_count = node->shard_count;
    shard->alignment = dir->alignment;

    int code = 0;
    if (getrandom(&shard->seed, sizeof shard->seed, 0) != (ssize_t)sizeof shard->seed)
        code = EIO;
    if (code == 0)
        code = pthread_create(&worker->thread, NULL, worker_run, worker);
    if (code == 0) {
        worker->has_cpu_clock = pthread_getcpuclockid(worker->thread, &worker->cpu_clock) == 0;
        return true;
    }

    logger_write(LEVEL_ERROR, "cannot start the thread of shard %u: %s", number, strerror(code));
    return false;
}

static void *keys_run(void *argument)
{
    const struct node *node = argument;
    struct keyring keyring;
    pthread_setname_np(pthread_self(), "kho keys");
    mailbox_keyring(node->mailboxes, &keyring);
    if (node->options->reload_keys(node->options->reload_argument, &keyring))
        mailbox_publish_keyring(node->mailboxes, &keyring);
    explicit_bzero(&keyring, sizeof keyring);
    return NULL;
}

/* Starts a requested reload of the master keys, once the previous one has ended. It also waits for
 * the end of recovery, because a shard may need the old keys until then. */
static void keys_reload(struct node *node)
{
    if (node->keys_reloading && pthread_tryjoin_np(node->keys_thread, NULL) == 0)
        node->keys_reloading = false;
    if (!node->keys_requested || node->keys_reloading || !node->listening || node->stopping)
        return;
    int code = pthread_create(&node->keys_thread, NULL, keys_run, node);
    node->keys_requested = false;
    node->keys_reloading = code == 0;
    if (code != 0)
        logger_write(LEVEL_ERROR, "cannot start the thread that reloads the master keys: %s",
                     strerror(code));
}

/* --- Supervision ------------------------------------------------------------------------------ */

static void stop_begin(struct node *node)
{
    if (node->stopping)
        return;
    node->stopping = true;
    notify_send("STOPPING=1\nSTATUS=stopping");
    mailbox_send_stop(node->mailboxes);
}

static void credentials_refresh(const struct node *node, bool requested)
{
    const struct threads_options *options = node->options;
    if (node->handshaker != NULL)
        options->refresh_credentials(options->reload_argument, requested, node->mailboxes);
}

static void signals_read(struct node *node)
{
    struct signalfd_siginfo info;
    while (read(node->signal_fd, &info, sizeof info) == (ssize_t)sizeof info) {
        struct shard_tuning tuning;
        if (info.ssi_signo == SIGHUP) {
            if (node->options->reload(node->options->reload_argument, &tuning))
                mailbox_send_tuning(node->mailboxes, &tuning);
            credentials_refresh(node, true);

            /* keys_reload() acts on this flag, and loads the master keys in a thread of its own. */
            node->keys_requested = node->encrypted;
            continue;
        }

        if (info.ssi_signo != SIGTERM && info.ssi_signo != SIGINT) {
            signals_log_ignored((int)info.ssi_signo);
            continue;
        }

        const char *name = info.ssi_signo == SIGTERM ? "SIGTERM" : "SIGINT";
        if (++node->stop_signals > 1) {
            logger_write(LEVEL_WARNING,
                         "received a second signal (%s): exiting immediately; acknowledged writes "
                         "are safe, and the next start will recover as after a crash",
                         name);
            _exit(LOOP_FAILED);
        }
        logger_write(LEVEL_INFO, "%s from pid %u: stopping", name, info.ssi_pid);
        stop_begin(node);
    }
}

static void listen_begin(struct node *node, const struct mailbox_summary *summary)
{
    const struct threads_options *options = node->options;
    int code = listen_start(options->listen_fd);
    node->listening = true;
    if (code != 0) {
        logger_write(LEVEL_ERROR, "cannot listen on %s: %s%s", options->address, strerror(-code),
                     code == -EADDRINUSE ? "; another process took the port during startup; stop "
                                           "it, or choose another port with --listen"
                                         : "");
        node->failed = true;
        stop_begin(node);
        return;
    }

    /* Shard 0 accepts the connections for all shards. A client's HELLO names the shard that it
     * wants. */
    mailbox_send_accept(node->mailboxes, 0);
    logger_write(LEVEL_INFO, "serving on %s: %s, %u shard%s, %llu records, started in %llu ms",
                 options->address, options->description, node->shard_count,
                 node->shard_count == 1 ? "" : "s", (unsigned long long)summary->records,
                 (unsigned long long)(clock_ns() - node->started_ns) / 1000000);
    notify_send("READY=1\nSTATUS=serving");
}

/* Logs when a shard's thread blocks or resumes. A blocked thread cannot log that itself. */
static void stall_check(struct node *node, uint32_t number, uint64_t late_ms)
{
    struct worker *worker = &node->workers[number];
    bool blocked = late_ms >= KHO_STALL_MS;
    if (blocked == worker->stall_logged)
        return;
    worker->stall_logged = blocked;
    if (blocked)
        logger_write(LEVEL_WARNING,
                     "shard %u is stalled: its thread has been blocked for %llu s and serves "
                     "no requests; check the device, the file system and the kernel log",
                     number, (unsigned long long)late_ms / 1000);
    else
        logger_write(LEVEL_INFO, "shard %u is no longer stalled", number);
    mailbox_report_health(node->mailboxes, !blocked);
}

/* Returns true if a shard has used a whole watchdog interval of CPU time in one step. Steps during
 * recovery do not count, because they can be long. */
static bool spin_check(struct node *node, uint32_t number, bool late)
{
    struct worker *worker = &node->workers[number];
    struct timespec cpu;
    if (!worker->has_cpu_clock || clock_gettime(worker->cpu_clock, &cpu) != 0)
        return false;

    uint64_t cpu_ms = (uint64_t)cpu.tv_sec * 1000 + (uint64_t)cpu.tv_nsec / 1000000;
    if (!late || !node->listening)
        worker->progress_cpu_ms = cpu_ms;

    bool spinning = cpu_ms >= worker->progress_cpu_ms + node->watchdog_ms;
    if (spinning && !worker->spinning)
        logger_write(LEVEL_ERROR,
                     "shard %u is spinning: it has used %llu ms of CPU time without progress; "
                     "systemd's watchdog will restart the node; please report this as a bug",
                     number, (unsigned long long)(cpu_ms - worker->progress_cpu_ms));
    worker->spinning = spinning;
    return spinning;
}

/* Checks that the shards make progress, and notifies the watchdog. A thread counts as late only if
 * it is in the same step at two consecutive checks. One check is not enough, because all threads
 * are briefly late after the whole process was paused. */
static void workers_check(struct node *node, uint32_t started)
{
    uint64_t now_ns = clock_ns(), interval_ms = CHECK_INTERVAL_MS;
    bool spinning = false;

    for (uint32_t i = 0; i < started; i++) {
        struct worker *worker = &node->workers[i];
        uint64_t due_ns = atomic_load_explicit(&worker->due_ns, memory_order_relaxed);
        bool late = due_ns != 0 && due_ns == worker->checked_due_ns && due_ns < now_ns;
        worker->checked_due_ns = due_ns;
        stall_check(node, i, late ? (now_ns - due_ns) / 1000000 : 0);
        if (node->watchdog_ms != 0 && spin_check(node, i, late))
            spinning = true;
    }

    if (node->watchdog_ms != 0) {
        interval_ms = kho_min(interval_ms, node->watchdog_ms);

        /* Withholding the notification makes systemd restart the node. A shard that is only
         * blocked, as by a slow disk, does not cause that. */
        if (!spinning)
            notify_send("WATCHDOG=1");
    }

    node->next_check_ns = now_ns + interval_ms * 1000000;
}

/* Handles signals and state changes until all `started` threads have ended. */
static void supervise(struct node *node, uint32_t started)
{
    struct mailbox_summary summary = {.ended = 0};
    while (summary.ended < started) {
        struct pollfd watched[] = {
            {.fd = node->signal_fd, .events = POLLIN},
            {.fd = mailbox_state_eventfd(node->mailboxes), .events = POLLIN}};
        uint64_t wakeups, now_ns = clock_ns();
        if (now_ns >= node->next_check_ns) {
            workers_check(node, started);
            credentials_refresh(node, false);
        }

        /* The result of poll() is ignored: the reads below fail harmlessly if nothing is ready. */
        poll(watched, KHO_COUNT_OF(watched), (int)((node->next_check_ns - now_ns) / 1000000) + 1);
        ssize_t len = read(mailbox_state_eventfd(node->mailboxes), &wakeups, sizeof wakeups);
        (void)len;

        signals_read(node);
        mailbox_summary(node->mailboxes, &summary);

        /* A node cannot serve without one of its shards, so all of them stop if one has ended. */
        if (summary.ended > 0)
            stop_begin(node);
        else if (summary.serving == node->shard_count && !node->listening && !node->stopping)
            listen_begin(node, &summary);

        keys_reload(node);
    }
}

/* --- Lifecycle -------------------------------------------------------------------------------- */

/* Blocks the handled signals, and returns a signalfd or -errno. It runs before other threads start,
 * so that they inherit the mask. */
static int signals_open(void)
{
    sigset_t set;
    signals_ignored(&set);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGINT);
    if (sigprocmask(SIG_BLOCK, &set, NULL) != 0)
        return -errno;
    int fd = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    return fd < 0 ? -errno : fd;
}

static enum loop_exit node_run(struct node *node)
{
    uint32_t started = 0;
    struct mailbox_summary summary;

    /* The handshake threads start first, because each shard's acceptor gets a pointer to them. */
    if (node->options->credentials != NULL) {
        mailbox_publish_credentials(node->mailboxes, node->options->credentials);
        int code = tls_handshake_create(node->mailboxes, &node->handshaker);
        if (code != 0) {
            logger_write(LEVEL_ERROR, "cannot start the threads for TLS handshakes: %s",
                         strerror(-code));
            return LOOP_FAILED;
        }
    }

    while (started < node->shard_count && worker_start(node, started))
        started++;
    if (started < node->shard_count) {
        node->failed = true;
        stop_begin(node);
    }

    supervise(node, started);

    for (uint32_t i = 0; i < started; i++)
        pthread_join(node->workers[i].thread, NULL);
    if (node->keys_reloading)
        pthread_join(node->keys_thread, NULL);
    tls_handshake_destroy(node->handshaker);

    mailbox_summary(node->mailboxes, &summary);
    if (summary.result != 0)
        return (enum loop_exit)summary.result;
    return node->failed ? LOOP_FAILED : LOOP_DONE;
}

enum loop_exit threads_run(const struct threads_options *options)
{
    struct node node = {.options = options,
                        .shard_count = options->datadir->identity.shard_count,
                        .encrypted = options->keyring->count > 0,
                        .started_ns = clock_ns(),
                        .watchdog_ms = notify_watchdog_interval_ms()};
    enum loop_exit result = LOOP_FAILED;
    int code;

    node.signal_fd = signals_open();
    if (node.signal_fd < 0) {
        logger_write(LEVEL_ERROR, "cannot set up signal handling: %s", strerror(-node.signal_fd));
        return LOOP_FAILED;
    }

    node.workers = calloc(node.shard_count, sizeof *node.workers);
    code = node.workers == NULL
               ? -ENOMEM
               : mailbox_create(node.shard_count, options->keyring, &node.mailboxes);

    /* The mailboxes now have the keys. This copy would keep them in memory after a rotation. */
    explicit_bzero(options->keyring, sizeof *options->keyring);

    if (code != 0)
        logger_write(LEVEL_ERROR, "cannot create the shards: %s", strerror(-code));
    else
        result = node_run(&node);
    if (result == LOOP_DONE)
        logger_write(LEVEL_INFO, "stopped");

    mailbox_destroy(node.mailboxes);
    free(node.workers);
    close(node.signal_fd);
    return result;
}
