/* report.c: prints one row per story and class, each kind of violation with its first run, and the
 * totals. */
#include "tests/failure/report.h"
#include "tests/failure/sites.h"

enum { ROWS_MAX = 1024, KINDS_MAX = 12, TEXT = 200 };

struct row {
    const char *story, *class;
    /* `runs` counts the runs in which a failure was injected, and `fired` counts those failures.
     * Index 0 is for the mode "once", and index 1 for "forever". */
    uint64_t runs[2], fired[2];
    uint64_t violations;
    struct {
        char text[TEXT];
        uint64_t n, count;
        bool forever;
        uint32_t crash_depth;
        void *crash[FAILURE_DEPTH * 2];
    } kinds[KINDS_MAX];
    uint32_t kind_count;
};

static struct row rows[ROWS_MAX];
static uint32_t row_count;

static struct row *row_of(const char *story, const char *class)
{
    for (uint32_t i = 0; i < row_count; i++)
        if (rows[i].story == story && rows[i].class == class)
            return &rows[i];
    KHO_ASSERT(row_count < ROWS_MAX);
    rows[row_count] = (struct row){.story = story, .class = class};
    return &rows[row_count++];
}

/* Two violations are of the same kind if their messages match apart from numbers and they aborted
 * with the same call stack. */
static bool same_kind(const struct row *row, uint32_t kind, const struct failure_report *report)
{
    const char *a = row->kinds[kind].text, *b = report->violation;
    if (row->kinds[kind].crash_depth != report->crash_depth ||
        memcmp(row->kinds[kind].crash, report->crash,
               report->crash_depth * sizeof report->crash[0]) != 0)
        return false;
    for (size_t i = 0; *a != '\0' && *b != '\0' && i < 40; i++) {
        while (*a >= '0' && *a <= '9')
            a++;
        while (*b >= '0' && *b <= '9')
            b++;
        if (*a != *b)
            return false;
        if (*a != '\0')
            a++, b++;
    }
    return true;
}

void report_run(const char *story, const char *class, uint64_t n, bool forever,
                const struct failure_report *report)
{
    struct row *row = row_of(story, class);
    row->runs[forever] += report->fired > 0;
    row->fired[forever] += report->fired;
    if (report->violation[0] == '\0')
        return;
    row->violations++;
    for (uint32_t i = 0; i < row->kind_count; i++)
        if (same_kind(row, i, report)) {
            row->kinds[i].count++;
            return;
        }
    if (row->kind_count == KINDS_MAX)
        return;
    uint32_t at = row->kind_count++;
    snprintf(row->kinds[at].text, TEXT, "%.199s", report->violation);
    row->kinds[at].n = n;
    row->kinds[at].forever = forever;
    row->kinds[at].count = 1;
    row->kinds[at].crash_depth = report->crash_depth;
    memcpy(row->kinds[at].crash, report->crash, sizeof report->crash);
}

void report_row(const char *story, const char *class)
{
    static bool header;
    const struct row *row = row_of(story, class);
    if (!header)
        printf("%-10s %-24s %9s %9s %10s\n", "story", "class", "once", "forever", "violations");
    header = true;
    printf("%-10s %-24s %9llu %9llu %10llu\n", story, class, (unsigned long long)row->runs[0],
           (unsigned long long)row->runs[1], (unsigned long long)row->violations);
    for (uint32_t i = 0; i < row->kind_count; i++) {
        printf("    %llu times: %s\n", (unsigned long long)row->kinds[i].count, row->kinds[i].text);
        sites_print_stack(row->kinds[i].crash, row->kinds[i].crash_depth);
        printf("    replay: kho-failures --story %s --class %s --at %llu%s\n", story, class,
               (unsigned long long)row->kinds[i].n, row->kinds[i].forever ? " --for-ever" : "");
    }
}

static void json_write(FILE *to, const struct sites_summary *sum)
{
    fprintf(to, "[\n");
    for (uint32_t i = 0; i < row_count; i++)
        fprintf(to,
                "  {\"story\": \"%s\", \"class\": \"%s\", \"once\": %llu, \"for_ever\": %llu, "
                "\"violations\": %llu},\n",
                rows[i].story, rows[i].class, (unsigned long long)rows[i].runs[0],
                (unsigned long long)rows[i].runs[1], (unsigned long long)rows[i].violations);
    fprintf(to, "  {\"calls\": %u, \"reached\": %u, \"failed\": %u, \"places\": %u}\n]\n",
            sum->calls, sum->reached, sum->failed, sum->stacks);
}

bool report_end(const struct failure_sites *sites, const char *json)
{
    uint64_t once = 0, forever = 0, violations = 0, never_injected = 0;
    for (uint32_t i = 0; i < row_count; i++) {
        once += rows[i].runs[0];
        forever += rows[i].runs[1];
        violations += rows[i].violations;
        bool fired = false;
        bool first = true; /* this is the first row of its class */
        for (uint32_t k = 0; k < row_count; k++) {
            bool same = strcmp(rows[k].class, rows[i].class) == 0;
            fired |= same && rows[k].runs[0] > 0;
            first &= !same || k >= i;
        }
        if (!fired && first)
            printf("%s was never injected\n", rows[i].class);
        never_injected += !fired;
    }
    struct sites_summary sum = sites_print(sites);
    printf("%u allocating calls: %u reached, %u made to fail, through %u distinct call stacks\n",
           sum.calls, sum.reached, sum.failed, sum.stacks);
    printf("%llu runs failed once, %llu failed forever; %llu violations\n",
           (unsigned long long)once, (unsigned long long)forever, (unsigned long long)violations);
    FILE *to = json != NULL ? fopen(json, "w") : NULL;
    if (to != NULL) {
        json_write(to, &sum);
        fclose(to);
    } else if (json != NULL) {
        printf("cannot write %s\n", json);
        return false;
    }
    return violations == 0 && never_injected == 0;
}
