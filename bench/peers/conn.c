/* conn.c: uses level-triggered epoll, and polls for writing only while a socket is full. The
 * program exits if a server closes a connection. */
#include "bench/peers/conn.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

enum { READ_BYTES = 1 << 16, EVENTS = 64 };

static int connect_to(const struct peer *peer)
{
    char host[256];
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found = NULL;
    int one = 1;
    const char *colon = strrchr(peer->at, ':');
    if (colon == NULL || (size_t)(colon - peer->at) >= sizeof host)
        peer_die(peer, "--at must have the form HOST:PORT");
    memcpy(host, peer->at, (size_t)(colon - peer->at));
    host[colon - peer->at] = '\0';
    if (getaddrinfo(host, colon + 1, &hints, &found) != 0)
        peer_die(peer, "cannot resolve the address in --at");
    int fd = socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, found->ai_addr, found->ai_addrlen) != 0 ||
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one) != 0 ||
        fcntl(fd, F_SETFL, O_NONBLOCK) != 0)
        peer_die(peer, strerror(errno));
    freeaddrinfo(found);
    return fd;
}

void conn_open(struct conn *conn, struct peer *peer, void *owner)
{
    *conn = (struct conn){
        .peer = peer, .fd = connect_to(peer), .in_capacity = READ_BYTES, .owner = owner};
    conn->in = peer_alloc(peer, 1, conn->in_capacity);
}

void conn_close(struct conn *conn)
{
    close(conn->fd);
    free(conn->in);
    free(conn->out);
}

static char *grow(const struct peer *peer, char *bytes, size_t capacity)
{
    char *grown = realloc(bytes, capacity);
    if (grown == NULL)
        peer_die(peer, "out of memory");
    return grown;
}

char *conn_reserve(struct conn *conn, size_t len)
{
    if (conn->out_capacity - conn->out_len < len) {
        conn->out_capacity = 2 * conn->out_capacity + len;
        conn->out = grow(conn->peer, conn->out, conn->out_capacity);
    }
    return conn->out + conn->out_len;
}

void conn_put(struct conn *conn, const void *bytes, size_t len)
{
    memcpy(conn_reserve(conn, len), bytes, len);
    conn->out_len += len;
}

static void conn_flush(struct conn *conn)
{
    size_t sent = 0;
    while (sent < conn->out_len && !conn->blocked) {
        ssize_t n = send(conn->fd, conn->out + sent, conn->out_len - sent, MSG_NOSIGNAL);
        if (n >= 0)
            sent += (size_t)n;
        else if (errno == EAGAIN)
            conn->blocked = true;
        else if (errno != EINTR)
            peer_die(conn->peer, strerror(errno));
    }
    if (sent > 0)
        memmove(conn->out, conn->out + sent, conn->out_len - sent);
    conn->out_len -= sent;
}

static void conn_receive(struct conn *conn, size_t (*parse_input)(struct conn *conn))
{
    if (conn->in_len == conn->in_capacity) {
        conn->in_capacity *= 2;
        conn->in = grow(conn->peer, conn->in, conn->in_capacity);
    }
    ssize_t n = recv(conn->fd, conn->in + conn->in_len, conn->in_capacity - conn->in_len, 0);
    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (n <= 0)
        peer_die(conn->peer, n == 0 ? "the server closed the connection" : strerror(errno));
    conn->in_len += (size_t)n;
    size_t taken = parse_input(conn);
    memmove(conn->in, conn->in + taken, conn->in_len - taken);
    conn->in_len -= taken;
}

static void conn_watch(int epoll, struct conn *conn, int how)
{
    struct epoll_event event = {.events = EPOLLIN | (conn->blocked ? EPOLLOUT : 0),
                                .data.ptr = conn};
    if (epoll_ctl(epoll, how, conn->fd, &event) != 0)
        peer_die(conn->peer, strerror(errno));
}

static void conn_serve(int epoll, struct conn *conn, uint32_t events,
                       size_t (*parse_input)(struct conn *conn))
{
    bool blocked = conn->blocked;
    if ((events & EPOLLOUT) != 0)
        conn->blocked = false;
    if ((events & ~(uint32_t)EPOLLOUT) != 0)
        conn_receive(conn, parse_input);
    conn_flush(conn);
    if (conn->blocked != blocked)
        conn_watch(epoll, conn, EPOLL_CTL_MOD);
}

void conns_run(struct conn *conns, size_t count, size_t (*parse_input)(struct conn *conn),
               const size_t *in_flight)
{
    struct epoll_event events[EVENTS];
    int epoll = epoll_create1(EPOLL_CLOEXEC);
    for (size_t i = 0; i < count; i++) {
        conn_flush(&conns[i]);
        conn_watch(epoll, &conns[i], EPOLL_CTL_ADD);
    }
    while (*in_flight > 0) {
        int n = epoll_wait(epoll, events, EVENTS, -1);
        for (int i = 0; i < n; i++)
            conn_serve(epoll, events[i].data.ptr, events[i].events, parse_input);
    }
    close(epoll);
}
