/* listing.h: lists a collection page by page while writes continue, and checks the result.
 *
 * A record that was acknowledged before the listing began and is not deleted must appear exactly
 * once. A record that was deleted before it began must not appear. No version may be older than one
 * that was acknowledged before its page was requested.
 *
 * Some listings use a scan (kho_scan) instead of a cursor. A scan's versions need only be as new as
 * those acknowledged before the scan began. A scan also continues after a failed page.
 *
 * If "records" has a separator, some listings cover one group, and must return no other key.
 * Most of those are in key order. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_LISTING_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_LISTING_H

#include "tests/sim/check/run_state.h"

/* What the listing returned for one key. listing.listed is an array of these, indexed by the key's
 * number in the history. */
struct listed {
    uint32_t return_count;
    /* When the page with this key was requested; for a scan, when the scan began. */
    uint64_t page_ns;
    struct version version;
    uint64_t value; /* 0 if the listing returned no value */
};

/* A copy of a returned record whose key the workload did not know yet. The key of an append is
 * unknown until the append ends, which can be after the page and before the check. */
struct deferred_record {
    struct deferred_record *next;
    uint64_t page_ns;
    struct kho_result result;
    uint8_t bytes[]; /* the key and the value */
};

struct listing {
    struct call_result result;
    struct workload *w;
    uint32_t client;
    bool in_events; /* lists the collection "events" */
    char group[33]; /* a key whose group is listed, or "" for the whole collection */
    bool ordered;
    struct kho_range range;
    uint8_t after[KHO_KEY_MAX]; /* what range.after points to */
    uint64_t begun_ns, page_ns;
    size_t limit;
    unsigned flags;
    struct kho_cursor cursor;
    struct kho_scan *scan; /* NULL if the listing uses the cursor */
    uint64_t generation;   /* generation of the client that owns the scan */
    uint32_t failures;     /* pages that failed */
    struct listed *listed;
    size_t capacity;
    struct deferred_record *deferred;
    uint32_t damaged; /* records that were returned without a key because they are damaged */
};

/* Starts a listing as the client's next call. It ends with workload_call_completed(). */
void listing_start(struct workload *workload, uint32_t client);
/* Records one record that a page of the listing returned. */
void listing_add(struct listing *listing, const struct kho_result *result);
/* Runs after the last page. Fails the run if the results contradict the history. */
void listing_check(struct listing *listing);
void listing_fini(struct listing *listing);

#endif
