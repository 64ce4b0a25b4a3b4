/* terminal.h: colours, and output that replaces the whole screen. */
#ifndef KHO_CLIENT_CLI_OUTPUT_TERMINAL_H
#define KHO_CLIENT_CLI_OUTPUT_TERMINAL_H

#include <stdbool.h>
#include <stdio.h>

/* Returns true if the stream is a terminal, NO_COLOR is not set and TERM is not "dumb". */
bool print_colored(FILE *file);

/* Collects what is printed on stdout, until print_screen_end() replaces the terminal's content with
 * as much of it as fits above one last line. That function returns false if it omitted lines. */
void print_screen_begin(void);
bool print_screen_end(void);

#endif
