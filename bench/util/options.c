/* options.c: parses a command line that has only options, and converts fractional values. */
#include "bench/util/options.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/units.h>

/* Returns true for an option that says how to reach the cluster. In kho, those are global. */
static bool selects_cluster(const char *name)
{
    return strcmp(name, "cluster") == 0 || strcmp(name, "certs") == 0 ||
           strncmp(name, "etcd", strlen("etcd")) == 0;
}

/* Returns true if the latest option would discard the value that it was given before. */
static bool last_value_conflicts(const struct args *args)
{
    size_t last = args->given_count - 1;
    for (size_t i = 0; i < last; i++)
        if (args->given[i].spec == args->given[last].spec &&
            strcmp(args->given[i].text, args->given[last].text) != 0)
            return true;
    return false;
}

bool options_parse(struct args *args, int argc, char **argv)
{
    for (int at = 1; at < argc;) {
        if (argv[at][0] != '-')
            return args_fail(args, "%s takes no argument '%.100s'", args->command->words, argv[at]);
        if (!args_parse_option(args, argc, argv, &at))
            return false;
        const struct option_spec *spec = args->given[args->given_count - 1].spec;
        const char *text = args_text(args, spec->name);
        if (spec->value != NULL && (*text == '\0' || strncmp(text, "--", 2) == 0))
            return args_fail(args, "--%s needs a value", spec->name);
        if (!selects_cluster(spec->name) && last_value_conflicts(args))
            return args_fail(args, "--%s is given twice, with different values; give it once",
                             spec->name);
    }
    return true;
}

static bool convert(const struct args *args, const char *name, bool duration, double min,
                    double max, double *ret_number)
{
    const char *text = args_text(args, name);
    if (text == NULL)
        return true;
    char *end;
    uint64_t ms;
    double number = strtod(text, &end);
    bool has_unit = duration && units_parse_duration(text, &ms);
    if (has_unit)
        number = (double)ms / 1000;
    if (!((has_unit || *end == '\0') && number >= min && number <= max))
        return args_fail(args, "--%s takes a %s from %g to %g%s, not '%.100s'", name,
                         duration ? "duration" : "number", min, max, duration ? " s" : "", text);
    *ret_number = number;
    return true;
}

bool options_real(const struct args *args, const char *name, double min, double max,
                  double *ret_number)
{
    return convert(args, name, false, min, max, ret_number);
}

bool options_seconds(const struct args *args, const char *name, double min, double max,
                     double *ret_seconds)
{
    return convert(args, name, true, min, max, ret_seconds);
}
