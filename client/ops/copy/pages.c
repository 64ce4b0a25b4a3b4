/* pages.c: see pages.h. One request is in flight at a time. A page that ends a round does not start
 * the next request, because the caller may want no further round. */
#include "client/ops/copy/pages.h"

#include <errno.h>

#include "client/ops/copy/copy.h"

void pages_init(struct pages *pages, struct remote *remote, const char *collection,
                const struct kho_feed_cursor *from)
{
    *pages = (struct pages){.remote = remote,
                            .request = {.operation = KHO_OP_FEED,
                                        .collection = collection,
                                        .scan = ++remote->last_tag,
                                        .feed_cursor = &pages->cursor},
                            .cursor = *from};
}

static int request_page(struct pages *pages)
{
    pages->requested_s = copy_now_s();
    return remote_submit(pages->remote, pages->request, &pages->tag);
}

int pages_next(struct pages *pages, int timeout_ms, struct page *ret_page)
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
    pages->cursor = *page.feed_cursor;
    *ret_page = (struct page){.completion = page, .requested_s = pages->requested_s};
    if (!page.done)
        (void)request_page(pages); /* if this fails, the next call tries again */
    return 1;
}

void pages_fini(struct pages *pages)
{
    struct kho_queue *queue = pages->remote->queue;
    struct kho_completion page;
    kho_queue_scan_close(queue, pages->request.scan);
    if (pages->tag != 0 && kho_queue_wait(queue, pages->tag, -1, &page) == 0)
        kho_completions_release(&page, 1);
}
