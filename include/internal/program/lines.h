/* lines.h: reads the text files that people write: configuration files, policies, access keys and
 * lists of keys. All of them are divided into lines in the same way, whichever editor or
 * spreadsheet has saved them.
 *
 * A line ends with LF, CRLF or CR, and the last one needs no end. A UTF-8 byte order mark at the
 * start of a line is no part of it. It may begin any line, because files can be concatenated.
 *
 * In a file that has LFs, a lone CR is more likely a stray character than the end of a line. The
 * text after it is returned separately, under the same number and with a `problem`.
 *
 * A line has at most LINE_BYTES_MAX bytes. A longer one has a `problem` too, and ends the reading.
 */
#ifndef KHO_INTERNAL_PROGRAM_LINES_H
#define KHO_INTERNAL_PROGRAM_LINES_H

#include <stdbool.h>
#include <stdio.h>

enum { LINE_BYTES_MAX = 64 << 10 };

struct line_reader {
    FILE *in; /* borrowed; the caller sets it, and zeroes the rest */

    /* The current line, without its end. The caller may modify it until the next call. */
    char *text;
    int number;          /* counts from 1 */
    const char *problem; /* why `text` may not be the line that its author sees, or NULL */

    /* Private. */
    char *buffer, *rest, *end;
    bool too_long;
    bool has_lf; /* the file has had an LF, up to `end` */
};

/* Reads the next line. Returns false if there is none. If ferror() is then true, the file could not
 * be read to its end, and errno has the cause. */
bool line_reader_next(struct line_reader *reader);
void line_reader_fini(struct line_reader *reader);

#endif
