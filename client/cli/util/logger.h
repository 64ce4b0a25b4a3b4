/* notice.h: the lines of a command that runs for long, for the service manager's journal or a file:
 * time, level and sentence on stderr; with --json an object a line on stdout. */
#ifndef KHO_CLI_NOTICE_H
#define KHO_CLI_NOTICE_H

#include <stdbool.h>

#include <jansson.h>

enum notice_level { NOTICE_INFO, NOTICE_WARNING, NOTICE_ERROR };

/* How all that follow are written. */
void notice_open(bool json);
/* `event` names the kind of line for programs, `facts` are its members (taken over; NULL: none);
 * the sentence is for people, and among the members too. */
void notice(enum notice_level level, const char *event, json_t *facts, const char *sentence, ...)
    __attribute__((format(printf, 4, 5)));

#endif
