/* terminal.c: see terminal.h. */
#include "client/tools/cli/output/terminal.h"

#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "client/tools/cli/output/print.h"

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
