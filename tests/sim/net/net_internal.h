/* net_internal.h: the state of the simulated network, shared by the files that implement it.
 *
 * Events refer to a connection by pointer, so it lives until the network is destroyed. Only its
 * buffers are freed when it ends. Side 0 is the client and side 1 is the node. flow[s] carries
 * bytes from side s to the other side. */
#ifndef KHO_TESTS_SIM_NET_NET_INTERNAL_H
#define KHO_TESTS_SIM_NET_NET_INTERNAL_H

#include "tests/sim/net/net.h"

enum { CLIENT = 0, NODE = 1 };

/* A send in flight. `end` is the offset in the flow just after its last byte. The send completes
 * when the receiver has read to within `window_bytes` of that offset. Until then the network owns
 * its buffer, whose contents must not change. */
struct send {
    void *op;
    uint64_t end;
    const uint8_t *bytes;
    size_t len;
    uint64_t hash;
};

struct flow {
    uint8_t *bytes; /* sent but not yet delivered */
    size_t start, len, capacity;
    uint64_t sent, delivered; /* total bytes */
    size_t on_uplink;         /* the last bytes of `len`, which have yet to pass the uplink */
    uint64_t worked;          /* the end of the last frame whose work on the CPU has begun */
    uint64_t worked_ns;       /* when that work is done */
    uint64_t pushed_ns;       /* when the oldest bytes in flight were sent */
    uint64_t slow_until;      /* the receiver does not read until this time */
    struct send *sends;
    size_t send_count, send_capacity;
    bool delivery_scheduled; /* a delivery is scheduled */
    bool receiving;          /* the receiver accepts bytes */
    bool fin;                /* the sender has closed the flow */
};

struct vconn {
    struct vnet *net;
    struct kho_random timing_rng; /* chooses the delays of this connection */
    uint64_t lag_ns, lag_until;
    uint32_t id;
    uint32_t client, node;
    int32_t handle[2]; /* handles in the client core and the node core, or -1 */
    bool open[2];      /* the side has the connection and has not closed it */
    bool notified[2];  /* the side has been notified that the connection ended */
    bool dead;         /* no more bytes are delivered */
    bool established, raw;
    struct flow flow[2];
    uint8_t hello[KHO_HELLO_CLIENT_SIZE];
    size_t hello_len;
    struct client_op *connect, *close_client;
    struct op *close_node;
    const struct principal *peer; /* of a raw connection; NULL for the default */
    uint8_t *inbox;               /* bytes received by a raw connection */
    size_t inbox_len, inbox_capacity;
};

struct vnet {
    struct sim *sim;
    /* `timing_rng` chooses delays, and `rng` chooses how connections end. */
    struct kho_random timing_rng, rng;
    struct vnet_options options;
    struct vnet_callbacks callbacks;
    void *owner;
    struct vconn **conns; /* all connections ever created */
    size_t conn_count, conn_capacity;
    size_t first_live; /* all connections before this index have ended */
    struct vconn **by_handle[VNET_NODES_MAX];
    uint64_t uplink_bytes, uplink_busy_until_ns;
    /* Indexed by client, node and sending side. The last client index is for raw connections. */
    bool blocked[VNET_CLIENTS_MAX + 1][VNET_NODES_MAX][2];
    /* The send time of the newest bytes that have arrived, indexed like `blocked`. It is used to
     * count how often connections overtake each other. */
    uint64_t newest_ns[VNET_CLIENTS_MAX + 1][VNET_NODES_MAX][2];
};

/* --- net.c, net_break.c ----------------------------------------------------------------------- */

uint64_t vnet_delay(struct vnet *net);
uint64_t vconn_delay(struct vconn *conn);
struct vconn *vconn_make(struct vnet *net, uint32_t client, uint32_t node);
void vconn_push(struct flow *flow, const uint8_t *bytes, size_t len, uint64_t now_ns);
/* Schedules the next delivery of a flow after `delay_ns`, unless one is already scheduled. */
void vconn_schedule_delivery(struct vconn *conn, int side, uint64_t delay_ns);
/* Completes the sends of one side that have been read, or all of them if `error` is not 0. */
void vconn_complete_sends(struct vconn *conn, int side, int32_t error);
/* Notifies one side that the connection has ended. */
void vconn_notify_end(struct vconn *conn, int side, int error);
void vconn_handle_free(struct vconn *conn);
/* Completes the operations that waited for a paused node. */
void vconn_wake(void *owner, uint64_t arg);
/* Simulates the TCP reset that a node's machine sends for a connection it no longer knows. After
 * `delay_ns`, the client learns that the connection has ended. */
void vconn_reset_soon(struct vconn *conn, uint64_t delay_ns);
/* Frees the buffers of a connection if both sides are closed. */
void vconn_free_if_closed(struct vconn *conn);

#endif
