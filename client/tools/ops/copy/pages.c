/* pages.c: see pages.h. One request is in flight at a time. A page that ends a round does not start
 * the next request, because the caller may want no further round. */
#include "client/tools/ops/copy/pages.h"

#include <errno.h>
#include <string.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/copy/copy.h"

enum { JOIN_S = 1 }; /* on a slow link, pages are not joined for longer than this */

void pages_init(struct pages *pages, struct remote *remote,
                const struct kho_collection_info *collection, const struct kho_feed_cursor *from)
{
    /* A hold never changes, and has nothing but whole objects. */
    bool follows = collection->objects && collection->kind == KHO_COLLECTION_ORDINARY;
    *pages = (struct pages){.remote = remote,
                            .request = {.operation = KHO_OP_FEED,
                                        .flags = KHO_REQUEST_DISK_ORDER,
                                        .collection = collection->name,
                                        .count = follows ? OBJECT_HEAD_MAX : 0,
                                        .scan = ++remote->last_tag,
                                        .feed_cursor = &pages->cursor},
                            .cursor = *from,
                            .follower = {.remote = remote,
                                         .collection = collection->name,
                                         .separator = collection->separator,
                                         .is_locked = collection->locked_for_s != 0},
                            .follows = follows};
}

static int request_page(struct pages *pages)
{
    pages->requested_s = copy_now_s();
    return remote_submit(pages->remote, pages->request, &pages->tag);
}

static int feed_next(struct pages *pages, int timeout_ms, struct page *ret_page)
{
    struct kho_completion page;
    int rc = pages->tag == 0 ? request_page(pages) : 0;
    if (rc != 0)
        return rc;
    rc = kho_queue_wait(pages->remote->queue, pages->tag, timeout_ms, &page);
    if (rc != 0)
        return rc == -ETIMEDOUT ? 0 : rc;

    pages->tag = 0;

    /* A positive status counts records that have failed. A copy must not skip those, so the whole
     * page fails. */
    if (page.status != 0) {
        rc = page.status < 0 ? page.status : KHO_EDAMAGED;
        remote_note_denial(pages->remote, rc, page.detail);
        kho_completions_release(&page, 1);
        return rc;
    }

    *ret_page = (struct page){.completion = page, .requested_s = pages->requested_s};

    /* The next page is fetched while the caller works on this one. */
    if (!page.done)
        (void)request_page(pages); /* if this fails, the next call tries again */
    return 1;
}

/* Returns the follower's pages for a page of the feed, and then that page without its records. */
static int objects_next(struct pages *pages, int timeout_ms, struct page *ret_page)
{
    /* Every page of the feed has a cursor, so NULL means that the follower needs a new page. */
    if (pages->followed.completion.feed_cursor == NULL) {
        int rc = feed_next(pages, timeout_ms, &pages->followed);
        if (rc <= 0)
            return rc;
        follower_add(&pages->follower, &pages->followed);
    }

    int rc = follower_next(&pages->follower, timeout_ms, ret_page);

    /* The follower's pages repeat the previous cursor, so a caller that resumes misses nothing. */
    if (rc > 0)
        ret_page->completion.feed_cursor = &pages->cursor;
    if (rc != 0 || !follower_is_idle(&pages->follower))
        return rc;

    /* The cursor advances only now, after all objects of the page have been returned. */
    *ret_page =
        (struct page){.completion = pages->followed.completion, .requested_s = copy_now_s()};
    ret_page->completion.count = 0;
    pages->followed = (struct page){.requested_s = 0};
    return 1;
}

static void joined_release(struct pages *pages)
{
    for (size_t i = 0; i < pages->joined.part_count; i++)
        kho_completions_release(&pages->joined.parts[i].completion, 1);
    free(pages->joined.parts);
    free(pages->joined.records);
    memset(&pages->joined, 0, sizeof pages->joined);
}

/* Adds the page `ahead` to the joined ones if it fits, and returns true if a further one may
 * follow. An empty page stays alone, because its cursor may be due (pages_cursor_is_due()). */
static bool joined_add(struct pages *pages)
{
    const struct kho_completion *page = &pages->ahead.completion;
    if (pages->joined.part_count > 0 &&
        (page->count == 0 || pages->joined.count + page->count > pages->joined_max))
        return false;

    *ARRAY_PUSH(pages->joined.parts, pages->joined.part_count) = pages->ahead;
    pages->ahead_result = 0;
    for (size_t i = 0; i < page->count; i++) {
        *ARRAY_PUSH(pages->joined.records, pages->joined.count) = page->records[i];
        pages->joined.bytes += page->records[i].key_len + page->records[i].value_len;
    }
    return page->count > 0 && !page->done && pages->joined.count < pages->joined_max &&
           pages->joined.bytes < TOPOLOGY_BULK_BYTES;
}

/* Returns consecutive pages as one, which has the age of the first and the cursor of the last. */
static int joined_next(struct pages *pages, int timeout_ms, struct page *ret_page)
{
    joined_release(pages);
    double until_s = copy_now_s() + JOIN_S;
    do {
        if (pages->ahead_result == 0)
            pages->ahead_result = feed_next(pages, timeout_ms, &pages->ahead);
    } while (pages->ahead_result > 0 && joined_add(pages) && copy_now_s() < until_s);

    /* An error that follows some pages stays in `ahead_result` until the next call. */
    if (pages->joined.part_count == 0) {
        int rc = pages->ahead_result;
        pages->ahead_result = 0;
        return rc;
    }

    const struct kho_completion *last =
        &pages->joined.parts[pages->joined.part_count - 1].completion;
    *ret_page = (struct page){.completion = {.records = pages->joined.records,
                                             .count = pages->joined.count,
                                             .done = last->done,
                                             .feed_cursor = last->feed_cursor},
                              .requested_s = pages->joined.parts[0].requested_s};
    return 1;
}

int pages_next(struct pages *pages, int timeout_ms, struct page *ret_page)
{
    int rc = (pages->follows          ? objects_next
              : pages->joined_max > 0 ? joined_next
                                      : feed_next)(pages, timeout_ms, ret_page);
    if (rc > 0)
        pages->cursor = *ret_page->completion.feed_cursor;
    return rc;
}

void pages_release(struct pages *pages, struct page *page)
{
    kho_completions_release(&page->completion, 1);
    joined_release(pages);
}

void pages_fini(struct pages *pages)
{
    struct kho_queue *queue = pages->remote->queue;
    struct kho_completion page;
    joined_release(pages);
    if (pages->ahead_result > 0)
        kho_completions_release(&pages->ahead.completion, 1);
    follower_fini(&pages->follower);
    kho_completions_release(&pages->followed.completion, 1);
    kho_queue_scan_close(queue, pages->request.scan);
    if (pages->tag != 0 && kho_queue_wait(queue, pages->tag, -1, &page) == 0)
        kho_completions_release(&page, 1);
}

bool pages_cursor_is_due(const struct kho_feed_cursor *previous,
                         const struct kho_feed_cursor *cursor)
{
    return kho_feed_cursor_time_ms(previous) == 0 && memcmp(previous, cursor, sizeof *cursor) != 0;
}
