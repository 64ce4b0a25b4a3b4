/* observer.h: how a running operation passes warnings and progress to its caller. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_OBSERVER_H
#define KHO_CLIENT_TOOLS_OPS_BASE_OBSERVER_H

#include <stdint.h>

struct ops_progress {
    const char *what; /* a label, such as "repair" */
    uint64_t records, bytes;
    uint64_t done, total; /* `done` of `total` units are finished; `total` is 0 if unknown */
};

/* Each callback may be NULL, and so may a pointer to an observer. The arguments of a callback are
 * borrowed until it returns. */
struct ops_observer {
    void (*warning)(void *arg, const char *message);
    /* `progress` is NULL when the work that was reported has ended. */
    void (*progress)(void *arg, const struct ops_progress *progress);
    void *arg;
    /* Follows a warning that says what the operation's result lacks. */
    void (*incomplete)(void *arg, const char *message);
    uint64_t *listed; /* the sum of the hashes of ops_list()'s messages, or NULL */
};

void ops_warn(const struct ops_observer *observer, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Warns that the operation goes on, but that its result is incomplete. A command then exits with 8.
 */
void ops_incomplete(const struct ops_observer *observer, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Warns of a record on which the admin must decide (consent.h). */
void ops_list(const struct ops_observer *observer, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void ops_progress(const struct ops_observer *observer, const struct ops_progress *progress);

#endif
