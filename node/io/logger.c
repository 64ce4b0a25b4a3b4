/* logger.c: writes log lines to standard error, and notifies systemd.
 *
 * A line has the time, the level and the text: "2026-01-31T08:15:00.123Z info serving on ...".
 * Colours are used only on a terminal, and only if NO_COLOR is not set. If standard error is the
 * systemd journal (JOURNAL_STREAM names its device and inode), the line is "<6>text" instead. The
 * journal adds the time and reads the priority from the prefix; see sd-daemon(3). In the JSON
 * format, a line is an object with "time", "level" and "message"; the journal still gets its
 * prefix.
 *
 * A line that cannot be written immediately is dropped and counted, so that logging never blocks
 * the node. */
#include "node/io/logger.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/notify.h>

/* Escaping for JSON at most doubles a text. A line stays below PIPE_BUF, so its write is atomic. */
enum { TEXT_MAX_BYTES = 1000, LINE_MAX_BYTES = 2 * TEXT_MAX_BYTES + 100 };

enum style { STYLE_PLAIN, STYLE_COLOR, STYLE_JOURNAL };

static struct {
    _Atomic enum event_level level;
    _Atomic enum logger_format format;
    enum style style;
    int out;
    atomic_uint lost; /* lines dropped since the last successful write */
} logger = {.level = EVENT_INFO, .style = STYLE_PLAIN, .out = STDERR_FILENO};

static bool stream_is_journal(void)
{
    const char *stream = getenv("JOURNAL_STREAM");
    struct stat st;
    char own[64];
    if (stream == NULL || fstat(STDERR_FILENO, &st) != 0)
        return false;
    snprintf(own, sizeof own, "%llu:%llu", (unsigned long long)st.st_dev,
             (unsigned long long)st.st_ino);
    return strcmp(stream, own) == 0;
}

void logger_open(enum event_level level)
{
    const char *no_color = getenv("NO_COLOR");
    logger.level = level;
    if (stream_is_journal())
        logger.style = STYLE_JOURNAL;
    else if (isatty(STDERR_FILENO) && (no_color == NULL || no_color[0] == '\0'))
        logger.style = STYLE_COLOR;
    /* Reopen a pipe or terminal to set O_NONBLOCK, because other processes share the original open
     * file and may expect it to block. */
    struct stat st;
    if (isatty(STDERR_FILENO) || (fstat(STDERR_FILENO, &st) == 0 && S_ISFIFO(st.st_mode))) {
        int out = open("/proc/self/fd/2", O_WRONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
        logger.out = out < 0 ? STDERR_FILENO : out;
    }
}

void logger_configure(enum event_level level, enum logger_format format)
{
    logger.level = level;
    logger.format = format;
}

json_t *logger_json_string(const char *text)
{
    json_t *json = json_string(text);
    char *ascii = json == NULL ? strdup(text) : NULL;
    if (ascii == NULL)
        return json;
    for (char *at = ascii; *at != '\0'; at++)
        if ((unsigned char)*at >= 0x80)
            *at = '?';
    json = json_string(ascii);
    free(ascii);
    return json;
}

static void time_format(char *to, size_t size)
{
    struct timespec now;
    struct tm utc;
    clock_gettime(CLOCK_REALTIME, &now);
    gmtime_r(&now.tv_sec, &utc);
    size_t len = strftime(to, size, "%Y-%m-%dT%H:%M:%S", &utc);
    snprintf(to + len, size - len, ".%03dZ", (int)(now.tv_nsec / 1000000));
}

/* Writes a line with its newline to `to`, which has LINE_MAX_BYTES, and returns its length. */
static size_t line_format(enum event_level level, const char *text, char *to)
{
    static const char *const names[] = {
        [EVENT_INFO] = "info", [EVENT_WARNING] = "warning", [EVENT_ERROR] = "error"};
    static const char *const colored[] = {[EVENT_INFO] = "info",
                                          [EVENT_WARNING] = "\033[33mwarning\033[0m",
                                          [EVENT_ERROR] = "\033[31merror\033[0m"};
    static const char *const priorities[] = {
        [EVENT_INFO] = "<6>", [EVENT_WARNING] = "<4>", [EVENT_ERROR] = "<3>"};
    const char *prefix = logger.style == STYLE_JOURNAL ? priorities[level] : "";
    char time[40];
    int len;
    time_format(time, sizeof time);
    if (logger.format == LOGGER_JSON) {
        json_t *message = logger_json_string(text);
        char *quoted = json_dumps(message, JSON_ENCODE_ANY);
        len = snprintf(to, LINE_MAX_BYTES, "%s{\"time\":\"%s\",\"level\":\"%s\",\"message\":%s}\n",
                       prefix, time, names[level],
                       quoted != NULL ? quoted : "\"no memory for this log line\"");
        free(quoted);
        json_decref(message);
    } else if (logger.style == STYLE_JOURNAL) {
        len = snprintf(to, LINE_MAX_BYTES, "%s%s\n", prefix, text);
    } else {
        len = snprintf(to, LINE_MAX_BYTES, "%s %s %s\n", time,
                       (logger.style == STYLE_COLOR ? colored : names)[level], text);
    }
    KHO_ASSERT(len > 0 && len < LINE_MAX_BYTES);
    return (size_t)len;
}

/* Writes a line. Returns false if that would block, as with a full pipe or a paused terminal. */
static bool line_write(enum event_level level, const char *text)
{
    char line[LINE_MAX_BYTES];
    size_t len = line_format(level, text, line);
    struct pollfd out = {.fd = logger.out, .events = POLLOUT};
    if (logger.out == STDERR_FILENO && poll(&out, 1, 0) == 0)
        return false;
    return write(logger.out, line, len) >= 0 || errno != EAGAIN;
}

static void count_lost_lines(uint32_t count)
{
    atomic_fetch_add_explicit(&logger.lost, count, memory_order_relaxed);
}

/* Logs the number of dropped lines, if any. */
static void report_lost_lines(void)
{
    char text[100];
    uint32_t lost = atomic_exchange_explicit(&logger.lost, 0, memory_order_relaxed);
    if (lost == 0)
        return;
    snprintf(text, sizeof text,
             "%u log lines were dropped because standard error was not being read", lost);
    if (!line_write(EVENT_WARNING, text))
        count_lost_lines(lost);
}

void logger_write(enum event_level level, const char *format, ...)
{
    KHO_ASSERT(level >= EVENT_INFO && level <= EVENT_ERROR);
    if (level < logger.level)
        return;
    report_lost_lines();
    char text[TEXT_MAX_BYTES];
    va_list arguments;
    va_start(arguments, format);
    int len = vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    if (len < 0)
        return;
    /* Text from the network or the disk must not be able to forge a log line. */
    for (char *at = text; *at != '\0'; at++) {
        if ((unsigned char)*at < 0x20 || *at == 0x7f)
            *at = '?';
    }
    if (!line_write(level, text))
        count_lost_lines(1);
}

void logger_notify(const char *state)
{
    int code = kho_notify(state);
    if (code != 0)
        logger_write(EVENT_WARNING, "NOTIFY_SOCKET %s: cannot notify the service manager: %s",
                     getenv("NOTIFY_SOCKET"), strerror(-code));
}
