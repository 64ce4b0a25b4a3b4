/* mixed_encryption.c: see mixed_encryption.h. The map does not say which nodes are encrypted, so
 * the answer comes from their statistics. A failed query adds no warning. */
#include "client/cli/cluster/mixed_encryption.h"

#include <string.h>

#include <base/base.h>

#include "client/cli/cluster/node_table.h"

enum { QUERY_MS = 2000 };

struct query {
    const char *name;
    bool node_unencrypted, other_encrypted;
    bool done;
};

static void status_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct query *query = arg;
    (void)client;
    query->done = true;
    for (size_t i = 0; status == 0 && i < count; i++) {
        if (nodes[i].status != 0)
            continue;
        if (node_stat(&nodes[i], "encrypted") != 0)
            query->other_encrypted = true;
        else if (strcmp(nodes[i].name, query->name) == 0)
            query->node_unencrypted = true;
    }
}

void mixed_encryption_warn(struct connection *connection, const char *name, json_t *warnings)
{
    struct query query = {.name = name};
    if (kho_status(connection->client, kho_min(connection->deadline_ms, QUERY_MS), status_cb,
                   &query) != 0)
        return;
    connection_wait(connection, &query.done);
    if (!query.node_unencrypted || !query.other_encrypted)
        return;
    json_t *message = json_sprintf(
        "Node %s is not encrypted, although other nodes are, so its disk reveals its records. "
        "Restart it with a master key and --encrypt-existing.",
        name);
    json_array_append_new(warnings,
                          exit_if_null(json_pack("{s:s, s:s, s:o}", "code", "encryption_mixed",
                                                 "node", name, "message", message)));
}
