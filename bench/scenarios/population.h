/* population.h: the steps of the scenario national. They write synthetic
 * citizens to a cluster, read them back, compare the replicas and report the results.
 *
 * A step that fails prints a message on stderr and is counted by the driver. */
#ifndef KHO_BENCH_SCENARIOS_POPULATION_H
#define KHO_BENCH_SCENARIOS_POPULATION_H

#include "bench/data/citizen.h"
#include "bench/driver/driver.h"
#include "bench/scenarios/phase.h"

#define POPULATION COLLECTIONS_PREFIX "population" /* the collection of the citizens */

enum { POPULATION_PHASES_MAX = 10 };

struct population {
    struct census census;
    struct driver driver;
    struct connection *connection;
    struct waited_status waited;
    uint64_t seed, batch, inflight;
    struct phase_figures phases[POPULATION_PHASES_MAX]; /* one per call of population_measure() */
    size_t phase_count;
    char expected[CITIZEN_RECORD_MAX];
    uint64_t wrong, missing; /* counts of records that failed the read-back */
};

/* Reads the options of the driver and of the population. Returns false after args_fail(). */
bool population_options_read(struct population *p, const struct args *args);
/* Creates a population `scale` times as large as Hà Nội's. Returns false after a failure. */
bool population_create(struct population *p, double scale);

/* These fill `item` for citizen `i`, as phase_plan.generate does. `owner` is the population. */
void population_put_citizen(struct population *p, uint64_t i, unsigned revision,
                            struct kho_item *item, char **at);
void population_generate_citizen(void *owner, uint64_t i, struct kho_item *item, char **at);
void population_generate_key(void *owner, uint64_t i, struct kho_item *item, char **at);
/* Compares a result with the first `len` bytes of p->expected, and counts it if it differs. */
bool population_check_equal(struct population *p, const struct kho_result *result, size_t len);

/* Runs `plan` with p's batch size and concurrency, and returns its new entry of p->phases. */
const struct phase_figures *population_measure(struct population *p, struct phase_plan plan);
/* Waits until all writes have reached every replica. */
void population_flush(struct population *p);
/* Checks that the replicas of the benchmark's collections agree, and that the collections hold
 * `records` records in total. The names of the reported results start with `name`. */
void population_verify(struct population *p, const char *name, uint64_t records);
/* Adds the rows for disk space and memory. */
void population_measure_space(struct population *p);
/* Prints the results, finishes the driver and frees the population. The last line is `success` if
 * no step has failed. Returns the exit code. */
int population_finish(struct population *p, const char *success);

#endif
