/* tls_handshake.c: the threads that perform the TLS handshakes of a node.
 *
 * A handshake needs as much CPU time as a thousand requests, so it runs on a worker thread.
 * This file owns a socket from its first TLS byte until the client's HELLO is decrypted.
 * The socket, the TLS connection and the HELLO then go to the mailbox of the HELLO's shard.
 *
 * The workers get the sockets in turn. Each has its own queues, to which the following applies.
 *
 * A socket first waits in the queue of its source address (listen.h), where it needs almost no
 * memory. Only a limited number of handshakes run at once, and the source with the fewest running
 * goes first. If the queues are full, the longest queue loses a socket. A burst from one machine is
 * therefore served, but a flood from it delays only that machine's clients.
 *
 * A handshake that fails, times out or is dropped is counted, and logged at a limited rate. After a
 * TLS error, the socket stays open until the client closes it, for up to GRACE_S. Closing it with
 * unread bytes would reset the connection, and the client might lose the alert that gives the
 * cause. */
#include "node/io/tls_handshake.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <unistd.h>

#include <internal/base/clock.h>
#include <internal/base/quantities.h>
#include <internal/base/resources.h>
#include <internal/program/logger.h>
#include <internal/proto/wire_codec.h>

#include "node/io/warnings.h"

/* A queue that has not been empty for this long is a backlog, and no longer a small burst. */
#define BACKLOG_NS (SECOND_NS / 5)
/* This exceeds the longest pause between a client's attempts to connect, which is 2 s. */
#define RECONNECT_NS (3 * SECOND_NS)
/* After this time, a backlog is no longer due to the node's start. One thread needs a quarter of it
 * for 2,000 clients on 16 shards. The playbooks wait longer (tasks/ok-to-stop.yml). */
#define STARTUP_NS (300 * SECOND_NS)

enum {
    WORKERS_MAX = 16,
    WAITING_MAX = 4096,         /* for all workers together */
    WAITING_FILES_DIVISOR = 16, /* waiting sockets use at most 1/16 of RLIMIT_NOFILE */
    STARTED_MAX = 128,          /* for each worker, as is the next limit */
    STARTED_PER_SOURCE_MAX = 32,
    TIMEOUT_S = 10,
    /* After this many seconds, a started handshake may be dropped to make room for another source.
     * A client also has this long to read a TLS alert. */
    GRACE_S = 1,
    TICK_MS = 100,
    RECEIVE_BYTES = 16 << 10
};

/* Each cause has its own rate limit in the log, so that a flood does not hide other failures. */
static const int logged_causes[] = {KHO_ECERTEXPIRED, KHO_ECERTISSUER, KHO_ECERTNAME,
                                    KHO_ENODEEXPIRED, KHO_ENODEISSUER, KHO_ENODENAME,
                                    KHO_ETLS,         -ETIMEDOUT};

struct source {
    struct queue link;
    struct listen_peer peer; /* any peer of this source */
    struct queue waiting;    /* its sockets whose handshake has not started, oldest first */
    uint32_t waiting_count, started_count;
};

struct pending {
    struct queue link; /* in source->waiting or in worker->started */
    struct source *source;
    struct listen_peer peer;
    int fd;
    struct tls *tls; /* NULL until the handshake starts, and after a failure */
    /* The handshake's deadline and start. Both are reset at the node's first response, so that the
     * delay of a busy node does not count against the client. */
    uint64_t deadline_ns, started_ns;
    bool responded;
    /* The socket's first bytes while it waits, and later the decrypted HELLO. The extra byte
     * detects a client that sends more before it has received the node's HELLO. */
    uint8_t bytes[KHO_HELLO_CLIENT_SIZE + 1];
    size_t len;
};

struct worker {
    struct tls_handshaker *handshaker;
    pthread_t thread;
    int event_fd;
    uint32_t waiting_max;

    pthread_mutex_t lock; /* protects the next fields, the sources and the waiting sockets */
    struct queue sources;
    uint32_t waiting_count;
    bool stopping;
    /* When the waiting sockets become a backlog, or UINT64_MAX if there are none. It is read
     * without the lock. */
    _Atomic uint64_t backlog_ns;

    /* The rest belongs to the worker's thread. */
    struct queue started; /* the handshakes in progress, oldest first */
    uint32_t started_count;
    uint64_t polled_ns; /* all input that arrived before this time has been handled */
};

struct tls_handshaker {
    struct mailboxes *mailboxes;
    _Atomic uint64_t reconnected_ns; /* until this time, clients may be about to connect again */
    _Atomic uint64_t startup_end_ns; /* 0 until the node accepts clients */

    pthread_mutex_t log_lock; /* protects `logs` */
    struct listen_log logs[KHO_COUNT_OF(logged_causes) + 1];

    /* Only the caller of tls_handshake_submit() uses these two. */
    struct listen_log overflow_log;
    uint32_t next_worker;

    uint32_t worker_count;
    struct worker workers[WORKERS_MAX];
};

static struct pending *pending_of(struct queue *link)
{
    return KHO_CONTAINER_OF(link, struct pending, link);
}

static void pending_destroy(struct pending *pending)
{
    if (pending->fd >= 0)
        close(pending->fd);
    tls_destroy(pending->tls);
    free(pending);
}

/* --- The queues. The callers of these functions hold the lock. -------------------------------- */

/* Finds or creates the peer's source. Returns NULL if memory runs out. */
static struct source *source_get(struct worker *worker, const struct listen_peer *peer)
{
    QUEUE_FOREACH (link, &worker->sources) {
        struct source *source = KHO_CONTAINER_OF(link, struct source, link);
        if (listen_same_source(&source->peer, peer))
            return source;
    }
    struct source *source = calloc(1, sizeof *source);
    if (source == NULL)
        return NULL;
    source->peer = *peer;
    queue_init(&source->waiting);
    queue_push(&worker->sources, &source->link);
    return source;
}

static void source_free_if_unused(struct source *source)
{
    if (source->waiting_count > 0 || source->started_count > 0)
        return;
    queue_remove(&source->link);
    free(source);
}

static void waiting_remove(struct worker *worker, struct pending *pending)
{
    queue_remove(&pending->link);
    pending->source->waiting_count--;
    if (--worker->waiting_count > 0)
        return;

    /* This order leaves no moment at which tls_handshake_is_behind() would miss the backlog. */
    uint64_t now_ns = clock_ns();
    if (now_ns >= worker->backlog_ns)
        worker->handshaker->reconnected_ns = now_ns + RECONNECT_NS;
    worker->backlog_ns = UINT64_MAX;
}

/* Queues a socket. Returns NULL, or the socket to drop if there is no room (maybe the new one). */
static struct pending *waiting_add(struct worker *worker, struct pending *pending)
{
    struct source *longest = pending->source = source_get(worker, &pending->peer);
    if (longest == NULL)
        return pending;

    if (worker->waiting_count == 0)
        worker->backlog_ns = clock_ns() + BACKLOG_NS;
    queue_push(&longest->waiting, &pending->link);
    longest->waiting_count++;
    if (++worker->waiting_count <= worker->waiting_max)
        return NULL;

    /* The source with the longest queue loses a socket, so that a flood does not push out the
     * clients of other machines. */
    QUEUE_FOREACH (link, &worker->sources) {
        struct source *source = KHO_CONTAINER_OF(link, struct source, link);
        if (source->waiting_count > longest->waiting_count)
            longest = source;
    }
    struct pending *newest = pending_of(longest->waiting.prev);
    waiting_remove(worker, newest);
    source_free_if_unused(longest);
    return newest;
}

/* Returns the source whose turn it is, or NULL if none may start a handshake. */
static struct source *source_next(const struct worker *worker)
{
    struct source *next = NULL;
    QUEUE_FOREACH (link, &worker->sources) {
        struct source *source = KHO_CONTAINER_OF(link, struct source, link);
        if (source->waiting_count > 0 && source->started_count < STARTED_PER_SOURCE_MAX &&
            (next == NULL || source->started_count < next->started_count))
            next = source;
    }
    return next;
}

/* Returns true if the source may start a handshake, possibly in place of the oldest running one. */
static bool source_has_room(const struct worker *worker, const struct source *source)
{
    if (worker->started_count < STARTED_MAX)
        return true;
    const struct pending *oldest = pending_of(worker->started.next);
    return worker->polled_ns >= oldest->started_ns + GRACE_S * SECOND_NS &&
           oldest->source->started_count > source->started_count;
}

/* --- One handshake ---------------------------------------------------------------------------- */

/* Takes the next socket out of the queues and counts it as started, or returns NULL. */
static struct pending *started_add(struct worker *worker, uint64_t now_ns)
{
    struct pending *pending = NULL;
    pthread_mutex_lock(&worker->lock);
    struct source *source = source_next(worker);
    if (source != NULL && source_has_room(worker, source)) {
        pending = pending_of(source->waiting.next);
        waiting_remove(worker, pending);
        source->started_count++;
        queue_remove(&source->link); /* sources with equally many handshakes take turns */
        queue_push(&worker->sources, &source->link);

        pending->started_ns = now_ns;
        queue_push(&worker->started, &pending->link);
        worker->started_count++;
    }
    pthread_mutex_unlock(&worker->lock);
    return pending;
}

static void started_remove(struct worker *worker, struct pending *pending)
{
    queue_remove(&pending->link);
    worker->started_count--;
    pthread_mutex_lock(&worker->lock);
    pending->source->started_count--;
    source_free_if_unused(pending->source);
    pthread_mutex_unlock(&worker->lock);
    pending_destroy(pending);
}

static void failure_report(const struct worker *worker, const struct pending *pending, int error,
                           const char *detail)
{
    struct tls_handshaker *handshaker = worker->handshaker;
    char why[400];
    size_t cause = 0;
    while (cause < KHO_COUNT_OF(logged_causes) && logged_causes[cause] != error)
        cause++;
    if (kho_error_sentence(error) == NULL)
        snprintf(why, sizeof why, "its TLS handshake failed: %s", detail);
    else
        snprintf(why, sizeof why, "its TLS handshake failed (%s): %s", detail,
                 kho_error_sentence(error));

    mailbox_count_failed_handshake(handshaker->mailboxes);
    pthread_mutex_lock(&handshaker->log_lock);
    listen_log_refusal(&handshaker->logs[cause], clock_ns(), &pending->peer, why);
    pthread_mutex_unlock(&handshaker->log_lock);
}

/* Closes a socket whose handshake has started. Reports `error`, unless one was reported before. */
static void started_drop(struct worker *worker, struct pending *pending, int error,
                         const char *detail)
{
    if (pending->tls != NULL)
        failure_report(worker, pending, error, detail);
    started_remove(worker, pending);
}

/* Passes a socket with a complete HELLO to its shard. Shard 0 refuses an invalid HELLO. */
static void started_finish(struct worker *worker, struct pending *pending)
{
    struct mailboxes *mailboxes = worker->handshaker->mailboxes;
    struct arrival arrival = {.fd = pending->fd, .tls = pending->tls};
    arrival.refusal = pending->len == KHO_HELLO_CLIENT_SIZE
                          ? wire_hello_client_decode(pending->bytes, &arrival.hello)
                          : KHO_EMALFORMED;
    bool known = arrival.refusal == 0 && arrival.hello.shard < mailbox_shards(mailboxes);
    if (mailbox_hand_over(mailboxes, known ? arrival.hello.shard : 0, &arrival)) {
        pending->fd = -1;
        pending->tls = NULL;
    }
    started_remove(worker, pending);
}

/* Passes received bytes to the TLS connection, and sends its response. */
static void started_advance(struct worker *worker, struct pending *pending,
                            struct crypto_bytes input)
{
    int len = tls_receive(pending->tls, &input, pending->bytes + pending->len,
                          sizeof pending->bytes - pending->len);

    /* The timeout restarts at the first response, so that a busy node's delay does not count
     * against the client. */
    if (len >= 0 && !pending->responded && tls_output(pending->tls).len > 0) {
        pending->responded = true;
        pending->started_ns = clock_ns();
        pending->deadline_ns = pending->started_ns + TIMEOUT_S * SECOND_NS;
    }

    /* After a failure, the socket stays open for a moment. Closing it could reset the connection
     * before the client has read the alert. */
    if (len < 0) {
        failure_report(worker, pending, len, tls_error_detail(pending->tls));
        listen_flush(pending->fd, pending->tls);
        tls_destroy(pending->tls);
        pending->tls = NULL;
        pending->deadline_ns = clock_ns() + GRACE_S * SECOND_NS;
        shutdown(pending->fd, SHUT_WR);
    } else if (!listen_flush(pending->fd, pending->tls)) {
        started_drop(worker, pending, -ECONNRESET, "the client does not read the response");
    } else {
        pending->len += (size_t)len;
        if (pending->len >= KHO_HELLO_CLIENT_SIZE)
            started_finish(worker, pending);
    }
}

static void started_begin(struct worker *worker, struct pending *pending)
{
    uint8_t first[sizeof pending->bytes];
    struct crypto_bytes input = {memcpy(first, pending->bytes, pending->len), pending->len};
    struct credentials *credentials = mailbox_credentials(worker->handshaker->mailboxes);
    pending->len = 0;
    pending->tls = tls_create(credentials, TLS_NODE);
    credentials_unref(credentials);
    if (pending->tls != NULL) {
        started_advance(worker, pending, input);
        return;
    }
    failure_report(worker, pending, -ENOMEM, "the node is out of memory");
    started_remove(worker, pending);
}

static void started_receive(struct worker *worker, struct pending *pending)
{
    uint8_t bytes[RECEIVE_BYTES];
    ssize_t len = recv(pending->fd, bytes, sizeof bytes, MSG_DONTWAIT);
    if (len < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (len <= 0)
        started_drop(worker, pending, -ECONNRESET, "the client closed the connection");
    else if (pending->tls != NULL)
        started_advance(worker, pending, (struct crypto_bytes){bytes, (size_t)len});
}

/* --- A worker --------------------------------------------------------------------------------- */

/* Drops the handshakes that have timed out, and starts as many as there is room for. A socket
 * cannot time out before it has been read once. Otherwise, with a long queue, every client would
 * time out and reconnect, and none would ever finish. */
static void handshakes_schedule(struct worker *worker)
{
    uint64_t now_ns = clock_ns();
    struct pending *pending;
    for (int i = 0; i < STARTED_MAX && (pending = started_add(worker, now_ns)) != NULL; i++) {
        /* source_has_room() lets a handshake exceed the limit only in place of the oldest one. */
        if (worker->started_count > STARTED_MAX)
            started_drop(worker, pending_of(worker->started.next), -ETIMEDOUT,
                         "it was the slowest while other clients were waiting");
        started_begin(worker, pending);
    }

    QUEUE_FOREACH_SAFE (link, &worker->started) {
        pending = pending_of(link);
        if (kho_max(pending->deadline_ns, pending->started_ns) < worker->polled_ns)
            started_drop(worker, pending, -ETIMEDOUT,
                         "the handshake and the HELLO were not complete within 10 s");
    }
}

/* Waits for at most `timeout_ms`, and continues the handshakes that have received bytes. */
static void handshakes_continue(struct worker *worker, int timeout_ms)
{
    struct pollfd watched[STARTED_MAX + 1];
    struct pending *pendings[STARTED_MAX];
    eventfd_t wakeups;
    size_t count = 0;
    KHO_ASSERT(worker->started_count <= STARTED_MAX);

    QUEUE_FOREACH (link, &worker->started) {
        pendings[count] = pending_of(link);
        watched[count++] =
            (struct pollfd){.fd = pending_of(link)->fd, .events = POLLIN | POLLRDHUP};
    }
    watched[count] = (struct pollfd){.fd = worker->event_fd, .events = POLLIN};

    int ready = poll(watched, count + 1, timeout_ms);
    worker->polled_ns = clock_ns();
    if (ready <= 0)
        return;

    eventfd_read(worker->event_fd, &wakeups);
    for (size_t i = 0; i < count; i++) {
        /* If the client disconnected while it was queued, drop it before any cryptography. */
        if ((watched[i].revents & POLLRDHUP) != 0 && !pendings[i]->responded)
            started_drop(worker, pendings[i], -ECONNRESET, "the client closed the connection");
        else if (watched[i].revents != 0)
            started_receive(worker, pendings[i]);
    }
}

/* Gives only this thread the scheduling policy SCHED_BATCH, so that it does not preempt a shard
 * when it wakes up. It keeps its share of the CPU, because new clients would otherwise miss their
 * deadlines on a busy machine. */
static void priority_lower(void)
{
    if (sched_setscheduler(0, SCHED_BATCH, &(struct sched_param){0}) != 0)
        warnings_log(WARNING_PRIORITY,
                     "cannot lower the priority of TLS handshakes (%s), so new clients may delay "
                     "requests; allow the system call sched_setscheduler",
                     strerror(errno));
}

static void *worker_run(void *argument)
{
    struct worker *worker = argument;
    pthread_setname_np(pthread_self(), "kho handshake");
    priority_lower();
    for (;;) {
        handshakes_schedule(worker);

        pthread_mutex_lock(&worker->lock);
        bool stopping = worker->stopping, idle = queue_empty(&worker->sources);
        bool can_start = worker->started_count < STARTED_MAX && source_next(worker) != NULL;
        pthread_mutex_unlock(&worker->lock);

        if (stopping)
            return NULL;
        handshakes_continue(worker, can_start ? 0 : idle ? -1 : TICK_MS);
    }
}

/* Returns 0, or -errno without leaving anything to stop. */
static int worker_start(struct worker *worker, struct tls_handshaker *handshaker,
                        uint32_t waiting_max)
{
    worker->handshaker = handshaker;
    worker->waiting_max = waiting_max;
    worker->backlog_ns = UINT64_MAX;
    queue_init(&worker->sources);
    queue_init(&worker->started);

    worker->event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (worker->event_fd < 0)
        return -errno;

    pthread_mutex_init(&worker->lock, NULL);
    int code = pthread_create(&worker->thread, NULL, worker_run, worker);
    if (code != 0) {
        pthread_mutex_destroy(&worker->lock);
        close(worker->event_fd);
    }
    return -code;
}

/* Ends the worker's thread, and closes its sockets. */
static void worker_stop(struct worker *worker)
{
    pthread_mutex_lock(&worker->lock);
    worker->stopping = true;
    pthread_mutex_unlock(&worker->lock);
    eventfd_write(worker->event_fd, 1);
    pthread_join(worker->thread, NULL);

    /* The waiting sockets join the started ones, so that one loop destroys them all. */
    QUEUE_FOREACH_SAFE (link, &worker->sources) {
        struct source *source = KHO_CONTAINER_OF(link, struct source, link);
        queue_append_all(&worker->started, &source->waiting);
        free(source);
    }
    QUEUE_FOREACH_SAFE (link, &worker->started)
        pending_destroy(pending_of(link));

    close(worker->event_fd);
    pthread_mutex_destroy(&worker->lock);
}

/* --- Calls from other threads ----------------------------------------------------------------- */

void tls_handshake_submit(struct tls_handshaker *handshaker, int fd, const struct listen_peer *peer,
                          const uint8_t *bytes, size_t len)
{
    KHO_ASSERT(len <= KHO_HELLO_CLIENT_SIZE);
    uint64_t now_ns = clock_ns();
    struct pending *pending = malloc(sizeof *pending);
    if (pending == NULL) {
        mailbox_count_failed_handshake(handshaker->mailboxes);
        close(fd);
        return;
    }

    *pending = (struct pending){
        .peer = *peer, .fd = fd, .deadline_ns = now_ns + TIMEOUT_S * SECOND_NS, .len = len};
    memcpy(pending->bytes, bytes, len);

    struct worker *worker = &handshaker->workers[handshaker->next_worker];
    handshaker->next_worker = (handshaker->next_worker + 1) % handshaker->worker_count;

    pthread_mutex_lock(&worker->lock);
    struct pending *dropped = waiting_add(worker, pending);
    pthread_mutex_unlock(&worker->lock);
    if (dropped != pending)
        eventfd_write(worker->event_fd, 1);

    if (dropped == NULL)
        return;
    handshaker->reconnected_ns = now_ns + RECONNECT_NS;
    mailbox_count_failed_handshake(handshaker->mailboxes);
    listen_log_refusal(&handshaker->overflow_log, now_ns, &dropped->peer,
                       "too many TLS handshakes are waiting, and this address has the most");
    pending_destroy(dropped);
}

void tls_handshake_expect_clients(struct tls_handshaker *handshaker, uint64_t now_ns)
{
    if (!KHO_MUTATION(restart_not_behind))
        handshaker->reconnected_ns = now_ns + RECONNECT_NS;
    handshaker->startup_end_ns = now_ns + STARTUP_NS;
}

bool tls_handshake_is_behind(const struct tls_handshaker *handshaker, uint64_t now_ns)
{
    if (now_ns >= handshaker->startup_end_ns && !KHO_MUTATION(behind_for_ever))
        return false;

    for (uint32_t i = 0; i < handshaker->worker_count; i++)
        if (now_ns >= handshaker->workers[i].backlog_ns && !KHO_MUTATION(backlog_not_behind))
            return true;
    return now_ns < handshaker->reconnected_ns;
}

int tls_handshake_create(struct mailboxes *mailboxes, struct tls_handshaker **ret_handshaker)
{
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) != 0)
        return -errno;

    uint64_t busy_cpus = kho_min(mailbox_shards(mailboxes), resources_get()->cpus);
    if (KHO_MUTATION(one_handshake_thread))
        busy_cpus = 1;
    if (KHO_MUTATION(handshakes_beyond_quota))
        busy_cpus = mailbox_shards(mailboxes);

    uint64_t workers = kho_min(kho_max(busy_cpus / 2, 1), WORKERS_MAX);
    uint64_t waiting_max = kho_min(WAITING_MAX, files.rlim_cur / WAITING_FILES_DIVISOR);

    struct tls_handshaker *handshaker = calloc(1, sizeof *handshaker);
    if (handshaker == NULL)
        return -ENOMEM;
    handshaker->mailboxes = mailboxes;
    pthread_mutex_init(&handshaker->log_lock, NULL);

    for (; handshaker->worker_count < workers; handshaker->worker_count++) {
        int code = worker_start(&handshaker->workers[handshaker->worker_count], handshaker,
                                (uint32_t)kho_max(waiting_max / workers, 1));
        if (code != 0) {
            tls_handshake_destroy(handshaker);
            return code;
        }
    }

    *ret_handshaker = handshaker;
    return 0;
}

void tls_handshake_destroy(struct tls_handshaker *handshaker)
{
    if (handshaker == NULL)
        return;

    for (uint32_t i = 0; i < handshaker->worker_count; i++)
        worker_stop(&handshaker->workers[i]);
    pthread_mutex_destroy(&handshaker->log_lock);
    free(handshaker);
}
