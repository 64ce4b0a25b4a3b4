/* stories.h: the workloads of a shard during which the power is cut. */
#ifndef KHO_TESTS_CRASH_STORIES_H
#define KHO_TESTS_CRASH_STORIES_H

#include "tests/crash/hunt.h"

struct story {
    const char *name;
    hunt_story_fn *body;
};

extern const struct story stories[];
enum { STORIES = 9 };

#endif
