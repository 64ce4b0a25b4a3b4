/* store.c: performs the requests of this directory on a completion queue (store.h).
 *
 * Every request is private, and has the address of its struct object_call as its tag. */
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

void object_call_start(struct object_store *store, struct object_call *call,
                       struct kho_request request)
{
    request.tag = (uintptr_t)call;
    request.flags |= KHO_REQUEST_BLOCK | KHO_REQUEST_PRIVATE;
    request.collection = store->collection;
    request.actor = store->actor;
    *call = (struct object_call){.started = true};
    call->status = store->admit != NULL ? store->admit(store->admit_arg) : 0;
    if (call->status == 0)
        call->status = kho_queue_submit(store->queue, &request);
}

int object_call_wait(struct object_store *store, struct object_call *call,
                     struct kho_completion *ret)
{
    struct kho_completion completion = {0};
    KHO_ASSERT(call->started);
    call->started = false;
    int status = call->status != 0 ? call->status
                                   : kho_queue_wait(store->queue, (uintptr_t)call, -1, &completion);
    if (status != 0)
        completion.status = status;
    status = completion.status;
    const char *detail = completion.detail;
    for (size_t i = 0; status > 0 && i < completion.count; i++)
        if (completion.records[i].status != 0) {
            status = completion.records[i].status;
            detail = completion.records[i].detail;
        }
    if (status != 0)
        snprintf(store->detail, sizeof store->detail, "%s", detail != NULL ? detail : "");
    if (ret != NULL)
        *ret = completion;
    else
        kho_completions_release(&completion, 1);
    return status;
}

void object_call_cancel(struct object_store *store, struct object_call *call)
{
    struct object_store copy = *store; /* the detail of the original failure stays */
    if (!call->started)
        return;
    kho_queue_cancel(store->queue, (uintptr_t)call);
    (void)object_call_wait(&copy, call, NULL);
}

int object_call(struct object_store *store, struct kho_request request, struct kho_completion *ret)
{
    struct object_call call;
    object_call_start(store, &call, request);
    return object_call_wait(store, &call, ret);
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
    struct kho_token token = item->token != NULL ? *item->token : (struct kho_token){{0}};
    /* An expiry time may pass during a long upload, or belong to a head that is written back. */
    const struct kho_request request = {
        .operation = operation, .flags = KHO_REQUEST_KEPT_EXPIRY, .items = &attempt, .count = 1};
    int status = 0;
    for (unsigned i = 0; i < WRITE_REQUESTS_MAX && status != KHO_EUNDECIDABLE; i++) {
        struct kho_completion completion;
        status = object_call(store, request, &completion);
        struct kho_result result = {.outcome = KHO_NOT_APPLIED};
        if (completion.count == 1)
            result = completion.records[0];
        kho_completions_release(&completion, 1);
        if (status == 0 && ret_result != NULL) {
            *ret_result = (struct kho_result){.version = result.version};
            memcpy(ret_result->hash, result.hash, sizeof result.hash);
        }
        if (status == 0 || (attempt.token == NULL && result.outcome != KHO_IN_DOUBT))
            return status;
        if (attempt.token == NULL)
            token = result.token;
        attempt.token = status == KHO_ENOTAPPLIED ? NULL : &token;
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
