/* config.h: reads the configuration files of all programs.
 *
 * A file has INI syntax: "name = value" lines, at the top level or in the program's section. The
 * names are those of the options without the dashes, and a flag takes yes or no. A comment is a
 * line that starts with "#" or ";", or follows a value as setting.h allows.
 *
 * No part of a file is ignored. An unknown name is an error, and so are a second value for an
 * option, an option that breaks a rule of the command, and text after the name of a section.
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
 * no text. The values are checked later, by the functions that convert them. */
bool config_read(struct args *args, const char *path, const struct config_format *format);

/* Logs a warning for each setting that the command line overrides. After a reload, whoever has
 * edited that line would otherwise wait for its effect. */
void config_log_overridden(const struct args *args);

/* Returns true if `names` contains `name`. `names` is a NULL-terminated array, or NULL. */
bool config_is_listed(const char *const *names, const char *name);

#endif
