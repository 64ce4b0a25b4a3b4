/* locked_drop.c: see locked_drop.h.
 *
 * A service may write while the keys are listed. The collection is therefore fenced afterwards, and
 * the changes since the listing began are checked too. Only then does it go to the trash. */
#include "client/tools/ops/collection/locked_drop.h"

#include <internal/base/aged_version.h>
#include <internal/base/period.h>

#include "client/lib/object/key.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/erasure/walk.h"
#include "client/tools/ops/policy/lock_rules.h"

enum { VERSION_AGE_MAX_MS = 120000 }; /* twice the age at which nodes refuse a ballot */

struct search {
    struct kho_map_collection collection;
    uint64_t time_ms; /* the cluster's time before the listing */
    uint64_t end_ms;  /* when the lock of `key` ends, or 0 if no locked record has been found */
    struct key_text key;
    const char *key_text;
};

static void search_visit(void *arg, const struct kho_result *record)
{
    struct search *search = arg;
    if (record->deleted ||
        (search->collection.objects && !object_key_is_head(record->key, record->key_len)))
        return;

    const uint64_t end_ms =
        aged_born_ms(record->version) + period_ms(search->collection.locked_for_s);
    if (end_ms <= kho_max(search->time_ms, search->end_ms))
        return;
    search->end_ms = end_ms;
    search->key_text = key_escape(record->key, record->key_len, &search->key);
}

static bool search_proceeds(void *arg)
{
    return ((const struct search *)arg)->end_ms == 0;
}

static struct walk search_walk(struct search *search, const struct ops_observer *observer)
{
    return (struct walk){.visit = search_visit,
                         .arg = search,
                         .proceed = search_proceeds,
                         .proceed_arg = search,
                         .observer = observer};
}

/* Returns the result of a search that has ended with `status`. */
static int search_conclude(const struct search *search, int status, struct ops_error *error)
{
    struct small_text end;
    if (search->end_ms != 0)
        return ops_fail(
            error, KHO_ELOCKED,
            "'%s' cannot be dropped until all its locks have ended; that of '%s' ends at %s",
            search->collection.name, search->key_text, clock_time(search->end_ms, true, &end));
    return status == 0 ? 0
                       : ops_fail(error, status, "cannot check the locks of '%s': %s",
                                  search->collection.name, ops_strerror(status));
}

static int search_run(struct search *search, struct connection *connection,
                      const struct ops_observer *observer, struct ops_error *error)
{
    /* The time needs recent responses from the nodes. */
    (void)collection_measure(connection, search->collection.name);
    struct walk walk = search_walk(search, observer);
    int status = kho_cluster_time(connection->client, &search->time_ms);
    if (status == 0)
        status = walk_list(&walk, connection, search->collection.name);
    return search_conclude(search, status, error);
}

int locked_drop_check(struct connection *connection, const char *name,
                      const struct ops_observer *observer, struct ops_error *error)
{
    struct search search = {.end_ms = 0};
    return lock_rules_find_pinned(connection, name, &search.collection)
               ? search_run(&search, connection, observer, error)
               : 0;
}

static int unpin(struct connection *connection, const struct kho_collection_info *settings,
                 struct ops_error *error)
{
    const int status = collection_set(connection, settings, KHO_SET_LOCKS_ENDED, error);
    if (status != KHO_ELOCKED)
        return status;
    return ops_fail(
        error, status,
        "a node refuses to drop '%s', because it has the chunks of an abandoned upload, "
        "or a record that a repair has written again; run 'kho sweep', or let a "
        "retention delete the records first",
        settings->name);
}

/* Moves a collection in use to the trash, unless it has got a locked record since the search. */
static int close_and_unpin(struct search *search, struct connection *connection,
                           struct ops_error *error)
{
    const char *name = search->collection.name;
    const struct kho_collection_info *found = connection_collection(connection, name);
    const struct kho_collection_info open = {.name = name,
                                             .fenced = found != NULL && found->fenced};
    const struct kho_collection_info closed = {.name = name, .fenced = 1};

    uint64_t since_ms = search->time_ms - kho_min(search->time_ms, VERSION_AGE_MAX_MS);
    const struct kho_feed_options options = {.headers_only = 1};
    int status = collection_set(connection, &closed, KHO_SET_FENCED, error);
    if (status == 0)
        status = search_conclude(
            search, walk_changes(search_walk(search, NULL), connection, name, &options, &since_ms),
            error);
    if (status == 0)
        status = unpin(connection, &open, error);

    if (status != 0 && collection_set(connection, &open, KHO_SET_FENCED, NULL) != 0)
        return ops_fail(error, status,
                        "the drop of '%s' has failed (%s), and may have left it fenced; run the "
                        "command again, or 'kho cluster unfence'",
                        name, ops_strerror(status));
    return status;
}

int locked_drop(struct connection *connection, const char *name, bool permanently,
                const struct ops_observer *observer, struct ops_error *error)
{
    struct search search = {.end_ms = 0};
    if (!lock_rules_find_pinned(connection, name, &search.collection))
        return collection_drop(connection, name, permanently, error);

    int status = search_run(&search, connection, observer, error);
    if (status == 0 && search.collection.state == KHO_COLLECTION_TRASHED)
        status = unpin(connection, &(struct kho_collection_info){.name = name, .fenced = 1}, error);
    else if (status == 0)
        status = close_and_unpin(&search, connection, error);
    if (status != 0 || !permanently)
        return status;

    char entry[sizeof KHO_TRASH_PREFIX + 10];
    snprintf(entry, sizeof entry, KHO_TRASH_PREFIX "%u", search.collection.id);
    return collection_drop(connection, entry, true, error);
}
