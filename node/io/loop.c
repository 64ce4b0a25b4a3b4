/* loop.c: the event loop of one shard.
 *
 * Each step reads the time and collects the completions from the shard's I/O engine.
 * Received bytes and new connections go directly to the shard, and completed ops are queued and
 * then returned to it. The step calls shard_tick() if it is due, calls shard_step_end(), starts the
 * new ops and logs the events. The engine then starts all requests and waits for the next
 * completion. The loop exits when the shard has stopped and every socket is closed.
 *
 * Other threads send sockets, credentials, master keys and the accept, tune and stop commands
 * through the shard's mailbox, whose eventfd the engine polls. The shard publishes each new cluster
 * map there, and adopts newer maps from other shards; if it cannot store one now, it retries later.
 * A stop command during recovery ends the loop immediately, because nothing has been acknowledged
 * yet. */
#include "node/io/loop.h"

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <internal/base/clock.h>
#include <internal/base/quantities.h>
#include <internal/program/logger.h>
#include <internal/program/notify.h>
#include <internal/security/openssl_cipher.h>

#include "node/io/disk.h"
#include "node/io/engine/io_engine.h"
#include "node/io/file_watch.h"
#include "node/io/locked_memory.h"
#include "node/io/warnings.h"

/* NON_CONNECTION_TASKS is the engine's capacity for file ops, handshakes and everything else that
 * is not a connection. */
enum {
    NON_CONNECTION_TASKS = 4096,
    PROGRESS_LOG_INTERVAL_S = 5,
    MAP_RETRY_MS = 100,
    MAP_PROPAGATION_MS = 1000
};

struct driver {
    const struct loop_options *options;
    struct shard *shard;
    struct io_engine *engine;
    struct disk *disk;
    struct file_watch files;
    struct sockets *sockets;
    struct acceptor *acceptor;
    struct credentials *credentials; /* NULL if the node has no certificate */
    struct cipher *cipher;           /* NULL unless the node is encrypted */
    struct queue done;               /* completed ops that the shard has not received yet */
    uint64_t ops_in_flight;          /* ops taken from the shard and not yet returned */
    struct kho_now now;
    uint64_t progress_log_ns;         /* when to log the progress of recovery */
    uint64_t published_epoch;         /* the epoch of the last map that this shard published */
    uint64_t propagated_epoch;        /* the last epoch passed to shard_map_propagated() */
    uint64_t propagation_deadline_ns; /* when to stop waiting for the other shards */
    uint64_t map_retry_ns; /* the earliest time to try again to adopt another shard's map */
    struct task wakeup;
    bool unhealthy;          /* what this shard last reported with mailbox_report_health() */
    bool serving;            /* MAILBOX_SERVING has been reported */
    bool stop_requested;     /* the stop command has arrived */
    bool stopping;           /* shard_stop() has been called */
    bool has_unread_sockets; /* the result of sockets_receive() in this step */
};

/* A shard of this process has fallen back to the posix engine. */
static atomic_bool uring_refused;

static struct kho_now time_read(void)
{
    return (struct kho_now){.mono_ns = clock_ns(), .wall_ms = wall_clock_ms()};
}

static _Noreturn void engine_failed(int code)
{
    logger_write(LEVEL_ERROR,
                 "the I/O engine failed: %s; exiting immediately, and the next start will recover "
                 "as after a crash",
                 strerror(-code));
    _exit(LOOP_FAILED);
}

/* --- Mailbox ---------------------------------------------------------------------------------- */

static void credentials_update(struct driver *driver)
{
    struct credentials *old = driver->credentials;
    driver->credentials = mailbox_credentials(driver->options->mailboxes);
    if (driver->credentials != old) {
        shard_set_crypto(driver->shard, credentials_crypto(driver->credentials));
        sockets_set_credentials(driver->sockets, driver->credentials);
    }
    credentials_unref(old);
}

static void keyring_update(struct driver *driver)
{
    struct keyring keyring;
    mailbox_keyring(driver->options->mailboxes, &keyring);
    shard_set_keyring(driver->shard, &keyring);
    explicit_bzero(&keyring, sizeof keyring);
}

static void mailbox_read(struct driver *driver)
{
    struct mailboxes *mailboxes = driver->options->mailboxes;
    uint32_t shard = driver->options->shard.shard;
    struct mailbox_commands commands;
    struct arrival arrival;

    mailbox_collect(mailboxes, shard, &commands);
    if (commands.accept)
        acceptor_start(driver->acceptor);
    if (commands.tune)
        shard_tune(driver->shard, &commands.tuning);
    if (commands.new_keys)
        keyring_update(driver);

    /* New credentials have no command of their own, so every wake-up looks for them. */
    credentials_update(driver);
    while (mailbox_next_socket(mailboxes, shard, &arrival)) {
        if (arrival.tls != NULL) /* the credentials may have been reloaded since the last update */
            credentials_update(driver);
        sockets_adopt(driver->sockets, &arrival);
    }

    driver->stop_requested = driver->stop_requested || commands.stop;
}

static void mailbox_watch(struct driver *driver)
{
    int fd = mailbox_eventfd(driver->options->mailboxes, driver->options->shard.shard);
    io_engine_start(driver->engine, &driver->wakeup,
                    (struct io_request){.kind = IO_READABLE, .fd = fd});
}

static void mailbox_readable(struct task *task, int result)
{
    struct driver *driver = KHO_CONTAINER_OF(task, struct driver, wakeup);
    int wakeup = mailbox_eventfd(driver->options->mailboxes, driver->options->shard.shard);
    uint64_t wakeups;
    if (result < 0 && result != -EINTR && result != -EAGAIN)
        engine_failed(result); /* the shard would never hear from other threads again */
    /* Reset the eventfd before reading the mailbox, so that no later message is missed. */
    ssize_t len = read(wakeup, &wakeups, sizeof wakeups);
    (void)len;
    mailbox_read(driver);
    mailbox_watch(driver);
}

/* Returns true if another shard has a newer map that this shard can adopt now. */
static bool newer_map_available(const struct driver *driver)
{
    return mailbox_epoch_newest(driver->options->mailboxes) > shard_epoch(driver->shard) &&
           shard_phase(driver->shard) == SHARD_SERVING;
}

/* Keeps the maps of the node's shards equal. It publishes this shard's map if that is new. It tells
 * the core when all other shards have stored that map, or when MAP_PROPAGATION_MS has passed.
 * Finally, it adopts a newer map that another shard has published. */
static void maps_synchronise(struct driver *driver)
{
    struct mailboxes *mailboxes = driver->options->mailboxes;
    uint64_t own = shard_epoch(driver->shard), now_ns = driver->now.mono_ns;

    if (own > driver->published_epoch &&
        mailbox_publish_map(mailboxes, driver->options->shard.shard, shard_map(driver->shard),
                            driver->serving)) {
        driver->published_epoch = own;
        driver->propagation_deadline_ns = now_ns + MAP_PROPAGATION_MS * (SECOND_NS / 1000);
    }

    if (driver->published_epoch > driver->propagated_epoch &&
        (mailbox_epoch_lowest(mailboxes) >= driver->published_epoch ||
         now_ns >= driver->propagation_deadline_ns)) {
        driver->propagated_epoch = driver->published_epoch;
        shard_map_propagated(driver->shard, driver->propagated_epoch, driver->now);
    }

    if (!newer_map_available(driver) || now_ns < driver->map_retry_ns)
        return;

    /* The new epoch shows only once the map is stored, and a failure is not reported here. The map
     * is therefore offered at intervals until the shard has it. */
    driver->map_retry_ns = now_ns + MAP_RETRY_MS * (SECOND_NS / 1000);
    size_t length;
    uint8_t *bytes = mailbox_map_copy(mailboxes, &length);
    if (bytes != NULL)
        shard_map_set(driver->shard, bytes, length, driver->now);
    free(bytes);
}

static uint64_t map_deadline(const struct driver *driver)
{
    uint64_t first = UINT64_MAX;
    if (newer_map_available(driver))
        first = driver->map_retry_ns;
    if (driver->published_epoch > driver->propagated_epoch)
        first = kho_min(first, driver->propagation_deadline_ns);
    return first;
}

/* --- Phases of the shard ---------------------------------------------------------------------- */

static void serving_begin(struct driver *driver)
{
    driver->serving = true;
    mailbox_report_state(driver->options->mailboxes, driver->options->shard.shard, MAILBOX_SERVING,
                         shard_stat(driver->shard, STAT_records), 0);
}

static void progress_log(struct driver *driver)
{
    uint64_t done, total;
    if (driver->now.mono_ns < driver->progress_log_ns)
        return;
    driver->progress_log_ns = driver->now.mono_ns + PROGRESS_LOG_INTERVAL_S * SECOND_NS;
    shard_progress(driver->shard, &done, &total);
    logger_write(LEVEL_INFO, "shard %u: recovering from the log: %llu of %llu MiB read",
                 driver->options->shard.shard, (unsigned long long)(done >> 20),
                 (unsigned long long)(total >> 20));
    notify_send("EXTEND_TIMEOUT_USEC=60000000\nSTATUS=recovering");
}

/* Reacts to the shard's phase. Returns false if the loop must exit with *ret_exit. */
static bool phase_handle(struct driver *driver, enum loop_exit *ret_exit)
{
    enum shard_phase phase = shard_phase(driver->shard);
    *ret_exit = LOOP_FAILED;
    if (phase == SHARD_FAILED)
        return false;

    /* Recovery may be abandoned at once, because it has acknowledged nothing. */
    if (phase == SHARD_STARTING) {
        progress_log(driver);
        *ret_exit = LOOP_DONE;
        return !driver->stop_requested;
    }

    if (phase == SHARD_SERVING && !driver->serving)
        serving_begin(driver);
    *ret_exit = LOOP_DONE;

    /* After the core has stopped, the loop runs until the driver's own work has ended too. */
    return phase != SHARD_STOPPED || !sockets_idle(driver->sockets) ||
           !acceptor_idle(driver->acceptor) || !queue_empty(&driver->done);
}

/* --- One step --------------------------------------------------------------------------------- */

static void stop_begin(struct driver *driver)
{
    driver->stopping = true;
    acceptor_stop(driver->acceptor);
    sockets_stop(driver->sockets);
    shard_stop(driver->shard, driver->now);
}

static void tls_report(const struct driver *driver)
{
    const struct loop_options *options = driver->options;
    const struct shard_tls_stats stats = {
        .handshakes_failed = mailbox_failed_handshakes(options->mailboxes),
        .handshakes_behind =
            tls_handshake_is_behind(options->acceptor.handshaker, driver->now.mono_ns),
        .certificate_rejected = mailbox_certificate_rejected(options->mailboxes)};
    shard_report_tls(driver->shard, &stats);
}

static void inputs_feed(struct driver *driver)
{
    struct queue ended, *link;

    /* Only TLS sockets have timers. The statistics of TLS describe the whole node, so only one
     * shard reports them. */
    if (driver->credentials != NULL) {
        sockets_tick(driver->sockets);
        if (driver->options->shard.shard == 0)
            tls_report(driver);
    }

    /* Receiving reads the clock again, and the shard's time must not go back after that. */
    io_engine_reap(driver->engine);
    driver->has_unread_sockets = sockets_receive(driver->sockets);
    driver->now = sockets_time(driver->sockets);

    disk_take_completed(&driver->done, &ended);
    while ((link = queue_pop(&ended)) != NULL) {
        KHO_ASSERT(driver->ops_in_flight > 0);
        driver->ops_in_flight--;
        struct op *op = KHO_CONTAINER_OF(link, struct op, link);
        file_watch_op_completed(&driver->files, op);
        shard_completed(driver->shard, op, driver->now);
    }

    file_watch_tick(&driver->files, driver->shard, driver->now);

    /* A closed connection's slot can be reused only now that the shard has seen its completions. */
    sockets_recycle(driver->sockets);
    acceptor_tick(driver->acceptor);
    disk_tick(driver->disk, driver->now);
    maps_synchronise(driver);

    if (driver->stop_requested && !driver->stopping && shard_phase(driver->shard) == SHARD_SERVING)
        stop_begin(driver);
    if (shard_deadline(driver->shard) <= driver->now.mono_ns)
        shard_tick(driver->shard, driver->now);
}

/* Logs an event. On a node with several shards, the line always names the shard. */
static void event_write(const struct driver *driver, const struct event *event)
{
    const struct shard_options *shard = &driver->options->shard;
    bool omit_shard_index = shard->shard_count == 1 || strncmp(event->text, "shard ", 6) == 0;
    if (event->level == EVENT_LASTING)
        warnings_log(WARNING_RECOVERY, "shard %u: %s", shard->shard, event->text);
    else if (omit_shard_index)
        logger_write((enum log_level)(event->level - EVENT_INFO), "%s", event->text);
    else
        logger_write((enum log_level)(event->level - EVENT_INFO), "shard %u: %s", shard->shard,
                     event->text);
}

static void outputs_execute(struct driver *driver)
{
    struct op *op;
    struct event event;
    while ((op = shard_next_op(driver->shard)) != NULL) {
        driver->ops_in_flight++;
        queue_init(&op->link);
        file_watch_op_started(&driver->files, op);

        /* In enum op_kind, the ops for connections follow all those for files. */
        if (op->kind >= OP_SEND)
            sockets_start(driver->sockets, op);
        else
            disk_start(driver->disk, op, driver->now);
    }

    while (shard_next_event(driver->shard, &event))
        event_write(driver, &event);

    bool unhealthy = !shard_healthy(driver->shard);
    if (unhealthy != driver->unhealthy) {
        driver->unhealthy = unhealthy;
        mailbox_report_health(driver->options->mailboxes, !unhealthy);
    }
}

static uint64_t wait_ns(const struct driver *driver)
{
    if (!queue_empty(&driver->done) || driver->has_unread_sockets)
        return 0;
    uint64_t deadline = kho_min(shard_deadline(driver->shard), acceptor_deadline(driver->acceptor));
    deadline = kho_min(deadline, disk_deadline(driver->disk));
    if (driver->credentials != NULL)
        deadline = kho_min(deadline, sockets_deadline(driver->sockets));
    if (!driver->serving)
        deadline = kho_min(deadline, driver->progress_log_ns);
    deadline = kho_min(deadline, map_deadline(driver));
    if (deadline == UINT64_MAX)
        return UINT64_MAX;
    return deadline > driver->now.mono_ns ? deadline - driver->now.mono_ns : 0;
}

static enum loop_exit loop(struct driver *driver)
{
    _Atomic uint64_t *due_ns = driver->options->due_ns;
    enum loop_exit result;
    for (;;) {
        driver->now = time_read();
        atomic_store_explicit(due_ns, driver->now.mono_ns, memory_order_relaxed);
        sockets_set_time(driver->sockets, driver->now);
        acceptor_set_time(driver->acceptor, driver->now);

        uint64_t began_ns = driver->now.mono_ns;
        inputs_feed(driver);
        shard_step_end(driver->shard, driver->now);
        outputs_execute(driver);

        uint64_t step_ns = clock_ns() - began_ns;
        if (!phase_handle(driver, &result))
            return result;

        /* The main thread learns when this one should wake up, so that it can tell a sleep from a
         * stall. */
        uint64_t wait = wait_ns(driver);
        atomic_store_explicit(due_ns, wait == UINT64_MAX ? wait : driver->now.mono_ns + wait,
                              memory_order_relaxed);

        int code = io_engine_wait(driver->engine, wait);
        if (code != 0)
            engine_failed(code);

        /* A request that arrives during a step waits for about as long as the step takes. If the
         * engine was not to wait, its time was work too, or a pause for the CPU quota. */
        if (wait == 0)
            step_ns = clock_ns() - began_ns;
        shard_report_work(driver->shard, step_ns);
    }
}

/* Waits for the ops that are still in flight after a shard did not stop cleanly, because the kernel
 * may still write to their buffers. */
static void await_pending_ops(struct driver *driver)
{
    acceptor_stop(driver->acceptor);
    sockets_stop(driver->sockets);
    for (;;) {
        /* The shard will not run again, so its completed ops are only counted. */
        while (queue_pop(&driver->done) != NULL)
            driver->ops_in_flight--;
        if (driver->ops_in_flight == 0)
            return;

        /* An op that waits for a retry produces no completion, so the wait needs a timeout. */
        uint64_t retry_ns = disk_deadline(driver->disk), now = time_read().mono_ns;
        if (io_engine_wait(driver->engine,
                           retry_ns == UINT64_MAX ? retry_ns : retry_ns - kho_min(retry_ns, now)) !=
            0)
            _exit(LOOP_FAILED);

        driver->now = time_read();
        disk_tick(driver->disk, driver->now);
        io_engine_reap(driver->engine);
    }
}

/* --- Lifecycle -------------------------------------------------------------------------------- */

/* Registers the shard's I/O buffers with the kernel. If that fails, the node logs a warning and
 * uses them unregistered. */
static void areas_register(const struct driver *driver)
{
    if (io_engine_kind(driver->engine) != IO_ENGINE_URING)
        return;
    struct io_area areas[IO_AREAS_MAX];
    const struct shard_options *options = &driver->options->shard;
    uint64_t needed = locked_memory_needed(driver->shard, options->shard_count);
    int code = -ENOMEM;
    if (needed <= locked_memory_limit())
        code = io_engine_register(driver->engine, areas, shard_areas(driver->shard, areas));
    if (code != 0)
        warnings_log(WARNING_BUFFERS,
                     "shard %u cannot register its I/O buffers, so writes are slower: %s; raise "
                     "RLIMIT_MEMLOCK (LimitMEMLOCK= in the systemd unit) to %llu MiB per node",
                     options->shard, strerror(-code), (unsigned long long)(needed >> 20) + 1);
}

uint32_t loop_tasks_max(const struct shard_options *shard)
{
    return NON_CONNECTION_TASKS + 3 * shard->connections_max;
}

static void advise_huge_pages(void *memory, size_t bytes)
{
    (void)madvise(memory, bytes, MADV_HUGEPAGE); /* If this fails, the memory is only slower. */
}

static _Thread_local int shard_dir_fd; /* the directory of this thread's shard */

/* A store measures its disk only once it has a map, but an admin checks its room before that. */
static void unmeasured_disk_stats(uint64_t *stats)
{
    struct statvfs fs;
    if (stats[STAT_disk_total] != 0 || fstatvfs(shard_dir_fd, &fs) != 0)
        return;
    stats[STAT_disk_free] = (uint64_t)fs.f_bavail * fs.f_frsize;
    stats[STAT_disk_total] = (uint64_t)(fs.f_blocks - fs.f_bfree + fs.f_bavail) * fs.f_frsize;
}

/* Sets the process's statistics. Its CPU time includes the engine's worker threads. The second
 * field of statm is the number of resident pages. A figure that cannot be read stays 0. */
static void process_stats(uint64_t *stats)
{
    char text[128] = "";
    unmeasured_disk_stats(stats);
    stats[STAT_uring_refused] = atomic_load(&uring_refused);
    stats[STAT_cpu_us] = clock_cpu_ns() / 1000;
    int fd = open("/proc/self/statm", O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return;
    if (read(fd, text, sizeof text - 1) > 0)
        stats[STAT_resident_bytes] =
            strtoull(text + strcspn(text, " "), NULL, 10) * (uint64_t)sysconf(_SC_PAGESIZE);
    close(fd);
}

static enum loop_exit driver_open(struct driver *driver)
{
    const struct loop_options *options = driver->options;
    char error[IO_ENGINE_ERROR_MAX];
    int code = io_engine_create(&options->engine, &driver->engine, error);
    if (code != 0) {
        logger_write(LEVEL_ERROR, "%s", error);
        return code == -ENOSYS ? LOOP_NO_URING : LOOP_FAILED;
    }

    const char *fallback = io_engine_fallback(driver->engine);

    /* Each shard creates its own engine, but only the first one that falls back logs the
     * warning. */
    if (fallback != NULL && !atomic_exchange(&uring_refused, true))
        logger_write(LEVEL_WARNING, "%s", fallback);

    struct shard_options shard = options->shard;
    driver->credentials = mailbox_credentials(options->mailboxes);
    shard.crypto = driver->credentials != NULL ? credentials_crypto(driver->credentials) : NULL;
    shard.advise_huge_pages = advise_huge_pages;
    shard_dir_fd = options->dir->fd;
    shard.process_stats = process_stats;

    /* The warnings describe the whole node, so only one shard reports them. */
    shard.warnings = shard.shard == 0 ? warnings_copy : NULL;

    mailbox_keyring(options->mailboxes, &shard.keyring);
    code = shard.keyring.count > 0 ? openssl_cipher_create(&driver->cipher) : 0;
    shard.cipher = driver->cipher;
    if (code == 0)
        code = shard_create(&shard, &driver->shard);
    explicit_bzero(&shard.keyring, sizeof shard.keyring);

    if (code == 0) {
        driver->disk = disk_create(driver->engine, options->dir, &driver->done);
        driver->sockets = sockets_create(driver->engine, driver->shard,
                                         options->shard.connections_max, &driver->done);
    }
    if (driver->sockets != NULL)
        driver->acceptor = acceptor_create(driver->engine, driver->sockets, options->mailboxes,
                                           options->shard.shard, &options->acceptor);
    if (driver->disk == NULL || driver->acceptor == NULL) {
        logger_write(LEVEL_ERROR, "cannot create shard %u: %s", options->shard.shard,
                     code != 0 ? strerror(-code) : "out of memory");
        return LOOP_FAILED;
    }

    sockets_set_credentials(driver->sockets, driver->credentials);
    areas_register(driver);
    return LOOP_DONE;
}

enum loop_exit loop_run(const struct loop_options *options)
{
    struct driver driver = {.options = options, .wakeup = {.ended = mailbox_readable}};
    const struct shard_dir *dir = options->dir;
    queue_init(&driver.done);
    enum loop_exit result = driver_open(&driver);
    if (result == LOOP_DONE) {
        if (options->shard.shard == 0)
            logger_write(
                LEVEL_INFO, "I/O engine: %s; direct I/O %s, with an alignment of %u bytes, on %s",
                io_engine_description(driver.engine), dir->direct ? "enabled" : "not supported",
                dir->alignment, dir->file_system_name);

        mailbox_watch(&driver);
        driver.now = time_read();
        driver.progress_log_ns = driver.now.mono_ns + PROGRESS_LOG_INTERVAL_S * SECOND_NS;

        /* The first shard also watches the files that belong to the whole node. */
        file_watch_init(&driver.files, dir, options->shard.shard == 0);
        shard_start(driver.shard, dir->files, dir->file_count, driver.now);

        result = loop(&driver);
        await_pending_ops(&driver);
        file_watch_fini(&driver.files);
    }

    /* The engine goes first, because its remaining requests point into the other objects. */
    io_engine_destroy(driver.engine);
    disk_destroy(driver.disk);
    acceptor_destroy(driver.acceptor);
    sockets_destroy(driver.sockets);
    shard_destroy(driver.shard);
    openssl_cipher_destroy(driver.cipher);
    credentials_unref(driver.credentials);
    return result;
}
