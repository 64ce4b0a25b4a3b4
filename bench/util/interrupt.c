/* interrupt.c: the signal handler only stores the signal's number. */
#include "bench/util/interrupt.h"

#include <signal.h>
#include <stdio.h>

static volatile sig_atomic_t received;

static void on_signal(int number)
{
    received = number;
}

void interrupt_catch(void)
{
    struct sigaction action = {.sa_handler = on_signal}, hangup;
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    if (sigaction(SIGHUP, NULL, &hangup) == 0 && hangup.sa_handler != SIG_IGN)
        sigaction(SIGHUP, &action, NULL);
    signal(SIGPIPE, SIG_IGN);
}

bool interrupt_requested(void)
{
    return received != 0;
}

bool interrupt_report(void)
{
    int number = received;
    if (number != 0)
        fprintf(stderr, "kho-bench: stopped by signal %d\n", number);
    return number != 0;
}
