/* print.h: the output of the commands: messages, errors and the JSON result. */
#ifndef KHO_CLIENT_TOOLS_CLI_OUTPUT_PRINT_H
#define KHO_CLIENT_TOOLS_CLI_OUTPUT_PRINT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>

#include <internal/api/admin.h>
#include <internal/program/help.h>
#include <jansson.h>

#include "client/tools/ops/base/error.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/program/exit_code.h"
#include "client/tools/program/json.h"

/* Prints "kho: MESSAGE" and a newline on stderr. If the command fails without calling
 * report_error(), its last message becomes the JSON error, with a code derived from the exit code.
 * Usage errors rely on this. */
void report_message(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* Like report_message(), for a failure with a known status, which becomes the "code" of the JSON
 * output. If it is called several times, the JSON output reports the failure with the most serious
 * exit code, and the earliest among equals. Returns exit_code_for_status(status). */
int report_error(int status, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Like report_error(), for the failure of an operation. It also prints the details. */
int report_failure(const struct ops_error *error);
/* Calls report_message() for each line. Every line must end with a newline. */
void report_lines(const char *lines);
/* Records a failure for the JSON output as report_error() does, but prints nothing. Use it if the
 * command's output already shows the failure. */
void print_set_error(int status, const char *message);
/* Prints that the collection does not exist, and returns EXIT_NO_TARGET. */
int report_no_collection(const char *name);

/* Returns the more serious of two exit codes. From most to least serious, they are: damage, in
 * doubt, unavailable, denied, other, degraded, usage, no such collection or node, a false
 * condition, no such record or grant, an open receipt. */
int more_serious_exit_code(int a, int b);

/* Writes to stdout, and remembers the first failure for print_flush(). */
void print_bytes(const void *bytes, size_t len);
/* Flushes stdout. If the reader has closed the pipe, it ends the process with SIGPIPE. After any
 * other error it returns false, and prints the error the first time. */
bool print_flush(void);

/* Sets the command's JSON result, an object of which it takes ownership. print_finish() adds "code"
 * and prints it, indented if `pretty` is set. */
void print_json_result(json_t *json, bool pretty);
/* Adds a member to the JSON result, if the command has set one. Takes ownership of `value`. */
void print_json_member(const char *name, json_t *value);
/* Prints a JSON object on one line of stdout at once. Takes ownership of `json`. */
void print_json_line(json_t *json);
/* Selects the stream on which print_finish() prints JSON. With NULL, the default, it prints none.
 */
void print_set_json_stream(FILE *file);
/* Ends the output of a command that exits with `code`. If a denial or a rate limit can explain the
 * code, it says so on stderr. With --json it prints the result or the error as one object with a
 * "code". A command without a result gets no such object if it succeeded, or if the only failures
 * are those of records, whose lines have their own codes. */
void print_finish(int code);
/* Records the text of kho_denial(), which print_finish() adds if the exit code is EXIT_DENIED. NULL
 * is ignored. */
void print_set_denial(const char *denial);
/* Records the service's rate limit. print_finish() mentions it as a possible cause of timeouts. */
void print_set_limit(const struct kho_limit *limit);
/* Records the digest of the keys that the command has listed (consent.h), or 0. After a failure,
 * print_finish() adds it to the JSON. */
void print_set_listed(uint64_t digest);
/* Reports that an allocation has failed, and ends the process with EXIT_OTHER. */
void exit_out_of_memory(void);

#endif
