/* print.c: see print.h. All output goes through stdio. The stream remembers a failed write, and
 * print_flush() reports it once. */
#include "client/tools/cli/output/print.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/program/printable.h>

/* The errno of the first failed write to stdout, saved because later calls overwrite errno. */
static int stdout_errno;

enum { MESSAGE_MAX = 4096 };

/* What print_finish() reports. */
static struct {
    FILE *stream;   /* where the JSON is printed; NULL without --json */
    json_t *result; /* the command's JSON result, or NULL if it has set none */
    bool pretty;
    bool record_failed;        /* an output line already shows a record's error code */
    int status;                /* the status of the most serious report_error(), or 0 */
    char message[MESSAGE_MAX]; /* the text of that error or, if there is none, of the last
                                  report_message() */
    char denial[MESSAGE_MAX];  /* see print_set_denial() */
    char limit[MESSAGE_MAX];   /* see print_set_limit() */
    uint64_t listed;           /* see print_set_listed() */
} final_report;

void print_set_error(int status, const char *message)
{
    int before = exit_code_for_status(final_report.status);
    if (more_serious_exit_code(before, exit_code_for_status(status)) == before &&
        final_report.status != 0)
        return;
    final_report.status = status;
    snprintf(final_report.message, sizeof final_report.message, "%s", message);
}

__attribute__((format(printf, 2, 0))) static void report_va(int status, const char *format,
                                                            va_list list)
{
    char message[MESSAGE_MAX], *whole;
    va_list copy;
    va_copy(copy, list);
    vsnprintf(message, sizeof message, format, copy);
    va_end(copy);
    print_set_error(status, message);
    if (fflush(stdout) != 0 && stdout_errno == 0)
        stdout_errno = errno;

    /* Only a lack of memory cuts the printed message. */
    if (vasprintf(&whole, format, list) < 0)
        whole = NULL;
    char *text = whole != NULL ? whole : message;
    make_printable(text, "\n");
    fprintf(stderr, "kho: %s\n", text);
    free(whole);
}

void report_message(const char *format, ...)
{
    va_list list;
    va_start(list, format);
    report_va(0, format, list);
    va_end(list);
}

int report_error(int status, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    report_va(status, format, list);
    va_end(list);
    return exit_code_for_status(status);
}

void report_lines(const char *lines)
{
    for (const char *end; (end = strchr(lines, '\n')) != NULL; lines = end + 1)
        report_message("%.*s", (int)(end - lines), lines);
}

int report_failure(const struct ops_error *error)
{
    int code = report_error(error->status, "%s", error->message);
    report_lines(error->details);
    return code;
}

int report_no_collection(const char *name)
{
    struct ops_error error;
    ops_no_collection(&error, name);
    return report_failure(&error);
}

void exit_out_of_memory(void)
{
    report_message("out of memory");
    /* Write the JSON error directly, because print_finish() would need memory. */
    if (final_report.stream != NULL)
        fputs("{\"code\":\"ENOMEM\",\"message\":\"out of memory\"}\n", final_report.stream);
    exit(EXIT_OTHER);
}

int more_serious_exit_code(int a, int b)
{
    static const int order[] = {EXIT_DAMAGE,  EXIT_IN_DOUBT,  EXIT_UNAVAILABLE, EXIT_DENIED,
                                EXIT_OTHER,   EXIT_DEGRADED,  EXIT_USAGE,       EXIT_NO_TARGET,
                                EXIT_CHANGED, EXIT_NO_RECORD, EXIT_OPEN};
    for (size_t i = 0; i < sizeof order / sizeof order[0]; i++)
        if (a == order[i] || b == order[i])
            return order[i];
    return EXIT_OK;
}

void print_bytes(const void *bytes, size_t len)
{
    if (len > 0 && fwrite(bytes, 1, len, stdout) < len && stdout_errno == 0)
        stdout_errno = errno;
}

static bool reader_is_gone(void)
{
    struct pollfd out = {.fd = STDOUT_FILENO, .events = POLLOUT};
    return poll(&out, 1, 0) > 0 && (out.revents & (POLLERR | POLLHUP)) != 0;
}

bool print_flush(void)
{
    static bool reported;
    errno = 0;
    if (fflush(stdout) == 0 && !ferror(stdout))
        return true;

    /* errno stays 0 if an earlier printf() failed and left nothing to flush. */
    if (stdout_errno == 0)
        stdout_errno = errno;
    if (stdout_errno == EPIPE || (stdout_errno == 0 && reader_is_gone())) {
        /* The reader has closed the pipe (as `head` does), so exit silently, like other Unix tools.
         */
        signal(SIGPIPE, SIG_DFL);
        raise(SIGPIPE);
    }

    if (!reported)
        report_message("cannot write to standard output%s%s", stdout_errno != 0 ? ": " : "",
                       stdout_errno != 0 ? strerror(stdout_errno) : "");
    reported = true;
    return false;
}

static void write_json(FILE *file, json_t *json, bool pretty)
{
    json_dumpf(json, file, pretty ? JSON_INDENT(2) : JSON_COMPACT);
    fputc('\n', file);
    json_decref(json);
}

void print_json_line(json_t *json)
{
    const char *code = json_string_value(json_object_get(abort_if_null(json), "code"));
    final_report.record_failed |= code != NULL && strcmp(code, "OK") != 0;
    write_json(stdout, json, false);
}

void print_json_result(json_t *json, bool pretty)
{
    json_decref(final_report.result);
    final_report.result = abort_if_null(json);
    final_report.pretty = pretty;
}

void print_json_member(const char *name, json_t *value)
{
    if (final_report.result != NULL)
        json_object_set(final_report.result, name, value);
    json_decref(value);
}

void print_set_json_stream(FILE *file)
{
    final_report.stream = file;
}

/* Returns the status to report for a command that exits with `code`. */
static int final_status(int code)
{
    static const int defaults[] = {[EXIT_NO_RECORD] = KHO_ENOTFOUND,
                                   [EXIT_USAGE] = OPS_EUSAGE,
                                   [EXIT_UNAVAILABLE] = KHO_EUNAVAILABLE,
                                   [EXIT_IN_DOUBT] = KHO_EINDOUBT,
                                   [EXIT_DAMAGE] = KHO_EDAMAGED,
                                   [EXIT_OTHER] = OPS_EFAILED,
                                   [EXIT_NO_TARGET] = KHO_ENOCOLLECTION,
                                   [EXIT_DEGRADED] = OPS_EUNHEALTHY,
                                   [EXIT_CHANGED] = KHO_ECHANGED,
                                   [EXIT_DENIED] = KHO_EDENIED,
                                   [EXIT_OPEN] = OPS_EOPEN};
    return code != EXIT_OK && final_report.status != 0 ? final_report.status : defaults[code];
}

void print_set_denial(const char *denial)
{
    if (denial != NULL)
        snprintf(final_report.denial, sizeof final_report.denial, "%s", denial);
}

void print_set_limit(const struct kho_limit *limit)
{
    char operations[32] = "", bytes[32] = "";
    if (limit->operations != 0)
        snprintf(operations, sizeof operations, " --ops %llu",
                 (unsigned long long)limit->operations);
    if (limit->bytes != 0)
        snprintf(bytes, sizeof bytes, " --bytes %llu", (unsigned long long)limit->bytes);
    snprintf(
        final_report.limit, sizeof final_report.limit,
        "the nodes may have paused service '%s' for its rate limit ('kho limit set %s%s%s'); send "
        "less, or ask an admin to raise the limit",
        limit->service, limit->service, operations, bytes);
}

void print_set_listed(uint64_t digest)
{
    final_report.listed = digest;
}

/* Returns the saved text about a denial or a rate limit if it can explain `code`, else "". */
static const char *final_detail(int code)
{
    if (code == EXIT_DENIED)
        return final_report.denial;
    return code == EXIT_UNAVAILABLE || code == EXIT_IN_DOUBT ? final_report.limit : "";
}

void print_finish(int code)
{
    const char *detail = final_detail(code);
    if (detail[0] != '\0')
        fprintf(stderr, "kho: %s\n", detail);

    /* The lines of failed records have their own codes, so they need no further error object. */
    bool has_error = code != EXIT_OK && (final_report.status != 0 || !final_report.record_failed);
    if (final_report.stream != NULL && (final_report.result != NULL || has_error)) {
        json_t *json =
            abort_if_null(json_pack("{s:s}", "code", status_code_name(final_status(code))));
        if (code != EXIT_OK)
            json_object_set_new(json, "message", message_json(final_report.message));
        if (detail[0] != '\0')
            json_object_set_new(json, "detail", message_json(detail));
        if (code != EXIT_OK && final_report.listed != 0)
            json_object_set_new(json, "listed", json_sprintf("%016" PRIx64, final_report.listed));
        if (final_report.result != NULL)
            json_object_update(json, final_report.result);
        write_json(final_report.stream, json, final_report.pretty);
    }

    json_decref(final_report.result);
    final_report.result = NULL;
}
