/* displaced.c: see displaced.h. It lists the replaced collection page by page, and looks the locked
 * keys of each page up in the successor. An object is compared by its head. */
#include "client/tools/ops/mirror/displaced.h"

#include <inttypes.h>
#include <stdlib.h>

#include <internal/base/aged_version.h>
#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/period.h>

#include "client/lib/object/key.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/erasure/walk.h"
#include "client/tools/ops/policy/lock_rules.h"

enum { NAMED_MAX = 20 };

struct comparison {
    const struct ops_observer *observer;
    const char *name;
    struct kho_map_collection collection; /* the replaced one */
    uint64_t now_ms, displaced;

    /* The locked records of the current page. Each item's value is the record's hash. */
    struct kho_item *items;
    size_t count, judged;
};

static void locked_visit(void *arg, const struct kho_result *record)
{
    struct comparison *comparison = arg;
    const struct kho_map_collection *collection = &comparison->collection;
    if (collection->objects && !object_key_is_head(record->key, record->key_len))
        return;
    if (aged_born_ms(record->version) + period_ms(collection->locked_for_s) <= comparison->now_ms)
        return;

    *ARRAY_PUSH(comparison->items, comparison->count) =
        (struct kho_item){.key = ops_copy(record->key, record->key_len),
                          .key_len = record->key_len,
                          .value = ops_copy(record->hash, sizeof record->hash)};
}

static void note_displaced(struct comparison *comparison, const struct kho_item *item,
                           const char *how)
{
    struct key_text key;
    if (comparison->displaced++ < NAMED_MAX)
        ops_warn(comparison->observer, "the source %s this locked record of %s: %s", how,
                 comparison->name, key_escape(item->key, item->key_len, &key));
}

/* The successor's records arrive in the order of the items, and the absent ones are left out. */
static void successor_visit(void *arg, const struct kho_result *record)
{
    struct comparison *comparison = arg;
    const struct kho_item *item = &comparison->items[comparison->judged++];
    while (!kho_bytes_equal(item->key, item->key_len, record->key, record->key_len)) {
        note_displaced(comparison, item, "lacks");
        KHO_ASSERT(comparison->judged < comparison->count);
        item = &comparison->items[comparison->judged++];
    }

    if (memcmp(item->value, record->hash, sizeof record->hash) != 0)
        note_displaced(comparison, item, "has another value for");
}

static int compare_page(struct comparison *comparison, struct walk *listing,
                        struct connection *connection, const char *successor)
{
    struct walk look_up = *listing;
    look_up.visit = successor_visit;

    listing->records_max = listing->records + 1;
    int rc = walk_list(listing, connection, comparison->name);
    if (rc == 0)
        rc = walk_keys(look_up, connection, successor, comparison->items, comparison->count);
    while (rc == 0 && comparison->judged < comparison->count)
        note_displaced(comparison, &comparison->items[comparison->judged++], "lacks");

    for (size_t i = 0; i < comparison->count; i++) {
        free((void *)comparison->items[i].key);
        free((void *)comparison->items[i].value);
    }
    free(comparison->items);
    comparison->items = NULL;
    comparison->count = comparison->judged = 0;
    return rc;
}

int displaced_report(struct mirror *mirror, const char *replaced, const char *successor)
{
    struct connection *connection = session_target(mirror);
    struct comparison comparison = {
        .observer = mirror->options->observer, .name = replaced, .now_ms = wall_clock_ms()};
    if (!lock_rules_find_pinned(connection, replaced, &comparison.collection))
        return 0;

    struct walk listing = {.visit = locked_visit,
                           .arg = &comparison,
                           .proceed = session_proceeds,
                           .proceed_arg = mirror};
    int rc = 0;
    while (rc == 0 && !listing.complete)
        rc = compare_page(&comparison, &listing, connection, successor);

    if (rc == 0 && comparison.displaced > 0)
        ops_incomplete(comparison.observer,
                       "warning: the trash keeps %" PRIu64 " locked record%s of %s that the new "
                       "copy does not have; after the failback, follow 'After a failback' in the "
                       "guide for archives",
                       comparison.displaced, plural(comparison.displaced), replaced);
    return session_fail(mirror, &mirror->target, rc);
}
