/* listen.h: the node's listening socket, from "HOST:PORT" to a bound descriptor, and the functions
 * that handle an accepted socket before it becomes a connection. */
#ifndef KHO_NODE_IO_LISTEN_H
#define KHO_NODE_IO_LISTEN_H

#include <netinet/in.h>
#include <sys/socket.h>

#include <internal/security/tls_connection.h>

enum { LISTEN_TEXT_MAX = 300 };
enum { LISTEN_FAILED = -1, LISTEN_INVALID = -2, LISTEN_IN_USE = -3 };

/* Resolves and binds the address `text`. Clients can connect only after listen_start(). An address
 * other than loopback requires `allow_remote`, which --certs or --insecure gives.
 *
 * Returns the descriptor, and writes the address with the actual port to `ret_address`. On failure,
 * it writes the cause and the remedy to `error`, and returns LISTEN_INVALID if the option is
 * invalid, LISTEN_IN_USE if another process has the port, else LISTEN_FAILED. */
int listen_bind(const char *text, bool allow_remote, char *ret_address, size_t address_size,
                char *error, size_t error_size);
/* Tests whether listen_bind() would succeed, without waiting for a port that is in use. Returns 0,
 * LISTEN_IN_USE, or an error of listen_bind(). It does not disturb a node that uses the address. */
int listen_check(const char *text, bool allow_remote, char *error, size_t error_size);
/* Returns true if a descriptor from listen_bind() has a loopback address. */
bool listen_is_loopback(int fd);
/* Starts listening. Returns 0 or -errno. */
int listen_start(int fd);

/* --- Accepted sockets ------------------------------------------------------------------------- */

struct listen_peer {
    union {
        struct sockaddr any; /* its family is AF_UNSPEC if the peer is already gone */
        struct sockaddr_in ipv4;
        struct sockaddr_in6 ipv6;
    };
};

/* Limits the log lines about one kind of refusal. It starts zeroed, and is not thread-safe. */
struct listen_log {
    uint64_t refused; /* refusals since the last line */
    uint64_t next_ns; /* the earliest time for the next line */
};

struct listen_peer listen_peer_of(int fd);
/* Returns true if two peers have the same source, which is an IPv4 address or an IPv6 /64 network.
 * One machine can use any address of such a network. */
bool listen_same_source(const struct listen_peer *a, const struct listen_peer *b);
/* Logs that a socket is refused, at most once per ten seconds. */
void listen_log_refusal(struct listen_log *log, uint64_t now_ns, const struct listen_peer *peer,
                        const char *why);
/* Sends the output of a TLS connection without blocking. Returns false if some of it remains. The
 * node's part of a handshake always fits into the send buffer of a new socket. */
bool listen_flush(int fd, struct tls *tls);

#endif
