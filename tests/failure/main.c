/* main.c: tells each story with each failure, a process a run, and prints what came of it. Where a
 * story is in one process's memory, its runs split off from one that tells it, each where its
 * failure comes: none tells anew what was before.
 *
 *   kho-failures                    all stories, all classes, each N, once and for ever
 *   kho-failures --story S --class C    some of them
 *   kho-failures --stride K         each K-th N only, from the first or from --first F on
 *   kho-failures --places           of allocations, one N of each place (a stack) that has any
 *   kho-failures --jobs N           so many runs at once
 *   kho-failures --story S --class C --at N [--for-ever]
 *                                   one run, with all it has to say
 *   kho-failures --list             stories and classes
 *   kho-failures --json FILE        the table as rows
 *
 * Exit 0: no run broke a promise, each class fired. */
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
    pid_t pid; /* 0: free */
    uint64_t n;
    struct failure_report *report;
};

static struct {
    const char *story, *class, *json;
    uint64_t at, stride, first;
    uint32_t jobs;
    bool for_ever, list, places;
} options = {.stride = 1, .first = 1, .jobs = 1};

static struct failure_sites *sites; /* of all runs */
static struct failure_sites *calm;  /* of the story without a failure */
static struct slot slots[JOBS_MAX];

static void *shared(size_t size)
{
    void *memory = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    KHO_ASSERT(memory != MAP_FAILED);
    return memory;
}

/* --- A run ------------------------------------------------------------------------------------ */

_Noreturn static void run(const struct told *told, const struct failure_class *class, uint64_t n,
                          bool for_ever, struct failure_report *report)
{
    bool alone = options.at != 0 || class == NULL;
    if (!alone && freopen("/dev/null", "w", stderr) == NULL)
        _exit(2);
    alarm(RUN_SECONDS);
    failure_setup(class, n, for_ever, alone, report, class == NULL ? calm : sites);
    told->tell();
    failure_ended();
    fflush(NULL);
    _exit(0);
}

static void slot_start(struct slot *slot, const struct told *told,
                       const struct failure_class *class, uint64_t n, bool for_ever)
{
    memset(slot->report, 0, sizeof *slot->report);
    slot->n = n;
    fflush(NULL);
    slot->pid = fork();
    KHO_ASSERT(slot->pid >= 0);
    if (slot->pid == 0)
        run(told, class, n, for_ever, slot->report);
}

/* What broke, in the report; true if nothing did. */
static bool judge(struct failure_report *report, int state)
{
    if (report->violation[0] == '\0' && !(WIFEXITED(state) && WEXITSTATUS(state) == 0))
        snprintf(report->violation, sizeof report->violation, "%s %d",
                 WIFSIGNALED(state) ? "killed by signal" : "exited with",
                 WIFSIGNALED(state) ? WTERMSIG(state) : WEXITSTATUS(state));
    else if (report->violation[0] == '\0' && !report->ended)
        snprintf(report->violation, sizeof report->violation, "the story didn't end");
    return report->violation[0] == '\0';
}

/* The number was to fail something, and nothing failed. */
static void no_chance(struct failure_report *report, uint64_t n)
{
    if (report->fired == 0 && report->violation[0] == '\0')
        snprintf(report->violation, sizeof report->violation, "chance %llu never came",
                 (unsigned long long)n);
}

static struct slot *slot_wait(int *ret_state)
{
    pid_t pid = waitpid(-1, ret_state, 0);
    for (int i = 0; i < JOBS_MAX; i++)
        if (slots[i].pid == pid && pid > 0) {
            slots[i].pid = 0;
            if (slots[i].report->folder[0] != '\0' &&
                !failure_folder_remove(slots[i].report->folder))
                fprintf(stderr, "kho-failures: %s stays behind\n", slots[i].report->folder);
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

/* An N of each place: its first one to fail once, its last one for ever. */
static uint32_t places_of(const struct failure_class *class, bool for_ever,
                          uint64_t numbers[FAILURE_SITES])
{
    uint32_t count = 0, kept = 0;
    for (uint32_t i = 0; i < FAILURE_SITES; i++) {
        const struct failure_site *site = &calm->sites[i];
        if (site->depth == 0 || site->point != class->point)
            continue;
        numbers[count++] = for_ever ? site->last : site->first;
    }
    qsort(numbers, count, sizeof numbers[0], number_order);
    for (uint32_t i = 0; i < count; i++)
        if (i == 0 || numbers[i] != numbers[i - 1])
            numbers[kept++] = numbers[i];
    return kept;
}

/* Which chances of a class are to fail, rising: N from the first on, as far as the story without a
 * failure had any; or those of the places. */
struct numbers {
    uint64_t of_places[FAILURE_SITES];
    uint32_t count, at; /* of those; count 0: by stride */
    uint64_t next, last;
};

static void numbers_begin(struct numbers *numbers, const struct told *told,
                          const struct failure_class *class, bool for_ever)
{
    bool heap = class->point == FAILURE_NODE_HEAP || class->point == FAILURE_CLIENT_HEAP;
    uint64_t chances = calm->chances[class->point][class->kind];
    numbers->at = 0;
    numbers->count = options.places && heap ? places_of(class, for_ever, numbers->of_places) : 0;
    numbers->last = told->threads && chances > 0 ? UINT64_MAX : chances;
    if (options.places && heap && numbers->count == 0)
        numbers->last = 0;
    /* Where there are fewer chances than that, one of them all the same. */
    numbers->next = numbers->last > 0 ? 1 + (options.first - 1) % numbers->last : 1;
}

/* 0: there is none any more. */
static uint64_t numbers_next(struct numbers *numbers)
{
    if (numbers->count > 0)
        return numbers->at < numbers->count ? numbers->of_places[numbers->at++] : 0;
    uint64_t next = numbers->next <= numbers->last ? numbers->next : 0;
    numbers->next += options.stride;
    return next;
}

static struct numbers numbers; /* of the loop under way */

/* Each run from the story's begin. Where threads make the chances, until the failure didn't fire in
 * one. */
static void loop_anew(const struct told *told, const struct failure_class *class, bool for_ever)
{
    uint32_t under_way = 0;
    uint64_t next = numbers_next(&numbers);
    while (next != 0 || under_way > 0) {
        struct slot *slot;
        while (next != 0 && (slot = slot_free()) != NULL) {
            slot_start(slot, told, class, next, for_ever);
            next = numbers_next(&numbers);
            under_way++;
        }
        int state = 0;
        slot = slot_wait(&state);
        if (slot == NULL)
            continue;
        under_way--;
        if (!told->threads)
            no_chance(slot->report, slot->n);
        if (judge(slot->report, state) && slot->report->fired == 0 && numbers.count == 0)
            next = 0;
        report_run(told->name, class->name, slot->n, for_ever, slot->report);
    }
}

/* What the process that tells the story says of each run. */
struct end {
    uint64_t n;
    struct failure_report report;
};
static int ends_fd;

static void end_tell(uint64_t n, const struct failure_report *report)
{
    struct end end = {.n = n, .report = *report};
    KHO_ASSERT(write(ends_fd, &end, sizeof end) == sizeof end); /* less than a pipe takes at once */
}

static bool run_await(void)
{
    int state = 0;
    struct slot *slot = slot_wait(&state);
    if (slot == NULL)
        return false;
    no_chance(slot->report, slot->n);
    (void)judge(slot->report, state);
    end_tell(slot->n, slot->report);
    return true;
}

/* At a chance that is to fail: it does in a new process, and the story goes on to the next one. */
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

/* The story is told once, and each run is split off where its failure comes. */
static void loop_split(const struct told *told, const struct failure_class *class, bool for_ever)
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
        run(told, class, 0, for_ever, &report);
    }
    while (numbers_next(&numbers) != 0)
        missing++;
    close(ends[1]);
    for (; read(ends[0], &end, sizeof end) == sizeof end; missing--)
        report_run(told->name, class->name, end.n, for_ever, &end.report);
    close(ends[0]);
    waitpid(pid, &state, 0);
    if (missing == 0 && WIFEXITED(state) && WEXITSTATUS(state) == 0)
        return;
    end = (struct end){.n = first};
    snprintf(end.report.violation, sizeof end.report.violation,
             "%llu runs are missing: the story ended before them", (unsigned long long)missing);
    report_run(told->name, class->name, end.n, for_ever, &end.report);
}

static void loop(const struct told *told, const struct failure_class *class, bool for_ever)
{
    numbers_begin(&numbers, told, class, for_ever);
    (told->whole ? loop_split : loop_anew)(told, class, for_ever);
}

/* Without any failure the story must come through; and it tells which allocations it makes. */
static bool baseline(const struct told *told)
{
    int state = 0;
    memset(calm, 0, sizeof *calm);
    slot_start(&slots[0], told, NULL, 0, false);
    slot_wait(&state);
    failure_sites_add(sites, calm);
    if (judge(slots[0].report, state))
        return true;
    printf("%s fails by itself: %s\n", told->name, slots[0].report->violation);
    sites_print_stack(slots[0].report->crash, slots[0].report->crash_depth);
    return false;
}

static int replay(const struct told *told, const struct failure_class *class)
{
    int state = 0;
    setenv("KHO_FAILURE_STACKS", "1", 1);
    slot_start(&slots[0], told, class, options.at, options.for_ever);
    slot_wait(&state);
    struct failure_report *report = slots[0].report;
    bool well = judge(report, state);
    printf("%s, %s, %s at %llu: %llu chances, fired %llu times; %s\n", told->name, class->name,
           options.for_ever ? "for ever" : "once", (unsigned long long)options.at,
           (unsigned long long)report->chances, (unsigned long long)report->fired,
           well ? "well" : report->violation);
    if (report->crash_depth > 0) {
        printf("    it ended in\n");
        sites_print_stack(report->crash, report->crash_depth);
    }
    for (uint32_t i = 0, told_sites = 0; i < FAILURE_SITES && told_sites < 3; i++) {
        if (!sites->sites[i].failed)
            continue;
        printf("    an allocation failed in\n");
        sites_print_stack(sites->sites[i].stack, sites->sites[i].depth);
        told_sites++;
    }
    return well ? 0 : 1;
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
                                          {"places", no_argument, NULL, 'p'},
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
            options.for_ever = true;
        else if (c == 'l')
            options.list = true;
        else if (c == 'p')
            options.places = true;
        else
            exit(2);
    }
    if (options.stride == 0 || options.first == 0 || options.jobs == 0 || options.jobs > JOBS_MAX ||
        optind < argc) {
        fprintf(stderr, "kho-failures: see the head of tests/failure/main.c\n");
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
    const struct told *told;
    uint32_t class_count = classes_all(classes), story_count = stories_all(&told);
    bool well = true;
    parse(argc, argv);
    setvbuf(stdout, NULL, _IOLBF, 0);
    sites = shared(sizeof *sites);
    calm = shared(sizeof *calm);
    for (int i = 0; i < JOBS_MAX; i++)
        slots[i].report = shared(sizeof *slots[i].report);
    for (uint32_t s = 0; s < story_count; s++) {
        if (!wanted(told[s].name, options.story))
            continue;
        if (options.list)
            printf("story %s\n", told[s].name);
        else if (options.at == 0)
            well &= baseline(&told[s]);
        for (uint32_t c = 0; c < class_count && well; c++) {
            if (!wanted(classes[c].name, options.class) ||
                (told[s].points >> classes[c].point & 1) == 0)
                continue;
            if (options.list) {
                printf("  class %s\n", classes[c].name);
                continue;
            }
            if (options.at != 0)
                return replay(&told[s], &classes[c]);
            loop(&told[s], &classes[c], false);
            loop(&told[s], &classes[c], true);
            report_row(told[s].name, classes[c].name);
        }
    }
    if (options.list)
        return 0;
    return well && report_end(sites, options.json) ? 0 : 1;
}
