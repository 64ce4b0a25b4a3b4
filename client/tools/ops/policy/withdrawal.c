/* withdrawal.c: see withdrawal.h. */
#include "client/tools/ops/policy/withdrawal.h"

#include <internal/base/base.h>

#include "client/tools/ops/policy/policy.h"

/* The change itself has already waited for the nodes, so each further request waits only briefly.
 */
enum { WITHDRAWAL_DEADLINE_MS = 3000 };

struct survey {
    struct waited_status waited;
    uint64_t epoch;
    char *unreached;
};

static void status_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct survey *survey = arg;
    waited_status_cb(client, status, &survey->waited);
    for (size_t i = 0; status == 0 && i < count; i++)
        if (strcmp(nodes[i].role, "out") != 0 &&
            (nodes[i].status != 0 || nodes[i].epoch < survey->epoch || nodes[i].map_conflict))
            name_list_add(&survey->unreached, nodes[i].name);
}

char *withdrawal_deliver(struct connection *connection)
{
    struct kho_map map = policy_map(connection);
    struct survey survey = {.epoch = map.epoch};
    uint32_t deadline_ms = kho_min(connection->deadline_ms, WITHDRAWAL_DEADLINE_MS);
    if (rules_counts(&map).level == KHO_SECURITY_OFF)
        return NULL;

    int rc = kho_map_push(connection->client, deadline_ms, waited_status_cb, &survey.waited);
    if (connection_await(connection, rc, &survey.waited) == 0)
        return NULL;

    /* The push has failed somewhere, so ask the nodes which map they have. */
    rc = kho_status(connection->client, deadline_ms, status_cb, &survey);
    if (connection_await(connection, rc, &survey.waited) == 0)
        return survey.unreached;

    /* Without their responses, no node is known to have the map. */
    map = policy_map(connection);
    for (uint32_t i = 0; i < map.node_count; i++) {
        struct kho_map_node node;
        kho_map_node(&map, i, &node);
        name_list_add(&survey.unreached, node.name);
    }
    return survey.unreached;
}
