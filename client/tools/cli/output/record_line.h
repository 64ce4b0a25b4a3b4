/* record_line.h: the JSON line of a record that was read, for commands that print millions of them.
 *
 * A line has the same bytes as Jansson prints for result_json() (record_json.h). Building and
 * printing a tree costs several times as much as receiving the record. */
#ifndef KHO_CLIENT_TOOLS_CLI_OUTPUT_RECORD_LINE_H
#define KHO_CLIENT_TOOLS_CLI_OUTPUT_RECORD_LINE_H

#include <kho/kho.h>

enum record_line_form {
    RECORD_LINE_LISTED, /* the members of result_json() */
    /* Also "deleted", and then the member of result_json_add_value(). A deleted record has no
     * length, hash or value. */
    RECORD_LINE_CHANGE
};

/* Prints the line of a record whose status is 0, with print_bytes(). */
void record_line_print(const struct kho_result *result, enum record_line_form form);

#endif
