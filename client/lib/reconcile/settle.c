/* settle.c: implements settle.h as an internal key-value call that reads each key's record without
 * decompressing its value. The errors are those of a get. */
#include "client/lib/reconcile/settle.h"

#include "client/lib/kv/items.h"
#include "client/lib/kv/kv_call.h"
#include "client/lib/kv/lifetime.h"
#include "client/lib/kv/state/proposer.h"

static void settle_ended(struct client *client, struct kv_call *call, struct kho_now now)
{
    struct settle *settle = (struct settle *)call->call.done.context;
    if (settle == NULL)
        return;
    for (uint32_t i = 0; i < settle->count; i++) {
        int status = call->results[i].status;
        struct settle_key *key = &settle->keys[i];
        key->status = status == KHO_ENOTFOUND ? 0 : status;
        key->record = key->status == 0 ? call->key_ops[i].record : (struct record){0};
        key->summary = call->results[i].value;
    }
    settle->call = NULL;
    settle->end(client, settle, now);
}

int settle_start(struct client *client, struct settle *settle, struct kho_now now)
{
    uint64_t bytes = 0;
    KHO_ASSERT(settle->call == NULL && settle->count > 0);
    for (uint32_t i = 0; i < settle->count; i++)
        bytes += settle->keys[i].key_len;

    /* Unlike a get or a look-up, a plain stat keeps no decompressed copy of the value. */
    struct kv_call *call = kv_call_create(client, CLIENT_STAT, settle->count, bytes, false);
    if (call == NULL)
        return -ENOMEM;

    /* In a collection of objects, a `value_len` turns the stat into a look-up, which returns the
     * summary of an object's head. */
    for (uint32_t i = 0; i < settle->count; i++) {
        struct kho_item item = {.key = settle->keys[i].key,
                                .key_len = settle->keys[i].key_len,
                                .value_len = settle->looks_up ? KHO_VALUE_MAX : 0};
        int status = items_set(client, call, i, &item);
        KHO_ASSERT(status == 0 && item.key_len > 0);
    }

    int status = kv_call_start_internal(client, call, settle->collection, settle->deadline_ns,
                                        settle_ended, now);
    if (status != 0)
        return status;

    /* The proposers exist only after the start. That is early enough, because the key ops first run
     * at the end of the step. */
    for (uint32_t i = 0; i < settle->count; i++) {
        call->key_ops[i].want_value = !settle->headers_only;
        proposer_of(&call->key_ops[i])->search.at_least = settle->keys[i].at_least;
    }
    if (settle->label != NULL)
        call->label = *settle->label;

    call->call.done.context = settle;
    settle->call = &call->call;
    return 0;
}

void settle_stop(struct client *client, struct settle *settle)
{
    struct call *call = settle->call;
    if (call == NULL)
        return;
    settle->call = NULL;
    call->done.context = NULL;
    call_cancel(client, call->done.call, client->observed.now);
}
