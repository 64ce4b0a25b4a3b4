/* acceptor.h: handles new sockets from accept() until their HELLO has arrived. One shard accepts
 * for the whole node. */
#ifndef KHO_NODE_IO_ACCEPTOR_H
#define KHO_NODE_IO_ACCEPTOR_H

#include "node/io/mailbox.h"
#include "node/io/sockets.h"
#include "node/io/tls_handshake.h"

struct acceptor;

struct acceptor_options {
    /* The bound socket; the main thread calls listen() before it sends the accept command. */
    int listen_fd;
    struct tls_handshaker *handshaker; /* NULL if the node has no certificate */
};

/* Creates an acceptor, or returns NULL if out of memory. It borrows the arguments for its life. */
struct acceptor *acceptor_create(struct io_engine *engine, struct sockets *sockets,
                                 struct mailboxes *mailboxes, uint32_t shard,
                                 const struct acceptor_options *options);
/* Closes the waiting sockets and frees the acceptor. NULL is allowed. Destroy the engine first. */
void acceptor_destroy(struct acceptor *acceptor);
/* Starts accepting. listen_start() must have been called on the socket. */
void acceptor_start(struct acceptor *acceptor);
/* Stops accepting, and closes the sockets that have not sent their HELLO. */
void acceptor_stop(struct acceptor *acceptor);
/* Sets the current time. Call it at the start of each step. */
void acceptor_set_time(struct acceptor *acceptor, struct kho_now now);
/* Closes the sockets whose HELLO has timed out, and retries a failed accept. Call it once per
 * step. */
void acceptor_tick(struct acceptor *acceptor);
/* Returns the monotonic time in ns at which acceptor_tick() is due, or UINT64_MAX. */
uint64_t acceptor_deadline(const struct acceptor *acceptor);
/* Returns true if no accept and no handshake is in flight. */
bool acceptor_idle(const struct acceptor *acceptor);

#endif
