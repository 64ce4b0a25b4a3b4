/* listen.h: the node's listening socket, from "HOST:PORT" to a bound descriptor. */
#ifndef KHO_NODE_IO_LISTEN_H
#define KHO_NODE_IO_LISTEN_H

#include <base/base.h>

enum { LISTEN_TEXT_MAX = 300, LISTEN_IN_USE = -3 };

/* Resolves and binds the address `text`. Clients can connect only after listen_start(). An address
 * other than loopback requires `insecure`, because there is no TLS yet.
 *
 * Returns the descriptor, and writes the address with the actual port to `ret_address`. On failure,
 * it writes the cause and the remedy to `error`, and returns -2 if the option is invalid,
 * LISTEN_IN_USE if another process has the port, else -1. */
int listen_bind(const char *text, bool insecure, char *ret_address, size_t address_size,
                char *error, size_t error_size);
/* Tests whether listen_bind() would succeed, without waiting for a port that is in use. Returns 0,
 * LISTEN_IN_USE, or an error of listen_bind(). It does not disturb a node that uses the address. */
int listen_check(const char *text, bool insecure, char *error, size_t error_size);
/* Starts listening. Returns 0 or -errno. */
int listen_start(int fd);

#endif
