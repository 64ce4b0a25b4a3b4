/* sockets.c: the sockets of a shard's connections, from HELLO to close.
 *
 * A socket that has sent its HELLO gets a connection handle. While the core wants its bytes
 * (OP_RECEIVE), the engine polls it. When it is readable and has its turn, up to one buffer is
 * received and passed to the shard, and the poll is armed again. All sockets share that buffer,
 * because the shard consumes or copies the bytes before it returns. An idle connection therefore
 * needs no buffer, and the buffer stays in the CPU cache. While receiving is stopped, bytes stay in
 * the socket.
 *
 * With TLS, all received bytes are decrypted at once into a second shared buffer, because a poll
 * cannot see bytes that wait inside OpenSSL. A response is encrypted in slices, each after the
 * previous one has been sent, so a client that does not read causes the same backpressure as
 * without TLS. A connection ends if a reload removes its CA, or if the certificate that the node
 * presented to it expires. The core watches the client's certificate.
 *
 * OP_CLOSE shuts the socket down, which ends its requests in flight, and completes last. The handle
 * is reused only after the shard has received that completion.
 *
 * The cost of hostile clients is bounded: there are at most `connections_max` sockets, and one log
 * line about refusals per ten seconds. */
#include "node/io/sockets.h"

#include <errno.h>
#include <internal/base/clock.h>
#include <internal/base/quantities.h>
#include <internal/base/queue_times.h>
#include <internal/proto/wire_codec.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "node/base/env.h"

enum {
    BUFFER_BYTES = KHO_FRAME_MAX,
    RETRIES_MAX = 16,
    /* TLS encrypts a response in slices. A slice has up to SLICE_LARGE bytes if the shard's unsent
     * slices then total at most SLICES_BYTES_MAX, and up to SLICE_SMALL (one TLS record)
     * otherwise. */
    SLICE_LARGE = KHO_FRAME_MAX,
    SLICE_SMALL = 16 << 10,
    SLICES_BYTES_MAX = SOCKETS_TLS_SHARD_BYTES - BUFFER_BYTES
};

struct sock {
    struct task task; /* completes when the socket is readable */
    struct sockets *sockets;
    struct queue link; /* in sockets->free or sockets->closed */
    int32_t conn;
    int fd;          /* -1 if this entry is free */
    struct tls *tls; /* NULL for plaintext */
    uint32_t sends_in_flight;
    uint32_t tries;
    bool receiving;      /* the core wants to receive bytes from this socket */
    bool poll_in_flight; /* `task` is in flight */
    bool disconnected;   /* shard_disconnected() has been called */
    struct op *close_op;
};

struct send {
    struct task task;
    struct sock *sock;
    struct op *op;
    struct queue link; /* in sockets->send_pool */
    uint32_t sent;     /* how many of the op's bytes have been sent (with TLS: encrypted) */
    uint32_t slice;    /* with TLS, the size of the slice that is being sent */
    uint32_t tries;
};

struct sockets {
    struct io_engine *engine;
    struct shard *shard;
    struct queue *done;
    struct kho_now now;
    uint64_t step_began_ns;
    bool stopped; /* new sockets are refused */
    struct sock *table;
    uint32_t connections_max;
    uint32_t open;
    struct queue free;   /* unused entries of `table` */
    struct queue closed; /* entries whose OP_CLOSE completion the shard has not received yet */
    uint8_t *buffer;     /* the shared receive buffer, BUFFER_BYTES long */
    struct queue send_pool;
    struct listen_log refusal_log;
    const struct credentials *credentials; /* NULL if the node has no certificate */
    uint8_t *decrypted;    /* the shared buffer for decrypted bytes, BUFFER_BYTES long */
    uint64_t slices_bytes; /* the total size of the slices that are being sent */
    uint64_t expiry_s;     /* a lower bound on tls_expiry_s() of all connections, or UINT64_MAX */
};

static void readable_ended(struct task *task, int result);
static void send_ended(struct task *task, int result);

/* --- Lifecycle -------------------------------------------------------------------------------- */

struct sockets *sockets_create(struct io_engine *engine, struct shard *shard,
                               uint32_t connections_max, struct queue *done)
{
    struct sockets *sockets = calloc(1, sizeof *sockets);
    if (sockets == NULL)
        return NULL;

    sockets->table = calloc(connections_max, sizeof *sockets->table);
    /* The second half is for `decrypted`. Without TLS, the pages of that half are never used. */
    sockets->buffer = malloc((size_t)2 * BUFFER_BYTES);
    if (sockets->table == NULL || sockets->buffer == NULL) {
        free(sockets->table);
        free(sockets->buffer);
        free(sockets);
        return NULL;
    }

    sockets->decrypted = sockets->buffer + BUFFER_BYTES;
    sockets->expiry_s = UINT64_MAX;
    sockets->engine = engine;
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
        tls_destroy(sockets->table[i].tls);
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
    sockets->step_began_ns = now.mono_ns;
}

struct kho_now sockets_time(const struct sockets *sockets)
{
    return sockets->now;
}

bool sockets_idle(const struct sockets *sockets)
{
    return sockets->open == 0;
}

static void socket_failed(struct sock *sock)
{
    sock->disconnected = true;
    shard_disconnected(sock->sockets->shard, sock->conn, sock->sockets->now);
}

/* --- Trust in TLS connections ----------------------------------------------------------------- */

/* Returns the last second in which the certificate that the node presented is valid. */
static uint64_t tls_expiry_s(const struct tls *tls)
{
    return credentials_crypto(tls_credentials(tls))->self.not_after_s;
}

/* Returns why a TLS connection must end. If it may stay, updates `expiry_s` and returns NULL. */
static const char *trust_check(struct sockets *sockets, const struct tls *tls)
{
    if (sockets->now.wall_ms / 1000 > tls_expiry_s(tls))
        return "the node's certificate for this connection has expired";
    if (!tls_peer_trusted(tls, sockets->credentials))
        return "the node no longer trusts the CA or the domain of the client's certificate";
    sockets->expiry_s = kho_min(sockets->expiry_s, tls_expiry_s(tls));
    return NULL;
}

static void trust_check_all(struct sockets *sockets)
{
    sockets->expiry_s = UINT64_MAX;
    for (uint32_t i = 0; i < sockets->connections_max; i++) {
        struct sock *sock = &sockets->table[i];
        if (sock->tls == NULL || sock->disconnected || sock->close_op != NULL)
            continue;
        const char *why = trust_check(sockets, sock->tls);
        if (why == NULL)
            continue;
        struct listen_peer peer = listen_peer_of(sock->fd);
        sockets_log_refusal(sockets, &peer, why);
        socket_failed(sock);
    }
}

void sockets_set_credentials(struct sockets *sockets, const struct credentials *credentials)
{
    sockets->credentials = credentials;
    trust_check_all(sockets);
}

void sockets_tick(struct sockets *sockets)
{
    if (sockets->now.wall_ms / 1000 > sockets->expiry_s)
        trust_check_all(sockets);
}

uint64_t sockets_deadline(const struct sockets *sockets)
{
    /* Check every second whether a certificate has expired, as the wall clock can jump. */
    if (sockets->expiry_s == UINT64_MAX)
        return UINT64_MAX;
    if (sockets->expiry_s > sockets->now.wall_ms / 1000 + 1)
        return env_next_check_ns(sockets->now.mono_ns, SECOND_NS);
    return sockets->now.mono_ns + (1000 - sockets->now.wall_ms % 1000) * (SECOND_NS / 1000);
}

/* --- Adopting and refusing -------------------------------------------------------------------- */

void sockets_log_refusal(struct sockets *sockets, const struct listen_peer *peer, const char *why)
{
    listen_log_refusal(&sockets->refusal_log, sockets->now.mono_ns, peer, why);
}

static void arrival_close(struct sockets *sockets, const struct arrival *arrival, const char *why)
{
    struct listen_peer peer = listen_peer_of(arrival->fd);
    sockets_log_refusal(sockets, &peer, why);
    close(arrival->fd);
    tls_destroy(arrival->tls);
}

/* Responds to the HELLO with `status`, and closes the socket. */
static void arrival_refuse(struct sockets *sockets, const struct arrival *arrival, int status)
{
    struct wire_hello_node hello = {.shard_count = 1};
    uint8_t bytes[KHO_HELLO_NODE_SIZE];

    /* The core has not checked this client, so do not tell it anything about a secured cluster. The
     * shard count of 1 is then only a placeholder. */
    if (!shard_secured(sockets->shard))
        shard_hello(sockets->shard, sockets->now, &hello);
    hello.protocol = KHO_PROTOCOL;
    hello.status = status;
    wire_hello_node_encode(&hello, bytes);

    /* A new socket always has room for these bytes, so a failure means that the client is gone. */
    if (arrival->tls == NULL)
        (void)send(arrival->fd, bytes, sizeof bytes, MSG_DONTWAIT | MSG_NOSIGNAL);
    else if (tls_send(arrival->tls, bytes, sizeof bytes) == 0)
        listen_flush(arrival->fd, arrival->tls);

    /* Discard unread bytes, or close() would reset the connection and might lose the response. */
    (void)recv(arrival->fd, sockets->buffer, BUFFER_BYTES, MSG_DONTWAIT);
    arrival_close(sockets, arrival, kho_error_sentence(status));
}

void sockets_adopt(struct sockets *sockets, const struct arrival *arrival)
{
    /* The credentials may have changed or expired since the handshake began. */
    const char *distrust = arrival->tls != NULL ? trust_check(sockets, arrival->tls) : NULL;
    if (distrust != NULL) {
        arrival_close(sockets, arrival, distrust);
        return;
    }

    int refusal = arrival->refusal;
    if (refusal == 0 && (sockets->stopped || shard_phase(sockets->shard) != SHARD_SERVING))
        refusal = KHO_ESTOPPING;
    if (refusal == 0 && queue_empty(&sockets->free))
        refusal = KHO_ECONNLIMIT;
    if (refusal != 0) {
        arrival_refuse(sockets, arrival, refusal);
        return;
    }

    struct sock *sock = KHO_CONTAINER_OF(queue_pop(&sockets->free), struct sock, link);
    *sock = (struct sock){.task = {.ended = readable_ended},
                          .sockets = sockets,
                          .conn = sock->conn,
                          .fd = arrival->fd,
                          .tls = arrival->tls};
    queue_init(&sock->link);
    sockets->open++;

    shard_accepted(sockets->shard, sock->conn, &arrival->hello,
                   sock->tls != NULL ? tls_peer(sock->tls) : NULL, sockets->now);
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
    io_engine_start(sock->sockets->engine, &sock->task,
                    (struct io_request){.kind = IO_READABLE, .fd = sock->fd});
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
    tls_destroy(sock->tls);
    sock->tls = NULL;
    sock->close_op = NULL;
    sockets->open--;
    queue_push(&sockets->closed, &sock->link);
    op_end(sockets, op, 0);
}

/* Decrypts the `len` bytes in the receive buffer and passes them to the shard. */
static void socket_decrypt(struct sock *sock, size_t len)
{
    struct sockets *sockets = sock->sockets;
    struct crypto_bytes input = {sockets->buffer, len};
    int result;

    /* A full output buffer means that TLS may have more plaintext. */
    do {
        result = tls_receive(sock->tls, &input, sockets->decrypted, BUFFER_BYTES);
        if (result > 0)
            shard_received(sockets->shard, sock->conn, sockets->decrypted, (size_t)result,
                           sockets->now);
    } while (result == BUFFER_BYTES);
    if (result >= 0)
        return;

    /* -ECONNRESET means that the client has closed the connection, which is not worth a log
     * line. */
    if (result != -ECONNRESET) {
        char why[200];
        struct listen_peer peer = listen_peer_of(sock->fd);
        snprintf(why, sizeof why, "TLS failed after the handshake (%s)",
                 tls_error_detail(sock->tls));
        sockets_log_refusal(sockets, &peer, why);
    }

    /* Send the TLS alert, unless a send in flight is still using the connection's output. */
    if (sock->sends_in_flight == 0)
        listen_flush(sock->fd, sock->tls);
    socket_failed(sock);
}

static void socket_receive(struct sock *sock)
{
    struct sockets *sockets = sock->sockets;

    /* The core asks for smaller reads while its memory or its CPU time is short. */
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
        /* The bytes may have arrived after the step began. With the step's time, the audit log
         * could date a request before the client's previous one. */
        sockets->now = (struct kho_now){.mono_ns = clock_ns(), .wall_ms = wall_clock_ms()};
        sock->tries = 0;

        if (sock->tls != NULL)
            socket_decrypt(sock, (size_t)len);
        else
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
        shard_readable(sock->sockets->shard, sock->conn, sock->sockets->now);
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

static void send_finish(struct send *send, int result)
{
    struct sock *sock = send->sock;
    sock->sockets->slices_bytes -= send->slice;
    queue_push_front(&sock->sockets->send_pool, &send->link);
    sock->sends_in_flight--;
    op_end(sock->sockets, send->op, result);
    socket_close_if_done(sock);
}

/* Encrypts the op's next slice. Returns 0 or an error of tls_send(). */
static int send_encrypt(struct send *send)
{
    struct sockets *sockets = send->sock->sockets;
    const uint8_t *plain = send->op->data + send->sent;
    sockets->slices_bytes -= send->slice;
    send->slice = (uint32_t)kho_min(send->op->len - send->sent, SLICE_LARGE);
    if (sockets->slices_bytes + send->slice > SLICES_BYTES_MAX)
        send->slice = (uint32_t)kho_min(send->slice, SLICE_SMALL);
    sockets->slices_bytes += send->slice;
    send->sent += send->slice;
    return tls_send(send->sock->tls, plain, send->slice);
}

static void send_submit(struct send *send)
{
    struct sock *sock = send->sock;
    struct crypto_bytes bytes = {send->op->data + send->sent, send->op->len - send->sent};
    KHO_ASSERT(sock->sends_in_flight == 1); /* the core sends one buffer at a time */

    if (sock->tls != NULL) {
        int code = tls_output(sock->tls).len == 0 ? send_encrypt(send) : 0;
        if (code != 0) {
            send_finish(send, code == -ENOMEM ? code : -EPIPE);
            return;
        }
        bytes = tls_output(sock->tls);
    }

    struct io_request request = {
        .kind = IO_SEND, .fd = sock->fd, .from = bytes.data, .len = (uint32_t)bytes.len};
    io_engine_start(sock->sockets->engine, &send->task, request);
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

    /* With TLS, `result` counts encrypted bytes, and send_encrypt() has already advanced `sent`. */
    if (result > 0 && sock->tls != NULL)
        tls_sent(sock->tls, (size_t)result);
    else if (result > 0)
        send->sent += (uint32_t)result;
    KHO_ASSERT(send->sent <= op->len);

    bool all_sent = send->sent == op->len && (sock->tls == NULL || tls_output(sock->tls).len == 0);
    bool transient = result == -EINTR || result == -EAGAIN || result == -ENOMEM;
    bool retry = result > 0 || (transient && send->tries++ < RETRIES_MAX);
    if (!all_sent && retry && sock->close_op == NULL) {
        send_submit(send);
        return;
    }

    int code = all_sent                 ? (int)op->len
               : sock->close_op != NULL ? -ECANCELED
               : result < 0             ? result
                                        : -EPIPE;
    send_finish(send, code);
}

static void close_start(struct sock *sock, struct op *op)
{
    KHO_ASSERT(sock->close_op == NULL);
    sock->close_op = op;
    /* shutdown() makes the requests in flight complete now. The kernel still sends the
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

bool sockets_receive(struct sockets *sockets)
{
    uint32_t reads_left = shard_reads_max(sockets->shard);
    int32_t conn;
    while ((conn = shard_next_readable(sockets->shard, sockets->now)) >= 0) {
        /* If the core has paused the connection, the poll that resumes it finds the bytes again. */
        struct sock *sock = &sockets->table[conn];
        if (sock->receiving && !sock->disconnected && sock->close_op == NULL)
            socket_receive(sock);

        /* A light client's request, and each disk operation, may have to wait for the whole step.
         */
        if (--reads_left == 0 || sockets->now.mono_ns >= sockets->step_began_ns + KHO_CPU_WAIT_NS)
            return true;
    }
    return false;
}

void sockets_recycle(struct sockets *sockets)
{
    queue_append_all(&sockets->free, &sockets->closed);
}
