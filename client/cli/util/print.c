/* print.c: see print.h. All output goes through stdio. The stream remembers a failed write, and
 * print_flush() reports it once. This file also maps every status to its exit code and JSON
 * code. */
#include "client/cli/util/print.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/units.h>

#include "client/cli/util/command.h"

/* The errno of the first failed write to stdout, saved because later calls overwrite errno. */
static int stdout_errno;

enum { MESSAGE_MAX = 4096 };

/* What print_finish() reports. */
static struct {
    FILE *stream;   /* NULL without --json */
    json_t *result; /* NULL if the command has set none */
    bool pretty;
    bool record_failed;        /* a line with a record's own error code was printed */
    int status;                /* of the most serious report_error(), or 0 */
    char message[MESSAGE_MAX]; /* the text of that error or, if there is none, of the last
                                  report_message() */
    char denial[MESSAGE_MAX];  /* see print_set_denial() */
    char limit[MESSAGE_MAX];   /* see print_set_limit() */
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
    char message[MESSAGE_MAX];
    va_list copy;
    va_copy(copy, list);
    vsnprintf(message, sizeof message, format, copy);
    va_end(copy);
    print_set_error(status, message);
    if (fflush(stdout) != 0 && stdout_errno == 0)
        stdout_errno = errno;
    fputs("kho: ", stderr);
    vfprintf(stderr, format, list);
    fputc('\n', stderr);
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

int report_no_node(const char *name)
{
    struct ops_error error;
    ops_no_node(&error, name);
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

/* While `terminal` is set, stdout is a stream that writes to `text`. */
static struct {
    FILE *terminal;
    char *text;
    size_t len;
} screen;

void print_screen_begin(void)
{
    screen.terminal = stdout;
    stdout = abort_if_null(open_memstream(&screen.text, &screen.len));
}

/* Returns the length of the whole lines at the start of `text` that fit in `rows` rows. */
static size_t fitting_length(const char *text, size_t rows, size_t columns)
{
    size_t len = 0, width = 0;
    bool in_color = false;
    for (size_t i = 0; text[i] != '\0'; i++) {
        if (text[i] == '\n') {
            size_t needed = width == 0 ? 1 : (width + columns - 1) / columns;
            if (needed > rows)
                break;
            rows -= needed;
            len = i + 1;
            width = 0;
        } else if (in_color || text[i] == '\033') {
            in_color = text[i] != 'm';
        } else {
            width += ((unsigned char)text[i] & 0xc0) != 0x80; /* counts UTF-8 characters */
        }
    }
    return len;
}

bool print_screen_end(void)
{
    struct winsize size;
    fclose(stdout);
    stdout = screen.terminal;
    screen.terminal = NULL;
    size_t len = screen.len;
    if (ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_row > 1 && size.ws_col > 0)
        len = fitting_length(abort_if_null(screen.text), size.ws_row - 1u, size.ws_col);
    fputs("\033[H\033[2J", stdout); /* clears the screen */
    print_bytes(screen.text, len);
    free(screen.text);
    return len == screen.len;
}

bool print_colored(FILE *file)
{
    if (file == stdout && screen.terminal != NULL)
        file = screen.terminal;
    const char *no_color = getenv("NO_COLOR"), *term = getenv("TERM");
    return (no_color == NULL || *no_color == '\0') && isatty(fileno(file)) &&
           (term == NULL || strcmp(term, "dumb") != 0);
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

void table_init(struct table *table, const char *const *titles, size_t columns)
{
    *table = (struct table){.columns = columns};
    memcpy(table->titles, titles, columns * sizeof titles[0]);
}

void table_fini(struct table *table)
{
    for (size_t i = 0; i < table->count; i++)
        free(table->cells[i].text);
    free(table->cells);
}

void table_add_marked(struct table *table, const char *text, enum table_mark mark)
{
    if (table->count == table->capacity) {
        table->capacity = table->capacity == 0 ? 64 : 2 * table->capacity;
        table->cells =
            abort_if_null(realloc(table->cells, table->capacity * sizeof table->cells[0]));
    }
    table->cells[table->count++] =
        (struct table_cell){.text = abort_if_null(strdup(text)), .mark = mark};
}

void table_add(struct table *table, const char *text)
{
    table_add_marked(table, text, MARK_NONE);
}

void table_addf(struct table *table, const char *format, ...)
{
    char text[512];
    va_list list;
    va_start(list, format);
    vsnprintf(text, sizeof text, format, list);
    va_end(list);
    table_add(table, text);
}

void table_add_percent(struct table *table, uint64_t part, uint64_t total)
{
    if (total == 0)
        table_add(table, "-");
    else
        table_addf(table, "%.0f %%", (double)part * 100 / (double)total);
}

/* Returns the number of characters in UTF-8 text. */
static size_t width_of(const char *text)
{
    size_t width = 0;
    for (; *text != '\0'; text++)
        width += ((uint8_t)*text & 0xC0) != 0x80;
    return width;
}

static void print_cell(const char *text, size_t width, bool right, bool last, const char *color)
{
    size_t text_width = width_of(text);
    int pad = text_width < width ? (int)(width - text_width) : 0;
    if (right)
        printf("%*s", pad, "");
    if (color != NULL)
        printf("\033[%sm%s\033[0m", color, text);
    else
        fputs(text, stdout);
    if (!last)
        printf("%*s", (right ? 0 : pad) + 2, "");
    else
        putchar('\n');
}

static void measure_columns(const struct table *table, size_t *width)
{
    for (size_t column = 0; column < table->columns; column++) {
        const char *title = table->titles[column];
        width[column] = width_of(title) - (title[0] == '>');
        for (size_t i = column; i < table->count; i += table->columns) {
            size_t text_width = width_of(table->cells[i].text);
            if (text_width > width[column])
                width[column] = text_width;
        }
    }
}

/* Prints the columns from `first` up to but excluding `end`. If `with_name` is set, column 0
 * precedes them. */
static void print_columns(const struct table *table, const size_t *width, bool with_name,
                          size_t first, size_t end)
{
    static const char *const colors[] = {[MARK_NONE] = NULL, [MARK_GOOD] = "32", [MARK_BAD] = "31"};
    bool color = print_colored(stdout);
    /* Row 0 holds the titles. */
    for (size_t row = 0; row * table->columns <= table->count; row++) {
        for (size_t column = with_name ? 0 : first; column < end;
             column = column < first ? first : column + 1) {
            bool right = table->titles[column][0] == '>';
            const char *text = table->titles[column] + right, *style = "2";
            if (row > 0) {
                const struct table_cell *cell = &table->cells[(row - 1) * table->columns + column];
                text = cell->text;
                style = colors[cell->mark];
            }
            print_cell(text, width[column], right, column + 1 == end, color ? style : NULL);
        }
    }
}

void table_print(const struct table *table)
{
    size_t width[TABLE_COLUMNS_MAX] = {0};
    measure_columns(table, width);
    bool with_name = table->titles[0][0] != '>' && table->columns > 1;
    for (size_t first = with_name, end; first < table->columns; first = end) {
        size_t used = (with_name ? width[0] + 2 : 0) + width[first];
        /* Splitting two columns would not make a long name or key any shorter. */
        for (end = first + 1; end < table->columns &&
                              (table->columns == 2 || used + 2 + width[end] <= PRINT_COLUMNS);
             end++)
            used += 2 + width[end];
        if (first > with_name)
            putchar('\n');
        print_columns(table, width, with_name, first, end);
    }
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
    snprintf(final_report.limit, sizeof final_report.limit,
             "the nodes may have paused service '%s' for its rate limit ('kho limit %s%s%s'); send "
             "less, or ask an admin to raise the limit",
             limit->service, limit->service, operations, bytes);
}

/* Returns what else is known about the failure, or "". */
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
    bool has_error = code != EXIT_OK && (final_report.status != 0 || !final_report.record_failed);
    if (final_report.stream != NULL && (final_report.result != NULL || has_error)) {
        json_t *json =
            abort_if_null(json_pack("{s:s}", "code", status_code_name(final_status(code))));
        if (code != EXIT_OK)
            json_object_set_new(json, "message", message_json(final_report.message));
        if (detail[0] != '\0')
            json_object_set_new(json, "detail", message_json(detail));
        if (final_report.result != NULL)
            json_object_update(json, final_report.result);
        write_json(final_report.stream, json, final_report.pretty);
    }
    json_decref(final_report.result);
    final_report.result = NULL;
}

json_t *result_json(const struct kho_result *result, bool is_write)
{
    static const char *const outcomes[] = {
        [KHO_APPLIED] = "applied", [KHO_NOT_APPLIED] = "not_applied", [KHO_IN_DOUBT] = "in_doubt"};
    struct key_text key;
    struct small_text version;
    char hash[33];
    json_t *json = abort_if_null(json_object());
    json_object_set_new(json, "code", json_string(status_code_name(result->status)));
    if (result->status != 0)
        json_object_set_new(json, "message", json_string(ops_strerror(result->status)));
    if (result->detail != NULL)
        json_object_set_new(json, "detail", message_json(result->detail));
    json_object_set_new(json, "key", json_string(key_escape(result->key, result->key_len, &key)));
    if (is_write)
        json_object_set_new(json, "outcome", json_string(outcomes[result->outcome]));
    if (result->version.counter != 0) {
        json_object_set_new(json, "version", json_string(version_text(result->version, &version)));
        json_object_set_new(json, "written_ms",
                            json_integer((json_int_t)(result->version.counter >> 20)));
    }
    /* With KHO_ECHANGED, the version is the record's current one, whose value was not read. */
    if (result->version.counter != 0 && result->status != KHO_ECHANGED) {
        hex_encode(result->hash, sizeof result->hash, hash);
        json_object_set_new(json, "length", json_integer((json_int_t)result->value_len));
        json_object_set_new(json, "hash", json_string(hash));
    }
    if (result->expires_s != 0)
        json_object_set_new(json, "expires_at_ms", json_integer(result->expires_s * INT64_C(1000)));
    if (is_write && result->outcome == KHO_IN_DOUBT) {
        char token[2 * sizeof result->token.bytes + 1];
        hex_encode(result->token.bytes, sizeof result->token.bytes, token);
        json_object_set_new(json, "token", json_string(token));
    }
    return json;
}

/* Returns the value as a JSON string, or NULL if it is not text. A value with control bytes does
 * not count as text, because JSON needs six characters for each of them. */
static json_t *value_text(const struct kho_result *result)
{
    const uint8_t *bytes = result->value;
    for (size_t i = 0; i < result->value_len; i++)
        if (bytes[i] < 0x20 && bytes[i] != '\t' && bytes[i] != '\n' && bytes[i] != '\r')
            return NULL;
    return json_stringn(result->value, result->value_len);
}

void result_json_add_value(json_t *json, const struct kho_result *result)
{
    json_t *text = value_text(result);
    if (text != NULL) {
        json_object_set_new(json, "value", text);
        return;
    }
    char *hex = abort_if_null(malloc(2 * result->value_len + 1));
    hex_encode(result->value, result->value_len, hex);
    json_object_set_new(json, "value_hex", json_string(hex));
    free(hex);
}
