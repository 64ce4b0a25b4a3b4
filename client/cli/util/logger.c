/* notice.c: see notice.h. "2026-01-31T08:15:00.123Z info node b answers again", as kho-node writes
 * them; where stderr is the journal's own stream (JOURNAL_STREAM names its device and inode) the
 * journal keeps the time and reads the priority from "<6>" (sd-daemon(3)).
 *
 * A line that can't be written is lost: there is nowhere to say so. */
#include "client/cli/util/logger.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "client/cli/util/print.h"

enum { SENTENCE_MAX = 800 };

static bool in_json, in_journal;

void notice_open(bool json)
{
    const char *stream = getenv("JOURNAL_STREAM");
    struct stat st;
    char own[64];
    in_json = json;
    in_journal = false;
    if (stream == NULL || fstat(STDERR_FILENO, &st) != 0)
        return;
    snprintf(own, sizeof own, "%llu:%llu", (unsigned long long)st.st_dev,
             (unsigned long long)st.st_ino);
    in_journal = strcmp(stream, own) == 0;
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

void notice(enum notice_level level, const char *event, json_t *facts, const char *sentence, ...)
{
    static const char *const levels[] = {
        [NOTICE_INFO] = "info", [NOTICE_WARNING] = "warning", [NOTICE_ERROR] = "error"};
    static const int priorities[] = {[NOTICE_INFO] = 6, [NOTICE_WARNING] = 4, [NOTICE_ERROR] = 3};
    char text[SENTENCE_MAX], time[40];
    va_list list;
    va_start(list, sentence);
    vsnprintf(text, sizeof text, sentence, list);
    va_end(list);
    time_text(time, sizeof time);
    if (in_json) {
        json_t *json = must(json_pack("{s:s, s:s, s:s, s:o}", "time", time, "level", levels[level],
                                      "event", event, "text", text_json(text, strlen(text))));
        if (facts != NULL)
            json_object_update(json, facts);
        print_json(json, false);
        fflush(stdout);
    } else if (in_journal) {
        fprintf(stderr, "<%d>%s\n", priorities[level], text);
    } else {
        fprintf(stderr, "%s %s %s\n", time, levels[level], text);
    }
    json_decref(facts);
}
