/* interrupt.h: records a signal that asks the program to stop, for loops that poll for it. */
#ifndef KHO_BENCH_UTIL_INTERRUPT_H
#define KHO_BENCH_UTIL_INTERRUPT_H

#include <stdbool.h>

/* Installs the signal handler. Call this once, before the first measurement. */
void interrupt_catch(void);
/* Returns true if a signal has asked the program to stop. */
bool interrupt_requested(void);
/* Returns the number of the last such signal, or 0 if there was none. */
int interrupt_signal(void);

#endif
