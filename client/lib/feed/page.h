/* page.h: reads the records for one page of a feed's changes. Each result is a version that a
 * quorum has, and is at least as new as the version that was listed (R9). */
#ifndef KHO_CLIENT_LIB_FEED_PAGE_H
#define KHO_CLIENT_LIB_FEED_PAGE_H

#include "client/lib/base/arena.h"
#include "client/lib/feed/changes.h"
#include "client/lib/feed/delivered.h"
#include "client/lib/reconcile/fetch.h"
#include "client/lib/reconcile/settle.h"

/* A page ends with the change that reaches one of these limits. */
#define PAGE_CHANGES_MAX 4096u
#define PAGE_BYTES_MAX   (4u << 20)

struct page_entry;

struct page {
    /* The owner zeroes the struct and sets these members. `wake` must only schedule page_run(). */
    uint64_t deadline_ns;
    void (*wake)(struct client *client, struct page *page, struct kho_now now);

    uint64_t omit_to; /* tombstones with this counter or a lower one yield no result */
    bool surveys;     /* values yield no result, and are read only if they must be settled */

    /* Private state. */
    uint32_t collection;
    uint8_t replicas;
    struct label label;
    struct kho_feed_options options;
    struct change *changes;
    uint32_t count;
    struct page_entry *entries; /* one per change */
    struct kho_result *results; /* one per change, until page_results() */
    struct arena_chunk *chunks; /* memory for the keys and values of the results */
    uint64_t bytes;
    struct fetch *fetches;
    uint32_t fetch_count;
    struct settle settle;
    bool settling;
    uint32_t settle_first; /* index of the first entry whose key is in `settle` */
};

/* Starts to read the records of `count` changes (at least one), skipping those in `delivered`.
 * `changes` is borrowed until page_stop(), and each one's version is updated to the version that is
 * read. Returns 0 or -ENOMEM. */
int page_start(struct client *client, struct page *page, const struct changes_query *query,
               struct change *changes, uint32_t count, const struct delivered *delivered);
/* Sends the reads that are due. The map must not have changed since the changes were listed.
 * Returns true when nothing is left to wait for. */
bool page_run(struct client *client, struct page *page, struct kho_now now);
/* Returns the number of changes at the start of the page that have been read. If others remain,
 * *ret_error describes the next one: an error of a get, -EAGAIN if it should be listed again, or
 * KHO_EDEADLINE if it is still being read. */
uint32_t page_complete(const struct page *page, int *ret_error);
/* Returns the results of the first `complete` changes, which live until page_fini(). Call it once,
 * after page_stop(). */
const struct kho_result *page_results(struct page *page, uint32_t complete, size_t *ret_count);
/* Drops the reads in flight. This and page_fini() also accept a page that has not started. */
void page_stop(struct client *client, struct page *page);
/* Stops the page and frees its memory. It may then be started again. */
void page_fini(struct client *client, struct page *page);

#endif
