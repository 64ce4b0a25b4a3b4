/* interrupt.c: chooses the signals that stop a benchmark. */
#include "bench/util/interrupt.h"

#include <stdatomic.h>
#include <unistd.h>

#include <internal/base/clock.h>
#include <internal/program/signals.h>

#include "bench/util/message.h"

static pid_t main_pid; /* Forked workers leave the messages to this process. */

void interrupt_catch(void)
{
    struct sigaction hangup;
    main_pid = getpid();
    signals_catch(SIGINT, 0);
    signals_catch(SIGTERM, 0);
    if (sigaction(SIGHUP, NULL, &hangup) == 0 && hangup.sa_handler != SIG_IGN)
        signals_catch(SIGHUP, 0);
    signal(SIGPIPE, SIG_IGN);
}

bool interrupt_requested(void)
{
    return signals_stop_requested() || signals_arrived(SIGHUP);
}

bool interrupt_overdue(void)
{
    static _Atomic uint64_t deadline_ms;
    if (!interrupt_requested())
        return false;

    uint64_t unset = 0;
    bool first = atomic_compare_exchange_strong(&deadline_ms, &unset,
                                                clock_ms() + INTERRUPT_GRACE_S * 1000ull);
    if (first && getpid() == main_pid)
        warnx("stopping; the calls in flight and the checks get up to %d s", INTERRUPT_GRACE_S);
    return clock_ms() >= deadline_ms;
}

bool interrupt_report(void)
{
    if (!interrupt_requested())
        return false;
    warnx("stopped by %s", signals_arrived(SIGINT)    ? "SIGINT"
                           : signals_arrived(SIGTERM) ? "SIGTERM"
                                                      : "SIGHUP");
    return true;
}
