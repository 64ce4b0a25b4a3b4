/* format_lines.c: plain lines. Each line is a record, even if it is empty. The terminator (LF, CRLF
 * or CR) is not part of the value, and the last line may lack it. The key is the file name, a colon
 * and the line number from 1, such as "notes.txt:17". */
#include "client/tools/ops/format/format.h"

#include <stdio.h>

#include <kho/error.h>

static bool lines_scan(struct splitter *s)
{
    return splitter_line(s, &(size_t){0}, &s->value_end);
}

static int lines_key(struct splitter *s, struct format_record *record)
{
    int len = snprintf((char *)s->key, sizeof s->key, "%s:%llu", s->options.source,
                       (unsigned long long)record->line);
    if (len < 0 || (size_t)len >= sizeof s->key)
        return splitter_fail(s, record->line, KHO_EKEYSIZE,
                             "the file's name is too long to be part of a key; import it from its "
                             "own directory");
    return splitter_set_key(s, record, s->key, (size_t)len);
}

const struct format format_lines = {
    .name = "lines",
    .suffixes = ".txt .log .lines",
    .separator = "\n",
    .no_fields_reason =
        "plain lines have no fields; their keys are the file's name and the line number",
    .scan = lines_scan,
    .key = lines_key,
};
