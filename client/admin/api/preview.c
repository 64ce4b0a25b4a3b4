/* preview.c: the calls of admin.h that predict a placement. They contact no node, and fail only if
 * their input is invalid or memory runs out. */
#include <errno.h>

#include <internal/api/admin.h>

#include "client/admin/calls.h"
#include "client/admin/cluster/bootstrap_spec.h"
#include "client/admin/placement/domain.h"
#include "client/admin/placement/targets.h"
#include "client/lib/api/options.h"

static int check_signer(const struct kho_cluster_plan *plan, const struct plan *parsed,
                        char *message, size_t size)
{
    struct client_options options;
    int rc = options_resolve_identity(plan->options, &options);
    if (rc == 0)
        return bootstrap_spec_check_signer(parsed, options.crypto, message, size);

    snprintf(message, size, "%s", kho_options_error(plan->options));
    return rc;
}

int kho_cluster_preview(const struct kho_cluster_plan *plan, void *ret_map, char *ret_message,
                        size_t message_size)
{
    struct plan parsed;
    int rc = bootstrap_spec_read(plan, &parsed, ret_message, message_size);
    if (rc != 0)
        return rc;

    rc = check_signer(plan, &parsed, ret_message, message_size);
    if (rc != 0) {
        bootstrap_spec_fini(&parsed);
        return rc;
    }

    size_t cells = (size_t)parsed.partitions * parsed.replicas;
    uint16_t *table = calloc(cells, sizeof *table);
    uint32_t *since = calloc(cells, sizeof *since);
    struct domain *domains = calloc(parsed.node_count, sizeof *domains);
    rc = table != NULL && since != NULL && domains != NULL
             ? bootstrap_spec_place(&parsed, table, since)
             : -ENOMEM;

    if (rc == 0) {
        struct map_parts parts = bootstrap_spec_parts(&parsed, table, since);
        domains_find(parsed.nodes, parsed.node_count, domains);
        /* A valid map needs ids that are distinct and not zero, and a shard on each node. The real
         * values are unknown, because no node is contacted. */
        parts.cluster.bytes[0] = 1;
        for (uint32_t i = 0; i < parsed.node_count; i++) {
            kho_store32(parsed.nodes[i].incarnation.bytes, i + 1);
            parsed.nodes[i].shards = 1;

            /* The preview shows the zone that the placement has used, which is that of the node's
             * machine. The name may point to this very field, so memcpy() would not do. */
            memmove(parsed.nodes[i].zone, domains[i].zone_name, sizeof parsed.nodes[i].zone);
        }

        map_encode(&parts, ret_map);
        rc = (int)map_size(&parts);
    } else {
        snprintf(ret_message, message_size, "out of memory for the cluster map");
    }

    free(table);
    free(since);
    free(domains);
    bootstrap_spec_fini(&parsed);
    return rc;
}

int kho_node_shares(const struct kho_map_node *nodes, uint32_t count, unsigned replicas,
                    double *ret_shares)
{
    struct targets targets;
    if (replicas == 0 || replicas > KHO_REPLICAS_MAX || count < replicas)
        return -EINVAL;

    struct map_node *members = calloc(count, sizeof *members);
    if (members == NULL)
        return -ENOMEM;
    for (uint32_t i = 0; i < count; i++) {
        members[i].weight = nodes[i].weight;
        members[i].machine = nodes[i].machine;
        memcpy(members[i].address, nodes[i].address, sizeof members[i].address - 1);
        members[i].state = (uint8_t)nodes[i].state;
        memcpy(members[i].zone, nodes[i].zone, sizeof members[i].zone - 1);
    }

    /* In a table with one partition, a node's target equals its share of all records. */
    int rc = targets_init(&targets, members, count, 1, replicas);
    for (uint32_t i = 0; rc == 0 && i < count; i++)
        ret_shares[i] = (double)targets.node_parts[i] / (double)TARGETS_PARTS_PER_CELL;
    targets_fini(&targets);
    free(members);
    return rc;
}
