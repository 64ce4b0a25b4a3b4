/* placement_table.c: owns the table under construction. It checks which nodes each row may contain,
 * and keeps two levels of heaps ordered by deficit: one of zones, and one of nodes per zone. */
#include "client/admin/placement/placement_table.h"

/* --- Heaps ------------------------------------------------------------------------------------ */

/* Returns a heap key. The high half is the deficit (the target `cells` minus `load`), and the low
 * half is a tie-break that changes with the load. */
static uint64_t deficit_key(uint32_t item, uint32_t load, uint32_t cells)
{
    uint64_t biased_deficit = (UINT64_C(1) << 31) + cells - load;
    return biased_deficit << 32 | (uint32_t)placement_hash(item, load);
}

static uint64_t node_key(const struct placement *p, uint32_t node)
{
    return deficit_key(node, p->load[node], p->target[node]);
}

static uint64_t zone_key(const struct placement *p, uint32_t zone)
{
    return deficit_key(zone, p->zone_load[zone], p->zone_target[zone]);
}

static void heap_put(struct heap *heap, uint32_t at, uint32_t item)
{
    heap->items[at] = item;
    heap->position[item] = at;
}

/* Restores the heap order after the key of the item at `at` has changed. */
static void heap_sift(const struct placement *p, struct heap *heap, uint32_t at)
{
    uint32_t item = heap->items[at];
    uint64_t key = heap->key(p, item);

    while (at > 0 && heap->key(p, heap->items[(at - 1) / 2]) < key) {
        heap_put(heap, at, heap->items[(at - 1) / 2]);
        at = (at - 1) / 2;
    }

    for (uint32_t child = 2 * at + 1; child < heap->count; child = 2 * at + 1) {
        if (child + 1 < heap->count &&
            heap->key(p, heap->items[child + 1]) > heap->key(p, heap->items[child]))
            child++;
        if (heap->key(p, heap->items[child]) <= key)
            break;
        heap_put(heap, at, heap->items[child]);
        at = child;
    }
    heap_put(heap, at, item);
}

/* Orders the items by inserting them one at a time, because heap_sift() requires that all other
 * items are in order. */
static void heap_build(const struct placement *p, struct heap *heap)
{
    uint32_t count = heap->count;
    for (uint32_t at = 0; at < count; at++) {
        heap->count = at + 1;
        heap_sift(p, heap, at);
    }
}

void heaps_build(struct placement *p, uint32_t *items)
{
    const struct targets *targets = &p->targets;

    /* The zones' heaps are slices of `items`. A node is in only one, so they share `position`. */
    uint32_t *position = items + targets->eligible_count;
    p->zones.count = targets->zone_count;
    p->zones.key = zone_key;
    for (uint32_t z = 0, first = 0; z < targets->zone_count; z++) {
        p->nodes[z] = (struct heap){.items = items + first, .position = position, .key = node_key};
        first += targets->zone_node_counts[z];
        heap_put(&p->zones, z, z);
    }

    for (uint32_t i = 0; i < targets->node_count; i++)
        if (targets->zone[i] != NO_INDEX) {
            struct heap *heap = &p->nodes[targets->zone[i]];
            heap_put(heap, heap->count++, i);
        }

    for (uint32_t z = 0; z < targets->zone_count; z++)
        heap_build(p, &p->nodes[z]);
    heap_build(p, &p->zones);
}

/* --- Rows ------------------------------------------------------------------------------------- */

/* Returns how many of the first `width` cells, apart from cell `except`, lie in a machine or zone.
 * `domains` has that of each node. */
static uint32_t count_in_domain(const uint16_t *cells, uint32_t width, uint32_t except,
                                const uint32_t *domains, uint32_t domain)
{
    uint32_t count = 0;
    for (uint32_t k = 0; k < width; k++)
        count += k != except && cells[k] != PLACEMENT_NONE && domains[cells[k]] == domain;
    return count;
}

/* Returns true if the node would get from the head of its current row into the tail, or back. It
 * would keep the records of the collections that it has left, since it keeps the partition (R5). */
static bool crosses(const struct placement *p, const uint16_t *cells, uint32_t k, uint32_t node)
{
    if (p->current == NULL || p->width <= HEAD_WIDTH)
        return false;
    const uint16_t *current = p->current + (cells - p->table);
    for (uint32_t j = 0; j < p->width; j++)
        if (current[j] == node)
            return (j < HEAD_WIDTH) != (k < HEAD_WIDTH);
    return false;
}

/* Returns true if the node is not in the row yet, and its machine is allowed in the row in place of
 * cell `except`. */
static bool row_allows_node(const struct placement *p, const uint16_t *cells, uint32_t except,
                            uint32_t node)
{
    const uint32_t *machines = p->targets.machine, machine = machines[node];
    for (uint32_t k = 0; k < p->width; k++)
        if (cells[k] == node)
            return false;
    if (p->checks_head && except < HEAD_WIDTH &&
        count_in_domain(cells, HEAD_WIDTH, except, machines, machine) >=
            p->head.machine_limit_per_row)
        return false;
    return count_in_domain(cells, p->width, except, machines, machine) <
               p->targets.machine_limit_per_row &&
           !crosses(p, cells, except, node);
}

/* Returns true if a node of the zone is allowed in the row in place of cell `except`. */
static bool row_allows_zone(const struct placement *p, const uint16_t *cells, uint32_t except,
                            uint32_t zone)
{
    const uint32_t *zones = p->targets.zone;
    if (p->checks_head && except < HEAD_WIDTH &&
        count_in_domain(cells, HEAD_WIDTH, except, zones, zone) >= p->head.zone_row_cells_max[zone])
        return false;
    return count_in_domain(cells, p->width, except, zones, zone) <
           p->targets.zone_row_cells_max[zone];
}

bool row_allows(const struct placement *p, const uint16_t *cells, uint32_t except, uint32_t node)
{
    return p->targets.zone[node] != NO_INDEX && row_allows_node(p, cells, except, node) &&
           row_allows_zone(p, cells, except, p->targets.zone[node]);
}

static void adjust_load(struct placement *p, const uint16_t *cell, bool increase)
{
    uint32_t node = *cell, zone = p->targets.zone[node];
    uint32_t delta = increase ? 1 : UINT32_MAX; /* unsigned, so adding UINT32_MAX subtracts 1 */
    p->load[node] += delta;
    p->zone_load[zone] += delta;
    if ((size_t)(cell - p->table) % p->width < HEAD_WIDTH)
        p->head_load[node] += delta;
    heap_sift(p, &p->nodes[zone], p->nodes[zone].position[node]);
    heap_sift(p, &p->zones, p->zones.position[zone]);
}

void cell_set(struct placement *p, uint16_t *cell, uint32_t node)
{
    if (*cell != PLACEMENT_NONE)
        adjust_load(p, cell, false);
    *cell = (uint16_t)node;
    adjust_load(p, cell, true);
}

/* Returns the item with the largest deficit among those allowed in cell `k` of the row `cells`, or
 * NO_INDEX. It searches the subtree at position `at`, and descends only below items that are not
 * allowed. */
static uint32_t heap_neediest(const struct placement *p, const struct heap *heap, uint32_t at,
                              const uint16_t *cells, uint32_t k)
{
    if (at >= heap->count)
        return NO_INDEX;
    uint32_t item = heap->items[at];
    if (heap == &p->zones ? row_allows_zone(p, cells, k, item) : row_allows_node(p, cells, k, item))
        return item;
    uint32_t left = heap_neediest(p, heap, 2 * at + 1, cells, k);
    uint32_t right = heap_neediest(p, heap, 2 * at + 2, cells, k);
    if (left == NO_INDEX || right == NO_INDEX)
        return left == NO_INDEX ? right : left;
    return heap->key(p, right) > heap->key(p, left) ? right : left;
}

uint32_t neediest_zone(const struct placement *p, const uint16_t *cells, uint32_t k)
{
    return heap_neediest(p, &p->zones, 0, cells, k);
}

uint32_t neediest_node(const struct placement *p, uint32_t zone, const uint16_t *cells, uint32_t k)
{
    KHO_ASSERT(zone < p->targets.zone_count);
    return heap_neediest(p, &p->nodes[zone], 0, cells, k);
}

uint32_t neediest_allowed(const struct placement *p, const uint16_t *cells, uint32_t k)
{
    uint32_t zone = neediest_zone(p, cells, k);
    uint32_t node = zone != NO_INDEX ? neediest_node(p, zone, cells, k) : NO_INDEX;
    for (zone = 0; node == NO_INDEX && zone < p->targets.zone_count; zone++)
        if (row_allows_zone(p, cells, k, zone))
            node = neediest_node(p, zone, cells, k);
    return node;
}

int64_t part_deficit(const struct placement *p, uint32_t node, uint32_t k)
{
    KHO_ASSERT(p->width > HEAD_WIDTH);
    int64_t head =
        (int64_t)(p->head.node_parts[node] / TARGETS_PARTS_PER_CELL) - p->head_load[node];
    return k < HEAD_WIDTH ? head : (int64_t)p->target[node] - p->load[node] - head;
}
