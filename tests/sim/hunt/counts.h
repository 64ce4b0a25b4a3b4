/* counts.h: the totals and the violations of a hunt, which is a run over a range of seeds (hunt.h).
 * They can be saved in a state file, so that a later invocation of the program continues the same
 * range.
 *
 * A state file is valid for only one build, because results from another build say nothing about
 * this one. A build is identified by its version and the hash of its executable. */
#ifndef KHO_TESTS_SIM_HUNT_COUNTS_H
#define KHO_TESTS_SIM_HUNT_COUNTS_H

#include "tests/sim/hunt/run.h"

struct violation {
    uint64_t seed;
    char failure[512];
};

struct counts {
    uint64_t from;  /* the first seed of the range */
    uint64_t next;  /* all seeds below this one have finished */
    uint64_t *done; /* finished seeds above `next`, unsorted */
    size_t done_count, done_capacity;
    struct violation *violations;
    size_t violation_count, violation_capacity;
    uint64_t seeds, unsurvivable, calls, records_ok, records_failed, records_doubtful,
        records_damaged;
    uint64_t gave_up, compacted, recycled, steps, rounds;
    uint64_t memory_bytes; /* peak memory of the largest run */
    struct checked checked;
    uint64_t exempted[EXEMPTION_COUNT]; /* the seeds that have used each exemption */
    double simulated_s, cpu_s, real_s;
    uint64_t faults[SIM_FAULT_COUNT];
};

void counts_init(struct counts *counts, uint64_t from);
void counts_fini(struct counts *counts);
void counts_add(struct counts *counts, const struct run_result *result);
bool counts_seed_finished(const struct counts *counts, uint64_t seed);
/* Returns the simulated time divided by the CPU time. */
double counts_speedup(const struct counts *counts);
/* Returns the number of fault classes that never fired. */
unsigned counts_unfired_faults(const struct counts *counts);
/* Prints each exemption that exceeds its ceiling, and returns their number. */
unsigned counts_check_exemptions(const struct counts *counts, FILE *to);

/* Loads a state file. Returns 1 on success, or 0 if the file is missing or belongs to another
 * build. Returns -1 and prints the reason to stderr if the file cannot be used. */
int counts_load(struct counts *counts, const char *path);
/* Saves a state file. Returns 0, or -1 with a message on stderr. */
int counts_save(const struct counts *counts, const char *path);

/* counts_print() prints a summary for people. counts_report() writes it in kho-bench's JSON
 * format. */
void counts_print(const struct counts *counts, FILE *to);
int counts_report(const struct counts *counts, const char *path);

#endif
