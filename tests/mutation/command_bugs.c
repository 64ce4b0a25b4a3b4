/* command_bugs.c: see command_bugs.h. */
#include "tests/mutation/command_bugs.h"

#include <signal.h>
#include <stdlib.h>
#include <string.h>

static bool variable_is(const char *variable, const char *value)
{
    const char *actual = getenv(variable);
    return actual != NULL && strcmp(actual, value) == 0;
}

bool mutation_enabled(const char *name)
{
    return variable_is("KHO_MUTATION", name);
}

bool mutation_interleave(const char *moment)
{
    static bool has_stopped;
    if (has_stopped || !variable_is("KHO_STOP", moment))
        return false;
    has_stopped = true;
    return raise(SIGSTOP) == 0;
}
