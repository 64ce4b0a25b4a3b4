/* help.h: prints the help of commands, and suggests a name for a mistyped one. */
#ifndef KHO_INTERNAL_PROGRAM_HELP_H
#define KHO_INTERNAL_PROGRAM_HELP_H

#include <stdio.h>

#include <internal/program/args.h>

/* The width that help texts and tables must fit in. */
enum { PRINT_COLUMNS = 80 };
/* Prints one paragraph and a newline, breaking lines at spaces. `column` is the number of
 * characters already on the first line, and further lines are indented by `indent`. */
void print_wrapped(FILE *file, size_t column, size_t indent, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

/* Prints one entry of a list: `term`, and `text` wrapped in a second column at `column`. */
void help_print_entry(FILE *file, const char *term, const char *text, size_t column);
/* Prints text on stdout, wrapping each of its lines. A line of the form "TERM\tTEXT" is printed as
 * an entry of a list. */
void help_print_text(const char *text);
void help_print_option(const struct option_spec *spec);
void help_print_options(const char *title, const struct option_spec *specs);
void help_print_command(const struct program *program, const struct command *command);

/* The state of a search for the name closest to what the user typed. Zero it, then set `typed`. */
struct suggestion {
    const char *typed;
    const char *best; /* the closest name so far, or NULL if none is close enough */
    size_t distance;  /* the edit distance of `best` */
};
/* Makes `name` the suggestion if `spelling` is close to what was typed, and closer than all earlier
 * ones. `spelling` is the name itself or a part of it. `name` is borrowed. */
void suggestion_consider(struct suggestion *suggestion, const char *spelling, const char *name);

#endif
