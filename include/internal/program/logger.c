/* logger.c: writes log lines; see logger.h.
 *
 * A line has the time, the level and the text: "2026-01-31T08:15:00.123Z info serving on ...".
 * Colours are used only on a terminal, and only if NO_COLOR is not set. If the stream is the
 * systemd journal (JOURNAL_STREAM names its device and inode), the line is "<6>text" instead. The
 * journal adds the time and reads the priority from the prefix; see sd-daemon(3). In the JSON
 * format, a line is an object with "time", "level" and "message"; the journal still gets its
 * prefix.
 *
 * A line that cannot be written immediately is dropped and counted. */
#include <internal/program/logger.h>

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/program/args.h>
#include <internal/program/printable.h>

/* JSON escaping at most doubles a text's size. A line fits in PIPE_BUF, so its write is atomic. */
enum { TEXT_MAX_BYTES = 1000, MEMBERS_MAX_BYTES = 1900, LINE_MAX_BYTES = PIPE_BUF };

enum style { STYLE_PLAIN, STYLE_COLOR, STYLE_JOURNAL };

struct stream {
    int fd;
    enum style style;
};

const char *const logger_levels[] = {"info", "warning", "error", NULL};

static struct {
    bool started;
    _Atomic enum log_level level;
    _Atomic enum logger_format format;
    struct stream streams[2]; /* indexed by enum logger_format */
    const char *(*code_name)(int status);
    atomic_uint lost; /* lines dropped since the last successful write */
} logger = {.streams = {{.fd = STDERR_FILENO}, {.fd = STDERR_FILENO}}};

static struct stream stream_open(int fd)
{
    struct stream stream = {.fd = fd};
    const char *journal = args_environment("JOURNAL_STREAM");
    struct stat st;
    char text[64];
    if (fstat(fd, &st) != 0)
        return stream;

    /* systemd puts the device and inode of the journal's socket into JOURNAL_STREAM. They differ if
     * the output has been redirected since. */
    snprintf(text, sizeof text, "%llu:%llu", (unsigned long long)st.st_dev,
             (unsigned long long)st.st_ino);
    if (journal != NULL && strcmp(journal, text) == 0)
        stream.style = STYLE_JOURNAL;
    else if (isatty(fd) && args_environment("NO_COLOR") == NULL)
        stream.style = STYLE_COLOR;

    /* Reopen a pipe or terminal to set O_NONBLOCK, because other processes share the original open
     * file and may expect it to block. */
    if (isatty(fd) || S_ISFIFO(st.st_mode)) {
        snprintf(text, sizeof text, "/proc/self/fd/%d", fd);
        int reopened = open(text, O_WRONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
        stream.fd = reopened < 0 ? fd : reopened;
    }
    return stream;
}

void logger_open(int json_fd, const char *(*code_name)(int status))
{
    logger.streams[LOGGER_TEXT] = stream_open(STDERR_FILENO);
    logger.streams[LOGGER_JSON] =
        json_fd == STDERR_FILENO ? logger.streams[LOGGER_TEXT] : stream_open(json_fd);
    logger.code_name = code_name;
    logger.started = true;
}

bool logger_started(void)
{
    return logger.started;
}

void logger_configure(enum log_level level, enum logger_format format)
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

struct entry {
    enum log_level level;
    const char *event;
    int status;
    const json_t *facts;
    char text[TEXT_MAX_BYTES];
};

/* Formats a line as JSON, which is valid even if there is no memory. The extra members in
 * entry->facts are omitted if they would make the line too long. */
static int json_format(const struct entry *entry, const char *prefix, const char *time, char *to)
{
    char names[112] = "", facts[MEMBERS_MAX_BYTES];
    if (entry->event != NULL && logger.code_name != NULL)
        snprintf(names, sizeof names, "\"event\":\"%.48s\",\"code\":\"%.32s\",", entry->event,
                 logger.code_name(entry->status));

    /* JSON_EMBED omits the braces, so that the facts become members of the line's own object. */
    size_t facts_len = json_dumpb(entry->facts, facts, sizeof facts, JSON_COMPACT | JSON_EMBED);
    if (facts_len > sizeof facts)
        facts_len = 0;

    json_t *message = logger_json_string(entry->text);
    char *quoted = json_dumps(message, JSON_ENCODE_ANY);
    int len = snprintf(to, LINE_MAX_BYTES,
                       "%s{\"time\":\"%s\",\"level\":\"%s\",%s\"message\":%s%s%.*s}\n", prefix,
                       time, logger_levels[entry->level], names,
                       quoted != NULL ? quoted : "\"no memory for this log line\"",
                       facts_len > 0 ? "," : "", (int)facts_len, facts);
    free(quoted);
    json_decref(message);
    return len;
}

/* Writes a line. Returns false if that would block, as with a full pipe or a paused terminal. */
static bool line_write(const struct entry *entry)
{
    static const char *const colored[] = {"info", "\033[33mwarning\033[0m", "\033[31merror\033[0m"};
    static const char *const priorities[] = {"<6>", "<4>", "<3>"};
    enum logger_format format = logger.format;
    const struct stream *stream = &logger.streams[format];
    const char *prefix = stream->style == STYLE_JOURNAL ? priorities[entry->level] : "";

    char line[LINE_MAX_BYTES], time[40];
    int len;
    time_format(time, sizeof time);
    if (format == LOGGER_JSON)
        len = json_format(entry, prefix, time, line);
    else if (stream->style == STYLE_JOURNAL)
        len = snprintf(line, sizeof line, "%s%s\n", prefix, entry->text);
    else
        len = snprintf(line, sizeof line, "%s %s %s\n", time,
                       (stream->style == STYLE_COLOR ? colored : logger_levels)[entry->level],
                       entry->text);
    KHO_ASSERT(len > 0 && len < LINE_MAX_BYTES);

    /* A stream that stream_open() has not reopened may block, so ask it first. */
    struct pollfd out = {.fd = stream->fd, .events = POLLOUT};
    if (stream->fd <= STDERR_FILENO && poll(&out, 1, 0) == 0)
        return false;

    /* Any other error counts as written, because a broken stream could not take a report of the
     * dropped lines either. */
    return write(stream->fd, line, (size_t)len) >= 0 || errno != EAGAIN;
}

/* Logs the number of dropped lines, if any. */
static void report_lost_lines(void)
{
    uint32_t lost = atomic_exchange(&logger.lost, 0);
    if (lost == 0)
        return;
    struct entry entry = {.level = LEVEL_WARNING, .event = "lines_dropped"};
    snprintf(entry.text, sizeof entry.text,
             "%u log lines were dropped because the log was not being read", lost);
    if (!line_write(&entry))
        atomic_fetch_add(&logger.lost, lost);
}

void logger_event(enum log_level level, const char *event, int status, json_t *facts,
                  const char *format, ...)
{
    KHO_ASSERT(level <= LEVEL_ERROR);
    if (level >= logger.level) {
        struct entry entry = {.level = level, .event = event, .status = status, .facts = facts};
        va_list list;
        va_start(list, format);
        vsnprintf(entry.text, sizeof entry.text, format, list);
        va_end(list);

        /* Text from the network or the disk must not be able to forge a log line. */
        make_printable(entry.text, "");

        report_lost_lines();
        if (!line_write(&entry))
            atomic_fetch_add(&logger.lost, 1);
    }
    json_decref(facts);
}
