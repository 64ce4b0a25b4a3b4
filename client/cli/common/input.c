/* input.c: see input.h. A value is read into memory until it exceeds the size of a record. Only
 * an object can take the rest. */
#include "client/cli/common/input.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/units.h>
#include <internal/program/signals.h>

#include "client/cli/output/print.h"
#include "client/ops/cluster/reserved.h"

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

int input_key(const struct args *args, const char *argument, struct input *ret_input)
{
    uint8_t uuid[UUID_SIZE];
    bool literal = args_flag(args, "literal"), escaped = args_flag(args, "escaped");
    if (literal && escaped)
        return report_error(OPS_EUSAGE,
                            "--literal and --escaped contradict each other; give one of them");

    /* Without either option, a UUID stands for its 16 bytes, and any other text for itself. */
    if (literal || (!escaped && !uuid_parse(argument, uuid))) {
        *ret_input = (struct input){.bytes = argument, .len = strlen(argument)};
    } else {
        uint8_t *bytes = abort_if_null(malloc(KHO_KEY_MAX));

        /* key_unescape() also converts a UUID to its 16 bytes. */
        int len = key_unescape(argument, bytes, KHO_KEY_MAX);
        if (len == -EINVAL) {
            report_message(
                "invalid key '%s': with --escaped, each '%%' must be followed by two hex digits",
                argument);
            free(bytes);
            return EXIT_USAGE;
        }

        /* A key that did not fit gets a length that the check below refuses. */
        *ret_input = (struct input){
            .bytes = bytes, .len = len < 0 ? (size_t)KHO_KEY_MAX + 1 : (size_t)len, .owned = bytes};
    }

    if (ret_input->len > 0 && ret_input->len <= KHO_KEY_MAX)
        return 0;
    report_error(KHO_EKEYSIZE, "%s; this key is %s", kho_strerror(KHO_EKEYSIZE),
                 ret_input->len == 0 ? "empty" : "longer");
    input_fini(ret_input);
    return EXIT_USAGE;
}

static int read_key_file(const struct args *args, const char *path, input_key_fn visit, void *arg)
{
    FILE *in = strcmp(path, "-") == 0 ? stdin : fopen(path, "re");
    if (in == NULL)
        return report_error(-errno, "cannot open %s: %s", path, strerror(errno));

    char *line = NULL;
    size_t capacity = 0;
    int code = EXIT_OK;
    for (ssize_t len; code == EXIT_OK && (len = getline(&line, &capacity, in)) > 0;) {
        len -= line[len - 1] == '\n';
        len -= len > 0 && line[len - 1] == '\r';
        line[len] = '\0';
        if (strlen(line) != (size_t)len)
            code = report_error(
                OPS_EUSAGE, "%s contains a zero byte; write it as %%00, and add --escaped", path);
        else if (len > 0)
            code = visit(args, line, arg);
    }
    if (code == EXIT_OK && ferror(in))
        code = report_error(-errno, "cannot read %s: %s", path, strerror(errno));

    free(line);
    if (in != stdin)
        fclose(in);
    return code;
}

int input_keys(const struct args *args, size_t first, input_key_fn visit, void *arg)
{
    const char *path = args_text(args, "keys-from");
    int code = path != NULL ? read_key_file(args, path, visit, arg) : EXIT_OK;
    for (size_t i = first; i < args->word_count && code == EXIT_OK; i++)
        code = visit(args, args->words[i], arg);
    return code;
}

void input_fini(struct input *input)
{
    free(input->owned);
    input->owned = NULL;
    if (input->unfinished && input->fd != STDIN_FILENO)
        close(input->fd);
    input->unfinished = false;
}

/* Parses a time in the format of strptime(), and any fraction and zone after it. `unit_ms` is the
 * length of the format's last field. Returns false if the text has another format, or the time does
 * not exist. */
static bool time_parse(const char *text, const char *format, uint64_t unit_ms, unsigned flags,
                       uint64_t *ret_ms)
{
    const time_t now = (time_t)(wall_clock_ms() / 1000);
    struct tm fields, zone = {0};
    uint64_t fraction_ms = 0;

    /* A time without a date means today. */
    localtime_r(&now, &fields);
    fields = (struct tm){.tm_year = fields.tm_year,
                         .tm_mon = fields.tm_mon,
                         .tm_mday = fields.tm_mday,
                         .tm_isdst = -1};

    const char *end = strptime(text, format, &fields);

    /* Only seconds can have a fraction. Each digit is worth a tenth of the previous one, so
     * `unit_ms` becomes 0 beyond the milliseconds. */
    if (end != NULL && *end == '.' && unit_ms == 1000)
        for (end++; *end >= '0' && *end <= '9'; end++) {
            unit_ms /= 10;
            fraction_ms += unit_ms * (uint64_t)(*end - '0');
        }

    /* Whatever follows must be a zone. A text that did not match is refused below. */
    bool local = end == NULL || *end == '\0';
    if (!local)
        end = strptime(end, strcmp(end, " UTC") == 0 ? " UTC" : " %z", &zone);

    /* The conversion would turn February 30 into March, and move an hour that summer time skips.
     * Such a time is refused. */
    const struct tm given = fields;
    time_t seconds = local ? mktime(&fields) : timegm(&fields) - zone.tm_gmtoff;
    if (end == NULL || *end != '\0' || seconds < 0 || fields.tm_mday != given.tm_mday ||
        fields.tm_hour != given.tm_hour)
        return false;

    /* As the end of a period, a day or a minute is included up to its last millisecond. */
    bool last = (flags & INPUT_TIME_LAST) != 0 && unit_ms > 0;
    *ret_ms = (uint64_t)seconds * 1000 + fraction_ms + (last ? unit_ms - 1 : 0);
    return true;
}

bool input_time(const struct args *args, const char *name, unsigned flags, uint64_t *ret_ms)
{
    static const struct {
        const char *format;
        uint32_t unit_ms;
    } forms[] = {{"%F", 86400000}, {"%F %R", 60000}, {"%FT%R", 60000}, {"%R", 60000},
                 {"%F %T", 1000},  {"%FT%T", 1000},  {"%T", 1000}};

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

    for (size_t i = 0; i < KHO_COUNT_OF(forms); i++)
        if (time_parse(text, forms[i].format, forms[i].unit_ms, flags, ret_ms))
            return true;
    return args_fail(args,
                     "--%s takes a time such as 2026-01-31 or '2026-01-31 12:00', which is local "
                     "unless UTC or a zone such as +07:00 follows, not '%s'",
                     name, text);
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
