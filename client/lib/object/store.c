/* store.c: performs the requests of this directory on a completion queue (store.h). */
#include "client/lib/object/store.h"

#include "client/lib/object/head.h"

/* The requests that one write may take. Each can last until its deadline. */
enum { WRITE_REQUESTS_MAX = 4 };

static void settings_copy(struct object_store *store, const struct kho_collection_info *collection)
{
    store->id = collection->id;
    store->dataset = collection->dataset;
    store->separator = collection->separator;
    store->quota_bytes = collection->quota_bytes;
    store->locked_for_s = collection->state == KHO_COLLECTION_LIVE ? collection->locked_for_s : 0;
    store->objects = collection->objects;
}

void object_store_init(struct object_store *store, struct kho_queue *queue,
                       const struct kho_collection_info *collection)
{
    *store = (struct object_store){.queue = queue, .collection = collection->name};
    settings_copy(store, collection);
}

/* Copies the settings from the collections that `operation` lists. Returns 0 or an error. */
static int settings_find(struct object_store *store, enum kho_operation operation)
{
    struct kho_completion found;
    int status = object_call(store, (struct kho_request){.operation = operation}, &found);
    size_t at = 0;
    while (at < found.count && strcmp(found.collections[at].name, store->collection) != 0)
        at++;
    if (at < found.count)
        settings_copy(store, &found.collections[at]);
    else if (status == 0)
        status = KHO_ENOCOLLECTION;
    kho_completions_release(&found, 1);
    return status;
}

int object_store_find(struct object_store *store)
{
    int status = settings_find(store, KHO_OP_COLLECTIONS_GRANTED);
    if (status != KHO_ENOMAP && status != KHO_ENOCOLLECTION && (status != 0 || store->objects))
        return status;
    /* The map may be missing or outdated. If a grant is missing, the nodes will say so. */
    status = object_call(store, (struct kho_request){.operation = KHO_OP_CONNECT}, NULL);
    return status != 0 ? status : settings_find(store, KHO_OP_COLLECTIONS);
}

int object_store_check(struct object_store *store)
{
    struct kho_completion found;
    int status =
        object_call(store, (struct kho_request){.operation = KHO_OP_COLLECTIONS_GRANTED}, &found);
    if (status == 0 && (found.count != 1 || found.collections->id != store->id ||
                        !object_collection_is_live(found.collections)))
        status = KHO_ECOLLECTIONGONE;
    kho_completions_release(&found, 1);
    return status;
}

/* --- Requests --------------------------------------------------------------------------------- */

int object_fail(struct object_store *store, int status, const char *detail)
{
    if (status != 0)
        snprintf(store->detail, sizeof store->detail, "%s", detail != NULL ? detail : "");
    return status;
}

int object_call_start(struct object_store *store, struct kho_request request, uint64_t *ret_tag)
{
    request.collection = store->collection;
    request.actor = store->actor;
    request.flags |= REQUEST_OBJECT_RECORDS;

    if (request.deadline_ms == 0)
        request.deadline_ms =
            store->next_deadline_ms != 0 ? store->next_deadline_ms : store->deadline_ms;
    store->next_deadline_ms = 0;

    if (store->cancellation != NULL && store->cancellation->requested)
        return object_fail(store, KHO_ECANCELED, NULL);
    int status = store->admit != NULL ? store->admit(store->admit_arg) : 0;
    return object_fail(
        store, status != 0 ? status : kho_queue_start(store->queue, &request, ret_tag), NULL);
}

int object_call_finish(struct object_store *store, uint64_t tag, struct kho_completion *ret)
{
    struct kho_completion done;
    if (store->cancellation != NULL) {
        store->cancellation->awaited_tag = tag;
        if (store->cancellation->requested)
            kho_queue_cancel(store->queue, tag);
    }
    int status = kho_queue_finish(store->queue, tag, &done);
    object_fail(store, status, done.detail);
    if (ret != NULL)
        *ret = done;
    else
        kho_completions_release(&done, 1);
    return status;
}

int object_call(struct object_store *store, struct kho_request request, struct kho_completion *ret)
{
    uint64_t tag = 0;
    int status = object_call_start(store, request, &tag);
    if (status != 0 && ret != NULL)
        *ret = (struct kho_completion){.status = status};
    return status != 0 ? status : object_call_finish(store, tag, ret);
}

int object_record_read(struct object_store *store, enum kho_operation operation, const void *key,
                       size_t key_len, struct kho_completion *ret)
{
    const struct kho_item item = {.key = key, .key_len = key_len};
    return object_call(
        store, (struct kho_request){.operation = operation, .items = &item, .count = 1}, ret);
}

int object_record_get(struct object_store *store, const void *key, size_t key_len, size_t len_max,
                      struct kho_completion *ret)
{
    const struct kho_item item = {.key = key, .key_len = key_len, .value_len = len_max};
    return object_call(
        store, (struct kho_request){.operation = KHO_OP_GET, .items = &item, .count = 1}, ret);
}

int object_record_write(struct object_store *store, enum kho_operation operation,
                        const struct kho_item *item, struct kho_result *ret_result)
{
    struct kho_item attempt = *item;
    struct kho_token token;
    struct kho_request request = {.operation = operation, .items = &attempt, .count = 1};
    for (unsigned i = 0; i < WRITE_REQUESTS_MAX; i++) {
        /* An expiry time may pass during a long upload, or belong to a head that is written back.
         */
        request.flags = KHO_REQUEST_KEPT_EXPIRY | REQUEST_BORROW_VALUES |
                        (attempt.token != NULL ? KHO_REQUEST_RESOLVE : 0);
        struct kho_completion done;
        int status = object_call(store, request, &done);

        /* If a request for the verdict fails without a result, the earlier write stays in doubt. */
        bool in_doubt =
            done.count == 1 ? done.records->outcome == KHO_IN_DOUBT : attempt.token != NULL;
        if (status == 0 && ret_result != NULL) {
            *ret_result = (struct kho_result){.version = done.records->version};
            memcpy(ret_result->hash, done.records->hash, sizeof ret_result->hash);
        }

        /* The deadline may have caused the doubt, so its resolution is a request of its own. */
        bool resolves = in_doubt && status == KHO_EINDOUBT && attempt.token == NULL;
        if (resolves)
            token = done.records->token;
        kho_completions_release(&done, 1);

        /* Only a write that is known not to be applied is sent again. */
        if (!resolves && status != KHO_ENOTAPPLIED)
            return in_doubt ? KHO_EINDOUBT : status;
        attempt.token = resolves ? &token : NULL;
    }
    return attempt.token != NULL ? KHO_EINDOUBT : KHO_EUNAVAILABLE;
}

struct kho_request object_feed_request(const struct object_store *store, const void *owner)
{
    /* The top bit keeps the id apart from those that the queue's other users count up from 1. */
    return (struct kho_request){.operation = KHO_OP_FEED,
                                .flags = KHO_REQUEST_HEADERS_ONLY,
                                .count = store->objects ? OBJECT_HEAD_MAX : 0,
                                .scan = UINT64_C(1) << 63 | (uintptr_t)owner};
}

int object_feed_round(struct object_store *store, struct kho_feed_cursor *cursor,
                      int (*visit)(const struct kho_result *change, void *arg), void *arg)
{
    struct kho_request request = object_feed_request(store, cursor);
    request.feed_cursor = cursor;
    int status = 0;
    for (bool done = false; status == 0 && !done;) {
        struct kho_completion page;
        status = object_call(store, request, &page);
        for (size_t i = 0; status == 0 && i < page.count; i++)
            status = visit(&page.records[i], arg);
        if (status == 0)
            *cursor = *page.feed_cursor;
        done = page.done != 0;
        kho_completions_release(&page, 1);
    }
    kho_queue_scan_close(store->queue, request.scan);
    return status;
}
