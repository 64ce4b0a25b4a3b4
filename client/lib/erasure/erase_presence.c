/* erase_presence.c: refuses a new erasure if the cluster has nothing of one of its items (R14.18).
 *
 * A mistyped key would otherwise get a receipt, while the person's records stay. An item is
 * *present* if any collection of the erasure has a record or a tombstone of it, so a repetition
 * succeeds. The listing shows that for groups and objects. The other keys get a stat, in one
 * collection after the other, until all are found.
 *
 * A key that is damaged, or whose last write is unfinished, counts as present. */
#include "client/lib/erasure/erasure_call.h"

#include "client/lib/kv/items.h"
#include "client/lib/kv/kv_call.h"
#include "client/lib/kv/lifetime.h"

static bool is_found(const struct erasure_call *call, uint32_t item)
{
    return (call->found[item / 8] >> item % 8 & 1) != 0;
}

static void note_found(struct erasure_call *call, uint32_t item)
{
    call->found[item / 8] |= (uint8_t)(1u << item % 8);
}

static bool erases_groups(const struct erasure_call *call)
{
    return (call->flags & KHO_ERASE_GROUPS) != 0;
}

void erasure_presence_listed(struct erasure_call *call, const struct kho_receipt_key *subject)
{
    const struct key_list *items = &call->items;
    if (!erases_groups(call)) {
        const struct kho_receipt_key *item = key_list_find(items->entries, items->count, *subject);
        if (item != NULL)
            note_found(call, (uint32_t)(item - items->entries));
        return;
    }

    /* Several items can select the same group. */
    for (uint32_t i = 0; i < items->count; i++) {
        const struct kho_receipt_key *item = &items->entries[i];
        if (!is_found(call, i) && kho_bytes_equal(subject->key, subject->key_len, item->key,
                                                  key_placement_len(call->request.scheme.separator,
                                                                    item->key, item->key_len)))
            note_found(call, i);
    }
}

int erasure_presence_judge(struct erasure_call *call)
{
    uint32_t absent = 0;
    while (absent < call->items.count && is_found(call, absent))
        absent++;
    if (absent == call->items.count || (call->flags & KHO_ERASE_ACCEPT_ABSENT) != 0)
        return 0;
    if (!erases_groups(call) && call->searched <= call->receipt->claim.copy_count)
        return 1;

    snprintf(call->refusal, sizeof call->refusal,
             "nothing was deleted, because the cluster has no record of the %s '%s'; check its "
             "spelling, or accept absent keys if the person may be only in backups",
             erases_groups(call) ? "group" : "key",
             erasure_show_key(&call->items.entries[absent]).text);
    call->base.call.done.refusal = call->refusal;
    return KHO_ENOTFOUND;
}

struct kv_call *erasure_presence_stat(struct client *client, const struct erasure_call *call)
{
    const struct kho_receipt_key *items = call->items.entries;
    uint32_t count = 0;
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < call->items.count; i++) {
        count += !is_found(call, i);
        bytes += is_found(call, i) ? 0 : items[i].key_len;
    }

    struct kv_call *stat = kv_call_create(client, CLIENT_STAT, count, bytes, false);
    for (uint32_t i = 0, index = 0; stat != NULL && i < call->items.count; i++) {
        if (is_found(call, i))
            continue;

        const struct kho_item item = {.key = items[i].key, .key_len = items[i].key_len};
        int status = items_set(client, stat, index++, &item);
        KHO_ASSERT(status == 0);
    }
    return stat;
}

int erasure_presence_take(struct erasure_call *call, const struct kv_call *stat)
{
    for (uint32_t i = 0, index = 0; i < call->items.count; i++) {
        if (is_found(call, i))
            continue;

        const struct kho_result *result = &stat->results[index++];
        if (result->status == KHO_EUNAVAILABLE || result->status == KHO_EDEADLINE ||
            result->status == -ENOMEM)
            return result->status;

        /* The collection may have been dropped meanwhile. */
        const bool is_gone =
            result->status == KHO_ENOCOLLECTION || result->status == KHO_ECOLLECTIONGONE;
        if (!is_gone && (result->status != KHO_ENOTFOUND || result->version.counter != 0))
            note_found(call, i);
    }
    return 0;
}
