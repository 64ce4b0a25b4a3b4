/* logger.h: the node's log lines and its notifications to systemd. The core must not use this,
 * because it writes to standard error and reads the environment. */
#ifndef KHO_NODE_IO_LOGGER_H
#define KHO_NODE_IO_LOGGER_H

#include "node/base/op.h"

/* Configures the logger. Lines less severe than `level` are discarded from now on. */
void logger_open(enum event_level level);
/* Writes exactly one line. Control characters are replaced, and the line is truncated to 1,000
 * bytes. */
void logger_write(enum event_level level, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Sends `state`, such as "READY=1", to the service manager if NOTIFY_SOCKET is set. */
void logger_notify(const char *state);

#endif
