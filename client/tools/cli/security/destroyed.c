/* destroyed.c: the command `node destroyed`, which removes a lost data directory from the map.
 *
 * Receipts of erasures rely on this declaration, and it cannot be undone. The command therefore
 * needs an argument that selects exactly one directory, and a confirmation. */
#include <string.h>

#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/security/policy_print.h"

enum { ID_DIGITS_MIN = 8, ID_TEXT_SIZE = 33 };

/* Returns how many lost directories have this node name or id prefix, and stores the last one. */
static unsigned lost_find(const struct kho_map *map, const char *word,
                          struct kho_lost_directory *ret_lost)
{
    unsigned count = 0;
    for (uint32_t i = 0; i < kho_map_lost_directory_count(map); i++) {
        struct kho_lost_directory lost;
        char id[ID_TEXT_SIZE];
        kho_map_lost_directory(map, i, &lost);
        hex_encode(lost.incarnation, sizeof lost.incarnation, id);
        if (strcmp(lost.node, word) != 0 &&
            (strlen(word) < ID_DIGITS_MIN || strncmp(id, word, strlen(word)) != 0))
            continue;
        *ret_lost = lost;
        count++;
    }
    return count;
}

static bool confirm_destroyed(const struct args *args, const char *id, const char *node)
{
    return confirm(args,
                   "receipts of erasures will rely on the declaration that nobody can read data "
                   "directory %s of node %s any more, and it cannot be undone",
                   id, node);
}

static int destroyed_commit(const struct args *args, struct connection *connection,
                            struct kho_security_change *change)
{
    const char *word = args->words[0];
    struct kho_map map = policy_map(connection);
    struct ops_error error;
    struct kho_lost_directory lost;
    char id[ID_TEXT_SIZE];
    bool changed;

    unsigned count = lost_find(&map, word, &lost);
    if (count == 0)
        return report_error(
            OPS_ENONODE, "'%s' names no lost data directory; 'kho cluster map' lists them", word);
    if (count > 1)
        return report_error(OPS_EUSAGE,
                            "'%s' matches %u lost data directories; give the id of one, which 'kho "
                            "cluster map' shows",
                            word, count);

    hex_encode(lost.incarnation, sizeof lost.incarnation, id);
    if (!confirm_destroyed(args, id, lost.node))
        return EXIT_USAGE;

    memcpy(change->incarnation, lost.incarnation, sizeof change->incarnation);
    if (policy_commit(connection, *change, &changed, &error) != 0)
        return report_failure(&error);

    if (args_flag(args, "json"))
        policy_json_result(connection,
                           json_pack("{s:s, s:s}", "node", lost.node, "incarnation", id), changed);
    else
        printf("data directory %s of node %s is declared destroyed\n", id, lost.node);
    return EXIT_OK;
}

static int destroyed_run(const struct args *args)
{
    struct kho_security_change change = {.action = KHO_SECURITY_DESTROYED};
    return policy_run(args, destroyed_commit, &change);
}

static const struct option_spec destroyed_options[] = {
    YES_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_node_destroyed = {
    .words = "node destroyed",
    .arguments = "NAME|ID",
    .summary = "Declare that a lost data directory has been destroyed.",
    .details =
        "If a data directory leaves a secured cluster without being erased, the map lists it as "
        "lost. That happens if a node is readmitted, or is replaced or removed while it is down. "
        "The directory may still hold records, so no receipt of an erasure is complete while it is "
        "listed.\n\n"
        "Destroy or wipe the disk, or destroy every copy of its master keys, and then run this "
        "command. kho cannot check that you have. The audit log records who made the declaration. "
        "Give the name that the node had, or at least 8 digits of the id that 'kho cluster map' "
        "shows.",
    .examples = "kho node destroyed c\n"
                "kho node destroyed 5f2c9a1e --yes",
    .options = destroyed_options,
    .run = destroyed_run,
};
