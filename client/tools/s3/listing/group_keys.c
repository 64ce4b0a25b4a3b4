/* group_keys.c: owns the latest batch of a group's listing in key order (group_keys.h).
 *
 * S3's listing starts a new scan behind each common prefix. The batch outlives a scan, so that this
 * does not list the group again. If a batch fails, so does the scan. */
#include "client/tools/s3/listing/group_keys.h"

#include "client/lib/object/head.h"
#include "client/tools/s3/protocol/xml.h"

static bool group_needed(const struct group_keys *keys)
{
    const struct kho_request request = {.operation = KHO_OP_COLLECTIONS_GRANTED,
                                        .flags = REQUEST_GROUPS_ONLY};
    struct kho_completion found;
    int separator = keys->store->separator;
    if (separator < 0 || memchr(keys->prefix.bytes, separator, keys->prefix.len) == NULL)
        return false;
    bool needed = object_call(keys->store, request, &found) == 0 && found.count > 0;
    kho_completions_release(&found, 1);
    return needed;
}

int group_keys_or_table(const struct group_keys *keys, struct key_tables *tables,
                        const struct kho_collection_info *bucket, struct key_slot **ret_slot)
{
    *ret_slot = NULL;
    if (group_needed(keys))
        return 0;

    /* An idle gateway learns of a new grant of `group` only from the request that was denied. */
    int error = key_tables_acquire(tables, bucket, ret_slot);
    return error == KHO_EDENIED && group_needed(keys) ? 0 : error;
}

/* Replaces the batch by the next one, which starts at `from` at the earliest. */
static int batch_fetch(struct group_keys *keys, const uint8_t *from, size_t from_len)
{
    /* The byte FF does not occur in UTF-8, so `end` is above all keys that S3 can show. */
    uint8_t end[KHO_KEY_MAX];
    size_t end_len = kho_min(keys->prefix.len + 1, sizeof end);
    memcpy(end, keys->prefix.bytes, end_len - 1);
    end[end_len - 1] = 0xFF;

    /* The items name the group, the range's start and end, and the key after which to continue. */
    struct kho_item bounds[4] = {{.key = keys->prefix.bytes, .key_len = keys->prefix.len},
                                 {.key = from, .key_len = kho_min(from_len, KHO_KEY_MAX)},
                                 {.key = end, .key_len = end_len}};
    if (keys->batch.count > 0) {
        const struct kho_result *last = &keys->batch.records[keys->batch.count - 1];
        bounds[3] = (struct kho_item){.key = last->key, .key_len = last->key_len};
    }

    bool heads_only = keys->store->objects && !keys->all_records;
    const struct kho_request request = {.operation = KHO_OP_LIST_GROUP,
                                        .flags = KHO_REQUEST_ORDERED |
                                                 (heads_only ? REQUEST_HEADS_ONLY : 0u),
                                        .items = bounds,
                                        .count = GROUP_KEYS_BATCH,
                                        .cursor = keys->batch.next};

    /* The request points into the previous batch, so that is released only after the call. */
    struct kho_completion batch;
    int error = object_call(keys->store, request, &batch);
    kho_completions_release(&keys->batch, 1);
    keys->batch = batch;
    keys->taken = 0;
    return error;
}

static bool is_below(const struct kho_result *record, const uint8_t *key, size_t len)
{
    int order = memcmp(record->key, key, kho_min(record->key_len, len));
    return order < 0 || (order == 0 && record->key_len < len);
}

int group_keys_scan(struct group_keys *keys, const uint8_t *from, size_t from_len,
                    bool (*visit)(const struct key_row *row, void *arg), void *arg)
{
    for (;;) {
        while (keys->taken < keys->batch.count) {
            const struct kho_result *record = &keys->batch.records[keys->taken++];

            /* The batch may stem from an earlier scan, and so begin below `from`. S3 can show only
             * keys in UTF-8, but the internal records of objects have other keys. */
            if (is_below(record, from, from_len) ||
                (!keys->all_records && !xml_is_utf8(record->key, record->key_len)))
                continue;

            struct key_row row = {.key = record->key,
                                  .key_len = record->key_len,
                                  .value_len = record->value_len,
                                  .time_ms = object_version_ms(record->version)};
            memcpy(row.hash, record->hash, sizeof row.hash);
            if (!visit(&row, arg))
                return 0;
        }

        if (keys->batch.done)
            return 0;
        int error = batch_fetch(keys, from, from_len);
        if (error != 0)
            return error;
    }
}

void group_keys_fini(struct group_keys *keys)
{
    kho_completions_release(&keys->batch, 1);
}
