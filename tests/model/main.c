/* main.c: kho-models: do the rules hold, and is each part of them needed?
 *
 *   kho-models                      all models
 *   kho-models --model NAME         one of them
 *   kho-models --without CLAUSE     only the walk without that clause
 *   kho-models --story              with the shortest story of each loss
 *   kho-models --json FILE          the table as rows
 *   kho-models --list               models, worlds and clauses
 *
 * With all clauses each world of a model must hold in every state that can be reached, and without
 * a clause the walk must find a loss, but for the known gaps, which are told as such. Exit 0: so it
 * is; 1: not; 2: it was called wrongly. */
#include "tests/model/models.h"

#include <base/base.h>

#include <getopt.h>
#include <time.h>

/* A walk of more states has got out of hand: 1 GiB and more. */
#define STATES_MAX 30000000u

static const struct model *const models[] = {&model_register, &model_limits,    &model_damage,
                                             &model_floors,   &model_mapchange, &model_authority};

static struct {
    const char *model, *without, *json;
    bool story, list;
} options;

struct tally {
    FILE *json;
    uint32_t walks, wrong, gaps;
    uint64_t states;
};

static void usage(void)
{
    fprintf(stderr, "usage: kho-models [--model NAME] [--without CLAUSE] [--story] [--json FILE] "
                    "[--list]\n");
    exit(2);
}

static void arguments(int argc, char **argv)
{
    static const struct option known[] = {
        {"model", required_argument, NULL, 'm'}, {"without", required_argument, NULL, 'w'},
        {"json", required_argument, NULL, 'j'},  {"story", no_argument, NULL, 's'},
        {"list", no_argument, NULL, 'l'},        {0}};
    int c;
    while ((c = getopt_long(argc, argv, "", known, NULL)) != -1) {
        switch (c) {
        case 'm':
            options.model = optarg;
            break;
        case 'w':
            options.without = optarg;
            break;
        case 'j':
            options.json = optarg;
            break;
        case 's':
            options.story = true;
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

static void line_told(void *arg, uint32_t step, const char *line)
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

/* One walk, and whether it ended as it should. `clause` is NULL where all are in force. */
static void walk(struct tally *tally, const struct model *model, const struct world *world,
                 const struct clause *clause)
{
    struct search_result result;
    uint32_t without = clause != NULL ? 1u << (clause - model->clauses) : 0;
    bool gap = clause != NULL && clause->gap != NULL;
    bool loss = clause != NULL && !gap;
    double begun = cpu_seconds();
    search_run(model, world, without, STATES_MAX, &result);
    bool right = loss ? result.broken != NULL : result.complete;
    const char *verdict = result.broken != NULL ? "violated"
                          : !result.complete    ? "too many states"
                          : gap                 ? "holds: a known gap"
                                                : "holds";
    const char *name = clause != NULL ? clause->name : "all in force";
    printf("%-10s %-10s %-18s %9llu %5u  %s%s, %.1f s\n", model->name, world->name, name,
           (unsigned long long)result.states, result.depth, verdict, right ? "" : ": WRONG",
           cpu_seconds() - begun);
    if (gap)
        printf("    %s\n", clause->gap);
    if (result.broken != NULL && (options.story || !right)) {
        search_tell(model, world, without, &result, line_told, NULL);
        printf("    %s\n", result.broken);
    }
    fflush(stdout);
    if (tally->json != NULL)
        fprintf(tally->json,
                "{\"name\": \"model.%s.%s.%s\", \"value\": %llu, \"depth\": %u, \"holds\": %s, "
                "\"gap\": %s}\n",
                model->name, world->name, clause != NULL ? clause->name : "all",
                (unsigned long long)result.states, result.depth, result.complete ? "true" : "false",
                gap ? "true" : "false");
    tally->walks++;
    tally->wrong += !right;
    tally->gaps += gap;
    tally->states += result.states;
}

static const struct world *world_of(const struct model *model, const struct clause *clause)
{
    for (uint32_t i = 0; i < model->world_count; i++)
        if (strcmp(model->worlds[i].name, clause->world) == 0)
            return &model->worlds[i];
    fprintf(stderr, "kho-models: %s has no world '%s'\n", model->name, clause->world);
    abort();
}

static void model_list(const struct model *model)
{
    printf("%s (%s)\n", model->name, model->rules);
    for (uint32_t i = 0; i < model->world_count; i++)
        printf("  world %-12s %s\n", model->worlds[i].name, model->worlds[i].text);
    for (uint32_t i = 0; i < model->clause_count; i++)
        printf("  clause %-18s %s\n", model->clauses[i].name, model->clauses[i].text);
}

static void model_walk(struct tally *tally, const struct model *model)
{
    for (uint32_t i = 0; options.without == NULL && i < model->world_count; i++)
        walk(tally, model, &model->worlds[i], NULL);
    for (uint32_t i = 0; i < model->clause_count; i++) {
        const struct clause *clause = &model->clauses[i];
        if (options.without == NULL || strcmp(options.without, clause->name) == 0)
            walk(tally, model, world_of(model, clause), clause);
    }
}

int main(int argc, char **argv)
{
    struct tally tally = {0};
    bool found = false;
    arguments(argc, argv);
    if (options.json != NULL && (tally.json = fopen(options.json, "w")) == NULL) {
        perror(options.json);
        return 2;
    }
    if (!options.list)
        printf("%-10s %-10s %-18s %9s %5s\n", "model", "world", "without", "states", "depth");
    for (size_t i = 0; i < KHO_COUNT_OF(models); i++) {
        if (options.model != NULL && strcmp(options.model, models[i]->name) != 0)
            continue;
        found = true;
        if (options.list)
            model_list(models[i]);
        else
            model_walk(&tally, models[i]);
    }
    if (tally.json != NULL && fclose(tally.json) != 0) {
        perror(options.json);
        return 2;
    }
    if (!found || (!options.list && tally.walks == 0)) {
        fprintf(stderr, "kho-models: there is no such model or clause; see --list\n");
        return 2;
    }
    if (!options.list)
        printf("%u walks, %llu states, %u known gaps, %u wrong\n", tally.walks,
               (unsigned long long)tally.states, tally.gaps, tally.wrong);
    return tally.wrong > 0 ? 1 : 0;
}
