/* erased.c: see erased.h. A saved chunk has the version of its head, so all records of a chain are
 * judged like heads. */
#include "client/tools/ops/backup/restore/erased.h"

#include "client/tools/ops/policy/document.h"
#include "client/tools/ops/policy/policy.h"

/* Returns the last point that shows all deletions since the chain began. A restore by time can go
 * on with a second full point, which has none. */
static const struct catalog_entry *last_incremental(const struct point_chain *chain)
{
    const struct catalog_entry *entry = chain->first;
    while (entry < chain->last && !entry[1].full)
        entry++;
    return entry;
}

static uint64_t lock_at(const struct inventory *inventory, const struct catalog_entry *entry)
{
    const struct inventory_point *point = inventory_point(inventory, entry);
    const struct policy_source *source = &inventory->sources[point->source];
    struct kho_policy policy = {0};
    (void)policy_from_map(source->bytes, source->len, &policy); /* if it fails, that stays empty */

    const struct kho_collection_info *saved = policy_collection(&policy, point->header.collection);
    const uint64_t locked_for_s = saved != NULL ? saved->locked_for_s : 0;
    policy_fini(&policy);
    return locked_for_s;
}

static bool confirm_cb(void *arg, const struct point_block *block)
{
    struct erased *erased = arg;
    const struct ledger *ledger = &erased->item->ledger;
    const bool objects = erased->item->settings.objects;
    for (const struct kho_result *one = block->records; one < block->records + block->count;
         one++) {
        if (!ledger_has_key(ledger, one, objects))
            continue;

        /* A deletion confirms the entry for all that is older, and so does a later write. */
        const bool is_older = ledger_suppresses(ledger, one->key, one->key_len, one->version);
        if (is_older && !one->deleted)
            continue;
        struct kho_version below =
            is_older ? one->version : ledger_erased_below(ledger, one->key, one->key_len);
        below.counter -= below.counter > 0;
        ledger_add_above(&erased->confirmed, one->key, one->key_len, below, objects);
    }
    return erased->plan->options->proceed();
}

int erased_init(struct erased *erased, const struct restore_plan *plan,
                const struct restore_item *item, struct ops_error *error)
{
    /* A full point in several pieces may have begun before an erasure and ended after the lock. */
    struct point_chain changes = item->chain;
    if (inventory_point(&plan->inventory, changes.first)->header.pieces == 0)
        changes.first++;
    changes.last = last_incremental(&item->chain);
    changes.before_ms = 0; /* an erasure also applies to earlier times */

    *erased = (struct erased){
        .plan = plan, .item = item, .rules.locked_for_s = lock_at(&plan->inventory, changes.last)};
    if (erased->rules.locked_for_s == 0 || item->ledger.count == 0)
        return 0;
    return catalog_read_chain(&changes, confirm_cb, erased, plan->options->observer, error);
}

bool erased_has(const struct erased *erased, const struct kho_result *record)
{
    return ledger_suppresses_in(&erased->item->ledger, &erased->rules, record) ||
           ledger_suppresses(&erased->confirmed, record->key, record->key_len, record->version);
}

void erased_fini(struct erased *erased)
{
    ledger_fini(&erased->confirmed);
}
