/* net.c: runs a core's connections and steps on a libuv loop. It owns the sockets, the name lookups
 * and the loop hooks.
 *
 * A CONNECT op resolves its host, immediately if it is numeric and otherwise with
 * resolver.h. It completes when one address accepts the connection. Up to SEND_VECTORS SEND ops of
 * a connection are combined into one sendmsg, and what the socket does not accept waits until the
 * socket is writable. Received bytes are passed to the core from one shared buffer. A CLOSE op
 * cancels the connection's ops in flight, and then completes.
 *
 * If a host has several addresses, the next one is tried as soon as an attempt fails or has been
 * pending for 250 ms, while the earlier attempts continue (RFC 8305). The address that connected is
 * tried first next time, unless its connection was closed before the peer had sent anything.
 *
 * Sockets use uv_poll_t instead of uv_tcp_t, because libuv's writes raise SIGPIPE when a node dies,
 * and a library must not depend on the program's signal dispositions.
 *
 * A lookup that leaves no address ends its op, usually with KHO_ERESOLVE or KHO_ERESOLVER. A failed
 * connect ends it with -errno. A failed send also ends the sends queued behind it with -errno. A
 * broken connection is reported once, and remains idle until the core closes it. */
#include "client/lib/io/net.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include <internal/base/address.h>

enum {
    RECEIVE_BYTES = 256 << 10,
    /* Limits recv calls so that other sockets get a turn; the poll is level-triggered. */
    RECEIVES_PER_EVENT = 4,
    /* The kernel would accept megabytes, so on a slow link a completed send would not show that the
     * data is on its way. This limits the bytes that it holds without having sent them. */
    UNSENT_BYTES_MAX = 256 << 10,
    SEND_VECTORS = 64,
    ADDRESSES_MAX = 8,
    CONNS_MAX = 1 << 20,
    ATTEMPT_DELAY_NS = 250000000, /* the Connection Attempt Delay of RFC 8305 */
    /* How long connections wait for a lookup before they use the host's earlier addresses, as in
     * RFC 8767. The wait is short if the host has responded on a connection that is still open,
     * because it has then hardly moved. */
    STALE_AFTER_NS = 1000000000,
    STALE_IN_USE_AFTER_NS = 50000000,
    LOOP_HANDLES = 5,        /* the timer, the prepare, check and idle hooks, and the resolver's */
    SLOW_POLL_NS = 50000000, /* handling a poll for longer than this postpones the tick */
    TICKS_DEFERRED_MAX = 3,
    /* The most calls of net_round() in one step. Further work waits for the next step, which
     * follows a non-blocking poll. */
    ROUNDS_PER_STEP = 8
};

/* How long the result of a DNS lookup is cached. This exceeds the core's delay to reconnect. */
#define LOOKUP_TTL_NS UINT64_C(5000000000)

/* The socket of one connection attempt, which becomes the connection's socket if it succeeds. It
 * outlives its conn until libuv has closed the poll handle. */
struct sock {
    uv_poll_t poll;
    struct net *net;
    struct conn *conn; /* NULL once closed */
    int fd;
    unsigned address; /* its index in conn->addresses */
};

/* The lookup of a host name. It may outlast the core's connect timeout, because each dead name
 * server costs 5 s. It is therefore independent of any connection: a retry waits for the same
 * lookup or uses its result. A result older than LOOKUP_TTL_NS is kept, and is used if the next
 * lookup is slow, or if no name server responds to it. */
struct lookup {
    struct resolver_request request;
    struct net *net;
    struct queue link;    /* in net->lookups */
    struct queue waiting; /* connections, linked by lookup_link */
    uint64_t ended_ns;    /* 0 while the lookup is running */
    uint64_t stale_ns;    /* from when the running lookup is not awaited; UINT64_MAX for never */
    struct sockaddr_storage addresses[ADDRESSES_MAX]; /* without a port */
    unsigned address_count;
    unsigned first; /* the address to try first, modulo address_count */
    char host[];
};

struct conn {
    struct net *net;
    int32_t handle;
    struct client_op *connect; /* the CONNECT op; NULL once connected */
    struct queue lookup_link;  /* in lookup->waiting while the lookup runs */
    struct sock *sock;         /* NULL until connected */
    struct lookup *lookup;     /* NULL for a numeric host */
    struct sockaddr_storage addresses[ADDRESSES_MAX];
    struct sock *attempts[ADDRESSES_MAX]; /* pending attempts, indexed like `addresses` */
    unsigned address_count, address_next;
    unsigned rotation;        /* `addresses` is the lookup's list, rotated to start at this index */
    struct queue racing;      /* in net->racing while untried addresses remain */
    int error;                /* the most informative error of the failed attempts */
    bool received_data;       /* the peer has sent something */
    struct queue sends;       /* queued SEND ops */
    struct queue unsent_link; /* in net->unsent */
    uint32_t sent;            /* bytes of the first SEND op that were sent */
    int events;
    bool broken;
};

/* --- Completed ops ---------------------------------------------------------------------------- */

static void op_end(struct net *net, struct client_op *op, int result)
{
    op->result = result;
    queue_push(&net->ended, &op->link);
    net->step_due = true;
}

static void sends_end(struct conn *conn, int result)
{
    struct queue *link;
    while ((link = queue_pop(&conn->sends)) != NULL)
        op_end(conn->net, KHO_CONTAINER_OF(link, struct client_op, link), result);
    conn->sent = 0;
}

/* --- Sockets --------------------------------------------------------------------------------- */

static void sock_closed(uv_handle_t *handle)
{
    struct sock *sock = handle->data;
    struct net *net = sock->net;
    net->unreleased_count--;
    os_release(&net->heap, sock);
}

static void sock_close(struct sock *sock)
{
    sock->conn->attempts[sock->address] = NULL;
    sock->conn = NULL;
    uv_poll_stop(&sock->poll);
    uv_close((uv_handle_t *)&sock->poll, sock_closed);
    close(sock->fd);
}

static void conn_stop_attempts(struct conn *conn)
{
    for (unsigned i = 0; i < conn->address_next; i++)
        if (conn->attempts[i] != NULL)
            sock_close(conn->attempts[i]);
    queue_remove(&conn->racing);
}

static void conn_free(struct conn *conn)
{
    struct net *net = conn->net;
    net->conns[conn->handle] = NULL;
    if (conn->sock != NULL)
        sock_close(conn->sock);
    conn_stop_attempts(conn);
    queue_remove(&conn->lookup_link);
    queue_remove(&conn->unsent_link);
    os_release(&net->heap, conn);
}

/* Ends a failed CONNECT op and the queued sends, and frees the connection. The core may still
 * submit a CLOSE op for the handle, and that op succeeds. */
static void conn_fail(struct conn *conn, int error)
{
    KHO_ASSERT(conn->connect != NULL && conn->sock == NULL);
    op_end(conn->net, conn->connect, error);
    sends_end(conn, error);
    conn_free(conn);
}

static void on_poll(uv_poll_t *poll, int status, int events);

static void conn_watch(struct conn *conn, int events)
{
    if (events == conn->events)
        return;
    conn->events = events;
    if (events == 0)
        uv_poll_stop(&conn->sock->poll);
    else
        uv_poll_start(&conn->sock->poll, events, on_poll);
}

/* Marks the connection as broken and reports that to the core, once. */
static void conn_broke(struct conn *conn, int error)
{
    struct net *net = conn->net;
    KHO_ASSERT(!conn->broken);
    conn->broken = true;
    conn_watch(conn, 0);
    sends_end(conn, error);
    net->core->disconnected(net->owner, conn->handle, error, os_now());
    net->step_due = true;
}

static int sock_open(struct conn *conn, unsigned index)
{
    const struct sockaddr *address = (const void *)&conn->addresses[index];
    struct net *net = conn->net;
    int one = 1, unsent = UNSENT_BYTES_MAX, error;
    struct sock *sock = os_allocate_zeroed(&net->heap, sizeof *sock);
    if (sock == NULL)
        return -ENOMEM;

    sock->fd = socket(address->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (sock->fd < 0) {
        error = -errno;
        goto out_free;
    }

    /* The core batches its requests itself, so Nagle's algorithm would only delay them. The
     * connection also works without these options, so errors are ignored. */
    setsockopt(sock->fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    setsockopt(sock->fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &unsent, sizeof unsent);
    setsockopt(sock->fd, SOL_SOCKET, SO_KEEPALIVE, &one, sizeof one);

    /* An interrupted connect continues in the background, so EINTR is no failure. */
    socklen_t len =
        address->sa_family == AF_INET6 ? sizeof(struct sockaddr_in6) : sizeof(struct sockaddr_in);
    if (connect(sock->fd, address, len) != 0 && errno != EINPROGRESS && errno != EINTR) {
        error = -errno;
        goto out_close;
    }

    error = uv_poll_init(net->loop, &sock->poll, sock->fd);
    if (error != 0)
        goto out_close;
    sock->poll.data = sock;
    sock->net = net;
    sock->conn = conn;
    sock->address = index;
    conn->attempts[index] = sock;
    net->unreleased_count++;

    /* The driver's prepare handle keeps the event loop running, so a socket need not. */
    uv_unref((uv_handle_t *)&sock->poll);
    uv_poll_start(&sock->poll, UV_WRITABLE, on_poll);
    return 0;

out_close:
    close(sock->fd);
out_free:
    os_release(&net->heap, sock);
    return error;
}

/* Records why an attempt failed. Some errors only mean that this machine has no IPv4 or no IPv6.
 * They are the least informative, so they never replace an earlier error. */
static void conn_record_error(struct conn *conn, int error)
{
    bool unusable = error == -ENETUNREACH || error == -EADDRNOTAVAIL || error == -EAFNOSUPPORT;
    if (conn->error == 0 || !unusable)
        conn->error = error;
}

/* Starts a connection attempt to the host's next address. If all addresses have been tried and no
 * attempt is pending, the CONNECT op fails. */
static void conn_try_next_address(struct conn *conn)
{
    queue_remove(&conn->racing);
    while (conn->address_next < conn->address_count) {
        int error = sock_open(conn, conn->address_next++);
        if (error != 0) {
            conn_record_error(conn, error);
            continue;
        }
        conn->connect->attempt_ns = os_now().mono_ns;
        if (conn->address_next < conn->address_count)
            queue_push(&conn->net->racing, &conn->racing);
        conn->net->step_due = true; /* The next step sets the timer. */
        return;
    }

    /* No address is left to try, but an earlier attempt may still succeed. */
    for (unsigned i = 0; i < conn->address_count; i++)
        if (conn->attempts[i] != NULL)
            return;
    conn_fail(conn, conn->error);
}

/* Starts to connect, once the addresses are known. */
static void conn_begin(struct conn *conn)
{
    conn->connect->loopback = true;
    for (unsigned i = 0; i < conn->address_count; i++)
        if (address_scope_socket((const void *)&conn->addresses[i]) != ADDRESS_LOOPBACK)
            conn->connect->loopback = false;
    conn_try_next_address(conn);
}

/* --- Sending and receiving ------------------------------------------------------------------- */

static size_t conn_gather(struct conn *conn, struct iovec *vectors)
{
    size_t count = 0, skip = conn->sent;
    QUEUE_FOREACH (link, &conn->sends) {
        const struct client_op *op = KHO_CONTAINER_OF(link, struct client_op, link);
        if (count == SEND_VECTORS)
            break;
        /* sendmsg only reads the data, but iov_base is not const because recvmsg uses it too. */
        const uint8_t *from = op->data + skip;
        memcpy(&vectors[count].iov_base, &from, sizeof from);
        vectors[count++].iov_len = op->len - skip;
        skip = 0;
    }
    return count;
}

static void conn_sent(struct conn *conn, size_t bytes)
{
    while (!queue_empty(&conn->sends)) {
        struct client_op *op = KHO_CONTAINER_OF(conn->sends.next, struct client_op, link);
        size_t left = op->len - conn->sent;
        if (bytes < left) {
            conn->sent += (uint32_t)bytes;
            return;
        }
        bytes -= left;
        conn->sent = 0;
        queue_remove(&op->link);
        op_end(conn->net, op, 0);
    }
}

static void conn_flush(struct conn *conn)
{
    KHO_ASSERT(conn->sock != NULL && conn->connect == NULL);
    struct iovec vectors[SEND_VECTORS];
    while (!queue_empty(&conn->sends)) {
        struct msghdr message = {.msg_iov = vectors};
        message.msg_iovlen = conn_gather(conn, vectors);
        ssize_t n = sendmsg(conn->sock->fd, &message, MSG_NOSIGNAL | MSG_DONTWAIT);
        if (n >= 0) {
            conn_sent(conn, (size_t)n);
        } else if (errno == EAGAIN || errno == EWOULDBLOCK) {
            conn_watch(conn, UV_READABLE | UV_WRITABLE);
            return;
        } else if (errno != EINTR) {
            /* The receive path detects the broken connection and reports it. */
            sends_end(conn, -errno);
        }
    }
    conn_watch(conn, UV_READABLE);
}

static void conn_receive(struct conn *conn, unsigned times)
{
    struct net *net = conn->net;
    while (times-- > 0) {
        ssize_t n = recv(conn->sock->fd, net->buffer, RECEIVE_BYTES, MSG_DONTWAIT);
        if (n > 0) {
            conn->received_data = true;
            net->core->received(net->owner, conn->handle, net->buffer, (size_t)n, os_now());
            net->step_due = true;

            /* A short read has emptied the socket, so another recv would only return EAGAIN. */
            if (n < RECEIVE_BYTES)
                return;
        } else if (n == 0) {
            conn_broke(conn, -ECONNRESET);
            return;
        } else if (errno == EAGAIN || errno == EWOULDBLOCK) {
            return;
        } else if (errno != EINTR) {
            conn_broke(conn, -errno);
            return;
        }
    }
}

static int sock_error(const struct sock *sock)
{
    int error = 0;
    socklen_t len = sizeof error;
    if (getsockopt(sock->fd, SOL_SOCKET, SO_ERROR, &error, &len) != 0)
        return -errno;
    return -error;
}

static void conn_connected(struct conn *conn, struct sock *sock)
{
    int error = sock_error(sock);
    if (error != 0) {
        sock_close(sock);
        conn_record_error(conn, error);
        conn_try_next_address(conn);
        return;
    }

    /* The first attempt that succeeds wins. It leaves `attempts` first, so that it is not closed
     * with the others. */
    conn->attempts[sock->address] = NULL;
    conn_stop_attempts(conn);
    conn->sock = sock;

    /* sock_open() has started to poll for this event. conn_flush() below adds reading. */
    conn->events = UV_WRITABLE;

    /* The next connection to this host begins with the address that has worked. */
    if (conn->lookup != NULL)
        conn->lookup->first = conn->rotation + sock->address;

    /* A TLS filter delays this op's end until after the handshake. `accepted` tells the core
     * meanwhile that TCP has connected, so that it applies the handshake's timeout. */
    conn->connect->accepted = true;
    op_end(conn->net, conn->connect, 0);
    conn->connect = NULL;
    conn_flush(conn);
}

/* Handles POLLERR, which libuv reports as a bad descriptor before it stops polling. The socket has
 * the real error, and may still hold data from the node. */
static void conn_poll_failed(struct conn *conn, int status)
{
    conn->events = 0;
    conn_receive(conn, RECEIVES_PER_EVENT);
    if (conn->broken)
        return;
    int error = sock_error(conn->sock);
    conn_broke(conn, error != 0 ? error : status);
}

static void on_poll(uv_poll_t *poll, int status, int events)
{
    struct sock *sock = poll->data;
    struct conn *conn = sock->conn;
    if (conn == NULL)
        return;

    /* While connecting, any event ends the attempt, and the socket's error tells how. */
    if (conn->connect != NULL) {
        conn_connected(conn, sock);
        return;
    }

    if (status < 0) {
        conn_poll_failed(conn, status);
        return;
    }

    if ((events & UV_READABLE) != 0)
        conn_receive(conn, RECEIVES_PER_EVENT);
    if ((events & UV_WRITABLE) != 0 && !conn->broken)
        conn_flush(conn);
}

/* --- Lookups --------------------------------------------------------------------------------- */

static bool address_numeric(const char *host, uint16_t port, struct sockaddr_storage *ret)
{
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
    if (uv_ip4_addr(host, port, &v4) == 0)
        memcpy(ret, &v4, sizeof v4);
    else if (strchr(host, '%') == NULL && uv_ip6_addr(host, port, &v6) == 0)
        memcpy(ret, &v6, sizeof v6);
    else
        return false;
    return true;
}

static void lookup_free(struct lookup *lookup)
{
    queue_remove(&lookup->link);
    os_release(&lookup->net->heap, lookup);
}

static const struct addrinfo *lookup_next(const struct addrinfo *info, int family)
{
    while (info != NULL && info->ai_family != family)
        info = info->ai_next;
    return info;
}

/* Stores the addresses, alternating between the IP versions and beginning with the version that the
 * resolver prefers (RFC 8305, section 4). */
static void lookup_store_addresses(struct lookup *lookup, const struct addrinfo *info)
{
    const struct addrinfo *next[2] = {lookup_next(info, AF_INET), lookup_next(info, AF_INET6)};
    unsigned family = info != NULL && info == next[1];
    lookup->address_count = 0;
    for (; (next[0] != NULL || next[1] != NULL) && lookup->address_count < ADDRESSES_MAX;
         family ^= 1) {
        info = next[family];
        if (info == NULL)
            continue;
        memcpy(&lookup->addresses[lookup->address_count++], info->ai_addr, info->ai_addrlen);
        next[family] = lookup_next(info->ai_next, info->ai_family);
    }
}

/* Connects to the addresses of conn->lookup, or fails with `error` if it has none. */
static void conn_resolved(struct conn *conn, int error)
{
    const struct lookup *lookup = conn->lookup;
    uint16_t port = htons(conn->connect->port);

    /* This tells the core that the name is no longer being resolved (see conn_look_up()). */
    conn->connect->attempt_ns = os_now().mono_ns;
    if (lookup->address_count == 0) {
        conn_fail(conn, error);
        return;
    }

    /* The attempts begin with the lookup's preferred address. A lookup is shared by all ports of
     * its host, so each copy of an address gets this connection's port. */
    conn->address_count = lookup->address_count;
    conn->rotation = lookup->first % lookup->address_count;
    for (unsigned i = 0; i < lookup->address_count; i++) {
        struct sockaddr_storage *address = &conn->addresses[i];
        *address = lookup->addresses[(conn->rotation + i) % lookup->address_count];
        if (address->ss_family == AF_INET)
            memcpy((char *)address + offsetof(struct sockaddr_in, sin_port), &port, sizeof port);
        else
            memcpy((char *)address + offsetof(struct sockaddr_in6, sin6_port), &port, sizeof port);
    }

    conn_begin(conn);
}

/* Lets the waiting connections go on with the lookup's addresses, or fail with `error`. */
static void lookup_release(struct lookup *lookup, int error)
{
    struct queue *link;
    while ((link = queue_pop(&lookup->waiting)) != NULL)
        conn_resolved(KHO_CONTAINER_OF(link, struct conn, lookup_link), error);
}

/* Releases the connections that have waited long enough, and sets net->stale_ns again. */
static void lookups_release_overdue(struct net *net, struct kho_now now)
{
    net->stale_ns = UINT64_MAX;
    QUEUE_FOREACH (link, &net->lookups) {
        struct lookup *lookup = KHO_CONTAINER_OF(link, struct lookup, link);
        if (now.mono_ns >= lookup->stale_ns)
            lookup_release(lookup, KHO_ERESOLVER);
        else if (!queue_empty(&lookup->waiting))
            net->stale_ns = kho_min(net->stale_ns, lookup->stale_ns);
    }
}

/* Returns `stale_ns` for a lookup that starts now. */
static uint64_t lookup_stale_at(const struct lookup *lookup)
{
    const struct net *net = lookup->net;
    if (lookup->address_count == 0 || KHO_MUTATION(slow_lookup_awaited))
        return UINT64_MAX;

    bool in_use = false;
    for (uint32_t i = 0; i < net->conn_capacity && !in_use; i++) {
        const struct conn *conn = net->conns[i];
        in_use = conn != NULL && conn->lookup == lookup && conn->received_data && !conn->broken;
    }

    if (KHO_MUTATION(connected_host_waits) || KHO_MUTATION(idle_host_hurries))
        in_use = KHO_MUTATION(idle_host_hurries);
    return os_now().mono_ns + (in_use ? STALE_IN_USE_AFTER_NS : STALE_AFTER_NS);
}

static void on_lookup(struct resolver_request *request, int status, const struct addrinfo *info)
{
    struct lookup *lookup = KHO_CONTAINER_OF(request, struct lookup, request);
    lookup->net->unreleased_count--;
    lookup->ended_ns = os_now().mono_ns;

    /* Replace the cached addresses only if the resolver returned new ones, or said that the name
     * has none. After a temporary failure, the previous addresses stay in use. */
    if (status == 0 || status == KHO_ERESOLVE)
        lookup_store_addresses(lookup, info);

    /* Even after a success, none of the addresses may be usable. */
    lookup_release(lookup, status == 0 ? KHO_ERESOLVE : status);
    if (lookup->net->closing)
        lookup_free(lookup);
}

/* Returns the lookup entry for the host, and creates it if necessary. It does not start the lookup.
 * Returns NULL if memory runs out. */
static struct lookup *lookup_get(struct net *net, const char *host)
{
    QUEUE_FOREACH (link, &net->lookups) {
        struct lookup *lookup = KHO_CONTAINER_OF(link, struct lookup, link);
        if (strcmp(lookup->host, host) == 0)
            return lookup;
    }

    size_t len = strlen(host) + 1;
    struct lookup *lookup = os_allocate_zeroed(&net->heap, sizeof *lookup + len);
    if (lookup == NULL)
        return NULL;
    memcpy(lookup->host, host, len);
    lookup->net = net;
    /* Any nonzero `ended_ns` means that the lookup is not running. */
    lookup->ended_ns = 1;
    queue_init(&lookup->waiting);
    queue_push(&net->lookups, &lookup->link);
    return lookup;
}

static void conn_look_up(struct conn *conn, const char *host)
{
    struct net *net = conn->net;
    struct lookup *lookup = lookup_get(net, host);
    if (lookup == NULL) {
        conn_fail(conn, -ENOMEM);
        return;
    }
    conn->lookup = lookup;

    /* Start a lookup, unless one is running or its result is recent. */
    if (lookup->ended_ns != 0) {
        if (lookup->address_count > 0 && os_now().mono_ns - lookup->ended_ns < LOOKUP_TTL_NS) {
            conn_resolved(conn, KHO_ERESOLVE);
            return;
        }

        resolver_submit(&net->resolver, &lookup->request, lookup->host, on_lookup);
        lookup->ended_ns = 0;
        lookup->stale_ns = lookup_stale_at(lookup);
        net->unreleased_count++;
    }

    /* This value tells the core that the name is being resolved, which does not count as the node's
     * downtime. */
    conn->connect->attempt_ns = UINT64_MAX;
    queue_push(&lookup->waiting, &conn->lookup_link);
    net->stale_ns = kho_min(net->stale_ns, lookup->stale_ns);
}

/* --- Ops ------------------------------------------------------------------------------------- */

static struct conn *conn_find(const struct net *net, int32_t handle)
{
    return handle >= 0 && (uint32_t)handle < net->conn_capacity ? net->conns[handle] : NULL;
}

static int conns_grow(struct net *net, int32_t handle)
{
    if ((uint32_t)handle < net->conn_capacity)
        return 0;
    uint32_t max = net->conn_capacity == 0 ? 16 : net->conn_capacity;
    while (max <= (uint32_t)handle)
        max *= 2;
    struct conn **conns = os_allocate_zeroed(&net->heap, max * sizeof(void *));
    if (conns == NULL)
        return -ENOMEM;
    if (net->conn_capacity > 0)
        memcpy(conns, net->conns, net->conn_capacity * sizeof(void *));
    os_release(&net->heap, net->conns);
    net->conns = conns;
    net->conn_capacity = max;
    return 0;
}

static void op_connect(struct net *net, struct client_op *op)
{
    KHO_ASSERT(op->conn >= 0 && op->conn < CONNS_MAX);
    struct conn *conn = NULL;
    int error = conns_grow(net, op->conn);
    if (error == 0) {
        KHO_ASSERT(net->conns[op->conn] == NULL);
        conn = os_allocate_zeroed(&net->heap, sizeof *conn);
    }
    if (conn == NULL) {
        op_end(net, op, -ENOMEM);
        return;
    }

    conn->net = net;
    conn->handle = op->conn;
    conn->connect = op;
    queue_init(&conn->sends);
    queue_init(&conn->lookup_link);
    queue_init(&conn->racing);
    op->loopback = false;
    queue_init(&conn->unsent_link);
    net->conns[op->conn] = conn;

    if (address_numeric(op->host, op->port, &conn->addresses[0])) {
        conn->address_count = 1;
        conn_begin(conn);
        return;
    }
    conn_look_up(conn, op->host);
}

static void op_send(struct net *net, struct client_op *op)
{
    struct conn *conn = conn_find(net, op->conn);
    if (conn == NULL || conn->broken) {
        op_end(net, op, -ENOTCONN);
        return;
    }
    queue_push(&conn->sends, &op->link);
    if (queue_empty(&conn->unsent_link))
        queue_push(&net->unsent, &conn->unsent_link);
}

static void op_close(struct net *net, struct client_op *op)
{
    struct conn *conn = conn_find(net, op->conn);
    if (conn != NULL) {
        if (conn->connect != NULL)
            op_end(net, conn->connect, -ECANCELED);
        else if (conn->lookup != NULL && !conn->received_data)
            conn->lookup->first = conn->rotation + conn->sock->address + 1;
        sends_end(conn, -ECANCELED);
        conn_free(conn);
    }
    op_end(net, op, 0);
}

static void net_submit_ops(struct net *net)
{
    struct client_op *op;
    while ((op = net->core->next_op(net->owner)) != NULL) {
        queue_init(&op->link);
        if (op->kind == CLIENT_OP_CONNECT)
            op_connect(net, op);
        else if (op->kind == CLIENT_OP_SEND)
            op_send(net, op);
        else
            op_close(net, op);
    }

    /* Send only after all ops are queued, so that those of one connection share a system call. */
    struct queue *link;
    while ((link = queue_pop(&net->unsent)) != NULL) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, unsent_link);

        /* If the connection waits to become writable, its socket is full, and on_poll() sends. */
        bool ready = conn->connect == NULL && (conn->events & UV_WRITABLE) == 0;
        if (ready && !conn->broken)
            conn_flush(conn);
    }
}

/* --- Steps ------------------------------------------------------------------------------------ */

static void on_timer(uv_timer_t *timer)
{
    struct net *net = timer->data;
    net->timer_ms = 0;
    net->step_due = true;
}

/* Returns when the first connection in net->racing tries its next address, or UINT64_MAX. */
static uint64_t net_next_attempt_ns(const struct net *net)
{
    if (queue_empty(&net->racing))
        return UINT64_MAX;
    const struct conn *conn = KHO_CONTAINER_OF(net->racing.next, struct conn, racing);
    return conn->connect->attempt_ns + ATTEMPT_DELAY_NS;
}

static void net_set_timer(struct net *net)
{
    uint64_t deadline = net->core->deadline(net->owner);
    deadline = kho_min(deadline, kho_min(net_next_attempt_ns(net), net->stale_ns));
    if (deadline == UINT64_MAX) {
        uv_timer_stop(&net->timer);
        net->timer_ms = 0;
        return;
    }
    /* libuv's time is our monotonic clock in milliseconds, cached when an iteration starts. */
    uint64_t at = deadline / 1000000u + 1, now = uv_now(net->loop);
    at = kho_max(at, now + 1);
    if (at == net->timer_ms)
        return;
    net->timer_ms = at;
    uv_timer_start(&net->timer, on_timer, at - now, 0);
}

static void on_idle(uv_idle_t *idle)
{
    (void)idle;
}

/* Returns true if the core may check its deadlines now. A response that arrived in time must not
 * count as late because the loop was busy, so deadlines are checked only after a poll. If handling
 * that poll was slow, more may have arrived, so the check is deferred to the next poll, at most
 * TICKS_DEFERRED_MAX times. */
static bool net_may_tick(struct net *net, bool after_poll, struct kho_now now)
{
    if (!after_poll || now.mono_ns < net->core->deadline(net->owner))
        return false;
    if (now.mono_ns - net->polled_ns > SLOW_POLL_NS && net->ticks_deferred < TICKS_DEFERRED_MAX) {
        net->ticks_deferred++;
        net->step_due = true;
        return false;
    }
    net->ticks_deferred = 0;
    return true;
}

static void net_round(struct net *net, bool after_poll)
{
    struct queue ended, *link;
    struct kho_now now = os_now();
    if (net->stale_ns <= now.mono_ns)
        lookups_release_overdue(net, now);
    while (net_next_attempt_ns(net) <= now.mono_ns)
        conn_try_next_address(KHO_CONTAINER_OF(net->racing.next, struct conn, racing));

    queue_init(&ended);
    queue_append_all(&ended, &net->ended);
    while ((link = queue_pop(&ended)) != NULL)
        net->core->completed(net->owner, KHO_CONTAINER_OF(link, struct client_op, link), now);

    if (net_may_tick(net, after_poll, now))
        net->core->tick(net->owner, now);
    net->core->step_end(net->owner, now);
    net_submit_ops(net);
    net->core->deliver(net->owner);
}

/* Runs a step if one is due. Returns true if it did. */
static bool net_step(struct net *net, bool after_poll)
{
    if (net->in_step || net->closing || !net->step_due)
        return false;
    net->in_step = true;
    for (unsigned i = 0; i < ROUNDS_PER_STEP && net->step_due && !net->closing; i++) {
        net->step_due = false;
        net_round(net, after_poll && i == 0);
    }
    net->in_step = false;
    if (!net->closing)
        net_set_timer(net);
    return true;
}

void net_expose_step(struct net *net)
{
    if (net->step_due && !net->closing)
        uv_idle_start(&net->idle, on_idle);
}

void net_flush(struct net *net)
{
    net_step(net, false);
    net_expose_step(net);
}

/* --- Starting and closing --------------------------------------------------------------------- */

static void on_hook_closed(uv_handle_t *handle)
{
    struct net *net = handle->data;
    KHO_ASSERT(net->open_handles > 0);
    if (--net->open_handles == 0)
        net->closed(net->closed_owner);
}

static void net_hooks_close(struct net *net)
{
    if (net->open_handles != LOOP_HANDLES || uv_is_closing((uv_handle_t *)&net->prepare))
        return;
    uv_close((uv_handle_t *)&net->timer, on_hook_closed);
    uv_close((uv_handle_t *)&net->prepare, on_hook_closed);
    uv_close((uv_handle_t *)&net->check, on_hook_closed);
    uv_close((uv_handle_t *)&net->idle, on_hook_closed);
    uv_close((uv_handle_t *)&net->resolver.wake, on_hook_closed);
}

/* Runs before and after each poll. The idle hook prevents the poll from blocking. It is started if
 * work remains, and also after a step that ran before the poll: a caller that runs the loop once to
 * wait for a callback must not block after that callback has run. */
static void net_hook(struct net *net, bool after_poll)
{
    bool stepped = net_step(net, after_poll);
    if (net->closing) {
        if (net->unreleased_count == 0)
            net_hooks_close(net);
        return;
    }

    /* Deadlines are checked only after a poll (net_may_tick()). If one has expired before the poll,
     * request a step, so that the poll does not block. */
    net->polled_ns = os_now().mono_ns;
    if (!after_poll && net->polled_ns >= net->core->deadline(net->owner))
        net->step_due = true;

    if (net->step_due || (stepped && !after_poll))
        uv_idle_start(&net->idle, on_idle);
    else
        uv_idle_stop(&net->idle);
}

static void on_prepare(uv_prepare_t *prepare)
{
    net_hook(prepare->data, false);
}

static void on_check(uv_check_t *check)
{
    net_hook(check->data, true);
}

int net_init(struct net *net, uv_loop_t *loop, const struct kho_heap *heap,
             const struct net_core *core, void *owner)
{
    *net = (struct net){.loop = loop, .heap = *heap, .core = core, .owner = owner};
    net->closed_owner = owner;
    net->stale_ns = UINT64_MAX;
    queue_init(&net->unsent);
    queue_init(&net->ended);
    queue_init(&net->lookups);
    queue_init(&net->racing);
    net->buffer = os_allocate(heap, RECEIVE_BYTES);
    return net->buffer == NULL ? -ENOMEM : 0;
}

void net_fini(struct net *net)
{
    if (net->buffer == NULL)
        return;
    os_release(&net->heap, net->conns);
    os_release(&net->heap, net->buffer);
    net->buffer = NULL;
}

void net_start(struct net *net)
{
    uv_timer_init(net->loop, &net->timer);
    uv_prepare_init(net->loop, &net->prepare);
    uv_check_init(net->loop, &net->check);
    uv_idle_init(net->loop, &net->idle);
    resolver_init(&net->resolver, net->loop);
    net->timer.data = net->prepare.data = net->check.data = net->idle.data = net;
    net->resolver.wake.data = net;
    uv_prepare_start(&net->prepare, on_prepare);
    uv_check_start(&net->check, on_check);
    uv_unref((uv_handle_t *)&net->timer);
    uv_unref((uv_handle_t *)&net->check);
    uv_unref((uv_handle_t *)&net->idle);
    net->open_handles = LOOP_HANDLES;
    net->step_due = true;
}

void net_close(struct net *net, void (*closed)(void *owner))
{
    KHO_ASSERT(closed != NULL);
    net->closing = true;
    net->closed = closed;
    for (uint32_t i = 0; i < net->conn_capacity; i++)
        if (net->conns[i] != NULL)
            conn_free(net->conns[i]);

    /* on_lookup() frees the lookups that have not ended. */
    resolver_cancel(&net->resolver);
    QUEUE_FOREACH_SAFE (link, &net->lookups) {
        struct lookup *lookup = KHO_CONTAINER_OF(link, struct lookup, link);
        if (lookup->ended_ns != 0)
            lookup_free(lookup);
    }

    queue_init(&net->ended);
    uv_idle_stop(&net->idle);
    uv_timer_stop(&net->timer);
}
