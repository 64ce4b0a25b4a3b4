/* stories.h: the workloads that are run repeatedly, each time with a different failure. */
#ifndef KHO_TESTS_FAILURE_STORIES_STORIES_H
#define KHO_TESTS_FAILURE_STORIES_STORIES_H

#include "tests/failure/inject/failure.h"

struct story {
    const char *name;
    void (*body)(void);
    uint32_t points; /* bit set of the failure points that the story exercises */
    bool threads;    /* uses real threads, so the number of chances varies between runs */
    bool forkable;   /* lives entirely in one process's memory, so it can be forked at any point */
};

enum { STORIES_MAX = 24 };

uint32_t stories_all(const struct story **ret_stories);

void story_cluster_records(void);
void story_cluster_ballots(void);
void story_cluster_attested(void);
void story_cluster_values(void);
void story_cluster_admin(void);
void story_cluster_damage(void);
void story_cluster_feed(void);
void story_cluster_members(void);
void story_cluster_security(void);
void story_cluster_erasure(void);
void story_cluster_audit(void);
void story_store_starts(void);
void story_store_compacts(void);
void story_store_corruption(void);
void story_init(void);
void story_formats(void);
void story_real(void);

#endif
