/* logger.c: see logger.h. Lines have the same format as those of kho-node:
 * "2026-01-31T08:15:00.123Z info MESSAGE". If stderr is connected to the systemd journal
 * (JOURNAL_STREAM names its device and inode), the journal adds the time, and reads the priority
 * from a prefix such as "<6>"; see sd-daemon(3).
 *
 * A line that cannot be written is lost, because there is nowhere to report that. */
#include "client/cli/util/logger.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "client/cli/util/print.h"

enum { MESSAGE_MAX = 800 };

static const char *const levels[] = {
    [LEVEL_INFO] = "info", [LEVEL_WARNING] = "warning", [LEVEL_ERROR] = "error"};

static bool started, in_json, in_journal;
static enum log_level lowest_level;

static bool stderr_is_journal(void)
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

bool logger_start(const struct args *args)
{
    const char *name = args_text(args, "log-level");
    for (enum log_level level = LEVEL_INFO; level <= LEVEL_ERROR; level++) {
        if (name == NULL || strcmp(name, levels[level]) == 0) {
            in_json = args_flag(args, "json");
            in_journal = stderr_is_journal();
            lowest_level = level;
            started = true;
            return true;
        }
    }
    report_message("invalid --log-level '%s': use info, warning or error", name);
    return false;
}

bool logger_started(void)
{
    return started;
}

static void time_text(char *to, size_t size)
{
    struct timespec now;
    struct tm utc;
    clock_gettime(CLOCK_REALTIME, &now);
    gmtime_r(&now.tv_sec, &utc);
    size_t len = strftime(to, size, "%Y-%m-%dT%H:%M:%S", &utc);
    snprintf(to + len, size - len, ".%03dZ", (int)(now.tv_nsec / 1000000));
}

void logger_event(enum log_level level, const char *event, int status, json_t *facts,
                  const char *format, ...)
{
    static const int priorities[] = {[LEVEL_INFO] = 6, [LEVEL_WARNING] = 4, [LEVEL_ERROR] = 3};
    char text[MESSAGE_MAX], time[40];
    va_list list;
    if (level < lowest_level) {
        json_decref(facts);
        return;
    }
    va_start(list, format);
    vsnprintf(text, sizeof text, format, list);
    va_end(list);
    time_text(time, sizeof time);
    if (in_json) {
        json_t *json = exit_if_null(
            json_pack("{s:s, s:s, s:s, s:s, s:o}", "time", time, "level", levels[level], "event",
                      event, "code", status_code_name(status), "message", message_json(text)));
        if (facts != NULL)
            json_object_update(json, facts);
        json_dumpf(json, stdout, JSON_COMPACT);
        json_decref(json);
        putchar('\n');
        fflush(stdout);
    } else if (in_journal) {
        fprintf(stderr, "<%d>%s\n", priorities[level], text);
    } else {
        fprintf(stderr, "%s %s %s\n", time, levels[level], text);
    }
    json_decref(facts);
}
