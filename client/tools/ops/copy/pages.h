/* pages.h: reads a collection page by page through its feed. The next page is fetched while the
 * caller processes the current one. The pages of a collection of objects are those of follower.h.
 */
#ifndef KHO_CLIENT_TOOLS_OPS_COPY_PAGES_H
#define KHO_CLIENT_TOOLS_OPS_COPY_PAGES_H

#include "client/tools/ops/copy/follower.h"

struct pages {
    struct remote *remote;
    struct kho_request request;
    struct kho_feed_cursor cursor; /* the position after the last page that was returned */
    uint64_t tag;                  /* the tag of the page request in flight, or 0 */
    double requested_s;            /* when the page in flight was requested */
    /* After pages_init(), the caller may give the follower an observer and a copy. */
    struct follower follower;
    bool follows;         /* the pages come from the follower */
    struct page followed; /* the feed's page that the follower is working on, or zero */
    /* A caller that writes the pages to a cluster sets this to topology_bulk_records(). Consecutive
     * pages of records are then joined, up to that many. */
    size_t joined_max;
    struct {
        struct page *parts; /* the pages that own the keys and values */
        struct kho_result *records;
        size_t part_count, count, bytes;
    } joined;
    /* What the feed has returned after those parts: 1 and a page, an error, or 0 for nothing. */
    int ahead_result;
    struct page ahead;
};

/* Prepares to read the feed, starting at `from`. The collection's name is borrowed until
 * pages_fini(). */
void pages_init(struct pages *pages, struct remote *remote,
                const struct kho_collection_info *collection, const struct kho_feed_cursor *from);
/* Waits at most `timeout_ms` for the next page. Returns 1 with a page whose completion the caller
 * releases, 0 if none has arrived yet, or an error. The page is valid until the next call. After an
 * error, the caller may continue and misses nothing. */
int pages_next(struct pages *pages, int timeout_ms, struct page *ret_page);
/* Releases the page that was last returned. This also frees the pages from which it was joined, so
 * that a caller who reads many collections in turns holds those of only one. */
void pages_release(struct pages *pages, struct page *page);
void pages_fini(struct pages *pages);

/* Returns true if an empty page's `cursor` must be stored before further records are applied. Each
 * page of a first round, including its last, may lower the fence of the `previous` one (R9.6). */
bool pages_cursor_is_due(const struct kho_feed_cursor *previous,
                         const struct kho_feed_cursor *cursor);

#endif
