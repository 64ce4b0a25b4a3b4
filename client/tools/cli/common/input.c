/* input.c: see input.h. A value is read into memory until it exceeds the size of a record. Only
 * an object can take the rest. */
#include "client/tools/cli/common/input.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/units.h>
#include <internal/program/signals.h>

#include "client/tools/cli/output/print.h"
#include "client/tools/ops/base/time_text.h"
#include "client/tools/ops/cluster/reserved.h"

/* Reads a file until it ends, or has proved too long for a record. Returns 0 or an exit code. */
static int read_all(int fd, const char *name, struct input *ret_input)
{
    size_t len = 0, capacity = 1 << 16;
    uint8_t *bytes = abort_if_null(malloc(capacity));
    while (len <= KHO_VALUE_MAX) {
        if (len == capacity)
            bytes = abort_if_null(realloc(bytes, capacity *= 2));
        ssize_t got = read(fd, bytes + len, capacity - len);
        if (got < 0 && errno == EINTR)
            continue;
        if (got < 0) {
            report_error(-errno, "cannot read %s: %s", name, strerror(errno));
            free(bytes);
            return EXIT_OTHER;
        }
        if (got == 0)
            break;
        len += (size_t)got;
    }

    *ret_input = (struct input){.bytes = bytes,
                                .len = len,
                                .owned = bytes,
                                .unfinished = len > KHO_VALUE_MAX,
                                .fd = fd,
                                .name = name};
    return 0;
}

int input_check_size(const struct input *value)
{
    if (!value->unfinished)
        return 0;
    return report_error(KHO_EVALUESIZE,
                        "%s has more than %d bytes, the maximum size of a value; a collection that "
                        "is created with --objects takes larger files",
                        value->name, KHO_VALUE_MAX);
}

int input_value(const char *argument, struct input *ret_input)
{
    if (strcmp(argument, "-") == 0)
        return read_all(STDIN_FILENO, "standard input", ret_input);
    if (argument[0] != '@') {
        *ret_input = (struct input){.bytes = argument, .len = strlen(argument)};
        return 0;
    }

    int fd = open(argument + 1, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return report_error(
            OPS_EUSAGE,
            "cannot open the value file %s: %s (to store a value that begins with '@', pass it on "
            "standard input with '-')",
            argument + 1, strerror(errno));

    int rc = read_all(fd, argument + 1, ret_input);

    /* The rest of a long file may still be streamed into an object. */
    if (rc != 0 || !ret_input->unfinished)
        close(fd);
    return rc;
}

void input_fini(struct input *input)
{
    free(input->owned);
    input->owned = NULL;
    if (input->unfinished && input->fd != STDIN_FILENO)
        close(input->fd);
    input->unfinished = false;
}

bool input_time(const struct args *args, const char *name, unsigned flags, uint64_t *ret_ms)
{
    const char *text = args_text(args, name);
    uint64_t ago_ms, now_ms = wall_clock_ms();
    if (text == NULL)
        return true;

    /* The user may have meant months with "6m", which would be read as minutes. */
    if (units_is_ambiguous_period(text))
        return args_fail(args, "--%s: '%.20s' " UNITS_AMBIGUOUS_PERIOD, name, text);
    if (units_parse_duration(text, &ago_ms)) {
        struct small_text time;
        *ret_ms = now_ms - kho_min(ago_ms, now_ms);
        return (flags & INPUT_TIME_AGE) != 0 ||
               args_fail(args, "--%s: an age would move if you repeat the command; give '%s'", name,
                         zoned_time(*ret_ms / 1000 * 1000, &time));
    }

    struct time_span span;
    int rc = time_text_parse(text, DEFAULT_ZONE_LOCAL, now_ms, &span);
    if (rc == -EINVAL)
        return args_fail(args,
                         "--%s takes a time such as 2026-01-31 or '2026-01-31 12:00', which is "
                         "local unless UTC or a zone such as +07:00 follows, not '%s'",
                         name, text);
    if (rc != 0)
        return args_fail(args, "--%s '%s' %s", name, text, time_text_problem(rc));

    *ret_ms = (flags & INPUT_TIME_LAST) != 0 ? span.last_ms : span.first_ms;
    return true;
}

bool input_past_time(const struct args *args, const char *name, uint64_t *ret_ms)
{
    struct small_text time;
    if (!args_flag(args, name))
        return true;
    if (!input_time(args, name, 0, ret_ms))
        return false;
    *ret_ms = kho_max(*ret_ms, 1); /* 0 means that no time is given */
    return *ret_ms <= wall_clock_ms() ||
           args_fail(args, "--%s: %s is in the future; check the date and the zone", name,
                     zoned_time(*ret_ms, &time));
}

bool refuse_reserved_collection(const char *name)
{
    struct ops_error error;
    if (reserved_check(name, &error) == 0)
        return false;
    report_failure(&error);
    return true;
}

/* Returns false if the terminal has no input within 15 minutes. A plan becomes outdated, and that
 * of a restore keeps old backups from being pruned. */
static bool await_reply(void)
{
    enum { PATIENCE_MS = 15 * 60 * 1000, POLL_MS = 1000 };
    struct pollfd terminal = {.fd = STDIN_FILENO, .events = POLLIN};
    for (uint64_t due_ms = wall_clock_ms() + PATIENCE_MS; wall_clock_ms() < due_ms;)
        if (poll(&terminal, 1, POLL_MS) > 0)
            return true;
    fputc('\n', stderr);
    report_message("there was no answer within 15 minutes; run the command again");
    return false;
}

/* Returns true if the reply begins with 'y' or 'Y'. It reads the whole line, because the rest would
 * otherwise answer the next question. */
static bool read_consent(void)
{
    char *line = NULL;
    size_t capacity = 0;
    bool consents = getline(&line, &capacity, stdin) > 0 && (*line == 'y' || *line == 'Y');
    free(line);
    return consents;
}

bool confirm(const struct args *args, const char *format, ...)
{
    char effect[OPS_MESSAGE_MAX];
    va_list list;
    if (args_flag(args, "yes"))
        return true;

    va_start(list, format);
    vsnprintf(effect, sizeof effect, format, list);
    va_end(list);
    if (!isatty(STDIN_FILENO)) {
        report_message("%s; add --yes to proceed", effect);
        return false;
    }

    /* The user must see the plan before the question. */
    fflush(stdout);
    fprintf(stderr, "kho: %s.\nProceed? [y/N] ", effect);
    if (await_reply() && read_consent())
        return true;
    report_message("nothing was changed");
    return false;
}

bool confirm_overwrite(const struct args *args, const char *path)
{
    struct stat file;
    struct small_text size;
    return stat(path, &file) != 0 || !S_ISREG(file.st_mode) || file.st_size == 0 ||
           confirm(args, "the existing file %s (%s) would be overwritten", path,
                   human_bytes((uint64_t)file.st_size, &size));
}

bool proceed_until_signal(void)
{
    static bool catching;
    if (!catching) {
        signals_catch(SIGINT, (int)SA_RESETHAND | SA_RESTART);
        signals_catch(SIGTERM, (int)SA_RESETHAND | SA_RESTART);
    }
    catching = true;
    return !signals_stop_requested();
}
