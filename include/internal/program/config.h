/* config.h: reads the configuration files of all programs.
 *
 * A file has INI syntax: "name = value" lines, at the top level or in the program's section. The
 * names are those of the options without the dashes, and a flag takes yes or no. A comment is a
 * line that starts with "#" or ";", or the text after " ;". An unknown name is an error, because a
 * mistyped limit would otherwise be ignored.
 *
 * As on the command line, two different values for one option are an error, except that a later
 * global option overrides an earlier one. In a file that the playbooks have written, any later line
 * does so, because they put the options of the inventory after their own.
 *
 * An option whose value has the form NAME=VALUE in the help is a table, which may not fit on one
 * line. Its lines do not override each other, but are joined with commas. */
#ifndef KHO_INTERNAL_PROGRAM_CONFIG_H
#define KHO_INTERNAL_PROGRAM_CONFIG_H

#include <internal/program/args.h>

struct config_format {
    const char *section;
    const char *const *command_line_only; /* the options that the file cannot set, ended by NULL */
    bool paths_start_at_file; /* FILE and DIR values are relative to the file's own directory */
    /* "arguments" lines list the positional arguments, separated by spaces. They apply if the
     * command line has none. */
    bool has_arguments;
    const char *remedy; /* what to do if the file cannot be read */
};

/* Sets the defaults of `args` from a file. If the file has errors, it reports the first one and its
 * line through args_fail(), but still applies the valid lines, except those after a line that is
 * too long. The values are checked later, by the functions that convert them. */
bool config_read(struct args *args, const char *path, const struct config_format *format);

/* Returns true if `names` contains `name`. `names` is a NULL-terminated array, or NULL. */
bool config_is_listed(const char *const *names, const char *name);

#endif
