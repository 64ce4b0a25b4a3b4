/* main.c: kho-crash-states cuts the power at every moment of each story, and checks the states that
 * the cut could leave.
 *
 *   kho-crash-states                  run all stories: 1,360,000 distinct states
 *   kho-crash-states --story NAME     run one story
 *   kho-crash-states --states N       try N distinct states per story
 *   kho-crash-states --seed S         use another random seed
 *   kho-crash-states --encrypted      encrypt and audit in every round, not only in every third
 *   kho-crash-states --lies           the disk ignores some syncs; every story must detect that
 *   kho-crash-states --replay ID      check one state and print the store's events
 *   kho-crash-states --json FILE      also write the table as JSON lines
 *
 * The exit code is 0 if there was no violation and every story reached its number of states. With
 * --lies, it is 0 if every story found violations, which shows that the checks work. */
#include "tests/crash/stories.h"

#include <getopt.h>
#include <malloc.h>
#include <stdio.h>
#include <time.h>

static struct {
    const char *story, *json;
    uint64_t states, seed;
    bool replay, lies, encrypted;
    struct hunt_id only;
} options = {.states = 170000, .seed = 1};

static void usage(void)
{
    fprintf(stderr,
            "usage: kho-crash-states [--story NAME] [--states N] [--seed S] [--encrypted] [--lies] "
            "[--replay ROUND:MOMENT:GRAIN:CHOICE] [--json FILE]\n");
    exit(2);
}

static void replay_parse(const char *text)
{
    unsigned long long round, moment, choice;
    unsigned grain;
    if (sscanf(text, "%llu:%llu:%u:%llu", &round, &moment, &grain, &choice) != 4)
        usage();
    options.replay = true;
    options.only =
        (struct hunt_id){.round = round, .moment = moment, .grain = grain, .choice = choice};
}

static void arguments(int argc, char **argv)
{
    static const struct option known[] = {
        {"story", required_argument, NULL, 's'}, {"states", required_argument, NULL, 'n'},
        {"seed", required_argument, NULL, 'S'},  {"replay", required_argument, NULL, 'r'},
        {"json", required_argument, NULL, 'j'},  {"lies", no_argument, NULL, 'l'},
        {"encrypted", no_argument, NULL, 'e'},   {0}};
    int c;
    while ((c = getopt_long(argc, argv, "", known, NULL)) != -1) {
        switch (c) {
        case 's':
            options.story = optarg;
            break;
        case 'n':
            options.states = strtoull(optarg, NULL, 10);
            break;
        case 'S':
            options.seed = strtoull(optarg, NULL, 10);
            break;
        case 'r':
            replay_parse(optarg);
            break;
        case 'l':
            options.lies = true;
            break;
        case 'e':
            options.encrypted = true;
            break;
        case 'j':
            options.json = optarg;
            break;
        default:
            usage();
        }
    }
    if (optind < argc || options.states == 0 || (options.replay && options.story == NULL))
        usage();
}

static double seconds(void)
{
    struct timespec t;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static void row(FILE *json, const char *story, const char *name, uint64_t value)
{
    if (json != NULL)
        fprintf(json, "{\"name\": \"crash.%s.%s\", \"value\": %llu}\n", story, name,
                (unsigned long long)value);
}

static bool run(const struct story *story, FILE *json, struct hunt *sum)
{
    struct hunt *hunt = calloc(1, sizeof *hunt);
    KHO_ASSERT(hunt != NULL);
    hunt->story = story->name;
    hunt->seed = options.seed;
    hunt->wanted = options.states;
    hunt->lies = options.lies;
    hunt->encrypted = options.encrypted;
    hunt->replay = options.replay;
    hunt->only = options.only;
    double from = seconds();
    hunt_run(hunt, story->body);
    bool few =
        options.replay ? hunt->tries == 0 : hunt->distinct < options.states || hunt->kills == 0;
    printf("%-10s %8llu %9llu %9llu %9llu %9llu %8llu %8llu %8llu %5llu %7.1f%s\n", story->name,
           (unsigned long long)hunt->moments, (unsigned long long)hunt->tries,
           (unsigned long long)hunt->distinct, (unsigned long long)hunt->recoveries,
           (unsigned long long)hunt->twice, (unsigned long long)hunt->writes_after_recovery,
           (unsigned long long)hunt->kills, (unsigned long long)hunt->suspects,
           (unsigned long long)hunt->violations, seconds() - from, few ? "  too few states" : "");
    fflush(stdout);
    row(json, story->name, "moments", hunt->moments);
    row(json, story->name, "tries", hunt->tries);
    row(json, story->name, "states", hunt->distinct);
    row(json, story->name, "violations", hunt->violations);
    sum->tries += hunt->tries;
    sum->distinct += hunt->distinct;
    sum->violations += hunt->violations;
    bool good = options.lies ? hunt->violations > 0 : !few && hunt->violations == 0;
    hunt_fini(hunt);
    free(hunt);
    return good;
}

int main(int argc, char **argv)
{
    static struct hunt sum;
    bool good = true, found = false;
    FILE *json = NULL;
    arguments(argc, argv);
    if (options.json != NULL && (json = fopen(options.json, "w")) == NULL) {
        perror(options.json);
        return 2;
    }
    /* Keep freed buffers in the process, so that the next start of a store reuses them. */
    mallopt(M_MMAP_THRESHOLD, 1 << 30);
    mallopt(M_TRIM_THRESHOLD, 1 << 30);
    printf("%-10s %8s %9s %9s %9s %9s %8s %8s %8s %5s %7s\n", "story", "moments", "tries",
           "distinct", "recovered", "cut twice", "wrote", "killed", "suspect", "wrong", "CPU s");
    for (uint32_t i = 0; i < STORIES; i++) {
        if (options.story != NULL && strcmp(options.story, stories[i].name) != 0)
            continue;
        found = true;
        good = run(&stories[i], json, &sum) && good;
    }
    if (!found)
        usage();
    printf("%llu states tried, %llu distinct, %llu violations\n", (unsigned long long)sum.tries,
           (unsigned long long)sum.distinct, (unsigned long long)sum.violations);
    row(json, "all", "states", sum.distinct);
    row(json, "all", "violations", sum.violations);
    if (json != NULL && fclose(json) != 0)
        good = false;
    return good ? 0 : 1;
}
