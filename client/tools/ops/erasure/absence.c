/* absence.c: see absence.h.
 *
 * The library says only whether all items of a call are present. A list that fails is therefore
 * halved until the absent items are known. The ledger is loaded only after the first failure. */
#include "client/tools/ops/erasure/absence.h"

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/key_form.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/erasure/ledger.h"

enum { NAMED_MAX = 10 };

struct finder {
    const struct absence_search *search;
    struct ledger ledger;
    bool has_ledger; /* it has been loaded, or cannot be */
    struct key_text named[NAMED_MAX];
    size_t count; /* of the absent items; the search ends at NAMED_MAX */
};

/* Returns true if the item has an entry. Only whoever may list the collection can know that. */
static bool has_entry(const struct finder *finder, const struct kho_item *item)
{
    return ledger_suppresses(&finder->ledger, item->key, item->key_len, (struct kho_version){0});
}

/* Returns 0 if all items without a known entry are present, or the status of the check. With
 * `binary`, it takes each UUID as its 16 bytes. */
static int check_form(const struct finder *finder, const struct kho_item *items, size_t count,
                      bool binary)
{
    const struct absence_search *search = finder->search;
    struct kho_item *asked = abort_if_null(calloc(count, sizeof *asked));
    uint8_t *uuids = abort_if_null(calloc(count, UUID_SIZE));
    struct kho_erasure erasure = {.collection = search->erase->collection,
                                  .items = asked,
                                  .flags =
                                      KHO_ERASE_CHECK | (search->groups ? KHO_ERASE_GROUPS : 0u)};

    for (size_t i = 0; i < count; i++) {
        struct kho_item item = items[i];
        uint8_t *uuid = uuids + i * UUID_SIZE;
        if (binary && key_binary_form(item.key, item.key_len, search->separator, uuid))
            item = (struct kho_item){.key = uuid, .key_len = UUID_SIZE};
        if (!has_entry(finder, &item))
            asked[erasure.count++] = item;
    }

    struct receipt_call call = {0};
    int rc = erasure.count > 0 ? receipt_call_erase(search->erase->connection, &erasure, &call) : 0;
    receipt_call_fini(&call);
    free(uuids);
    free(asked);
    return rc;
}

static int check(struct finder *finder, const struct kho_item *items, size_t count)
{
    const struct absence_search *search = finder->search;
    int rc = check_form(finder, items, count, false);
    if (rc == KHO_ENOTFOUND && search->uuids)
        rc = check_form(finder, items, count, true);
    return rc;
}

/* Notes the absent ones among at most one call's items. Returns 0 or an error of the cluster. */
static int find_absent(struct finder *finder, const struct kho_item *items, size_t count)
{
    /* The step shrinks after a failure, and grows again after a success. */
    for (size_t at = 0, step = count; at < count && finder->count < NAMED_MAX;) {
        step = kho_min(step, count - at);
        int rc = check(finder, items + at, step);
        if (rc == 0) {
            at += step;
            step *= 2;
        } else if (rc != KHO_ENOTFOUND) {
            return rc;
        } else if (!finder->has_ledger) {
            finder->has_ledger = true;
            (void)ledger_load(&finder->ledger, finder->search->erase->connection,
                              finder->search->dataset, &(struct ops_error){0});
        } else if (step > 1) {
            step /= 2;
        } else {
            key_escape(items[at].key, items[at].key_len, &finder->named[finder->count++]);
            at++;
        }
    }
    return 0;
}

int absence_check(const struct absence_search *search, struct ops_error *error)
{
    const struct erase *erase = search->erase;
    const size_t limit = search->groups ? KHO_RECEIPT_GROUPS_MAX : KHO_RECEIPT_KEYS_MAX;
    struct finder finder = {.search = search};
    int rc = 0;
    for (size_t at = 0; rc == 0 && at < erase->count; at += limit)
        rc = find_absent(&finder, erase->items + at, kho_min(erase->count - at, limit));
    ledger_fini(&finder.ledger);
    if (rc != 0 || finder.count == 0)
        return rc;

    const char *noun = search->groups ? "group" : "key";
    ops_fail(
        error, KHO_ENOTFOUND,
        "nothing was deleted, because '%s' has no record of %s%zu %s%s; check the spelling, or "
        "add --accept-absent if the person may be only in backups",
        erase->collection, finder.count == NAMED_MAX ? "at least " : "", finder.count, noun,
        finder.count == 1 ? "" : "s");
    for (size_t i = 0; i < finder.count; i++)
        ops_detail(error, "absent %s: %s", noun, finder.named[i].text);
    return KHO_ENOTFOUND;
}
