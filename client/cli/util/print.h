/* print.h: the output of the commands: messages, errors, tables, keys, numbers and JSON. */
#ifndef KHO_CLIENT_CLI_UTIL_PRINT_H
#define KHO_CLIENT_CLI_UTIL_PRINT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <jansson.h>
#include <kho/admin.h>

/* Prints "kho: MESSAGE" and a newline on stderr. If the command fails without calling
 * report_error(), its last message becomes the JSON error, with a code derived from the exit code.
 * Usage errors rely on this. */
void report_message(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* Like report_message(), for a failure with a known status, which becomes the "code" of the JSON
 * output. If it is called several times, the JSON output reports the failure with the most serious
 * exit code, and the earliest among equals. Returns exit_code_for_status(status). */
int report_error(int status, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Records a failure for the JSON output as report_error() does, but prints nothing. Use it if the
 * command's output already shows the failure. */
void print_set_error(int status, const char *message);
/* Prints that the collection or the node does not exist, and returns EXIT_NO_TARGET. */
int report_no_collection(const char *name);
int report_no_node(const char *name);

/* Statuses that only the CLI produces. They do not overlap with kho/error.h or -errno. */
enum cli_error {
    CLI_EUSAGE = -2001,     /* the command line is invalid */
    CLI_ENONODE = -2002,    /* there is no node of that name */
    CLI_ENOLOCAL = -2003,   /* the directory holds no local cluster */
    CLI_EUNHEALTHY = -2004, /* the cluster is degraded, or a node has a condition */
    CLI_EOPEN = -2011,      /* a receipt is still open */
    CLI_EFAILED = -2005     /* a failure without a more specific code */
};
/* Like kho_strerror(), but names the `kho` commands that help if a collection is missing. */
const char *cli_strerror(int status);
/* Returns the stable name of a status, such as "OK", "ENOTFOUND" or "EACCES". */
const char *status_code_name(int status);
/* Returns the exit code for a status: 0, a code of kho/error.h, an enum cli_error or -errno. */
int exit_code_for_status(int status);
/* Returns the more serious of two exit codes. The order is: damage, in doubt, unavailable, denied,
 * other, degraded, usage, no such collection or node, a false condition, no such record or
 * grant. */
int more_serious_exit_code(int a, int b);

/* Returns true if the stream is a terminal, NO_COLOR is not set and TERM is not "dumb". */
bool print_colored(FILE *file);

/* Collects what is printed on stdout, until print_screen_end() replaces the terminal's content with
 * as much of it as fits above one last line. That function returns false if it omitted lines. */
void print_screen_begin(void);
bool print_screen_end(void);

/* The width that help texts and tables must fit in. */
enum { PRINT_COLUMNS = 80 };
/* Prints one paragraph and a newline, breaking lines at spaces. `column` is the number of
 * characters already on the first line, and further lines are indented by `indent`. */
void print_wrapped(FILE *file, size_t column, size_t indent, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

/* Writes to stdout, and remembers the first failure for print_flush(). */
void print_bytes(const void *bytes, size_t len);
/* Flushes stdout. If the reader has closed the pipe, it ends the process with SIGPIPE. Returns
 * false after printing any other error. */
bool print_flush(void);

/* A buffer for the printable form of a key or of other bytes. */
enum { KEY_TEXT_MAX = 3 * 1024 + 1 };
struct key_text {
    char text[KEY_TEXT_MAX];
};
/* Formats bytes reversibly. If they are printable UTF-8 text, only '%' is escaped, as %25.
 * Otherwise every byte is escaped as %XX, except letters, digits, '_', '.' and a '-' that is not
 * the first byte. */
const char *bytes_escape(const void *bytes, size_t len, struct key_text *text);
/* Like bytes_escape(), but a key of 16 bytes that is not text is formatted as a UUID. So that no
 * two keys look the same, a text key that looks like a UUID gets %2D for its first hyphen. */
const char *key_escape(const void *key, size_t len, struct key_text *text);

enum { UUID_SIZE = 16, UUID_TEXT_LEN = 36 };
/* Formats UUID_SIZE bytes, in order, as lower-case hex digits in groups of 8-4-4-4-12. */
const char *uuid_format(const uint8_t *bytes, struct key_text *text);
/* Parses that form, in either case, into UUID_SIZE bytes. Returns false for any other text. */
bool uuid_parse(const char *text, uint8_t *ret_bytes);
/* Formats a key as one shell word. Sets *ret_escaped if the word needs --escaped. */
const char *key_shell_word(const void *key, size_t len, struct key_text *text, bool *ret_escaped);
/* Reverses key_escape(). Returns the key's length, -EINVAL if a '%' lacks its two hex digits, or
 * -E2BIG if the key has more than `max` bytes. */
int key_unescape(const char *text, uint8_t *to, size_t max);

/* A buffer for a formatted number, duration or version. */
struct small_text {
    char text[48];
};
const char *human_bytes(uint64_t bytes, struct small_text *text); /* "12.3 MiB" */
const char *human_count(uint64_t count, struct small_text *text); /* "63,666" */

/* Returns the ending of a regular noun that follows `count`. */
static inline const char *plural(uint64_t count)
{
    return count == 1 ? "" : "s";
}

const char *human_seconds(double seconds, struct small_text *text); /* "1 h 02 min", "3 d 04 h" */
/* Formats a version: "1789569971234567890-1a2b3c4d". */
const char *version_text(struct kho_version version, struct small_text *text);
/* Reverses version_text(). Returns false for any other text. */
bool version_parse(const char *text, struct kho_version *ret_version);
/* Formats the time of a write, according to the nodes' clocks: "2026-01-31 12:00:00". */
const char *version_time(struct kho_version version, struct small_text *text);
/* Formats milliseconds since 1970 as a local time: "12:00", or "2026-01-31 12:00:00". */
const char *clock_time(uint64_t at_ms, bool in_full, struct small_text *text);
/* Writes 2 * len hex digits and a NUL to `to`. */
void hex_encode(const uint8_t *bytes, size_t len, char *to);
/* Returns false unless the text is exactly 2 * len hex digits. */
bool hex_decode(const char *text, uint8_t *to, size_t len);

/* An aligned table. A column whose title begins with '>' is right-aligned. A table wider than
 * PRINT_COLUMNS is printed in several parts, one below the other. Each part repeats the first
 * column if that is left-aligned, because it then names the row. */
enum { TABLE_COLUMNS_MAX = 16 };
enum table_mark { MARK_NONE, MARK_GOOD, MARK_BAD };
struct table_cell {
    char *text;
    enum table_mark mark;
};
struct table {
    const char *titles[TABLE_COLUMNS_MAX];
    size_t columns;
    struct table_cell *cells;
    size_t count, capacity;
};
void table_init(struct table *table, const char *const *titles, size_t columns);
void table_fini(struct table *table);
/* Adds the next cell, row by row. The text is copied. */
void table_add(struct table *table, const char *text);
void table_add_marked(struct table *table, const char *text, enum table_mark mark);
void table_addf(struct table *table, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Adds `part` as a percentage of `total`, or "-" if `total` is 0. */
void table_add_percent(struct table *table, uint64_t part, uint64_t total);
void table_print(const struct table *table);

/* Sets the command's JSON result, an object of which it takes ownership. print_finish() adds "code"
 * and prints it, indented if `pretty` is set. */
void print_json_result(json_t *json, bool pretty);
/* Adds a member to the JSON result, if the command has set one. Takes ownership of `value`. */
void print_json_member(const char *name, json_t *value);
/* Prints the object of one record immediately, on one line. Takes ownership of it. */
void print_json_line(json_t *json);
/* Selects the stream on which print_finish() prints JSON. With NULL, the default, it prints none.
 */
void print_set_json_stream(FILE *file);
/* Ends the output of a command that exits with `code`. With --json it prints the result or the
 * error as one object with a "code". It prints nothing if a command without a result succeeded, or
 * if the only failures are those of records, whose lines have their own codes. */
void print_finish(int code);
/* Records the text of kho_denial(), which print_finish() adds if the exit code is EXIT_DENIED. NULL
 * is ignored. */
void print_set_denial(const char *denial);
/* Records the service's rate limit, which print_finish() adds if the command may have timed out. */
void print_set_limit(const struct kho_limit *limit);
/* Returns one record's result: its code, key, version, hash and length. If `is_write` is set, it
 * adds the outcome, and the token of a write in doubt. */
json_t *result_json(const struct kho_result *result, bool is_write);
/* Adds the record's value: as "value" if it is text, and otherwise as "value_hex". */
void result_json_add_value(json_t *json, const struct kho_result *result);
/* Returns a JSON string. Bytes that are not valid UTF-8 are escaped as by bytes_escape(). */
json_t *text_json(const void *bytes, size_t len);
/* Returns a message for people as a JSON string. Only the bytes that are not valid UTF-8 are
 * escaped, as %XX, so that the rest stays readable. */
json_t *message_json(const char *message);
/* Returns `memory`. If an allocation has failed and it is NULL, ends the process with
 * EXIT_OTHER. */
void *exit_if_null(void *memory);

#endif
