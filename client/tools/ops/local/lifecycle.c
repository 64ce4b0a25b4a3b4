/* lifecycle.c: see lifecycle.h. */
#include "client/tools/ops/local/lifecycle.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/encryption/key_file.h"
#include "client/tools/ops/local/process.h"
#include "client/tools/ops/membership/authority.h"
#include "client/tools/ops/membership/create.h"
#include "client/tools/ops/pki/ca.h"

/* Creates the CA and the certificates that a secured cluster lacks. */
static int create_certificates(const struct local *local, const struct ops_observer *observer,
                               struct ops_error *error)
{
    char ca[PATH_MAX];
    local_path(local, NULL, LOCAL_CA, ca);
    int rc = ca_ensure(ca, KHO_ROLE_ADMIN, LOCAL_PRINCIPAL, observer, error);
    if (rc == 0)
        rc = ca_ensure(ca, KHO_ROLE_MONITOR, LOCAL_PRINCIPAL, observer, error);
    for (size_t i = 0; rc == 0 && i < local->count; i++)
        rc = ca_ensure(ca, KHO_ROLE_NODE, local->nodes[i].name, observer, error);
    return rc;
}

/* Creates a master key for each node that has neither one nor any data. */
static int create_master_keys(const struct local *local, struct ops_error *error)
{
    char path[PATH_MAX], key_file[PATH_MAX];
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < local->count; i++) {
        const struct local_node *node = &local->nodes[i];
        if (!path_is_missing(local_path(local, node, LOCAL_KEY_FILE, key_file)) ||
            !path_is_missing(local_path(local, node, "data", path)))
            continue;

        /* After a failure, the directory is missing, which key_file_add() reports. */
        (void)directory_create_with_mode(local_path(local, node, "", path), 0755);
        rc = key_file_add(key_file, error);
    }
    return rc;
}

/* Returns the local cluster's target, which borrows the buffer `seeds` (LOCAL_SEEDS_SIZE). */
static struct target target_of(const struct local *local, char *seeds)
{
    return (struct target){.seeds = local_seeds(local, seeds),
                           .local_dir = local->dir,
                           .deadline_ms = CONNECT_DEADLINE_MS};
}

/* Sends the map to nodes that missed a change while they were stopped. An unreachable node is not
 * an error here. */
static void push_map(const struct target *target, const struct ops_observer *observer)
{
    struct waited_status waited = {.done = false};
    struct connection *connection = NULL;
    int rc = connection_create(target, &connection, NULL);
    if (rc == 0) {
        rc = kho_map_push(connection->client, connection->deadline_ms, waited_status_cb, &waited);
        rc = connection_await(connection, rc, &waited);
    }
    if (connection == NULL || (rc != 0 && rc != KHO_EUNAVAILABLE))
        ops_warn(observer, "the nodes are running, but their map cannot be updated: %s",
                 kho_strerror(rc));
    connection_close(connection);
}

static int start_monitor(const struct local *local, const struct target *target,
                         struct ops_error *error)
{
    const struct local_node *monitor = &local->monitor;
    struct connection *connection = NULL;
    /* Only an admin may create the collection of the probe. If that fails, the status page says
     * that the probe is not measured. */
    if (local->secure && connection_create(target, &connection, NULL) == 0 &&
        !connection_has_collection(connection, HEALTH_COLLECTION))
        (void)connection_create_collection(connection, HEALTH_COLLECTION);
    connection_close(connection);
    return local_start(local, &monitor, 1, error);
}

bool local_gateway_secret(const struct local *local, char ret_secret[LOCAL_SECRET_SIZE])
{
    char path[PATH_MAX];
    FILE *in = fopen(local_path(local, &local->gateway, LOCAL_ACCESS_KEYS, path), "re");
    bool found = in != NULL && fscanf(in, LOCAL_PRINCIPAL " %128s", ret_secret) == 1;
    if (in != NULL)
        fclose(in);
    return found;
}

/* Writes the gateway's access key, unless its file has any content. */
static int create_access_key(const struct local *local, struct ops_error *error)
{
    char path[PATH_MAX], secret[LOCAL_SECRET_SIZE];
    uint8_t bytes[20];
    int rc = uv_random(NULL, NULL, bytes, sizeof bytes, 0, NULL);
    if (rc != 0)
        return ops_fail(error, rc, "cannot draw an access key: %s", kho_strerror(rc));
    hex_encode(bytes, sizeof bytes, secret);

    /* After a failure, the directory is missing, which open() reports. */
    (void)directory_create_with_mode(local_path(local, &local->gateway, "", path), 0755);
    int fd = open(local_path(local, &local->gateway, LOCAL_ACCESS_KEYS, path),
                  O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 || (lseek(fd, 0, SEEK_END) == 0 && dprintf(fd, LOCAL_PRINCIPAL " %s\n", secret) < 0))
        rc = -errno;
    else
        rc = file_sync_with_name(fd, path);

    if (fd >= 0)
        close(fd);
    return rc == 0 ? 0 : ops_fail(error, rc, "cannot write %s: %s", path, strerror(-rc));
}

/* As in production, the gateway of a secured cluster is a service, which needs grants. */
static int start_gateway(const struct local *local, const struct ops_observer *observer,
                         struct ops_error *error)
{
    char ca[PATH_MAX];
    const struct local_node *gateway = &local->gateway;
    int rc = create_access_key(local, error);
    if (rc == 0 && local->secure)
        rc = ca_ensure(local_path(local, NULL, LOCAL_CA, ca), KHO_ROLE_SERVICE, LOCAL_GATEWAY,
                       observer, error);
    return rc != 0 ? rc : local_start(local, &gateway, 1, error);
}

/* Starts the nodes and any etcd, and gives the nodes their first or the current map. If there is an
 * etcd, it then becomes the map authority. */
static int start_nodes(const struct local *local, const struct target *target,
                       const struct ops_observer *observer, struct ops_error *error)
{
    char map[PATH_MAX];
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    size_t count = local_processes(local, all);

    /* The monitor and the gateway need a running cluster, so local_up() starts them later. */
    while (local_is_client(local, all[count - 1]))
        count--;
    int rc = local_start(local, all, count, error);

    /* The map file exists once the cluster has been created. */
    if (rc == 0 && !path_is_missing(local_path(local, NULL, "map", map)))
        push_map(target, observer);
    else if (rc == 0)
        rc = cluster_initialise(target, (struct kho_cluster_plan){0}, map, observer, error);
    if (rc < 0)
        return rc;

    return local->etcd.port != 0 ? authority_move_to_etcd(target, error) : 0;
}

int local_up(struct local *local, struct local_extras extras, const struct ops_observer *observer,
             struct ops_error *error)
{
    char seeds[LOCAL_SEEDS_SIZE];
    const struct target target = target_of(local, seeds);
    int rc = 0;

    /* A process whose port is 0 is not yet part of the cluster's description. */
    if (extras.etcd && local->etcd.port == 0) {
        local_add_etcd(local);
        rc = local_save(local, error);
    }

    if (rc == 0 && local->secure)
        rc = create_certificates(local, observer, error);
    if (rc == 0 && local->secure)
        rc = create_master_keys(local, error);
    if (rc == 0)
        rc = start_nodes(local, &target, observer, error);

    if (rc == 0 && extras.gateway && local->gateway.port == 0) {
        local_add_client(local, &local->gateway, LOCAL_GATEWAY);
        rc = local_save(local, error);
    }
    if (rc == 0 && local->gateway.port != 0)
        rc = start_gateway(local, observer, error);

    if (rc == 0 && extras.monitor && local->monitor.port == 0) {
        local_add_client(local, &local->monitor, "monitor");
        rc = local_save(local, error);
    }

    /* The monitor starts last, so that it does not report the start as an outage. */
    return rc == 0 && local->monitor.port != 0 ? start_monitor(local, &target, error) : rc;
}

int local_start_one(const struct local *local, const struct local_node *node,
                    const struct ops_observer *observer, struct ops_error *error)
{
    char seeds[LOCAL_SEEDS_SIZE];
    const struct target target = target_of(local, seeds);
    int rc = local_start(local, &node, 1, error);
    if (rc == 0 && node != &local->etcd && !local_is_client(local, node))
        push_map(&target, observer);
    return rc;
}

static int remove_entry_cb(const char *path, const struct stat *stat, int flag, struct FTW *ftw)
{
    (void)stat;
    (void)flag;
    (void)ftw;
    return remove(path) == 0 || errno == ENOENT ? 0 : -1;
}

static int remove_tree(const char *path, struct ops_error *error)
{
    if (nftw(path, remove_entry_cb, 16, FTW_DEPTH | FTW_PHYS) == 0 || errno == ENOENT)
        return 0;
    return ops_fail(error, -errno, "cannot remove %s: %s", path, strerror(errno));
}

int local_down(const struct local *local, bool destroy, const struct ops_observer *observer,
               struct ops_error *error)
{
    static const char *const files[] = {"map", "map.part", "cluster", "cluster.part"};
    char path[PATH_MAX];
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    size_t count = local_processes(local, all);

    int rc = 0;
    for (size_t i = count; i-- > 0;) { /* the clients first */
        struct ops_error failure;
        int status = local_signal(local, all[i], destroy ? SIGKILL : SIGTERM, &failure);
        if (status == 0 || status == -ESRCH)
            continue;
        if (rc == 0)
            rc = ops_fail(error, status, "%s", failure.message);
        else
            ops_detail(error, "%s", failure.message);
    }
    if (!destroy)
        return rc;

    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = remove_tree(local_path(local, all[i], "", path), error);
    if (rc == 0 && local->secure)
        rc = remove_tree(local_path(local, NULL, LOCAL_CA, path), error);

    /* The description goes last, so that a removal that has failed can be repeated. */
    for (size_t i = 0; rc == 0 && i < KHO_COUNT_OF(files); i++)
        unlink(local_path(local, NULL, files[i], path));
    if (rc == 0 && rmdir(local->dir) != 0)
        ops_warn(observer, "the directory %s was not removed: %s", local->dir, strerror(errno));
    return rc;
}
