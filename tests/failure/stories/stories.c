/* stories.c: the table of all stories. */
#include "tests/failure/stories/stories.h"

enum {
    NODE_HEAP = 1 << FAILURE_NODE_HEAP,
    CLIENT_HEAP = 1 << FAILURE_CLIENT_HEAP,
    DISK = 1 << FAILURE_DISK,
    LATENESS = 1 << FAILURE_LATENESS,
    NODE_NET = 1 << FAILURE_NODE_NET,
    CLIENT_NET = 1 << FAILURE_CLIENT_NET,
    ALL = NODE_HEAP | CLIENT_HEAP | DISK | NODE_NET | CLIENT_NET
};

static const struct story story[] = {
    {"records", story_cluster_records, ALL, false, true},
    {"ballots", story_cluster_ballots, CLIENT_HEAP | CLIENT_NET, false, true},
    {"attested", story_cluster_attested, CLIENT_HEAP | CLIENT_NET, false, true},
    {"values", story_cluster_values, CLIENT_HEAP, false, true},
    {"admin", story_cluster_admin, ALL, false, true},
    {"damage", story_cluster_damage, NODE_HEAP | CLIENT_HEAP | NODE_NET | CLIENT_NET, false, true},
    {"members", story_cluster_members, NODE_HEAP | CLIENT_HEAP | NODE_NET | CLIENT_NET, false,
     true},
    {"feed", story_cluster_feed, NODE_HEAP | CLIENT_HEAP | NODE_NET | CLIENT_NET, false, true},
    {"security", story_cluster_security, NODE_HEAP | CLIENT_HEAP | CLIENT_NET, false, true},
    {"erasure", story_cluster_erasure, NODE_HEAP | CLIENT_HEAP | CLIENT_NET, false, true},
    {"audit", story_cluster_audit, NODE_HEAP | DISK, false, true},
    {"starts", story_store_starts, NODE_HEAP | DISK | LATENESS, false, true},
    {"compacts", story_store_compacts, NODE_HEAP | DISK | LATENESS, false, true},
    {"corruption", story_store_corruption, NODE_HEAP | DISK | LATENESS, false, true},
    {"init", story_init, CLIENT_HEAP | CLIENT_NET, false, false},
    {"formats", story_formats, CLIENT_HEAP, false, false},
    {"real", story_real, NODE_HEAP | CLIENT_HEAP, true, false},
};

uint32_t stories_all(const struct story **ret_stories)
{
    *ret_stories = story;
    return KHO_COUNT_OF(story);
}
