/* tls_handshake.h: the threads that perform the TLS handshakes of a node. */
#ifndef KHO_NODE_IO_TLS_HANDSHAKE_H
#define KHO_NODE_IO_TLS_HANDSHAKE_H

#include "node/io/listen.h"
#include "node/io/mailbox.h"

struct tls_handshaker;

/* Starts the threads. A client needs one handshake per shard, so there is one thread per two
 * shards. They take at most half of the process's CPUs, so that the shards keep serving the
 * connected clients. The mailboxes must have credentials, and are borrowed until
 * tls_handshake_destroy(). Returns 0 or -errno. */
int tls_handshake_create(struct mailboxes *mailboxes, struct tls_handshaker **ret_handshaker);
/* Ends the threads and closes their sockets. NULL is allowed. */
void tls_handshake_destroy(struct tls_handshaker *handshaker);
/* Takes ownership of a socket from which the first `len` bytes, at most KHO_HELLO_CLIENT_SIZE, have
 * been received. It does no cryptography. Only one thread may call it. */
void tls_handshake_submit(struct tls_handshaker *handshaker, int fd, const struct listen_peer *peer,
                          const uint8_t *bytes, size_t len);

/* Notes that clients are about to reconnect, because the node has just begun to accept them. */
void tls_handshake_expect_clients(struct tls_handshaker *handshaker, uint64_t now_ns);
/* Returns true if some clients may still lack their connections. That is the case while sockets
 * keep waiting for their handshakes. It remains so for a few seconds after that, after a socket was
 * dropped for lack of room, and after tls_handshake_expect_clients(), because a client pauses
 * between its attempts. It is only true in the five minutes after that call, because a later
 * backlog comes from new clients, for which waiting would never end. It takes no lock, and any
 * thread may call it. */
bool tls_handshake_is_behind(const struct tls_handshaker *handshaker, uint64_t now_ns);

#endif
