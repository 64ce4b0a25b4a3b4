/* interrupt.c: the signal handler only stores the signal's number. */
#include "bench/util/interrupt.h"

#include "bench/util/signals.h"

static volatile sig_atomic_t received;

static void on_signal(int number)
{
    received = number;
}

void interrupt_catch(void)
{
    signals_catch(on_signal);
}

bool interrupt_requested(void)
{
    return received != 0;
}

int interrupt_signal(void)
{
    return received;
}
