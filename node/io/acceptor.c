/* acceptor.c: accepts sockets and receives their HELLO.
 *
 * This file owns the accept request and the sockets whose HELLO is incomplete. It receives exactly
 * the 64 bytes of the HELLO, so that all later bytes go to the shard. The HELLO names a shard. The
 * socket then becomes a connection of this shard, or is passed to the mailbox of the other shard.
 * A socket whose first byte is that of TLS goes to a handshake thread instead (tls_handshake.c).
 *
 * The cost of hostile clients is bounded. At most HANDSHAKES_MAX sockets wait for a HELLO, each for
 * ten seconds. At that limit a new socket replaces the oldest, so that silent clients cannot lock
 * others out. A source address with many waiting sockets loses its own oldest socket instead. An
 * invalid HELLO gets a response with the reason, unless it lacks the magic number. */
#include "node/io/acceptor.h"

#include <errno.h>
#include <internal/base/quantities.h>
#include <internal/program/logger.h>
#include <internal/proto/wire_codec.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    HANDSHAKES_MAX = 1024,
    SOURCE_SHARE = 64, /* if the queue is full, an address with this many sockets loses one */
    ACCEPTS_PER_STEP = 48,
    HANDSHAKE_SLOTS = 2 * HANDSHAKES_MAX, /* includes the sockets that are being closed */
    HANDSHAKE_TIMEOUT_S = 10,
    FAILURE_LOG_INTERVAL_S = 10 /* the minimum interval between log lines about a failed accept */
};

struct handshake {
    struct task task;
    struct acceptor *acceptor;
    /* In one of the acceptor's queues: `free` (unused), `waiting` (for the HELLO, oldest first) or
     * `dropped` (shut down, but its receive is still in flight). */
    struct queue link;
    int fd;
    struct listen_peer peer;
    uint64_t deadline_ns;
    uint32_t received_len;
    bool is_dropped;
    uint8_t hello[KHO_HELLO_CLIENT_SIZE];
};

struct acceptor {
    struct io_engine *engine;
    struct sockets *sockets;
    struct mailboxes *mailboxes;
    uint32_t shard;
    struct kho_now now;
    struct acceptor_options options;
    struct task accept;
    bool accepting;           /* an accept request is in flight */
    bool stopped;             /* acceptor_stop() was called */
    uint64_t accept_retry_ns; /* when to retry a failed accept; UINT64_MAX if none failed */
    uint64_t failure_log_ns;  /* the earliest time for the next log line about a failed accept */
    struct queue free, waiting, dropped;
    uint32_t waiting_count;
    struct handshake handshakes[HANDSHAKE_SLOTS];
};

static void accept_ended(struct task *task, int result);
static void hello_ended(struct task *task, int result);

/* --- Lifecycle -------------------------------------------------------------------------------- */

struct acceptor *acceptor_create(struct io_engine *engine, struct sockets *sockets,
                                 struct mailboxes *mailboxes, uint32_t shard,
                                 const struct acceptor_options *options)
{
    struct acceptor *acceptor = calloc(1, sizeof *acceptor);
    if (acceptor == NULL)
        return NULL;

    acceptor->engine = engine;
    acceptor->sockets = sockets;
    acceptor->mailboxes = mailboxes;
    acceptor->shard = shard;
    acceptor->options = *options;
    acceptor->accept.ended = accept_ended;
    acceptor->accept_retry_ns = UINT64_MAX;

    queue_init(&acceptor->free);
    queue_init(&acceptor->waiting);
    queue_init(&acceptor->dropped);
    for (uint32_t i = 0; i < HANDSHAKE_SLOTS; i++) {
        struct handshake *handshake = &acceptor->handshakes[i];
        handshake->task.ended = hello_ended;
        handshake->acceptor = acceptor;
        handshake->fd = -1;
        queue_push(&acceptor->free, &handshake->link);
    }
    return acceptor;
}

void acceptor_destroy(struct acceptor *acceptor)
{
    if (acceptor == NULL)
        return;
    for (uint32_t i = 0; i < HANDSHAKE_SLOTS; i++) {
        if (acceptor->handshakes[i].fd >= 0)
            close(acceptor->handshakes[i].fd);
    }
    free(acceptor);
}

void acceptor_set_time(struct acceptor *acceptor, struct kho_now now)
{
    acceptor->now = now;
}

bool acceptor_idle(const struct acceptor *acceptor)
{
    return !acceptor->accepting && acceptor->waiting_count == 0 && queue_empty(&acceptor->dropped);
}

/* --- Handshakes ------------------------------------------------------------------------------- */

static void hello_release(struct handshake *handshake)
{
    struct acceptor *acceptor = handshake->acceptor;
    if (!handshake->is_dropped)
        acceptor->waiting_count--;
    queue_remove(&handshake->link);
    queue_push(&acceptor->free, &handshake->link);
    handshake->fd = -1;
}

/* Shuts the socket down. Its pending receive then completes, and hello_ended() closes it. */
static void hello_drop(struct handshake *handshake)
{
    KHO_ASSERT(!handshake->is_dropped);
    handshake->is_dropped = true;
    handshake->acceptor->waiting_count--;
    queue_remove(&handshake->link);
    queue_push(&handshake->acceptor->dropped, &handshake->link);
    shutdown(handshake->fd, SHUT_RDWR);
}

static struct handshake *hello_oldest(const struct acceptor *acceptor)
{
    return KHO_CONTAINER_OF(acceptor->waiting.next, struct handshake, link);
}

static void hello_receive(struct handshake *handshake)
{
    struct io_request request = {.kind = IO_RECEIVE,
                                 .fd = handshake->fd,
                                 .to = handshake->hello + handshake->received_len,
                                 .len = KHO_HELLO_CLIENT_SIZE - handshake->received_len};
    io_engine_start(handshake->acceptor->engine, &handshake->task, request);
}

/* Disables Nagle's algorithm, and enables keepalive so that a vanished client frees its connection
 * within two minutes. Errors are ignored, because the socket works without these options. */
static void socket_tune(int fd)
{
    static const struct {
        int level, name, value;
    } tunings[] = {
        {IPPROTO_TCP, TCP_NODELAY, 1},   {SOL_SOCKET, SO_KEEPALIVE, 1},
        {IPPROTO_TCP, TCP_KEEPIDLE, 60}, {IPPROTO_TCP, TCP_KEEPINTVL, 15},
        {IPPROTO_TCP, TCP_KEEPCNT, 4},   {IPPROTO_TCP, TCP_USER_TIMEOUT, 120000},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(tunings); i++)
        setsockopt(fd, tunings[i].level, tunings[i].name, &tunings[i].value,
                   sizeof tunings[i].value);
}

/* Returns the waiting socket that must make room for a new one from `peer`. */
static struct handshake *hello_to_replace(const struct acceptor *acceptor,
                                          const struct listen_peer *peer)
{
    struct handshake *oldest_of_source = NULL;
    uint32_t count = 0;
    QUEUE_FOREACH (link, &acceptor->waiting) {
        struct handshake *handshake = KHO_CONTAINER_OF(link, struct handshake, link);
        if (!listen_same_source(&handshake->peer, peer))
            continue;
        if (oldest_of_source == NULL)
            oldest_of_source = handshake;
        if (++count == SOURCE_SHARE)
            return oldest_of_source;
    }
    return hello_oldest(acceptor);
}

static void hello_begin(struct acceptor *acceptor, int fd)
{
    struct listen_peer peer = listen_peer_of(fd);
    socket_tune(fd);

    if (acceptor->waiting_count >= HANDSHAKES_MAX) {
        struct handshake *replaced = hello_to_replace(acceptor, &peer);
        sockets_log_refusal(
            acceptor->sockets, &replaced->peer,
            "too many connections have not sent their HELLO yet, and this was the oldest");
        hello_drop(replaced);
    }

    /* A dropped socket keeps its slot until its receive completes, so a flood can use up all
     * slots. */
    struct queue *link = queue_pop(&acceptor->free);
    if (link == NULL) {
        close(fd);
        return;
    }

    struct handshake *handshake = KHO_CONTAINER_OF(link, struct handshake, link);
    handshake->fd = fd;
    handshake->peer = peer;
    handshake->received_len = 0;
    handshake->is_dropped = false;
    handshake->deadline_ns = acceptor->now.mono_ns + HANDSHAKE_TIMEOUT_S * SECOND_NS;
    queue_push(&acceptor->waiting, &handshake->link);
    acceptor->waiting_count++;
    hello_receive(handshake);
}

/* Passes a socket with a complete HELLO to its shard, or refuses and closes it. */
static void hello_finish(struct handshake *handshake)
{
    struct acceptor *acceptor = handshake->acceptor;
    struct arrival arrival = {.fd = handshake->fd};
    arrival.refusal = wire_hello_client_decode(handshake->hello, &arrival.hello);
    hello_release(handshake);

    /* Releasing the slot has left its bytes intact. Only a kho client would understand a refusal,
     * so any other peer gets none. */
    if (kho_load32(handshake->hello) != KHO_HELLO_MAGIC) {
        sockets_log_refusal(acceptor->sockets, &handshake->peer,
                            "its first bytes are not a kho HELLO");
        close(arrival.fd);
        return;
    }

    /* If the HELLO names a shard that does not exist, the accepting shard refuses the socket. */
    if (arrival.refusal == 0 && arrival.hello.shard != acceptor->shard &&
        arrival.hello.shard < mailbox_shards(acceptor->mailboxes)) {
        if (mailbox_hand_over(acceptor->mailboxes, arrival.hello.shard, &arrival))
            return;
        arrival.refusal = KHO_ESTOPPING;
    }
    sockets_adopt(acceptor->sockets, &arrival);
}

/* Passes a socket that speaks TLS to a handshake thread. A node without a certificate responds
 * with a plain HELLO, which a TLS client recognises by its first byte. */
static void hello_divert_tls(struct handshake *handshake)
{
    struct acceptor *acceptor = handshake->acceptor;
    int fd = handshake->fd;
    hello_release(handshake);
    if (acceptor->options.handshaker != NULL)
        tls_handshake_submit(acceptor->options.handshaker, fd, &handshake->peer, handshake->hello,
                             handshake->received_len);
    else
        sockets_adopt(acceptor->sockets, &(struct arrival){.fd = fd, .refusal = KHO_ENOTLS});
}

static void hello_ended(struct task *task, int result)
{
    struct handshake *handshake = KHO_CONTAINER_OF(task, struct handshake, task);
    bool retry = result == -EINTR || result == -EAGAIN;
    if (handshake->is_dropped || (result <= 0 && !retry)) {
        close(handshake->fd);
        hello_release(handshake);
        return;
    }

    handshake->received_len += retry ? 0 : (uint32_t)result;
    if (handshake->received_len > 0 && handshake->hello[0] == TLS_FIRST_BYTE)
        hello_divert_tls(handshake);
    else if (handshake->received_len < sizeof handshake->hello)
        hello_receive(handshake); /* repeats until the handshake's deadline */
    else
        hello_finish(handshake);
}

/* --- Accepting -------------------------------------------------------------------------------- */

static void accept_arm(struct acceptor *acceptor)
{
    KHO_ASSERT(!acceptor->accepting);
    acceptor->accept_retry_ns = UINT64_MAX;
    acceptor->accepting = true;
    io_engine_start(acceptor->engine, &acceptor->accept,
                    (struct io_request){.kind = IO_ACCEPT, .fd = acceptor->options.listen_fd});
}

void acceptor_start(struct acceptor *acceptor)
{
    if (acceptor->stopped)
        return;

    if (acceptor->options.handshaker != NULL)
        tls_handshake_expect_clients(acceptor->options.handshaker, acceptor->now.mono_ns);
    accept_arm(acceptor);
}

/* Accepts further connections from the listen queue. With only one accept per step, a busy shard
 * would leave a burst of clients waiting until they timed out. Only this thread accepts, so
 * accept4() does not block if the socket is readable. */
static void accept_queued(struct acceptor *acceptor)
{
    struct pollfd listener = {.fd = acceptor->options.listen_fd, .events = POLLIN};
    for (int i = 1; i < ACCEPTS_PER_STEP && poll(&listener, 1, 0) == 1; i++) {
        int fd = accept4(acceptor->options.listen_fd, NULL, NULL, SOCK_CLOEXEC);
        if (fd < 0)
            return; /* the next IO_ACCEPT reports the error if it persists */
        hello_begin(acceptor, fd);
    }
}

static void accept_ended(struct task *task, int result)
{
    struct acceptor *acceptor = KHO_CONTAINER_OF(task, struct acceptor, accept);
    acceptor->accepting = false;
    if (result >= 0 && acceptor->stopped) {
        close(result);
    } else if (result >= 0) {
        hello_begin(acceptor, result);
        accept_queued(acceptor);
    }

    if (acceptor->stopped || result == -EINVAL) /* -EINVAL: another shard shut the socket down */
        return;
    if (result >= 0 || result == -EINTR || result == -ECONNABORTED) {
        accept_arm(acceptor);
        return;
    }

    /* Errors such as EMFILE last until sockets are closed, so an immediate retry would waste
     * CPU. */
    acceptor->accept_retry_ns = acceptor->now.mono_ns + SECOND_NS / 10;
    if (acceptor->now.mono_ns >= acceptor->failure_log_ns) {
        acceptor->failure_log_ns = acceptor->now.mono_ns + FAILURE_LOG_INTERVAL_S * SECOND_NS;
        logger_write(LEVEL_WARNING, "cannot accept a connection: %s%s", strerror(-result),
                     result == -EMFILE ? "; raise the limit of open files (LimitNOFILE)" : "");
    }
}

void acceptor_stop(struct acceptor *acceptor)
{
    if (acceptor->stopped)
        return;
    acceptor->stopped = true;
    acceptor->accept_retry_ns = UINT64_MAX;
    /* This ends the accept in flight, and makes the kernel refuse new connections. */
    shutdown(acceptor->options.listen_fd, SHUT_RDWR);
    while (!queue_empty(&acceptor->waiting))
        hello_drop(hello_oldest(acceptor));
}

/* --- Timers ----------------------------------------------------------------------------------- */

void acceptor_tick(struct acceptor *acceptor)
{
    while (!queue_empty(&acceptor->waiting) &&
           hello_oldest(acceptor)->deadline_ns <= acceptor->now.mono_ns) {
        sockets_log_refusal(acceptor->sockets, &hello_oldest(acceptor)->peer,
                            "it did not send a complete HELLO within 10 s");
        hello_drop(hello_oldest(acceptor));
    }
    if (acceptor->accept_retry_ns <= acceptor->now.mono_ns)
        accept_arm(acceptor);
}

uint64_t acceptor_deadline(const struct acceptor *acceptor)
{
    uint64_t first = acceptor->accept_retry_ns;
    if (!queue_empty(&acceptor->waiting))
        first = kho_min(first, hello_oldest(acceptor)->deadline_ns);
    return first;
}
