/* signals.h: how kho's daemons treat signals, so that no signal ends one without a log line.
 *
 * SIGTERM and SIGINT request a clean stop. The signals that report a crash, and SIGQUIT, end the
 * process after one log line. SIGPIPE and SIGXFSZ are ignored, because the system call that raises
 * them also returns an error. Every other signal that would end the process is logged and ignored,
 * except that a daemon with a configuration file reloads it on SIGHUP. */
#ifndef KHO_INTERNAL_BASE_SIGNALS_H
#define KHO_INTERNAL_BASE_SIGNALS_H

#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* The log line for an ignored signal. Its argument is the signal's name. */
#define KHO_SIGNAL_IGNORED_FORMAT "%s ignored: send SIGTERM to stop the process"

/* Fills `ret_set` with the signals that must not end a daemon, including SIGHUP. */
static inline void kho_signals_ignored(sigset_t *ret_set)
{
    static const int numbers[] = {SIGHUP,  SIGUSR1, SIGUSR2, SIGALRM,   SIGVTALRM,
                                  SIGPROF, SIGIO,   SIGPWR,  SIGSTKFLT, SIGXCPU};
    sigemptyset(ret_set);
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++)
        sigaddset(ret_set, numbers[i]);
    for (int number = SIGRTMIN; number <= SIGRTMAX; number++)
        sigaddset(ret_set, number);
}

struct kho_signal_name {
    char text[24];
};

/* Returns a name such as "SIGHUP" or "signal 40". */
static inline struct kho_signal_name kho_signal_name(int number)
{
    struct kho_signal_name name;
    const char *abbreviation = sigabbrev_np(number);
    if (abbreviation != NULL)
        snprintf(name.text, sizeof name.text, "SIG%s", abbreviation);
    else
        snprintf(name.text, sizeof name.text, "signal %d", number);
    return name;
}

/* The handler of a fatal signal: it writes one line to standard error and ends the process. The
 * line has no timestamp, because a signal handler cannot format one safely. */
static inline void kho_signal_fatal(int number)
{
    char line[48] = "fatal: terminated by SIG";
    size_t len = strlen(line);
    /* NOLINTNEXTLINE(bugprone-signal-handler): glibc documents sigabbrev_np as AS-Safe. */
    for (const char *name = sigabbrev_np(number); *name != '\0'; name++)
        line[len++] = *name;
    line[len++] = '\n';
    ssize_t written = write(STDERR_FILENO, line, len);
    (void)written;
    raise(number); /* SA_RESETHAND has restored the default action */
}

/* Sets up the signals that end the process, and SIGPIPE and SIGXFSZ. SIGTERM and SIGINT are fatal
 * until the caller blocks them or installs its own handlers. A handler that a sanitizer installed
 * stays in place. */
static inline void kho_signals_init(void)
{
    static const int fatal[] = {SIGSEGV, SIGBUS,  SIGILL,  SIGFPE,  SIGABRT,
                                SIGSYS,  SIGTRAP, SIGQUIT, SIGTERM, SIGINT};
    struct sigaction action = {.sa_handler = kho_signal_fatal, .sa_flags = (int)SA_RESETHAND}, old;
    for (size_t i = 0; i < sizeof fatal / sizeof fatal[0]; i++)
        if (sigaction(fatal[i], NULL, &old) == 0 && old.sa_handler == SIG_DFL)
            sigaction(fatal[i], &action, NULL);
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN);
}

#endif
