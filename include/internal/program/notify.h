/* notify.h: notifications from kho's daemons to systemd; see sd_notify(3) for the states. */
#ifndef KHO_INTERNAL_PROGRAM_NOTIFY_H
#define KHO_INTERNAL_PROGRAM_NOTIFY_H

#include <stdint.h>

/* Sends `state`, such as "READY=1" or "WATCHDOG=1", to the socket that NOTIFY_SOCKET names, if
 * there is one. It never blocks, and logs a failure. */
void notify_send(const char *state);
/* Returns the interval at which this process should send "WATCHDOG=1", or 0 if systemd does not
 * watch it. The interval is a quarter of the unit's WatchdogSec, so that one late or lost
 * notification is harmless. */
uint64_t notify_watchdog_interval_ms(void);

#endif
