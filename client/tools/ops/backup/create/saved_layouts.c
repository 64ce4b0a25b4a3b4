/* saved_layouts.c: see saved_layouts.h. Each layout is fetched by its key, so a service needs only
 * the right `read`.
 *
 * Failure: whatever was read before an error stays in the list, and is valid. */
#include "client/tools/ops/backup/create/saved_layouts.h"

#include <internal/base/base.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/policy/document.h"
#include "client/tools/ops/transfer/csv_layout.h"

static struct kho_result record_copy(const struct kho_result *record)
{
    return (struct kho_result){.key = ops_copy(record->key, record->key_len),
                               .key_len = record->key_len,
                               .value = ops_copy(record->value, record->value_len),
                               .value_len = record->value_len,
                               .version = record->version};
}

static void record_free(const struct kho_result *record)
{
    free((void *)record->key);
    free((void *)record->value);
}

struct kho_result *saved_layouts_find(const struct saved_layouts *layouts, uint32_t collection_id)
{
    char key[CSV_LAYOUT_KEY_SIZE];
    const struct kho_item wanted = csv_layout_item(collection_id, key);
    for (size_t i = 0; i < layouts->count; i++) {
        struct kho_result *one = &layouts->records[i];
        if (kho_bytes_equal(one->key, one->key_len, wanted.key, wanted.key_len))
            return one;
    }
    return NULL;
}

void saved_layouts_fini(struct saved_layouts *layouts)
{
    for (size_t i = 0; i < layouts->count; i++)
        record_free(&layouts->records[i]);
    free(layouts->records);
}

/* --- The directory ---------------------------------------------------------------------------- */

static bool block_cb(void *arg, const struct point_block *block)
{
    struct saved_layouts *layouts = arg;
    for (size_t i = 0; i < block->count; i++)
        *ARRAY_PUSH(layouts->records, layouts->count) = record_copy(&block->records[i]);
    return true;
}

int saved_layouts_read(struct saved_layouts *layouts, const struct catalog *catalog,
                       const uint8_t cluster[16], struct ops_error *error)
{
    for (size_t i = catalog->count; i-- > 0;) {
        const struct catalog_entry *entry = &catalog->entries[i];
        struct point point;
        if (strcmp(entry->collection, POLICY_POINTS) != 0 ||
            catalog_header(entry, &point, NULL) != 0 || point.records == 0 ||
            memcmp(point.cluster, cluster, sizeof point.cluster) != 0)
            continue;

        const struct point_chain chain = {.first = entry, .last = entry};
        return catalog_read_chain(&chain, block_cb, layouts, NULL, error);
    }
    return 0;
}

/* --- The cluster ------------------------------------------------------------------------------ */

static void remember(struct saved_layouts *layouts, uint32_t collection_id,
                     const struct kho_result *present)
{
    struct kho_result *saved = saved_layouts_find(layouts, collection_id);
    if (saved != NULL &&
        kho_bytes_equal(saved->value, saved->value_len, present->value, present->value_len))
        return;

    if (saved != NULL)
        record_free(saved);
    else
        saved = ARRAY_PUSH(layouts->records, layouts->count);
    *saved = record_copy(present);
    layouts->changed = true;
}

static int fetch(struct saved_layouts *layouts, struct remote *remote, uint32_t collection_id)
{
    char key[CSV_LAYOUT_KEY_SIZE];
    const struct kho_item item = csv_layout_item(collection_id, key);
    const struct kho_request get = {
        .operation = KHO_OP_GET, .collection = LAYOUT_COLLECTION, .items = &item, .count = 1};

    struct kho_completion got;
    int rc = remote_call(remote, get, &got);
    if (rc == 0) {
        struct kho_result present = *got.records;
        present.key = item.key;
        present.key_len = item.key_len;
        remember(layouts, collection_id, &present);
    }
    kho_completions_release(&got, 1);
    return rc == KHO_ENOTFOUND ? 0 : rc;
}

int saved_layouts_update(struct saved_layouts *layouts, struct remote *remote,
                         const struct kho_policy *policy, struct ops_error *error)
{
    if (policy_collection(policy, LAYOUT_COLLECTION) == NULL)
        return 0;

    int rc = csv_layout_is_readable(&remote->connection->target, policy) ? 0 : KHO_EDENIED;
    for (size_t i = 0; rc == 0 && i < policy->collection_count; i++) {
        const struct kho_collection_info *one = &policy->collections[i];
        if (collection_in_use(one) &&
            (one->kind == KHO_COLLECTION_HOLD || !collection_is_reserved(one->name)))
            rc = fetch(layouts, remote, one->id);
    }
    if (rc == 0)
        return 0;

    return ops_fail(error, rc, "the CSV headers in " LAYOUT_COLLECTION " were not backed up: %s",
                    rc == KHO_EDENIED ? "access is denied; ask an admin to grant read on it"
                                      : ops_strerror(rc));
}
