/* sockets.c: the sockets of a shard's connections, from HELLO to close.
 *
 * A socket that has sent its HELLO gets a connection handle. While the core wants its bytes
 * (OP_RECEIVE), the ring polls it. When it is readable, up to one buffer is received and passed to
 * the shard, and the poll is armed again. All sockets share that buffer, because the shard consumes
 * or copies the bytes before it returns. An idle connection therefore needs no buffer, and the
 * buffer stays in the CPU cache. While receiving is stopped, bytes stay in the socket.
 *
 * OP_CLOSE shuts the socket down, which ends its requests in flight, and completes last. The handle
 * is reused only after the shard has received that completion.
 *
 * The cost of hostile clients is bounded: there are at most `connections_max` sockets, and one log
 * line about refusals per ten seconds. */
#include "node/io/sockets.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <poll.h>
#include <proto/wire_codec.h>
#include <sys/socket.h>
#include <unistd.h>

#include "node/io/logger.h"

#define SECOND_NS ((uint64_t)1000000000)

enum { BUFFER_BYTES = KHO_FRAME_MAX, REFUSAL_LOG_INTERVAL_S = 10, RETRIES_MAX = 16 };

struct sock {
    struct task task; /* completes when the socket is readable */
    struct sockets *sockets;
    struct queue link; /* in sockets->free or sockets->closed */
    int32_t conn;
    int fd;                   /* -1 if this entry is free */
    uint32_t sends_in_flight; /* sends in flight */
    uint32_t tries;
    bool receiving;      /* the core wants bytes */
    bool poll_in_flight; /* `task` is in flight */
    bool disconnected;   /* shard_disconnected() has been called */
    struct op *close_op;
};

struct send {
    struct task task;
    struct sock *sock;
    struct op *op;
    struct queue link; /* in sockets->send_pool */
    uint32_t sent;
    uint32_t tries;
};

struct sockets {
    struct uring *uring;
    struct shard *shard;
    struct queue *done;
    struct kho_now now;
    bool stopped; /* new sockets are refused */
    struct sock *table;
    uint32_t connections_max;
    uint32_t open;
    struct queue free;   /* unused entries of `table` */
    struct queue closed; /* entries whose OP_CLOSE completion the shard has not received yet */
    uint8_t *buffer;     /* the shared receive buffer, BUFFER_BYTES long */
    struct queue send_pool;
    uint64_t refused;        /* refusals since the last log line */
    uint64_t refused_log_ns; /* the earliest time for the next log line */
};

static void readable_ended(struct task *task, int result);
static void send_ended(struct task *task, int result);

/* --- Lifecycle -------------------------------------------------------------------------------- */

struct sockets *sockets_create(struct uring *uring, struct shard *shard, uint32_t connections_max,
                               struct queue *done)
{
    struct sockets *sockets = calloc(1, sizeof *sockets);
    if (sockets == NULL)
        return NULL;
    sockets->table = calloc(connections_max, sizeof *sockets->table);
    sockets->buffer = malloc(BUFFER_BYTES);
    if (sockets->table == NULL || sockets->buffer == NULL) {
        free(sockets->table);
        free(sockets->buffer);
        free(sockets);
        return NULL;
    }
    sockets->uring = uring;
    sockets->shard = shard;
    sockets->done = done;
    sockets->connections_max = connections_max;
    struct queue *queues[] = {&sockets->free, &sockets->closed, &sockets->send_pool};
    for (size_t i = 0; i < KHO_COUNT_OF(queues); i++)
        queue_init(queues[i]);
    for (uint32_t i = 0; i < connections_max; i++) {
        sockets->table[i] = (struct sock){
            .task = {.ended = readable_ended}, .sockets = sockets, .conn = (int32_t)i, .fd = -1};
        queue_push(&sockets->free, &sockets->table[i].link);
    }
    return sockets;
}

void sockets_destroy(struct sockets *sockets)
{
    if (sockets == NULL)
        return;
    for (uint32_t i = 0; i < sockets->connections_max; i++) {
        if (sockets->table[i].fd >= 0)
            close(sockets->table[i].fd);
    }
    QUEUE_FOREACH_SAFE (link, &sockets->send_pool)
        free(KHO_CONTAINER_OF(link, struct send, link));
    free(sockets->table);
    free(sockets->buffer);
    free(sockets);
}

void sockets_set_time(struct sockets *sockets, struct kho_now now)
{
    sockets->now = now;
}

bool sockets_idle(const struct sockets *sockets)
{
    return sockets->open == 0;
}

/* --- Adopting and refusing -------------------------------------------------------------------- */

void sockets_log_refusal(struct sockets *sockets, int fd, const char *why)
{
    struct sockaddr_storage address;
    socklen_t len = sizeof address;
    char host[NI_MAXHOST] = "?", port[NI_MAXSERV] = "?";
    sockets->refused++;
    if (sockets->now.mono_ns < sockets->refused_log_ns)
        return;
    if (getpeername(fd, (struct sockaddr *)&address, &len) == 0)
        getnameinfo((struct sockaddr *)&address, len, host, sizeof host, port, sizeof port,
                    NI_NUMERICHOST | NI_NUMERICSERV);
    logger_write(EVENT_WARNING,
                 "refused the connection from %s port %s: %s (%llu refused since the last warning "
                 "of this kind)",
                 host, port, why, (unsigned long long)sockets->refused);
    sockets->refused = 0;
    sockets->refused_log_ns = sockets->now.mono_ns + REFUSAL_LOG_INTERVAL_S * SECOND_NS;
}

void sockets_refuse(struct sockets *sockets, int fd, int status)
{
    struct wire_hello_node hello;
    uint8_t bytes[KHO_HELLO_NODE_SIZE];
    shard_hello(sockets->shard, sockets->now, &hello);
    hello.protocol = KHO_PROTOCOL;
    hello.status = status;
    wire_hello_node_encode(&hello, bytes);
    /* The send buffer of a new socket always holds these 128 bytes, so the call does not block. */
    ssize_t sent = send(fd, bytes, sizeof bytes, MSG_DONTWAIT | MSG_NOSIGNAL);
    (void)sent; /* a failure means that the client is gone */
    sockets_log_refusal(sockets, fd, kho_error_sentence(status));
    close(fd);
}

void sockets_adopt(struct sockets *sockets, int fd, const struct wire_hello_client *hello)
{
    if (sockets->stopped || shard_phase(sockets->shard) != SHARD_SERVING) {
        sockets_refuse(sockets, fd, KHO_ESTOPPING);
        return;
    }
    struct queue *link = queue_pop(&sockets->free);
    if (link == NULL) {
        sockets_refuse(sockets, fd, KHO_ECONNLIMIT);
        return;
    }
    struct sock *sock = KHO_CONTAINER_OF(link, struct sock, link);
    *sock = (struct sock){
        .task = {.ended = readable_ended}, .sockets = sockets, .conn = sock->conn, .fd = fd};
    queue_init(&sock->link);
    sockets->open++;
    shard_accepted(sockets->shard, sock->conn, hello, NULL, sockets->now);
}

void sockets_stop(struct sockets *sockets)
{
    sockets->stopped = true;
}

/* --- Receiving -------------------------------------------------------------------------------- */

static struct sock *socket_of(struct sockets *sockets, int32_t conn)
{
    KHO_ASSERT(conn >= 0 && (uint32_t)conn < sockets->connections_max);
    struct sock *sock = &sockets->table[conn];
    KHO_ASSERT(sock->fd >= 0);
    return sock;
}

static void op_end(struct sockets *sockets, struct op *op, int result)
{
    op->result = result;
    queue_push(sockets->done, &op->link);
}

static void socket_arm(struct sock *sock)
{
    if (!sock->receiving || sock->poll_in_flight || sock->disconnected || sock->close_op != NULL)
        return;
    sock->poll_in_flight = true;
    uring_readable(sock->sockets->uring, &sock->task, sock->fd);
}

/* Completes a pending OP_CLOSE if the socket has no request in flight. */
static void socket_close_if_done(struct sock *sock)
{
    struct sockets *sockets = sock->sockets;
    struct op *op = sock->close_op;
    if (op == NULL || sock->poll_in_flight || sock->sends_in_flight > 0)
        return;
    close(sock->fd);
    sock->fd = -1;
    sock->close_op = NULL;
    sockets->open--;
    queue_push(&sockets->closed, &sock->link);
    op_end(sockets, op, 0);
}

static void socket_failed(struct sock *sock)
{
    sock->disconnected = true;
    shard_disconnected(sock->sockets->shard, sock->conn, sock->sockets->now);
}

static void socket_receive(struct sock *sock)
{
    struct sockets *sockets = sock->sockets;
    size_t receive_max = kho_min(shard_receive_max(sockets->shard, sock->conn), BUFFER_BYTES);
    ssize_t len = recv(sock->fd, sockets->buffer, receive_max, MSG_DONTWAIT);
    int error = len < 0 ? -errno : 0;
    bool retry =
        error == -EAGAIN || error == -EINTR || (error == -ENOMEM && sock->tries++ < RETRIES_MAX);
    if (len <= 0 && !retry) {
        socket_failed(sock);
        return;
    }
    if (len > 0) {
        sock->tries = 0;
        shard_received(sockets->shard, sock->conn, sockets->buffer, (size_t)len, sockets->now);
    }
    socket_arm(sock);
}

static void readable_ended(struct task *task, int result)
{
    struct sock *sock = KHO_CONTAINER_OF(task, struct sock, task);
    sock->poll_in_flight = false;
    if (sock->close_op != NULL) {
        socket_close_if_done(sock);
    } else if ((result == -EINTR || result == -EAGAIN || result == -ENOMEM) &&
               sock->tries++ < RETRIES_MAX) {
        socket_arm(sock);
    } else if (result >= 0 && sock->receiving) {
        socket_receive(sock);
    } else if (result < 0 || (result & (POLLERR | POLLHUP)) != 0) {
        socket_failed(sock); /* unread requests are dropped, since no response could be sent */
    }
}

static void receive_start(struct sockets *sockets, struct sock *sock, struct op *op)
{
    sock->receiving = op->len != 0;
    socket_arm(sock);
    op_end(sockets, op, 0);
}

/* --- Sending and closing ---------------------------------------------------------------------- */

static void send_submit(struct send *send)
{
    uring_send(send->sock->sockets->uring, &send->task, send->sock->fd, send->op->data + send->sent,
               send->op->len - send->sent);
}

static void send_start(struct sockets *sockets, struct sock *sock, struct op *op)
{
    if (sock->close_op != NULL) {
        op_end(sockets, op, -ECANCELED);
        return;
    }
    struct queue *link = queue_pop(&sockets->send_pool);
    struct send *send =
        link != NULL ? KHO_CONTAINER_OF(link, struct send, link) : malloc(sizeof *send);
    if (send == NULL) {
        op_end(sockets, op, -ENOMEM);
        return;
    }
    *send = (struct send){.task = {.ended = send_ended}, .sock = sock, .op = op};
    queue_init(&send->link);
    sock->sends_in_flight++;
    send_submit(send);
}

static void send_ended(struct task *task, int result)
{
    struct send *send = KHO_CONTAINER_OF(task, struct send, task);
    struct sock *sock = send->sock;
    struct op *op = send->op;
    if (result > 0)
        send->sent += (uint32_t)result;
    KHO_ASSERT(send->sent <= op->len);
    bool all_sent = send->sent == op->len;
    bool retry = result > 0 || ((result == -EINTR || result == -EAGAIN || result == -ENOMEM) &&
                                send->tries++ < RETRIES_MAX);
    if (!all_sent && retry && sock->close_op == NULL) {
        send_submit(send);
        return;
    }
    int code = all_sent                 ? (int)op->len
               : sock->close_op != NULL ? -ECANCELED
               : result < 0             ? result
                                        : -EPIPE;
    queue_push_front(&sock->sockets->send_pool, &send->link);
    sock->sends_in_flight--;
    op_end(sock->sockets, op, code);
    socket_close_if_done(sock);
}

static void close_start(struct sock *sock, struct op *op)
{
    KHO_ASSERT(sock->close_op == NULL);
    sock->close_op = op;
    /* shutdown() makes the io_uring requests in flight complete now. The kernel still sends the
     * bytes that it has already accepted. */
    if (sock->poll_in_flight || sock->sends_in_flight > 0)
        shutdown(sock->fd, SHUT_RDWR);
    socket_close_if_done(sock);
}

void sockets_start(struct sockets *sockets, struct op *op)
{
    KHO_ASSERT(op->kind == OP_SEND || op->kind == OP_RECEIVE || op->kind == OP_CLOSE);
    struct sock *sock = socket_of(sockets, op->conn);
    if (op->kind == OP_SEND)
        send_start(sockets, sock, op);
    else if (op->kind == OP_RECEIVE)
        receive_start(sockets, sock, op);
    else
        close_start(sock, op);
}

/* --- Once per step ---------------------------------------------------------------------------- */

void sockets_recycle(struct sockets *sockets)
{
    queue_append_all(&sockets->free, &sockets->closed);
}
