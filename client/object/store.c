/* store.c: performs the requests of this directory on a completion queue (store.h). */
#include "client/object/store.h"

#include <stdatomic.h>

#include "client/object/head.h"

/* The requests that one write may take. Each can last until its deadline. */
enum { WRITE_REQUESTS_MAX = 4 };

static const struct {
    const char *name, *sentence;
} ERRORS[] = {
    {"EOBJECTNAME", "invalid object name: use 1 to 980 bytes of UTF-8"},
    {"EOBJECTHEAD", "the record is not an object of this format; a program has written it "
                    "directly, so replace or delete it"},
    {"EOBJECTCHUNK", "a part of the object is missing; if it was not just replaced, deleted or "
                     "erased, restore it from a backup"},
    {"EOBJECTSIZE", "the object is too large: the limit is 64 GiB"},
    {"ENOUPLOAD", "the upload was completed, aborted or erased; begin a new one"}};

static bool is_own_error(int status)
{
    return status <= OBJECT_ENAME && status > OBJECT_ENAME - (int)KHO_COUNT_OF(ERRORS);
}

const char *object_strerror(int status)
{
    return is_own_error(status) ? ERRORS[OBJECT_ENAME - status].sentence : kho_strerror(status);
}

const char *object_strerror_name(int status)
{
    return is_own_error(status) ? ERRORS[OBJECT_ENAME - status].name : kho_strerror_name(status);
}

void object_store_init(struct object_store *store, struct kho_queue *queue,
                       const struct kho_collection_info *collection)
{
    *store = (struct object_store){.queue = queue,
                                   .collection = collection->name,
                                   .id = collection->id,
                                   .separator = collection->separator,
                                   .quota_bytes = collection->quota_bytes,
                                   .objects = collection->objects};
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

/* Keeps the detail of a request that has failed. Returns `status`. */
static int note(struct object_store *store, int status, const char *detail)
{
    if (status != 0)
        snprintf(store->detail, sizeof store->detail, "%s", detail != NULL ? detail : "");
    return status;
}

int object_call_start(struct object_store *store, struct kho_request request, uint64_t *ret_tag)
{
    request.collection = store->collection;
    request.actor = store->actor;
    int status = store->admit != NULL ? store->admit(store->admit_arg) : 0;
    return note(store, status != 0 ? status : kho_queue_start(store->queue, &request, ret_tag),
                NULL);
}

int object_call_finish(struct object_store *store, uint64_t tag, struct kho_completion *ret)
{
    struct kho_completion done;
    int status = kho_queue_finish(store->queue, tag, &done);
    note(store, status, done.detail);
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
        request.flags = KHO_REQUEST_KEPT_EXPIRY | (attempt.token != NULL ? KHO_REQUEST_RESOLVE : 0);
        struct kho_completion done;
        int status = object_call(store, request, &done);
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
        if (!resolves && status != KHO_ENOTAPPLIED)
            return in_doubt ? KHO_EINDOUBT : status;
        attempt.token = resolves ? &token : NULL;
    }
    return attempt.token != NULL ? KHO_EINDOUBT : KHO_EUNAVAILABLE;
}

int object_feed_round(struct object_store *store, struct kho_feed_cursor *cursor,
                      int (*visit)(const struct kho_result *change, void *arg), void *arg)
{
    static atomic_uint_fast64_t feeds_opened;
    /* The top bit keeps the id apart from those that the queue's other users count up from 1. */
    const struct kho_request request = {.operation = KHO_OP_FEED,
                                        .flags = KHO_REQUEST_HEADERS_ONLY,
                                        .count = store->objects ? OBJECT_HEAD_MAX : 0,
                                        .scan = UINT64_C(1) << 63 | ++feeds_opened,
                                        .feed_cursor = cursor};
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
