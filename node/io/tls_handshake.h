/* tls_handshake.h: the thread that performs the TLS handshakes of a node. */
#ifndef KHO_NODE_IO_TLS_HANDSHAKE_H
#define KHO_NODE_IO_TLS_HANDSHAKE_H

#include "node/io/listen.h"
#include "node/io/mailbox.h"

struct tls_handshaker;

/* Starts the thread. The mailboxes must have credentials, and are borrowed until
 * tls_handshake_destroy(). Returns 0 or -errno. */
int tls_handshake_create(struct mailboxes *mailboxes, struct tls_handshaker **ret_handshaker);
/* Ends the thread and closes its sockets. NULL is allowed. */
void tls_handshake_destroy(struct tls_handshaker *handshaker);
/* Takes ownership of a socket from which the first `len` bytes, at most KHO_HELLO_CLIENT_SIZE, have
 * been received. It does no cryptography. Only one thread may call it. */
void tls_handshake_submit(struct tls_handshaker *handshaker, int fd, const struct listen_peer *peer,
                          const uint8_t *bytes, size_t len);

#endif
