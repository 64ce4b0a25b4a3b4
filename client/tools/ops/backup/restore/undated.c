/* undated.c: see undated.h. */
#include "client/tools/ops/backup/restore/undated.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>

#include "client/lib/object/store.h"
#include "client/tools/ops/base/memory.h"

enum {
    LEAD_MS = 10000,      /* of one restart, or of one slow write */
    CLOCK_SKEW_MS = 1000, /* how far a backup's machine may be behind the nodes */
};

struct reading {
    struct undated_keys *keys;
    uint64_t from_ms, until_ms;
    undated_filter_fn filter;
    const void *arg;
};

static bool block_cb(void *arg, const struct point_block *block)
{
    const struct reading *reading = arg;
    struct undated_keys *keys = reading->keys;
    for (const struct kho_result *one = block->records; one < block->records + block->count;
         one++) {
        const uint64_t time_ms = object_version_ms(one->version);
        if (time_ms < reading->from_ms || time_ms >= reading->until_ms ||
            !reading->filter(reading->arg, one))
            continue;

        *ARRAY_PUSH(keys->items, keys->count) =
            (struct kho_item){.key = ops_copy(one->key, one->key_len), .key_len = one->key_len};
        keys->until_ms = kho_max(keys->until_ms, time_ms + 1);
    }
    return true;
}

static int item_compare(const void *left, const void *right)
{
    const struct kho_item *a = left, *b = right;
    const int order = memcmp(a->key, b->key, kho_min(a->key_len, b->key_len));
    return order != 0 ? order : (int)a->key_len - (int)b->key_len;
}

/* Sorts the keys, and drops the repetitions that points may have. */
static void keys_sort(struct undated_keys *keys)
{
    size_t kept = 0;
    if (keys->count > 0)
        qsort(keys->items, keys->count, sizeof *keys->items, item_compare);
    for (size_t i = 0; i < keys->count; i++) {
        if (kept > 0 && item_compare(&keys->items[kept - 1], &keys->items[i]) == 0)
            free((void *)keys->items[i].key);
        else
            keys->items[kept++] = keys->items[i];
    }
    keys->count = kept;
}

int undated_keys_find(struct undated_keys *keys, const struct point_chain *chain,
                      undated_filter_fn filter, const void *arg, struct ops_error *error)
{
    struct reading reading = {keys, chain->before_ms, 0, filter, arg};
    int rc = 0;
    if (chain->before_ms == 0 || chain->last == NULL)
        return 0;

    for (const struct catalog_entry *entry = chain->first; rc == 0 && entry <= chain->last;
         entry++) {
        const struct point_chain one = {.first = entry, .last = entry, .wanted = chain->wanted};
        struct point point;
        rc = catalog_header(entry, &point, error);
        if (rc != 0 || point.ended_ms < chain->before_ms)
            continue;

        /* Several restarts or a clock fault (R15) put the versions further ahead, and the point's
         * cursor with them. */
        const uint64_t cursor_ms = kho_feed_cursor_time_ms(&point.to);
        const bool is_ahead = cursor_ms > point.ended_ms + CLOCK_SKEW_MS;
        reading.until_ms = (is_ahead ? cursor_ms : chain->before_ms) + LEAD_MS;
        rc = catalog_read_chain(&one, block_cb, &reading, NULL, error);
    }

    keys_sort(keys);
    return rc;
}

void undated_keys_fini(struct undated_keys *keys)
{
    for (size_t i = 0; i < keys->count; i++)
        free((void *)keys->items[i].key);
    free(keys->items);
}
