/* sweep_schedule.h: keeps the schedule of the sweep (sweep.h) for each collection in the reserved
 * collection (ops/cluster/reserved.h), so that the next repair daemon continues from it.
 *
 * The stored form is a JSON object:
 *   collection       the id of the collection, whose name is in the key
 *   grace_ms         the two grace periods, from which the horizon follows
 *   upload_grace_ms
 *   cursor           the feed's cursor, in hex
 *   horizon_ms
 *   position         the cursor of an unfinished listing, in hex; missing if there is none */
#ifndef KHO_CLIENT_TOOLS_AGENT_REPAIR_SWEEP_SCHEDULE_H
#define KHO_CLIENT_TOOLS_AGENT_REPAIR_SWEEP_SCHEDULE_H

#include "client/tools/object/sweep.h"

/* These are the functions `load` and `store` of struct sweep_options. They block. A record that is
 * malformed, or is for another collection or other grace periods, counts as missing. */
int sweep_schedule_load(const struct object_store *collection, const struct sweep_options *options,
                        struct sweep_schedule *ret_schedule);
int sweep_schedule_store(const struct object_store *collection, const struct sweep_options *options,
                         const struct sweep_schedule *schedule);

#endif
