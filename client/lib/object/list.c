/* list.c: see list.h.
 *
 * An ordinary listing would make the nodes read every chunk for its key. The names of a whole
 * collection therefore come from one round of the feed, and those of a group from a listing of its
 * heads. Both skip the records that are too long for a head, and neither fetches any value. */
#include "client/lib/object/list.h"

enum { GROUP_PAGE_NAMES = 4096 };

static int page_fetch(struct object_listing *listing, struct kho_completion *ret_page)
{
    struct object_store *store = listing->store;
    const struct kho_range *range = &listing->range;
    const struct kho_completion *previous = &listing->page;
    if (listing->group.bytes == NULL)
        return object_call(store, object_feed_request(store, listing), ret_page);
    if (store->separator == 0)
        return KHO_ENOGROUPS;

    /* The items are the group, the range's start and end, and the key after which to continue. */
    struct kho_item keys[4] = {{.key = listing->group.bytes, .key_len = listing->group.len},
                               {.key = range->start, .key_len = range->start_len},
                               {.key = range->end, .key_len = range->end_len}};
    if (previous->count > 0) {
        const struct kho_result *last = &previous->records[previous->count - 1];
        keys[3] = (struct kho_item){.key = last->key, .key_len = last->key_len};
    }

    const struct kho_request request = {.operation = KHO_OP_LIST_GROUP,
                                        .flags = KHO_REQUEST_ORDERED | REQUEST_HEADS_ONLY |
                                                 (range->reverse ? KHO_REQUEST_REVERSE : 0u),
                                        .items = keys,
                                        .count = GROUP_PAGE_NAMES,
                                        .cursor = previous->next};
    return object_call(store, request, ret_page);
}

int object_listing_next(struct object_listing *listing)
{
    for (;;) {
        int count = 0;
        while (listing->taken < listing->page.count && count < OBJECT_NAMES_MAX) {
            const struct kho_result *record = &listing->page.records[listing->taken++];

            /* With `value_len` set, a stat of these items also returns the summaries of their
             * heads. */
            if (!record->deleted && object_key_is_head(record->key, record->key_len))
                listing->names[count++] = (struct kho_item){
                    .key = record->key, .key_len = record->key_len, .value_len = OBJECT_HEAD_MAX};
        }
        if (count > 0 || listing->page.done)
            return count;

        /* The old page stays until the next one has arrived, so that a failed call can be
         * repeated. */
        struct kho_completion page = {0};
        int status = page_fetch(listing, &page);
        kho_completions_release(status == 0 ? &listing->page : &page, 1);
        if (status != 0)
            return status;
        listing->page = page;
        listing->taken = 0;
    }
}

void object_listing_fini(struct object_listing *listing)
{
    const struct object_store *store = listing->store;
    kho_queue_scan_close(store->queue, object_feed_request(store, listing).scan);
    kho_completions_release(&listing->page, 1);
}
