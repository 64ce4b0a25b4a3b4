/* main.c: kho-failures runs every story with every failure, one process per run, and prints the
 * results. If a story lives entirely in the memory of one process, it is executed once, and each
 * run is forked at the point of its failure. This avoids repeating the part before the failure.
 *
 *   kho-failures                        all stories, all classes, every N, once and forever
 *   kho-failures --story S --class C    only this story or class
 *   kho-failures --stride K             only every K-th N, starting at 1 or at --first F
 *   kho-failures --sites                for allocations, one N per distinct call stack
 *   kho-failures --jobs N               N runs in parallel
 *   kho-failures --story S --class C --at N [--for-ever]
 *                                       one run, with its full output
 *   kho-failures --list                 list the stories and classes
 *   kho-failures --json FILE            also write the table as JSON
 *
 * The exit code is 0 if no run had a violation and every class was injected at least once. */
#include "tests/failure/inject/classes.h"
#include "tests/failure/report.h"
#include "tests/failure/sites.h"
#include "tests/failure/stories/stories.h"

#include <getopt.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { JOBS_MAX = 16, RUN_SECONDS = 240 };

struct slot {
    pid_t pid; /* 0 if the slot is free */
    uint64_t n;
    struct failure_report *report;
};

static struct {
    const char *story, *class, *json;
    uint64_t at, stride, first;
    uint32_t jobs;
    bool forever, list, per_site;
} options = {.stride = 1, .first = 1, .jobs = 1};

static struct failure_sites *sites;          /* merged from all runs */
static struct failure_sites *baseline_sites; /* from the current story's run without failures */
static struct slot slots[JOBS_MAX];

static void *shared(size_t size)
{
    void *memory = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    KHO_ASSERT(memory != MAP_FAILED);
    return memory;
}

/* --- A run ------------------------------------------------------------------------------------ */

_Noreturn static void run(const struct story *story, const struct failure_class *class, uint64_t n,
                          bool forever, struct failure_report *report)
{
    bool alone = options.at != 0 || class == NULL;
    if (!alone && freopen("/dev/null", "w", stderr) == NULL)
        _exit(2);
    alarm(RUN_SECONDS);
    failure_setup(class, n, forever, alone, report, class == NULL ? baseline_sites : sites);
    story->body();
    failure_ended();
    fflush(NULL);
    _exit(0);
}

static void slot_start(struct slot *slot, const struct story *story,
                       const struct failure_class *class, uint64_t n, bool forever)
{
    memset(slot->report, 0, sizeof *slot->report);
    slot->n = n;
    fflush(NULL);
    slot->pid = fork();
    KHO_ASSERT(slot->pid >= 0);
    if (slot->pid == 0)
        run(story, class, n, forever, slot->report);
}

/* Returns true if the run passed. Otherwise the report contains the violation. */
static bool judge(struct failure_report *report, int state)
{
    if (report->violation[0] == '\0' && !(WIFEXITED(state) && WEXITSTATUS(state) == 0))
        snprintf(report->violation, sizeof report->violation, "%s %d",
                 WIFSIGNALED(state) ? "killed by signal" : "exited with",
                 WIFSIGNALED(state) ? WTERMSIG(state) : WEXITSTATUS(state));
    else if (report->violation[0] == '\0' && !report->ended)
        snprintf(report->violation, sizeof report->violation, "the story did not run to its end");
    return report->violation[0] == '\0';
}

/* Reports a violation if the run never reached the chance that was to fail. */
static void no_chance(struct failure_report *report, uint64_t n)
{
    if (report->fired == 0 && report->violation[0] == '\0')
        snprintf(report->violation, sizeof report->violation, "chance %llu was never reached",
                 (unsigned long long)n);
}

static struct slot *slot_wait(int *ret_state)
{
    pid_t pid = waitpid(-1, ret_state, 0);
    for (int i = 0; i < JOBS_MAX; i++)
        if (slots[i].pid == pid && pid > 0) {
            slots[i].pid = 0;
            if (slots[i].report->dir[0] != '\0' && !failure_remove_dir(slots[i].report->dir))
                fprintf(stderr, "kho-failures: cannot remove %s\n", slots[i].report->dir);
            return &slots[i];
        }
    return NULL;
}

static struct slot *slot_free(void)
{
    for (uint32_t i = 0; i < options.jobs; i++)
        if (slots[i].pid == 0)
            return &slots[i];
    return NULL;
}

/* --- Loops ------------------------------------------------------------------------------------ */

static int number_order(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return x < y ? -1 : x > y;
}

/* Picks one N per allocation site, which is a distinct call stack. N is the site's first chance or,
 * if `forever` is set, its last. Stores the distinct numbers in ascending order, and returns how
 * many there are. */
static uint32_t site_chances(const struct failure_class *class, bool forever,
                             uint64_t numbers[FAILURE_SITES])
{
    uint32_t count = 0, kept = 0;
    for (uint32_t i = 0; i < FAILURE_SITES; i++) {
        const struct failure_site *site = &baseline_sites->sites[i];
        if (site->depth == 0 || site->point != class->point)
            continue;
        numbers[count++] = forever ? site->last : site->first;
    }
    qsort(numbers, count, sizeof numbers[0], number_order);
    for (uint32_t i = 0; i < count; i++)
        if (i == 0 || numbers[i] != numbers[i - 1])
            numbers[kept++] = numbers[i];
    return kept;
}

/* Iterates in ascending order over the chances of a class that are to fail: either by stride, up to
 * the number of chances in the baseline run, or one per allocation site. */
struct numbers {
    uint64_t site_numbers[FAILURE_SITES];
    uint32_t count, at; /* entries in site_numbers (0: use the stride), and the next index */
    uint64_t next, last;
};

static void numbers_begin(struct numbers *numbers, const struct story *story,
                          const struct failure_class *class, bool forever)
{
    bool heap = class->point == FAILURE_NODE_HEAP || class->point == FAILURE_CLIENT_HEAP;
    uint64_t chances = baseline_sites->chances[class->point][class->kind];
    numbers->at = 0;
    numbers->count =
        options.per_site && heap ? site_chances(class, forever, numbers->site_numbers) : 0;
    numbers->last = story->threads && chances > 0 ? UINT64_MAX : chances;
    if (options.per_site && heap && numbers->count == 0)
        numbers->last = 0;
    /* If --first exceeds the number of chances, wrap around, so that at least one chance fails. */
    numbers->next = numbers->last > 0 ? 1 + (options.first - 1) % numbers->last : 1;
}

/* Returns the next N, or 0 if there is none. */
static uint64_t numbers_next(struct numbers *numbers)
{
    if (numbers->count > 0)
        return numbers->at < numbers->count ? numbers->site_numbers[numbers->at++] : 0;
    uint64_t next = numbers->next <= numbers->last ? numbers->next : 0;
    numbers->next += options.stride;
    return next;
}

static struct numbers numbers; /* the iterator of the current loop */

/* Performs one run per N, each from the beginning of the story. If threads make the number of
 * chances vary, the loop continues until a run ends before its N-th chance. */
static void loop_from_start(const struct story *story, const struct failure_class *class,
                            bool forever)
{
    uint32_t running = 0;
    uint64_t next = numbers_next(&numbers);
    while (next != 0 || running > 0) {
        struct slot *slot;
        while (next != 0 && (slot = slot_free()) != NULL) {
            slot_start(slot, story, class, next, forever);
            next = numbers_next(&numbers);
            running++;
        }
        int state = 0;
        slot = slot_wait(&state);
        if (slot == NULL)
            continue;
        running--;
        if (!story->threads)
            no_chance(slot->report, slot->n);
        if (judge(slot->report, state) && slot->report->fired == 0 && numbers.count == 0)
            next = 0;
        report_run(story->name, class->name, slot->n, forever, slot->report);
    }
}

/* The result of one run, sent through a pipe by the process that executes the story. */
struct end {
    uint64_t n;
    struct failure_report report;
};
static int ends_fd;

static void result_send(uint64_t n, const struct failure_report *report)
{
    struct end end = {.n = n, .report = *report};
    KHO_ASSERT(write(ends_fd, &end, sizeof end) == sizeof end); /* small enough to be atomic */
}

static bool run_await(void)
{
    int state = 0;
    struct slot *slot = slot_wait(&state);
    if (slot == NULL)
        return false;
    no_chance(slot->report, slot->n);
    (void)judge(slot->report, state);
    result_send(slot->n, slot->report);
    return true;
}

/* Called at a chance that is to fail. Forks a run in which it fails, while this process continues
 * the story. Returns the next chance at which to fork. */
static uint64_t run_split_off(uint64_t n)
{
    struct slot *slot;
    alarm(0);
    while ((slot = slot_free()) == NULL)
        (void)run_await();
    slot->n = n;
    slot->pid = fork();
    KHO_ASSERT(slot->pid >= 0);
    if (slot->pid == 0) {
        alarm(RUN_SECONDS);
        failure_become(n, slot->report);
        return 0;
    }
    uint64_t next = numbers_next(&numbers);
    while (next == 0 && run_await())
        ;
    if (next == 0)
        _exit(0);
    alarm(RUN_SECONDS);
    return next;
}

/* Executes the story once, and forks each run at the point of its failure. */
static void loop_split(const struct story *story, const struct failure_class *class, bool forever)
{
    int ends[2], state = 0;
    struct end end;
    uint64_t first = numbers_next(&numbers), missing = 1;
    if (first == 0)
        return;
    KHO_ASSERT(pipe(ends) == 0);
    fflush(NULL);
    pid_t pid = fork();
    KHO_ASSERT(pid >= 0);
    if (pid == 0) {
        static struct failure_report report;
        ends_fd = ends[1];
        failure_split(first, run_split_off);
        run(story, class, 0, forever, &report);
    }
    while (numbers_next(&numbers) != 0)
        missing++;
    close(ends[1]);
    for (; read(ends[0], &end, sizeof end) == sizeof end; missing--)
        report_run(story->name, class->name, end.n, forever, &end.report);
    close(ends[0]);
    waitpid(pid, &state, 0);
    if (missing == 0 && WIFEXITED(state) && WEXITSTATUS(state) == 0)
        return;
    end = (struct end){.n = first};
    snprintf(end.report.violation, sizeof end.report.violation,
             "%llu runs are missing: the story ended before them", (unsigned long long)missing);
    report_run(story->name, class->name, end.n, forever, &end.report);
}

static void loop(const struct story *story, const struct failure_class *class, bool forever)
{
    numbers_begin(&numbers, story, class, forever);
    (story->forkable ? loop_split : loop_from_start)(story, class, forever);
}

/* Runs the story without failures, which must pass, and records its allocation sites. */
static bool baseline(const struct story *story)
{
    int state = 0;
    memset(baseline_sites, 0, sizeof *baseline_sites);
    slot_start(&slots[0], story, NULL, 0, false);
    slot_wait(&state);
    failure_sites_add(sites, baseline_sites);
    if (judge(slots[0].report, state))
        return true;
    printf("%s fails without any injected failure: %s\n", story->name, slots[0].report->violation);
    sites_print_stack(slots[0].report->crash, slots[0].report->crash_depth);
    return false;
}

static int replay(const struct story *story, const struct failure_class *class)
{
    int state = 0;
    setenv("KHO_FAILURE_STACKS", "1", 1);
    slot_start(&slots[0], story, class, options.at, options.forever);
    slot_wait(&state);
    struct failure_report *report = slots[0].report;
    bool ok = judge(report, state);
    printf("%s, %s, %s at %llu: %llu chances, %llu failures injected; %s\n", story->name,
           class->name, options.forever ? "forever" : "once", (unsigned long long)options.at,
           (unsigned long long)report->chances, (unsigned long long)report->fired,
           ok ? "passed" : report->violation);
    if (report->crash_depth > 0) {
        printf("    the run aborted in\n");
        sites_print_stack(report->crash, report->crash_depth);
    }
    for (uint32_t i = 0, printed = 0; i < FAILURE_SITES && printed < 3; i++) {
        if (!sites->sites[i].failed)
            continue;
        printf("    an allocation failed in\n");
        sites_print_stack(sites->sites[i].stack, sites->sites[i].depth);
        printed++;
    }
    return ok ? 0 : 1;
}

/* --- The command line ------------------------------------------------------------------------- */

static void parse(int argc, char **argv)
{
    static const struct option known[] = {{"story", required_argument, NULL, 's'},
                                          {"class", required_argument, NULL, 'c'},
                                          {"stride", required_argument, NULL, 'k'},
                                          {"jobs", required_argument, NULL, 'j'},
                                          {"at", required_argument, NULL, 'a'},
                                          {"json", required_argument, NULL, 'o'},
                                          {"for-ever", no_argument, NULL, 'e'},
                                          {"list", no_argument, NULL, 'l'},
                                          {"sites", no_argument, NULL, 'p'},
                                          {"first", required_argument, NULL, 'f'},
                                          {NULL, 0, NULL, 0}};
    for (int c; (c = getopt_long(argc, argv, "", known, NULL)) != -1;) {
        if (c == 's')
            options.story = optarg;
        else if (c == 'c')
            options.class = optarg;
        else if (c == 'k')
            options.stride = strtoull(optarg, NULL, 10);
        else if (c == 'f')
            options.first = strtoull(optarg, NULL, 10);
        else if (c == 'j')
            options.jobs = (uint32_t)strtoul(optarg, NULL, 10);
        else if (c == 'a')
            options.at = strtoull(optarg, NULL, 10);
        else if (c == 'o')
            options.json = optarg;
        else if (c == 'e')
            options.forever = true;
        else if (c == 'l')
            options.list = true;
        else if (c == 'p')
            options.per_site = true;
        else
            exit(2);
    }
    if (options.stride == 0 || options.first == 0 || options.jobs == 0 || options.jobs > JOBS_MAX ||
        optind < argc) {
        fprintf(stderr, "kho-failures: invalid arguments; for the usage, see the top of "
                        "tests/failure/main.c\n");
        exit(2);
    }
}

static bool wanted(const char *name, const char *only)
{
    return only == NULL || strcmp(name, only) == 0;
}

int main(int argc, char **argv)
{
    struct failure_class classes[CLASSES_MAX];
    const struct story *story;
    uint32_t class_count = classes_all(classes), story_count = stories_all(&story);
    bool ok = true;
    parse(argc, argv);
    setvbuf(stdout, NULL, _IOLBF, 0);
    sites = shared(sizeof *sites);
    baseline_sites = shared(sizeof *baseline_sites);
    for (int i = 0; i < JOBS_MAX; i++)
        slots[i].report = shared(sizeof *slots[i].report);
    for (uint32_t s = 0; s < story_count; s++) {
        if (!wanted(story[s].name, options.story))
            continue;
        if (options.list)
            printf("story %s\n", story[s].name);
        else if (options.at == 0)
            ok &= baseline(&story[s]);
        for (uint32_t c = 0; c < class_count && ok; c++) {
            if (!wanted(classes[c].name, options.class) ||
                (story[s].points >> classes[c].point & 1) == 0)
                continue;
            if (options.list) {
                printf("  class %s\n", classes[c].name);
                continue;
            }
            if (options.at != 0)
                return replay(&story[s], &classes[c]);
            loop(&story[s], &classes[c], false);
            loop(&story[s], &classes[c], true);
            report_row(story[s].name, classes[c].name);
        }
    }
    if (options.list)
        return 0;
    return ok && report_end(sites, options.json) ? 0 : 1;
}
