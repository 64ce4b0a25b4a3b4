/* interrupt.h: records SIGINT, SIGTERM and SIGHUP for loops that poll for them. A benchmark can
 * then stop its nodes and remove its directory before it exits, even if the signal is repeated. */
#ifndef KHO_BENCH_UTIL_INTERRUPT_H
#define KHO_BENCH_UTIL_INTERRUPT_H

#include <stdbool.h>

enum { INTERRUPT_GRACE_S = 10 };

/* Installs the signal handler, and ignores SIGPIPE. If SIGHUP is ignored, as under nohup, it stays
 * ignored. Call this once, before the first measurement. */
void interrupt_catch(void);
/* Returns true if a signal has asked the program to stop. */
bool interrupt_requested(void);
/* Returns true if a stopped run must not wait any longer for its calls and its checks. That is
 * INTERRUPT_GRACE_S after this function has first seen the signal. At that first time,
 * the process that has called interrupt_catch() says that it is stopping. Any thread may call it.
 */
bool interrupt_overdue(void);
/* Like interrupt_requested(), but also prints on stderr which signal has stopped the run. */
bool interrupt_report(void);

#endif
