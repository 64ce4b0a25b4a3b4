/* guard.c: see guard.h. The model `erasure-writer` checks the protocol, and
 * tests/mutation/command_bugs.h lists the mutations. */
#include "client/tools/ops/erasure/guard.h"

#include <internal/base/mutation.h>
#include <internal/base/placeholder.h>

#include "client/tools/ops/base/memory.h"

static const struct kho_version placeholder = {PLACEHOLDER_COUNTER, 0};

void guard_observe(struct guard_key *key, const struct kho_result *live)
{
    key->verdict = GUARD_UNCHECKED;
    key->state = live->status == 0               ? GUARD_PRESENT
                 : live->status == KHO_ENOTFOUND ? GUARD_ABSENT
                                                 : GUARD_UNREADABLE;
    key->live = key->state != GUARD_UNREADABLE ? live->version : (struct kho_version){0};
}

static bool is_new(const struct guard_key *key)
{
    return key->state == GUARD_ABSENT && key->live.counter == 0;
}

bool guard_knows_erased(struct guard *guard, const void *key, size_t key_len,
                        struct kho_version saved)
{
    return ledger_view_suppresses(&guard->view, key, key_len, saved);
}

int guard_check(struct guard *guard, struct guard_key *const *keys, size_t count,
                struct ops_error *error)
{
    int rc = 0;

    /* If the index fails during the lookups, it may have hidden an entry. The next update then
     * loads the ledger into memory, and the keys are checked again. */
    do {
        uint64_t dataset = ledger_dataset_of(guard->connection, guard->collection);
        if (!(KHO_MUTATION(ledger_read_once) && guard->view.mark.identity != 0))
            rc = ledger_view_update(&guard->view, guard->connection, dataset, error);
        for (size_t i = 0; i < count; i++)
            if (guard_knows_erased(guard, keys[i]->key, keys[i]->key_len, keys[i]->saved))
                keys[i]->verdict = GUARD_ERASED;
    } while (rc == 0 && ledger_view_has_failed(&guard->view));
    return rc;
}

static bool needs_placeholder(const struct guard_key *key)
{
    return key->reserve && is_new(key) && !KHO_MUTATION(placeholder_omitted);
}

static int reserve(struct guard *guard, struct guard_key *const *keys, size_t count,
                   struct ops_error *error)
{
    struct kho_item *items = NULL;
    size_t item_count = 0;
    for (size_t i = 0; i < count; i++)
        if (needs_placeholder(keys[i]))
            *ARRAY_PUSH(items, item_count) = (struct kho_item){.key = keys[i]->key,
                                                               .key_len = keys[i]->key_len,
                                                               .condition = KHO_IF_NEWER,
                                                               .version = placeholder};

    int rc = ledger_put_placeholders(guard->connection, guard->collection, items, item_count);
    for (size_t i = 0, item = 0; i < count && item < item_count; i++)
        if (needs_placeholder(keys[i]))
            keys[i]->live = items[item++].version;
    free(items);
    return rc == 0
               ? 0
               : ops_fail(error, rc, "cannot write to %s: %s", guard->collection, ops_strerror(rc));
}

int guard_admit(struct guard *guard, struct guard_key *const *keys, size_t count,
                struct ops_error *error)
{
    (void)KHO_MUTATION_RUN(interleave, "BEFORE_ADMISSION");
    int rc = reserve(guard, keys, count, error);
    if (rc == 0)
        rc = guard_check(guard, keys, count, error);
    KHO_ASSERT(rc != 0 || !ledger_view_has_failed(&guard->view));

    for (size_t i = 0; i < count; i++) {
        KHO_ASSERT(keys[i]->key != NULL);
        if (keys[i]->verdict != GUARD_ERASED)
            keys[i]->verdict = rc == 0 ? GUARD_ADMITTED : GUARD_UNCHECKED;
    }
    (void)KHO_MUTATION_RUN(interleave, "AFTER_ADMISSION");
    return rc;
}

void guard_condition(const struct guard_key *key, struct kho_item *item)
{
    /* The ledger was read after the observation, and does not suppress the value. */
    KHO_ASSERT(key->verdict == GUARD_ADMITTED);
    KHO_ASSERT(key->state != GUARD_UNREADABLE);
    item->condition = key->state == GUARD_PRESENT ? KHO_IF_VERSION : KHO_IF_ABSENT;
    item->version = is_new(key) ? placeholder : key->live; /* zero would accept any tombstone */
    if (KHO_MUTATION(any_tombstone_accepted) && key->state == GUARD_ABSENT)
        item->version = (struct kho_version){0};
}

void guard_fini(struct guard *guard)
{
    ledger_view_fini(&guard->view);
}
