/* record.c: see record.h.
 *
 * Memory must be reserved before a value is read, but a look-up of its length would double the cost
 * of a small get. So a few gets at a time go ahead without one, as long as no large record has been
 * seen in their collection. */
#include "client/s3/api/record.h"

#include "client/s3/protocol/budget.h"

enum { UNSIZED_GETS_MAX = 16, LARGE_RECORD_SIZE = 256 << 10, WRITE_ATTEMPTS_MAX = 32 };

static struct object_info info_of(const struct kho_result *record)
{
    struct object_info info = {
        .size = record->value_len, .time_ms = object_version_ms(record->version), .parts = 1};
    memcpy(info.md5, record->hash, sizeof info.md5);
    return info;
}

/* Performs KHO_OP_GET or KHO_OP_STAT, and replaces *object with the result. Returns a status. */
static int record_read(struct bucket *bucket, enum kho_operation operation, struct object_name key,
                       struct object *object)
{
    object_fini(object);
    int status =
        object_record_read(&bucket->store, operation, key.bytes, key.len, &object->completion);
    if (status == 0) {
        const struct kho_result *record = object->completion.records;
        object->head = (struct object_head){.info = info_of(record), .body = record->value};
        object->version = record->version;
    }
    return status;
}

static bool record_get(struct call *call, struct bucket *bucket, struct object_name key)
{
    struct api *api = call->api;
    atomic_bool *has_large = &api->has_large[bucket->info.id % KHO_COUNT_OF(api->has_large)];
    const uint64_t *size = &call->source.head.info.size;
    uint64_t reserved = 0;
    bool unsized = ++api->unsized_gets <= UNSIZED_GETS_MAX && !*has_large;
    if (!unsized) {
        api->unsized_gets--;
        if (!call_check(call, record_read(bucket, KHO_OP_STAT, key, &call->source)) ||
            !s3_reserve(call->request, reserved = *size))
            return false;
    }
    int status = record_read(bucket, KHO_OP_GET, key, &call->source);
    if (status == 0 && *size > LARGE_RECORD_SIZE)
        *has_large = true;
    bool ok =
        call_check(call, status) && s3_reserve(call->request, *size - kho_min(*size, reserved));
    if (!ok)
        object_fini(&call->source);
    api->unsized_gets -= unsized;
    return ok;
}

bool record_open(struct call *call, struct bucket *bucket, struct object_name key, bool with_data)
{
    if (bucket->info.objects)
        return call_check(call, object_get(&bucket->store, key, &call->source)) &&
               s3_reserve(call->request, object_head_encode(&call->source.head, NULL));
    if (with_data)
        return record_get(call, bucket, key);
    return call_check(call, record_read(bucket, KHO_OP_STAT, key, &call->source));
}

static int condition_check(const struct object *current, void *condition)
{
    enum condition_result result =
        condition_evaluate(condition, current != NULL ? &current->head.info : NULL);
    if (result == CONDITION_TRUE)
        return 0;
    return CALL_STATUS(result == CONDITION_ABSENT ? S3_NO_SUCH_KEY : S3_PRECONDITION_FAILED);
}

struct object_condition record_condition(struct condition *condition)
{
    return (struct object_condition){condition_is_set(condition) ? condition_check : NULL,
                                     condition};
}

/* Checks the condition, and makes the item depend on the version that it was checked with. */
static int item_make_conditional(struct bucket *bucket, struct condition *condition,
                                 struct kho_item *item)
{
    struct object current = {0};
    int status =
        record_read(bucket, KHO_OP_STAT, (struct object_name){item->key, item->key_len}, &current);
    item->condition = status == 0 ? KHO_IF_VERSION : KHO_IF_ABSENT;
    item->version = current.version;
    if (status == 0 || status == KHO_ENOTFOUND)
        status = condition_check(status == 0 ? &current : NULL, condition);
    object_fini(&current);
    return status;
}

int record_write(struct bucket *bucket, enum kho_operation operation, struct kho_item item,
                 struct condition *condition, struct object_info *ret_info)
{
    struct kho_result result;
    int status = KHO_ECHANGED;
    for (int attempt = 0; attempt < WRITE_ATTEMPTS_MAX && status == KHO_ECHANGED; attempt++) {
        status = condition_is_set(condition) ? item_make_conditional(bucket, condition, &item) : 0;
        if (status == 0)
            status = object_record_write(&bucket->store, operation, &item, &result);
    }
    if (status == 0 && ret_info != NULL)
        *ret_info = info_of(&result);
    return status;
}
