/* hunt.h: searches for the first seed with which the simulator detects a mutation (a deliberate
 * bug). If a scenario is known to detect the mutation, it runs instead.
 *
 * Seeds run in a child process, because a mutation may crash or hang. A failed assertion, any other
 * signal, or exceeding the time limit for a seed counts as detection. */
#ifndef KHO_TESTS_MUTATION_HUNT_H
#define KHO_TESTS_MUTATION_HUNT_H

#include "tests/sim/check/run_state.h"

#include <sys/types.h>

/* The CPU time after which a run counts as hung, and so as a detection. It must be far above that
 * of the slowest seed without a mutation, which takes about 20 s. */
enum { HUNT_SEED_SECONDS = 200 };

/* State shared with the child process. */
struct hunt_state {
    uint64_t seed; /* the running seed, or the one that detected the mutation; 0 for a scenario */
    enum run_security security; /* of that seed's run */
    uint64_t tried;             /* seeds tried, including the running one */
    uint64_t cpu_ns;
    bool found;
    char message[512];
};

struct hunt {
    int bug;              /* enum kho_mutation */
    const char *scenario; /* the program to try first (scenarios.h), or NULL */
    uint64_t known;       /* the seed to try next, or 0 */
    struct limits known_limits;
    uint64_t from, to; /* the range of seeds to try last */
    struct limits limits;
    pid_t child; /* 0 if no child is running */
    bool ended;
    struct hunt_state *state;
};

/* Prepares a hunt through the seeds from `from` to `to`. The caller may then set `scenario`,
 * `known` and the limits. */
void hunt_init(struct hunt *hunt, int bug, uint64_t from, uint64_t to);
void hunt_fini(struct hunt *hunt);
void hunt_start(struct hunt *hunt);
/* Records that the child has ended with this waitpid() status. */
void hunt_ended(struct hunt *hunt, int status);

#endif
