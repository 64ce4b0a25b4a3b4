/* lines.h: reads the text files that people write: configuration files, policies, access keys and
 * lists of keys. All of them are divided into lines in the same way, whichever editor or
 * spreadsheet has saved them.
 *
 * A line ends with LF, CRLF or CR, and the last one needs no end. A UTF-8 byte order mark at the
 * start of a line is no part of it. It may begin any line, because files can be concatenated. */
#ifndef KHO_INTERNAL_PROGRAM_LINES_H
#define KHO_INTERNAL_PROGRAM_LINES_H

#include <stdbool.h>
#include <stdio.h>

struct line_reader {
    FILE *in; /* borrowed; the caller sets it, and zeroes the rest */

    /* The current line, without its end. The caller may modify it until the next call. */
    char *text;
    int number;   /* counts from 1 */
    bool has_nul; /* `text` is cut short by a zero byte, so the caller must refuse the line */

    /* Private. */
    char *buffer, *rest, *end;
    size_t capacity;
};

/* Describes a line with `has_nul`, for an error message. */
#define LINE_HAS_NUL                                                                               \
    "this is not a line of text, because it has a zero byte; save the file as UTF-8"

/* Reads the next line. Returns false if there is none. Unless feof() is then true, the file could
 * not be read to its end, and errno has the cause. */
bool line_reader_next(struct line_reader *reader);
void line_reader_fini(struct line_reader *reader);

#endif
