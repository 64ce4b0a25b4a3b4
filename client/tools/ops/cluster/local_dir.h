/* local_dir.h: the directory of a local cluster, which is a set of node processes on this machine.
 *
 *      DIR/cluster      text, one setting per line: "node a 7701", "shards 1", "memory 512M",
 *                       "segment-size 32M", and "etcd 7704 7705" (its ports) if there is an etcd
 *      DIR/map          a copy of the first cluster map; it exists once the cluster is created
 *      DIR/a/data       the data directory of node a
 *      DIR/a/log        its output, appended at each start
 *      DIR/a/pid        its process id, which is checked against /proc before use
 *      DIR/a/master-key its key file, if DIR/cluster has the line "secure"
 *      DIR/etcd/        the same files for etcd, which is started and stopped like a node
 *      DIR/monitor/     the log and pid of `kho-agent monitor`, if there is a line "monitor PORT"
 *      DIR/s3/          the same for kho-s3, and its access key, if there is a line "s3 PORT"
 *      DIR/pki/         the CA and all certificates, if DIR/cluster has the line "secure"
 */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_LOCAL_DIR_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_LOCAL_DIR_H

#include <limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "client/tools/ops/base/error.h"

#define LOCAL_DIR "kho-local" /* the default directory */

/* The CA of a secured local cluster, and the certificate directories of its own programs. */
#define LOCAL_CA            "pki"
#define LOCAL_PRINCIPAL     "local" /* the name of the admin and of the monitor */
#define LOCAL_ADMIN_CERTS   LOCAL_CA "/admin/" LOCAL_PRINCIPAL
#define LOCAL_MONITOR_CERTS LOCAL_CA "/monitor/" LOCAL_PRINCIPAL
#define LOCAL_NODE_CERTS    LOCAL_CA "/node" /* has a subdirectory per node */

/* The name of the S3 gateway's process, and of its service in a secured cluster. */
#define LOCAL_GATEWAY       "s3"
#define LOCAL_GATEWAY_CERTS LOCAL_CA "/service/" LOCAL_GATEWAY
/* A file in the gateway's directory, with the one key LOCAL_PRINCIPAL. */
#define LOCAL_ACCESS_KEYS "access-keys"

#define LOCAL_SEGMENT_SIZE "32M"        /* the default */
#define LOCAL_KEY_FILE     "master-key" /* in the directory of each node */

enum { LOCAL_NODES_MAX = 48, LOCAL_SHARDS_MAX = 16, LOCAL_PORT_FIRST = 7701 };
enum { LOCAL_PROCESSES_MAX = LOCAL_NODES_MAX + 3 }; /* with etcd, the monitor and the gateway */

struct local_node {
    char name[8];
    uint16_t port;
};

struct local {
    char dir[PATH_MAX / 2]; /* absolute path */
    struct local_node nodes[LOCAL_NODES_MAX];
    size_t count;
    struct local_node etcd;    /* its port is 0 if the cluster has no etcd */
    uint16_t etcd_peer;        /* etcd's peer port; required although it is the only member */
    struct local_node monitor; /* its port is 0 if the cluster has no monitor */
    struct local_node gateway; /* its port is 0 if the cluster has no S3 gateway */
    unsigned shards;           /* shards per node */
    bool secure;               /* the nodes have certificates and master keys */
    bool published;            /* the nodes listen on all addresses; the line "published" */
    char memory[24];
    char segment_size[24];
    const char *audit_max; /* borrowed and not saved; NULL for the default of kho-node */
    int lock;              /* file descriptor that locks the directory, or -1 */

    /* The sockets that keep other commands from picking the ports which this one has picked, until
     * local_fini(). etcd has two ports. */
    int claims[LOCAL_PROCESSES_MAX + 1];
    size_t claim_count;
};

enum { LOCAL_CLUSTER_ID = 16 };

/* Returns the node addresses of the cluster in `dir` ("127.0.0.1:7701,..."), for the caller to
 * free. On failure it returns NULL; the errors are those of local_load(). */
char *local_addresses(const char *dir, struct ops_error *error);
/* Returns true if `kho local` runs the node `name`. An admin may have added others by hand. */
bool local_has_node(const char *dir, const char *name);
/* Returns the URL of the cluster's etcd ("http://127.0.0.1:7704") in static memory, or NULL if it
 * has none. */
const char *local_etcd(const char *dir);
/* Returns the admin's certificate directory in static memory, or NULL if the cluster is not
 * secured. */
const char *local_certs(const char *dir);
/* Reads the cluster id from DIR/map. A client uses it to reject nodes of another cluster that have
 * taken the same ports. Returns false if the cluster has not been created yet. */
bool local_cluster_id(const char *dir, uint8_t *ret_id);

/* Reads the settings in DIR/cluster and locks the directory against other commands. Returns 0,
 * -ENOENT if there is no cluster, -EINVAL if its description is invalid, or another -errno. */
int local_load(const char *dir, struct local *ret_local, struct ops_error *error);
/* Creates and locks the directory, which may already exist if it is empty, and picks free ports for
 * `count` nodes. The caller fills in the node settings and calls local_save(). Returns 0 or -errno.
 */
int local_create(const char *dir, size_t count, struct local *ret_local, struct ops_error *error);
/* Picks a name and a free port for another node. The caller then calls local_save(). */
void local_add_node(struct local *local);
/* Picks free ports for an etcd. The caller then calls local_save(). */
void local_add_etcd(struct local *local);
/* Adds `client`, which is the monitor or the gateway, likewise. */
void local_add_client(struct local *local, struct local_node *client, const char *name);
/* Writes DIR/cluster. */
int local_save(const struct local *local, struct ops_error *error);
/* Lets other commands use the directory. */
void local_unlock(struct local *local);
/* Unlocks the directory, and gives up the picked ports, so start their processes first. */
void local_fini(struct local *local);

/* Writes "DIR/NODE/FILE", or "DIR/FILE" if `node` is NULL, to `path` (PATH_MAX bytes) and returns
 * `path`. */
const char *local_path(const struct local *local, const struct local_node *node, const char *file,
                       char *path);
const struct local_node *local_find(const struct local *local, const char *name);
/* Returns true for the monitor and the gateway, which have no data and need a running cluster. */
bool local_is_client(const struct local *local, const struct local_node *node);
/* Stores the nodes, then those of etcd, the monitor and the gateway that the cluster has, in
 * `ret_all`, whether or not they are running. Returns their number. */
size_t local_processes(const struct local *local, const struct local_node *ret_all[]);
enum { LOCAL_SEEDS_SIZE = 16 * LOCAL_NODES_MAX };
/* Writes the addresses of the nodes to `list` (LOCAL_SEEDS_SIZE bytes), and returns `list`. */
const char *local_seeds(const struct local *local, char *list);

#endif
