/* object_call.c: opens a handle for each object, as a service does. */
#include "bench/load/object_call.h"

#include <string.h>

#include <kho/object.h>

#include "bench/data/value.h"

static int object_write(struct kho_object *object, const struct kho_item *item)
{
    int error = kho_object_write(object, item->value, item->value_len);
    return error != 0 ? error : kho_object_commit(object, nullptr);
}

static int object_read(struct kho_object *object, char *buffer, size_t capacity, size_t *ret_len)
{
    size_t len = 0;
    int count = 1;
    while (count > 0 && len < capacity) {
        count = kho_object_read(object, len, UINT64_MAX, buffer + len, capacity - len);
        len += count > 0 ? (size_t)count : 0;
    }

    /* The buffer is full, so the object must end here. */
    char excess;
    if (count > 0)
        count = kho_object_read(object, len, UINT64_MAX, &excess, sizeof excess);
    if (count < 0)
        return count;

    *ret_len = count == 0 ? len : 0;
    return 0;
}

struct kho_result object_call_run(const struct object_call *call)
{
    const struct kho_item *item = call->item;
    struct kho_result result = {.key = item->key, .key_len = VALUE_KEY, .version = {.counter = 1}};
    char name[VALUE_KEY + 1] = "";
    memcpy(name, item->key, VALUE_KEY);

    const struct kho_object_request request = {
        .collection = call->collection, .name = name, .deadline_ms = call->deadline_ms};
    struct kho_object *object = nullptr;
    result.status = kho_object_open(kho_blocking_queue(call->client), &request, &object);
    if (result.status != 0)
        return result;

    if (item->value != nullptr) {
        result.status = object_write(object, item);
        result.outcome = KHO_APPLIED;
    } else {
        result.status = object_read(object, call->buffer, call->capacity, &result.value_len);
        result.value = call->buffer;
    }
    kho_object_close(object);
    return result;
}
