/* lines.c: see lines.h. The buffer holds the text up to the next LF, which CRs may divide into
 * several lines. */
#include <internal/program/lines.h>

#include <stdlib.h>
#include <string.h>

#define BYTE_ORDER_MARK "\xEF\xBB\xBF"

bool line_reader_next(struct line_reader *reader)
{
    reader->follows_cr = reader->rest != reader->end;
    if (!reader->follows_cr) {
        ssize_t len = getline(&reader->buffer, &reader->capacity, reader->in);
        if (len <= 0)
            return false;
        reader->rest = reader->buffer;
        reader->end = reader->buffer + len;
        reader->has_lf |= reader->end[-1] == '\n';
    }

    char *line = reader->rest, *line_end = line;
    while (line_end < reader->end && *line_end != '\r' && *line_end != '\n')
        line_end++;
    size_t terminator_len = strncmp(line_end, "\r\n", 2) == 0 ? 2 : line_end < reader->end;
    reader->rest = line_end + terminator_len;
    *line_end = '\0';

    if (strncmp(line, BYTE_ORDER_MARK, strlen(BYTE_ORDER_MARK)) == 0)
        line += strlen(BYTE_ORDER_MARK);
    reader->text = line;
    reader->has_nul = line + strlen(line) != line_end;

    /* A CR that no text follows, as in CR CR LF, divides nothing. */
    bool continues_line = reader->follows_cr && reader->has_lf;
    reader->number += !continues_line;
    reader->problem = NULL;
    if (reader->has_nul)
        reader->problem =
            "this is not a line of text, because it has a zero byte; save the file as UTF-8";
    else if (continues_line && *line != '\0')
        reader->problem = "the line has a carriage return inside it; remove that character, or end "
                          "all lines in the same way";
    return true;
}

void line_reader_fini(struct line_reader *reader)
{
    free(reader->buffer);
}
