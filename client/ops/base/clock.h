/* clock.h: the clocks of this machine. */
#ifndef KHO_CLIENT_OPS_BASE_CLOCK_H
#define KHO_CLIENT_OPS_BASE_CLOCK_H

#include <stdint.h>

/* Returns the time of a monotonic clock in seconds. */
double seconds_now(void);
/* Returns the milliseconds since 1970. */
uint64_t wall_clock_ms(void);

#endif
