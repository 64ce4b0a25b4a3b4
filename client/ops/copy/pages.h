/* pages.h: reads a collection page by page through its feed. The next page is fetched while the
 * caller processes the current one. */
#ifndef KHO_CLIENT_OPS_COPY_PAGES_H
#define KHO_CLIENT_OPS_COPY_PAGES_H

#include "client/ops/copy/remote.h"

struct pages {
    struct remote *remote;
    struct kho_request request;
    struct kho_feed_cursor cursor; /* the position after the last page that was returned */
    uint64_t tag;                  /* the tag of the page request in flight, or 0 */
    double requested_s;            /* when the page in flight was requested */
};

struct page {
    /* The records. `done` is set on the last page of a round of the feed. */
    struct kho_completion completion;
    double requested_s; /* when the page was requested, by copy_now_s() */
};

/* Prepares to read the feed, starting at `from`. `collection` is borrowed until pages_fini(). */
void pages_init(struct pages *pages, struct remote *remote, const char *collection,
                const struct kho_feed_cursor *from);
/* Waits at most `timeout_ms` for the next page. Returns 1 with a page whose completion the caller
 * releases, 0 if none has arrived yet, or an error. After an error, the caller may continue and
 * misses nothing. */
int pages_next(struct pages *pages, int timeout_ms, struct page *ret_page);
void pages_fini(struct pages *pages);

#endif
