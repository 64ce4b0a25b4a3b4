/* connection.h: opens a client on an event loop of its own, and waits for its calls. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_CONNECTION_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_CONNECTION_H

#include <stdbool.h>
#include <stdint.h>

#include <internal/api/admin.h>
#include <internal/base/stats.h>
#include <kho/queue.h>
#include <uv.h>

#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/cluster/collector_watch.h"
#include "client/tools/ops/cluster/target.h"

/* A client of the whole cluster with its event loop. It is not a single TCP connection. */
struct connection {
    uv_loop_t loop;
    uv_timer_t timer; /* the timer of connection_sleep() and of connection_close()'s grace period */
    uv_prepare_t before_poll; /* keeps the loop from blocking once `*awaited` is true */
    const bool *awaited;      /* what the current wait is for, or NULL */
    struct kho *client;
    struct target target; /* a copy; see connection_create() */
    char *cluster;        /* the seed addresses */
    char *local_dir;      /* the directory of the local cluster, or NULL */
    char *etcd_password;  /* may be NULL */
    uint32_t deadline_ms;
    int refresh_error; /* 0, or why the map authority did not confirm the map at the last refresh */
    bool located;      /* peers_locate() has searched for nodes at new addresses */
    bool node_silent;  /* a node does not respond, so connection_close() waits only briefly */
    bool opened;       /* connection_create() has succeeded */
    bool closed;
    bool timed_out;
    struct collector_watch collector; /* what the pacers of its jobs have seen (audit_pacer.h) */
    struct connection *next; /* link in the list of connections that did not close in time */
    uv_signal_t interrupt;
    void (*interrupted)(void *arg); /* called on SIGINT; if NULL, the signal ends the process */
    void *interrupted_arg;
};

/* Connects to a cluster and waits for its map. The seeds, the local directory and the etcd password
 * are copied. The target's other strings are borrowed until connection_close(). Returns 0, or an
 * error of target_options() or kho_open(). The error's details say why each seed has failed. */
int connection_create(const struct target *target, struct connection **ret_connection,
                      struct ops_error *error);
/* Closes the connection; NULL is allowed. Writes that a majority has acknowledged get a short grace
 * period to reach the remaining replicas. An unreachable replica gets them from a later repair. */
void connection_close(struct connection *connection);

/* Opens a second client of the same cluster, as a queue that the caller destroys. It does not wait
 * for the map. When it closes, it waits for lagging replicas for at most a second. Returns 0, or an
 * error of target_options() or kho_queue_open(). */
int connection_open_queue(const struct connection *connection, struct kho_queue **ret_queue);

/* Callbacks that a program can set for its connections. Those of lanes do not call them. */
struct connection_hooks {
    void (*slow)(const struct connection *connection); /* no seed has responded for two seconds */
    void (*closing)(const struct connection *connection); /* its client is about to close */
};
void connection_set_hooks(struct connection_hooks hooks);

/* Runs the event loop until *done is true. Any callback of the loop may set it. */
void connection_wait(struct connection *connection, const bool *done);
/* Makes the first Ctrl-C call `cb` instead of ending the process. A second Ctrl-C ends the
 * process. */
void connection_on_interrupt(struct connection *connection, void (*cb)(void *arg), void *arg);
/* Makes Ctrl-C end the process again. */
void connection_off_interrupt(struct connection *connection);
/* Runs the event loop for `ms` milliseconds. */
void connection_sleep(struct connection *connection, uint32_t ms);

/* The result of a call that returns only a status. Pass waited_status_cb as the callback and this
 * struct as its argument. */
struct waited_status {
    bool done;
    int status;
};
void waited_status_cb(struct kho *client, int status, void *arg);
/* Waits for a call that uses waited_status_cb, and returns its status. `started` is the return
 * value of the function that started the call. Afterwards, `waited` can be reused. */
int connection_await(struct connection *connection, int started, struct waited_status *waited);

/* Fetches the committed map from the map authority, because a seed may hold an outdated one. If
 * that fails, the client keeps the newest map of the nodes, and `refresh_error` says why. */
void connection_refresh(struct connection *connection);
/* Returns the status to report in place of `status`. Errors such as "no such node" depend on the
 * content of the map, and may be wrong if the map authority has not confirmed that map. In that
 * case it returns `refresh_error`, and otherwise `status`. */
int connection_final_status(const struct connection *connection, int status);

/* Returns the named collection, or NULL. It is valid as long as a result of kho_cluster(). */
const struct kho_collection_info *connection_collection(const struct connection *connection,
                                                        const char *name);
/* Returns true if the client's map has a collection of that name. */
bool connection_has_collection(const struct connection *connection, const char *collection);
/* Fetches the committed map if the client's map lacks the collection, because the collection may
 * have been created after that map. Calls such as get and put do not need this, because they look
 * for a newer map themselves. */
void connection_refresh_if_missing(struct connection *connection, const char *collection);
/* Returns true if the collection exists and holds objects. It calls the function above. */
bool connection_has_objects(struct connection *connection, const char *collection);
/* Returns the id of a collection, or 0 if the cluster has no collection of that name. */
uint32_t connection_collection_id(struct connection *connection, const char *name);
#define HEALTH_COLLECTION "kho.health" /* see ops/cluster/reserved.h */
#define MIRROR_COLLECTION "kho.mirror" /* see ops/mirror/mirror_state.h */

/* Creates a collection with the default settings, unless it exists. Returns 0 or an error code.
 * kho.health and kho.mirror are not audited, because they have no personal data, and the probes and
 * heartbeats would fill the log. */
int connection_create_collection(struct connection *connection, const char *collection);

/* These ask all nodes for their time, so that this machine's clock does not decide alone. They
 * return the result of kho_cluster_time() and of kho_cluster_date(), or 0 if too few respond. */
uint64_t connection_time_ms(struct connection *connection);
uint64_t connection_date_ms(struct connection *connection);

/* Queries a statistic of one node. Returns 0 if the node does not respond. */
uint64_t connection_node_stat(struct connection *connection, const char *node, enum wire_stat stat,
                              uint32_t deadline_ms);

#endif
