/* queue_times.h: the times by which nodes and clients judge a queue (R18).
 *
 * Each side relies on how the other reacts, so both take these times from here. KHO_LONG_QUEUE_NS
 * and KHO_OVERLOAD_KEPT_NS are part of the protocol (KHO_FRAME_CROWDED in wire.h). */
#ifndef KHO_INTERNAL_BASE_QUEUE_TIMES_H
#define KHO_INTERNAL_BASE_QUEUE_TIMES_H

#include <stdint.h>

/* A shard that keeps up lets no request wait for its CPU for this long. */
#define KHO_CPU_WAIT_NS UINT64_C(25000000)
/* A queue of this length keeps a resource busy, and harms no caller. */
#define KHO_SHORT_QUEUE_NS UINT64_C(100000000)
/* A queue of this length is a sign of an overload. */
#define KHO_LONG_QUEUE_NS UINT64_C(250000000)
/* A measurement of a disk's rate or of a shard's lag loses half of its weight in this time. */
#define KHO_HALF_LIFE_NS UINT64_C(500000000)
/* A limit or a warning lasts this long after its latest cause. */
#define KHO_OVERLOAD_KEPT_NS UINT64_C(5000000000)
/* A client relies for this long on what it has observed of a shard: a delay, or a feed's fence. */
#define KHO_OBSERVATION_KEPT_NS UINT64_C(60000000000)

#endif
