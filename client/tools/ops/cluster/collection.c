/* collection.c: see collection.h. */
#include "client/tools/ops/cluster/collection.h"

#include <errno.h>
#include <stdlib.h>

#include "client/tools/ops/cluster/peers.h"
#include "client/tools/ops/cluster/topology.h"

static int describe(const char *name, int status, struct ops_error *error)
{
    return status == 0 ? 0 : ops_fail(error, status, "%s: %s", name, ops_strerror(status));
}

/* Returns true if a majority of the nodes responded when the map was refreshed. Every completed map
 * change is on a majority, so at least one of those nodes had it, and the client's map now has it
 * too. */
static bool majority_responded(struct kho *client)
{
    struct peers peers = peers_get(client);
    size_t failed = 0;
    for (size_t i = 0; i < peers.count; i++)
        failed += peers.errors[i].kind == KHO_PEER_NODE;
    free(peers.errors);
    return 2 * failed < topology_node_count(client);
}

int collection_create(struct connection *connection, const struct kho_collection_info *settings,
                      bool if_missing, struct ops_error *error)
{
    struct kho_map map;
    struct waited_status waited = {.done = false};

    /* Zones must delay neither a legal hold nor a mirror, whose records exist already. */
    if (settings->state != KHO_COLLECTION_FILLING &&
        connection_collection(connection, settings->name) == NULL &&
        topology_map(connection->client, &map) &&
        topology_check_replicas(&map, settings->name, settings->replicas, error) != 0)
        return -EINVAL;

    int rc = kho_collection_create(connection->client, settings, connection->deadline_ms,
                                   waited_status_cb, &waited);
    rc = connection_await(connection, rc, &waited);

    const struct kho_collection_info *existing = connection_collection(connection, settings->name);
    if (rc == KHO_ECOLLECTIONEXISTS && if_missing && settings->objects && existing != NULL &&
        !existing->objects)
        return describe(settings->name, -EMEDIUMTYPE, error);

    /* An outdated map could still list a collection that has been dropped. Its existence therefore
     * counts only if the authority or a majority of the nodes has confirmed the map. */
    if (rc == KHO_ECOLLECTIONEXISTS && if_missing &&
        (connection->refresh_error == 0 || majority_responded(connection->client)))
        return 0;
    if (rc == KHO_ECOLLECTIONEXISTS)
        rc = connection_final_status(connection, rc);

    if (rc == KHO_ETOOLARGE)
        return ops_fail(error, rc,
                        "%s: the cluster map is full; it holds at most 1,024 collections, "
                        "including those that 'kho trash empty' deletes; 'kho trash forget' frees "
                        "the room of former names",
                        settings->name);
    if (rc == -EINVAL && settings->objects && settings->separator == UINT8_MAX)
        return ops_fail(error, rc,
                        "%s: the keys of objects reserve the byte FF; choose another separator",
                        settings->name);
    if (rc == -EINVAL && settings->replicas > 0)
        return ops_fail(
            error, rc,
            "%s: --replicas %u exceeds the cluster's replica count, which 'kho status' shows",
            settings->name, settings->replicas);
    return describe(settings->name, rc, error);
}

int collection_set(struct connection *connection, const struct kho_collection_info *settings,
                   unsigned which, struct ops_error *error)
{
    struct waited_status waited = {.done = false};
    int rc = kho_collection_set(connection->client, settings, which, connection->deadline_ms,
                                waited_status_cb, &waited);
    rc = connection_final_status(connection, connection_await(connection, rc, &waited));
    return describe(settings->name, rc, error);
}

struct measurement {
    struct waited_status waited;
    struct kho_verify_result *sum;
};

static void sum_cb(struct kho *client, int status, const struct kho_verify_result *results,
                   size_t count, void *arg)
{
    struct measurement *measurement = arg;
    waited_status_cb(client, status, &measurement->waited);
    for (size_t i = 0; i < count; i++) {
        measurement->sum->records += results[i].records;
        measurement->sum->bytes += results[i].bytes;
        measurement->sum->partitions_differing += results[i].partitions_differing;
        measurement->sum->partitions_unreached += results[i].partitions_unreached;
        measurement->sum->partitions_damaged += results[i].partitions_damaged;
    }
}

int collection_verify(struct connection *connection, const char *name,
                      struct kho_verify_result *sum)
{
    struct measurement measurement = {.sum = sum};
    int rc = kho_verify(connection->client, name, connection->deadline_ms, sum_cb, &measurement);
    return connection_await(connection, rc, &measurement.waited);
}

struct collection_size collection_measure(struct connection *connection, const char *name)
{
    struct kho_verify_result sum = {0};
    int rc = collection_verify(connection, name, &sum);
    return (struct collection_size){sum.records, sum.bytes,
                                    rc != 0 || sum.partitions_unreached > 0};
}

static int describe_drop(const struct connection *connection, const char *name, int status,
                         struct ops_error *error)
{
    status = connection_final_status(connection, status);
    if (status == KHO_EMAP)
        return ops_fail(
            error, status,
            "%s: the nodes hold conflicting maps; run 'kho repair', and then drop it again", name);
    return describe(name, status, error);
}

int collection_plan_drop(struct connection *connection, const char *name,
                         struct collection_size *ret_size, struct ops_error *error)
{
    struct kho_verify_result sum = {0};
    int rc = collection_verify(connection, name, &sum);
    if (rc == 0)
        *ret_size = (struct collection_size){sum.records, sum.bytes, sum.partitions_unreached > 0};
    return describe_drop(connection, name, rc, error);
}

int collection_drop(struct connection *connection, const char *name, bool permanently,
                    struct ops_error *error)
{
    struct waited_status waited = {.done = false};
    int rc = (permanently ? kho_collection_delete : kho_collection_drop)(
        connection->client, name, connection->deadline_ms, waited_status_cb, &waited);
    return describe_drop(connection, name, connection_await(connection, rc, &waited), error);
}
