/* feed.c: the public functions of include/kho/feed.h. They check their arguments and pass them to
 * the core (client/lib/feed/). */
#include <errno.h>

#include "client/lib/api/async.h"
#include "client/lib/feed/cursor.h"
#include "client/lib/io/os.h"

int kho_feed_cursor_init(enum kho_feed_start start, unsigned part, unsigned parts,
                         struct kho_feed_cursor *ret_cursor)
{
    return cursor_first(start, part, parts, ret_cursor);
}

uint64_t kho_feed_cursor_time_ms(const struct kho_feed_cursor *cursor)
{
    return cursor_time_ms(cursor);
}

int kho_feed_cursor_merge(struct kho_feed_cursor *cursor, const struct kho_feed_cursor *other)
{
    return cursor_merge(cursor, other);
}

int kho_feed_open(struct kho *client, const char *collection, const struct kho_feed_cursor *from,
                  const struct kho_feed_options *options, struct kho_feed **ret_feed)
{
    if (!async_usable(client))
        return KHO_ECLOSED;
    if (collection == NULL || ret_feed == NULL || !feed_options_valid(options))
        return -EINVAL;
    return client_feed_open(client->core, collection, from,
                            options != NULL ? *options : (struct kho_feed_options){0}, ret_feed);
}

int kho_feed_next(struct kho *client, struct kho_feed *feed, uint32_t deadline_ms, kho_feed_cb cb,
                  void *arg, kho_call_id *ret_call)
{
    bool valid = feed != NULL && cb != NULL;
    struct submission s =
        submission_begin(client, valid, (struct callback){.feed = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_feed_next(client->core, feed, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, ret_call);
}

void kho_feed_close(struct kho *client, struct kho_feed *feed)
{
    if (feed == NULL || !async_usable(client))
        return;
    client_feed_close(client->core, feed, os_now());
    net_request_step(&client->net);
}
