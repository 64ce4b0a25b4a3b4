/* main.c: kho-models, which checks that the rules hold and that each of their clauses is needed.
 *
 *     kho-models                      check all models
 *     kho-models --model NAME         check one model
 *     kho-models --without CLAUSE     run only the search with that clause disabled
 *     kho-models --trace              print the shortest trace of each violation
 *     kho-models --json FILE          also write the results as JSON lines
 *     kho-models --list               list models, scenarios and clauses
 *
 * With all clauses enabled, a model must hold in every reachable state of each scenario. With one
 * clause disabled, the search must find a violation. The exception is a "known gap": a clause whose
 * `known_gap` field explains why no scenario needs it. The exit code is 0 if all results are as
 * expected, 1 if not, and 2 for a usage error. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

#include <getopt.h>
#include <time.h>

/* The limit of one search. This many states need 1 GiB of memory or more. */
#define STATES_MAX 30000000u

static const struct model *const models[] = {&model_commits,
                                             &model_limits,
                                             &model_damage,
                                             &model_watermarks,
                                             &model_mapchange,
                                             &model_authority,
                                             &model_ballots,
                                             &model_ballots_large,
                                             &model_attested_rewrite,
                                             &model_erasure,
                                             &model_erasure_segments,
                                             &model_erasure_groups,
                                             &model_erasure_ledger,
                                             &model_erasure_writer,
                                             &model_erasure_hold,
                                             &model_clocks,
                                             &model_dates,
                                             &model_map_time,
                                             &model_objects,
                                             &model_rollback,
                                             &model_snapshots,
                                             &model_disk_order,
                                             &model_runs,
                                             &model_restarts,
                                             &model_locks,
                                             &model_relay};

static struct {
    const char *model, *disabled, *json;
    bool print_trace, list;
} options;

struct totals {
    FILE *json;
    uint32_t searches, unexpected, gaps;
    uint64_t states;
};

static void usage(void)
{
    fprintf(stderr, "usage: kho-models [--model NAME] [--without CLAUSE] [--trace] [--json FILE] "
                    "[--list]\n");
    exit(2);
}

static void parse_arguments(int argc, char **argv)
{
    static const struct option long_options[] = {
        {"model", required_argument, NULL, 'm'}, {"without", required_argument, NULL, 'w'},
        {"json", required_argument, NULL, 'j'},  {"trace", no_argument, NULL, 's'},
        {"list", no_argument, NULL, 'l'},        {0}};
    int c;
    while ((c = getopt_long(argc, argv, "", long_options, NULL)) != -1) {
        switch (c) {
        case 'm':
            options.model = optarg;
            break;
        case 'w':
            options.disabled = optarg;
            break;
        case 'j':
            options.json = optarg;
            break;
        case 's':
            options.print_trace = true;
            break;
        case 'l':
            options.list = true;
            break;
        default:
            usage();
        }
    }
    if (optind < argc)
        usage();
}

static void print_step(void *arg, uint32_t step, const char *line)
{
    (void)arg;
    printf("    %2u. %s\n", step, line);
}

static double cpu_seconds(void)
{
    struct timespec now;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

/* Runs one search, prints its result, and counts whether it was as expected. `clause` is the clause
 * to disable, or NULL. */
static void run_search(struct totals *totals, const struct model *model,
                       const struct scenario *scenario, const struct clause *clause)
{
    struct search_result result;
    uint64_t disabled = clause != NULL ? 1ull << (clause - model->clauses) : 0;
    bool known_gap = clause != NULL && clause->known_gap != NULL;
    bool expect_violation = clause != NULL && !known_gap;
    double start_s = cpu_seconds();
    search_run(model, scenario, disabled, STATES_MAX, &result);
    bool as_expected = expect_violation ? result.violation != NULL : result.complete;
    const char *verdict = result.violation != NULL ? "violated"
                          : !result.complete       ? "gave up: too many states"
                          : known_gap              ? "holds: a known gap"
                                                   : "holds";
    const char *name = clause != NULL ? clause->name : "none";
    printf("%-13s %-16s %-22s %9llu %5u  %s%s, %.1f s\n", model->name, scenario->name, name,
           (unsigned long long)result.states, result.depth, verdict,
           as_expected ? "" : ": UNEXPECTED", cpu_seconds() - start_s);
    if (known_gap)
        printf("    %s\n", clause->known_gap);
    if (result.violation != NULL && (options.print_trace || !as_expected)) {
        search_replay(model, scenario, disabled, &result, print_step, NULL);
        printf("    %s\n", result.violation);
    }
    fflush(stdout);
    if (totals->json != NULL)
        fprintf(totals->json,
                "{\"name\": \"model.%s.%s.%s\", \"value\": %llu, \"depth\": %u, \"holds\": %s, "
                "\"gap\": %s}\n",
                model->name, scenario->name, clause != NULL ? clause->name : "all",
                (unsigned long long)result.states, result.depth, result.complete ? "true" : "false",
                known_gap ? "true" : "false");
    totals->searches++;
    totals->unexpected += !as_expected;
    totals->gaps += known_gap;
    totals->states += result.states;
}

static const struct scenario *scenario_of(const struct model *model, const struct clause *clause)
{
    for (uint32_t i = 0; i < model->scenario_count; i++)
        if (strcmp(model->scenarios[i].name, clause->scenario) == 0)
            return &model->scenarios[i];
    fprintf(stderr, "kho-models: a clause of model %s names the unknown scenario '%s'\n",
            model->name, clause->scenario);
    abort();
}

static void model_list(const struct model *model)
{
    printf("%s (%s)\n", model->name, model->rules);
    for (uint32_t i = 0; i < model->scenario_count; i++)
        printf("  scenario %-20s %s\n", model->scenarios[i].name, model->scenarios[i].text);
    for (uint32_t i = 0; i < model->clause_count; i++)
        printf("  clause %-22s %s\n", model->clauses[i].name, model->clauses[i].text);
}

static void model_check(struct totals *totals, const struct model *model)
{
    for (uint32_t i = 0; options.disabled == NULL && i < model->scenario_count; i++)
        run_search(totals, model, &model->scenarios[i], NULL);
    for (uint32_t i = 0; i < model->clause_count; i++) {
        const struct clause *clause = &model->clauses[i];
        if (options.disabled == NULL || strcmp(options.disabled, clause->name) == 0)
            run_search(totals, model, scenario_of(model, clause), clause);
    }
}

int main(int argc, char **argv)
{
    struct totals totals = {0};
    bool found = false;
    parse_arguments(argc, argv);
    if (options.json != NULL && (totals.json = fopen(options.json, "w")) == NULL) {
        perror(options.json);
        return 2;
    }
    if (!options.list)
        printf("%-13s %-16s %-22s %9s %5s\n", "model", "scenario", "without", "states", "depth");
    for (size_t i = 0; i < KHO_COUNT_OF(models); i++) {
        if (options.model != NULL && strcmp(options.model, models[i]->name) != 0)
            continue;
        found = true;
        if (options.list)
            model_list(models[i]);
        else
            model_check(&totals, models[i]);
    }
    if (totals.json != NULL && fclose(totals.json) != 0) {
        perror(options.json);
        return 2;
    }
    if (!found || (!options.list && totals.searches == 0)) {
        fprintf(stderr, "kho-models: no such model or clause; see --list\n");
        return 2;
    }
    if (!options.list)
        printf("%u searches, %llu states, %u known gaps, %u unexpected results\n", totals.searches,
               (unsigned long long)totals.states, totals.gaps, totals.unexpected);
    return totals.unexpected > 0 ? 1 : 0;
}
