/* net.h: simulated TCP connections between clients and nodes, and their faults.
 *
 * A connection has two byte streams, called flows. Bytes arrive in order, after a delay, and split
 * at arbitrary points. A connection ends by a close, after which earlier bytes still arrive, or by
 * a break, which may lose bytes in flight. The two ends learn of it at different times, and one may
 * never learn. A blocked link delays bytes and connects until it reopens, as TCP retransmission
 * does.
 *
 * The network also does the node driver's work for an accepted connection: it receives exactly the
 * bytes of HELLO, decodes them and hands the connection to the core.
 *
 * A raw connection belongs to no client. A test drives it through the vnet_raw_ functions. */
#ifndef KHO_TESTS_SIM_NET_NET_H
#define KHO_TESTS_SIM_NET_NET_H

#include "client/lib/base/op.h"
#include "node/base/op.h"
#include "tests/sim/sim.h"
#include <internal/proto/principal.h>
#include <internal/proto/wire_codec.h>

enum { VNET_NODES_MAX = 8, VNET_CLIENTS_MAX = 512, VNET_CONNS_MAX = 640, VNET_PORT = 7000 };

struct vnet;
struct vconn;

/* The network's callbacks. `owner` is the argument of vnet_create(). */
struct vnet_callbacks {
    /* Returns the time at which a paused node resumes, or 0 if it is not paused. */
    uint64_t (*node_paused_until)(void *owner, uint32_t node);
    /* Returns 1 if the node accepts connections, 0 if it refuses them, and -1 if it does not
     * respond. */
    int (*node_listening)(void *owner, uint32_t node);
    /* For a raw connection, `client` is UINT32_MAX, and `peer` is from vnet_raw_set_peer() or NULL.
     */
    void (*node_accepted)(void *owner, uint32_t node, uint32_t client, const struct principal *peer,
                          int32_t conn, const struct wire_hello_client *hello);
    void (*node_refused)(void *owner, uint32_t node, int status, struct wire_hello_node *ret_hello);
    /* Returns the maximum bytes of the next delivery, as shard_receive_max() does. NULL is
     * allowed. */
    size_t (*node_receive_max)(void *owner, uint32_t node, int32_t conn);
    /* Returns true if the connection's next frame needs the shard's CPU. It then waits for
     * vnet_take_turn(). NULL is allowed, and then node_hello_ns must be NULL too. */
    bool (*node_readable)(void *owner, uint32_t node, int32_t conn);
    /* Gives a HELLO the node's CPU, and returns the time until it has been worked off. */
    uint64_t (*node_hello_ns)(void *owner, uint32_t node);
    void (*node_received)(void *owner, uint32_t node, int32_t conn, const uint8_t *bytes,
                          size_t len);
    void (*node_disconnected)(void *owner, uint32_t node, int32_t conn, int error);
    void (*node_completed)(void *owner, uint32_t node, struct op *op);
    void (*client_received)(void *owner, uint32_t client, int32_t conn, const uint8_t *bytes,
                            size_t len);
    void (*client_disconnected)(void *owner, uint32_t client, int32_t conn, int error);
    void (*client_completed)(void *owner, uint32_t client, struct client_op *op);
};

struct vnet_options {
    uint64_t delay_ns;           /* typical one-way delay */
    uint64_t distance_ns;        /* a constant that is added to each one-way delay */
    uint64_t far_clients_ns;     /* a further one for all clients but the first */
    uint32_t chunk_bytes_max;    /* maximum bytes per delivery; 0 delivers all that is available */
    uint32_t short_delivery_ppm; /* chance that a delivery is cut to a few bytes */
    uint32_t connections_max;    /* per node, at most VNET_CONNS_MAX */
    uint64_t window_bytes;       /* a send completes once at most this many bytes are unread */
    /* A constant that is added to the delay of all that is sent to a node. */
    uint64_t node_delay_ns[VNET_NODES_MAX];
    /* Unless this is 0, the sends of all clients share a link of this rate, in their order. */
    uint64_t uplink_bytes_per_s;
    uint64_t uplink_lag_ns; /* that link delays what client 0 sends to node 0 by this much more */
};

struct vnet *vnet_create(struct sim *sim, const struct vnet_options *options,
                         const struct vnet_callbacks *callbacks, void *owner);
void vnet_destroy(struct vnet *net);
struct vnet_options *vnet_options(struct vnet *net);
/* Returns how many bytes the clients have sent while their link had a finite rate. */
uint64_t vnet_uplink_bytes(const struct vnet *net);

/* These start an operation of a core. */
void vnet_client_op(struct vnet *net, uint32_t client, struct client_op *op);
void vnet_node_op(struct vnet *net, uint32_t node, struct op *op);
/* Begins the work for the connection's next frame, which takes `entry_ns` per entry, and delivers
 * the frame when that is done. Returns that time, or 0 if there is no frame to receive. */
uint64_t vnet_take_turn(struct vnet *net, uint32_t node, int32_t conn, uint64_t entry_ns);
/* The node has crashed with all its operations. If `silent` is set, as after a power cut, its peers
 * notice only after a long time. Otherwise they notice soon. */
void vnet_node_crashed(struct vnet *net, uint32_t node, bool silent);
/* The node has restarted. Clients that still send on its old connections get a reset. */
void vnet_node_restarted(struct vnet *net, uint32_t node);
/* A paused node resumes before the time that node_paused_until() returned earlier. */
void vnet_node_resume(struct vnet *net, uint32_t node);
void vnet_client_crashed(struct vnet *net, uint32_t client, bool silent);

/* --- Faults ----------------------------------------------------------------------------------- */

/* Each of these affects a random connection, and returns false if there is none.
 *
 * - vnet_break_connection() breaks it. With `half_open`, one end does not notice for a long time.
 * - vnet_slow_reader() makes one end stop reading for the duration `ns`.
 * - vnet_lag() adds `lag_ns` to the delay of its deliveries. That lasts for the duration `ns`. */
bool vnet_break_connection(struct vnet *net, struct kho_random *rng, bool half_open);
bool vnet_slow_reader(struct vnet *net, struct kho_random *rng, uint64_t ns);
bool vnet_lag(struct vnet *net, struct kho_random *rng, uint64_t lag_ns, uint64_t ns);
/* Breaks the connections of all clients to a node. Both ends notice that at once. */
void vnet_break_node(struct vnet *net, uint32_t node);
/* Opens `count` connections to a shard, which send only their HELLO and stay open for `ns`. */
void vnet_open_idle_connections(struct vnet *net, uint32_t node, uint32_t shard, uint32_t count,
                                uint64_t ns);
/* Blocks or opens one direction between a client (UINT32_MAX: all clients) and a node. */
void vnet_block(struct vnet *net, uint32_t client, uint32_t node, bool to_node, bool blocked);
/* Ends all blocked links, added delays and slow readers. */
void vnet_heal(struct vnet *net);

/* --- Raw connections -------------------------------------------------------------------------- */

/* Connects to a node, or returns NULL if it is not listening. The pointer is valid until
 * vnet_destroy(). */
struct vconn *vnet_raw_connect(struct vnet *net, uint32_t node);
/* Sets the certificate that the connection presents. Call it before sending the HELLO. */
void vnet_raw_set_peer(struct vconn *conn, const struct principal *peer);
void vnet_raw_send(struct vnet *net, struct vconn *conn, const void *bytes, size_t len);
/* Returns all bytes received so far. Sets `*ret_closed` if no more will arrive. */
size_t vnet_raw_received(const struct vconn *conn, const uint8_t **ret_bytes, bool *ret_closed);
/* Forgets the first `len` bytes that were received. */
void vnet_raw_consume(struct vconn *conn, size_t len);
void vnet_raw_close(struct vnet *net, struct vconn *conn);

#endif
