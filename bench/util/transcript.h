/* transcript.h: keeps what a benchmark prints on stderr, so that its reports have every warning and
 * error that the terminal shows. That includes the messages of processes that it forks later. */
#ifndef KHO_BENCH_UTIL_TRANSCRIPT_H
#define KHO_BENCH_UTIL_TRANSCRIPT_H

#include <jansson.h>

/* Starts the transcript, which lasts until the program exits. Call it once, before any thread
 * starts. Returns 0, or -1 after a message on stderr. */
int transcript_start(void);

/* Returns a new array with a string for each line so far, or NULL if there is no transcript. */
json_t *transcript_lines(void);

#endif
