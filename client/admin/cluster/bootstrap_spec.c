/* bootstrap_spec.c: parses and validates the settings that an admin gives for a new cluster.
 *
 * Addresses, names and zones are comma-separated lists of the same length. A number that is zero
 * gets its default. Settings that map_decode() would reject later are rejected here, with a message
 * that names the invalid part. */
#include "client/admin/cluster/bootstrap_spec.h"

#include <errno.h>

#include <internal/base/address.h>

#include "client/admin/placement/placement.h"
#include "client/lib/map/signing.h"

struct plan_list {
    const char *next; /* the next item, or NULL after the last */
};

/* Gets the next item of a comma-separated list, without the white space around it. Returns false at
 * the end of the list. */
static bool plan_list_next(struct plan_list *list, const char **ret_item, size_t *ret_len)
{
    if (list->next == NULL)
        return false;
    const char *comma = strchr(list->next, ',');
    const char *item = list->next + strspn(list->next, ADDRESS_SPACE);
    size_t len = strcspn(item, ",");
    while (len > 0 && strchr(ADDRESS_SPACE, item[len - 1]) != NULL)
        len--;
    *ret_item = item;
    *ret_len = len;
    list->next = comma != NULL ? comma + 1 : NULL;
    return true;
}

static size_t plan_list_count(const char *text)
{
    size_t count = 1;
    for (; *text != '\0'; text++)
        count += *text == ',';
    return count;
}

/* Copies a node name that is not terminated. Returns false if the name is invalid. */
static bool plan_copy_name(char to[33], const char *text, size_t len)
{
    snprintf(to, 33, "%.*s", (int)kho_min(len, 32), text);
    return len <= 32 && kho_principal_name_valid(to);
}

/* Copies the addresses into the plan and checks them. `text` has passed address_list_check(). */
static int plan_parse_addresses(const char *text, struct plan *plan, char *message, size_t size)
{
    struct address_list list = {.rest = text};
    for (uint32_t i = 0; address_list_next(&list); i++) {
        struct map_node *node = &plan->nodes[i];
        struct address address;
        struct address_text formatted;
        const char *problem = address_parse(list.item, list.len, &address);
        KHO_ASSERT(problem == NULL);
        memcpy(node->address, address.host, sizeof node->address);
        node->port = address.port;

        address_format(address.host, address.port, &formatted);
        problem = address_unusable(address.host);
        if (problem != NULL) {
            snprintf(message, size,
                     "%s %s; give the address at which other machines reach the node",
                     formatted.text, problem);
            return KHO_EADDRESS;
        }

        for (uint32_t j = 0; j < i; j++)
            if (address_equal(plan->nodes[j].address, plan->nodes[j].port, node->address,
                              node->port)) {
                snprintf(message, size, "address %s is listed twice; list each node once",
                         formatted.text);
                return -EINVAL;
            }
    }

    /* One routable address rules out all loopback addresses, so checking the first is enough. Host
     * names are not resolved yet, and init_check_node() applies this rule to them later. */
    for (uint32_t i = 0; i < plan->node_count; i++)
        if (address_scope(plan->nodes[i].address) == ADDRESS_ROUTABLE)
            return bootstrap_spec_check_loopback(plan, i, message, size);
    return 0;
}

int bootstrap_spec_check_loopback(const struct plan *plan, uint32_t routable, char *message,
                                  size_t size)
{
    KHO_ASSERT(routable < plan->node_count);
    const struct map_node *other = &plan->nodes[routable];
    for (uint32_t i = 0; i < plan->node_count; i++) {
        const struct map_node *node = &plan->nodes[i];
        struct address_text first, second;
        if (address_scope(node->address) != ADDRESS_LOOPBACK)
            continue;
        snprintf(
            message, size,
            "%s is a loopback address, but %s is not: other machines could not reach the first "
            "node; use loopback addresses for all nodes or for none",
            address_format(node->address, node->port, &first),
            address_format(other->address, other->port, &second));
        return KHO_EADDRESS;
    }
    return 0;
}

static int plan_parse_names(const char *text, struct plan *plan, char *message, size_t size)
{
    struct plan_list list = {text};
    const char *item = NULL;
    size_t len = 0;
    if (text != NULL && plan_list_count(text) != plan->node_count) {
        snprintf(message, size, "got %zu names for %u nodes; give one name per node",
                 plan_list_count(text), plan->node_count);
        return -EINVAL;
    }

    for (uint32_t i = 0; i < plan->node_count; i++) {
        char *name = plan->nodes[i].name;
        if (!plan_list_next(&list, &item, &len)) {
            /* The default names are a to z, then n26, n27 and so on. */
            if (i < 26)
                snprintf(name, 33, "%c", (char)('a' + (int)i));
            else
                snprintf(name, 33, "n%u", i);
        } else if (!plan_copy_name(name, item, len)) {
            snprintf(message, size, "invalid node name '%.*s': use 1 to 32 of a-z, 0-9, '-'",
                     (int)kho_min(len, 80), item);
            return -EINVAL;
        }

        for (uint32_t j = 0; j < i; j++)
            if (strcmp(plan->nodes[j].name, name) == 0) {
                snprintf(message, size, "two nodes are named '%s'; node names must be unique",
                         name);
                return -EINVAL;
            }
    }
    return 0;
}

static int plan_parse_zones(const char *text, struct plan *plan, char *message, size_t size)
{
    struct plan_list list = {text};
    const char *item;
    size_t len;

    /* By default, each node gets a zone that is named after it. */
    if (text == NULL) {
        for (uint32_t i = 0; i < plan->node_count; i++)
            memcpy(plan->nodes[i].zone, plan->nodes[i].name, sizeof plan->nodes[i].zone);
        return 0;
    }

    if (plan_list_count(text) != plan->node_count) {
        snprintf(message, size, "got %zu zones for %u nodes; give one zone per node",
                 plan_list_count(text), plan->node_count);
        return -EINVAL;
    }

    for (uint32_t i = 0; plan_list_next(&list, &item, &len); i++) {
        if (!map_zone_valid(item, len)) {
            snprintf(
                message, size,
                "invalid zone name '%.*s': use up to 32 printable ASCII characters, without spaces",
                (int)kho_min(len, 80), item);
            return -EINVAL;
        }
        memcpy(plan->nodes[i].zone, item, len);
        plan->nodes[i].zone[len] = '\0';
    }
    return 0;
}

/* Applies the defaults for partitions and replicas, checks both, and checks that the map would not
 * be too large. Returns 0, -EINVAL or KHO_ETOOLARGE. */
static int plan_set_replication(const struct kho_cluster_plan *from, struct plan *plan,
                                char *message, size_t size)
{
    uint32_t partitions = from->partitions != 0 ? from->partitions : KHO_PARTITIONS_DEFAULT;
    unsigned nodes = plan->node_count;
    unsigned r = from->replicas != 0 ? from->replicas : (nodes < 3 ? nodes : 3);
    if (partitions > KHO_PARTITIONS_MAX || (partitions & (partitions - 1)) != 0) {
        snprintf(message, size, "invalid partition count %u: use a power of two up to %u",
                 partitions, KHO_PARTITIONS_MAX);
        return -EINVAL;
    }
    if (r > nodes || r > KHO_MAP_REPLICAS_MAX) {
        snprintf(
            message, size,
            "%u replicas are too many: use at most %u, and no more than the number of nodes (%u)",
            r, KHO_MAP_REPLICAS_MAX, nodes);
        return -EINVAL;
    }

    plan->partitions = partitions;
    plan->replicas = (uint8_t)r;
    struct map_parts parts = {.nodes = plan->nodes,
                              .node_count = plan->node_count,
                              .partitions = partitions,
                              .width = plan->replicas};
    if (map_size(&parts) > KHO_MAP_SIZE_MAX) {
        snprintf(message, size,
                 "the map for %u nodes and %u partitions needs %zu bytes, but the limit is %u; use "
                 "fewer partitions",
                 nodes, partitions, map_size(&parts), KHO_MAP_SIZE_MAX);
        return KHO_ETOOLARGE;
    }
    return 0;
}

int bootstrap_spec_read(const struct kho_cluster_plan *from, struct plan *ret_plan, char *message,
                        size_t message_size)
{
    struct plan plan = {0};
    if (!address_list_check(from->addresses != NULL ? from->addresses : "", message, message_size))
        return -EINVAL;
    size_t count = address_list_count(from->addresses);
    KHO_ASSERT(count > 0);
    if (count > KHO_MAP_NODES_MAX) {
        snprintf(message, message_size, "too many nodes (%zu): the limit is %u", count,
                 KHO_MAP_NODES_MAX);
        return -EINVAL;
    }

    plan.node_count = (uint16_t)count;
    plan.nodes = calloc(count, sizeof *plan.nodes);
    if (plan.nodes == NULL) {
        snprintf(message, message_size, "out of memory for a list of %zu nodes", count);
        return -ENOMEM;
    }

    int rc = plan_parse_addresses(from->addresses, &plan, message, message_size);
    if (rc == 0)
        rc = plan_parse_names(from->names, &plan, message, message_size);
    if (rc == 0)
        rc = plan_parse_zones(from->zones, &plan, message, message_size);
    if (rc == 0)
        rc = plan_set_replication(from, &plan, message, message_size);
    if (rc != 0) {
        bootstrap_spec_fini(&plan);
        return rc;
    }

    /* All nodes get the default weight, and are members from the first epoch on. */
    for (uint32_t i = 0; i < plan.node_count; i++) {
        plan.nodes[i].weight = 100;
        plan.nodes[i].state = MAP_NODE_UP;
        plan.nodes[i].since = 1;
    }
    *ret_plan = plan;
    return 0;
}

int bootstrap_spec_check_signer(const struct plan *plan, const struct crypto *signer, char *message,
                                size_t size)
{
    if (signer == NULL)
        return 0;
    if (signer->self.role != KHO_ROLE_ADMIN) {
        snprintf(message, size,
                 "the certificate of %s '%s' cannot create a cluster; use an admin's certificate",
                 kho_role_name(signer->self.role), signer->self.name);
        return KHO_EDENIED;
    }

    /* A signed map also holds its signer's certificates, and keeps room for revocations. */
    struct map_parts parts = bootstrap_spec_parts(plan, NULL, NULL);
    parts.security.level = KHO_SECURITY_ENFORCED;
    map_parts_set_signer(&parts, signer);
    if (map_size(&parts) <= signing_size_max(&parts))
        return 0;

    snprintf(message, size,
             "the signed map for %u nodes and %u partitions needs %zu bytes, but the limit is %zu; "
             "use fewer partitions",
             plan->node_count, plan->partitions, map_size(&parts), signing_size_max(&parts));
    return KHO_ETOOLARGE;
}

void bootstrap_spec_fini(struct plan *plan)
{
    free(plan->nodes);
    plan->nodes = NULL;
}

int bootstrap_spec_place(const struct plan *plan, uint16_t *ret_table, uint32_t *ret_since)
{
    for (size_t i = 0; i < (size_t)plan->partitions * plan->replicas; i++)
        ret_since[i] = 1;
    return placement_balance(plan->nodes, plan->node_count, plan->partitions, plan->replicas, NULL,
                             ret_table);
}

struct map_parts bootstrap_spec_parts(const struct plan *plan, const uint16_t *table,
                                      const uint32_t *since)
{
    return (struct map_parts){
        .epoch = 1,
        .partitions = plan->partitions,
        .replicas = plan->replicas,
        .width = plan->replicas,
        .node_count = plan->node_count,
        .nodes = plan->nodes,
        .table = table,
        .since = since,
    };
}
