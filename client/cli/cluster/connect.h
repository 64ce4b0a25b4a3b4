/* connect.h: opens a client on the command's own event loop, and waits for its calls. */
#ifndef KHO_CLIENT_CLI_CLUSTER_CONNECT_H
#define KHO_CLIENT_CLI_CLUSTER_CONNECT_H

#include <stdbool.h>
#include <stdint.h>

#include <kho/admin.h>
#include <uv.h>

struct args;

enum { CONNECT_DEADLINE_MS = 10000 };

/* A client of the whole cluster with its event loop. It is not a single TCP connection. */
struct connection {
    uv_loop_t loop;
    uv_timer_t timer; /* the timer of connection_sleep() and of connection_close()'s grace period */
    struct kho *client;
    char *cluster;       /* the seed addresses */
    bool explicit_seeds; /* the seeds are not those of the local cluster */
    char *local_dir;     /* the directory of the local cluster, or NULL */
    uint32_t deadline_ms;
    int refresh_error; /* 0, or why the map authority did not confirm the map at the last refresh */
    bool located;      /* peers_locate() has searched for nodes at new addresses */
    bool node_silent;  /* a node does not respond, so connection_close() waits only briefly */
    bool closed;
    bool timed_out;
    struct connection *next; /* link in the list of connections that did not close in time */
    uv_signal_t interrupt;
    void (*interrupted)(void *arg); /* called on SIGINT; if NULL, the signal ends the process */
    void *interrupted_arg;
};

/* Returns the seed addresses from the option "cluster" or the local cluster, for the caller to
 * free. Returns NULL after printing an error. Sets *ret_dir to the local cluster's directory if
 * that was used, else to NULL. */
char *cluster_addresses(const struct args *args, const char **ret_dir);

/* Opens the cluster that the arguments name and waits for its map. The caller closes the
 * connection. On failure it prints an error, sets *ret_exit to an exit code and returns NULL. */
struct connection *connection_open(const struct args *args, int *ret_exit);
/* Like connection_open(), but with explicit seeds (copied) and deadline. If `dir` is not NULL, only
 * nodes of the local cluster in that directory are accepted. `args` supplies the certificate and
 * the etcd options; NULL is allowed. On failure it sets *ret_status. -EPERM means that those are
 * invalid, and only then has an error been printed. */
struct connection *connection_open_at(const struct args *args, const char *addresses,
                                      const char *dir, uint32_t deadline_ms, int *ret_status);
/* Like connection_open_at(), for a short connection that only queries some nodes. It takes only the
 * certificate and the purpose from `args`. */
struct connection *connection_open_briefly(const struct args *args, const char *addresses,
                                           const char *dir, uint32_t deadline_ms, int *ret_status);
/* Sets the options for --certs and --purpose; `args` may be NULL. Returns false after printing an
 * error. */
bool certs_options(const struct args *args, struct kho_options *options);
/* The roles that may read the nodes' statistics, and the one that may change the map. */
#define ROLES_OBSERVING (1u << KHO_ROLE_MONITOR | 1u << KHO_ROLE_AUDITOR | 1u << KHO_ROLE_ADMIN)
#define ROLES_ADMIN     (1u << KHO_ROLE_ADMIN)
/* Returns false after printing an error if `option` names a certificate whose role is not among
 * `roles`. It only explains early what the nodes would deny, so it accepts unreadable files. */
bool certs_role_check(const struct args *args, const char *option, unsigned roles);
/* Returns true if --certs names the certificate of an auditor. */
bool certs_are_auditors(const struct args *args);
/* Returns the client options that connection_open_at() uses, which the caller destroys, or NULL
 * after printing an error. */
struct kho_options *connection_options(const struct args *args, const char *addresses,
                                       const char *dir, uint32_t deadline_ms);
/* Prints why connection_open_at() has failed with `status`, and the error of each seed. `local`
 * says that the seeds are those of the local cluster. */
void report_open_failure(const char *addresses, bool local, uint32_t deadline_ms, int status);
/* Like connection_open(), for a command that changes the map or depends on its latest state. A seed
 * may hold an outdated map, so this also fetches the committed one from the map authority. If that
 * fails, the command continues with the newest map of the nodes, and `refresh_error` says why. */
struct connection *connection_open_admin(const struct args *args, int *ret_exit);
/* Returns the status to report in place of `status`. Errors such as "no such node" depend on the
 * content of the map, and may be wrong if the map authority has not confirmed that map. In that
 * case it returns `refresh_error`, and otherwise `status`. */
int connection_final_status(const struct connection *connection, int status);
/* Returns the status of a plan that has succeeded: KHO_EAUTHORITYUNREACHABLE if the change itself
 * would fail with it, else 0. It prints a warning if the map is unconfirmed for another reason. */
int connection_plan_status(const struct connection *connection);
/* Prints that there is nothing to do, because the cluster map already contains the change. */
void report_unchanged(void);
/* Returns true if the client's map has a collection of that name. */
bool connection_has_collection(const struct connection *connection, const char *collection);
/* Fetches the committed map if the client's map lacks the collection, because the collection may
 * have been created after that map. Calls such as get and put do not need this, because they look
 * for a newer map themselves. */
void connection_refresh_if_missing(struct connection *connection, const char *collection);
/* Returns the id of a collection, or 0 if the cluster has no collection of that name. */
uint32_t connection_collection_id(struct connection *connection, const char *name);
#define HEALTH_COLLECTION "kho.health" /* see health/health_store.h */

/* Returns true if the client's map has this collection, and it is under a legal hold. */
bool connection_collection_held(struct connection *connection, const char *collection);
/* Creates a collection with the default settings, unless it exists. Returns 0 or an error code.
 * kho.health is not audited, because it has no personal data and the probes would fill the log. */
int connection_create_collection(struct connection *connection, const char *collection);
/* Runs the event loop until *done is true. */
void connection_wait(struct connection *connection, const bool *done);
/* Makes the first Ctrl-C call `cb` instead of ending the process. A second Ctrl-C ends the
 * process. */
void connection_on_interrupt(struct connection *connection, void (*cb)(void *arg), void *arg);
/* Makes Ctrl-C end the process again. */
void connection_off_interrupt(struct connection *connection);
/* Runs the event loop for `ms` milliseconds. */
void connection_sleep(struct connection *connection, uint32_t ms);
/* Closes the connection; NULL is allowed. Writes that a majority has acknowledged get a short grace
 * period to reach the remaining replicas. An unreachable replica gets them from a later repair. */
void connection_close(struct connection *connection);

/* The result of a call that returns only a status. Pass waited_status_cb as the callback and this
 * struct as its argument. */
struct waited_status {
    bool done;
    int status;
};
void waited_status_cb(struct kho *client, int status, void *arg);

#endif
