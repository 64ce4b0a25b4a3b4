/* main.c: kho-sim, which runs the node and client cores in a deterministic simulation. */
#include "tests/sim/hunt/hunt.h"
#include "tests/sim/hunt/reduce.h"

#include <errno.h>
#include <getopt.h>
#include <signal.h>
#include <unistd.h>

static const char help[] =
    "kho-sim SEED               runs one seed; if it fails, reduces the failure\n"
    "kho-sim --replay SEED      runs the seed twice and compares the hashes\n"
    "kho-sim --seeds A..[B]     runs the seeds from A to B, or without end\n"
    "\n"
    "  --without FAULT,...      disables these faults (or 'all')\n"
    "  --only FAULT,...         disables all other faults\n"
    "  --rounds N, --calls N    limits the rounds, or the calls per round\n"
    "  --security off|on        sets whether the cluster is secured\n"
    "with SEED:\n"
    "  --trace                  prints the whole trace\n"
    "with --seeds:\n"
    "  --jobs N                 number of processes (default: one per CPU)\n"
    "  --reuse                  runs several seeds per process, which is faster\n"
    "  --minutes N              starts no new seed after N minutes\n"
    "  --bound SECONDS          CPU time after which a seed fails (default: 120)\n"
    "  --state FILE             saves the progress to FILE and resumes from it\n"
    "  --json FILE              writes the summary as JSON\n"
    "  --all-classes            fails if some fault class never fired\n"
    "\n"
    "Exit status: 0 success; 1 a guarantee was violated (a command that reproduces\n"
    "it is printed); 2 usage error.\n";

struct options {
    struct hunt_options hunt;
    bool print_trace, replay, range;
    uint64_t seed;
};

static void print_result(const struct run_result *r)
{
    printf("seed %llu hash %016llx: %llu ok, %llu failed, %llu in doubt, %.1f s, %llu steps;",
           (unsigned long long)r->seed, (unsigned long long)r->hash,
           (unsigned long long)r->records_ok, (unsigned long long)r->records_failed,
           (unsigned long long)r->records_doubtful, (double)r->now_ns / 1e9,
           (unsigned long long)r->steps);
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        if (r->faults[i] > 0)
            printf(" %s %llu", sim_fault_name((enum sim_fault)i), (unsigned long long)r->faults[i]);
    if (r->compacted > 0)
        printf(" compacted %llu", (unsigned long long)r->compacted);
    if (r->recycled > 0)
        printf(" recycled %llu", (unsigned long long)r->recycled);
#define CHECKED_PRINT(name, text) printf(" " #name " %llu", (unsigned long long)r->checked.name);
    printf("; checked");
    WORKLOAD_CHECKED(CHECKED_PRINT)
#undef CHECKED_PRINT
    if (r->gave_up > 0)
        printf(" (%llu searches gave up)", (unsigned long long)r->gave_up);
    printf("\n");
    if (r->failed)
        printf("seed %llu FAILED: %s\n", (unsigned long long)r->seed, r->failure);
    fflush(stdout);
}

/* --- Modes ------------------------------------------------------------------------------------ */

static int run_and_print_trace(const struct options *o)
{
    struct run_result r;
    run_seed_traced(o->seed, &o->hunt.limits, &r);
    print_result(&r);
    return r.failed;
}

/* Runs the seed in a child process. */
static void run_one(const struct options *o, struct run_result *ret)
{
    struct subprocess subprocess = {0};
    if (subprocess_init(&subprocess) != 0 ||
        subprocess_start(&subprocess, run_seed, o->seed, &o->hunt.limits, EVENTS_NO_KEY) != 0) {
        fprintf(stderr, "kho-sim: cannot start a process for the run\n");
        exit(2);
    }
    while (!subprocess_ended(&subprocess, o->hunt.cpu_limit_s, ret)) {
        int signal = subprocess_wait(1);
        if (signal == SIGINT || signal == SIGTERM) {
            subprocess_fini(&subprocess);
            exit(128 + signal);
        }
    }
    subprocess_fini(&subprocess);
    print_result(ret);
}

static int run_and_reduce(const struct options *o)
{
    struct run_result found;
    struct reduction r;
    run_one(o, &found);
    if (!found.failed)
        return 0;
    if (reduce(&r, run_seed, &found, &o->hunt.limits, o->hunt.cpu_limit_s))
        reduce_print(&r, stdout);
    else
        printf("the seed does not fail when it is run again\n");
    reduce_fini(&r);
    return 1;
}

static int run_twice(const struct options *o)
{
    struct run_result first, second;
    run_one(o, &first);
    run_one(o, &second);
    if (first.hash != second.hash)
        printf("seed %llu does not replay: the hashes are %016llx and %016llx\n",
               (unsigned long long)o->seed, (unsigned long long)first.hash,
               (unsigned long long)second.hash);
    return first.failed || second.failed || first.hash != second.hash;
}

static int run_range(const struct options *o)
{
    struct counts counts;
    counts_init(&counts, o->hunt.from);
    int code = hunt(&o->hunt, &counts);
    counts_fini(&counts);
    return code;
}

/* --- Options ---------------------------------------------------------------------------------- */

static int usage_error(const char *error, const char *what)
{
    fprintf(stderr, "kho-sim: %s '%s'; see kho-sim --help\n", error, what);
    return 2;
}

/* Parses a number. If `ret_rest` is NULL, no text may follow it. */
static bool parse_number(const char *text, uint64_t *ret_number, const char **ret_rest)
{
    char *end;
    errno = 0;
    *ret_number = strtoull(text, &end, 10);
    if (ret_rest != NULL)
        *ret_rest = end;
    return errno == 0 && end != text && *text >= '0' && *text <= '9' &&
           (ret_rest != NULL || *end == '\0');
}

static bool parse_positive(const char *text, double *ret_number)
{
    char *end;
    *ret_number = strtod(text, &end);
    return end != text && *end == '\0' && *ret_number > 0 && *ret_number < 1e9;
}

static bool parse_count(const char *text, uint32_t *ret_number)
{
    uint64_t value;
    if (!parse_number(text, &value, NULL) || value < 1 || value > UINT32_MAX)
        return false;
    *ret_number = (uint32_t)value;
    return true;
}

static bool range(const char *text, struct hunt_options *o)
{
    const char *rest;
    if (!parse_number(text, &o->from, &rest) || strncmp(rest, "..", 2) != 0)
        return false;
    if (rest[2] == '\0') {
        o->to = UINT64_MAX - 1;
        return true;
    }
    return parse_number(rest + 2, &o->to, NULL) && o->to >= o->from;
}

static bool fault_by_name(const char *name, size_t len, int *ret_fault)
{
    for (int i = 0; i < SIM_FAULT_COUNT; i++) {
        const char *other = sim_fault_name((enum sim_fault)i);
        if (strlen(other) == len && strncmp(name, other, len) == 0) {
            *ret_fault = i;
            return true;
        }
    }
    fprintf(stderr, "kho-sim: unknown fault '%.*s'; valid faults:", (int)len, name);
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        fprintf(stderr, " %s", sim_fault_name((enum sim_fault)i));
    fprintf(stderr, "\n");
    return false;
}

/* Disables the named faults or, with `only`, all others. */
static bool parse_faults(const char *names, bool only, struct limits *limits)
{
    bool all = strcmp(names, "all") == 0;
    int fault;
    for (int i = 0; i < SIM_FAULT_COUNT && (all || only); i++)
        limits->fault_disabled[i] = all ? !only : true;
    while (!all && *names != '\0') {
        size_t len = strcspn(names, ",");
        if (!fault_by_name(names, len, &fault))
            return false;
        limits->fault_disabled[fault] = !only;
        names += len + (names[len] == ',');
    }
    return true;
}

enum {
    ALL_CLASSES = 1,
    BOUND,
    CALLS,
    HELP,
    JOBS,
    JSON,
    MINUTES,
    ONLY,
    REPLAY,
    REUSE,
    ROUNDS,
    SECURITY,
    SEEDS,
    STATE,
    TRACE,
    WITHOUT
};

static const struct option long_options[] = {{"all-classes", no_argument, NULL, ALL_CLASSES},
                                             {"bound", required_argument, NULL, BOUND},
                                             {"calls", required_argument, NULL, CALLS},
                                             {"help", no_argument, NULL, HELP},
                                             {"jobs", required_argument, NULL, JOBS},
                                             {"json", required_argument, NULL, JSON},
                                             {"minutes", required_argument, NULL, MINUTES},
                                             {"only", required_argument, NULL, ONLY},
                                             {"replay", no_argument, NULL, REPLAY},
                                             {"rounds", required_argument, NULL, ROUNDS},
                                             {"security", required_argument, NULL, SECURITY},
                                             {"seeds", required_argument, NULL, SEEDS},
                                             {"state", required_argument, NULL, STATE},
                                             {"trace", no_argument, NULL, TRACE},
                                             {"without", required_argument, NULL, WITHOUT},
                                             {"reuse", no_argument, NULL, REUSE},
                                             {NULL, 0, NULL, 0}};

static bool parse_option(int option, const char *value, struct options *o)
{
    struct hunt_options *h = &o->hunt;
    switch (option) {
    case ALL_CLASSES:
        return h->all_classes = true;
    case BOUND:
        return parse_positive(value, &h->cpu_limit_s);
    case CALLS:
        return parse_count(value, &h->limits.calls_max);
    case JOBS:
        return parse_count(value, &h->jobs) && h->jobs <= HUNT_JOBS_MAX;
    case JSON:
        h->json = value;
        return true;
    case MINUTES:
        return parse_positive(value, &h->minutes);
    case REPLAY:
        return o->replay = true;
    case REUSE:
        return h->reuse = true;
    case ROUNDS:
        return parse_count(value, &h->limits.rounds_max);
    case SECURITY:
        h->limits.security = run_security_by_name(value);
        return h->limits.security != RUN_SECURITY_OF_SEED;
    case SEEDS:
        return o->range = range(value, h);
    case STATE:
        h->state = value;
        return true;
    case TRACE:
        return o->print_trace = true;
    case ONLY:
        return parse_faults(value, true, &h->limits);
    default:
        return parse_faults(value, false, &h->limits);
    }
}

static bool has_limits(const struct limits *limits)
{
    static const struct limits none;
    return !limits_same(limits, &none);
}

/* Returns 0 to continue, -1 to exit successfully, or else the exit code. */
static int options_parse(int argc, char **argv, struct options *o)
{
    hunt_options_init(&o->hunt);
    o->hunt.jobs = (unsigned)kho_min(kho_max(sysconf(_SC_NPROCESSORS_ONLN), 1), HUNT_JOBS_MAX);
    opterr = 0;
    for (int option; (option = getopt_long(argc, argv, "", long_options, NULL)) != -1;) {
        if (option == HELP) {
            fputs(help, stdout);
            return -1;
        }
        if (option == '?')
            return usage_error("invalid option", argv[optind - 1]);
        if (!parse_option(option, optarg, o))
            return usage_error("invalid option value", optarg != NULL ? optarg : "");
    }
    if (o->range)
        return optind < argc    ? usage_error("--seeds cannot be combined with", argv[optind])
               : o->print_trace ? usage_error("--seeds cannot be combined with", "--trace")
               : o->replay      ? usage_error("--seeds cannot be combined with", "--replay")
               : o->hunt.state != NULL && has_limits(&o->hunt.limits)
                   ? usage_error("limits on faults, rounds, calls or security "
                                 "cannot be combined with",
                                 "--state")
                   : 0;
    if (optind + 1 != argc)
        return usage_error("expected exactly one seed, but got",
                           optind < argc ? argv[optind + 1] : "");
    return parse_number(argv[optind], &o->seed, NULL) ? 0
                                                      : usage_error("invalid seed", argv[optind]);
}

int main(int argc, char **argv)
{
    struct options o = {0};
    int code = options_parse(argc, argv, &o);
    if (code != 0)
        return kho_max(code, 0);
    if (o.print_trace)
        return run_and_print_trace(&o);
    subprocess_prepare();
    return o.range ? run_range(&o) : o.replay ? run_twice(&o) : run_and_reduce(&o);
}
