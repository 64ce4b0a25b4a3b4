/* population.h: what the scenarios hanoi and national share. It has the steps that write synthetic
 * citizens to a cluster, read them back, compare the replicas and report the results.
 *
 * A step that fails prints a message on stderr and counts itself in `failures`. */
#ifndef KHO_BENCH_SCENARIOS_POPULATION_H
#define KHO_BENCH_SCENARIOS_POPULATION_H

#include "bench/cluster/collections.h"
#include "bench/cluster/connection.h"
#include "bench/cluster/local_cluster.h"
#include "bench/data/citizen.h"
#include "bench/scenarios/phase.h"
#include "bench/util/report.h"

#define POPULATION COLLECTIONS_PREFIX "population" /* the collection of the citizens */

/* The scenario initialises and frees all members. */
struct population {
    struct census census;
    struct local_cluster local;
    struct collections collections;
    struct connection connection;
    struct connection admin; /* open only during a call that a service may not make */
    struct report report;
    uint64_t batch, inflight;
    struct phase_figures *phases; /* one per call of population_measure() */
    size_t phase_count;
    char expected[CITIZEN_RECORD_MAX];
    uint64_t wrong, missing; /* records that were read back */
    int failures;
};

/* Prints `what` and the error `status`, and counts a failure. */
void population_fail(struct population *p, const char *what, int status);

/* Callbacks for a phase_plan, and their parts. The owner of a plan is the struct population. */
void population_put_citizen(struct population *p, uint64_t i, unsigned revision,
                            struct kho_item *item, char **at);
void population_generate_citizen(void *owner, uint64_t i, struct kho_item *item, char **at);
void population_generate_key(void *owner, uint64_t i, struct kho_item *item, char **at);
bool population_check_applied(void *owner, uint64_t i, const struct kho_result *result);
/* Compares a result with the first `len` bytes of `expected`, and counts it if it differs. */
bool population_check_equal(struct population *p, const struct kho_result *result, size_t len);

/* Completes `plan` with the owner and the sizes, runs it, and appends its figures to `phases`. */
void population_measure(struct population *p, struct phase_plan plan);
/* Waits until all writes have reached every replica. */
void population_flush(struct population *p);
/* Checks that the replicas of the benchmark's collections agree, and that these hold `records`
 * records. The names of the rows start with `name`. */
void population_verify(struct population *p, const char *name, uint64_t records);
/* Adds the rows for disk space and memory. */
void population_measure_space(struct population *p);
/* Adds the rows of each phase. */
void population_report_phases(struct population *p);
/* Prints the phases as tables, and then the other rows. It prints nothing if no phase has run. */
void population_print(const struct population *p);

#endif
