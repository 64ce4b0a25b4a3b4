/* lines.c: see lines.h. The buffer holds the text up to the next LF, which CRs may divide into
 * several lines. If no LF comes, it holds about LINE_BYTES_MAX bytes of whole lines. */
#include <internal/program/lines.h>

#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>

#define BYTE_ORDER_MARK "\xEF\xBB\xBF"

/* Refills the buffer. Returns false at the end of the file, or if it cannot be read. */
static bool refill(struct line_reader *reader)
{
    if (reader->buffer == NULL)
        reader->buffer = malloc(2 * (size_t)LINE_BYTES_MAX + sizeof "\r\n");
    KHO_ASSERT(reader->buffer != NULL);

    char *at = reader->buffer, *line = at;
    for (int c; (c = getc_unlocked(reader->in)) != EOF;) {
        if (c != '\n' && at == line && at - reader->buffer >= LINE_BYTES_MAX) {
            ungetc(c, reader->in);
            break;
        }
        reader->too_long = c != '\r' && c != '\n' && at - line == LINE_BYTES_MAX;
        if (reader->too_long) {
            at = line + 1; /* Its first byte stands for the line. */
            break;
        }

        *at++ = (char)c;
        line = c == '\r' ? at : line;
        reader->has_lf |= c == '\n';
        if (c == '\n')
            break;
    }

    *at = '\0';
    reader->rest = reader->buffer;
    reader->end = at;
    return at > reader->buffer;
}

bool line_reader_next(struct line_reader *reader)
{
    const bool follows_cr = reader->rest != reader->end;
    if (!follows_cr && (reader->too_long || !refill(reader)))
        return false;

    char *line = reader->rest, *line_end = line;
    while (line_end < reader->end && *line_end != '\r' && *line_end != '\n')
        line_end++;
    size_t terminator_len = strncmp(line_end, "\r\n", 2) == 0 ? 2 : line_end < reader->end;
    reader->rest = line_end + terminator_len;
    *line_end = '\0';

    if (strncmp(line, BYTE_ORDER_MARK, strlen(BYTE_ORDER_MARK)) == 0)
        line += strlen(BYTE_ORDER_MARK);
    reader->text = line;

    /* A CR that no text follows, as in CR CR LF, divides nothing. */
    bool continues_line = follows_cr && reader->has_lf;
    reader->number += !continues_line;
    reader->problem = NULL;
    if (reader->too_long && terminator_len == 0)
        reader->problem = "the line exceeds the limit of 64 KiB; check that this is the right "
                          "file, or shorten the line";
    else if (line + strlen(line) != line_end)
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
