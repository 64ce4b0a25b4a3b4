/* frames.h: prints the stack trace of a dying process and resolves its addresses to names. */
#ifndef KHO_TESTS_SIM_HUNT_FRAMES_H
#define KHO_TESTS_SIM_HUNT_FRAMES_H

#include <stddef.h>

/* Prints the caller's stack trace to stderr. It may be called from a signal handler. */
void frames_print(void);
/* Replaces the stack trace in `text`, a string in a buffer of `size` bytes, with function names and
 * source locations. It omits the frames of libraries and of the abort handler. Without addr2line
 * (binutils), the text stays unchanged. */
void frames_resolve(char *text, size_t size);

#endif
