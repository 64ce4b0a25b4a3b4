/* logger.h: the log of a long-running command. Each event is a line on stderr with the time, the
 * level and a message. With --json it is one JSON object per line on stdout. */
#ifndef KHO_CLIENT_CLI_UTIL_LOGGER_H
#define KHO_CLIENT_CLI_UTIL_LOGGER_H

#include <stdbool.h>

#include <jansson.h>

#include "client/cli/util/args.h"

enum log_level { LEVEL_INFO, LEVEL_WARNING, LEVEL_ERROR };

/* The entry of a command's options that logger_start() reads. */
#define LOG_LEVEL_OPTION                                                                           \
    {                                                                                              \
        "log-level", "LEVEL", "Log only from this level up: info (default), warning or error."     \
    }

/* Selects the format (--json) and the lowest level (--log-level) of all later events. Returns false
 * after printing an error. */
bool logger_start(const struct args *args);
/* Returns true if logger_start() has succeeded, so the command has a log. */
bool logger_started(void);
/* Logs an event. `event` is its stable name for programs. `status` is the error that the event
 * reports, or 0, and becomes the "code" of the JSON object. `facts` holds further members of that
 * object, and this function takes ownership of it; NULL is allowed. */
void logger_event(enum log_level level, const char *event, int status, json_t *facts,
                  const char *format, ...) __attribute__((format(printf, 5, 6)));

#endif
