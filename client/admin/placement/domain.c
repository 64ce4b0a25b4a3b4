/* domain.c: see domain.h. */
#include "client/admin/placement/domain.h"

#include <internal/base/address.h>

/* Returns the first node that shares a machine with the node at `index`. The ids that the nodes
 * report are used only if `by_id` is set. */
static uint32_t first_on_machine(const struct map_node *nodes, uint32_t index, bool by_id)
{
    const struct map_node *node = &nodes[index];
    bool has_id = by_id && node->machine != 0;
    bool has_host = node->address[0] != '\0' && address_scope(node->address) != ADDRESS_LOOPBACK;
    for (uint32_t i = 0; i < index && (has_id || has_host); i++)
        if (has_id && nodes[i].machine != 0
                ? nodes[i].machine == node->machine
                : has_host && strcmp(nodes[i].address, node->address) == 0)
            return i;
    return index;
}

bool domains_find(const struct map_node *nodes, uint32_t count, struct domain *ret_domains)
{
    /* Clones of one image all report the same machine, so a common id does not tell the machines
     * apart. */
    bool one_id = true, one_machine = true;
    for (uint32_t i = 0; i < count; i++)
        one_id &= nodes[i].machine != 0 && nodes[i].machine == nodes[0].machine;

    for (uint32_t i = 0; i < count; i++) {
        uint32_t first = first_on_machine(nodes, i, !one_id);
        ret_domains[i].machine = first < i ? ret_domains[first].machine : i;
        one_machine &= ret_domains[i].machine == 0;
    }

    /* The first node of each machine collects the machine's zone name. If all nodes share one
     * machine, there is nothing to spread over, so each counts as a machine of its own. */
    for (uint32_t i = 0; i < count; i++) {
        if (one_machine)
            ret_domains[i].machine = i;
        struct domain *first = &ret_domains[ret_domains[i].machine];
        if (first == &ret_domains[i] || first->zone_name[0] == '\0')
            first->zone_name = nodes[i].zone;
    }

    /* A named zone is identified by the first node with that name. Any other machine is a zone of
     * its own. */
    for (uint32_t i = 0; i < count; i++) {
        struct domain *domain = &ret_domains[i];
        domain->zone_name = ret_domains[domain->machine].zone_name;
        domain->zone = domain->zone_name[0] != '\0' ? 0 : domain->machine;
        while (strcmp(ret_domains[domain->zone].zone_name, domain->zone_name) != 0)
            domain->zone++;
    }

    return one_id || one_machine;
}
