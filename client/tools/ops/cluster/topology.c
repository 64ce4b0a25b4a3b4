/* topology.c: see topology.h. A function that takes a client decodes the map again, because the
 * bytes that kho_map_export() returns are valid only until the next call of the library. A client
 * without a map counts as having no nodes. */
#include "client/tools/ops/cluster/topology.h"

#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/address.h>
#include <internal/base/hash.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"

bool topology_map(struct kho *client, struct kho_map *ret_map)
{
    return kho_map_current(client, ret_map) == 0;
}

char *topology_addresses(struct kho *client)
{
    struct kho_map map;
    struct kho_map_node node;
    uint32_t count = topology_map(client, &map) ? map.node_count : 0;
    size_t size = 1 + count * (sizeof node.address + sizeof "[]:65535,"), at = 0;
    char *list = abort_if_null(calloc(1, size));
    for (uint32_t i = 0; i < count; i++) {
        kho_map_node(&map, i, &node);
        struct address_text text;
        at += (size_t)snprintf(list + at, size - at, "%s%s", i > 0 ? "," : "",
                               address_format(node.address, node.port, &text));
    }
    return list;
}

unsigned topology_fewest_shards(struct kho *client)
{
    struct kho_map map;
    struct kho_map_node node;
    uint32_t count = topology_map(client, &map) ? map.node_count : 0;
    unsigned fewest = 1;
    for (uint32_t i = 0; i < count; i++) {
        kho_map_node(&map, i, &node);
        fewest = i == 0 || node.shards < fewest ? node.shards : fewest;
    }
    return fewest;
}

size_t topology_bulk_records(struct kho *client)
{
    enum { RECORDS_PER_SHARD = 256 };
    struct kho_map map;
    struct kho_map_node node;
    size_t records = 0;
    for (uint32_t i = topology_map(client, &map) ? map.node_count : 0; i > 0; i--) {
        kho_map_node(&map, i - 1, &node);
        records += (size_t)node.shards * RECORDS_PER_SHARD;
    }
    return kho_min(records, KHO_BATCH_MAX);
}

bool topology_find(struct kho *client, const char *name, struct kho_map_node *ret_node)
{
    struct kho_map map;
    uint32_t count = topology_map(client, &map) ? map.node_count : 0;
    for (uint32_t i = 0; i < count; i++) {
        kho_map_node(&map, i, ret_node);
        if (strcmp(ret_node->name, name) == 0)
            return true;
    }
    return false;
}

bool topology_has_node(struct kho *client, const char *name)
{
    struct kho_map_node node;
    return topology_find(client, name, &node);
}

unsigned topology_node_count(struct kho *client)
{
    struct kho_map map;
    return topology_map(client, &map) ? map.node_count : 0;
}

bool topology_seed_was_removed(const char *seeds, const char *before, const char *after)
{
    struct address address;
    for (struct address_list list = {.rest = seeds}; address_list_next(&list);)
        if (address_parse(list.item, list.len, &address) == NULL &&
            address_list_has(before, &address) && !address_list_has(after, &address))
            return true;
    return false;
}

void topology_warn_addresses(struct kho *client, const struct ops_observer *observer)
{
    struct kho_map map;
    struct kho_map_node node, other;
    struct address_text text;
    uint32_t count = topology_map(client, &map) ? map.node_count : 0;

    /* A loopback address is a mistake only if another node has a routable one. */
    bool routable = false;
    for (uint32_t i = 0; i < count; i++) {
        kho_map_node(&map, i, &node);
        routable |= address_scope(node.address) == ADDRESS_ROUTABLE;
    }

    for (uint32_t i = 0; i < count; i++) {
        kho_map_node(&map, i, &node);
        const char *problem = address_unusable(node.address);
        if (routable && address_scope(node.address) == ADDRESS_LOOPBACK)
            problem = "is a loopback address, which other machines cannot reach";
        address_format(node.address, node.port, &text);
        if (problem != NULL)
            ops_warn(
                observer,
                "warning: node %s: %s %s; change it with 'kho node set-address %s%s HOST:PORT'",
                node.name, text.text, problem, shell_dashes(node.name), node.name);

        for (uint32_t k = 0; k < i; k++) {
            kho_map_node(&map, k, &other);
            if (address_equal(node.address, node.port, other.address, other.port))
                ops_warn(
                    observer,
                    "warning: the map lists both node %s and node %s at %s; correct one of them "
                    "with 'kho node set-address'",
                    other.name, node.name, text.text);
        }
    }
}

static bool resolves_only_to_loopback(const char *host)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *results;
    if (address_scope(host) != ADDRESS_NAME)
        return address_scope(host) == ADDRESS_LOOPBACK;

    if (getaddrinfo(host, NULL, &hints, &results) != 0)
        return false;
    bool loopback = true;
    for (const struct addrinfo *result = results; result != NULL; result = result->ai_next)
        loopback &= address_scope_socket(result->ai_addr) == ADDRESS_LOOPBACK;
    freeaddrinfo(results);
    return loopback;
}

static bool all_on_loopback(const char *addresses)
{
    struct address address;
    for (struct address_list list = {.rest = addresses}; address_list_next(&list);)
        if (address_parse(list.item, list.len, &address) == NULL &&
            !resolves_only_to_loopback(address.host))
            return false;
    return true;
}

void topology_warn_loopback_names(const char *entered, const char *all,
                                  const struct ops_observer *observer)
{
    struct address address;
    for (struct address_list list = {.rest = entered}; address_list_next(&list);) {
        if (address_parse(list.item, list.len, &address) != NULL ||
            address_scope(address.host) != ADDRESS_NAME || !resolves_only_to_loopback(address.host))
            continue;
        if (all_on_loopback(all))
            return;
        ops_warn(
            observer,
            "warning: %s resolves only to loopback on this machine, but other nodes are not on "
            "loopback; check that other machines reach the node under this name, or change it "
            "with 'kho node set-address'",
            address.host);
    }
}

static bool accepts_replicas(const struct kho_map_node *node)
{
    return node->state == KHO_STATE_UP || node->state == KHO_STATE_JOINING;
}

static bool share_zone(const struct kho_map_node *a, const struct kho_map_node *b)
{
    return a->zone[0] != '\0' && strcmp(a->zone, b->zone) == 0;
}

static bool share_machine(const struct kho_map_node *a, const struct kho_map_node *b)
{
    return a->machine != 0 && a->machine == b->machine;
}

/* Returns the number of zones or machines that have a node which accepts replicas. */
static unsigned count_domains(const struct kho_map_node *nodes, uint32_t count,
                              typeof(share_zone) *share)
{
    unsigned domains = 0;
    for (uint32_t i = 0; i < count; i++) {
        bool is_first = accepts_replicas(&nodes[i]);
        for (uint32_t k = 0; k < i && is_first; k++)
            is_first = !accepts_replicas(&nodes[k]) || !share(&nodes[i], &nodes[k]);
        domains += is_first;
    }
    return domains;
}

/* Returns the map's nodes, for the caller to free. */
static struct kho_map_node *copy_nodes(const struct kho_map *map)
{
    struct kho_map_node *nodes = abort_if_null(calloc(map->node_count, sizeof *nodes));
    for (uint32_t i = 0; i < map->node_count; i++)
        kho_map_node(map, i, &nodes[i]);
    return nodes;
}

unsigned topology_zone_count(struct kho *client)
{
    struct kho_map map;
    if (!topology_map(client, &map))
        return 0;

    struct kho_map_node *nodes = copy_nodes(&map);
    unsigned zones = count_domains(nodes, map.node_count, share_zone);
    free(nodes);
    return zones;
}

uint32_t topology_crowded_partitions(const struct kho_map *map, unsigned replicas)
{
    if (replicas < 2 || replicas >= map->replicas)
        return 0;

    struct kho_map_node *nodes = copy_nodes(map);
    const unsigned columns = replicas < 3 ? replicas : 3;
    const bool has_enough_zones = count_domains(nodes, map->node_count, share_zone) >= 3;
    uint32_t crowded = 0;
    for (uint32_t p = 0; has_enough_zones && p < map->partitions; p++) {
        struct kho_map_partition row;
        bool shares = false;
        kho_map_partition(map, p, &row);
        for (unsigned k = 1; k < columns; k++)
            for (unsigned j = 0; j < k; j++)
                shares |= share_zone(&nodes[row.nodes[j]], &nodes[row.nodes[k]]);
        crowded += shares;
    }
    free(nodes);
    return crowded;
}

int topology_check_replicas(const struct kho_map *map, const char *collection, unsigned replicas,
                            struct ops_error *error)
{
    const uint32_t crowded = topology_crowded_partitions(map, replicas);
    if (crowded == 0)
        return 0;
    return ops_fail(
        error, -EINVAL,
        "%s: with %u replicas, two would share a zone in %u partition%s; run 'kho cluster "
        "rebalance' first, and add a node to the smallest zone if that moves nothing",
        collection, replicas, crowded, plural(crowded));
}

enum { MATCH_NONE, MATCH_NODE, MATCH_MACHINE };

/* Returns how well `word` names the node's machine. A machine's own name or id ranks highest. */
static int machine_match(const struct kho_map_node *node, const char *word)
{
    char id[17];
    snprintf(id, sizeof id, "%012llx", (unsigned long long)node->machine);
    if (node->machine == machine_id(word) || strcmp(id, word) == 0)
        return MATCH_MACHINE;
    bool names_node = strcmp(node->name, word) == 0 || strcmp(node->address, word) == 0;
    return names_node ? MATCH_NODE : MATCH_NONE;
}

/* Appends the nodes of the machine that `word` names, or `word` itself if it names none. Nodes
 * that match `word` come last, so that it still selects the rest after a removal has failed. */
static void add_machine(const struct kho_map *map, const char *word, struct node_names *names)
{
    struct kho_map_node node, found = {.machine = 0};
    uint64_t first_id = 0;
    bool ids_differ = false; /* clones of one image share an id, so their addresses decide */
    int best = MATCH_NONE;

    for (uint32_t i = 0; i < map->node_count; i++) {
        kho_map_node(map, i, &node);
        first_id = i == 0 ? node.machine : first_id;
        ids_differ |= node.machine != first_id;
        if (machine_match(&node, word) > best) {
            best = machine_match(&node, word);
            found = node;
        }
    }

    if (best == MATCH_NONE)
        *ARRAY_PUSH(names->items, names->count) = abort_if_null(strdup(word));

    /* There is one pass per rank of match, in rising order, so the best matches come last. */
    for (int match = MATCH_NONE; best != MATCH_NONE && match <= best; match++)
        for (uint32_t i = 0; i < map->node_count; i++) {
            kho_map_node(map, i, &node);

            /* The ids are useless if all nodes have the same, unless the user has named that
             * machine itself. The id 0 is unknown. */
            bool by_id =
                (ids_differ || best == MATCH_MACHINE) && node.machine != 0 && found.machine != 0;
            bool same_machine =
                by_id ? node.machine == found.machine : strcmp(node.address, found.address) == 0;
            if (same_machine && machine_match(&node, word) == match)
                *ARRAY_PUSH(names->items, names->count) = abort_if_null(strdup(node.name));
        }
}

struct node_names topology_select(struct kho *client, const char *const *words, size_t count,
                                  bool machines)
{
    struct node_names names = {.count = 0};
    struct kho_map map = {.node_count = 0};
    if (machines)
        topology_map(client, &map);
    for (size_t i = 0; i < count; i++)
        add_machine(&map, words[i], &names);
    return names;
}

void node_names_fini(struct node_names *names)
{
    for (size_t i = 0; i < names->count; i++)
        free(names->items[i]);
    free(names->items);
}

/* --- Unequal zones ---------------------------------------------------------------------------- */

/* A node is overloaded if it holds more than this many times its share by weight. Three zones of 4,
 * 4 and 3 nodes exceed it, and zones of 5, 5 and 4 nodes do not. */
#define OVERLOAD_RATIO 1.2

enum { WEIGHT_DEFAULT = 100 };

/* Applies a change to the nodes' names, states, zones and weights. `nodes` has room for one more
 * node. Returns the new number of nodes. */
static uint32_t predict_change(struct kho_map_node *nodes, uint32_t count,
                               const struct kho_node_change *change)
{
    struct kho_map_node *node = nodes;
    if (change->name == NULL)
        return count;

    while (node < nodes + count && strcmp(node->name, change->name) != 0)
        node++;
    if (node == nodes + count) {
        struct address address;
        if (change->verb != KHO_NODE_ADD ||
            address_parse(change->address, strlen(change->address), &address) != NULL)
            return count;
        /* The new node's machine is unknown, so its address decides. If all other nodes report the
         * same machine, it is assumed to do so too. */
        *node = (struct kho_map_node){.weight = WEIGHT_DEFAULT, .machine = nodes[0].machine};
        for (uint32_t i = 1; i < count; i++)
            if (nodes[i].machine != nodes[0].machine)
                node->machine = 0;
        memcpy(node->address, address.host, sizeof node->address);
        snprintf(node->name, sizeof node->name, "%s", change->name);

        /* Unless the change names a zone, the new node forms one of its own. */
        snprintf(node->zone, sizeof node->zone, "%s", change->name);
        count++;
    }

    /* These are the states in which the rebalance will leave the node. */
    if (change->verb == KHO_NODE_DRAIN || change->verb == KHO_NODE_REMOVE)
        node->state = KHO_STATE_OUT;
    else if (change->verb == KHO_NODE_ADD || change->verb == KHO_NODE_UNDRAIN ||
             change->verb == KHO_NODE_REPLACE)
        node->state = KHO_STATE_UP;

    if (change->replacement != NULL)
        snprintf(node->name, sizeof node->name, "%s", change->replacement);
    if (change->zone != NULL)
        snprintf(node->zone, sizeof node->zone, "%s", change->zone);
    if (change->weight != 0)
        node->weight = change->weight;
    return count;
}

/* Returns the warning for the most overloaded node, if there is one. */
static struct topology_warning overload_warning(const struct kho_map_node *nodes, uint32_t count,
                                                unsigned replicas)
{
    struct kho_map_node *zoneless = abort_if_null(calloc(count + 1, sizeof *zoneless));
    double *shares = abort_if_null(calloc(count + 1, sizeof *shares));
    double *by_weight = abort_if_null(calloc(count + 1, sizeof *by_weight));

    /* Without zones and machines, the shares follow from the weights alone. */
    for (uint32_t i = 0; i < count; i++)
        zoneless[i] = (struct kho_map_node){.weight = nodes[i].weight, .state = nodes[i].state};
    bool known = kho_node_shares(nodes, count, replicas, shares) == 0 &&
                 kho_node_shares(zoneless, count, replicas, by_weight) == 0;

    /* Find the node that the zones burden most, and the one that they spare most. The advice names
     * the zone of the latter as the size to reach. */
    uint32_t most = count, least = count;
    double highest = OVERLOAD_RATIO, lowest = OVERLOAD_RATIO;
    for (uint32_t i = 0; known && i < count; i++) {
        if (by_weight[i] == 0)
            continue;
        double ratio = shares[i] / by_weight[i];
        if (ratio > highest) {
            highest = ratio;
            most = i;
        }
        if (ratio < lowest) {
            lowest = ratio;
            least = i;
        }
    }

    struct topology_warning warning = {.code = NULL};
    if (most < count && least < count) {
        const char *name = nodes[most].name, *zone = nodes[most].zone;
        snprintf(
            warning.message, sizeof warning.message,
            "The zones are unequal, so node %s holds %.0f %% of the records instead of %.0f %% and "
            "fills up first. Add nodes to %s%s until it is as large as zone %s.",
            name, 100 * shares[most], 100 * by_weight[most], *zone != '\0' ? "zone " : "its zone",
            zone, nodes[least].zone);
        warning.code = "zones_unequal";
        warning.node = nodes[most];
    }

    free(zoneless);
    free(shares);
    free(by_weight);
    return warning;
}

/* Returns a warning if a change of `map` to these nodes and replicas worsens a lack of zones or of
 * machines. */
static struct topology_warning sharing_warning(const struct kho_map *map,
                                               const struct kho_map_node *nodes, uint32_t count,
                                               unsigned replicas)
{
    static const struct {
        const char *code, *word;
        typeof(share_zone) *share;
    } kinds[] = {{"zones_shared", "zone", share_zone},
                 {"machine_shared", "machine", share_machine}};
    struct kho_map_node *present = copy_nodes(map);
    struct topology_warning warning = {.code = NULL};

    for (size_t i = 0; i < KHO_COUNT_OF(kinds) && warning.code == NULL; i++) {
        const unsigned before = count_domains(present, map->node_count, kinds[i].share);
        const unsigned after = count_domains(nodes, count, kinds[i].share);

        /* A cluster in a single zone or on a single machine has nothing to lose. */
        if (before == 1 || after >= replicas || (after >= before && replicas <= map->replicas))
            continue;
        warning.code = kinds[i].code;
        snprintf(warning.message, sizeof warning.message,
                 "The nodes would have %u %s%s for %u replicas, so replicas would share a %s, and "
                 "fail together. First add a node in another %s.",
                 after, kinds[i].word, plural(after), replicas, kinds[i].word, kinds[i].word);
    }

    free(present);
    return warning;
}

struct topology_warning topology_check_map(const struct kho_map *map,
                                           const struct kho_node_change *change)
{
    uint32_t count = map->node_count;
    struct kho_map_node *nodes = copy_nodes(map);

    unsigned replicas = change != NULL && change->replicas != 0 ? change->replicas : map->replicas;
    for (; change != NULL; change = change->next) {
        nodes = abort_if_null(reallocarray(nodes, count + 1, sizeof *nodes));
        count = predict_change(nodes, count, change);
    }

    struct topology_warning warning = sharing_warning(map, nodes, count, replicas);
    if (warning.code == NULL)
        warning = overload_warning(nodes, count, replicas);
    free(nodes);
    return warning;
}

struct topology_warning topology_check(struct kho *client, const struct kho_node_change *change)
{
    struct kho_map map;
    return topology_map(client, &map) ? topology_check_map(&map, change)
                                      : (struct topology_warning){.code = NULL};
}
