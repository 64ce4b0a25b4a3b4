/* op.h: the network operations that the client core queues for its driver (io/net.c, or the
 * simulator).
 *
 * The driver drains the outbox after each step, and reports the end of each op exactly once through
 * client_completed(). `result` is then 0 or -errno, or KHO_ERESOLVE or KHO_ERESOLVER if a name
 * lookup failed. The core names connections by small integer handles, and may reuse a handle after
 * its CLIENT_OP_CLOSE has ended. An op's owner and buffers stay valid until the op has ended. */
#ifndef KHO_CLIENT_LIB_BASE_OP_H
#define KHO_CLIENT_LIB_BASE_OP_H

#include <internal/base/base.h>
#include <internal/proto/principal.h>

enum client_op_kind {
    CLIENT_OP_CONNECT =
        1,          /* Resolve `host` and `port`, and connect with TCP_NODELAY as handle `conn`. */
    CLIENT_OP_SEND, /* Send all `len` bytes of `data`, or fail. */
    CLIENT_OP_CLOSE /* Close the connection. Its other ops end first, with -ECANCELED. */
};

struct client_op {
    struct queue link; /* in the outbox; afterwards the driver may use it */
    uint8_t kind;
    int32_t conn;
    int32_t result;
    const char *host; /* borrowed until the op has ended */
    uint16_t port;
    /* CONNECT: the monotonic time at which the driver began to try the host's latest address, or
     * UINT64_MAX while the name is being resolved. The core sets the initial value, and the driver
     * updates it. */
    uint64_t attempt_ns;
    const uint8_t *data;
    uint32_t len;
    void *owner;     /* private to the core */
    uint8_t purpose; /* private to the core */
    uint32_t driver; /* private to the driver */
    /* CONNECT: the driver sets it if `host` resolves to loopback addresses only. */
    bool loopback;
    /* CONNECT: the driver sets it once TCP has connected, which may be long before the op ends. */
    bool accepted;
    /* CONNECT: a driver with credentials completes the op after the TLS handshake, and sets the
     * node's verified identity. */
    struct principal peer;
};

/* A driver with TLS may have the core pass it each send buffer as soon as that is filled
 * (client_set_encryptor()). Large values then need not be copied into the buffer.
 *
 * `parts` are the op's `len` bytes, in parts of CLIENT_SEND_PART bytes, of which the last may be
 * shorter. They are borrowed for the call, in which the driver must not call the core. The op is
 * then queued as usual, with `data` set to NULL, and a failure is reported after that. */
enum { CLIENT_SEND_PART = 16 << 10 }; /* the size of a full TLS record */
struct client_encryptor {
    void (*encrypt)(void *arg, struct client_op *op, const uint8_t *const *parts);
    void *arg;
};

#endif
