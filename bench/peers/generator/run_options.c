/* run_options.c: splits a line at its spaces, and looks the names up in their order. */
#include "bench/peers/generator/run_options.h"

#include <err.h>
#include <stdlib.h>
#include <string.h>

void run_options_split(char *line, struct run_options *ret_options)
{
    size_t count = 0;
    for (char *name = strtok(line, " \n"); name != nullptr; name = strtok(nullptr, " \n")) {
        const char *value = strtok(nullptr, " \n");
        if (count == RUN_OPTIONS_MAX || strncmp(name, "--", 2) != 0 || value == nullptr)
            errx(1, "invalid option '%s': give up to %d as --NAME VALUE", name, RUN_OPTIONS_MAX);
        ret_options->names[count] = name + 2;
        ret_options->values[count++] = value;
    }
    ret_options->count = count;
}

const char *run_options_text(const struct run_options *options, const char *name)
{
    for (size_t i = 0; i < options->count; i++) {
        if (strcmp(options->names[i], name) == 0)
            return options->values[i];
    }
    return "";
}

uint64_t run_options_number(const struct run_options *options, const char *name, uint64_t fallback)
{
    const char *text = run_options_text(options, name);
    return text[0] != '\0' ? strtoull(text, nullptr, 10) : fallback;
}

bool run_options_is_on(const struct run_options *options, const char *name)
{
    return strcmp(run_options_text(options, name), "yes") == 0;
}
