/* runner.h: runs a store, and perhaps an audit log, on the simulated disk of disk.h, one op at a
 * time. The start and the completion of each op are moments at which the power may fail. */
#ifndef KHO_TESTS_CRASH_RUNNER_H
#define KHO_TESTS_CRASH_RUNNER_H

#include "tests/crash/auditor.h"
#include "tests/crash/disk.h"
#include "tests/crash/oracle.h"
#include "tests/lib/fake_cipher.h"

enum { RUNNER_IN_FLIGHT_MAX = 64 };

struct runner {
    struct disk disk;
    struct shard_options options;
    struct fake_cipher cipher; /* used if the options have a master key */
    struct shard_env env;
    struct store *store;
    struct auditor auditor;
    struct oracle *oracle; /* borrowed; NULL if acknowledgements are not tracked */
    struct kho_now now;
    struct kho_random rng;
    struct op *in_flight[RUNNER_IN_FLIGHT_MAX];
    uint32_t in_flight_count;
    uint8_t slow; /* ops with this purpose complete last; 0 for none */
    bool map_busy;
    /* Called wherever the power may fail. If it returns false, the run stops. */
    bool (*moment)(struct runner *runner, void *argument);
    void *argument;
    bool over;
    bool verbose; /* print the store's events to stderr */
};

void runner_options(struct shard_options *options, uint32_t alignment, uint32_t commits_max);
/* Starts a store on a copy of the image. If `plain` is set, the disk tracks no pending units. */
void runner_start(struct runner *runner, const struct shard_options *options,
                  const struct medium *image, bool plain, uint64_t seed);
/* Starts a store on `disk`, and takes ownership of the disk. */
void runner_start_on(struct runner *runner, const struct shard_options *options, struct disk *disk,
                     uint64_t seed);
void runner_fini(struct runner *runner);
/* Runs until no op is in flight. */
void runner_run(struct runner *runner);
/* Runs until the store and the audit log have recovered or failed. */
void runner_recover(struct runner *runner);
/* Submits the queued ops and completes one op. Returns false if none was in flight. */
bool runner_step(struct runner *runner);
void runner_advance(struct runner *runner, uint64_t ms);
/* Stops the store cleanly and starts it again on the same disk. */
void runner_restart(struct runner *runner);
/* Starts to install a cluster map with the given epoch. Later steps complete the installation. */
void runner_map(struct runner *runner, uint64_t epoch);
bool runner_read(struct runner *runner, struct store_read *read);

#endif
