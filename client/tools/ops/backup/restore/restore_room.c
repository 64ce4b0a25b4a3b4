/* restore_room.c: see restore_room.h.
 *
 * The points of a chain repeat an unknown share of their keys. So a copy needs about as much as the
 * largest point at least, and as much as all points at most. */
#include "client/tools/ops/backup/restore/restore_room.h"

#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/policy/policy.h"
#include "client/tools/ops/repair/room.h"

/* Per record, a node stores more than a point: at least a hash, and about 46 bytes as measured. */
enum { EXTRA_BYTES_MIN = 16, EXTRA_BYTES_MAX = 64 };

/* Adds the share of `size` that is not among the `present` records. */
static void load_add(struct room_load *load, unsigned replicas, struct collection_size size,
                     uint64_t present)
{
    KHO_ASSERT(replicas <= KHO_REPLICAS_MAX);
    if (size.records <= present)
        return;
    for (unsigned i = 0; i < replicas; i++) {
        load->keys[i] += size.records - present;
        load->bytes[i] += size.bytes / size.records * (size.records - present);
    }
}

/* Adds the least and the most room that the item's copy needs. */
static void estimate(const struct restore_plan *plan, const struct restore_item *item,
                     struct room_load *least, struct room_load *most)
{
    const struct point_chain *chain = &item->chain;
    struct collection_size largest = {0}, all = {0};
    for (const struct catalog_entry *entry = chain->first; entry <= chain->last; entry++) {
        struct point point; /* unlike the inventory's header, this counts the pieces too */
        if (catalog_header(entry, &point, NULL) != 0)
            continue; /* the verification reports that */

        /* Only a point that is copied whole gives a lower bound. A restore leaves out the objects
         * that a later point replaces or deletes, and the states after its time. */
        bool is_copied = !item->settings.objects || entry == chain->last;
        if (is_copied && (chain->before_ms == 0 || point.ended_ms < chain->before_ms)) {
            largest.records = kho_max(largest.records, point.records);
            largest.bytes = kho_max(largest.bytes, point.size + point.records * EXTRA_BYTES_MIN);
        }
        all.records += point.records;
        all.bytes += point.size + point.records * EXTRA_BYTES_MAX;
    }

    /* The records of an unfinished copy already take their room. */
    const struct kho_policy *target = &plan->inventory.heads[0].policy;
    uint64_t present = 0;
    for (size_t i = 0; i < target->collection_count; i++)
        if (restore_is_leftover(item, &target->collections[i]))
            present +=
                collection_measure(plan->remote.connection, target->collections[i].name).records;

    unsigned replicas = item->settings.replicas != 0 ? item->settings.replicas
                                                     : policy_map(plan->remote.connection).replicas;
    load_add(least, replicas, largest, present);
    load_add(most, replicas, all, present);
}

bool restore_room_is_shared(const struct restore_plan *plan)
{
    const struct kho_policy *target = &plan->inventory.heads[0].policy;
    for (size_t i = 0; i < target->collection_count; i++)
        if (collection_in_use(&target->collections[i]) &&
            !collection_is_reserved(target->collections[i].name))
            return true;
    return false;
}

int restore_room_check(const struct restore_plan *plan, struct ops_error *error)
{
    struct connection *connection = plan->remote.connection;
    struct room_load least = {.keys = {0}}, most = {.keys = {0}};
    char shortage[ROOM_TEXT_SIZE];
    for (size_t i = 0; i < plan->item_count; i++)
        if (plan->items[i].action == RESTORE_COPY)
            estimate(plan, &plan->items[i], &least, &most);

    /* Index 0 counts the first replica of every record, so it is 0 only if nothing is copied. */
    if (most.keys[0] == 0 || room_check_load(connection, &most, true, shortage) == 0)
        return 0;

    /* The sizes are estimates. The restore is refused only if even the smaller one does not fit,
     * and full nodes would harm collections that are in use. */
    int rc = room_check_load(connection, &least, false, shortage);
    if (rc != 0 && restore_room_is_shared(plan))
        return ops_fail(error, rc, "nothing was restored, because %s", shortage);
    ops_warn(plan->options->observer, "warning: the restore %s %s",
             rc != 0 ? "will probably fail, because" : "may not fit; in the worst case,", shortage);
    return 0;
}
