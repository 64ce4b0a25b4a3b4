/* repairing.h: one repair to its end, with a line of progress, and what is printed of it. */
#ifndef KHO_CLI_REPAIRING_H
#define KHO_CLI_REPAIRING_H

#include <jansson.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/util/args.h"
#include "client/cli/util/progress.h"

struct repairing {
    int status;
    struct kho_repair_result result; /* its losses copied, until repairing_fini() */
    struct progress progress;
    bool done;
};

/* Runs it; the status is that of the call, too, where it didn't begin. */
void repairing_run(struct connection *connection, const struct kho_repair_options *options,
                   struct repairing *ret_repairing);
void repairing_fini(struct repairing *repairing);

/* How it ended, in a few words. */
const char *repairing_status(int status);
/* Its numbers as an object, or as a table on stdout. */
json_t *repairing_json(const struct repairing *repairing);
void repairing_print(const struct repairing *repairing);
/* What a person should know of how it ended, on stderr. */
void repairing_tell(const struct repairing *repairing);
/* All of that, as the arguments want it. */
void repairing_show(const struct args *args, const struct repairing *repairing);

/* "--pace 20M" or "--pace none", of a repair: bytes a second as kho_repair_options has them. False:
 * neither, said to stderr. */
bool take_pace(const struct args *args, uint64_t *ret_bytes_per_second);
#define PACE_OPTION                                                                                \
    {                                                                                              \
        "pace", "SIZE",                                                                            \
            "what may be copied a second, like 20M; none: as fast as it goes "                     \
            "(default 64M, and less while nodes answer late)"                                      \
    }

#endif
