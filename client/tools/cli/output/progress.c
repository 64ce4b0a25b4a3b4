/* progress.c: see progress.h. Write errors are ignored, because the line is only informative. */
#include "client/tools/cli/output/progress.h"

#include <stdio.h>
#include <unistd.h>

#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/terminal.h"

static struct {
    double begun; /* seconds_now() when the work began, or 0 before that */
    double drawn; /* when the last redraw was due, even if stderr is no terminal */
    bool shown;   /* the line is on the screen */
} line;

/* Redraws the line, at most five times per second. */
static void progress_draw(const struct ops_progress *progress)
{
    double now = seconds_now();
    if (line.begun == 0)
        line.begun = now;
    if (now - line.drawn < 0.2)
        return;
    line.drawn = now;
    if (!isatty(STDERR_FILENO))
        return;

    uint64_t records = progress->records, bytes = progress->bytes, done = progress->done;
    bool color = print_colored(stderr);
    double elapsed = now - line.begun;
    struct small_text count, rate, size, left;
    const char *dim = color ? "\033[2m" : "", *plain = color ? "\033[0m" : "";

    /* The escape sequence erases the previous line. */
    fprintf(stderr, "\r\033[K%s%s%s", dim, progress->what, plain);

    /* The transfer of an object counts only bytes. In the first half second, a rate would be
     * noise. */
    bool is_stream = records == 0 && bytes > 0;
    if (!is_stream)
        fprintf(stderr, "  %s records", human_count(records, &count));
    if (elapsed > 0.5)
        fprintf(stderr, "  %s/s",
                is_stream ? human_bytes((uint64_t)((double)bytes / elapsed), &rate)
                          : human_count((uint64_t)((double)records / elapsed), &rate));
    fprintf(stderr, "  %s", human_bytes(bytes, &size));

    if (progress->total > 0 && done > 0 && done <= progress->total && elapsed > 0.5) {
        double remaining = elapsed * (double)(progress->total - done) / (double)done;
        fprintf(stderr, "  %d %%  %s left", (int)(100 * (double)done / (double)progress->total),
                human_seconds(remaining, &left));
    }

    fflush(stderr);
    line.shown = true;
}

static void progress_clear(void)
{
    if (line.shown)
        fputs("\r\033[K", stderr);
    line.shown = false;
}

static void warning_cb(void *arg, const char *message)
{
    (void)arg;
    progress_clear();
    report_message("%s", message);
}

static void progress_cb(void *arg, const struct ops_progress *progress)
{
    (void)arg;
    if (progress != NULL) {
        progress_draw(progress);
    } else {
        progress_clear();
        line.begun = line.drawn = 0;
    }
}

static char gap[OPS_MESSAGE_MAX]; /* the first warning of an incomplete result, or "" */

static void incomplete_cb(void *arg, const char *message)
{
    (void)arg;
    if (gap[0] == '\0')
        snprintf(gap, sizeof gap, "%s", message);
}

static uint64_t listed;

const struct ops_observer terminal_observer = {
    .warning = warning_cb, .progress = progress_cb, .incomplete = incomplete_cb, .listed = &listed};

int terminal_exit_code(int code)
{
    print_set_listed(listed);
    if (code != EXIT_OK || gap[0] == '\0')
        return code;

    print_set_error(OPS_EUNHEALTHY, gap);
    return EXIT_DEGRADED;
}
