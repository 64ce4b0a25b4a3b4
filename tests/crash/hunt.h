/* hunt.h: enumerates the disk states that power cuts can leave during a story (a workload, see
 * stories.h), recovers each with the production code, and checks the result.
 *
 * A round is one run of the story with its own settings. A moment is a point of the story at which
 * the power may fail. At each moment, the pending units (see disk.h) are grouped into items, each
 * of which survives or is lost as a whole. The grain, 512 bytes or 4 KiB, is the amount of file
 * data in one item. Each choice of surviving items is a state.
 *
 * Some choices are mandatory: exactly the completed items, and every prefix of the items from none
 * to all (with the 4 KiB grain if more than 256 units are pending). Other choices are tried as the
 * budget allows. If there are few items, these are all subsets. Otherwise they are all items but
 * one, single items, subsets of the changes to names, and random subsets. The states include those
 * of a killed process: everything that had completed, and a subset of what was in flight.
 *
 * At some moments only the process is killed. Whatever the next process returns to a reader must
 * then survive a power cut that loses everything that is not stable (R1).
 *
 * A state can be reproduced from its id, ROUND:MOMENT:GRAIN:CHOICE. */
#ifndef KHO_TESTS_CRASH_HUNT_H
#define KHO_TESTS_CRASH_HUNT_H

#include "tests/crash/runner.h"

struct hunt_id {
    uint64_t round, moment, choice;
    uint32_t grain; /* 0: 512 bytes, 1: 4 KiB */
};

struct hunt {
    const char *story;
    uint64_t seed;
    uint64_t wanted; /* number of distinct states to try */
    bool lies;       /* the disk sometimes reports data as stable that is not */
    bool encrypted;  /* every round is encrypted and audited, instead of every third */
    bool replay;
    struct hunt_id only; /* the state to replay */

    /* The state of the current round. */
    bool open;              /* the story has enabled power cuts */
    bool reads_acknowledge; /* whatever a read returns counts as acknowledged from then on */
    bool dry;               /* moments are counted but not tested */
    struct oracle oracle;
    struct trail trail;
    struct shard_options options; /* for recovery */
    struct hunt_id at;
    uint64_t mandatory; /* mandatory choices of all moments of the round */
    uint64_t budget;    /* optional choices to try per moment */
    uint64_t every;     /* one moment in this many is tested */

    uint64_t *known; /* hash table of state hashes, with open addressing; 0 is a free slot */
    uint64_t *levels;
    uint64_t known_capacity;

    uint64_t moments, tries, distinct, suspects, recoveries, twice, writes_after_recovery, kills,
        violations;
    uint64_t most; /* the largest number of choices at one moment */
};

typedef void hunt_story_fn(struct hunt *hunt, struct runner *runner, struct kho_random *rng);
/* Runs the story in rounds until enough states have been tried or the rounds find no new state. */
void hunt_run(struct hunt *hunt, hunt_story_fn *body);
void hunt_fini(struct hunt *hunt);

#endif
