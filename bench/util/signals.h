/* signals.h: a run that is asked to end, by a person, a script or a terminal that is gone, ends its
 * nodes and removes its folder first, however often it is asked. */
#ifndef KHO_BENCH_SIGNALS_H
#define KHO_BENCH_SIGNALS_H

#include <signal.h>
#include <stddef.h>

/* `handler` notes the signal. One that shall outlive its terminal (nohup) does. */
static inline void signals_catch(void (*handler)(int number))
{
    struct sigaction action = {.sa_handler = handler}, hangup;
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    if (sigaction(SIGHUP, NULL, &hangup) == 0 && hangup.sa_handler != SIG_IGN)
        sigaction(SIGHUP, &action, NULL);
    signal(SIGPIPE, SIG_IGN);
}

#endif
