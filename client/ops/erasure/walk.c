/* walk.c: see walk.h. */
#include "client/ops/erasure/walk.h"

#include <internal/api/feed_cursor.h>
#include <internal/base/base.h>

enum { PAGE_RECORDS = 4096 };

static void results_cb(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct walk *walk = arg;
    int status = 0;
    for (size_t i = 0; i < count && status == 0; i++)
        if (results[i].status == 0)
            walk->visit(walk->arg, &results[i]);
        else if (results[i].status != KHO_ENOTFOUND)
            status = results[i].status;
    walk->records += count;
    waited_status_cb(client, status, &walk->waited);
}

static int await_page(struct walk *walk, struct connection *connection, int started)
{
    int status = connection_await(connection, started, &walk->waited);
    if (walk->proceed != NULL && !walk->proceed(walk->proceed_arg))
        status = KHO_ECANCELED;
    uv_update_time(&connection->loop); /* the callback may have taken long */
    return status;
}

static void page_cb(struct kho *client, int status, const struct kho_result *results, size_t count,
                    const struct kho_cursor *next, int done, void *arg)
{
    struct walk *walk = arg;
    if (status != 0) {
        waited_status_cb(client, status, &walk->waited);
        return;
    }
    walk->cursor = *next;
    walk->complete = done != 0;
    results_cb(client, results, count, walk);
}

int walk_list(struct walk *walk, struct connection *connection, const char *name)
{
    const struct kho_item *group = walk->group;
    int status = 0;
    while (status == 0 && !walk->complete &&
           (walk->records_max == 0 || walk->records < walk->records_max)) {
        if (group != NULL)
            status = kho_list_group(connection->client, name, group->key, group->key_len, NULL,
                                    &walk->cursor, PAGE_RECORDS, 0, 0, page_cb, walk, NULL);
        else
            status = kho_list(connection->client, name, &walk->cursor, PAGE_RECORDS, 0, 0, page_cb,
                              walk, NULL);
        status = await_page(walk, connection, status);
        ops_progress(walk->observer,
                     &(struct ops_progress){.what = "ledger", .records = walk->records});
    }
    ops_progress(walk->observer, NULL);
    return status;
}

int walk_keys(struct walk walk, struct connection *connection, const char *name,
              const struct kho_item *items, size_t count)
{
    int status = 0;
    for (size_t at = 0; at < count && status == 0; at += PAGE_RECORDS) {
        status = kho_stat(connection->client, name, items + at, kho_min(count - at, PAGE_RECORDS),
                          0, results_cb, &walk, NULL);
        status = await_page(&walk, connection, status);
    }
    return status;
}

static void changes_cb(struct kho *client, int status, const struct kho_result *results,
                       size_t count, const struct kho_feed_cursor *cursor, int caught_up, void *arg)
{
    struct walk *walk = arg;
    for (size_t i = 0; i < count; i++)
        walk->visit(walk->arg, &results[i]);
    walk->complete = status == 0 && caught_up != 0;
    if (walk->complete)
        walk->until_ms = kho_feed_cursor_time_ms(cursor);
    waited_status_cb(client, status, &walk->waited);
}

int walk_changes(struct walk walk, struct connection *connection, const char *name,
                 const struct kho_feed_options *options, uint64_t *time_ms)
{
    struct kho_feed_cursor cursor;
    struct kho_feed *feed = NULL;
    int status = kho_feed_cursor_at(connection->client, name, *time_ms, &cursor);
    if (status == 0)
        status = kho_feed_open(connection->client, name, &cursor, options, &feed);
    for (bool retried = false; status == 0 && !walk.complete;) {
        status = kho_feed_next(connection->client, feed, 0, changes_cb, &walk, NULL);
        status = await_page(&walk, connection, status);
        retried = status == KHO_EDEADLINE && !retried; /* a page gets two attempts */
        status = retried ? 0 : status;
    }
    kho_feed_close(connection->client, feed);
    if (status == 0)
        *time_ms = walk.until_ms;
    return status;
}
