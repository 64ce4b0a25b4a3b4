/* tls_handshake.c: the thread that performs the TLS handshakes of a node.
 *
 * A handshake needs as much CPU time as a thousand requests, so it runs on its own thread.
 * This file owns a socket from its first TLS byte until the client's HELLO is decrypted.
 * The socket, the TLS connection and the HELLO then go to the mailbox of the HELLO's shard.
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
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <unistd.h>

#include <internal/base/clock.h>
#include <internal/program/logger.h>
#include <internal/proto/wire_codec.h>

#include "node/io/warnings.h"

#define SECOND_NS ((uint64_t)1000000000)

enum {
    WAITING_MAX = 4096,
    WAITING_FILES_DIVISOR = 16, /* waiting sockets use at most 1/16 of RLIMIT_NOFILE */
    STARTED_MAX = 128,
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
    struct queue link; /* in source->waiting or in handshaker->started */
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

struct tls_handshaker {
    struct mailboxes *mailboxes;
    pthread_t thread;
    int event_fd;
    uint32_t waiting_max;
    struct listen_log overflow_log; /* used only by the caller of tls_handshake_submit() */

    pthread_mutex_t lock; /* protects the next fields, the sources and the waiting sockets */
    struct queue sources;
    uint32_t waiting_count;
    bool stopping;

    /* The rest belongs to the handshake thread. */
    struct queue started; /* the handshakes in progress, oldest first */
    uint32_t started_count;
    uint64_t polled_ns; /* all input that arrived before this time has been handled */
    struct listen_log logs[KHO_COUNT_OF(logged_causes) + 1];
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
static struct source *source_get(struct tls_handshaker *handshaker, const struct listen_peer *peer)
{
    QUEUE_FOREACH (link, &handshaker->sources) {
        struct source *source = KHO_CONTAINER_OF(link, struct source, link);
        if (listen_same_source(&source->peer, peer))
            return source;
    }
    struct source *source = calloc(1, sizeof *source);
    if (source == NULL)
        return NULL;
    source->peer = *peer;
    queue_init(&source->waiting);
    queue_push(&handshaker->sources, &source->link);
    return source;
}

static void source_free_if_unused(struct source *source)
{
    if (source->waiting_count > 0 || source->started_count > 0)
        return;
    queue_remove(&source->link);
    free(source);
}

static void waiting_remove(struct tls_handshaker *handshaker, struct pending *pending)
{
    queue_remove(&pending->link);
    pending->source->waiting_count--;
    handshaker->waiting_count--;
}

/* Queues a socket. Returns NULL, or the socket to drop if there is no room (maybe the new one). */
static struct pending *waiting_add(struct tls_handshaker *handshaker, struct pending *pending)
{
    struct source *longest = pending->source = source_get(handshaker, &pending->peer);
    if (longest == NULL)
        return pending;

    queue_push(&longest->waiting, &pending->link);
    longest->waiting_count++;
    if (++handshaker->waiting_count <= handshaker->waiting_max)
        return NULL;

    /* The source with the longest queue loses a socket, so that a flood does not push out the
     * clients of other machines. */
    QUEUE_FOREACH (link, &handshaker->sources) {
        struct source *source = KHO_CONTAINER_OF(link, struct source, link);
        if (source->waiting_count > longest->waiting_count)
            longest = source;
    }
    struct pending *newest = pending_of(longest->waiting.prev);
    waiting_remove(handshaker, newest);
    source_free_if_unused(longest);
    return newest;
}

/* Returns the source whose turn it is, or NULL if none may start a handshake. */
static struct source *source_next(const struct tls_handshaker *handshaker)
{
    struct source *next = NULL;
    QUEUE_FOREACH (link, &handshaker->sources) {
        struct source *source = KHO_CONTAINER_OF(link, struct source, link);
        if (source->waiting_count > 0 && source->started_count < STARTED_PER_SOURCE_MAX &&
            (next == NULL || source->started_count < next->started_count))
            next = source;
    }
    return next;
}

/* Returns true if the source may start a handshake, possibly in place of the oldest running one. */
static bool source_has_room(const struct tls_handshaker *handshaker, const struct source *source)
{
    if (handshaker->started_count < STARTED_MAX)
        return true;
    const struct pending *oldest = pending_of(handshaker->started.next);
    return handshaker->polled_ns >= oldest->started_ns + GRACE_S * SECOND_NS &&
           oldest->source->started_count > source->started_count;
}

/* --- One handshake ---------------------------------------------------------------------------- */

/* Takes the next socket out of the queues and counts it as started, or returns NULL. */
static struct pending *started_add(struct tls_handshaker *handshaker, uint64_t now_ns)
{
    struct pending *pending = NULL;
    pthread_mutex_lock(&handshaker->lock);
    struct source *source = source_next(handshaker);
    if (source != NULL && source_has_room(handshaker, source)) {
        pending = pending_of(source->waiting.next);
        waiting_remove(handshaker, pending);
        source->started_count++;
        queue_remove(&source->link); /* sources with equally many handshakes take turns */
        queue_push(&handshaker->sources, &source->link);

        pending->started_ns = now_ns;
        queue_push(&handshaker->started, &pending->link);
        handshaker->started_count++;
    }
    pthread_mutex_unlock(&handshaker->lock);
    return pending;
}

static void started_remove(struct tls_handshaker *handshaker, struct pending *pending)
{
    queue_remove(&pending->link);
    handshaker->started_count--;
    pthread_mutex_lock(&handshaker->lock);
    pending->source->started_count--;
    source_free_if_unused(pending->source);
    pthread_mutex_unlock(&handshaker->lock);
    pending_destroy(pending);
}

static void failure_report(struct tls_handshaker *handshaker, const struct pending *pending,
                           int error, const char *detail)
{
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
    listen_log_refusal(&handshaker->logs[cause], clock_ns(), &pending->peer, why);
}

/* Closes a socket whose handshake has started. Reports `error`, unless one was reported before. */
static void started_drop(struct tls_handshaker *handshaker, struct pending *pending, int error,
                         const char *detail)
{
    if (pending->tls != NULL)
        failure_report(handshaker, pending, error, detail);
    started_remove(handshaker, pending);
}

/* Passes a socket with a complete HELLO to its shard. Shard 0 refuses an invalid HELLO. */
static void started_finish(struct tls_handshaker *handshaker, struct pending *pending)
{
    struct arrival arrival = {.fd = pending->fd, .tls = pending->tls};
    arrival.refusal = pending->len == KHO_HELLO_CLIENT_SIZE
                          ? wire_hello_client_decode(pending->bytes, &arrival.hello)
                          : KHO_EMALFORMED;
    bool known =
        arrival.refusal == 0 && arrival.hello.shard < mailbox_shards(handshaker->mailboxes);
    if (mailbox_hand_over(handshaker->mailboxes, known ? arrival.hello.shard : 0, &arrival)) {
        pending->fd = -1;
        pending->tls = NULL;
    }
    started_remove(handshaker, pending);
}

/* Passes received bytes to the TLS connection, and sends its response. */
static void started_advance(struct tls_handshaker *handshaker, struct pending *pending,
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
        failure_report(handshaker, pending, len, tls_error_detail(pending->tls));
        listen_flush(pending->fd, pending->tls);
        tls_destroy(pending->tls);
        pending->tls = NULL;
        pending->deadline_ns = clock_ns() + GRACE_S * SECOND_NS;
        shutdown(pending->fd, SHUT_WR);
    } else if (!listen_flush(pending->fd, pending->tls)) {
        started_drop(handshaker, pending, -ECONNRESET, "the client does not read the response");
    } else {
        pending->len += (size_t)len;
        if (pending->len >= KHO_HELLO_CLIENT_SIZE)
            started_finish(handshaker, pending);
    }
}

static void started_begin(struct tls_handshaker *handshaker, struct pending *pending)
{
    uint8_t first[sizeof pending->bytes];
    struct crypto_bytes input = {memcpy(first, pending->bytes, pending->len), pending->len};
    struct credentials *credentials = mailbox_credentials(handshaker->mailboxes);
    pending->len = 0;
    pending->tls = tls_create(credentials, TLS_NODE);
    credentials_unref(credentials);
    if (pending->tls != NULL) {
        started_advance(handshaker, pending, input);
        return;
    }
    failure_report(handshaker, pending, -ENOMEM, "the node is out of memory");
    started_remove(handshaker, pending);
}

static void started_receive(struct tls_handshaker *handshaker, struct pending *pending)
{
    uint8_t bytes[RECEIVE_BYTES];
    ssize_t len = recv(pending->fd, bytes, sizeof bytes, MSG_DONTWAIT);
    if (len < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (len <= 0)
        started_drop(handshaker, pending, -ECONNRESET, "the client closed the connection");
    else if (pending->tls != NULL)
        started_advance(handshaker, pending, (struct crypto_bytes){bytes, (size_t)len});
}

/* --- The thread ------------------------------------------------------------------------------- */

/* Drops the handshakes that have timed out, and starts as many as there is room for. A socket
 * cannot time out before it has been read once. Otherwise, with a long queue, every client would
 * time out and reconnect, and none would ever finish. */
static void handshakes_schedule(struct tls_handshaker *handshaker)
{
    uint64_t now_ns = clock_ns();
    struct pending *pending;
    for (int i = 0; i < STARTED_MAX && (pending = started_add(handshaker, now_ns)) != NULL; i++) {
        /* source_has_room() lets a handshake exceed the limit only in place of the oldest one. */
        if (handshaker->started_count > STARTED_MAX)
            started_drop(handshaker, pending_of(handshaker->started.next), -ETIMEDOUT,
                         "it was the slowest while other clients were waiting");
        started_begin(handshaker, pending);
    }

    QUEUE_FOREACH_SAFE (link, &handshaker->started) {
        pending = pending_of(link);
        if (kho_max(pending->deadline_ns, pending->started_ns) < handshaker->polled_ns)
            started_drop(handshaker, pending, -ETIMEDOUT,
                         "the handshake and the HELLO were not complete within 10 s");
    }
}

/* Waits for at most `timeout_ms`, and continues the handshakes that have received bytes. */
static void handshakes_continue(struct tls_handshaker *handshaker, int timeout_ms)
{
    struct pollfd watched[STARTED_MAX + 1];
    struct pending *pendings[STARTED_MAX];
    eventfd_t wakeups;
    size_t count = 0;
    KHO_ASSERT(handshaker->started_count <= STARTED_MAX);

    QUEUE_FOREACH (link, &handshaker->started) {
        pendings[count] = pending_of(link);
        watched[count++] =
            (struct pollfd){.fd = pending_of(link)->fd, .events = POLLIN | POLLRDHUP};
    }
    watched[count] = (struct pollfd){.fd = handshaker->event_fd, .events = POLLIN};

    int ready = poll(watched, count + 1, timeout_ms);
    handshaker->polled_ns = clock_ns();
    if (ready <= 0)
        return;

    eventfd_read(handshaker->event_fd, &wakeups);
    for (size_t i = 0; i < count; i++) {
        /* If the client disconnected while it was queued, drop it before any cryptography. */
        if ((watched[i].revents & POLLRDHUP) != 0 && !pendings[i]->responded)
            started_drop(handshaker, pendings[i], -ECONNRESET, "the client closed the connection");
        else if (watched[i].revents != 0)
            started_receive(handshaker, pendings[i]);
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

static void *handshaker_run(void *argument)
{
    struct tls_handshaker *handshaker = argument;
    pthread_setname_np(pthread_self(), "kho handshake");
    priority_lower();
    for (;;) {
        handshakes_schedule(handshaker);

        pthread_mutex_lock(&handshaker->lock);
        bool stopping = handshaker->stopping, idle = queue_empty(&handshaker->sources);
        bool can_start = handshaker->started_count < STARTED_MAX && source_next(handshaker) != NULL;
        pthread_mutex_unlock(&handshaker->lock);

        if (stopping)
            return NULL;
        handshakes_continue(handshaker, can_start ? 0 : idle ? -1 : TICK_MS);
    }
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

    pthread_mutex_lock(&handshaker->lock);
    struct pending *dropped = waiting_add(handshaker, pending);
    pthread_mutex_unlock(&handshaker->lock);
    if (dropped != pending)
        eventfd_write(handshaker->event_fd, 1);

    if (dropped == NULL)
        return;
    mailbox_count_failed_handshake(handshaker->mailboxes);
    listen_log_refusal(&handshaker->overflow_log, now_ns, &dropped->peer,
                       "too many TLS handshakes are waiting, and this address has the most");
    pending_destroy(dropped);
}

int tls_handshake_create(struct mailboxes *mailboxes, struct tls_handshaker **ret_handshaker)
{
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) != 0)
        return -errno;

    struct tls_handshaker *handshaker = calloc(1, sizeof *handshaker);
    if (handshaker == NULL)
        return -ENOMEM;

    handshaker->mailboxes = mailboxes;
    handshaker->waiting_max =
        (uint32_t)kho_min(WAITING_MAX, files.rlim_cur / WAITING_FILES_DIVISOR);
    queue_init(&handshaker->sources);
    queue_init(&handshaker->started);
    pthread_mutex_init(&handshaker->lock, NULL);

    handshaker->event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    int code = handshaker->event_fd < 0
                   ? errno
                   : pthread_create(&handshaker->thread, NULL, handshaker_run, handshaker);
    if (code == 0) {
        *ret_handshaker = handshaker;
        return 0;
    }

    if (handshaker->event_fd >= 0)
        close(handshaker->event_fd);
    pthread_mutex_destroy(&handshaker->lock);
    free(handshaker);
    return -code;
}

void tls_handshake_destroy(struct tls_handshaker *handshaker)
{
    if (handshaker == NULL)
        return;

    pthread_mutex_lock(&handshaker->lock);
    handshaker->stopping = true;
    pthread_mutex_unlock(&handshaker->lock);
    eventfd_write(handshaker->event_fd, 1);
    pthread_join(handshaker->thread, NULL);

    /* The waiting sockets join the started ones, so that one loop destroys them all. */
    QUEUE_FOREACH_SAFE (link, &handshaker->sources) {
        struct source *source = KHO_CONTAINER_OF(link, struct source, link);
        queue_append_all(&handshaker->started, &source->waiting);
        free(source);
    }
    QUEUE_FOREACH_SAFE (link, &handshaker->started)
        pending_destroy(pending_of(link));

    close(handshaker->event_fd);
    pthread_mutex_destroy(&handshaker->lock);
    free(handshaker);
}
