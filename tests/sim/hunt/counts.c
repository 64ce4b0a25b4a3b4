/* counts.c: adds up the results of runs, saves and loads the totals, and prints the summary. */
#include "tests/sim/hunt/counts.h"

#include "bench/util/report.h"

#include <errno.h>
#include <jansson.h>
#include <unistd.h>

static const struct {
    const char *name;
    unsigned ceiling;
    const char *reason;
} exemptions[] = {
#define EXEMPTION_ROW(name, ceiling, reason) {"exempt " #name, ceiling, reason},
    SIM_EXEMPTIONS(EXEMPTION_ROW)
#undef EXEMPTION_ROW
};

void counts_init(struct counts *c, uint64_t from)
{
    *c = (struct counts){.from = from, .next = from};
}

void counts_fini(struct counts *c)
{
    free(c->done);
    free(c->violations);
    *c = (struct counts){0};
}

/* --- Seeds ------------------------------------------------------------------------------------ */

bool counts_seed_finished(const struct counts *c, uint64_t seed)
{
    if (seed < c->next)
        return true;
    for (size_t i = 0; i < c->done_count; i++)
        if (c->done[i] == seed)
            return true;
    return false;
}

static void done_add(struct counts *c, uint64_t seed)
{
    if (c->done_count == c->done_capacity) {
        c->done_capacity = c->done_capacity * 2 + 16;
        c->done = realloc(c->done, c->done_capacity * sizeof *c->done);
        KHO_ASSERT(c->done != NULL);
    }
    c->done[c->done_count++] = seed;
    for (size_t i = 0; i < c->done_count;) {
        if (c->done[i] != c->next) {
            i++;
            continue;
        }
        c->done[i] = c->done[--c->done_count];
        c->next++;
        i = 0;
    }
}

static void violation_add(struct counts *c, uint64_t seed, const char *failure)
{
    if (c->violation_count == c->violation_capacity) {
        c->violation_capacity = c->violation_capacity * 2 + 16;
        c->violations = realloc(c->violations, c->violation_capacity * sizeof *c->violations);
        KHO_ASSERT(c->violations != NULL);
    }
    struct violation *v = &c->violations[c->violation_count++];
    v->seed = seed;
    snprintf(v->failure, sizeof v->failure, "%s", failure);
}

void counts_add(struct counts *c, const struct run_result *r)
{
    c->seeds++;
    c->unsurvivable += r->unsurvivable;
    c->calls += r->calls;
    c->records_ok += r->records_ok;
    c->records_failed += r->records_failed;
    c->records_doubtful += r->records_doubtful;
    c->records_damaged += r->records_damaged;
    c->gave_up += r->gave_up;
    c->compacted += r->compacted;
    c->recycled += r->recycled;
#define CHECKED_ADD(name, text) c->checked.name += r->checked.name;
    WORKLOAD_CHECKED(CHECKED_ADD)
#undef CHECKED_ADD
    for (int e = 0; e < EXEMPTION_COUNT; e++)
        c->exempted[e] += r->exempted[e];
    c->steps += r->steps;
    c->rounds += r->rounds;
    c->memory_bytes = kho_max(c->memory_bytes, r->memory_bytes);
    c->simulated_s += (double)r->now_ns / 1e9;
    c->cpu_s += (double)r->cpu_ns / 1e9;
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        c->faults[i] += r->faults[i];
    if (r->failed)
        violation_add(c, r->seed, r->failure);
    done_add(c, r->seed);
}

double counts_speedup(const struct counts *c)
{
    return c->cpu_s > 0 ? c->simulated_s / c->cpu_s : 0;
}

unsigned counts_unfired_faults(const struct counts *c)
{
    unsigned unfired = 0;
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        unfired += c->faults[i] == 0;
    return unfired;
}

static bool volume_exceeded(uint64_t used, uint64_t total, unsigned ceiling, const char *reason,
                            FILE *to)
{
    if (used <= total * ceiling / 1000 + EXEMPT_VOLUME_SLACK)
        return false;
    fprintf(to, "%llu exemptions in %llu checks exceed the ceiling of %u per 1,000: %s\n",
            (unsigned long long)used, (unsigned long long)total, ceiling, reason);
    return true;
}

unsigned counts_check_exemptions(const struct counts *c, FILE *to)
{
    unsigned exceeded = 0;
    for (int e = 0; e < EXEMPTION_COUNT; e++) {
        if (!exemption_exceeded(exemptions[e].ceiling, c->exempted[e], c->seeds))
            continue;
        fprintf(to, "%s: %llu of %llu seeds exceed the ceiling of %u per 1,000: %s\n",
                exemptions[e].name, (unsigned long long)c->exempted[e],
                (unsigned long long)c->seeds, exemptions[e].ceiling, exemptions[e].reason);
        exceeded++;
    }
#define VOLUME_CHECK(counter, total, ceiling, reason)                                              \
    exceeded += volume_exceeded(c->counter, c->total, ceiling, reason, to);
    SIM_EXEMPT_VOLUMES(VOLUME_CHECK)
#undef VOLUME_CHECK
    return exceeded;
}

/* --- The state file --------------------------------------------------------------------------- */

/* The counters in the state file: X(name). */
#define COUNTS_NUMBERS(X)                                                                          \
    X(seeds)                                                                                       \
    X(unsurvivable)                                                                                \
    X(calls)                                                                                       \
    X(records_ok)                                                                                  \
    X(records_failed)                                                                              \
    X(records_doubtful)                                                                            \
    X(records_damaged)                                                                             \
    X(gave_up)                                                                                     \
    X(compacted)                                                                                   \
    X(recycled)                                                                                    \
    X(steps)                                                                                       \
    X(rounds)                                                                                      \
    X(memory_bytes)

/* Identifies this build by its version and the hash of its executable. */
static bool build_identity(char *ret_name, size_t size)
{
    uint8_t bytes[1 << 16];
    size_t len;
    FILE *file = fopen("/proc/self/exe", "rbe");
    if (file == NULL)
        return false;
    uint64_t hash = 0;
    while ((len = fread(bytes, 1, sizeof bytes, file)) > 0)
        hash = XXH3_64bits_withSeed(bytes, len, hash);
    fclose(file);
    snprintf(ret_name, size, KHO_VERSION "-%016llx", (unsigned long long)hash);
    return true;
}

static uint64_t json_get_number(const json_t *object, const char *name)
{
    return (uint64_t)json_integer_value(json_object_get(object, name));
}

static void counts_from_json(struct counts *c, const json_t *root)
{
    size_t i;
    json_t *item;
#define COUNTS_LOAD(name) c->name = json_get_number(root, #name);
    COUNTS_NUMBERS(COUNTS_LOAD)
#undef COUNTS_LOAD
    const json_t *checked = json_object_get(root, "checked");
#define CHECKED_LOAD(name, text) c->checked.name = json_get_number(checked, #name);
    WORKLOAD_CHECKED(CHECKED_LOAD)
#undef CHECKED_LOAD
    for (int e = 0; e < EXEMPTION_COUNT; e++)
        c->exempted[e] = json_get_number(root, exemptions[e].name);
    c->next = json_get_number(root, "next");
    c->simulated_s = json_number_value(json_object_get(root, "simulated_s"));
    c->cpu_s = json_number_value(json_object_get(root, "cpu_s"));
    c->real_s = json_number_value(json_object_get(root, "real_s"));
    json_array_foreach (json_object_get(root, "done"), i, item)
        done_add(c, (uint64_t)json_integer_value(item));
    json_array_foreach (json_object_get(root, "violations"), i, item) {
        const char *failure = json_string_value(json_object_get(item, "failure"));
        violation_add(c, json_get_number(item, "seed"), failure != NULL ? failure : "");
    }
    for (int f = 0; f < SIM_FAULT_COUNT; f++)
        c->faults[f] =
            json_get_number(json_object_get(root, "faults"), sim_fault_name((enum sim_fault)f));
}

int counts_load(struct counts *c, const char *path)
{
    char program[64];
    json_error_t error;
    int result = -1;
    if (access(path, F_OK) != 0)
        return 0;
    json_t *root = json_load_file(path, 0, &error);
    if (root == NULL || !build_identity(program, sizeof program)) {
        fprintf(stderr, "kho-sim: can't read %s: %s\n", path, root == NULL ? error.text : "/proc");
        goto out;
    }
    const char *saved_build = json_string_value(json_object_get(root, "program"));
    if (saved_build == NULL || strcmp(saved_build, program) != 0) {
        fprintf(stderr, "kho-sim: %s belongs to another build; restarting the range\n", path);
        result = 0;
    } else if (json_get_number(root, "from") != c->from) {
        fprintf(stderr,
                "kho-sim: %s is for the range that starts at seed %llu; use that range or another "
                "file\n",
                path, (unsigned long long)json_get_number(root, "from"));
    } else {
        counts_from_json(c, root);
        result = 1;
    }
out:
    json_decref(root);
    return result;
}

static json_t *violations_json(const struct counts *c)
{
    json_t *list = json_array();
    for (size_t i = 0; i < c->violation_count; i++)
        json_array_append_new(list,
                              json_pack("{s:I, s:s}", "seed", (json_int_t)c->violations[i].seed,
                                        "failure", c->violations[i].failure));
    return list;
}

int counts_save(const struct counts *c, const char *path)
{
    char program[64], temp_path[4096];
    int len = snprintf(temp_path, sizeof temp_path, "%s.new", path);
    if (!build_identity(program, sizeof program) || len < 0 || (size_t)len >= sizeof temp_path)
        return -1;
    json_t *done = json_array(), *faults = json_object();
    for (size_t i = 0; i < c->done_count; i++)
        json_array_append_new(done, json_integer((json_int_t)c->done[i]));
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        json_object_set_new(faults, sim_fault_name((enum sim_fault)i),
                            json_integer((json_int_t)c->faults[i]));
    json_t *root = json_pack("{s:s, s:I, s:I, s:o, s:o, s:o, s:f, s:f, s:f}", "program", program,
                             "from", (json_int_t)c->from, "next", (json_int_t)c->next, "done", done,
                             "faults", faults, "violations", violations_json(c), "simulated_s",
                             c->simulated_s, "cpu_s", c->cpu_s, "real_s", c->real_s);
#define COUNTS_SAVE(name) json_object_set_new(root, #name, json_integer((json_int_t)c->name));
    COUNTS_NUMBERS(COUNTS_SAVE)
#undef COUNTS_SAVE
    json_t *checked = json_object();
#define CHECKED_SAVE(name, text)                                                                   \
    json_object_set_new(checked, #name, json_integer((json_int_t)c->checked.name));
    WORKLOAD_CHECKED(CHECKED_SAVE)
#undef CHECKED_SAVE
    for (int e = 0; e < EXEMPTION_COUNT; e++)
        json_object_set_new(root, exemptions[e].name, json_integer((json_int_t)c->exempted[e]));
    json_object_set_new(root, "checked", checked);
    /* The rename replaces the file atomically. */
    int rc = json_dump_file(root, temp_path, JSON_INDENT(1)) == 0 ? rename(temp_path, path) : -1;
    if (rc != 0)
        fprintf(stderr, "kho-sim: can't write %s: %s\n", path, strerror(errno));
    json_decref(root);
    return rc;
}

/* --- The summary ------------------------------------------------------------------------------ */

static const double month_s = 30 * 86400.0;

static void print_count(FILE *to, const char *name, uint64_t value)
{
    char text[32];
    fprintf(to, "%-26s %16s\n", name, format_thousands(text, (double)value));
}

void counts_print(const struct counts *c, FILE *to)
{
    char text[32];
    print_count(to, "seeds", c->seeds);
    print_count(to, "violations", c->violation_count);
    fprintf(to, "%-26s %16.1f hours, %.3f cluster-months\n", "simulated", c->simulated_s / 3600,
            c->simulated_s / month_s);
    fprintf(to, "%-26s %16s per core\n", "simulated over real time",
            format_thousands(text, counts_speedup(c)));
    fprintf(to, "%-26s %16.0f MiB\n", "memory of the largest run",
            (double)c->memory_bytes / (1 << 20));
    print_count(to, "rounds", c->rounds);
    print_count(to, "unsurvivable seeds", c->unsurvivable);
    print_count(to, "calls", c->calls);
    print_count(to, "records checked", c->records_ok + c->records_failed + c->records_doubtful);
    print_count(to, "  ok", c->records_ok);
    print_count(to, "  failed", c->records_failed);
    print_count(to, "    because of damage", c->records_damaged);
    print_count(to, "  in doubt", c->records_doubtful);
    print_count(to, "searches that gave up", c->gave_up);
#define CHECKED_PRINT(name, text) print_count(to, text, c->checked.name);
    WORKLOAD_CHECKED(CHECKED_PRINT)
#undef CHECKED_PRINT
    for (int e = 0; e < EXEMPTION_COUNT; e++)
        print_count(to, exemptions[e].name, c->exempted[e]);
    print_count(to, "segments compacted", c->compacted);
    print_count(to, "segments reused", c->recycled);
    for (int i = 0; i < SIM_FAULT_COUNT; i++) {
        char name[64];
        snprintf(name, sizeof name, "fault %s", sim_fault_name((enum sim_fault)i));
        print_count(to, name, c->faults[i]);
    }
}

int counts_report(const struct counts *c, const char *path)
{
    struct report report;
    report_init(&report, "kho-sim");
    report_row(&report, "violations", (double)c->violation_count, "seeds");
    report_row(&report, "seeds", (double)c->seeds, "seeds");
    report_row(&report, "seeds.beyond", (double)c->unsurvivable, "seeds");
    report_row(&report, "rounds", (double)c->rounds, "rounds");
    report_row(&report, "time.ratio", counts_speedup(c), "simulated s/s of a core");
    report_row(&report, "time.hours", c->simulated_s / 3600, "hours");
    report_row(&report, "time.months", c->simulated_s / month_s, "months of 30 days");
    report_row(&report, "time.real", c->real_s, "s");
    report_row(&report, "time.cores", c->cpu_s, "s");
    report_row(&report, "memory.largest", (double)c->memory_bytes, "bytes");
    report_row(&report, "calls", (double)c->calls, "calls");
    report_row(&report, "records.ok", (double)c->records_ok, "records");
    report_row(&report, "records.failed", (double)c->records_failed, "records");
    report_row(&report, "records.damaged", (double)c->records_damaged, "records");
    report_row(&report, "records.doubtful", (double)c->records_doubtful, "records");
    report_row(&report, "searches.gave_up", (double)c->gave_up, "searches");
#define CHECKED_REPORT(name, text)                                                                 \
    report_row(&report, "checked." #name, (double)c->checked.name, "times");
    WORKLOAD_CHECKED(CHECKED_REPORT)
#undef CHECKED_REPORT
    report_row(&report, "segments.compacted", (double)c->compacted, "segments");
    report_row(&report, "segments.recycled", (double)c->recycled, "segments");
    for (int i = 0; i < SIM_FAULT_COUNT; i++) {
        char name[64];
        snprintf(name, sizeof name, "fault.%s", sim_fault_name((enum sim_fault)i));
        report_row(&report, name, (double)c->faults[i], "times");
    }
    json_object_set_new(report.root, "violations", violations_json(c));
    int rc = report_write(&report, c->violation_count == 0, path);
    report_fini(&report);
    return rc;
}
