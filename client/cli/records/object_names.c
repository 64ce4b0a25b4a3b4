/* object_names.c: see object_names.h. A listing makes the nodes read every chunk for its key. The
 * names of a whole collection therefore come from one round of the feed, which skips long values.
 */
#include "client/cli/records/object_names.h"

#include <stdlib.h>
#include <string.h>

#include <kho/feed.h>

#include "client/object/head.h"
#include "client/ops/base/memory.h"

struct search {
    struct object_names *names;
    struct kho_range range;
    struct kho_cursor cursor;
    struct waited_status page;
    bool done;
};

static int key_order(const void *a, size_t a_len, const void *b, size_t b_len)
{
    int order = memcmp(a, b, kho_min(a_len, b_len));
    return order != 0 ? (order > 0) - (order < 0) : (a_len > b_len) - (a_len < b_len);
}

static bool is_wanted(const struct kho_range *range, const void *key, size_t len)
{
    return object_key_is_head(key, len) &&
           (range->start_len == 0 || key_order(key, len, range->start, range->start_len) >= 0) &&
           (range->end_len == 0 || key_order(key, len, range->end, range->end_len) < 0);
}

static void add_page(struct search *search, int status, const struct kho_result *results,
                     size_t count, int done)
{
    struct object_names *names = search->names;
    for (size_t i = 0; status == 0 && i < count; i++) {
        const struct kho_result *result = &results[i];
        if (result->key_len == 0)
            status = result->status; /* The record is damaged, and may be a head. */
        if (result->deleted || !is_wanted(&search->range, result->key, result->key_len))
            continue;
        *ARRAY_PUSH(names->items, names->count) = (struct kho_item){
            .key = ops_copy(result->key, result->key_len), .key_len = result->key_len};
    }
    search->done = done != 0;
    waited_status_cb(NULL, status, &search->page);
}

static void feed_cb(struct kho *client, int status, const struct kho_result *results, size_t count,
                    const struct kho_feed_cursor *cursor, int caught_up, void *arg)
{
    (void)client;
    (void)cursor;
    add_page(arg, status, results, count, caught_up);
}

static void group_cb(struct kho *client, int status, const struct kho_result *results, size_t count,
                     const struct kho_cursor *next, int done, void *arg)
{
    (void)client;
    if (status == 0)
        ((struct search *)arg)->cursor = *next;
    add_page(arg, status, results, count, done);
}

static int item_compare(const void *a, const void *b, void *range)
{
    const struct kho_item *x = a, *y = b;
    int order = key_order(x->key, x->key_len, y->key, y->key_len);
    return ((const struct kho_range *)range)->reverse ? -order : order;
}

int object_names_find(struct object_names *names, struct connection *connection,
                      const char *collection, const struct input *group,
                      const struct kho_range *range, uint64_t enough)
{
    static const struct kho_feed_options heads = {.headers_only = 1,
                                                  .value_len_max = OBJECT_HEAD_MAX};
    struct search search = {.names = names, .range = *range};
    struct kho_feed *feed = NULL;
    struct kho *client = connection->client;
    int rc = group->bytes == NULL ? kho_feed_open_with(client, collection, NULL, &heads, &feed) : 0;
    while (rc == 0 && !search.done && names->count < enough) {
        rc =
            feed != NULL
                ? kho_feed_next(client, feed, connection->deadline_ms, feed_cb, &search, NULL)
                : kho_list_group(client, collection, group->bytes, group->len, NULL, &search.cursor,
                                 256, 0, connection->deadline_ms, group_cb, &search, NULL);
        rc = connection_await(connection, rc, &search.page);
    }
    kho_feed_close(client, feed);
    if (names->count > 0)
        qsort_r(names->items, names->count, sizeof *names->items, item_compare, &search.range);
    return rc;
}

void object_names_fini(struct object_names *names)
{
    for (size_t i = 0; i < names->count; i++)
        free((void *)names->items[i].key);
    free(names->items);
}
