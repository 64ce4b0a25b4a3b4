/* repair_bulk.c: owns the choice of how a partition is listed.
 *
 * Replicas that differ in a few records tell their indexes, and what is missing is read by tag. One
 * that lacks most of them joins, was replaced or wiped, or slept long: there one of the others
 * sends its small records along with its index, to be copied as they come. The digests of the pass
 * say how many each has. */
#include "client/repair/repair.h"

#define BULK_LIMIT       2048u /* entries of one page: 100 KiB a replica */
#define BULK_MEAN_MAX    4096u /* larger records are read by tag, a few at a time */
#define BULK_BYTES       (1u << 20)
#define BULK_PACED_BYTES (64u << 10) /* at once, which holds up nobody for long */

void repair_bulk_plan(struct repair_unit *unit)
{
    static const struct wire_digest_entry nothing;
    const struct repair *repair = unit->repair;
    struct merge *merge = &unit->merge;
    const struct wire_digest_entry *most = &nothing;
    uint64_t least = UINT64_MAX;
    merge->limit = BULK_LIMIT;
    for (uint32_t i = 0; i < merge->replicas; i++) {
        /* Of those that have as many, each partition begins with another one. */
        uint32_t k = (i + unit->partition) % merge->replicas;
        uint32_t node = merge->nodes[k];
        if (!repair_told(repair, node))
            continue;
        const struct wire_digest_entry *entry =
            survey_find(&repair->survey, node, merge->collection, unit->partition);
        entry = entry != NULL ? entry : &nothing;
        least = kho_min(least, entry->count);
        if (entry->count > most->count) {
            most = entry;
            merge->source = (uint8_t)k;
        }
    }
    uint64_t mean = most->count > 0 ? most->bytes / most->count : 0;
    unit->bulk =
        most->count > 0 && least < most->count / 2 + most->count % 2 && mean <= BULK_MEAN_MAX;
    merge->records = unit->bulk;
    if (!unit->bulk)
        return;
    uint64_t bytes = repair->pace.bound != 0 ? BULK_PACED_BYTES : BULK_BYTES;
    merge->limit = (uint32_t)kho_min(kho_max(bytes / kho_max(mean, 1), 16), BULK_LIMIT);
}
