/* logger.h: the log of all long-running programs. Each event is one line, with the time, the level
 * and a message. Any thread may log, and logging does not wait for a full pipe or a paused
 * terminal. The cores must not use it. */
#ifndef KHO_INTERNAL_PROGRAM_LOGGER_H
#define KHO_INTERNAL_PROGRAM_LOGGER_H

#include <stdbool.h>

#include <jansson.h>

enum log_level { LEVEL_INFO, LEVEL_WARNING, LEVEL_ERROR };
enum logger_format { LOGGER_TEXT, LOGGER_JSON };

/* The names of the levels, ended by NULL. */
extern const char *const logger_levels[];

#define LOG_LEVEL_OPTION                                                                           \
    {"log-level", "LEVEL", "Log only from this level up: info (default), warning or error."}

/* Prepares the logger, before other threads start. Text goes to stderr, and JSON to `json_fd`.
 * `code_name` returns the stable name of a status; with NULL, JSON lines have no event or code. */
void logger_open(int json_fd, const char *(*code_name)(int status));
/* Returns true if logger_open() has been called, so the program has a log. */
bool logger_started(void);
/* Sets the lowest level that is logged, and the format. Other threads may be logging meanwhile. */
void logger_configure(enum log_level level, enum logger_format format);

/* Logs an event. The message is cut to 1,000 bytes, and its control characters are replaced. Only
 * JSON lines show `event`, `status` and `facts`. `event` is a stable name for programs, or NULL.
 * `status` is 0 or an error, and is shown as "code" if `event` is set. `facts` is a JSON object
 * with further members, or NULL; this function takes ownership of it. */
void logger_event(enum log_level level, const char *event, int status, json_t *facts,
                  const char *format, ...) __attribute__((format(printf, 5, 6)));
/* Logs an event that has only a message. */
#define logger_write(level, ...) logger_event(level, NULL, 0, NULL, __VA_ARGS__)

/* Returns a new JSON string, or NULL if there is no memory. JSON requires valid UTF-8. If `text` is
 * not valid, for example because it quotes a path, each non-ASCII byte becomes '?'. */
json_t *logger_json_string(const char *text);

#endif
