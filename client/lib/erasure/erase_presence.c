/* erase_presence.c: refuses a new erasure if the cluster has nothing of one of its items (R14.18),
 * or has a locked record.
 *
 * A mistyped key would otherwise get a receipt, while the person's records stay. An item is
 * *present* if any collection of the erasure has a record or a tombstone of it, so a repetition
 * succeeds. The listing shows that for groups and objects. The other keys get a stat, in one
 * collection after the other, until all are found.
 *
 * The same search refuses the erasure if it meets a record whose lock is running (R20), so that it
 * deletes either all or nothing. A locked collection therefore gets a stat of every key.
 *
 * A key that is damaged, or whose last write is unfinished, counts as present. */
#include "client/lib/erasure/erasure_call.h"

#include <internal/base/units.h>
#include <internal/proto/lock.h>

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

int erasure_check_lock(const struct client *client, struct erasure_call *call, uint32_t collection,
                       const struct record *record)
{
    struct map_collection settings;
    if (!client->map.has_locks || !map_find_collection(&client->map, collection, &settings))
        return 0;

    const struct lock lock = lock_of(&settings);
    const struct lock_date date = lock_date_of(lock, record);
    const bool sweeps = date.class == LOCK_CHUNK && client->crypto->self.role == KHO_ROLE_ADMIN;
    const uint64_t end_ms = sweeps ? 0 : lock_end_ms(lock, date), time_ms = call->request.time_ms;
    if (end_ms <= time_ms)
        return 0;

    char rest[UNITS_TEXT_SIZE];
    const struct kho_receipt_key key = {
        .key = record->key,
        .key_len =
            lock.objects ? object_key_name_len(record->key, record->key_len) : record->key_len};
    snprintf(call->refusal, sizeof call->refusal,
             "nothing was deleted, because '%s' in the collection '%s' is locked for another %s",
             erasure_show_key(&key).text, settings.name,
             units_format_duration((double)(end_ms - time_ms) / 1000, rest));
    call->base.call.done.refusal = call->refusal;
    return KHO_ELOCKED;
}

static bool is_locked(const struct map *map, const struct erasure_call *call, uint32_t copy)
{
    return lock_find(map, receipt_scheme(&call->receipt->claim, copy).collection).period_s != 0;
}

/* Returns true if the stat in the collection that ERASE_FIND has reached includes this item. */
static bool is_sought(const struct erasure_call *call, uint32_t item)
{
    return call->searches_locks || !is_found(call, item);
}

int erasure_presence_judge(const struct client *client, struct erasure_call *call)
{
    uint32_t absent = 0;
    while (absent < call->items.count && is_found(call, absent))
        absent++;
    const bool suffices =
        absent == call->items.count || (call->flags & KHO_ERASE_ACCEPT_ABSENT) != 0;

    for (; !erases_groups(call) && call->searched <= call->receipt->claim.copy_count;
         call->searched++) {
        call->searches_locks = is_locked(&client->map, call, call->searched);
        if (!suffices || call->searches_locks)
            return 1;
    }
    if (suffices)
        return 0;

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
        count += is_sought(call, i);
        bytes += is_sought(call, i) ? items[i].key_len : 0;
    }

    struct kv_call *stat = kv_call_create(client, CLIENT_STAT, count, bytes, false);
    for (uint32_t i = 0, index = 0; stat != NULL && i < call->items.count; i++) {
        if (!is_sought(call, i))
            continue;

        const struct kho_item item = {.key = items[i].key, .key_len = items[i].key_len};
        int status = items_set(client, stat, index++, &item);
        KHO_ASSERT(status == 0);
    }
    return stat;
}

int erasure_presence_take(const struct client *client, struct erasure_call *call,
                          const struct kv_call *stat)
{
    for (uint32_t i = 0, index = 0; i < call->items.count; i++) {
        if (!is_sought(call, i))
            continue;

        const struct record *record = &stat->key_ops[index].record;
        const struct kho_result *result = &stat->results[index++];
        if (result->status == 0 && erasure_check_lock(client, call, stat->collection, record) != 0)
            return KHO_ELOCKED;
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
