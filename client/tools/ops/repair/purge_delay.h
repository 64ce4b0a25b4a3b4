/* purge_delay.h: lets an unfinished backup point keep the tombstones that its cursor needs (R9.5).
 *
 * The record backup/unfinished: of kho.health has a line "ID TIME" per point. Services can write
 * it, so a time counts only for PURGE_DELAY_DAYS. Nothing depends on it for correctness: after a
 * purge, the cursor is refused. */
#ifndef KHO_CLIENT_TOOLS_OPS_REPAIR_PURGE_DELAY_H
#define KHO_CLIENT_TOOLS_OPS_REPAIR_PURGE_DELAY_H

#include "client/tools/ops/cluster/connection.h"

enum { PURGE_DELAY_DAYS = 7 };

/* Tries to keep the tombstones from `since_ms` on, in place of an earlier request with this id. The
 * time 0 withdraws the request. */
void purge_delay_set(struct connection *connection, uint64_t id, uint64_t since_ms);
/* Returns keep_deletes_since_ms for the options of a repair. If the record cannot be read, the
 * result is the longest delay. */
uint64_t purge_delay_get(struct connection *connection);

#endif
