/* pages.c: see pages.h. One request is in flight at a time. A page that ends a round does not start
 * the next request, because the caller may want no further round. */
#include "client/ops/copy/pages.h"

#include <errno.h>
#include <string.h>

#include "client/ops/copy/copy.h"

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
                                         .separator = collection->separator},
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
    if (page.status != 0) {
        rc = page.status < 0 ? page.status : KHO_EDAMAGED;
        remote_note_denial(pages->remote, rc, page.detail);
        kho_completions_release(&page, 1);
        return rc;
    }
    *ret_page = (struct page){.completion = page, .requested_s = pages->requested_s};
    if (!page.done)
        (void)request_page(pages); /* if this fails, the next call tries again */
    return 1;
}

/* Returns the follower's pages for a page of the feed, and then that page without its records. */
static int objects_next(struct pages *pages, int timeout_ms, struct page *ret_page)
{
    if (pages->followed.completion.feed_cursor == NULL) {
        int rc = feed_next(pages, timeout_ms, &pages->followed);
        if (rc <= 0)
            return rc;
        follower_add(&pages->follower, &pages->followed);
    }
    int rc = follower_next(&pages->follower, timeout_ms, ret_page);
    if (rc > 0)
        ret_page->completion.feed_cursor = &pages->cursor;
    if (rc != 0 || !follower_is_idle(&pages->follower))
        return rc;
    *ret_page =
        (struct page){.completion = pages->followed.completion, .requested_s = copy_now_s()};
    ret_page->completion.count = 0;
    pages->followed = (struct page){.requested_s = 0};
    return 1;
}

int pages_next(struct pages *pages, int timeout_ms, struct page *ret_page)
{
    int rc = (pages->follows ? objects_next : feed_next)(pages, timeout_ms, ret_page);
    if (rc > 0)
        pages->cursor = *ret_page->completion.feed_cursor;
    return rc;
}

void pages_fini(struct pages *pages)
{
    struct kho_queue *queue = pages->remote->queue;
    struct kho_completion page;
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
