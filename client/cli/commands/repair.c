/* cmd_repair.c: repair: makes the replicas equal and closes damage episodes: once, as a daemon
 * (watch.c), or with an admin's word for what is lost (accept.c). */
#include <string.h>

#include "client/cli/cluster/repair_run.h"
#include "client/cli/commands/accept_loss.h"
#include "client/cli/commands/commands.h"
#include "client/cli/repaird/daemon.h"
#include "client/cli/util/print.h"

/* Options that need another one, or mustn't have it. */
static bool misplaced(const struct args *args)
{
    static const struct {
        const char *option, *of;
    } wants[] = {
        {"every", "watch"}, {"auto-replace", "watch"}, {"spare", "watch"}, {"yes", "accept-loss"}};
    for (size_t i = 0; i < sizeof wants / sizeof wants[0]; i++) {
        if (args_text(args, wants[i].option) == NULL || args_flag(args, wants[i].of))
            continue;
        say("--%s is for --%s", wants[i].option, wants[i].of);
        return true;
    }
    if (args_flag(args, "watch") && args_flag(args, "accept-loss")) {
        say("a loss is accepted by a person: --accept-loss without --watch");
        return true;
    }
    return false;
}

static int repair_run(const struct args *args)
{
    struct repairing repairing;
    struct kho_repair_options options = {
        .struct_size = sizeof options,
        .collection = args->word_count > 0 ? args->words[0] : NULL,
    };
    int code;
    if (misplaced(args))
        return EXIT_USAGE;
    if (args_flag(args, "watch"))
        return watch_run(args);
    if (!take_pace(args, &options.bytes_per_second))
        return EXIT_USAGE;
    if (args_flag(args, "accept-loss"))
        return accept_run(args, &options);
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    if (options.collection != NULL)
        connection_seek(connection, options.collection);
    repairing_run(connection, &options, &repairing);
    repairing_show(args, &repairing);
    repairing_fini(&repairing);
    connection_close(connection);
    return exit_of(repairing.status);
}

static const struct option_spec repair_options[] = {
    PACE_OPTION,
    {"watch", NULL, "go on as a daemon, until SIGTERM: repair whatever comes to differ"},
    {"every", "TIME", "between its looks (default 5s)"},
    {"auto-replace", "TIME",
     "give up a node that it saw unreachable for so long (default: never; at least 6 --every)"},
    {"spare", "HOST:PORT,…", "running nodes without a map, to take the place of such a one"},
    {"accept-loss", NULL, "list what is lost or may be, and go on with what is left"},
    {"yes", NULL, "accept it without a question"},
    {NULL, NULL, NULL},
};

const struct command command_repair = {
    .words = "repair",
    .arguments = "[COLLECTION]",
    .summary = "make all replicas equal, copying what differs, and close damage episodes",
    .details =
        "  Brings the map to nodes that hold an older one. Safe at any time, and to be run\n"
        "  again: exit code 3 where a replica was out of reach, 5 where records are lost.\n"
        "\n"
        "  --watch looks at the digests of all replicas again and again. It writes a line when\n"
        "  something begins and when it ended, with --json as objects. Of several one works.\n"
        "\n"
        "  --auto-replace gives the share of a lost node to a spare one or, without one, to the\n"
        "  others. Its clock starts anew with the daemon, and when that can't reach most nodes.\n"
        "\n"
        "  --accept-loss is for the day on which too many replicas were lost at once: it lists "
        "what\n"
        "  is gone or may be, asks, and goes on with what is left.",
    .options = repair_options,
    .words_min = 0,
    .words_max = 1,
    .run = repair_run,
};
