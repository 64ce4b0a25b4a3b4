/* signals.h: catches SIGINT, SIGTERM and SIGHUP, so that a benchmark can stop its nodes and remove
 * its directory before it exits, even if the signal is repeated. */
#ifndef KHO_BENCH_UTIL_SIGNALS_H
#define KHO_BENCH_UTIL_SIGNALS_H

#include <signal.h>
#include <stddef.h>

/* Installs `handler`, which should only record the signal. If SIGHUP is ignored, as under nohup, it
 * stays ignored. */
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
