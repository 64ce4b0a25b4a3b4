/* blocking.c: implements <kho/blocking.h> on a completion queue.
 *
 * Each call performs one private request with kho_queue_call(). A struct kho_blocking is the
 * queue itself under another name, so that a program cannot mix the two interfaces. The only
 * completions that are not private are the log events. */
#include <errno.h>
#include <limits.h>
#include <stdatomic.h>

#include <internal/proto/key.h>
#include <kho/blocking.h>

#include "client/lib/admin/collection.h"
#include "client/lib/api/queue_internal.h"
#include "client/lib/base/label.h"
#include "client/lib/feed/cursor.h"
#include "client/lib/feed/feed.h"
#include "client/lib/io/os.h"

/* The state of a scan or a feed. A struct kho_blocking_feed pointer also points to this struct. */
struct kho_blocking_scan {
    struct kho_blocking *client;
    struct kho_heap heap;
    struct kho_request request; /* the request for the next page; each call adds its deadline */
    struct kho_feed_cursor from;
    char collection[];
};

static atomic_uint_fast64_t scans_opened;
static _Thread_local char thread_detail[1024];
static _Thread_local char thread_actor_text[KHO_ACTOR_MAX + 1];
static _Thread_local const char *thread_actor; /* `thread_actor_text`, or NULL */

static struct kho_queue *queue_of(struct kho_blocking *client)
{
    return (struct kho_queue *)(void *)client;
}

static void detail_set(const char *detail)
{
    thread_detail[0] = '\0';
    if (detail != NULL)
        snprintf(thread_detail, sizeof thread_detail, "%s", detail);
}

const char *kho_blocking_detail(void)
{
    return thread_detail;
}

int kho_blocking_set_actor(const char *actor)
{
    bool valid = label_actor_valid(actor);
    snprintf(thread_actor_text, sizeof thread_actor_text, "%s",
             actor != NULL && valid ? actor : "");
    thread_actor = actor != NULL ? thread_actor_text : NULL;
    return valid ? 0 : -EINVAL;
}

/* Fails a call that has no results. Returns `status`, and also stores it in `ret` if not NULL. */
static int call_reject(int status, struct kho_completion *ret)
{
    detail_set(NULL);
    if (ret != NULL)
        *ret = (struct kho_completion){.status = status};
    return status;
}

/* Performs a request. Returns as kho_queue_call() does, or the number of a page's damaged records.
 */
static int call(struct kho_blocking *client, struct kho_request request, struct kho_completion *ret)
{
    struct kho_completion completion;
    request.actor = thread_actor;
    int status = kho_queue_call(queue_of(client), &request, &completion);
    detail_set(completion.detail);
    if (request.operation > KHO_OP_STAT)
        status = completion.status;
    if (ret != NULL)
        *ret = completion;
    else
        kho_completions_release(&completion, 1);
    return status;
}

int kho_blocking_open(const struct kho_options *options, struct kho_blocking **ret_client)
{
    struct kho_queue *queue;
    detail_set(kho_options_error(options));
    int error = ret_client != NULL ? kho_queue_open(options, &queue) : -EINVAL;
    if (error != 0)
        return error;
    struct kho_blocking *client = (struct kho_blocking *)(void *)queue;
    error = call(client, (struct kho_request){.operation = KHO_OP_CONNECT}, NULL);
    if (error != 0)
        kho_queue_destroy(queue);
    else
        *ret_client = client;
    return error;
}

void kho_blocking_close(struct kho_blocking *client)
{
    kho_queue_destroy(queue_of(client));
}

struct kho_queue *kho_blocking_queue(struct kho_blocking *client)
{
    return queue_of(client);
}

/* --- Records ---------------------------------------------------------------------------------- */

static struct kho_request records_request(enum kho_operation operation, const char *collection,
                                          const struct kho_item *items, size_t count,
                                          uint32_t deadline_ms)
{
    return (struct kho_request){.operation = operation,
                                .collection = collection,
                                .items = items,
                                .count = count,
                                .deadline_ms = deadline_ms};
}

int kho_blocking_put(struct kho_blocking *client, const char *collection,
                     const struct kho_item *item, uint32_t deadline_ms, struct kho_completion *ret)
{
    return call(client, records_request(KHO_OP_PUT, collection, item, 1, deadline_ms), ret);
}

int kho_blocking_del(struct kho_blocking *client, const char *collection,
                     const struct kho_item *item, uint32_t deadline_ms, struct kho_completion *ret)
{
    return call(client, records_request(KHO_OP_DEL, collection, item, 1, deadline_ms), ret);
}

int kho_blocking_append(struct kho_blocking *client, const char *collection,
                        const struct kho_item *item, uint32_t deadline_ms,
                        struct kho_completion *ret)
{
    return call(client, records_request(KHO_OP_APPEND, collection, item, 1, deadline_ms), ret);
}

int kho_blocking_get(struct kho_blocking *client, const char *collection,
                     const struct kho_item *item, uint32_t deadline_ms, struct kho_completion *ret)
{
    return call(client, records_request(KHO_OP_GET, collection, item, 1, deadline_ms), ret);
}

int kho_blocking_stat(struct kho_blocking *client, const char *collection,
                      const struct kho_item *item, uint32_t deadline_ms, struct kho_completion *ret)
{
    return call(client, records_request(KHO_OP_STAT, collection, item, 1, deadline_ms), ret);
}

int kho_blocking_resolve(struct kho_blocking *client, enum kho_operation operation,
                         const char *collection, const struct kho_item *item, uint32_t deadline_ms,
                         struct kho_completion *ret)
{
    struct kho_request request = records_request(operation, collection, item, 1, deadline_ms);
    request.flags = KHO_REQUEST_RESOLVE;
    return call(client, request, ret);
}

int kho_blocking_batch(struct kho_blocking *client, enum kho_operation operation,
                       const char *collection, const struct kho_item *items, size_t count,
                       uint32_t deadline_ms, struct kho_completion *ret)
{
    if (operation > KHO_OP_STAT)
        return call_reject(-EINVAL, ret);
    return call(client, records_request(operation, collection, items, count, deadline_ms), ret);
}

static int list_call(struct kho_blocking *client, struct kho_request request,
                     const struct kho_cursor *from, unsigned flags, struct kho_completion *ret)
{
    if (flags > KHO_LIST_WITH_VALUES)
        return call_reject(-EINVAL, ret);
    request.flags |= flags == KHO_LIST_WITH_VALUES ? KHO_REQUEST_WITH_VALUES : 0;
    if (from != NULL)
        request.cursor = *from;
    return call(client, request, ret);
}

int kho_blocking_list(struct kho_blocking *client, const char *collection,
                      const struct kho_cursor *from, size_t limit, unsigned flags,
                      uint32_t deadline_ms, struct kho_completion *ret)
{
    return list_call(client, records_request(KHO_OP_LIST, collection, NULL, limit, deadline_ms),
                     from, flags, ret);
}

int kho_blocking_list_group(struct kho_blocking *client, const char *collection, const void *key,
                            size_t key_len, const struct kho_range *range,
                            const struct kho_cursor *from, size_t limit, unsigned flags,
                            uint32_t deadline_ms, struct kho_completion *ret)
{
    struct kho_item keys[4] = {{.key = key, .key_len = key_len}};
    struct kho_request request =
        records_request(KHO_OP_LIST_GROUP, collection, keys, limit, deadline_ms);
    if (range != NULL) {
        keys[1] = (struct kho_item){.key = range->start, .key_len = range->start_len};
        keys[2] = (struct kho_item){.key = range->end, .key_len = range->end_len};
        keys[3] = (struct kho_item){.key = range->after, .key_len = range->after_len};
        request.flags = KHO_REQUEST_ORDERED | (range->reverse ? KHO_REQUEST_REVERSE : 0);
    }
    return list_call(client, request, from, flags, ret);
}

/* --- Erasures --------------------------------------------------------------------------------- */

int kho_blocking_erase(struct kho_blocking *client, const struct kho_erasure *erasure,
                       uint32_t deadline_ms, struct kho_completion *ret)
{
    if (erasure == NULL || ret == NULL || erasure->node != NULL ||
        (erasure->flags & ~(unsigned)KHO_ERASE_GROUPS) != 0 ||
        !reserved_is_zero(erasure->reserved, KHO_COUNT_OF(erasure->reserved)))
        return call_reject(-EINVAL, ret);
    struct kho_request request =
        records_request(erasure->flags != 0 ? KHO_OP_ERASE_GROUPS : KHO_OP_ERASE,
                        erasure->collection, erasure->items, erasure->count, deadline_ms);
    request.part = erasure->part;
    request.parts = erasure->parts;
    return call(client, request, ret);
}

int kho_blocking_receipt_advance(struct kho_blocking *client, const void *bytes, size_t len,
                                 uint32_t deadline_ms, struct kho_completion *ret)
{
    const struct kho_item item = {.value = bytes, .value_len = len};
    return call(client, records_request(KHO_OP_RECEIPT_ADVANCE, NULL, &item, 1, deadline_ms), ret);
}

/* --- Scans and feeds -------------------------------------------------------------------------- */

int kho_blocking_scan_open(struct kho_blocking *client, const char *collection, size_t memory_max,
                           struct kho_blocking_scan **ret_scan)
{
    detail_set(NULL);
    if (kho_queue_fd(queue_of(client)) < 0)
        return KHO_ECLOSED;
    if (collection == NULL || ret_scan == NULL)
        return -EINVAL;
    size_t len = strlen(collection);
    if (!key_name_valid(collection, len))
        return KHO_ECOLLECTIONNAME;
    const struct kho_heap *heap = &queue_of(client)->heap;
    struct kho_blocking_scan *scan = os_allocate(heap, sizeof *scan + len + 1);
    if (scan == NULL)
        return -ENOMEM;
    *scan = (struct kho_blocking_scan){
        .client = client,
        .heap = *heap,
        .request = records_request(KHO_OP_SCAN, scan->collection, NULL, memory_max, 0)};
    scan->request.scan = ++scans_opened;
    memcpy(scan->collection, collection, len + 1);
    *ret_scan = scan;
    return 0;
}

int kho_blocking_scan_next(struct kho_blocking_scan *scan, uint32_t deadline_ms,
                           struct kho_completion *ret)
{
    if (scan == NULL)
        return call_reject(-EINVAL, ret);
    struct kho_request request = scan->request;
    request.deadline_ms = deadline_ms;
    return call(scan->client, request, ret);
}

void kho_blocking_scan_close(struct kho_blocking_scan *scan)
{
    if (scan == NULL)
        return;
    struct kho_heap heap = scan->heap;
    kho_queue_scan_close(queue_of(scan->client), scan->request.scan);
    os_release(&heap, scan);
}

static struct kho_blocking_scan *scan_of(struct kho_blocking_feed *feed)
{
    return (struct kho_blocking_scan *)(void *)feed;
}

int kho_blocking_feed_open(struct kho_blocking *client, const char *collection,
                           const struct kho_feed_cursor *from, struct kho_blocking_feed **ret_feed)
{
    return kho_blocking_feed_open_with(client, collection, from, NULL, ret_feed);
}

int kho_blocking_feed_open_with(struct kho_blocking *client, const char *collection,
                                const struct kho_feed_cursor *from,
                                const struct kho_feed_options *options,
                                struct kho_blocking_feed **ret_feed)
{
    struct cursor cursor;
    struct kho_blocking_scan *scan;
    if (ret_feed == NULL || !feed_options_valid(options))
        return call_reject(-EINVAL, NULL);
    if (cursor_decode(from, &cursor) != 0)
        return call_reject(KHO_ECURSOR, NULL);
    int error = kho_blocking_scan_open(client, collection, 0, &scan);
    if (error != 0)
        return error;
    cursor_encode(&cursor, &scan->from);
    scan->request.operation = KHO_OP_FEED;
    scan->request.feed_cursor = &scan->from;
    if (options != NULL) {
        scan->request.flags = options->headers_only ? KHO_REQUEST_HEADERS_ONLY : 0;
        scan->request.flags |= options->disk_order ? KHO_REQUEST_DISK_ORDER : 0;
        scan->request.count = options->value_len_max;
    }
    *ret_feed = (struct kho_blocking_feed *)(void *)scan;
    return 0;
}

int kho_blocking_feed_next(struct kho_blocking_feed *feed, uint32_t deadline_ms,
                           struct kho_completion *ret)
{
    return kho_blocking_scan_next(scan_of(feed), deadline_ms, ret);
}

void kho_blocking_feed_close(struct kho_blocking_feed *feed)
{
    kho_blocking_scan_close(scan_of(feed));
}

/* --- The cluster and the client --------------------------------------------------------------- */

int kho_blocking_flush(struct kho_blocking *client, uint32_t deadline_ms)
{
    struct kho_request request = {.operation = KHO_OP_FLUSH, .deadline_ms = deadline_ms};
    return call(client, request, NULL);
}

int kho_blocking_collection_create(struct kho_blocking *client, const char *name, int separator,
                                   unsigned replicas, uint32_t deadline_ms)
{
    struct kho_collection_info settings = {
        .name = name, .separator = separator, .replicas = replicas};
    return kho_blocking_collection_create_with(client, &settings, deadline_ms);
}

int kho_blocking_collection_create_with(struct kho_blocking *client,
                                        const struct kho_collection_info *settings,
                                        uint32_t deadline_ms)
{
    int error =
        settings != NULL && settings->name != NULL ? client_collection_check(settings) : -EINVAL;
    if (error != 0)
        return call_reject(error, NULL);
    const char byte = (char)settings->separator;
    struct kho_request request = {.operation = KHO_OP_COLLECTION_CREATE,
                                  .flags = settings->objects ? KHO_REQUEST_OBJECTS : 0,
                                  .collection = settings->name,
                                  .separator = settings->separator >= 0 ? &byte : NULL,
                                  .replicas = settings->replicas,
                                  .expiry = settings->expiry,
                                  .retention_s = settings->retention_s,
                                  .keep_deletes_s = settings->keep_deletes_s,
                                  .quota_bytes = settings->quota_bytes,
                                  .unaudited = settings->unaudited,
                                  .compression = (int)settings->compression,
                                  .deadline_ms = deadline_ms};
    return call(client, request, NULL);
}

int kho_blocking_collections(struct kho_blocking *client, uint32_t deadline_ms,
                             struct kho_completion *ret)
{
    struct kho_request request = {.operation = KHO_OP_COLLECTIONS, .deadline_ms = deadline_ms};
    return call(client, request, ret);
}

int kho_blocking_collections_granted(struct kho_blocking *client, const char *name,
                                     struct kho_completion *ret)
{
    struct kho_request request = {.operation = KHO_OP_COLLECTIONS_GRANTED, .collection = name};
    return call(client, request, ret);
}

int kho_blocking_counters(struct kho_blocking *client, struct kho_completion *ret)
{
    return call(client, (struct kho_request){.operation = KHO_OP_COUNTERS}, ret);
}

int kho_blocking_event(struct kho_blocking *client, uint32_t timeout_ms,
                       struct kho_event *ret_event)
{
    struct kho_completion completion;
    detail_set(NULL);
    if (ret_event == NULL)
        return -EINVAL;
    int count = kho_queue_take(queue_of(client), &completion, 1, (int)kho_min(timeout_ms, INT_MAX));
    if (count <= 0)
        return count == 0 ? -ETIMEDOUT : count;
    KHO_ASSERT(completion.operation == KHO_OP_EVENT);
    *ret_event = *completion.event;
    kho_completions_release(&completion, 1);
    return 0;
}
