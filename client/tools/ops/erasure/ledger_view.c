/* ledger_view.c: see ledger_view.h. */
#include "client/tools/ops/erasure/ledger_view.h"

/* A lookup costs about as much as loading an entry. Loading this many takes about 200 MB. */
enum { LOOKUPS_MIN = 10000, LOADED_MAX = 1000000 };

int ledger_view_update(struct ledger_view *view, struct connection *connection, uint64_t dataset,
                       struct ops_error *error)
{
    /* Once there have been more lookups than entries, loading all entries is cheaper, unless they
     * would need too much memory. */
    uint64_t count = view->index.summary.count;
    bool worth_loading =
        !view->lasting && view->lookups > kho_max(count, LOOKUPS_MIN) && count <= LOADED_MAX;
    if (!view->in_memory && !worth_loading) {
        int rc = ledger_index_update(&view->index, &view->found, connection, dataset, error);
        view->mark = view->index.mark;
        if (!view->index.failed)
            return rc;

        ops_warn(view->observer,
                 "warning: all erasures are loaded into memory, because their index is unusable; "
                 "if this recurs, set CACHE_DIRECTORY to a private directory with free space");
    }

    /* The mark has described the index, so loading into memory begins at the start of the
     * ledgers. */
    if (!view->in_memory) {
        ledger_index_close(&view->index);
        view->mark = (struct ledger_mark){0};
        view->in_memory = true;
    }
    return ledger_load_since(&view->found, connection, dataset, &view->mark, error);
}

int ledger_view_update_for_bulk(struct ledger_view *view, struct connection *connection,
                                uint64_t dataset, struct ops_error *error)
{
    /* Only the first update shows how many entries there are. */
    int rc = ledger_view_update(view, connection, dataset, error);
    view->lookups = LOADED_MAX + 1;
    return rc == 0 && !ledger_view_is_loaded(view)
               ? ledger_view_update(view, connection, dataset, error)
               : rc;
}

bool ledger_view_is_loaded(const struct ledger_view *view)
{
    return view->index.summary.count == 0;
}

/* Adds the key's entries in the index to view->found. */
static void fetch(struct ledger_view *view, const void *key, size_t key_len)
{
    if (ledger_view_is_loaded(view) || key_len > KHO_KEY_MAX)
        return;
    view->lookups++;
    ledger_index_fetch(&view->index, key, key_len, &view->found);
}

struct kho_version ledger_view_erased_below(struct ledger_view *view, const void *key,
                                            size_t key_len)
{
    fetch(view, key, key_len);
    return ledger_erased_below(&view->found, key, key_len);
}

bool ledger_view_suppresses(struct ledger_view *view, const void *key, size_t key_len,
                            struct kho_version version)
{
    if (version.counter <= view->index.summary.newest)
        fetch(view, key, key_len);
    return ledger_suppresses(&view->found, key, key_len, version);
}

bool ledger_view_implies(void *arg, const struct ledger_entry *entry)
{
    struct ledger_view *view = arg;
    return ledger_implies(&view->found, entry) || ledger_index_implies(&view->index, entry);
}

bool ledger_view_has_failed(const struct ledger_view *view)
{
    return view->index.failed;
}

bool ledger_view_is_empty(const struct ledger_view *view)
{
    return view->index.summary.count + view->found.count == 0;
}

void ledger_view_fini(struct ledger_view *view)
{
    ledger_index_close(&view->index);
    ledger_fini(&view->found);
    *view = (struct ledger_view){0};
}
