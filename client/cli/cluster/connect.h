/* connect.h: a client on a loop of the command's own, and waiting on it. */
#ifndef KHO_CLI_CONNECT_H
#define KHO_CLI_CONNECT_H

#include <stdbool.h>
#include <stdint.h>

#include <kho/admin.h>
#include <uv.h>

struct args;

enum { CONNECT_DEADLINE_MS = 10000 };

struct connection {
    uv_loop_t loop;
    uv_timer_t timer; /* of a rest, or of the grace at the end */
    struct kho *client;
    char *cluster; /* the seeds */
    bool named;    /* by --cluster or KHO_CLUSTER, and not the local cluster's */
    uint32_t deadline_ms;
    int unconfirmed; /* 0, or why the map authority did not confirm the map at the last refresh */
    bool located;    /* peers_locate() has run */
    bool closed;
    bool timed_out;
    struct connection *next; /* among those that couldn't be closed in time */
    uv_signal_t interrupt;
    void (*interrupted)(void *arg); /* NULL: a signal ends the process */
    void *interrupted_arg;
};

/* What is behind --cluster, KHO_CLUSTER or the local folder, for the caller to free; NULL: none,
 * said to stderr with the remedies. *ret_dir: the local folder, if it is that, or NULL. */
char *cluster_addresses(const struct args *args, const char **ret_dir);

/* Opens the cluster that the arguments name and waits for its map. For the caller to close; or NULL
 * with *ret_exit, after a sentence on stderr. */
struct connection *connection_open(const struct args *args, int *ret_exit);
/* As connection_open with addresses of its own (copied), those of the local cluster in `dir` (NULL:
 * any cluster), and a deadline; `args` (may be NULL) for what they say of etcd. -EPERM: that was
 * wrong, and said. */
struct connection *connection_open_at(const struct args *args, const char *addresses,
                                      const char *dir, uint32_t deadline_ms, int *ret_status);
/* As connection_open, for a command that changes the map or depends on its latest state. A seed may
 * hold an outdated map, so this also fetches the committed one from the map authority. If that
 * fails, the command goes on with the newest map of the nodes, and `unconfirmed` says why. */
struct connection *connection_open_admin(const struct args *args, int *ret_exit);
/* Returns the status to report for `status`. If the map is unconfirmed, a refusal that rests on its
 * content may be wrong, so the reason why it is unconfirmed is returned instead. */
int connection_verdict(const struct connection *connection, int status);
/* Tells the admin that the result of the command is already in the committed map. */
void say_unchanged(void);
/* Returns true if the client's map has a collection of that name. */
bool connection_has_collection(const struct connection *connection, const char *collection);
/* Fetches the committed map if the client's map has no such collection. Calls for single records
 * look for a newer map by themselves. */
void connection_seek(struct connection *connection, const char *collection);
/* Returns the id of a collection, or 0 if the cluster has no collection of that name. */
uint32_t connection_collection_id(struct connection *connection, const char *name);
/* Creates a collection with the default settings, unless it exists. Returns 0 or an error code. */
int connection_create(struct connection *connection, const char *collection);
/* Runs the loop until *done. */
void connection_wait(struct connection *connection, const bool *done);
/* At the first Ctrl-C `cb` is called in place of the process's end; the second one ends it. */
void connection_on_interrupt(struct connection *connection, void (*cb)(void *arg), void *arg);
/* From here on it does again. */
void connection_off_interrupt(struct connection *connection);
/* Runs the loop for so long. */
void connection_rest(struct connection *connection, uint32_t ms);
/* Closes: what was acknowledged by a majority gets a moment to reach the last replica, too; where
 * that one is away, it is for repair to bring. Takes NULL. */
void connection_close(struct connection *connection);

/* A call that ends with a status alone: pass it with a struct waited_status as argument. */
struct waited_status {
    bool done;
    int status;
};
void waited_status_cb(struct kho *client, int status, void *arg);

#endif
