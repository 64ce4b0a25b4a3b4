/* removed_nodes.c: see removed_nodes.h. A removal stores an empty record for each word that selects
 * the node. The map has only the hash of a machine's name, so all keys are such hashes. */
#include "client/tools/ops/cluster/removed_nodes.h"

#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>

#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/topology.h"

enum { HASH_TEXT_SIZE = 17 };

static const char *hash_text(uint64_t hash, char ret_text[HASH_TEXT_SIZE])
{
    snprintf(ret_text, HASH_TEXT_SIZE, "%012llx", (unsigned long long)hash);
    return ret_text;
}

static const char *note_key(uint64_t hash, char ret_key[HEALTH_KEY_SIZE])
{
    char text[HASH_TEXT_SIZE];
    return health_key(HEALTH_PREFIX_REMOVED, hash_text(hash, text), ret_key);
}

void removed_nodes_note(struct connection *connection, const struct kho_map_node *node, bool forced)
{
    if (!connection_has_collection(connection, HEALTH_COLLECTION) &&
        (forced || connection_create_collection(connection, HEALTH_COLLECTION) != 0))
        return;

    char id[HASH_TEXT_SIZE], key[HEALTH_KEY_SIZE];
    const uint64_t hashes[] = {machine_id(node->name), machine_id(node->address), node->machine,
                               machine_id(hash_text(node->machine, id))};
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < KHO_COUNT_OF(hashes); i++)
        rc = reserved_store(connection, note_key(hashes[i], key), "");
}

int removed_nodes_check(struct connection *connection, const char *word, struct ops_error *error)
{
    /* A machine that has lost one node may still have others. */
    struct node_names selected = topology_select(connection->client, &word, 1, true);
    bool is_machine = topology_has_node(connection->client, selected.items[0]);
    node_names_fini(&selected);
    if (is_machine)
        return ops_fail(error, OPS_ENONODE,
                        "the map has no node %s, but a machine of that name; 'kho status' lists "
                        "its nodes",
                        word);

    char key[HEALTH_KEY_SIZE], *note;
    int rc = reserved_load(connection, note_key(machine_id(word), key), &note);
    free(note);
    if (rc == 0)
        return 0;
    if (rc != KHO_ENOTFOUND)
        return ops_fail(error, rc, "the map has no node %s; cannot find out if it was removed: %s",
                        word, ops_strerror(rc));

    ops_no_node(error, word);
    ops_detail(error, "no removal of such a node is known, so check the name and --cluster");
    return OPS_ENONODE;
}
