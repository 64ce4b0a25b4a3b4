/* driver.h: what every benchmark on a cluster does around its measurements.
 *
 * A benchmark calls driver_init(), prints its heading with driver_describe(), gets its nodes and
 * collections from driver_start(), measures, and ends with driver_finish(). A step that fails
 * prints the reason and is counted in `failures`. The functions that return a bool then return
 * false. */
#ifndef KHO_BENCH_DRIVER_DRIVER_H
#define KHO_BENCH_DRIVER_DRIVER_H

#include "bench/cluster/collections.h"
#include "bench/cluster/local_cluster.h"
#include "bench/driver/driver_options.h"
#include "bench/util/report.h"

struct driver {
    struct driver_options options; /* The caller sets these, and zeroes the other members. */
    struct report report;
    struct local_cluster local;
    struct collections collections;
    const char *seeds;
    const char *load_certs;   /* the certificates of the measured clients, or NULL */
    struct connection *admin; /* the admin's client; NULL until driver_connect_admin() */
    struct {
        struct node_stats_query query;
        bool pending;
        uint64_t due_ms;
    } usage; /* the state of driver_watch_usage() */
    bool node_killed;
    int failures;
};

/* Checks that the report can be written, starts it, and catches signals. After a failure, do not
 * call driver_finish(). */
bool driver_init(struct driver *driver, const char *name);
/* States in the report when the benchmark has started, and which cluster it uses. */
void driver_describe(struct driver *driver);
/* Starts local nodes, unless the options name a running cluster, and creates the collections. It
 * sets the members `seeds`, `certs`, `service` and `audit` of `collections` itself. `records` and
 * `cached_bytes` are passed to local_cluster_size_memory(). It then ends the report's heading with
 * the size and the security of the cluster that it has found. */
bool driver_start(struct driver *driver, struct collections collections, uint64_t records,
                  uint64_t cached_bytes);
/* driver_connect() opens a client for the load. driver_connect_admin() opens driver->admin, and
 * first closes any earlier one, whose connections may have timed out while its loop did not run.
 * Start all worker processes before calling either. */
bool driver_connect(struct driver *driver, struct connection **ret_connection);
bool driver_connect_admin(struct driver *driver);
/* Reads the nodes' statistics as the admin. On an existing cluster, it waits at most `cluster_ms`,
 * and fails the run if that has used too much free capacity. With local nodes, it uses a fixed
 * deadline, and fails the run if a node does not respond. */
void driver_read_nodes(struct driver *driver, uint32_t cluster_ms, struct node_stats *ret_stats);
/* Keeps a fill within its share of an existing cluster, which others may fill at the same time.
 * Call it often, and run the loop of `connection`, an admin's client, between the calls. It does
 * not wait for the nodes. Returns driver_running(). */
bool driver_watch_usage(struct driver *driver, struct connection *connection);
/* Kills the last local node with SIGKILL, unless it has done so before. From then on,
 * driver_read_nodes() returns an empty, incomplete reading. */
void driver_kill_node(struct driver *driver);

/* Counts a failure with this message. */
bool driver_fail(struct driver *driver, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Unless `status` is 0, counts a failure and prints `what` with the description of the status. */
bool driver_check(struct driver *driver, int status, const char *what);
/* Returns true until a step has failed or a signal has arrived. */
bool driver_running(const struct driver *driver);
/* Removes the collections or the local nodes, and writes the report. Returns the exit code. */
int driver_finish(struct driver *driver);

#endif
