/* overload.h: notices that services have long been waiting for a resource, so that the admin learns
 * of it (R18). It only measures, and never changes how a request is served.
 *
 * The count of shed requests would not do. It rises in every short surge, and may barely rise in a
 * lasting overload, because the clients then hold their calls back. The shard therefore judges each
 * second. A resource is overloaded in a second:
 *
 * - A rate limit is, if it has made a request of the service wait.
 * - The CPU is, if the shard has worked through a backlog for a third of that second.
 * - The disk is, if half of the records that needed it have waited for 100 ms.
 * - Either of those two also is, if the shard has shed a request because of it.
 *
 * An overload is *reported* once 45 of the last 60 seconds had it, and until ten in a row have not.
 *
 * A *tool* is an admin, a monitor, an auditor, or one of kho's commands and jobs with any
 * certificate. Its bulk job takes whatever capacity is free, and no call of it fails for that. A
 * tool's wait therefore never counts. In a second in which tools have caused most of the work, the
 * disk and the CPU count only if a quarter of the services' requests were shed. */
#ifndef KHO_NODE_RPC_OVERLOAD_H
#define KHO_NODE_RPC_OVERLOAD_H

#include "node/rpc/context.h"

/* Notes a frame of the first round (shedding.h), and that such a frame was shed. */
void overload_note_first_round(const struct conn *conn);
void overload_note_shed(const struct conn *conn, enum kho_resource resource);
/* Notes that the disk has read or written records for which a request has waited since `since_ns`.
 */
void overload_note_disk(const struct conn *conn, uint32_t records, uint64_t bytes,
                        uint64_t since_ns);
/* Takes the figure of shard_report_work(). */
void overload_note_cpu(struct server *server, uint64_t step_ns);

/* Judges the seconds that have ended. Call it in each step, and before the two functions below. */
void overload_advance(struct server *server);
/* Returns true if an overload of any resource is reported. */
bool overload_is_reported(const struct server *server);
/* Returns for how long the reported overload of a resource has lasted, or 0 if there is none. For
 * the disk and the CPU, it is also 0 unless this account has lately had the largest load on it. */
uint32_t overload_seconds(const struct server *server, const struct account *account,
                          enum kho_resource resource);

#endif
