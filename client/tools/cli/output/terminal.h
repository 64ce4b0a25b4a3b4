/* terminal.h: colours, and output that replaces the whole screen. */
#ifndef KHO_CLIENT_TOOLS_CLI_OUTPUT_TERMINAL_H
#define KHO_CLIENT_TOOLS_CLI_OUTPUT_TERMINAL_H

#include <stdbool.h>
#include <stdio.h>

/* Returns true if the stream is a terminal, NO_COLOR is not set and TERM is not "dumb". */
bool print_colored(FILE *file);

/* print_screen_begin() starts to buffer stdout. print_screen_end() clears the terminal, prints what
 * fits above the last row, and returns false if it had to omit lines. */
void print_screen_begin(void);
bool print_screen_end(void);

#endif
