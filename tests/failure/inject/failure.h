/* failure.h: injects the failure of one run, and reports the run's result.
 *
 * A run executes a story (a test workload) in its own process, with one class of failure (see
 * classes.h) and a number N. A chance is an allocation or op of that class. The N-th chance fails,
 * either alone ("once") or together with all later ones ("forever"). Chances are counted from
 * failure_begin() to failure_end(). After that nothing fails, and the story checks its invariants.
 * The run writes its report to memory that it shares with the runner, which is the parent process.
 */
#ifndef KHO_TESTS_FAILURE_INJECT_FAILURE_H
#define KHO_TESTS_FAILURE_INJECT_FAILURE_H

#include <internal/base/base.h>

/* Where something can fail. */
enum failure_point {
    FAILURE_NONE,
    FAILURE_NODE_HEAP,
    FAILURE_CLIENT_HEAP,
    FAILURE_DISK,       /* a disk op of a node's store */
    FAILURE_LATENESS,   /* a disk op succeeds, but long after all others */
    FAILURE_NODE_NET,   /* a network op of a node */
    FAILURE_CLIENT_NET, /* a network op of a client */
    FAILURE_POINTS
};

/* Failures other than a plain error:
 *
 * - FAILURE_SHORT: the op transfers half of its bytes.
 * - FAILURE_LATE: the op completes late.
 * - FAILURE_DONE: the op takes full effect but reports an error. */
enum { FAILURE_SHORT = 1, FAILURE_LATE = 2, FAILURE_DONE = 3 };

struct failure_class {
    char name[40];
    enum failure_point point;
    uint8_t kind; /* the kind of op; 0 for allocations */
    int error;    /* -errno, FAILURE_SHORT, FAILURE_LATE or FAILURE_DONE */
};

enum { FAILURE_DEPTH = 20, FAILURE_SITES = 4096, FAILURE_KINDS = 256 };

struct failure_site {
    uint32_t depth; /* 0 if this entry is unused */
    bool failed;    /* false if the site was reached but never failed */
    uint8_t point;
    uint64_t first, last; /* its first and last chance in the baseline run, which has no failures */
    void *stack[FAILURE_DEPTH];
};

/* The result of a run. */
struct failure_report {
    uint64_t chances, fired;
    bool ended; /* the story ran to its end */
    char violation[800];
    uint32_t crash_depth;
    void *crash[FAILURE_DEPTH * 2];
    bool helper_ended; /* a child process of the story finished normally */
    char dir[64];      /* a directory to remove after the run */
};

struct failure_sites {
    uint32_t count;
    uint32_t lost;                                   /* sites that did not fit in the table */
    uint64_t chances[FAILURE_POINTS][FAILURE_KINDS]; /* counted in the baseline run */
    struct failure_site sites[FAILURE_SITES];
};

/* --- For stories ------------------------------------------------------------------------------ */

/* Starts counting chances. */
void failure_begin(void);
/* Stops counting chances. Nothing fails after this call. */
void failure_end(void);
/* Returns true if this run injects failures at `point`. A story may skip what they cannot
 * affect. */
bool failure_is(enum failure_point point);
/* Reports a violated invariant and exits the process. */
_Noreturn void failure_violation(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* Checks that `status` is one that a caller may receive: 0, a negative errno, or one of kho's error
 * codes other than KHO_EINTERNAL. */
void failure_check_status(int status, const char *what);
/* Records that a process forked by the story has finished normally. */
void failure_helper_ended(void);
bool failure_helper_has_ended(void);
/* Registers a directory that the runner removes however the run ends. */
void failure_register_dir(const char *path);
/* Removes a directory recursively. Returns false if something could not be removed. */
bool failure_remove_dir(const char *path);
/* Checks that no allocation is left. Call it after destroying the cores. */
void failure_check_heap(void);

/* --- For the hooks ---------------------------------------------------------------------------- */

/* Sets the owner, which is the index of the node or client whose code is running, and returns the
 * previous owner. Failures are injected only while the owner is 0, and the chances of other owners
 * are not counted. */
int failure_owner(int owner);
/* Counts a chance. Returns the class's error if it must fail, otherwise 0. */
int failure_chance(enum failure_point point, uint8_t kind);

/* --- For the runner --------------------------------------------------------------------------- */

/* Merges the allocation sites of one run into `to`. */
void failure_sites_add(struct failure_sites *to, const struct failure_sites *from);
/* Configures a run in which chance `n` of `class` fails, and all later ones too if `forever` is
 * set. A NULL class selects the baseline run, in which nothing fails. If `stacks` is set, the call
 * stack of every allocation is recorded in `sites`, not only those of failed ones. */
void failure_setup(const struct failure_class *class, uint64_t n, bool forever, bool stacks,
                   struct failure_report *report, struct failure_sites *sites);

/* Prepares a run without failures, from which other runs are forked. `split` is called at chance
 * `first`, and returns the chance at which to call it next, or 0 for never. */
void failure_split(uint64_t first, uint64_t (*split)(uint64_t n));
/* Called in a process that `split` has forked at chance `n`. Makes that chance fail, and continues
 * the run's report in `report`. */
void failure_become(uint64_t n, struct failure_report *report);
/* Records that the story ran to its end. */
void failure_ended(void);

#endif
