/* create.c: see create.h. */
#include "client/tools/ops/membership/create.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/address.h>
#include <internal/base/base.h>
#include <uv.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"

/* Returns the library's explanation `message`, or the status's text if that is NULL or empty. */
static const char *cause(int status, const char *message)
{
    return message != NULL && *message != '\0' ? message : kho_strerror(status);
}

static int fail(struct ops_error *error, int status, const char *message)
{
    return ops_fail(error, status, "cannot create the cluster: %s", cause(status, message));
}

/* Sets the plan's addresses and certificate options. The caller destroys *ret_options. */
static int complete_plan(const struct target *target, struct kho_cluster_plan *plan,
                         struct kho_options **ret_options, struct ops_error *error)
{
    const struct target identity = {.certs = target_certs(target), .purpose = target->purpose};
    int rc = target_options(&identity, ret_options, error);
    plan->addresses = target->seeds;
    plan->options = rc == 0 ? *ret_options : NULL;
    return rc;
}

struct creation {
    const char *map_file;
    const struct ops_observer *observer;
    struct ops_error *error;
    int result;
};

/* Gives `file` the additional name `name`. Returns 0 or -errno. */
static int link_durably(const char *file, const char *name)
{
    if (linkat(AT_FDCWD, file, AT_FDCWD, name, AT_SYMLINK_FOLLOW) != 0)
        return -errno;

    int fd = open(name, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return -errno;

    int rc = file_sync_with_name(fd, name);
    close(fd);
    return rc;
}

/* Gives an existing map file a second name, because it may be another cluster's only copy. Returns
 * 0 or -errno. */
static int keep_old_map(const struct creation *creation)
{
    struct stat old;
    if (stat(creation->map_file, &old) != 0)
        return errno == ENOENT ? 0 : -errno;
    if (!S_ISREG(old.st_mode))
        return 0;

    int rc = -EEXIST;
    for (unsigned number = 1; rc == -EEXIST; number++) {
        char *name = ops_format("%s.%u", creation->map_file, number);
        rc = link_durably(creation->map_file, name);
        if (rc == 0)
            ops_warn(creation->observer, "the previous %s is kept as %s", creation->map_file, name);
        free(name);
    }
    return rc;
}

static void init_cb(int status, const char *message, const void *map, size_t map_len, void *arg)
{
    struct creation *creation = arg;
    if (map == NULL) {
        creation->result = status != 0 ? fail(creation->error, status, message) : 0;
        return;
    }

    if (status != 0) /* The map authority has committed the map, so the cluster exists. */
        ops_incomplete(creation->observer,
                       "the cluster was created, but a node did not receive the map: %s",
                       cause(status, message));

    int rc = keep_old_map(creation);
    if (rc == 0)
        rc = atomic_file_write(creation->map_file, map, map_len);

    /* The cluster exists, so this is no failure: the result is 1 if the map was saved, else 0. */
    creation->result = rc == 0;
    if (rc != 0)
        ops_incomplete(
            creation->observer,
            "the cluster was created, but its map could not be saved to %s: %s; save it with "
            "'kho cluster map --out FILE'",
            creation->map_file, kho_strerror(rc));
}

int cluster_initialise(const struct target *target, struct kho_cluster_plan plan,
                       const char *map_file, const struct ops_observer *observer,
                       struct ops_error *error)
{
    struct creation creation = {.map_file = map_file, .observer = observer, .error = error};
    struct kho_options *options;
    uv_loop_t loop;
    int rc = complete_plan(target, &plan, &options, error);
    if (rc != 0)
        return rc;

    creation.result = fail(error, KHO_EINTERNAL, NULL); /* the callback overwrites this result */
    rc = uv_loop_init(&loop);
    if (rc == 0) {
        rc = kho_cluster_init(&loop, &plan, target->deadline_ms, init_cb, &creation);
        uv_run(&loop, UV_RUN_DEFAULT);
        uv_loop_close(&loop);
    }

    kho_options_destroy(options);
    return rc == 0 ? creation.result : fail(error, rc, NULL);
}

/* Returns how many zones may fail, in the worst case, without the partition losing more than
 * `spare` replicas. */
static unsigned zone_failures_tolerated(const struct preview *preview,
                                        const struct kho_map_partition *partition, unsigned spare)
{
    unsigned sizes[KHO_REPLICAS_MAX] = {0}; /* zone sizes, indexed by each zone's first replica */
    for (unsigned k = 0; k < partition->count; k++) {
        unsigned first = 0;
        while (preview->nodes[partition->nodes[first]].zone !=
               preview->nodes[partition->nodes[k]].zone)
            first++;
        sizes[first]++;
    }

    /* In the worst case, the zones with the most replicas fail first. */
    for (unsigned failures = 0;; failures++) {
        unsigned largest = 0;
        for (unsigned k = 1; k < partition->count; k++)
            largest = sizes[k] > sizes[largest] ? k : largest;
        if (sizes[largest] > spare)
            return failures;
        spare -= sizes[largest];
        sizes[largest] = 0;
    }
}

/* Computes the map's load per node and the failures it tolerates. The caller frees the nodes. */
static struct preview measure_preview(const struct kho_map *map)
{
    /* This many replicas can fail while a majority remains. */
    unsigned spare = (map->replicas - 1) / 2;
    struct preview_node *nodes = abort_if_null(calloc(map->node_count, sizeof *nodes));
    struct preview preview = {
        .map = *map, .nodes = nodes, .node_failures = spare, .zone_failures = spare};

    /* A zone is identified by the index of its first node. A node without a zone forms its own. */
    for (uint32_t i = 0; i < map->node_count; i++) {
        kho_map_node(map, i, &nodes[i].node);
        const char *zone = nodes[i].node.zone;
        uint32_t first = *zone != '\0' ? 0 : i;
        while (strcmp(nodes[first].node.zone, zone) != 0)
            first++;
        nodes[i].zone = first;
        preview.zones += first == i;
    }

    for (uint32_t p = 0; p < map->partitions; p++) {
        struct kho_map_partition partition;
        kho_map_partition(map, p, &partition);
        for (unsigned k = 0; k < partition.count; k++)
            nodes[partition.nodes[k]].partitions++;
        unsigned tolerated = zone_failures_tolerated(&preview, &partition, spare);
        preview.zone_failures = (unsigned)kho_min(preview.zone_failures, tolerated);
    }
    return preview;
}

static bool is_name_of_other_machine(const char *host)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *results;
    if (address_scope(host) != ADDRESS_NAME || getaddrinfo(host, NULL, &hints, &results) != 0)
        return false;

    bool has_loopback = false;
    for (const struct addrinfo *result = results; result != NULL; result = result->ai_next)
        has_loopback |= address_scope_socket(result->ai_addr) == ADDRESS_LOOPBACK;
    freeaddrinfo(results);
    return !has_loopback;
}

/* Fails if the map mixes a loopback address with a name that resolves to none. The library notices
 * that only when it connects. Other maps need no look-up. */
static int check_host_names(const struct kho_map *map, struct ops_error *error)
{
    struct kho_map_node node;
    struct address_text loopback = {.text = ""}, other;
    for (uint32_t i = 0; i < map->node_count && loopback.text[0] == '\0'; i++) {
        kho_map_node(map, i, &node);
        if (address_scope(node.address) == ADDRESS_LOOPBACK)
            address_format(node.address, node.port, &loopback);
    }

    for (uint32_t i = 0; i < map->node_count && loopback.text[0] != '\0'; i++) {
        kho_map_node(map, i, &node);
        if (is_name_of_other_machine(node.address))
            return ops_fail(error, KHO_EADDRESS,
                            "cannot create the cluster: %s is a loopback address, but %s is not: "
                            "other machines could not reach the first node; use loopback "
                            "addresses for all nodes or for none",
                            loopback.text, address_format(node.address, node.port, &other));
    }
    return 0;
}

int cluster_preview(const struct target *target, struct kho_cluster_plan plan,
                    struct preview *ret_preview, struct ops_error *error)
{
    static uint8_t bytes[KHO_MAP_SIZE_MAX];
    char message[1024] = "";
    struct kho_options *options;
    struct kho_map map;
    int rc = complete_plan(target, &plan, &options, error);
    if (rc != 0)
        return rc;

    rc = kho_cluster_preview(&plan, bytes, message, sizeof message);
    kho_options_destroy(options);
    if (rc >= 0)
        rc = kho_map_decode(bytes, (size_t)rc, &map);
    if (rc != 0)
        return fail(error, rc, message);

    rc = check_host_names(&map, error);
    if (rc == 0)
        *ret_preview = measure_preview(&map);
    return rc;
}
