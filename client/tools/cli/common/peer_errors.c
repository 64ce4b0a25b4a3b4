/* peer_errors.c: see peer_errors.h. Every command closes its connection before it returns, so the
 * errors are saved at that point and printed by main(). A command can prevent that with
 * peers_suppress(). */
#include "client/tools/cli/common/peer_errors.h"

#include "client/tools/cli/output/print.h"

#include <stdlib.h>

enum { LOCATE_MS = 2000 };

static struct peers saved;
static bool saved_may_have_moved, suppressed;

void peers_suppress(void)
{
    suppressed = true;
}

static void forget_saved(void)
{
    free(saved.errors);
    saved = (struct peers){.count = 0};
    saved_may_have_moved = false;
}

void peers_save(const struct connection *connection)
{
    forget_saved();
    if (!connection->opened)
        return; /* connection_create() has already reported the seeds' errors. */
    saved = peers_get(connection->client);
    saved_may_have_moved = peers_may_have_moved(connection);
}

static void report_saved(const struct args *args)
{
    struct ops_error error = {.status = 0};
    struct peers failed = saved;
    struct target target;
    saved = (struct peers){.count = 0}; /* `failed` now owns the errors */
    if (saved_may_have_moved && target_from_args(args, &target, NULL) == 0) {
        struct peers located = peers_search_at(&target, LOCATE_MS);
        peers_explain(&failed, &located, &error);
        free(located.errors);
        target_fini(&target);
    } else {
        peers_explain(&failed, &failed, &error);
    }
    free(failed.errors);
    report_lines(error.details);
}

void peers_explain_exit_code(const struct args *args, int code)
{
    bool errors_are_relevant = code == EXIT_UNAVAILABLE || code == EXIT_IN_DOUBT;
    for (size_t i = 0; i < saved.count; i++)
        errors_are_relevant |= (code == EXIT_OTHER || code == EXIT_DENIED) &&
                               exit_code_for_status(saved.errors[i].cause) == code;
    if (errors_are_relevant && !suppressed)
        report_saved(args);
    forget_saved();
}
