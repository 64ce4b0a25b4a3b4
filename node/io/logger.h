/* logger.h: the node's log lines and its notifications to systemd. The core must not use this,
 * because it writes to standard error and reads the environment. */
#ifndef KHO_NODE_IO_LOGGER_H
#define KHO_NODE_IO_LOGGER_H

#include <jansson.h>

#include "node/base/op.h"

enum logger_format { LOGGER_TEXT, LOGGER_JSON };

/* Prepares the logger for text lines, before other threads start. Lines less severe than `level`
 * are discarded from now on. */
void logger_open(enum event_level level);
/* Changes the level and the format. Other threads may be logging meanwhile. */
void logger_configure(enum event_level level, enum logger_format format);
/* Writes exactly one line. Control characters are replaced, and the text is truncated to 1,000
 * bytes. */
void logger_write(enum event_level level, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Returns a new JSON string, or NULL if there is no memory. A message may quote a path that is not
 * valid UTF-8, as JSON requires; all of its bytes beyond ASCII are then replaced. */
json_t *logger_json_string(const char *text);
/* Sends `state`, such as "READY=1", to the service manager if NOTIFY_SOCKET is set. */
void logger_notify(const char *state);

#endif
