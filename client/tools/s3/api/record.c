/* record.c: see record.h.
 *
 * Memory must be reserved before a value is read, but a look-up of its length would double the cost
 * of a small get. So a few gets at a time go ahead without one, as long as no large record has been
 * seen in their collection. Any number do if its records have been too small to need a reservation,
 * because an overload would otherwise double its own work. Every get is limited to the length that
 * it has room for. */
#include "client/tools/s3/api/record.h"

#include <errno.h>

#include "client/tools/s3/api/transfer.h"
#include "client/tools/s3/protocol/budget.h"

enum { UNSIZED_GETS_MAX = 16, LARGE_RECORD_SIZE = 256 << 10, WRITE_ATTEMPTS_MAX = 32 };

static struct object_info info_of(const struct kho_result *record)
{
    struct object_info info = {
        .size = record->value_len, .time_ms = object_version_ms(record->version), .parts = 1};
    memcpy(info.md5, record->hash, sizeof info.md5);
    return info;
}

/* Gets a record of up to `len_max` bytes, or only examines it if that is 0. It replaces *object
 * with the result, and returns a status. */
static int record_read(struct bucket *bucket, struct object_name key, size_t len_max,
                       struct object *object)
{
    struct kho_completion *done = &object->completion;
    object_fini(object);
    int status = len_max > 0
                     ? object_record_get(&bucket->store, key.bytes, key.len, len_max, done)
                     : object_record_read(&bucket->store, KHO_OP_STAT, key.bytes, key.len, done);
    if (status == 0) {
        const struct kho_result *record = object->completion.records;
        object->head = (struct object_head){.info = info_of(record), .body = record->value};
        object->version = record->version;
        object->expires_s = record->expires_s;
    }
    return status;
}

/* Returns how long a value the first read of a get may fetch, or 0 if it must ask for the length.
 * `longest` is as in struct api. */
static size_t first_read_len_max(size_t longest, bool is_among_few)
{
    if (is_among_few)
        return longest <= LARGE_RECORD_SIZE ? LARGE_RECORD_SIZE : 0;
    return longest != 0 && longest <= S3_UNCHARGED_BYTES ? S3_UNCHARGED_BYTES : 0;
}

/* Reads a record into call->source, and reserves the memory for its value. */
static bool record_get(struct call *call, struct bucket *bucket, struct object_name key)
{
    struct api *api = call->api;
    atomic_uint *longest = &api->longest[bucket->info.id % KHO_COUNT_OF(api->longest)];
    struct object *source = &call->source;

    size_t len_max = first_read_len_max(*longest, ++api->unsized_gets <= UNSIZED_GETS_MAX);
    int status = record_read(bucket, key, len_max, source);
    bool has_value = len_max > 0 && status == 0;
    bool has_size = status == 0 || status == KHO_EVALUESIZE;
    size_t size = has_size ? source->completion.records->value_len : 0;

    /* If two threads race here, a later get of the longer value corrects the result. */
    if (size > *longest)
        *longest = (unsigned)size;

    /* A get that already holds its value counts as unsized until the value's memory is reserved. */
    if (!has_value)
        api->unsized_gets--;
    bool reserved = s3_reserve(call->request, size);
    if (has_value)
        api->unsized_gets--;

    if (!reserved)
        return false;
    if (has_value || !has_size)
        return call_check(call, status);

    /* The length is known and reserved, so the value can be read. */
    transfer_choose_client(call, bucket, size);
    transfer_begin_turn(call, size);
    status = record_read(bucket, key, kho_max(size, S3_UNCHARGED_BYTES), source);
    transfer_end_turn(call);
    if (status != KHO_EVALUESIZE)
        return call_check(call, status);

    /* The record has grown meanwhile. With room for the largest value, the next read cannot fail in
     * that way. */
    return s3_reserve(call->request, KHO_VALUE_MAX - size) &&
           call_check(call, record_read(bucket, key, KHO_VALUE_MAX, source));
}

bool record_open(struct call *call, struct bucket *bucket, struct object_name key, bool with_data)
{
    if (!bucket->info.objects)
        return with_data ? record_get(call, bucket, key)
                         : call_check(call, record_read(bucket, key, 0, &call->source));

    int status =
        object_get_within(&bucket->store, key, with_data, S3_UNCHARGED_BYTES, &call->source);
    if (status == KHO_EVALUESIZE)
        return s3_reserve(call->request, OBJECT_HEAD_MAX) &&
               call_check(call, object_get_within(&bucket->store, key, with_data, OBJECT_HEAD_MAX,
                                                  &call->source));
    return call_check(call, status) &&
           s3_reserve(call->request, object_head_encode(&call->source.head, NULL));
}

/* Compares the data, the metadata and the expiry time. A sweep may have changed the version. */
static bool same_content(const struct object *a, const struct object *b)
{
    char etag_a[OBJECT_ETAG_SIZE], etag_b[OBJECT_ETAG_SIZE];
    return strcmp(object_etag(&a->head.info, etag_a), object_etag(&b->head.info, etag_b)) == 0 &&
           a->expires_s == b->expires_s &&
           kho_bytes_equal(a->head.metadata.bytes, a->head.metadata.len, b->head.metadata.bytes,
                           b->head.metadata.len);
}

/* Returns 0 if the condition `arg` allows a write, or a status. `current` is NULL for an absent
 * key. */
static int condition_check(const struct object *current, void *arg)
{
    const struct condition *condition = arg;
    enum condition_result result =
        condition_evaluate(condition, current != NULL ? &current->head.info : NULL);

    if (condition->source != NULL && current == NULL)
        result = CONDITION_ABSENT;
    else if (condition->source != NULL && !same_content(current, condition->source))
        result = CONDITION_FALSE;

    const struct kho_version version = condition->version;
    if (version.counter != 0 && current == NULL)
        result = CONDITION_ABSENT;
    else if (version.counter != 0 && (current->version.counter != version.counter ||
                                      current->version.writer != version.writer))
        result = CONDITION_FALSE;

    /* A write may keep an expiry time that has passed, but must not introduce one. */
    bool keeps_expiry = current != NULL && current->expires_s == condition->expired_s;
    if (result == CONDITION_TRUE)
        return condition->expired_s == 0 || keeps_expiry ? 0 : -ETIME;
    return CALL_STATUS(result == CONDITION_ABSENT ? S3_NO_SUCH_KEY : S3_PRECONDITION_FAILED);
}

struct object_condition record_condition(struct condition *condition)
{
    return (struct object_condition){condition_is_set(condition) ? condition_check : NULL,
                                     condition};
}

struct object_write_options record_write_options(struct call *call)
{
    return (struct object_write_options){.condition = record_condition(&call->condition),
                                         .expires_s = call->expires_s,
                                         .ret_version = &call->written};
}

/* Checks the condition, and makes the item depend on the version that it was checked with. */
static int item_make_conditional(struct bucket *bucket, struct condition *condition,
                                 struct kho_item *item)
{
    struct object current = {0};
    int status = record_read(bucket, (struct object_name){item->key, item->key_len}, 0, &current);
    item->condition = status == 0 ? KHO_IF_VERSION : KHO_IF_ABSENT;
    item->version = current.version;
    if (status == 0 || status == KHO_ENOTFOUND)
        status = condition_check(status == 0 ? &current : NULL, condition);
    object_fini(&current);
    return status;
}

int record_write(struct call *call, enum kho_operation operation, struct kho_item item,
                 struct condition *condition, struct object_info *ret_info)
{
    struct bucket *bucket = &call->bucket;
    struct kho_result result;
    int status = KHO_ECHANGED;

    /* KHO_ECHANGED means that another writer came between the check and the write. The condition
     * may still be true, so it is checked again. */
    for (int attempt = 0; attempt < WRITE_ATTEMPTS_MAX && status == KHO_ECHANGED; attempt++) {
        status = condition_is_set(condition) ? item_make_conditional(bucket, condition, &item) : 0;
        if (status == 0)
            status = object_record_write(&bucket->store, operation, &item, &result);
    }

    if (status == 0)
        call->written = result.version;
    if (status == 0 && ret_info != NULL)
        *ret_info = info_of(&result);
    return status;
}
