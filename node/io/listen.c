/* listen.c: the node's listening socket, and the peers that connect to it.
 *
 * The socket is bound before recovery, so that a port conflict is reported early. It listens only
 * once the shards serve. Until then, a client is refused immediately and tries another node,
 * instead of waiting in the listen queue. */
#include "node/io/listen.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/address.h>
#include <internal/program/logger.h>

#define REFUSAL_LOG_INTERVAL_NS ((uint64_t)10 * 1000000000)

static int socket_bind(const struct addrinfo *info)
{
    int fd = socket(info->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -errno;
    int one = 1;
    if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one) != 0 ||
        bind(fd, info->ai_addr, info->ai_addrlen) != 0) {
        int error = -errno;
        close(fd);
        return error;
    }
    return fd;
}

/* Binds the socket, and retries for 3 s if the address is in use. After a node is killed, the
 * kernel needs time to destroy its io_uring, which still holds the old listening socket. */
static int socket_bind_with_retry(const struct addrinfo *info)
{
    enum { TRIES = 150, PAUSE_MS = 20 };
    int fd = socket_bind(info);
    for (int i = 0; fd == -EADDRINUSE && i < TRIES; i++) {
        nanosleep(&(struct timespec){.tv_nsec = PAUSE_MS * 1000000L}, NULL);
        fd = socket_bind(info);
    }
    return fd;
}

static int socket_address(int fd, char *ret, size_t size)
{
    struct sockaddr_storage storage;
    socklen_t len = sizeof storage;
    char host[NI_MAXHOST], port[NI_MAXSERV];
    if (getsockname(fd, (struct sockaddr *)&storage, &len) != 0)
        return -errno;
    if (getnameinfo((struct sockaddr *)&storage, len, host, sizeof host, port, sizeof port,
                    NI_NUMERICHOST | NI_NUMERICSERV) != 0)
        return -EINVAL;
    struct address_text text;
    snprintf(ret, size, "%s", address_format(host, (uint16_t)strtoul(port, NULL, 10), &text));
    return 0;
}

struct bind_options {
    bool allow_remote;
    bool waits_for_port; /* retry for a while if the port is in use */
};

/* Does the work of listen_bind(), and has the same results. */
static int address_bind(const char *text, struct bind_options options, char *ret_address,
                        size_t address_size, char *error, size_t error_size)
{
    struct address address;
    char port[8];
    const char *problem = address_parse_listen(text, &address);
    if (problem != NULL) {
        snprintf(error, error_size, "--listen %s: %s", text, problem);
        return LISTEN_INVALID;
    }

    snprintf(port, sizeof port, "%u", address.port);
    struct addrinfo hints = {
        .ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    struct addrinfo *found = NULL;
    int code = getaddrinfo(address.host, port, &hints, &found);
    if (code != 0) {
        snprintf(error, error_size, "--listen %s: the host name cannot be resolved: %s", text,
                 code == EAI_SYSTEM ? strerror(errno) : gai_strerror(code));
        return LISTEN_FAILED;
    }

    int fd = LISTEN_FAILED;
    if (address_scope_socket(found->ai_addr) != ADDRESS_LOOPBACK && !options.allow_remote) {
        snprintf(error, error_size,
                 "--listen %s is reachable from other machines, but the node has no certificate "
                 "for TLS: pass --certs DIR, listen on 127.0.0.1, or pass --insecure to let anyone "
                 "on the network read and write all records",
                 text);
        fd = LISTEN_INVALID;
        goto out;
    }

    fd = options.waits_for_port ? socket_bind_with_retry(found) : socket_bind(found);
    if (fd < 0) {
        snprintf(error, error_size, "--listen %s: %s%s", text, strerror(-fd),
                 fd == -EADDRINUSE ? "; stop the process that uses the port, or choose another port"
                 : fd == -EADDRNOTAVAIL ? "; no interface of this machine has that address"
                                        : "");
        fd = fd == -EADDRINUSE ? LISTEN_IN_USE : LISTEN_FAILED;
        goto out;
    }

    /* For port 0, the kernel has chosen a port, so the address is read back from the socket. */
    code = socket_address(fd, ret_address, address_size);
    if (code != 0) {
        snprintf(error, error_size, "--listen %s: %s", text, strerror(-code));
        close(fd);
        fd = LISTEN_FAILED;
    }
out:
    freeaddrinfo(found);
    return fd;
}

int listen_bind(const char *text, bool allow_remote, char *ret_address, size_t address_size,
                char *error, size_t error_size)
{
    const struct bind_options options = {.allow_remote = allow_remote, .waits_for_port = true};
    return address_bind(text, options, ret_address, address_size, error, error_size);
}

int listen_check(const char *text, bool allow_remote, char *error, size_t error_size)
{
    char address[LISTEN_TEXT_MAX];
    const struct bind_options options = {.allow_remote = allow_remote};
    int fd = address_bind(text, options, address, sizeof address, error, error_size);
    if (fd < 0)
        return fd;
    close(fd);
    return 0;
}

bool listen_is_loopback(int fd)
{
    struct sockaddr_storage address = {0};
    socklen_t len = sizeof address;
    return getsockname(fd, (struct sockaddr *)&address, &len) == 0 &&
           address_scope_socket((struct sockaddr *)&address) == ADDRESS_LOOPBACK;
}

int listen_start(int fd)
{
    return listen(fd, SOMAXCONN) == 0 ? 0 : -errno;
}

/* --- Accepted sockets ------------------------------------------------------------------------- */

struct listen_peer listen_peer_of(int fd)
{
    struct listen_peer peer = {.ipv6 = {.sin6_family = AF_UNSPEC}};
    socklen_t len = sizeof peer;
    getpeername(fd, &peer.any, &len);
    if (peer.any.sa_family != AF_INET6 || !IN6_IS_ADDR_V4MAPPED(&peer.ipv6.sin6_addr))
        return peer;
    /* Convert a mapped address to IPv4, or all IPv4 clients would count as one /64 source. */
    struct sockaddr_in ipv4 = {.sin_family = AF_INET, .sin_port = peer.ipv6.sin6_port};
    memcpy(&ipv4.sin_addr, peer.ipv6.sin6_addr.s6_addr + 12, sizeof ipv4.sin_addr);
    peer.ipv4 = ipv4;
    return peer;
}

bool listen_same_source(const struct listen_peer *a, const struct listen_peer *b)
{
    if (a->any.sa_family != b->any.sa_family)
        return false;
    if (a->any.sa_family == AF_INET)
        return a->ipv4.sin_addr.s_addr == b->ipv4.sin_addr.s_addr;
    return memcmp(&a->ipv6.sin6_addr, &b->ipv6.sin6_addr, 8) == 0;
}

void listen_log_refusal(struct listen_log *log, uint64_t now_ns, const struct listen_peer *peer,
                        const char *why)
{
    char host[NI_MAXHOST] = "?", port[NI_MAXSERV] = "?";
    log->refused++;
    if (now_ns < log->next_ns)
        return;
    getnameinfo(&peer->any, sizeof *peer, host, sizeof host, port, sizeof port,
                NI_NUMERICHOST | NI_NUMERICSERV);
    logger_write(LEVEL_WARNING,
                 "refused the connection from %s port %s: %s (%llu refused since the last warning "
                 "of this kind)",
                 host, port, why, (unsigned long long)log->refused);
    *log = (struct listen_log){.next_ns = now_ns + REFUSAL_LOG_INTERVAL_NS};
}

bool listen_flush(int fd, struct tls *tls)
{
    for (struct crypto_bytes output; (output = tls_output(tls)).len > 0;) {
        ssize_t len = send(fd, output.data, output.len, MSG_DONTWAIT | MSG_NOSIGNAL);
        if (len <= 0)
            return false;
        tls_sent(tls, (size_t)len);
    }
    return true;
}
