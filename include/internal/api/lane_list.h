/* lane_list.h: lets the clients of several lanes (lane.h) share a listing. */
#ifndef KHO_INTERNAL_API_LANE_LIST_H
#define KHO_INTERNAL_API_LANE_LIST_H

/* With this flag, kho_list() returns only the partitions of the client's lane. If all lanes
 * continue one cursor, they return each remaining record once, and are one call in the audit log.
 */
enum { LIST_OWN_LANE = 1 << 16 };

#endif
