/* logger.c: writes log lines to standard error, and notifies systemd.
 *
 * A line has the time, the level and the text: "2026-01-31T08:15:00.123Z info serving on ...".
 * Colours are used only on a terminal, and only if NO_COLOR is not set. If standard error is the
 * systemd journal (JOURNAL_STREAM names its device and inode), the line is "<6>text" instead. The
 * journal adds the time and reads the priority from the prefix; see sd-daemon(3).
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

#include <base/notify.h>

enum { LINE_MAX_BYTES = 1000 };

enum style { STYLE_PLAIN, STYLE_COLOR, STYLE_JOURNAL };

static struct {
    enum event_level level;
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

static size_t line_prefix(enum event_level level, char *to, size_t size)
{
    static const char *const names[] = {
        [EVENT_INFO] = "info", [EVENT_WARNING] = "warning", [EVENT_ERROR] = "error"};
    static const char *const colored[] = {[EVENT_INFO] = "info",
                                          [EVENT_WARNING] = "\033[33mwarning\033[0m",
                                          [EVENT_ERROR] = "\033[31merror\033[0m"};
    static const int priorities[] = {[EVENT_INFO] = 6, [EVENT_WARNING] = 4, [EVENT_ERROR] = 3};
    if (logger.style == STYLE_JOURNAL)
        return (size_t)snprintf(to, size, "<%d>", priorities[level]);
    struct timespec now;
    struct tm utc;
    clock_gettime(CLOCK_REALTIME, &now);
    gmtime_r(&now.tv_sec, &utc);
    size_t len = strftime(to, size, "%Y-%m-%dT%H:%M:%S", &utc);
    return len + (size_t)snprintf(to + len, size - len, ".%03dZ %s ", (int)(now.tv_nsec / 1000000),
                                  (logger.style == STYLE_COLOR ? colored : names)[level]);
}

/* Writes a line. Returns false if that would block, as with a full pipe or a paused terminal. */
static bool line_write(const char *line, size_t len)
{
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
    char line[LINE_MAX_BYTES];
    uint32_t lost = atomic_exchange_explicit(&logger.lost, 0, memory_order_relaxed);
    if (lost == 0)
        return;
    size_t start = line_prefix(EVENT_WARNING, line, sizeof line);
    int text =
        snprintf(line + start, sizeof line - start,
                 "%u log lines were dropped because standard error was not being read\n", lost);
    if (!line_write(line, start + (size_t)text))
        count_lost_lines(lost);
}

void logger_write(enum event_level level, const char *format, ...)
{
    KHO_ASSERT(level >= EVENT_INFO && level <= EVENT_ERROR);
    if (level < logger.level)
        return;
    report_lost_lines();
    char line[LINE_MAX_BYTES + 2];
    size_t start = line_prefix(level, line, sizeof line);
    va_list arguments;
    va_start(arguments, format);
    int text = vsnprintf(line + start, LINE_MAX_BYTES - start, format, arguments);
    va_end(arguments);
    if (text < 0)
        return;
    size_t len = kho_min(start + (size_t)text, LINE_MAX_BYTES - 1);
    /* Text from the network or the disk must not be able to forge a log line. */
    for (size_t i = start; i < len; i++) {
        if ((unsigned char)line[i] < 0x20 || line[i] == 0x7f)
            line[i] = '?';
    }
    line[len++] = '\n';
    if (!line_write(line, len))
        count_lost_lines(1);
}

void logger_notify(const char *state)
{
    int code = kho_notify(state);
    if (code != 0)
        logger_write(EVENT_WARNING, "NOTIFY_SOCKET %s: cannot notify the service manager: %s",
                     getenv("NOTIFY_SOCKET"), strerror(-code));
}
