/* main.c: kho-mutations, which checks that the simulator detects every mutation.
 *
 *   kho-mutations [--bug NAME] [--seeds N] [--from SEED] [--jobs N]
 *                                tries seeds 1 to N for each mutation
 *   kho-mutations --known        first tries the seed that is known to detect it (seeds.h)
 *   kho-mutations --security S   runs the seeds with the setting off or on, and no scenario
 *   kho-mutations --markdown     prints the results as a Markdown table
 *   kho-mutations --table        prints a new seeds.h
 *   kho-mutations --json FILE    writes the results as JSON
 *
 * Every run includes a control: without a mutation, the same seeds must find nothing. */
#include "tests/mutation/hunt.h"
#include "tests/mutation/scenarios.h"
#include "tests/mutation/seeds.h"

#include "tests/mutation/mutations.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>

enum { JOBS_MAX = 64 };

struct options {
    const char *bug, *json;
    uint64_t from, seeds, control;
    unsigned long jobs;
    struct limits limits;
    bool known, markdown, table;
};

static const char *const names[] = {"no bug",
#define BUG_NAME(name, description) #name,
                                    KHO_MUTATIONS(BUG_NAME)
#undef BUG_NAME
};
static const char *const descriptions[] = {"nothing is wrong",
#define BUG_DESCRIPTION(name, description) description,
                                           KHO_MUTATIONS(BUG_DESCRIPTION)
#undef BUG_DESCRIPTION
};

static void hunt_prepare(struct hunt *hunt, const struct options *o)
{
    bool only_seeds = o->limits.security != RUN_SECURITY_OF_SEED;
    hunt->limits = o->limits;
    for (size_t i = 0; i < KHO_COUNT_OF(known_scenarios) && !only_seeds; i++)
        if (known_scenarios[i].bug == hunt->bug)
            hunt->scenario = known_scenarios[i].program;
    for (size_t i = 0; i < KHO_COUNT_OF(known_seeds) && o->known; i++)
        if (known_seeds[i].bug == hunt->bug) {
            hunt->known = known_seeds[i].seed;
            hunt->known_limits.security = run_security_by_name(known_seeds[i].security);
        }
}

static void print_result(const struct hunt *hunt)
{
    const struct hunt_state *s = hunt->state;
    if (s->found)
        printf("%-27s seed %-5llu tried %-5llu %.100s\n", names[hunt->bug],
               (unsigned long long)s->seed, (unsigned long long)s->tried, s->message);
    else
        printf("%-27s NOT FOUND tried %llu in %.0f s\n", names[hunt->bug],
               (unsigned long long)s->tried, (double)s->cpu_ns / 1e9);
    fflush(stdout);
}

/* Runs all hunts (one search through the seeds per mutation), `jobs` at a time. */
static void hunt_all(struct hunt *hunts, size_t count, size_t jobs)
{
    size_t next = 0, running = 0;
    while (next < count || running > 0) {
        while (next < count && running < jobs) {
            hunt_start(&hunts[next++]);
            running++;
        }
        int status;
        pid_t pid = wait(&status);
        for (size_t i = 0; pid > 0 && i < next; i++) {
            if (hunts[i].child != pid)
                continue;
            hunt_ended(&hunts[i], status);
            running--;
            print_result(&hunts[i]);
        }
        if (pid < 0 && errno != EINTR)
            break;
    }
}

static void json_text(FILE *file, const char *text)
{
    fputc('"', file);
    for (; *text != '\0'; text++) {
        if (*text == '"' || *text == '\\')
            fputc('\\', file);
        fputc(*text, file);
    }
    fputc('"', file);
}

static bool json_write(const char *path, const struct hunt *hunts, size_t count)
{
    FILE *file = fopen(path, "w");
    if (file == NULL)
        return false;
    fprintf(file, "[");
    for (size_t i = 0; i < count; i++) {
        const struct hunt_state *s = hunts[i].state;
        fprintf(file, "%s\n  {\"bug\": \"%s\", \"found\": %s, \"seed\": %llu, \"tried\": %llu, ",
                i > 0 ? "," : "", names[hunts[i].bug], s->found ? "true" : "false",
                (unsigned long long)(s->found ? s->seed : 0), (unsigned long long)s->tried);
        fprintf(file, "\"description\": ");
        json_text(file, descriptions[hunts[i].bug]);
        fprintf(file, ", \"message\": ");
        json_text(file, s->message);
        fprintf(file, "}");
    }
    fprintf(file, "\n]\n");
    return fclose(file) == 0;
}

static void markdown(const struct hunt *hunts, size_t count)
{
    printf("| mutation | description | seeds tried | simulator's message |\n"
           "| --- | --- | --- | --- |\n");
    for (size_t i = 0; i < count; i++) {
        const struct hunt_state *s = hunts[i].state;
        if (hunts[i].bug == MUTATION_none)
            continue;
        printf("| `%s` | %s | ", names[hunts[i].bug], descriptions[hunts[i].bug]);
        if (s->found)
            printf("%llu | %.100s |\n", (unsigned long long)s->tried, s->message);
        else
            printf("not in %llu | |\n", (unsigned long long)s->tried);
    }
}

static void table(const struct hunt *hunts, size_t count)
{
    printf(
        "/* seeds.h: for each mutation, a seed that detects it and is tried first. Generated by\n"
        " * `kho-mutations --table`. An outdated entry only costs time. */\n"
        "#ifndef KHO_TESTS_MUTATION_SEEDS_H\n#define KHO_TESTS_MUTATION_SEEDS_H\n\n"
        "#include \"tests/mutation/mutations.h\"\n\n#include <stdint.h>\n\n"
        "static const struct known_seed {\n    int bug;\n    uint64_t seed;\n"
        "    const char *security;\n"
        "} known_seeds[] = {\n");
    for (size_t i = 0; i < count; i++)
        if (hunts[i].bug != MUTATION_none && hunts[i].state->found && hunts[i].state->seed != 0)
            printf("    {MUTATION_%s, %llu, \"%s\"},\n", names[hunts[i].bug],
                   (unsigned long long)hunts[i].state->seed,
                   run_security_name(hunts[i].state->security));
    printf("};\n\n#endif\n");
}

static int usage(void)
{
    fprintf(stderr, "usage: kho-mutations [--bug NAME] [--from SEED] [--seeds N] [--control N] "
                    "[--security off|on] [--known] "
                    "[--jobs N] [--json FILE] "
                    "[--markdown] [--table]\n");
    return 2;
}

static bool options_take(int argc, char **argv, struct options *o)
{
    *o = (struct options){.from = 1, .seeds = 1000, .control = 100, .jobs = 2};
    for (int i = 1; i < argc; i++) {
        const char *name = argv[i];
        if (strcmp(name, "--known") == 0 || strcmp(name, "--markdown") == 0 ||
            strcmp(name, "--table") == 0) {
            o->known |= strcmp(name, "--known") == 0;
            o->markdown |= strcmp(name, "--markdown") == 0;
            o->table |= strcmp(name, "--table") == 0;
            continue;
        }
        if (++i == argc)
            return false;
        uint64_t number = strtoull(argv[i], NULL, 10);
        if (strcmp(name, "--bug") == 0)
            o->bug = argv[i];
        else if (strcmp(name, "--json") == 0)
            o->json = argv[i];
        else if (strcmp(name, "--from") == 0)
            o->from = number;
        else if (strcmp(name, "--seeds") == 0)
            o->seeds = number;
        else if (strcmp(name, "--control") == 0)
            o->control = number;
        else if (strcmp(name, "--jobs") == 0)
            o->jobs = number;
        else if (strcmp(name, "--security") == 0 &&
                 run_security_by_name(argv[i]) != RUN_SECURITY_OF_SEED)
            o->limits.security = run_security_by_name(argv[i]);
        else
            return false;
    }
    return o->from >= 1 && o->seeds >= 1 && o->jobs >= 1 && o->jobs <= JOBS_MAX;
}

int main(int argc, char **argv)
{
    struct options o;
    struct hunt hunts[MUTATION_COUNT];
    size_t count = 0, found = 0, error = 0;
    if (!options_take(argc, argv, &o))
        return usage();
    /* The control, which has no mutation, starts first. It takes longest because it runs all its
     * seeds. */
    for (int bug = MUTATION_none; bug < MUTATION_COUNT; bug++) {
        uint64_t seeds = bug == MUTATION_none ? o.control : o.seeds;
        if (bug == MUTATION_none ? seeds == 0 : o.bug != NULL && strcmp(o.bug, names[bug]) != 0)
            continue;
        hunt_init(&hunts[count], bug, o.from, o.from + seeds - 1);
        hunt_prepare(&hunts[count++], &o);
    }
    if (o.bug != NULL && (count == 0 || hunts[count - 1].bug == MUTATION_none)) {
        fprintf(stderr, "kho-mutations: unknown mutation '%s'; see tests/mutation/mutations.h\n",
                o.bug);
        return 2;
    }
    hunt_all(hunts, count, o.jobs);
    uint64_t tried = 0;
    for (size_t i = 0; i < count; i++) {
        found += hunts[i].bug != MUTATION_none && hunts[i].state->found;
        error += hunts[i].state->found == (hunts[i].bug == MUTATION_none);
        tried += hunts[i].state->tried;
    }
    if (o.markdown)
        markdown(hunts, count);
    if (o.table)
        table(hunts, count);
    if (o.json != NULL && !json_write(o.json, hunts, count)) {
        fprintf(stderr, "kho-mutations: %s: %s\n", o.json, strerror(errno));
        error++;
    }
    printf("%zu mutations, %zu found, in %llu runs\n",
           count - (count > 0 && hunts[0].bug == MUTATION_none), found, (unsigned long long)tried);
    for (size_t i = 0; i < count; i++)
        hunt_fini(&hunts[i]);
    return error > 0;
}
